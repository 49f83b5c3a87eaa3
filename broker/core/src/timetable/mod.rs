//! Schedules as they are stored, and their due times. Pure: the time is handed in.

#[cfg(test)]
mod tests;
mod times;

pub(crate) use times::{LATE_MS, Times};

use crate::api::{Band, Fault, QueueId, ScheduleDefinition, Seq, is_default};
use crate::event::{Entry, Place};
use crate::name::QueueName;
use crate::share::Who;
use plimsoll::Offset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The kind of a [`Change`] in the event log and in snapshots.
pub(crate) const KIND: u64 = 10;
/// The queue that a schedule's messages name as their origin. No publisher can, so they are told from all others.
pub(crate) const ORIGIN: QueueId = QueueId(u64::MAX);

/// A schedule as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    pub(crate) definition: ScheduleDefinition,
    /// Of the token that has set it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tenant: Option<Arc<str>>,
    /// Of the same token, if it had a tier or there were rates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) payer: Option<Who>,
    pub(crate) progress: Progress,
}

/// What counts of the token that sets a schedule.
#[derive(Debug)]
pub(crate) struct Setter {
    pub(crate) tenant: Option<Arc<str>>,
    pub(crate) payer: Option<Who>,
    pub(crate) prefix: String,
    /// An admin without a tenant or a tier, who does not take a tenant's schedule over by changing it.
    pub(crate) is_operator: bool,
}

impl Schedule {
    /// Who pays for its due times.
    pub(crate) fn who(&self) -> Option<Who> {
        self.payer.clone().or_else(|| Some(Who { account: self.tenant.clone()?, tier: None }))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Progress {
    /// No time up to this is due any more. Only [`Self::go_on_from`] sets it back.
    pub(crate) done_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) paused: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) skipped_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) last: Option<Run>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Run {
    pub(crate) id: Seq,
    pub(crate) due_ms: Option<u64>,
    pub(crate) published_ms: u64,
    /// Lane and offset. None if it was finished before a backup.
    pub(crate) place: Option<(Band, u64)>,
}

impl Run {
    pub(crate) fn place(&self) -> Option<Place> {
        self.place.map(|(band, offset)| Place { band, offset: Offset(offset) })
    }
}

impl Progress {
    /// The clock is behind what was done, by more than the clocks of two nodes differ.
    pub(crate) const fn is_ahead(&self, now_ms: u64) -> bool {
        self.done_ms.saturating_sub(now_ms) > LATE_MS
    }

    /// Why nothing is due. Only a person knows which of the two times is right, and the wrong guess would publish twice.
    pub(crate) fn stopped(&self, now_ms: u64) -> Option<Fault> {
        (!self.paused && self.is_ahead(now_ms)).then(|| {
            let by = humantime::format_duration(Duration::from_secs((self.done_ms - now_ms) / 60_000 * 60));
            let why = format!("the clock was set back, so nothing is due for {by}; if the clock is right now, resume the schedule");
            Fault::Invalid(why.into())
        })
    }

    /// After a resume or a change of the times. What has passed is not missed.
    pub(crate) fn go_on_from(&mut self, now_ms: u64) {
        self.done_ms = if self.is_ahead(now_ms) { now_ms } else { self.done_ms.max(now_ms) };
        self.skipped_ms.take_if(|at| *at > self.done_ms);
    }

    /// A message was found in its log. The same one may be found again.
    pub(crate) fn note(&mut self, run: Run) {
        self.done_ms = self.done_ms.max(run.due_ms.unwrap_or(0));
        if self.last.is_none_or(|last| last.id <= run.id) {
            self.last = Some(run);
        }
    }
}

/// An offset for each lane of a queue that had a log.
pub(crate) type Mark = Vec<(Band, u64)>;

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Set(QueueName, Box<Schedule>),
    Progress(QueueName, Progress),
    Delete(QueueName),
    /// From these offsets on the queue's logs may hold messages that no progress accounts for; or nowhere.
    Mark(Option<Mark>),
}

impl Change {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// None for what only a later version knows.
    pub(crate) fn decode(kind: u64, bytes: &[u8]) -> Option<Self> {
        (kind == KIND).then(|| serde_json::from_slice(bytes).ok())?
    }

