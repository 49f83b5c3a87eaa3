//! What the shard's logs are known to hold, in a log of its own: see [`crate::logs::ends`].
//!
//! That is noted when a band's log is made, when a log has gone on in another file, once a minute where anything was written, at a
//! start, and at an orderly stop. Only what is durable is noted, and what is to be freed or deleted before that begins: after a
//! crash at any moment a whole log never seems to lack files. No publish waits for it but the first one of a band.

use super::recover::Files;
use super::{Done, Loader, Sink};
use crate::api::{Band, ByQueue, QueueId};
use crate::bounds;
use crate::logs::ends::{self, Ends, Extent};
use crate::logs::{self, Log, Store};
use crate::owner::shard::{Layout, Mode, PartsLog, Runtime, Shard};
use crate::tree::CollectTree;
use plimsoll::error::ReadError;
use plimsoll::{NewRecord, Offset, WriteClass};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long after a failure nothing is noted.
const NOTE_AGAIN: Duration = Duration::from_secs(30);
/// Records of one append.
const RECORDS_AT_ONCE: usize = 16;
/// All is written anew, and what was before is freed, when so many times as many bytes were written since.
const ANEW_TIMES: u64 = 4;
/// Less than that is not worth it.
const ANEW_MIN: u64 = 32 << 10;
/// What a name takes in a record, about.
const NAME_BYTES: u64 = 64;

/// What is known of the ends of a shard's logs.
#[derive(Debug)]
pub(super) struct HighWaterMarks {
    pub(super) files: Files,
    log: Option<Log>,
    queues: BTreeMap<QueueId, BTreeMap<Band, Extent>>,
    /// Of the event log, the side log and the logs of parts, and of those of the whole directory.
    own: BTreeMap<String, Extent>,
    /// Logs of queues that are not there any more.
    gone: Vec<String>,
    /// Queues whose logs may have gone on.
    touched: BTreeSet<QueueId>,
    /// Those of them whose logs hold more than is noted.
    behind: BTreeSet<QueueId>,
    /// When these are noted.
    round_at: Duration,
    /// A note is being written.
    busy: bool,
    again_at: Duration,
    /// Bytes that the log held when all was last written anew.
    anew: u64,
    /// The last ends before a stop are noted.
    ended: bool,
}

/// Ends that were written, or not.
#[derive(Debug)]
pub(crate) struct Noted {
    ends: Ends,
    anew: bool,
    result: Result<Log, String>,
}

/// What a log holds for sure.
fn held(log: &Log) -> Extent {
    Extent { from: log.head(), to: log.durable() }
}

/// Whether that is to be noted: it never was, the log has durable records in another file since, or begins later. `bases` are
/// where its files begin, in order.
fn is_due(noted: Option<Extent>, bases: impl Iterator<Item = Offset>, held: Extent) -> bool {
    let last = bases.take_while(|base| *base < held.to).last();
    noted.is_none_or(|noted| noted.from < held.from || last.is_some_and(|base| noted.to <= base))
}

/// Its name and what it holds, if that is more than is noted.
fn more(noted: Option<Extent>, log: &Log) -> Option<(String, Option<Extent>)> {
    let is_more = noted.is_none_or(|noted| noted.to < log.durable());
    is_more.then(|| (log.name().as_str().to_owned(), Some(held(log))))
}

/// What is to be noted of a log; `all` if whatever is not noted is.
fn due(noted: Option<Extent>, log: &Log, all: bool) -> Option<Extent> {
    let held = held(log);
    let more = all && noted.is_none_or(|noted| noted.to < held.to);
    (more || is_due(noted, log.segments().iter().map(|view| view.base), held)).then_some(held)
}

