//! Entries to the disk and back.

use super::{ENTRIES_MAX, Shared, record};
use crate::api::Audited;
use crate::boot::Time;
use crate::logs::AUDIT;
use crate::logs::background::{Failed, new_failure, read_back, reopen};
use crate::task::spawn_blocking;
use plimsoll::{Log, NewRecord, Node, Offset, WriteClass};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;

/// Entries of one append.
const BATCH: usize = 100;
/// When what was not written is tried again.
const AGAIN: Duration = Duration::from_secs(1);

/// What the log holds; nothing if there is none yet. Blocks.
pub(super) fn read(node: &Node) -> Result<Vec<Audited>, Failed> {
    let mut entries: Vec<Audited> = Vec::new();
    read_back(node, AUDIT, first, |found| {
        let Some(entry) = record::decode(&found.payload) else { return };
        // One whose outcome was not known was written again.
        if entries.last().is_none_or(|last| last.id < entry.id) {
            entries.push(entry);
        }
    })?;
    Ok(entries)
}

/// The first record of those that are kept.
fn first(log: &Log) -> Offset {
    let kept = log.durable().0.saturating_sub(ENTRIES_MAX as u64);
    log.head().max(Offset(kept))
}

/// Writes what is noted, until nobody can note anything any more.
pub(super) async fn run(
    shared: Arc<Shared>,
    node: Node,
    time: Time,
    mut woken: mpsc::Receiver<()>,
) {
    let mut log = None;
    let mut failed = false;
    loop {
        let stops = shared.stopping.load(Ordering::Acquire);
        shared.hold().push_trims(&time, stops);
        let batch = unwritten(&shared);
        if let Some(last) = batch.last().map(|entry| entry.id) {
            let (node, had) = (node.clone(), log.take());
            let work = spawn_blocking(move || append(&node, had, &batch));
            let result = work.await.unwrap_or_else(|error| Err(error.into()));
            // No warning: what refuses has given its own.
            if let Some(why) = new_failure(&mut failed, &result).map(ToString::to_string) {
                tracing::info!(why, "audit entries cannot be written; they wait in memory");
            }
            log = result.ok();
            if !failed {
                shared.hold().written = last;
                continue;
            }
        }
        if stops {
            return;
        }
        if failed {
            // Woken by an entry, it must not ask a full disk again at once.
            tokio::time::sleep(AGAIN).await;
            if woken.is_closed() {
                return;
            }
        } else {
            let next = shared.hold().trims.next(time.elapsed());
            let woken = tokio::time::timeout(next.unwrap_or(Duration::MAX), woken.recv());
            // What is due is noted by the next turn.
            if matches!(woken.await, Ok(None)) {
                return;
            }
        }
    }
}

fn unwritten(shared: &Shared) -> Vec<Audited> {
    let entries = shared.hold();
    entries.after(entries.written, BATCH)
}

/// Appends entries, and frees what is too old. A log that failed is opened again with the next try. Blocks.
fn append(node: &Node, log: Option<Log>, entries: &[Audited]) -> Result<Log, Failed> {
    let log = reopen(node, AUDIT, log)?;
    let lines: Vec<_> = entries.iter().map(record::encode).collect();
    let records: Vec<_> = lines.iter().map(|line| NewRecord::new(line)).collect();
    log.publish(WriteClass::Publish, &records)?;
    if log.segments().len() > 1
        && let Err(error) = log.truncate_before(first(&log))
    {
        tracing::warn!(%error, "old audit entries cannot be deleted");
    }
    Ok(log)
}
