//! Kept outcomes to the disk and back. They are written in rounds, at once if an ack waits for its result. They stay
//! in memory while the disk has no room for jobs.

use super::{Entry, Outcomes, State, record};
use crate::api::QueueId;
use crate::logs::background::{Failed, new_failure, read_back, reopen};
use crate::share::JobRoom;
use crate::task::spawn_blocking;
use plimsoll::{Log, Node, Offset, SegmentView};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// About the most bytes of one append.
pub(super) const BATCH: usize = 1 << 20;
/// The pause between two rounds, so that outcomes without a result take few syncs from acks.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause after a round that failed.
const AGAIN: Duration = Duration::from_secs(2);

/// Reads the entries of the queues that exist. Gives the log, if there is one. Blocks.
pub(super) fn read(
    name: &str,
    node: &Node,
    exists: impl Fn(QueueId) -> bool,
    State { kept, shares, .. }: &mut State,
) -> Result<Option<Log>, Failed> {
    let max = kept.max;
    read_back(node, name, Log::head, |found| {
        let entry = record::decode(&found.headers, &found.payload);
        if let Some(entry) = entry.filter(|entry| exists(entry.outcome.queue)) {
            kept.add_read(entry, found.offset);
        }
        // The log may be from a much larger budget. What stays above this one makes the caller free its first files.
        if kept.bytes / 2 > max {
            shares.thin(kept, max + max / 4);
        }
    })
}

/// Writes and frees, until `stop` is sent or dropped.
pub(super) async fn run(
    outcomes: Arc<Outcomes>,
    node: Node,
    log: Option<Log>,
    mut stop: oneshot::Receiver<()>,
) {
    let mut writer = Writer { outcomes: Arc::clone(&outcomes), node, log, freed: Offset::ZERO };
    let (mut has_failed, mut has_work) = (false, writer.log.is_some());
    loop {
        let due = async {
            if !has_work {
                outcomes.added.notified().await;
            } else if !has_failed && !outcomes.subject.rest.is_zero() {
                let _ = timeout(outcomes.subject.rest, outcomes.added.notified()).await;
            }
            sleep(if has_failed { AGAIN } else { PAUSE }).await;
        };
        let stops = tokio::select! {
            () = due => false,
            () = outcomes.awaited.notified() => false,
            _ = &mut stop => true,
        };
        let round = spawn_blocking(move || (writer.round(), writer));
        let Ok((result, back)) = round.await else { return };
        if let Some(why) = new_failure(&mut has_failed, &result) {
            tracing::info!(%why, log = outcomes.subject.log, "results cannot be written; they wait in memory");
        }
        outcomes.has_failed.send_replace(has_failed || stops);
        if stops {
            if let Err(why) = result {
                tracing::warn!(%why, log = outcomes.subject.log, "results that could not be written are lost");
            }
            return;
        }
        writer = back;
        has_work = !matches!(result, Ok(Left::Nothing));
    }
}

/// Only whole files go.
pub(super) fn frees_a_file(files: &[SegmentView], floor: Offset, end: Offset) -> bool {
    floor == end || files.get(1).is_some_and(|second| second.base <= floor)
}

/// Whether another round is needed without new entries.
enum Left {
    Nothing,
    Entries,
}

struct Writer {
    outcomes: Arc<Outcomes>,
    node: Node,
    log: Option<Log>,
    /// Up to where the log was freed.
    freed: Offset,
}

impl Writer {
    /// Blocks.
    fn round(&mut self) -> Result<Left, Failed> {
        let now = self.outcomes.time.stamp();
        self.outcomes.hold().kept.expire(&now);
        loop {
            // Before each append: space must come back most of all when appends are refused.
            self.free()?;
            let (from, entries, is_empty) = {
                let kept = &self.outcomes.hold().kept;
                let (from, entries) = kept.unwritten(BATCH);
                (from, entries, kept.is_empty())
            };
            if entries.is_empty() {
                return Ok(if is_empty { Left::Nothing } else { Left::Entries });
            }
            let had = self.log.take().filter(|log| log.stopped().is_none());
            let log = self.log.insert(reopen(&self.node, self.outcomes.subject.log, had)?);
            let bytes = entries.iter().map(Entry::bytes).sum::<usize>();
            let class =
                JobRoom::on(&self.node).unwrap_or(JobRoom::NONE).class_of_results(bytes as u64);
            let done = record::encode(&entries, |records| log.publish(class, records))?;
            self.outcomes.hold().kept.written(from, done.count, done.first);
            // What came during a short append waits for the next round.
            if bytes < BATCH {
                return Ok(Left::Entries);
            }
        }
    }

    fn free(&mut self) -> Result<(), Failed> {
        let Some(log) = self.log.as_ref().filter(|log| log.stopped().is_none()) else {
            return Ok(());
        };
        let floor = self.outcomes.hold().kept.floor().unwrap_or_else(|| log.durable());
        if floor > self.freed && frees_a_file(&log.segments(), floor, log.durable()) {
            log.truncate_before(floor)?;
            self.freed = floor;
        }
        self.outcomes.hold().kept.offsets = log.head()..log.tail();
        Ok(())
    }
}