impl HighWaterMarks {
    fn new(files: Files) -> Self {
        Self {
            files,
            log: None,
            queues: BTreeMap::new(),
            own: BTreeMap::new(),
            gone: Vec::new(),
            touched: BTreeSet::new(),
            behind: BTreeSet::new(),
            round_at: Duration::ZERO,
            busy: false,
            again_at: Duration::ZERO,
            anew: 0,
            ended: false,
        }
    }

    /// Reads what is known. Blocks.
    ///
    /// Without it the shard is served all the same: then nobody knows of files that are missing.
    pub(super) fn read(shard: u8, files: Files, is_there: impl Fn(QueueId) -> bool) -> Self {
        let mut known = Self::new(files);
        let mut found = Ends::new();
        let name = logs::ends(shard);
        let log = match known.files.store.open(&name, true) {
            Ok(log) => log,
            Err(error) => {
                tracing::error!(log = name, %error, "a start may not notice missing files");
                return known;
            }
        };
        let read = (|| -> Result<(), ReadError> {
            let mut reader = log.read_from(log.head())?;
            while let Some(record) = reader.next()? {
                if let Err(error) = ends::apply(&mut found, &record.payload) {
                    tracing::error!(
                        log = name,
                        offset = record.offset.0,
                        error,
                        "a record of where logs end cannot be read"
                    );
                }
            }
            Ok(())
        })();
        if let Err(error) = read {
            tracing::error!(log = name, %error, "a start may not notice missing files");
        }
        known.log = Some(log);
        for (name, end) in found {
            match (logs::parse_queue(&name), end) {
                (_, None) => {}
                (Some((queue, band)), Some(end)) if is_there(queue) => {
                    known.queues.entry(queue).or_default().insert(band, end);
                }
                (Some(_), Some(_)) => known.gone.push(name),
                (None, Some(_)) if !logs::queue_of(&name).is_none_or(&is_there) => {
                    known.gone.push(name)
                }
                (None, Some(end)) => {
                    known.own.insert(name, end);
                }
            }
        }
        known
    }

    /// What a band's log holds at least; none if it is not known to have been there.
    pub(super) fn of(&self, queue: QueueId, band: Band) -> Option<Extent> {
        self.queues.get(&queue)?.get(&band).copied()
    }

    /// The bands whose logs are known to have been there.
    pub(super) fn bands(&self, queue: QueueId) -> impl Iterator<Item = Band> {
        self.queues.get(&queue).into_iter().flat_map(|bands| bands.keys().copied())
    }

    /// What is wrong with a log of the shard's own.
    pub(super) fn missing(&self, log: &Log) -> Option<String> {
        let name = log.name().as_str();
        ends::missing(name, *self.own.get(name)?, Some(held(log)))
    }

    /// The volumes of a queue that are known to have been there, each with its band and number.
    fn volumes(&self, queue: QueueId) -> impl Iterator<Item = (&String, Band, u32)> {
        self.own.range(logs::parts_of(queue)..).map_while(move |(name, _)| {
            let (of, band, number) = logs::parse_parts(name)?;
            (of == queue).then_some((name, band, number))
        })
    }

    /// Forgets those that were deleted, and gives their names.
    fn take_deleted(&mut self, runtime: &Runtime) -> Vec<String> {
        let deleted = self.volumes(runtime.meta.id).filter_map(|(name, band, number)| {
            let lane = runtime.lanes.get(&band)?.open()?;
            lane.parts.is_deleted(number).then(|| name.clone())
        });
        let deleted = Vec::from_iter(deleted);
        for name in &deleted {
            self.own.remove(name);
        }
        deleted
    }

    /// What is wrong with a band's volumes. A full disk may have taken no note of a deletion, so a sealed one is missing only if it is needed.
    pub(super) fn missing_parts(
        &self,
        queue: QueueId,
        band: Band,
        parts: &PartsLog,
        needed: impl FnOnce() -> BTreeSet<u32>,
    ) -> Option<String> {
        let needed = std::cell::LazyCell::new(needed);
        let is_expected = |number| !parts.is_deleted(number) || needed.contains(&number);
        let mut noted = self.volumes(queue).filter(|of| of.1 == band && is_expected(of.2));
        let why = noted.find_map(|(name, _, number)| {
            ends::missing(name, *self.own.get(name)?, parts.volume(number).map(|of| held(&of.log)))
        })?;
        Some(format!("{why}: bring its files back, or delete the queue"))
    }

