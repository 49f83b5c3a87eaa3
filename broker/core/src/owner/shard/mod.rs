//! What all parts of an owner work on: the shard's state, its queues' logs, the journal, the time and the work in flight.
//!
//! Nothing here calls a part. Work ends in a value of the loop's completion type `D`, into which each part's own converts.

mod amount;
mod announce;
mod erase;
mod events;
mod excerpts;
mod holders;
mod journal;
mod lane_log;
mod large;
mod letters;
mod logs;
mod memory;
mod pages;
mod parts;
mod progress;
mod queue;
mod read;
mod registry;
mod reserve;
mod runs;
mod seek;
mod shared;
mod side_log;
mod topics;
mod unmoved;
mod volume;
mod watched;

pub(super) use amount::Amount;
pub(super) use excerpts::{Excerpts, ReadExcerpts, read_excerpts};
pub(super) use journal::{After, JournalDone, Then, not_written};
pub(super) use lane_log::{LaneLog, LaneReader, SharedUnmoved};
pub(super) use large::NEVER_LARGE;
pub(crate) use large::{LargeMessages, check_room, check_size};
pub use letters::{Exchange, Exchanges};
pub(super) use logs::{append, append_copy, append_fault, confirmed_bytes, no_space};
pub(super) use memory::AHEAD_MIN;
pub(super) use pages::PagePin;
pub(super) use parts::{PartsLog, PartsWriter};
pub(super) use queue::{Lane, LaneState, Loaded, Runtime, ahead_messages};
pub(super) use read::{
    Completer, Damaged, Read, ReadDone, Sources, Wanted, message_of, read_places, read_range,
    read_up_to, until_ms, wanted,
};
pub(crate) use registry::{DamagedMessages, Listed, Registry};
pub(crate) use reserve::Blocked;
pub(super) use seek::{Retained, first_from, last_where};
pub(super) use shared::{DEDUP_BYTES, report_share};
pub(crate) use shared::{Layout, Shared};
pub(super) use side_log::{relocation_event, unwrap_relocated, wrap_page, wrap_relocated};
pub(super) use topics::{link, topics_among};
pub(super) use unmoved::{LaneId, Unmoved};
pub(super) use volume::Volume;
pub(crate) use volume::VolumeSize;
pub(super) use watched::{Pass, TICK};

use super::command::Tally;
use crate::api::{Band, ByQueue, Counts, Fault, QueueId, QueueTotals, Seq, Settled};
use crate::audit::Action;
use crate::boot::Time;
use crate::catalogue::QueueMeta;
use crate::dedup::DedupIndex;
use crate::event::DeliveryId;
use crate::logs::{Log, Store};
use crate::name::QueueName;
use crate::outcome::Replicated;
use crate::state::{self, Frame};
use crate::task::spawn_blocking;
use crate::tree::CollectTree;
use announce::Announcer;
use events::Trouble;
use futures_util::FutureExt;
use futures_util::stream::FuturesUnordered;
use journal::Journal;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use watched::Watched;

/// How long an owner that is to stop waits for its disk: one that hangs, or has no space for an event, must not keep the
/// process.
pub(crate) const STOP_MAX: Duration = Duration::from_secs(10);

/// How an owner stands to its disk.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Running,
    /// The event log failed: what is under way is waited for, then the shard is loaded again.
    Draining,
    Loading,
}

/// The loop's completion type. `()` ends work that has given its answer itself.
pub(super) trait Sink: From<JournalDone> + From<()> + Send + 'static {}

impl<D: From<JournalDone> + From<()> + Send + 'static> Sink for D {}

/// What a load finds in a shard's logs.
pub(super) struct Contents {
    /// Where the last whole snapshot begins.
    pub(super) snapshot_at: plimsoll::Offset,
    /// The size of the smallest snapshot of `state`.
    pub(super) least_bytes: u64,
    pub(super) state: state::Shard,
    pub(super) queues: ByQueue<Runtime>,
    pub(super) next_seq: ByQueue<Seq>,
    pub(super) events: Log,
    pub(super) dedup: DedupIndex,
    pub(super) dedup_log: Log,
    pub(super) side_log: Log,
    pub(super) unmoved: Unmoved,
}

