//! What the logs that are written in the background share: those of audit entries, outcomes and quotas.

use super::Reader;
use super::open::{NotWhole, open, open_whole};
use crate::task::spawn;
use parking_lot::Mutex;
use plimsoll::error::OpenError;
use plimsoll::{Log, Node, Offset, Record};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Reads a log and gives it. A missing one is not made, because a broker must start on a disk without a byte free. Blocks.
pub(crate) fn read_back(
    node: &Node,
    name: &str,
    from: fn(&Log) -> Offset,
    mut take: impl FnMut(Record),
) -> Result<Option<Log>, Failed> {
    let log = match open(node, name, (true, false), plimsoll::Offset::ZERO) {
        Err(NotWhole::Open(OpenError::Missing(_))) => return Ok(None),
        opened => opened?,
    };
    let mut reader = Reader::local(&log, from(&log), None)?;
    while let Some(found) = reader.next()? {
        take(found);
    }
    Ok(Some(log))
}

/// Opens or makes a log, unless the writer still has it. Blocks.
pub(crate) fn reopen(node: &Node, name: &str, had: Option<Log>) -> Result<Log, NotWhole> {
    had.map_or_else(|| open_whole(node, name, true), Ok)
}

/// Notes how a write went, and gives only the first of several failures in a row.
pub(crate) fn new_failure<'a, T>(
    has_failed: &mut bool,
    result: &'a Result<T, Failed>,
) -> Option<&'a Failed> {
    let had_failed = std::mem::replace(has_failed, result.is_err());
    result.as_ref().err().filter(|_| !had_failed)
}

/// A writer's task. Dropping this tells it to end, too.
#[derive(Debug)]
pub(crate) struct Task(Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>);

impl Task {
    pub(crate) fn start<F: Future<Output = ()> + Send + 'static>(
        run: impl FnOnce(oneshot::Receiver<()>) -> F,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self(Mutex::new(Some((stop, spawn(run(stopped))))))
    }

    /// Tells the task to end, and gives it if it still runs after `max`.
    pub(crate) async fn stop(&self, max: Duration) -> Option<JoinHandle<()>> {
        let (stop, mut task) = self.0.lock().take()?;
        drop(stop);
        tokio::time::timeout(max, &mut task).await.is_err().then_some(task)
    }
}