    /// Where a log of the shard's own ends at least.
    pub(super) fn end_of(&self, log: &str) -> Offset {
        self.own.get(log).map_or(Offset::ZERO, |noted| noted.to)
    }

    pub(super) fn add(&mut self, queue: QueueId, band: Band, extent: Extent) {
        let known = self.queues.entry(queue).or_default().entry(band).or_default();
        *known = known.and(extent);
    }

    fn everything(&self) -> Ends {
        let queues = self.queues.iter().flat_map(|(queue, bands)| {
            bands.iter().map(|(band, end)| (logs::queue(*queue, *band), Some(*end)))
        });
        let own = self.own.iter().map(|(name, end)| (name.clone(), Some(*end)));
        queues.chain(own).collect_tree()
    }

    /// Notes what logs hold that hold more than is known, as after a crash, or of what an older version wrote: before anybody is
    /// served, so that it is missed if the next start does not find it. Without space nothing is noted, and it starts all the
    /// same. Blocks.
    pub(super) fn note_at_start(
        &mut self,
        layout: Layout,
        queues: &ByQueue<Runtime>,
        own: [&Log; 2],
    ) {
        let open = queues.iter().flat_map(|(id, runtime)| {
            runtime.own_logs().map(|(band, log)| (self.of(*id, band), log))
        });
        let mut ends: Ends = open.filter_map(|(noted, log)| more(noted, log)).collect_tree();
        if !self.queues.is_empty() || !ends.is_empty() {
            let own = own.into_iter();
            ends.extend(
                own.filter_map(|log| more(self.own.get(log.name().as_str()).copied(), log)),
            );
        }
        if ends.is_empty() {
            return;
        }
        ends.extend(self.of_all(layout));
        match write(&self.files.store, layout.shard, self.log.clone(), &ends, false) {
            Ok(log) => {
                self.log = Some(log);
                self.put(ends, |_| true);
            }
            // It is tried again beside the publishes.
            Err(error) => {
                tracing::warn!(shard = %layout, error, "cannot record where the logs end")
            }
        }
    }

    /// The logs of the whole directory, if they are not noted yet: without them it does not start, and `plimsoll verify` says why.
    /// That they have a first record is all that is noted.
    fn of_all(&self, layout: Layout) -> Ends {
        let names = [Some(logs::DIRECTORY), (layout.dir == 0).then_some(logs::CATALOGUE)];
        let new = names.into_iter().flatten().filter(|name| !self.own.contains_key(*name));
        new.map(|name| (name.to_owned(), Some(Extent { from: Offset(0), to: Offset(1) })))
            .collect_tree()
    }

    /// Takes note of what is written, but not of queues that are not there any more.
    fn put(&mut self, ends: Ends, is_there: impl Fn(QueueId) -> bool) {
        for (name, end) in ends {
            match (logs::parse_queue(&name), end) {
                (Some((queue, band)), Some(end)) if is_there(queue) => self.add(queue, band, end),
                (None, Some(end)) if logs::queue_of(&name).is_none_or(&is_there) => {
                    self.own.insert(name, end);
                }
                _ => {}
            }
        }
    }

    fn is_long(&self) -> bool {
        let Some(log) = self.log.as_ref().filter(|log| log.segments().len() > 1) else {
            return false;
        };
        let names: usize = self.queues.values().map(BTreeMap::len).sum();
        let since = log.bytes().held.saturating_sub(self.anew);
        since > ANEW_MIN.max(ANEW_TIMES * NAME_BYTES * names as u64)
    }
}