pub(super) struct Shard<D> {
    pub(super) shared: Arc<Shared>,
    pub(super) layout: Layout,
    pub(super) store: Store,
    pub(super) time: Time,
    pub(super) state: state::Shard,
    pub(super) queues: ByQueue<Runtime>,
    pub(super) topics: BTreeMap<QueueName, QueueId>,
    pub(super) next_seq: ByQueue<Seq>,
    pub(super) journal: Journal,
    pub(super) funds: reserve::Funds,
    pub(super) memory: memory::Charges,
    pub(super) dedup: DedupIndex,
    pub(super) dedup_log: Log,
    pub(super) side_log: Log,
    pub(super) unmoved: Unmoved,
    /// One set for all parts, so that the loop hears of work in the order in which it ends.
    pub(super) work: FuturesUnordered<Pin<Box<dyn Future<Output = D> + Send>>>,
    pub(super) mode: Mode,
    /// When the owner ends, even if the disk still owes answers.
    pub(super) stopping: Option<Duration>,
    /// The shard is to be loaded again once so many journal entries are durable.
    pub(super) reload_after: Option<u64>,
    pub(super) stats: Tally,
    /// This shard's share of the messages in flight, as it was last reported.
    pub(super) reported_in_flight: u64,
    /// Left for the loop: queues whose counts changed.
    pub(super) touched: BTreeSet<QueueId>,
    /// Left for the loop: logs that are to be opened.
    pub(super) unopened: Vec<(QueueId, Band)>,
    /// Left for the ticks: queues that have changed, or have receivers.
    pub(super) watched: Watched,
    /// Left for the ticks: queues that may have something to free.
    pub(super) dirty: BTreeSet<QueueId>,
    /// Why schedules of a queue cannot publish, as of the last tick.
    pub(super) refused_schedules: BTreeMap<QueueId, crate::api::Waits>,
    pub(super) next_tick: Duration,
    pub(super) runs: runs::Runs,
    pub(super) pages: pages::OpenPages,
    trouble: Trouble,
    announcer: Announcer,
    results: Option<Replicated>,
    traces: Option<Replicated>,
    excerpts: Excerpts,
}

impl<D: Sink> Shard<D> {
    pub(super) fn new(
        shared: Arc<Shared>,
        layout: Layout,
        store: Store,
        found: Contents,
        stats: Tally,
    ) -> Self {
        let Contents {
            least_bytes: _,
            state,
            queues,
            next_seq,
            events,
            dedup,
            dedup_log,
            side_log,
            unmoved,
            snapshot_at,
        } = found;
        Self {
            time: shared.time.clone(),
            memory: memory::Charges::new(&shared.registry.memory),
            results: Replicated::new(&shared.outcomes, layout.shard, &store, &shared.account),
            traces: Replicated::new(&shared.traces, layout.shard, &store, &shared.account),
            excerpts: BTreeMap::new(),
            pages: pages::OpenPages::default(),
            runs: runs::Runs::new(&shared.registry.memory),
            shared,
            layout,
            store,
            state,
            touched: queues.keys().copied().collect_tree(),
            watched: Watched::new(queues.keys().copied().collect_tree()),
            topics: topics_among(&queues),
            queues,
            next_seq,
            journal: Journal::new(events, snapshot_at),
            funds: reserve::Funds::default(),
            dedup,
            dedup_log,
            side_log,
            unmoved,
            work: FuturesUnordered::new(),
            mode: Mode::Running,
            stopping: None,
            reload_after: None,
            stats,
            reported_in_flight: 0,
            unopened: Vec::new(),
            dirty: BTreeSet::new(),
            refused_schedules: BTreeMap::new(),
            next_tick: Duration::ZERO,
            trouble: Trouble::default(),
            announcer: Announcer::default(),
        }
    }

    /// Goes on from what was loaded again. Gives the state that was lost.
    pub(super) fn reset(&mut self, found: Contents) -> state::Shard {
        let Contents {
            least_bytes: _,
            state,
            mut queues,
            next_seq,
            events,
            dedup,
            dedup_log,
            side_log,
            unmoved,
            snapshot_at,
        } = found;
        for (id, old) in std::mem::take(&mut self.queues) {
            let Some(new) = queues.get_mut(&id) else { continue };
            (new.totals, new.expected, new.pin) = (old.totals, old.expected, old.pin);
        }
        let old = std::mem::replace(&mut self.state, state);
        self.watched = Watched::new(queues.keys().copied().collect_tree());
        self.queues = queues;
        // Numbers that were given out are not given out again, though what had them is not there.
        for (id, next) in next_seq {
            let known = self.next_seq.entry(id).or_insert(next);
            *known = next.max(*known);
        }
        self.journal.drop_pending("the shard was loaded again");
        self.journal = Journal::new(events, snapshot_at);
        self.funds = reserve::Funds::default();
        self.memory = memory::Charges::new(&self.shared.registry.memory);
        self.runs = runs::Runs::new(&self.shared.registry.memory);
        self.pages = pages::OpenPages::default();
        self.forget_notices();
        self.erase_again();
        self.unmoved = unmoved;
        (self.dedup, self.dedup_log, self.side_log) = (dedup, dedup_log, side_log);
        (self.mode, self.reload_after) = (Mode::Running, None);
        self.dirty.extend(self.queues.keys());
        old
    }

