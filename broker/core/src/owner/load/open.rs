//! Opening a queue's logs: at its first publish, or again after one has failed.

use super::recover::{
    Files, LoadError, confirm_log, find_waiting, keys_since, last_head, published_keys,
    restore_waiting, shrunk,
};
use super::{Done, Loader, Sink};
use crate::api::{Band, Fault, QueueId};
use crate::dedup::{DedupEntry, Key, Publisher};
use crate::logs::ends::Extent;
use crate::logs::{self, Log};
use crate::message::MessageHead;
use crate::owner::shard::{
    Lane, LaneLog, LaneState, Mode, PartsLog, Shard, confirmed_bytes, no_space,
};
use crate::state::Waiting;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// How long a log that could not be opened is not tried again.
const OPEN_AGAIN: Duration = Duration::from_secs(2);

/// A log that was opened, with what it holds beyond what its owner knew: the outcome of a publish was not known, and it is
/// there. Without this it would be delivered, and its key be free.
#[derive(Debug)]
pub(crate) struct OpenedLog {
    log: LaneLog,
    /// What is noted of it.
    noted: Option<Extent>,
    last: Option<MessageHead>,
    /// What waits for its time.
    waiting: Vec<Waiting>,
    /// Keys with their dedup entries, and when their messages were written.
    keys: Vec<(String, Publisher, DedupEntry, u64)>,
    has_all_keys: bool,
}

/// What an attempt to open a log means for the publishes that wait for it.
#[must_use]
pub(crate) enum Opened {
    /// They go on.
    Open,
    /// They are refused. The queue's other logs are still served.
    Failed(Fault),
    /// They are refused, and the queue is not served any more.
    Shrunk(Fault),
    /// The queue was deleted meanwhile.
    Deleted,
}

impl Files {
    /// The names of the volumes of all of a queue's bands. Blocks.
    pub(super) fn volumes(&self, queue: QueueId) -> Result<Vec<String>, LoadError> {
        let prefix = logs::parts_of(queue);
        if let Some(lead) = self.store.lead() {
            return Ok(lead.logs_with(&prefix));
        }
        // The engine lists only all logs at once.
        let found = match self.fs.list(&self.dir.join("logs").join(&prefix)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            found => found.map_err(|error| LoadError::Said(format!("{prefix}: {error}")))?,
        };
        let names = found.iter().map(|of| format!("{prefix}{}", of.name.display()));
        Ok(names.filter(|name| logs::parse_parts(name).is_some()).collect())
    }

    /// Opens a queue's log, and the volumes of its parts. Blocks.
    pub(super) fn open_band(
        &self,
        queue: QueueId,
        band: Band,
        known_end: plimsoll::Offset,
    ) -> Result<(Log, Arc<PartsLog>), LoadError> {
        let (own, parts) = (
            self.store.open_known(&logs::queue(queue, band), false, known_end)?,
            PartsLog::default(),
        );
        for name in self.volumes(queue)? {
            if let Some((.., number)) = logs::parse_parts(&name).filter(|of| of.1 == band) {
                parts.add(number, self.store.open(&name, false)?);
            }
        }
        Ok((own, parts.into()))
    }
}

impl Loader {
    /// Begins to open the logs that were asked for, and makes those that are not there.
    pub(crate) fn open_logs(&self, shard: &mut Shard<impl Sink>) {
        for (queue, band) in std::mem::take(&mut shard.unopened) {
            self.open(shard, queue, band, None);
        }
    }

    /// Opens the logs that a load could not open.
    pub(crate) fn open_closed(&self, shard: &mut Shard<impl Sink>) {
        let closed: Vec<_> = shard
            .queues
            .iter()
            .filter(|(_, runtime)| !runtime.is_subscription())
            .flat_map(|(id, runtime)| {
                runtime.lanes.iter().map(move |(band, lane)| (*id, *band, lane))
            })
            .filter(|(_, _, lane)| lane.is_closed())
            .map(|(id, band, _)| (id, band))
            .collect();
        for (queue, band) in closed {
            self.open(shard, queue, band, Some(OPEN_AGAIN));
        }
    }

