//! What became of messages: the last ones that finished, the outcomes and results that queues keep, and who waits for one.
//!
//! Stack traces are kept in the same way, by a second [`Outcomes`] with logs and a budget of its own.

mod erase;
mod kept;
mod notice;
mod record;
mod replicated;
mod shares;
mod write;

pub(crate) use kept::Entry;
pub use notice::Outcome;
pub(crate) use notice::{Notice, Role};
pub(crate) use replicated::{Replicated, read_all};

use crate::api::{Fault, QueueId, Seq};
use crate::boot::Time;
use crate::event::Stamp;
use crate::logs::background::Task;
use crate::logs::{self, SHARDS};
use crate::message::Life;
use crate::name::QueueName;
use crate::share::{Charge, MemoryAccount, Tenancy, Use};
use crate::tree::CollectTree;
use kept::Kept;
use parking_lot::{Mutex, MutexGuard};
use plimsoll::{Log, Node};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// How many finished messages are listed.
const RECENT_MAX: usize = 10_000;
/// How far back the consumer of a dead message is looked for. Dead letters move within a second or so.
const LATELY: usize = 2_000;
/// A purge makes room after so many outcomes, so that it does not exceed the budget by all of its own.
const ROOM_EVERY: usize = 256;
/// How long the end of a broker waits for the last results.
const STOP_MAX: Duration = Duration::from_secs(5);

/// What is kept, and where.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject {
    /// The node's own log, and that of a cluster's shard.
    log: &'static str,
    shard_log: fn(u8) -> String,
    /// How often the writer looks for entries whose time is over.
    rest: Duration,
    is_of_traces: bool,
}

pub(crate) const RESULTS: Subject = Subject {
    log: logs::RESULTS,
    shard_log: logs::results,
    rest: Duration::ZERO,
    is_of_traces: false,
};
pub(crate) const TRACES: Subject = Subject {
    log: logs::TRACES,
    shard_log: logs::failures,
    rest: Duration::from_secs(60),
    is_of_traces: true,
};

/// A message, and a number that tells its waiters apart.
type WaiterKey = (QueueId, Seq, u64);

/// Why there is no kept outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    NotKept,
    /// The shard is changing its leader, and its log may have one.
    Unread,
}

#[derive(Debug)]
struct Finished {
    name: QueueName,
    outcome: Outcome,
    /// It was a death, and the message was redriven since. Or the outcome was deleted.
    is_undone: bool,
}

#[derive(Debug, Default)]
struct State {
    recent: VecDeque<Finished>,
    /// How many have finished since the start, which is the number of the last one.
    finished: u64,
    /// Those of this node's own log.
    kept: Kept,
    /// Those of the shards that this node leads in a cluster, and the shards whose logs it has not read yet, or leads no more.
    shards: BTreeMap<u8, Kept>,
    unread: BTreeSet<u8>,
    shares: shares::Shares,
    /// A waiter is woken by dropping its sender.
    waiters: BTreeMap<WaiterKey, oneshot::Sender<()>>,
    waiters_ever: u64,
    memory: Option<Charge>,
}

impl State {
    /// A message's last outcome among so many of the latest, unless it was undone.
    fn listed(&self, queue: QueueId, seq: Seq, among: usize) -> Option<&Outcome> {
        let mut latest = self.recent.iter().rev().take(among);
        let found = latest.find(|of| (of.outcome.seq, of.outcome.queue) == (seq, queue))?;
        (!found.is_undone).then_some(&found.outcome)
    }

    /// What a queue keeps of a notice. `now` is asked only if there is something.
    fn entry(&self, notice: &Notice, now: impl FnOnce() -> Stamp) -> Option<Entry> {
        if notice.retention_ms == 0 || !notice.is_final() {
            return None;
        }
        let mut outcome = notice.outcome.clone();
        if notice.role == Role::DeadLeaves {
            let death = self.listed(outcome.queue, outcome.seq, LATELY);
            outcome.consumer = death.and_then(|of| of.consumer.clone());
        }
        let life = Life { since: now(), ttl_ms: notice.retention_ms };
        let (result, excerpt) = (notice.result.clone(), notice.excerpt.clone());
        Some(Entry { outcome, result, excerpt, life, place: None })
    }

