//! Moves unmoved messages from the shard's log to their queues' logs, many at a time, so that the shard's log can be freed.
//!
//! No entry says that a message was moved: the end of its queue's log does. So a crash at any step leaves each message in one log or in
//! both, under the same offset.

mod copy;
mod pace;
mod plan;

pub(super) use copy::Outcome;

use super::{Done, Reclaimer, Sink};
use crate::api::Fault;
use crate::event::{Entry, YoungEntry};
use crate::owner::deliver::Deliveries;
use crate::owner::publish::Publishes;
use crate::owner::shard::{LaneId, MOVERS, Mode, Shard, ShardLog, append_fault, report_share};
use copy::{Failure, Round};
use pace::{Demand, Pace};
use plimsoll::error::AppendError;
use plimsoll::{Level, Offset, SegmentView, WriteClass};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a band is left alone after a failure, unless a publish waits for it.
const RETRY: Duration = Duration::from_secs(1);
/// Rounds are urgent while unmoved messages keep so many times the limit.
const URGENT_TIMES: u64 = 2;
/// Shards take no more messages while unmoved ones keep so many times the limit.
const BEHIND_TIMES: u64 = 3;
/// A smaller round does not wait for those of other shards.
const SMALL_ROUND: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Mover {
    is_running: bool,
    demand: Arc<Demand>,
    /// The shard's publishes and events when `demand` last heard of a write.
    writes: (u64, u64),
    /// No round begins before so many journal entries are durable: the last one has written some.
    rewritten: u64,
    /// When entries may be written again.
    rewrite_at: Duration,
    /// Bytes of events that came before the disk was full, or that have paid for such entries.
    events_spent: u64,
    /// Entries before this offset are written again without such pay. With it, the bytes of events when it was set.
    unpaid: Option<(plimsoll::Offset, u64)>,
}

impl Mover {
    /// Tells a running round if the shard has written since the last call.
    fn note_writes(&mut self, shard: &Shard<impl Sink>) {
        // Not the end of the log, because each round adds an entry itself.
        let writes = (shard.stats.shared, shard.journal.event_bytes());
        if self.is_running && std::mem::replace(&mut self.writes, writes) != writes {
            self.demand.note_write(&shard.time);
        }
    }

    fn is_unpaid(&self, before: plimsoll::Offset) -> bool {
        self.unpaid.is_some_and(|(end, _)| before <= end)
    }
}

impl Reclaimer {
    /// Begins a round if one is due.
    pub(crate) fn move_messages(&mut self, shard: &mut Shard<impl Sink>) {
        self.mover.note_writes(shard);
        if !std::mem::take(&mut shard.unmoved.must_look) || shard.mode != Mode::Running {
            return;
        }
        let now = shard.time.elapsed();
        if shard.unmoved.is_used() || shard.shared.shard_log != ShardLog::Never {
            shard.unmoved.level = shard.shared.node.pressure().level;
        }
        let files = kept_files(shard);
        let kept = files.iter().map(|file| file.capacity).sum();
        report_share(&shard.shared.young_bytes, &mut self.kept_bytes, kept);
        let (all, max) = (shard.shared.young_bytes.load(Ordering::Relaxed), shard.shared.young_max);
        shard.unmoved.is_behind =
            files.len() > 2 && all > BEHIND_TIMES * max || index_shares(shard) >= 2;
        let is_urgent = all > URGENT_TIMES * max
            || must_move_all(shard)
            || shard.unmoved.bands.values().any(|band| band.is_wanted);
        self.mover.demand.set_urgent(is_urgent);
        if shard.unmoved.level < Level::Reserve {
            self.mover.events_spent = shard.journal.event_bytes();
        }
        // Workers that are held back write no events, so one pass over the log needs none.
        let events = shard.journal.event_bytes();
        let is_spent = |(end, then)| events > then && files[1].base > end;
        if files.len() > 1 && self.mover.unpaid.is_none_or(is_spent) && shard.blocked().is_some() {
            self.mover.unpaid = Some((shard.journal.next(), events));
        }
        if self.mover.is_running || shard.journal.durable() < self.mover.rewritten {
            return;
        }
        shard.unmoved.rewriting = None;
        if let Some(round) = self.plan_round(shard, &files, all > max, now) {
            self.run_round(shard, round);
        }
    }

    fn run_round(&mut self, shard: &mut Shard<impl Sink>, round: Round) {
        self.mover.is_running = true;
        self.mover.note_writes(shard);
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // A crash must not take back the ack of a message that is only a stub.
        if round.has_stubs() && !planted!("stub_before_ack") {
            shard.journal.when_durable(Box::new(move |durable| drop(sender.send(durable))));
        } else {
            let _ = sender.send(Ok(()));
        }
        let movers = (round.bytes() > SMALL_ROUND).then(|| Arc::clone(&shard.shared.movers));
        let demand = Arc::clone(&self.mover.demand);
        let pace = Pace::new(Arc::clone(&demand), shard.time.clone());
        let work = shard.block(move || round.run(pace));
        shard.spawn(async move {
            if !matches!(receiver.await, Ok(Ok(()))) {
                return Done::Moved(Box::default());
            }
            // A round that gives way runs alone.
            let turns = if demand.is_urgent() { 1 } else { MOVERS };
            let _turn = match movers {
                Some(movers) => movers.acquire_many_owned(turns.into()).await.ok(),
                None => None,
            };
            Done::Moved(Box::new(work.await.unwrap_or_default()))
        });
    }

