//! The kept outcomes of one shard of a cluster, for one term of its leader.
//!
//! They are staged in a mirrored log before the events that end their messages, so a confirmed ack has its result on a majority. A record
//! may so outlast an event that was lost, and counts only if its message is finished.

use super::kept::Kept;
use super::write::{BATCH, frees_a_file};
use super::{Entry, Notice, Outcomes, Subject, record};
use crate::api::QueueId;
use crate::boot::Time;
use crate::event::{Erasure, Place};
use crate::logs::{self, Log, SHARDS, Store};
use crate::share::Disks;
use crate::tree::CollectTree;
use plimsoll::permit::Decision;
use plimsoll::{Offset, WriteClass};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// How often entries expire, files are freed, and what has failed is tried again.
const EVERY: Duration = Duration::from_secs(1);
/// A replica with a damaged log hands its shard over meanwhile. Only one that cannot goes on with what it has read.
const TRIES: u32 = 30;

/// Blocks.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// What the log held, and why that may not be all.
type Read = (Vec<(Entry, Offset)>, Result<(), String>);

#[derive(Debug)]
pub(crate) struct Replicated {
    outcomes: Arc<Outcomes>,
    shard: u8,
    store: Store,
    disks: Option<Arc<dyn Disks>>,
    /// An earlier term has made the log, so all nodes know it.
    existed: bool,
    /// Once it is open, with where it ended before this term.
    log: Option<(Log, Offset)>,
    /// How many more tries there are to read it; 0 once it is read.
    tries: u32,
    reading: Option<oneshot::Receiver<Read>>,
    /// It has taken over what this node's own log kept for the shard.
    has_moved: bool,
    /// Publishes were refused at the last try, and entries wait in memory.
    is_refused: bool,
    due: Duration,
}

impl Replicated {
    /// None without a cluster.
    pub(crate) fn new(
        outcomes: &Arc<Outcomes>,
        shard: u8,
        store: &Store,
        disks: &Arc<impl Disks + 'static>,
    ) -> Option<Self> {
        let existed = store.lead()?.logs().contains(&(outcomes.subject.shard_log)(shard));
        let mut new = Self::begin(outcomes, shard, store, existed);
        new.disks = Some(Arc::clone(disks) as _);
        Some(new)
    }

    fn begin(outcomes: &Arc<Outcomes>, shard: u8, store: &Store, existed: bool) -> Self {
        let mut state = outcomes.hold();
        let kept = Kept::new(state.kept.max);
        state.shards.insert(shard, kept);
        state.unread.remove(&shard);
        state.unread.extend(existed.then_some(shard));
        Self {
            outcomes: Arc::clone(outcomes),
            shard,
            store: store.clone(),
            existed,
            log: None,
            tries: if existed { TRIES } else { 0 },
            reading: None,
            has_moved: false,
            is_refused: false,
            disks: None,
            due: Duration::ZERO,
        }
    }

    fn is_on(&self) -> bool {
        self.existed || self.outcomes.is_replicated()
    }

    fn with_kept<T>(&self, act: impl FnOnce(&mut Kept) -> T) -> T {
        act(self.outcomes.hold().shards.entry(self.shard).or_default())
    }

    fn open(&mut self) -> Result<(Log, Offset), String> {
        if let Some(open) = &self.log {
            return Ok(open.clone());
        }
        let name = (self.outcomes.subject.shard_log)(self.shard);
        let log = self.store.open(&name, true).map_err(|why| why.to_string())?;
        let end = log.tail();
        Ok(self.log.insert((log, end)).clone())
    }