    fn all_kept(&mut self) -> impl Iterator<Item = &mut Kept> {
        self.shards.values_mut().chain([&mut self.kept])
    }

    /// Brings the charge up to date, and gives its bytes.
    fn charge(&mut self) -> usize {
        let bytes = self.all_kept().map(|kept| kept.bytes).sum();
        self.memory.iter_mut().for_each(|charge| charge.set(bytes as u64));
        bytes
    }

    /// All logs share one budget, and the oldest entry of any goes first, unless its tenant has little.
    fn make_room(&mut self, now: &Stamp) {
        let max = self.memory.as_ref().map_or(self.kept.max, |charge| charge.bound(self.kept.max));
        while self.charge() > max {
            let Self { kept, shards, shares, .. } = self;
            let all = shards.values().chain([&*kept]);
            if shares.valid_bytes == 0 {
                shares.count(all.clone().flat_map(Kept::current), max);
            }
            // Behind the first entry of each log, whatever the clock does. Otherwise this might not end.
            let last_ms =
                all.filter_map(Kept::oldest).fold(now.wall_ms, u64::max).saturating_add(1);
            let filled = shards.values_mut().chain([kept]).filter(|kept| !kept.is_empty());
            let Some(kept) = filled.min_by_key(|kept| kept.oldest()) else { return };
            let Some(first) = kept.iter().next() else { return };
            shares.valid_bytes = shares.valid_bytes.saturating_sub(first.bytes());
            match shares.is_large(first) {
                true => kept.evict(now),
                false => kept.spare(last_ms, now),
            }
        }
    }

    fn list(&mut self, name: QueueName, outcome: Outcome) {
        self.wake(outcome.queue, outcome.seq, outcome.seq);
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(Finished { name, outcome, is_undone: false });
        self.finished += 1;
    }

    fn wake(&mut self, queue: QueueId, from: Seq, to: Seq) {
        if !self.waiters.is_empty() {
            let all = (queue, from, 0)..=(queue, to, u64::MAX);
            self.waiters.extract_if(all, |_, _| true).for_each(drop);
        }
    }
}

/// See the top of the file.
#[derive(Debug)]
pub(crate) struct Outcomes {
    subject: Subject,
    state: Mutex<State>,
    time: Time,
    /// Wakes the writer.
    added: Notify,
    /// Ends the writer's pause.
    awaited: Notify,
    /// Whether the writer's last round has failed. Each round sends it.
    has_failed: watch::Sender<bool>,
    /// All nodes of its cluster know the logs of [`Replicated`].
    is_replicated: AtomicBool,
}

impl Outcomes {
    /// Begins with what the node's log holds. A log that cannot be read keeps no broker from starting. Blocks.
    pub(crate) fn open(
        subject: Subject,
        node: &Node,
        time: Time,
        (max_bytes, tenancy): (usize, &Arc<Tenancy>),
        exists: impl Fn(QueueId) -> bool,
    ) -> (Arc<Self>, Option<Log>) {
        let mut state = State { kept: Kept::new(max_bytes), ..State::default() };
        state.shares.tenancy = Arc::clone(tenancy);
        let log = write::read(subject.log, node, exists, &mut state).unwrap_or_else(|why| {
            tracing::error!(%why, log = subject.log, "the log of results cannot be read; some results are missing");
            None
        });
        state.kept.offsets =
            log.as_ref().map_or_else(Default::default, |log| log.head()..log.tail());
        state.make_room(&time.stamp());
        // They were counted when they left.
        state.kept.evicted = 0;
        let state = Mutex::new(state);
        (
            Arc::new(Self {
                subject,
                state,
                time,
                added: Notify::new(),
                awaited: Notify::new(),
                has_failed: watch::Sender::default(),
                is_replicated: false.into(),
            }),
            log,
        )
    }