    /// [`Entry`] is released and can get no variant, so this travels as the one for later kinds.
    pub(crate) fn entry(&self, queue: QueueId) -> Entry {
        Entry::Newer { kind: KIND, queue, rest: self.encode() }
    }
}

/// The schedules of one queue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Timetable {
    pub(crate) schedules: BTreeMap<QueueName, Box<Schedule>>,
    pub(crate) mark: Option<Mark>,
    /// The sum of their [`size`]s.
    pub(crate) bytes: usize,
    /// How many each tenant has set, and their bytes.
    tenants: BTreeMap<Arc<str>, (usize, usize)>,
}

/// The bytes that a schedule counts with: its name, its definition as JSON, and about what its progress takes.
pub(crate) fn size(name: &QueueName, definition: &ScheduleDefinition) -> usize {
    name.as_str().len() + serde_json::to_vec(definition).map_or(0, |json| json.len()) + 200
}

impl Timetable {
    pub(crate) fn apply(&mut self, change: Change) {
        let (name, old) = match change {
            Change::Set(name, schedule) => {
                let bytes = size(&name, &schedule.definition);
                self.bytes += bytes;
                if let Some(tenant) = &schedule.tenant {
                    let used = self.tenants.entry(Arc::clone(tenant)).or_default();
                    *used = (used.0 + 1, used.1 + bytes);
                }
                (name.clone(), self.schedules.insert(name, schedule))
            }
            Change::Delete(name) => (name.clone(), self.schedules.remove(&name)),
            Change::Progress(name, progress) => {
                return self.schedules.get_mut(&name).map_or((), |of| of.progress = progress);
            }
            Change::Mark(mark) => return self.mark = mark,
        };
        let Some(old) = old else { return };
        let bytes = size(&name, &old.definition);
        self.bytes -= bytes;
        if let Some((tenant, used)) = old.tenant.and_then(|of| self.tenants.remove_entry(&of))
            && used.0 > 1
        {
            self.tenants.insert(tenant, (used.0 - 1, used.1 - bytes));
        }
    }

    /// How many schedules a tenant has set, and their bytes.
    pub(crate) fn used_by(&self, tenant: &str) -> (usize, usize) {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.schedules.is_empty() && self.mark.is_none()
    }

    /// The changes that make it from nothing.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = Change> {
        let all = self.schedules.iter().map(|(name, of)| Change::Set(name.clone(), of.clone()));
        all.chain(self.mark.clone().map(|mark| Change::Mark(Some(mark))))
    }

    /// From here on a lane's records must stay as they are, finished or not.
    pub(crate) fn keeps_from(&self, band: Band) -> Option<Offset> {
        let end = self.mark.as_ref()?.iter().find(|(of, _)| *of == band);
        Some(Offset(end.map_or(0, |(_, end)| *end)))
    }
}

/// Refuses a definition that could never publish.
pub(crate) fn check(
    name: &QueueName,
    definition: &ScheduleDefinition,
    payload_max: usize,
    now_ms: u64,
) -> Result<(), Fault> {
    let len = serde_json::to_vec(&definition.message).map_or(0, |json| json.len());
    if len > crate::api::SCHEDULED_MESSAGE_MAX {
        let most = crate::api::SCHEDULED_MESSAGE_MAX;
        let why = format!("message has {len} bytes as JSON; a schedule allows at most {most}");
        return Err(Fault::Invalid(why.into()));
    }
    crate::message::check_within(&definition.message.of_run(name, Some(now_ms))?, payload_max)?;
    let next = Times::of(definition)?.after(now_ms);
    next.map(drop).ok_or_else(|| Fault::Invalid("cron: no date matches it".into()))
}

/// Reads any bytes as a change, and works out its due times, for fuzzing.
pub(crate) fn parse(bytes: &[u8]) {
    if let Some(Change::Set(name, of)) = Change::decode(KIND, bytes)
        && check(&name, &of.definition, usize::MAX, 1_800_000_000_000).is_ok()
        && let Ok(times) = Times::of(&of.definition)
    {
        times.due(of.definition.missed, of.progress.done_ms, 1_800_000_000_000);
    }
}