/// Writes ends, and gives the log that holds them. Blocks.
fn write(
    store: &Store,
    shard: u8,
    log: Option<Log>,
    ends: &Ends,
    anew: bool,
) -> Result<Log, String> {
    let log = match log.filter(|log| log.stopped().is_none()) {
        Some(log) => log,
        None => store.open(&logs::ends(shard), true).map_err(|error| error.to_string())?,
    };
    let mut first = None;
    for records in ends::encode(ends).chunks(RECORDS_AT_ONCE) {
        let records: Vec<_> = records.iter().map(|record| NewRecord::new(record)).collect();
        let done = log.publish(WriteClass::Coordination, &records);
        first = first.or(Some(done.map_err(|error| error.to_string())?.first));
    }
    if let Some(first) = first.filter(|_| anew)
        && let Err(error) = log.truncate_before(first)
    {
        tracing::warn!(log = %log.name(), %error, "cannot delete old records of where the logs end");
    }
    Ok(log)
}

/// Notes that logs are about to be deleted. Blocks.
///
/// A disk that takes no note still lets them go, as it may need their space: then only `plimsoll verify` misses them, until the
/// next start.
pub(crate) fn forget(store: &Store, shard: u8, names: impl IntoIterator<Item = String>) {
    let ends: Ends = names.into_iter().map(|name| (name, None)).collect_tree();
    if let Err(error) = write(store, shard, None, &ends, false) {
        tracing::warn!(error, "cannot record that logs were deleted");
    }
}

/// A log that is opened for its band, with what is noted of it.
#[derive(Debug)]
pub(crate) struct Notes {
    store: Store,
    shard: u8,
    known: Option<Extent>,
    log: Option<Log>,
}

impl Notes {
    /// Notes that a log is about to be freed before `from`. A disk that takes no note still lets that go. Blocks.
    pub(crate) fn note_freed(self, log: &Log, from: Offset) {
        let ends =
            Ends::from([(log.name().as_str().to_owned(), Some(Extent { from, ..held(log) }))]);
        if let Err(error) = write(&self.store, self.shard, self.log, &ends, false)
            && !self.store.is_deposed()
        {
            tracing::warn!(log = %log.name(), error, "cannot record that a log was truncated");
        }
    }

    /// Notes a log that is not known yet: a publish that is confirmed in it is missed if its files are gone with the next start.
    /// Blocks.
    pub(super) fn note(self, log: &Log) -> Option<Extent> {
        if self.known.is_some() {
            return self.known;
        }
        let held = held(log);
        let ends = Ends::from([(log.name().as_str().to_owned(), Some(held))]);
        match write(&self.store, self.shard, self.log, &ends, false) {
            Ok(_) => Some(held),
            // It is tried again beside the publishes.
            Err(error) => {
                tracing::warn!(log = %log.name(), error, "cannot record where a log ends");
                None
            }
        }
    }
}

impl Loader {
    pub(super) fn notes(&self, shard: &Shard<impl Sink>, queue: QueueId, band: Band) -> Notes {
        let known = self.high_water.of(queue, band);
        let (store, log) = (shard.store.clone(), self.high_water.log.clone());
        Notes { store, shard: shard.layout.shard, known, log }
    }

    /// A band's log is about to be freed before `from`. Gives what notes that on the disk.
    pub(crate) fn begin_truncation(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        band: Band,
        from: Offset,
    ) -> Notes {
        let notes = self.notes(shard, queue, band);
        self.high_water.add(queue, band, Extent { from, to: Offset(0) });
        notes
    }

