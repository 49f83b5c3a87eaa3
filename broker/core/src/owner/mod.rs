//! The owner of a shard: the one task that changes its queues.
//!
//! A command is checked against the state in memory, its event is queued for the event log and applied in the same step, and it
//! is answered when the event is durable. So later commands see earlier ones, and nobody is told what a crash could take back.
//! If the event log fails, memory is ahead of the disk for good: then the shard is loaded again, as at a start.
//!
//! [`Owner`] has the loop, and calls the parts. Each part is a folder that keeps its state to itself, and is given the [`Shard`] and
//! the lower parts that it needs. `docs/internals/modules.md` says which may use which.

mod backup;
mod change;
mod command;
mod dead;
mod deliver;
mod load;
mod observe;
mod publish;
mod reclaim;
mod reload;
mod route;
mod shard;
mod stop;
mod tasks;
mod tick;
mod timetable;
mod topic;

pub(crate) use backup::{lost, mend_events, pad_logs, salvage};
pub(crate) use command::{
    Batch, Bookmark, Change, Command, Credit, Cut, Deed, Ends, Expected, Handle, Held, Inbox,
    Movable, Notes, Pins, ReplyTo, Report, Saved, Select, Step, Taken, Waiting, Which, Wish,
    elsewhere, stopping,
};
pub use command::{Handoff, Received};
pub(crate) use command::{HandoffOutcome, Leased, Relay, ScheduleCommand, Shown};
pub(crate) use dead::{Arrivals, expect_again};
pub(crate) use load::{Files, LoadedShard, forget, load};
pub(crate) use shard::{
    Blocked, DamagedMessages, LargeMessages, Layout, Listed, Registry, STOP_MAX, Shared,
    VolumeSize, check_room, check_size,
};
pub use shard::{Exchange, Exchanges};

use crate::bounds;
use crate::task::{on_other_thread, spawn};
use dead::DeadLetters;
use deliver::Deliveries;
use futures_util::{FutureExt, StreamExt};
use load::Loader;
use observe::Observer;
use publish::Publishes;
use reclaim::Reclaimer;
use route::Done;
use shard::{Mode, Pass, Shard, TICK};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use timetable::Timetables;
use tokio::sync::oneshot;
use tokio::time::sleep;
use topic::Topics;

pub(crate) struct Owner {
    inbox: Inbox,
    shard: Shard<Done>,
    loader: Loader,
    deliveries: Deliveries,
    publishes: Publishes,
    dead_letters: DeadLetters,
    observer: Observer,
    reclaimer: Reclaimer,
    timetables: Timetables,
    topics: Topics,
    /// Who waits for its end; nobody if another node takes over.
    stopped: Option<oneshot::Sender<()>>,
    /// Over the queues that may have something to free.
    freeing: Pass,
    /// A command that takes long. It is the last of its turn.
    long: Option<Command>,
}

impl Owner {
    /// Starts the task of a shard that was loaded.
    pub(crate) fn spawn(
        shared: Arc<Shared>,
        layout: Layout,
        loaded: LoadedShard,
        list: impl FnOnce(&Handle),
    ) -> Handle {
        let (handle, inbox) = Inbox::open();
        list(&handle);
        spawn(Self::new(shared, layout, loaded, inbox).run());
        handle
    }

    pub(crate) fn new(
        shared: Arc<Shared>,
        layout: Layout,
        loaded: LoadedShard,
        inbox: Inbox,
    ) -> Self {
        let (loader, store, contents) = Loader::new(loaded);
        let stats = *inbox.tally.lock();
        let least_bytes = contents.least_bytes;
        let mut shard = Shard::new(shared, layout, store, contents, stats);
        shard.measured(least_bytes);
        shard.erase_again();
        let mut owner = Self {
            loader,
            deliveries: Deliveries::new(shard.queues.keys().copied(), inbox.hand.clone()),
            publishes: Publishes::new(shard.queues.keys().copied()),
            dead_letters: DeadLetters::new(Arrivals::default()),
            observer: Observer::new(Arc::clone(&inbox.tally)),
            reclaimer: Reclaimer::default(),
            timetables: Timetables::default(),
            topics: Topics::default(),
            inbox,
            shard,
            stopped: None,
            freeing: Pass::default(),
            long: None,
        };
        owner.start();
        owner
    }

    pub(crate) fn expecting(self, arrivals: Arrivals) -> Self {
        Self { dead_letters: DeadLetters::new(arrivals), ..self }
    }

    fn start(&mut self) {
        let Self { shard, loader, observer, publishes, deliveries, .. } = self;

        deliveries.restore_throttles(shard);
        self.timetables.load(shard);
        observer.report_troubles(shard, shard.time.elapsed());
        loader.open_closed(shard);
        for queue in shard.queues.keys().copied().collect::<Vec<_>>() {
            let _ = publishes.knows_unique(shard, queue);
        }
        observer.report(shard, publishes);
    }

