//! The audit log: who looks at a queue later sees what was done to it. An action is never held up by its entry, nor does it fail
//! for it: entries are noted in memory, and written behind.
//!
//! While the disk takes no publishes it takes no entries either, as files that are kept back are for acknowledgements. They
//! wait in memory, where they can be read, and are written when there is space; only a crash before that loses them.

mod actor;
mod levels;
mod recent;
mod record;
mod trims;
mod write;

use crate::api::{AuditEntry, Audited};
use crate::boot::Time;
use crate::task::spawn_blocking;
pub(crate) use actor::Actor;
use actor::{Asking, Waiting};
use parking_lot::{Mutex, MutexGuard};
use plimsoll::Node;
use recent::Recent;
pub(crate) use recent::Trimmed;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use trims::Trims;

/// How many entries are kept.
const ENTRIES_MAX: usize = 10_000;
/// The most bytes of what an entry says.
const DETAIL_MAX: usize = 1_000;
/// How long the end of a broker waits for the last entries.
const STOP_MAX: Duration = Duration::from_secs(2);

/// What was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Declare,
    Delete,
    Pause,
    Resume,
    Purge,
    Reconcile,
    Replay,
    Shrink,
    Redrive,
    Cancel,
    Run,
    Limits,
    Token,
    DeadTrimmed,
    Pressure,
    Rates,
    Cluster,
    Demote,
    Backup,
    Restore,
    Schedule,
}

impl Action {
    const fn name(self) -> &'static str {
        match self {
            Self::Declare => "declare",
            Self::Delete => "delete",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Purge => "purge",
            Self::Reconcile => "reconcile",
            Self::Replay => "replay",
            Self::Shrink => "shrink",
            Self::Redrive => "redrive",
            Self::Cancel => "cancel",
            Self::Run => "run",
            Self::Token => "token",
            Self::Limits => "limits",
            Self::DeadTrimmed => "dead_trimmed",
            Self::Pressure => "pressure",
            Self::Rates => "rates",
            Self::Cluster => "cluster",
            Self::Demote => "demote",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Schedule => "schedule",
        }
    }
}

/// The latest entries, and which of them are on the disk.
#[derive(Debug, Default)]
struct Entries {
    entries: VecDeque<Audited>,
    last: u64,
    written: u64,
    trims: Trims,
    recent: Recent,
    waiting: Waiting,
}

impl Entries {
    fn push(&mut self, at_ms: u64, action: Action, queue: Option<&str>, detail: &str) {
        // By the clock, so that numbers rise even if what was written before cannot be read.
        self.last = at_ms.max(self.last.saturating_add(1));
        let detail = &detail[..detail.floor_char_boundary(DETAIL_MAX)];
        let entry = AuditEntry {
            id: self.last,
            at_ms,
            action: action.name().into(),
            queue: queue.map(str::to_owned),
            detail: detail.to_owned(),
        };
        let Actor { id, name } = self.waiting.actor(action, queue);
        let (token, token_name) =
            (id.map(|id| format!("{id:016x}")), name.as_deref().map(String::from));
        self.entries.push_back(Audited { entry, token, token_name, node: None });
        self.bound();
    }

    /// Notes dead messages that went, as far as it is time for that.
    fn push_trims(&mut self, time: &Time, all: bool) {
        for (queue, said) in self.trims.due(time.elapsed(), all) {
            self.push(time.wall_ms(), Action::DeadTrimmed, Some(&queue), &said);
        }
    }

    fn bound(&mut self) {
        let over = self.entries.len().saturating_sub(ENTRIES_MAX);
        self.entries.drain(..over);
    }

    fn after(&self, id: u64, max: usize) -> Vec<Audited> {
        let from = self.entries.partition_point(|entry| entry.id <= id);
        self.entries.range(from..).take(max).cloned().collect()
    }
}

#[derive(Debug)]
struct Shared {
    entries: Mutex<Entries>,
    stopping: AtomicBool,
}

impl Shared {
    fn hold(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock()
    }
}

/// Notes entries for as long as somebody else does: it does not keep the writer.
#[derive(Clone, Debug)]
struct Notes {
    shared: Arc<Shared>,
    time: Time,
    wake: mpsc::WeakSender<()>,
}

impl Notes {
    fn note(&self, action: Action, queue: Option<&str>, detail: &str) {
        self.shared.hold().push(self.time.wall_ms(), action, queue, detail);
        if let Some(wake) = self.wake.upgrade() {
            let _ = wake.try_send(());
        }
    }
}

/// Where actions are noted. Cheap to clone; waits for nothing.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    shared: Arc<Shared>,
    time: Time,
    /// Without any of these the writer ends.
    wake: mpsc::Sender<()>,
}