    /// The event log and the side log, from when there is a message on: before that nothing in them is missed, and an empty broker
    /// writes no notes.
    fn own_logs<'a>(&self, shard: &'a Shard<impl Sink>) -> impl Iterator<Item = &'a Log> {
        let used = !self.high_water.queues.is_empty();
        [shard.journal.log(), &shard.side_log].into_iter().filter(move |_| used)
    }

    /// Notes what logs hold that have gone on in another file.
    pub(crate) fn note_ends(
        &mut self,
        shard: &mut Shard<impl Sink>,
        dirty: &[QueueId],
        now: Duration,
    ) {
        self.high_water.touched.extend(dirty);
        if self.high_water.busy || now < self.high_water.again_at {
            return;
        }
        let all = now >= self.high_water.round_at;
        if all {
            self.high_water.round_at = now + Duration::from_millis(bounds::note_ends_ms());
            let behind = std::mem::take(&mut self.high_water.behind);
            self.high_water.touched.extend(behind);
        }
        let gone = std::mem::take(&mut self.high_water.gone);
        let mut ends: Ends = gone.into_iter().map(|name| (name, None)).collect_tree();
        for queue in std::mem::take(&mut self.high_water.touched) {
            let with_parts = shard.state.with_parts.get(&queue).and_then(|id| shard.queues.get(id));
            if let Some(runtime) = with_parts {
                ends.extend(self.high_water.take_deleted(runtime).into_iter().map(|of| (of, None)));
            }
            for log in with_parts.into_iter().flat_map(Runtime::parts_logs) {
                let name = log.name().as_str();
                if let Some(end) = due(self.high_water.own.get(name).copied(), &log, all) {
                    ends.insert(name.to_owned(), Some(end));
                }
            }
            let logs = shard.queues.get(&queue).map(Runtime::own_logs);
            for (band, log) in logs.into_iter().flatten() {
                let noted = self.high_water.of(queue, band);
                if let Some(end) = due(noted, log, all) {
                    ends.insert(log.name().as_str().to_owned(), Some(end));
                } else if noted.is_none_or(|noted| noted.to < log.durable()) {
                    self.high_water.behind.insert(queue);
                }
            }
        }
        // Not within a snapshot, since a start drops an unfinished one.
        for log in self.own_logs(shard).filter(|_| shard.funds.needs.writing == 0) {
            let name = log.name().as_str();
            let noted = self.high_water.own.get(name).copied().unwrap_or_default();
            if let Some(extent) = due(Some(noted), log, all) {
                ends.insert(name.to_owned(), Some(extent));
            }
        }
        if !ends.is_empty() {
            self.write_ends(shard, ends);
        }
    }

    /// Notes where each log ends, once, when a stop has nothing else to wait for.
    pub(crate) fn note_last_ends(&mut self, shard: &mut Shard<impl Sink>) {
        let rests = shard.is_drained() && shard.journal.is_idle();
        if self.high_water.ended || !rests || shard.mode != Mode::Running {
            return;
        }
        self.high_water.ended = true;
        let mut ends = Ends::new();
        for (queue, runtime) in &shard.queues {
            let logs = runtime.own_logs();
            ends.extend(logs.filter_map(|(band, log)| more(self.high_water.of(*queue, band), log)));
        }
        let noted = |log: &Log| self.high_water.own.get(log.name().as_str()).copied();
        ends.extend(self.own_logs(shard).filter_map(|log| more(noted(log), log)));
        let parts = shard.queues.values().flat_map(Runtime::parts_logs);
        ends.extend(parts.filter_map(|log| more(noted(&log), &log)));
        if !ends.is_empty() {
            self.write_ends(shard, ends);
        }
    }

    fn write_ends(&mut self, shard: &mut Shard<impl Sink>, mut ends: Ends) {
        ends.extend(self.high_water.of_all(shard.layout));
        let anew = self.high_water.is_long();
        if anew {
            let mut all = self.high_water.everything();
            all.extend(ends);
            all.retain(|_, end| end.is_some());
            ends = all;
        }
        self.high_water.busy = true;
        let (store, number, log) =
            (shard.store.clone(), shard.layout.shard, self.high_water.log.clone());
        let work = shard.block(move || {
            let result = write(&store, number, log, &ends, anew);
            Noted { ends, anew, result }
        });
        shard.spawn(async move {
            let noted = work.await.unwrap_or_else(|| Noted {
                ends: Ends::new(),
                anew: false,
                result: Err("the thread did not finish".to_owned()),
            });
            Done::Noted(Box::new(noted))
        });
    }

    pub(crate) fn noted(&mut self, shard: &Shard<impl Sink>, noted: Noted) {
        let Noted { ends, anew, result } = noted;
        self.high_water.busy = false;
        match result {
            Ok(log) => {
                if anew {
                    self.high_water.anew = log.bytes().held;
                }
                self.high_water.log = Some(log);
                self.high_water.put(ends, |queue| shard.queues.contains_key(&queue));
            }
            Err(error) => {
                tracing::warn!(shard = %shard.layout, error, "cannot record where the logs end");
                self.high_water.again_at = shard.time.elapsed() + NOTE_AGAIN;
                for (name, end) in ends {
                    match logs::parse_queue(&name) {
                        Some((queue, _)) if end.is_some() => {
                            self.high_water.touched.insert(queue);
                        }
                        _ if end.is_none() => self.high_water.gone.push(name),
                        _ => {}
                    }
                }
            }
        }
    }

    /// Deletes the logs of a queue that is not there any more: the named ones, and those that were never opened.
    pub(crate) fn give_up(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        mut bands: Vec<Band>,
    ) {
        bands.extend(self.high_water.bands(queue));
        bands.sort_unstable();
        bands.dedup();
        self.high_water.queues.remove(&queue);
        if bands.is_empty() {
            return;
        }
        let (files, number) = (self.high_water.files.clone(), shard.layout.shard);
        let noted = Vec::from_iter(self.high_water.volumes(queue).map(|of| of.0.clone()));
        self.high_water.own.retain(|name, _| logs::queue_of(name) != Some(queue));
        let work = shard.block(move || {
            let delete = |names: Vec<String>| {
                forget(&files.store, number, names.iter().cloned());
                for error in names.iter().filter_map(|name| files.store.delete(name).err()) {
                    tracing::warn!(%queue, %error, "the log of a deleted queue cannot be removed");
                }
            };
            delete(bands.iter().map(|band| logs::queue(queue, *band)).chain(noted).collect());
            // Only now: whoever makes a volume after this sees that its band's log is gone.
            delete(files.volumes(queue).unwrap_or_default());
        });
        shard.spawn(async move {
            let _ = work.await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_log_holds_is_noted_once_for_each_file_with_durable_records() {
        let extent = |(from, to)| Extent { from: Offset(from), to: Offset(to) };
        let due = |noted: Option<(u64, u64)>, bases: &[u64], to| {
            let held = extent((bases.first().copied().unwrap_or(0), to));
            is_due(noted.map(extent), bases.iter().copied().map(Offset), held)
        };
        // Nothing is known of it.
        assert!(due(None, &[], 0));
        assert!(due(None, &[0], 5));
        // It was made, and has records since.
        assert!(!due(Some((0, 0)), &[], 0));
        assert!(!due(Some((0, 0)), &[0], 0));
        assert!(due(Some((0, 0)), &[0], 1));
        assert!(!due(Some((0, 1)), &[0], 9));
        // In another file, from its first durable record on.
        assert!(!due(Some((0, 1)), &[0, 10], 10));
        assert!(due(Some((0, 1)), &[0, 10], 11));
        assert!(due(Some((0, 1)), &[0, 10, 20], 20));
        assert!(!due(Some((0, 11)), &[0, 10, 20], 20));
        assert!(due(Some((0, 20)), &[0, 10, 20], 21));
        // The first files are freed: noted before, or not.
        assert!(!due(Some((20, 21)), &[20], 30));
        assert!(due(Some((0, 21)), &[20], 30));
    }
}