    /// Opens the log of a band, after a pause if the disk has refused.
    fn open(
        &self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        band: Band,
        pause: Option<Duration>,
    ) {
        let (files, time) = (self.high_water.files.clone(), shard.time.clone());
        let range = shard.state.queue(queue).and_then(|state| state.band(band));
        let (cursor, known) =
            range.map_or_else(Default::default, |range| (range.cursor(), range.end()));
        let (digests, window_ms) = (shard.dedup.digests(), shard.dedup.window_ms(queue));
        let held_from = shard.dedup.held_from(queue, band);
        let notes = self.notes(shard, queue, band);
        let lane = shard.queues.get(&queue).and_then(|runtime| runtime.lanes.get(&band));
        // The load has read none of its keys.
        let known =
            if lane.is_some_and(|lane| lane.unseen) { plimsoll::Offset::ZERO } else { known };
        let unmoved = lane.map(|lane| lane.unmoved.clone()).unwrap_or_default();
        let events = shard.journal.log().clone();
        let work = shard.block(move || {
            let log = LaneLog::new(band, files.open_band(queue, band, known)?, unmoved, events);
            let waiting = find_waiting(&log, band, cursor, &time, None)?;
            let noted = notes.note(&log.own);
            let mut keys = Vec::new();
            let from = keys_since(&log.own, &time, window_ms, || false);
            let from = from.min(held_from.max(log.own.head())).max(known);
            let has_all_keys = published_keys(&log, band, digests, from, |key, entry, millis| {
                keys.push((key.text.to_owned(), key.publisher, entry, millis));
            })?;
            Ok(OpenedLog { last: last_head(&log)?, log, noted, waiting, keys, has_all_keys })
        });
        shard.spawn(async move {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            let failed = || Err(LoadError::Said("the log is not open".to_owned()));
            Done::Opened(queue, band, Box::new(work.await.unwrap_or_else(failed)))
        });
    }

    /// A log is open, or cannot be opened.
    pub(crate) fn opened(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        band: Band,
        result: Result<OpenedLog, LoadError>,
    ) -> Opened {
        if !shard.queues.contains_key(&queue) {
            if result.is_ok() {
                self.give_up(shard, queue, vec![band]);
            }
            return Opened::Deleted;
        }
        match result {
            Ok(OpenedLog { log, noted, last, waiting, keys, has_all_keys }) => {
                shard.dedup.lacks_some |= !has_all_keys;
                let known = self.high_water.of(queue, band);
                if let Some(why) = shrunk(&shard.state, queue, band, &log, known) {
                    return is_shrunk(shard, queue, band, why);
                }
                shard.unmoved.forget_if_moved((queue, band));
                if let Some(extent) = noted {
                    self.high_water.add(queue, band, extent);
                }
                let now = shard.time.stamp();
                for (text, publisher, entry, millis) in keys {
                    let key = Key { publisher, ..Key::from(&text) };
                    shard.dedup.restore_message(queue, key, entry, millis, &now);
                }
                let numbers = (shard.queues[&queue].meta.first_seq(), last);
                let next =
                    confirm_log(&mut shard.state, queue, band, &log, numbers, &shard.side_log);
                restore_waiting(&mut shard.state, queue, band, waiting);
                let known = shard.next_seq.entry(queue).or_insert(next);
                *known = next.max(*known);
                let total =
                    shard.state.queue(queue).map_or(0, |state| confirmed_bytes(state, band));
                if let Some(runtime) = shard.queues.get_mut(&queue) {
                    let lane = runtime.lanes.entry(band);
                    let lane = lane.or_insert_with(|| Lane::new(LaneState::Opening, total));
                    // That a new one could be made says nothing of one that cannot be read.
                    let was_there = lane.exists;
                    lane.unmoved = log.unmoved.clone();
                    (lane.log, lane.exists, lane.unseen) = (LaneState::Open(log), true, false);
                    if lane.flying == 0 {
                        lane.total = total;
                    }
                    if was_there && !runtime.lanes.values().any(Lane::is_closed) {
                        runtime.unreadable = None;
                    }
                }
                shard.touch(queue);
                Opened::Open
            }
            Err(error) => {
                let fault = self.not_opened(shard, queue, band, &error);
                shard.touch(queue);
                Opened::Failed(fault)
            }
        }
    }

    fn not_opened(
        &self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        band: Band,
        error: &LoadError,
    ) -> Fault {
        let fault = if error.is_no_space() {
            no_space(&error.to_string())
        } else {
            Fault::Unavailable(error.to_string().into())
        };
        let again = shard.time.elapsed() + OPEN_AGAIN;
        let Some(runtime) = shard.queues.get_mut(&queue) else { return fault };
        if !runtime.lanes.get(&band).is_some_and(|lane| lane.exists) {
            // It was to be made, by the next publish again.
            runtime.lanes.remove(&band);
            return fault;
        }
        if runtime.unreadable.is_none() && !shard.store.is_deposed() {
            tracing::error!(queue = %runtime.meta.name, %error, "a queue's log cannot be opened");
        }
        runtime.unreadable = Some((error.queue_trouble(), again));
        // It has messages, and the queue would seem empty: it is tried until it opens. A load tries by itself.
        if shard.mode == Mode::Running && shard.stopping.is_none() {
            self.open(shard, queue, band, Some(OPEN_AGAIN));
        }
        fault
    }
}

fn is_shrunk(shard: &mut Shard<impl Sink>, queue: QueueId, band: Band, why: String) -> Opened {
    let Some(runtime) = shard.queues.get_mut(&queue) else { return Opened::Deleted };
    tracing::error!(queue = %runtime.meta.name, why, "a queue's log is shorter than it was");
    let fault = Fault::Unavailable(why.as_str().into());
    runtime.unreadable = Some((why, Duration::MAX));
    runtime.lanes.remove(&band);
    runtime.closed.push(band);
    shard.touch(queue);
    Opened::Shrunk(fault)
}