impl Audit {
    /// Begins with what the log on the first node holds; one that cannot be read keeps no broker from starting. The writer is to be
    /// spawned when nothing can keep the broker from starting any more: it holds the nodes, whose levels it notes.
    pub(crate) async fn open(
        node: Node,
        nodes: Vec<Node>,
        time: Time,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let reading = node.clone();
        let read = spawn_blocking(move || write::read(&reading)).await;
        let entries = match read {
            Ok(Ok(entries)) => entries,
            Ok(Err(why)) => {
                let why = why.to_string();
                tracing::error!(why, "the audit log cannot be read; older entries are not shown");
                Vec::new()
            }
            Err(error) => {
                tracing::error!(%error, "the audit log was not read");
                Vec::new()
            }
        };
        let last = entries.last().map_or(0, |entry| entry.id);
        let entries = entries.into();
        let mut entries = Entries { entries, last, written: last, ..Entries::default() };
        entries.bound();
        let shared = Shared { entries: Mutex::new(entries), stopping: AtomicBool::new(false) };
        let shared = Arc::new(shared);
        let (wake, woken) = mpsc::channel(1);
        let notes =
            Notes { shared: Arc::clone(&shared), time: time.clone(), wake: wake.downgrade() };
        let writing = write::run(Arc::clone(&shared), node, time.clone(), woken);
        let writer = async move {
            tokio::select! {
                () = writing => {}
                () = levels::watch(nodes, notes) => {}
            }
        };
        (Self { shared, time, wake }, writer)
    }

    /// Notes what was done.
    pub(crate) fn note(&self, action: Action, queue: Option<&str>, detail: &str) {
        self.shared.hold().push(self.time.wall_ms(), action, queue, detail);
        // One that is full wakes the writer already.
        let _ = self.wake.try_send(());
    }

    /// Says that this task's actor is about to ask a shard for an action, which the shard notes.
    pub(crate) fn asking(&self, action: Action, queue: &str) -> Asking {
        Asking::new(&self.shared, action, queue)
    }

    /// Notes that so many dead messages of a queue went, as at most `max` are kept.
    pub(crate) fn note_trim(&self, queue: &str, count: u64, max: u64) {
        let (now, now_ms) = (self.time.elapsed(), self.time.wall_ms());
        let mut entries = self.shared.hold();
        entries.recent.add(queue, count, max, now, now_ms);
        entries.trims.add(queue, count, max);
        entries.push_trims(&self.time, false);
        drop(entries);
        let _ = self.wake.try_send(());
    }

    /// Queues of which dead messages went lately, by name.
    pub(crate) fn trimmed(&self) -> Vec<(String, Trimmed)> {
        self.shared.hold().recent.told(self.time.elapsed())
    }

    /// A queue is deleted: what went of it needs no attention any more.
    pub(crate) fn forget_trims(&self, queue: &str) {
        self.shared.hold().recent.forget(queue);
    }

    /// At most `max` entries with higher ids than this, the oldest first.
    pub(crate) fn after(&self, id: u64, max: usize) -> Vec<Audited> {
        self.shared.hold().after(id, max)
    }

    /// The id of the newest entry.
    pub(crate) fn last(&self) -> u64 {
        self.shared.hold().last
    }

    /// Ends the writer when it has written what it can, or after a moment.
    pub(crate) async fn stop(&self, mut writer: JoinHandle<()>) {
        self.shared.stopping.store(true, Ordering::Release);
        let _ = self.wake.try_send(());
        if tokio::time::timeout(STOP_MAX, &mut writer).await.is_err() {
            tracing::warn!("the disk hangs: the last entries of the audit log are lost");
            writer.abort();
        }
    }
}

/// A number with its noun: "1 message", "2 messages".
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_ten_thousand_entries_are_kept_and_their_ids_rise_whatever_the_clock_does() {
        let mut entries = Entries::default();
        for at_ms in [5_000, 5_000, 1] {
            entries.push(at_ms, Action::Pause, Some("jobs"), "");
        }
        let ids = |entries: &Entries, after| {
            entries.after(after, 9).iter().map(|entry| entry.id).collect::<Vec<_>>()
        };
        assert_eq!(ids(&entries, 0), [5_000, 5_001, 5_002]);
        assert_eq!(ids(&entries, 5_000), [5_001, 5_002]);
        for _ in 0..ENTRIES_MAX {
            entries.push(6_000, Action::Limits, None, &"é".repeat(DETAIL_MAX));
        }
        assert_eq!((entries.entries.len(), entries.entries[0].id), (ENTRIES_MAX, 6_000));
        assert_eq!(entries.entries[0].detail.len(), DETAIL_MAX);
    }
}
