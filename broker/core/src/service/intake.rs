//! Bodies wait unread while their queue is behind. Their senders then wait in TCP, and memory stays free for other queues.

use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// A body up to this size is in the socket's buffer anyway.
pub(super) const SMALL: u64 = 16 << 10;
/// A queue is behind if a quarter of the memory for bodies waits for it, within these bounds.
const BEHIND: (u64, u64) = (2 << 20, 16 << 20);

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Intake {
    behind: u64,
    queues: Mutex<HashMap<String, Line>>,
    /// How many bodies had to wait.
    pub(super) waits: AtomicU64,
}

#[derive(Debug, Default)]
struct Line {
    /// Of the tickets that are out.
    bytes: u64,
    waiting: VecDeque<(u64, oneshot::Sender<Ticket>)>,
}

/// Counts a body for its queue, until it is dropped.
#[derive(Debug)]
pub(super) struct Ticket {
    intake: Arc<Intake>,
    queue: String,
    bytes: u64,
}

impl Intake {
    pub(super) fn new(budget: u64) -> Arc<Self> {
        let behind = (budget / 4).clamp(BEHIND.0, BEHIND.1);
        Arc::new(Self { behind, queues: Mutex::default(), waits: AtomicU64::new(0) })
    }

    /// Where a body of this length must wait, what brings its ticket.
    pub(super) fn line_up(&self, queue: &str, bytes: u64) -> Option<oneshot::Receiver<Ticket>> {
        if bytes <= SMALL {
            return None;
        }
        let mut queues = self.queues.lock();
        let line = queues.get_mut(queue).filter(|line| line.bytes >= self.behind)?;
        while line.waiting.pop_front_if(|(_, gone)| gone.is_closed()).is_some() {}
        let (sender, receiver) = oneshot::channel();
        line.waiting.push_back((bytes, sender));
        self.waits.fetch_add(1, Ordering::Relaxed);
        Some(receiver)
    }

    /// Counts a body that was read. One that is still being read does not count, or slow senders could close a queue.
    pub(super) fn count(self: &Arc<Self>, queue: &str, bytes: u64) -> Option<Ticket> {
        (bytes > SMALL).then(|| {
            self.queues.lock().entry(queue.to_owned()).or_default().bytes += bytes;
            Ticket { intake: Arc::clone(self), queue: queue.to_owned(), bytes }
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut next = Vec::new();
        let mut queues = self.intake.queues.lock();
        let Some(line) = queues.get_mut(&self.queue) else { return };
        line.bytes -= self.bytes;
        while line.bytes < self.intake.behind
            && let Some((bytes, waiter)) = line.waiting.pop_front()
        {
            if !waiter.is_closed() {
                line.bytes += bytes;
                next.push((bytes, waiter));
            }
        }
        if line.bytes == 0 {
            queues.remove(&self.queue);
        }
        // A ticket that nobody takes is dropped, which needs the lock.
        drop(queues);
        for (bytes, waiter) in next {
            let (intake, queue) = (Arc::clone(&self.intake), self.queue.clone());
            let _ = waiter.send(Self { intake, queue, bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_let_in_when_as_much_has_left() {
        let (intake, size) = (Intake::new(8 << 20), 1 << 20);
        assert!(intake.line_up("slow", size).is_none());
        let (first, second) = (intake.count("slow", size), intake.count("slow", size));
        assert!(intake.line_up("other", size).is_none());
        assert!(intake.line_up("slow", SMALL).is_none());
        let [gone, mut next, mut last] = [(); 3].map(|()| intake.line_up("slow", size).unwrap());
        drop((gone, first));
        let ticket = next.try_recv().unwrap();
        assert!(last.try_recv().is_err());
        drop(second);
        drop((ticket, last.try_recv().unwrap()));
        assert!(intake.queues.lock().is_empty());
    }
}