    /// Takes note of what a round did.
    pub(super) fn moved(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        outcome: Outcome,
    ) {
        self.mover.is_running = false;
        if shard.mode != Mode::Running {
            return;
        }
        (shard.unmoved.must_look, shard.unmoved.quiet) = (!outcome.bands.is_empty(), 0..0);
        shard.dedup.carried(&outcome.keys);
        shard.stats.moved += outcome.messages;
        shard.stats.stubs += outcome.stubs;
        outcome.rewritten.into_iter().for_each(|entry| self.rewrite(shard, entry));
        for (id, end, failure) in outcome.bands {
            let Some(band) = shard.unmoved.bands.get_mut(&id) else { continue };
            band.unmoved.lock().forget_before(end);
            band.is_wanted = false;
            let retry_at = failure.is_some().then(|| shard.time.elapsed() + RETRY);
            let is_first = std::mem::replace(&mut band.retry_at, retry_at).is_none();
            shard.unmoved.forget_if_moved(id);
            shard.dirty.insert(id.0);
            match failure {
                Some(failure) => not_moved(shard, publishes, id, failure, is_first),
                None => publishes.advance_waiting(shard, deliveries, id.0),
            }
        }
    }

    /// Writes an entry again, at the end of the shard's log.
    fn rewrite(&mut self, shard: &mut Shard<impl Sink>, entry: YoungEntry) {
        let (id, first, count, as_stubs) = match &entry {
            YoungEntry::Publish { queue, band, record } => {
                ((*queue, *band), record.offset, 1, false)
            }
            YoungEntry::Stubs { queue, first, count, .. } => {
                ((*queue, first.band), first.offset, *count, true)
            }
            YoungEntry::Oldest(_) => return,
        };
        let Some(unmoved) = shard.unmoved.bands.get(&id).map(|band| band.unmoved.clone()) else {
            return;
        };
        let then = move |at: Result<Offset, Fault>| {
            if let Ok(at) = at {
                unmoved.lock().rewritten(first, count, at, as_stubs);
            }
        };
        shard.journal.push(&Entry::Young(entry), Some(Box::new(then)));
        self.mover.rewritten = shard.journal.pushed();
        self.mover.rewrite_at = Duration::ZERO;
    }
}

/// Whether disk or memory is short, or the broker is stopping.
fn must_move_all(shard: &mut Shard<impl Sink>) -> bool {
    shard.unmoved.level > Level::Ok || shard.stopping.is_some() || index_shares(shard) > 0
}

/// How many times the index of unmoved messages may take its part of the memory, now or at a start.
fn index_shares(shard: &mut Shard<impl Sink>) -> u64 {
    const SLOT: u64 = 96;
    let end = shard.journal.next();
    let entries = shard.unmoved.oldest().map_or(0, |oldest| end.0.saturating_sub(oldest.0));
    SLOT * entries / (shard.memory.account().limit() / 128)
}

/// The files of the shard's log that unmoved messages keep.
fn kept_files(shard: &mut Shard<impl Sink>) -> Vec<SegmentView> {
    let Some(oldest) = shard.unmoved.oldest() else { return Vec::new() };
    let mut files = shard.journal.log().segments();
    files.split_off(files.partition_point(|file| file.base <= oldest).saturating_sub(1))
}

/// The messages stay where they are. Their queue takes no more, as if its log had refused a publish.
fn not_moved(
    shard: &mut Shard<impl Sink>,
    publishes: &mut Publishes,
    (queue, band): LaneId,
    failure: Failure,
    is_first: bool,
) {
    let fault = match failure {
        // Publishers get this, and know nothing of moves.
        Failure::Append(AppendError::Limited(mut limited)) => {
            limited.class = WriteClass::Publish;
            limited.into()
        }
        Failure::Append(error) => append_fault(error),
        Failure::Other(why) => Fault::Unavailable(why.into()),
    };
    let Some(runtime) = shard.queues.get(&queue) else { return };
    if is_first {
        tracing::warn!(queue = %runtime.meta.name, %fault, "messages cannot be moved to their queue's log; retrying");
    }
    publishes.refuse_waiting(queue, &fault);
    let stopped = runtime.lanes.get(&band).and_then(|lane| lane.own()?.stopped());
    if let Fault::Unavailable(why) = &fault {
        shard.log_failed(queue, band, why.to_string());
    }
    if let Some(why) = stopped.filter(|_| shard.stopping.is_none()) {
        shard.reopen(queue, band, &why);
    }
}