    /// A queue is new, or has other settings.
    pub(super) fn declare(&mut self, meta: QueueMeta) {
        self.state.add(meta.id, &meta.settings);
        self.dedup.configure(meta.id, &meta.settings);
        match self.queues.get_mut(&meta.id) {
            Some(runtime) => {
                runtime.has_groups |= meta.settings.groups;
                runtime.settings_memory = crate::state::memory::of_settings(&meta.settings);
                runtime.meta = meta;
            }
            None => {
                let id = meta.id;
                self.next_seq.insert(id, meta.first_seq());
                self.topics.extend(meta.settings.topic.map(|_| (meta.name.clone(), id)));
                self.queues.insert(id, Runtime { is_newly_declared: true, ..Runtime::new(meta) });
                link(&mut self.queues, &self.topics, id);
            }
        }
    }

    /// Forgets a queue. Gives what it held, and its logs.
    pub(super) fn remove_queue(&mut self, queue: QueueId) -> (Option<Counts>, Option<Runtime>) {
        let messages = self.state.remove(queue);
        self.dedup.remove_queue(queue);
        self.unmoved.remove_queue(queue);
        self.shared.outcomes.forget(queue);
        self.shared.traces.forget(queue);
        self.forget_errors(|other, _| other == queue);
        self.excerpts.retain(|(of, _), _| *of != queue);
        self.runs.remove_queue(queue);
        self.next_seq.remove(&queue);
        self.watched.remove(queue);
        self.touched.remove(&queue);
        let runtime = self.queues.remove(&queue);
        if let Some(runtime) = &runtime {
            self.memory.replace(runtime.memory, Default::default());
            self.unlink(runtime);
        }
        (messages, runtime)
    }

    /// The loop polls `work` from its next turn on, and hands the result to its part.
    pub(super) fn spawn<T: 'static>(&mut self, work: impl Future<Output = T> + Send + 'static)
    where
        D: From<T>,
    {
        self.work.push(Box::pin(work.map(D::from)));
    }

    pub(super) fn takes_commands(&self) -> bool {
        self.mode == Mode::Running
            && !self.journal.is_full()
            && !self.funds.is_paused
            && self.stopping.is_none()
            && !self.wants_reload()
    }

    /// It takes no commands then, so that its journal becomes idle. A journal that waits for space may need commands that free some.
    pub(super) fn wants_reload(&self) -> bool {
        self.reload_after.is_some_and(|entries| self.journal.durable() >= entries)
            && self.journal.waits().is_none()
    }

    /// No work is under way, or about to begin.
    pub(super) fn is_drained(&self) -> bool {
        self.work.is_empty() && self.unopened.is_empty()
    }

    /// The number that a queue's next message gets.
    pub(super) fn next_seq(&self, queue: QueueId) -> Seq {
        self.next_seq.get(&queue).copied().unwrap_or(Seq(1))
    }

    /// Runs what blocks on this device, at most so many at a time.
    pub(super) fn block<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Option<T>> + Send + use<T, F, D> {
        let blocking = Arc::clone(&self.shared.blocking);
        async move {
            let _held = blocking.acquire_owned().await.ok()?;
            spawn_blocking(work).await.ok()
        }
    }

    pub(super) fn no_queue(&self, queue: QueueId) -> Fault {
        self.shared.registry.no_queue(queue)
    }

    /// The delivery that each receipt names, or the answer to it.
    pub(super) fn read_receipts(
        &self,
        queue: QueueId,
        receipts: &[String],
    ) -> Vec<Result<DeliveryId, Settled>> {
        let replays = self.state.queue(queue).map_or(0, |state| state.position().replays);
        receipts
            .iter()
            .map(|receipt| self.shared.receipts.read_after(queue, receipt, replays))
            .collect()
    }

    pub(super) fn lane(&mut self, queue: QueueId, band: Band) -> Option<&mut Lane> {
        self.queues.get_mut(&queue)?.lanes.get_mut(&band)
    }

    /// Counts what happened to messages of a queue, there and in the sum of all.
    pub(super) fn count(&mut self, queue: QueueId, count: impl Fn(&mut QueueTotals)) {
        count(&mut self.stats.all);
        if let Some(runtime) = self.queues.get_mut(&queue) {
            count(&mut runtime.totals);
            self.touched.insert(queue);
        }
    }

    /// The queue's counts have changed.
    pub(super) fn touch(&mut self, queue: QueueId) {
        self.touched.insert(queue);
        self.watched.insert(queue);
    }

    /// What notes an action when it is durable.
    pub(super) fn audited(&self, queue: QueueId) -> impl FnOnce(Action, &str) + Send + use<D> {
        let audit = self.shared.audit.clone();
        let name = self.queues.get(&queue).map(|runtime| runtime.meta.name.clone());
        move |action: Action, detail: &str| {
            audit.note(action, name.as_ref().map(QueueName::as_str), detail)
        }
    }

    pub(super) fn frame(&self) -> Frame {
        self.time.stamp().into()
    }
}