    fn hold(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// It is called again and again, because entries also leave when their time is over.
    pub(crate) fn charge_to(&self, account: &Arc<MemoryAccount>) {
        let mut state = self.hold();
        state.memory.get_or_insert_with(|| account.charge(Use::Results, 0));
        state.charge();
    }

    /// From now on the shards of its cluster keep their own outcomes.
    pub(crate) fn begin_replicating(&self) {
        self.is_replicated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated.load(Ordering::Relaxed)
    }

    /// Notes the ends of messages, which are durable.
    pub(crate) fn finish(&self, notices: impl Iterator<Item = Notice>) {
        let (mut state, mut now) = (self.hold(), None::<Stamp>);
        // Each with how many had finished before.
        let mut redriven = BTreeMap::new();
        for (nth, notice) in notices.enumerate() {
            if let Some(now) = now.filter(|_| nth % ROOM_EVERY == 0) {
                state.make_room(&now);
            }
            if let Some(entry) =
                state.entry(&notice, || *now.get_or_insert_with(|| self.time.stamp()))
            {
                state.kept.add(entry);
            }
            let Notice { role, name, outcome, .. } = notice;
            match role {
                Role::News => state.list(name, outcome),
                Role::Redriven => {
                    redriven.insert((outcome.queue, outcome.seq), state.finished);
                }
                Role::DeadLeaves => {}
            }
        }
        if !redriven.is_empty() {
            for (number, of) in (0..=state.finished).rev().zip(state.recent.iter_mut().rev()) {
                of.is_undone |= redriven.get(&(of.outcome.queue, of.outcome.seq)) >= Some(&number);
            }
        }
        if let Some(now) = now {
            state.make_room(&now);
            self.added.notify_one();
        }
    }

    /// At most `max` finished messages with numbers below `before`, the newest first.
    pub(crate) fn recent(
        &self,
        before: u64,
        max: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Vec<(u64, QueueName, Outcome)> {
        let state = self.hold();
        let all = (0..=state.finished).rev().zip(state.recent.iter().rev());
        let found = all.filter(|(number, of)| *number < before && wanted(of.name.as_str()));
        found.take(max).map(|(number, of)| (number, of.name.clone(), of.outcome.clone())).collect()
    }

    /// A message's outcome, while its queue keeps it, and for how many more milliseconds. In a cluster it may not be durable yet.
    pub(crate) fn kept(&self, queue: QueueId, seq: Seq) -> Result<(Entry, u64), Missing> {
        let (now, shard, state) = (self.time.stamp(), logs::shard(queue, SHARDS), self.hold());
        let mut logs = state.shards.get(&shard).into_iter().chain([&state.kept]);
        match logs.find_map(|kept| kept.get(queue, seq, &now)) {
            Some(entry) => Ok((entry.clone(), entry.life.left_ms(&now))),
            None if state.unread.contains(&shard) => Err(Missing::Unread),
            None => Err(Missing::NotKept),
        }
    }

    /// Whether a crash, or the next leader of a cluster's shard, would lose a message's outcome.
    pub(crate) fn is_only_in_memory(&self, queue: QueueId, seq: Seq) -> bool {
        let state = self.hold();
        let mut logs =
            state.shards.get(&logs::shard(queue, SHARDS)).into_iter().chain([&state.kept]);
        logs.any(|kept| kept.is_unwritten(queue, seq)) && !planted!("unwritten_result_kept")
    }

    /// Waits until a message's outcome is in the node's own log, if it belongs there and the log takes it.
    pub(crate) async fn write_now(&self, queue: QueueId, seq: Seq) {
        let mut has_failed = self.has_failed.subscribe();
        while !*has_failed.borrow_and_update() && self.hold().kept.is_unwritten(queue, seq) {
            self.awaited.notify_one();
            let _ = has_failed.changed().await;
        }
    }

    /// All that a queue keeps, by id.
    pub(crate) fn all_kept(&self, queue: QueueId) -> Result<Vec<Entry>, Fault> {
        self.kept_from(queue, Seq(0), usize::MAX)
    }

    /// At most `max` of them, from an id on.
    pub(crate) fn kept_from(
        &self,
        queue: QueueId,
        from: Seq,
        max: usize,
    ) -> Result<Vec<Entry>, Fault> {
        self.kept_beyond(queue, (from, false), max)
    }

    /// The same in either direction.
    pub(crate) fn kept_beyond(
        &self,
        queue: QueueId,
        (from, is_backward): (Seq, bool),
        max: usize,
    ) -> Result<Vec<Entry>, Fault> {
        let (now, shard, state) = (self.time.stamp(), logs::shard(queue, SHARDS), self.hold());
        if state.unread.contains(&shard) {
            return Err(unread());
        }
        let logs = [&state.kept].into_iter().chain(state.shards.get(&shard));
        let all = logs.flat_map(|kept| {
            let mut entries = kept.of_queue(
                queue,
                if is_backward { Seq(0)..=from } else { from..=Seq(u64::MAX) },
                &now,
            );
            std::iter::from_fn(
                move || if is_backward { entries.next_back() } else { entries.next() },
            )
            .take(max)
        });
        Ok(all
            .map(|entry| (entry.outcome.seq.0.abs_diff(from.0), entry))
            .collect_tree::<BTreeMap<_, _>>()
            .into_values()
            .take(max)
            .cloned()
            .collect())
    }

    /// Keeps outcomes of a backup: with those of a cluster's shard, or else in this node's own log.
    pub(crate) fn restore(&self, shard: Option<u8>, entries: Vec<Entry>) {
        let (now, state) = (self.time.stamp(), &mut *self.hold());
        let kept = shard.and_then(|shard| state.shards.get_mut(&shard)).unwrap_or(&mut state.kept);
        entries.into_iter().for_each(|entry| kept.add(entry));
        state.make_room(&now);
        self.added.notify_one();
    }

    /// A message's last outcome, while it is among the recent ones.
    pub(crate) fn listed(&self, queue: QueueId, seq: Seq) -> Option<Outcome> {
        self.hold().listed(queue, seq, RECENT_MAX).cloned()
    }

    /// The bytes that are kept, and how many entries have left before their time.
    pub(crate) fn usage(&self) -> (usize, u64) {
        self.hold().all_kept().fold((0, 0), |sum, kept| (sum.0 + kept.bytes, sum.1 + kept.evicted))
    }

    /// Begins to wait for a message to finish.
    pub(crate) fn watch(&self, queue: QueueId, seq: Seq) -> Waiter<'_> {
        let (mut state, (sender, woken)) = (self.hold(), oneshot::channel());
        state.waiters_ever += 1;
        let key = (queue, seq, state.waiters_ever);
        state.waiters.insert(key, sender);
        Waiter { outcomes: self, key, woken }
    }

    /// Any of the queue's messages may be gone without an outcome of its own: its waiters look again.
    pub(crate) fn wake_all(&self, queue: QueueId) {
        self.hold().wake(queue, Seq(0), Seq(u64::MAX));
    }

    /// The queue is deleted.
    pub(crate) fn forget(&self, queue: QueueId) {
        self.hold().all_kept().for_each(|kept| kept.forget(queue));
        self.wake_all(queue);
    }
}

/// See [`Missing::Unread`].
pub(crate) fn unread() -> Fault {
    Fault::Unavailable("the queue's new leader is still reading its results".into())
}

/// Reads any bytes as a record, for fuzzing. A zero parts its headers from its payload.
pub(crate) fn parse(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let entry = record::decode(parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let again = record::encode(entry.as_slice(), |records| {
        records.first().and_then(|of| record::decode(of.headers, of.payload))
    });
    assert_eq!(again, entry);
}

/// See [`Outcomes::watch`].
pub(crate) struct Waiter<'a> {
    outcomes: &'a Outcomes,
    key: WaiterKey,
    woken: oneshot::Receiver<()>,
}

impl Waiter<'_> {
    pub(crate) async fn woken(mut self) {
        let _ = (&mut self.woken).await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.outcomes.hold().waiters.remove(&self.key);
    }
}

/// The task that writes kept outcomes. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Writing(Task);

impl Writing {
    pub(crate) fn start(outcomes: Arc<Outcomes>, node: Node, log: Option<Log>) -> Self {
        Self(Task::start(|stop| write::run(outcomes, node, log, stop)))
    }

    /// Ends the task when it has written what it can, or after a moment.
    pub(crate) async fn stop(&self) {
        if let Some(task) = self.0.stop(STOP_MAX).await {
            tracing::warn!("the disk hangs: the last results are lost");
            task.abort();
        }
    }
}