    /// Keeps the outcomes of notices whose event is staged next.
    pub(crate) fn keep<'a>(&mut self, notices: impl Iterator<Item = &'a mut Notice>) {
        let mut notices = notices.filter(|notice| notice.retention_ms > 0).peekable();
        if notices.peek().is_none() || !self.is_on() {
            return;
        }
        let (now, mut state) = (self.outcomes.time.stamp(), self.outcomes.hold());
        for notice in notices {
            if let Some(entry) = state.entry(notice, || now) {
                let entry = Entry { place: Some(notice.place), ..entry };
                state.shards.entry(self.shard).or_default().add(entry);
            }
            notice.retention_ms = 0;
        }
        state.make_room(&now);
        drop(state);
        if !self.is_refused {
            self.is_refused = self.write().is_none();
        }
    }

    /// Keeps outcomes of a backup, or traces.
    pub(crate) fn restore(&mut self, entries: Vec<Entry>) {
        self.outcomes.restore(Some(self.shard), entries);
        self.is_refused = self.write().is_none();
    }

    /// Stages all entries that wait, which the budget bounds. None if they must wait on.
    fn write(&mut self) -> Option<()> {
        loop {
            let (from, entries) = self.with_kept(|kept| kept.unwritten(BATCH));
            if entries.is_empty() {
                return Some(());
            }
            let (log, bytes) =
                (self.open().ok()?.0, entries.iter().map(Entry::bytes).sum::<usize>());
            let disks = self.disks.as_ref().filter(|_| log.takes_follow_ups());
            let class = disks.map_or(WriteClass::Publish, |disks| {
                disks.job_room().class_of_results(bytes as u64)
            });
            let (Log::Replicated(mirrored, _), Decision::Admit(_) | Decision::Delay { .. }) =
                (&log, log.admit(class, bytes as u64))
            else {
                return None;
            };
            let staged = record::encode(&entries, |records| mirrored.append_now(records)).ok()?;
            self.with_kept(|kept| {
                kept.written(from, entries.len() as u64, staged.expected_offset())
            });
        }
    }

    /// Reads the log, and later writes what waits and frees what is over. Called in each turn of the owner, also when a job has ended.
    /// `is_finished` gets no place for an entry that was written after its event.
    pub(crate) fn advance(
        &mut self,
        is_finished: impl Fn(QueueId, Option<Place>) -> bool,
        erasures: &mut [Erasure],
    ) -> Option<Job> {
        if let Some(reading) = &mut self.reading {
            let read = match reading.try_recv() {
                Err(TryRecvError::Empty) => return None,
                read => read.unwrap_or_else(|why| (Vec::new(), Err(why.to_string()))),
            };
            self.reading = None;
            self.take(read, is_finished, erasures);
        }
        let elapsed = self.outcomes.time.elapsed();
        if elapsed < self.due || !self.is_on() {
            return None;
        }
        self.due = elapsed + EVERY;
        if self.tries > 0 {
            let ((sender, reading), log) = (oneshot::channel(), self.open());
            self.reading = Some(reading);
            return Some(Box::new(move || {
                let mut entries = Vec::new();
                let result = log.and_then(|(log, end)| read(&log, end, &mut entries));
                let _ = sender.send((entries, result));
            }));
        }
        let now = self.outcomes.time.stamp();
        if !std::mem::replace(&mut self.has_moved, true) {
            let state = &mut *self.outcomes.hold();
            let is_own = |queue| logs::shard(queue, SHARDS) == self.shard;
            state.kept.move_to(state.shards.entry(self.shard).or_default(), is_own, &now);
        }
        self.with_kept(|kept| kept.expire(&now));
        self.is_refused = self.write().is_none();
        let log = self.log.as_ref()?.0.clone();
        let offsets = log.head()..log.tail();
        self.with_kept(|kept| kept.offsets = offsets);
        let floor = self.with_kept(|kept| kept.floor()).unwrap_or_else(|| log.durable());
        let frees = floor > log.head() && frees_a_file(&log.segments(), floor, log.durable());
        frees.then(|| -> Job { Box::new(move || drop(log.truncate_before(floor))) })
    }

    fn take(
        &mut self,
        (entries, result): Read,
        is_finished: impl Fn(QueueId, Option<Place>) -> bool,
        erasures: &mut [Erasure],
    ) {
        self.tries = if result.is_ok() { 0 } else { self.tries - 1 };
        if self.tries > 0 {
            return;
        } else if let Err(why) = result {
            tracing::error!(
                shard = self.shard,
                why,
                "the log of results cannot be read; some results are missing"
            );
        }
        let entries = entries.into_iter().filter(|(of, _)| is_finished(of.outcome.queue, of.place));
        let offsets = self.log.as_ref().map(|(log, _)| log.head()..log.tail());
        let (now, mut state) = (self.outcomes.time.stamp(), self.outcomes.hold());
        let kept = state.shards.entry(self.shard).or_default();
        kept.prepend(entries);
        kept.offsets = offsets.unwrap_or_default();
        let evicted = kept.evicted;
        state.shares.valid_bytes = 0;
        state.make_room(&now);
        // A log still has entries that were counted when they left.
        state.shards.entry(self.shard).or_default().evicted = evicted;
        state.unread.remove(&self.shard);
        state.erase_again(self.outcomes.subject, erasures);
    }
}