    /// Until it is stopped, or another node takes over. Then it gives its inbox back.
    pub(crate) async fn run(mut self) -> Option<Inbox> {
        while self.deliveries.restore_counts(&self.shard) {
            tokio::task::yield_now().await;
        }
        let store = self.shard.store.clone();
        let mut deposed = pin!(store.deposed());
        // One timer for all turns: it is set only when the next tick moves.
        let (mut timer, mut set_for) = (pin!(sleep(Duration::ZERO)), None);
        loop {
            let runs = self.shard.mode == Mode::Running;
            let takes = self.shard.takes_commands();
            if set_for.replace(self.shard.next_tick) != Some(self.shard.next_tick) {
                timer.set(sleep(self.shard.next_tick.saturating_sub(self.shard.time.elapsed())));
            }
            tokio::select! {
                biased;
                Some(answer) = self.inbox.stop.recv() => self.begin_stop(answer),
                () = &mut deposed, if self.shard.stopping.is_none() => self.begin_leaving(),
                // What it says while the shard is loaded again is for the state that is loaded.
                Some(handed) = self.inbox.handed.recv(), if runs => {
                    self.handed(handed);
                    self.take_handed();
                }
                Some(change) = self.inbox.declared.recv(), if runs => self.change(change),
                Some(done) = self.shard.work.next(), if !self.shard.work.is_empty() => {
                    self.done(done);
                    self.take_done();
                }
                Some(done) = self.timetables.next_done(), if takes && self.timetables.has_work() => {
                    self.timetables.done(&mut self.shard, (&mut self.publishes, &mut self.deliveries), done);
                }
                command = self.inbox.commands.recv(), if takes => match command {
                    Some(command) => {
                        self.command(command);
                        self.take_commands();
                    }
                    // The broker is gone without a word.
                    None => return None,
                },
                () = &mut timer => set_for = None,
            }
            if let Some(command) = self.long.take() {
                // Only this shard waits, and Raft's heartbeats go on.
                let mut owner = Box::new(self);
                self = *on_other_thread(move || {
                    owner.perform(command);
                    owner
                })
                .await;
            }
            self.publishes.catch_up(&mut self.shard, &mut self.deliveries);
            let was_full = self.tick();
            if self.reclaimer.is_snapshot_due() {
                self.reclaimer.try_snapshot(&mut self.shard).await;
            }
            self.finish_turn();
            if !self.is_idle() {
                self.shard.next_tick = self.shard.next_tick.min(self.shard.time.elapsed() + TICK);
            }
            if self.ended() {
                return self.leave();
            }
            if was_full {
                // Otherwise the ticks of all shards keep the runtime so busy that it seldom looks at its sockets.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Writes what the turn has left, and reports what it has changed.
    fn finish_turn(&mut self) {
        let Self { shard, loader, observer, reclaimer, dead_letters, publishes, .. } = self;
        dead::trim_dead(shard);
        dead_letters.tend_pages(shard);
        reclaimer.move_messages(shard);
        loader.open_logs(shard);
        shard.drive_journal();
        shard.advance_results();
        observer.report(shard, publishes);
        if shard.wants_reload() && shard.mode == Mode::Running && shard.journal.is_idle() {
            shard.mode = Mode::Draining;
        }
    }

    /// Nothing happens here by time alone, for now: an owner without work does not wake up forty times a second.
    fn is_idle(&self) -> bool {
        self.shard.mode == Mode::Running
            && !self.shard.watched.is_any_awake()
            && self.shard.dirty.is_empty()
            && !self.reclaimer.is_under_way()
            && self.shard.stopping.is_none()
            && !self.shard.awaits_space()
            && !self.shard.funds.is_paused
    }

    /// Takes what else is done: one commit ends many publishes.
    fn take_done(&mut self) {
        for _ in 0..bounds::commands_a_turn() {
            let Some(Some(done)) = self.shard.work.next().now_or_never() else { return };
            self.done(done);
        }
    }

    fn take_handed(&mut self) {
        for _ in 0..bounds::commands_a_turn() {
            let Ok(handed) = self.inbox.handed.try_recv() else { return };
            self.handed(handed);
        }
    }

    /// Takes what else is there, so that one append serves many.
    fn take_commands(&mut self) {
        for _ in 0..bounds::commands_a_turn() {
            if !self.shard.takes_commands() || self.long.is_some() {
                return;
            }
            let Ok(command) = self.inbox.commands.try_recv() else { return };
            self.command(command);
        }
    }
}
