//! Repairs a copy's engine log record by record, each from any copy that has it.

use super::fetch::{self, Single};
use super::files::Local;
use super::logs::Name;
use super::{Mirror, Replica};
use crate::net::{Purpose, Running};
use plimsoll::error::{Damage, ReadError, RecordRepairError, Stopped};
use plimsoll::{DamagedRecord, Offset, Record, Replacement};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Damage seldom comes alone, so a repair goes on until it has read so many good bytes.
const LOOK_AHEAD: usize = 64 << 20;

/// Why a log is still damaged.
#[derive(Debug)]
pub(super) enum Unrestored {
    /// Only a new log helps.
    NotInPlace,
    /// A later try may work; a sentence.
    NotYet(String),
}

impl From<RecordRepairError> for Unrestored {
    fn from(error: RecordRepairError) -> Self {
        match error {
            RecordRepairError::NotInPlace(_) | RecordRepairError::WrongLength(_) => {
                Self::NotInPlace
            }
            other => Self::NotYet(other.to_string()),
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Unrestored> + Send + 'static,
) -> Result<T, Unrestored> {
    spawn_blocking(work).await.map_err(|error| Unrestored::NotYet(error.to_string()))?
}

impl Mirror {
    /// The first damage from an offset on, unless it is far away. Blocks.
    fn next_damage(&self, name: &Name, from: u64) -> Option<(Local, Damage)> {
        let alone = self.writing.lock();
        self.state().locals.get(name)?;
        // A log that was repaired shows more records when it is opened again. It may stop at other damage.
        let _ = self.local_for(name, 0);
        let _ = self.finish(name, None);
        drop(alone);
        let state = self.state();
        let (local, floor) = (state.locals.get(name)?.clone(), state.floor(name));
        drop(state);
        let (from, mut bytes) = (from.max(floor).max(local.head()).min(local.end), 0);
        let read = local.log.read_from(Offset(from - local.base)).and_then(|mut reader| {
            reader.scan(|found| {
                bytes += found.headers.len() + found.payload.len();
                if bytes < LOOK_AHEAD { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
        });
        match (read, local.log.stopped()) {
            (Err(ReadError::Damaged(damage)), _) | (_, Some(Stopped::Damaged(damage))) => {
                Some((local, damage))
            }
            _ => None,
        }
    }
}

/// Repairs all damage from an offset on, in order. Each copy does so, and so the first damaged record of all is never hidden behind
/// another copy's damage. `progressed` gets the time of each repair.
pub(super) async fn restore(
    mirror: &Arc<Mirror>,
    running: &Running<Replica>,
    name: &Name,
    mut from: u64,
    progressed: &mut Instant,
) -> Result<(), Unrestored> {
    let mut last = None;
    loop {
        let (own, log) = (mirror.clone(), name.clone());
        let found = blocking(move || Ok(own.next_damage(&log, from))).await?;
        let Some((local, damage)) = found else { return Ok(()) };
        if last.replace(damage.clone()).as_ref() == Some(&damage) {
            return Err(Unrestored::NotInPlace);
        }
        from = local.base + damage.offset.unwrap_or_default().0;
        let (log, found) = (local.log.clone(), damage.clone());
        let damaged = blocking(move || Ok(log.repair(&found, &[])?)).await?;
        let copies = find_copies(mirror, running, (name, local.base), &damaged).await?;
        let (replace, name) = (mirror.layout.replace, name.clone());
        blocking(move || {
            let mut replacements = Vec::from_iter(copies.iter().cloned().map(Replacement::Copy));
            let mut lacking = local.log.repair(&damage, &replacements)?;
            // A copy with another checksum is the substitute of a node that has given this record up.
            for copy in copies {
                if lacking.extract_if(.., |one| one.record.offset == copy.offset).count() > 0 {
                    replacements.push(Replacement::Substitute(copy));
                }
            }
            replacements.extend(replace(&name, &local.log, lacking));
            let is_repaired = local.log.repair(&damage, &replacements)?.is_empty();
            is_repaired.then_some(()).ok_or(Unrestored::NotInPlace)
        })
        .await?;
        *progressed = Instant::now();
    }
}

/// A record is left out only if all other copies have said that they cannot read it either.
async fn find_copies(
    mirror: &Mirror,
    running: &Running<Replica>,
    (name, base): (&Name, u64),
    damaged: &[DamagedRecord],
) -> Result<Vec<Record>, Unrestored> {
    let mut wanted = Vec::from_iter(damaged.iter().map(|one| base + one.record.offset.0));
    let (mut copies, shard) = (Vec::new(), mirror.shard);
    let mut found = |offset: u64, record: &super::op::Record| {
        let (content, offset) = (record.content(), Offset(offset - base));
        let (headers, payload) = (content.headers.to_vec(), content.payload.to_vec());
        copies.push(Record { offset, millis: record.millis, headers, payload });
    };
    let version = {
        let mut state = mirror.state();
        state.note_unreadable(name, &wanted);
        let logs = state
            .logs
            .as_ref()
            .ok_or_else(|| Unrestored::NotYet("the copy has no snapshot".to_owned()))?;
        let in_memory = |offset: u64| logs.all.get(name)?.tail_from(offset).next();
        wanted
            .retain(|offset| in_memory(*offset).inspect(|record| found(*offset, record)).is_none());
        logs.version
    };
    let others = running.look(move |member| {
        let holders = member.meta().shards.get(&shard)?.holders();
        Some((
            holders.filter(|copy| copy.node != member.id()).count(),
            fetch::sources(member, shard),
        ))
    });
    let (mut unheard, sources) = others.await.flatten().unwrap_or((1, Vec::new()));
    let mut why = "another copy may have the record, but is down or behind".to_owned();
    for (node, address) in sources {
        if wanted.is_empty() {
            break;
        }
        let asked = async {
            let mut visit = running.visit_node(node, &address, Purpose::Fetch).await?;
            let mut answers = Vec::new();
            for offset in &wanted {
                answers.push(fetch::single(&mut visit, (shard, version), name, *offset).await?);
            }
            std::io::Result::Ok(answers)
        };
        let answers = match asked.await {
            Ok(answers) => answers,
            Err(error) => {
                why = format!("{node}: {error}");
                continue;
            }
        };
        unheard -= usize::from(!answers.iter().any(|answer| matches!(answer, Single::Refused)));
        for (offset, answer) in std::mem::take(&mut wanted).into_iter().zip(answers) {
            match answer {
                Single::Record(record) => found(offset, &record),
                Single::Freed => return Err(Unrestored::NotInPlace),
                Single::Unreadable | Single::Refused => wanted.push(offset),
            }
        }
    }
    if wanted.is_empty() || unheard == 0 { Ok(copies) } else { Err(Unrestored::NotYet(why)) }
}