/// Blocks.
fn read(log: &Log, end: Offset, into: &mut Vec<(Entry, Offset)>) -> Result<(), String> {
    let mut reader = log.read_from(log.head()).map_err(|why| why.to_string())?;
    while reader.position() < end
        && let Some(found) = reader.next().map_err(|why| why.to_string())?
    {
        into.extend(
            record::decode(&found.headers, &found.payload).map(|entry| (entry, found.offset)),
        );
    }
    Ok(())
}

/// The last outcome of each message in a shard's log, as far as that can be read. Blocks.
pub(crate) fn read_all(subject: Subject, store: &Store, shard: u8, time: &Time) -> Vec<Entry> {
    let (mut found, now) = (Vec::new(), time.stamp());
    if let Ok(log) = store.open(&(subject.shard_log)(shard), true) {
        let _ = read(&log, log.durable(), &mut found);
    }
    let last = found.into_iter().map(|(of, _)| ((of.outcome.queue, of.outcome.seq), of));
    last.collect_tree::<BTreeMap<_, _>>()
        .into_values()
        .filter(|of| of.life.left_ms(&now) > 0)
        .collect()
}

impl Drop for Replicated {
    fn drop(&mut self) {
        let mut state = self.outcomes.hold();
        state.kept.evicted += state.shards.remove(&self.shard).map_or(0, |kept| kept.evicted);
        state.unread.insert(self.shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Band, Seq};
    use crate::message::Life;
    use crate::outcome::Missing;
    use crate::outcome::kept::tests::entry;

    #[test]
    fn a_new_leader_knows_no_outcome_until_it_has_read_the_log_and_none_of_an_unfinished_message() {
        let (dir, time) =
            (tempfile::tempdir().unwrap(), Time::new(Arc::new(plimsoll::clock::SystemClock)));
        let node = plimsoll::Node::builder(dir.path().join("data")).open().unwrap();
        let (outcomes, _) = Outcomes::open(
            crate::outcome::RESULTS,
            &node,
            time.clone(),
            (1 << 20, &Arc::default()),
            |_| true,
        );
        let (store, life) = (Store::Local(node), Life { since: time.stamp(), ttl_ms: 3_600_000 });
        let place = |seq| Some(Place { band: Band::DEFAULT, offset: Offset(seq) });
        let entries = [1, 2].map(|seq| Entry { place: place(seq), life, ..entry(seq, 0) });
        let log = store.open(&logs::results(1), true).unwrap();
        record::encode(&entries, |records| log.publish(WriteClass::Acknowledge, records)).unwrap();
        let missing = || [1, 2].map(|seq| outcomes.kept(QueueId(1), Seq(seq)).err());
        let mut results = Replicated::begin(&outcomes, 1, &store, true);
        let read = results.advance(|_, _| true, &mut []).unwrap();
        assert_eq!(missing(), [Some(Missing::Unread); 2]);
        read();
        results.advance(|_, at| at == place(1), &mut []);
        assert_eq!(missing(), [None, Some(Missing::NotKept)]);
        drop(results);
        assert_eq!((missing(), outcomes.usage().0), ([Some(Missing::Unread); 2], 0));
    }
}
