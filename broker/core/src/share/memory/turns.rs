//! While memory is critical, work goes on one step at a time, and only as fast as the measured use allows. No estimate has a part in that.
//!
//! The next step begins when the memory of the last one is freed again, or time has made up for it. So acks go on at full speed.

use super::MemoryAccount;
use crate::task::spawn;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Steps may add the whole limit in so long. Timeouts free what they hold much sooner.
const FILLING_TIME: Duration = Duration::from_secs(256);
/// The longest wait after a step. Other programs may be what has grown.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Between two looks at the use, while a step waits.
const PAUSE: Duration = Duration::from_millis(2);

/// What a step does. The first kind has precedence, because work frees its memory when it ends.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// It goes on with a request, or a channel.
    Serve,
    /// It reads a socket, or messages from the disk.
    Read,
}

/// The steps of one kind.
#[derive(Debug, Default)]
struct Line {
    waiting: VecDeque<oneshot::Sender<()>>,
    /// The use before the last one, and the pauses since then, until they have made up for its growth.
    last: Option<(u64, Duration)>,
}

#[derive(Debug, Default)]
pub(super) struct Turns {
    lines: [Line; 2],
    /// A task gives them out. Those who wait could not, because they may be polled no more.
    is_running: bool,
}

/// A place in line.
#[derive(Debug, Default)]
pub struct Turn(Option<oneshot::Receiver<()>>);

impl Turn {
    /// Whether a step may be taken now.
    #[inline]
    pub fn poll(
        &mut self,
        account: &Arc<MemoryAccount>,
        step: Step,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if self.0.is_some() || account.is_critical() {
            let _ = ready!(Pin::new(self.0.get_or_insert_with(|| account.line_up(step))).poll(cx));
            self.0 = None;
        }
        Poll::Ready(())
    }
}

impl MemoryAccount {
    /// Waits until a step may be taken.
    pub async fn turn(self: &Arc<Self>, step: Step) {
        if self.is_critical() {
            let _ = self.line_up(step).await;
        }
    }

    /// Takes each poll of `work` as a step.
    pub fn in_turns<F: Future + ?Sized>(
        self: &Arc<Self>,
        step: Step,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        let mut turn = Turn::default();
        poll_fn(move |cx| {
            ready!(turn.poll(self, step, cx));
            work.as_mut().poll(cx)
        })
    }

    #[cold]
    fn line_up(self: &Arc<Self>, step: Step) -> oneshot::Receiver<()> {
        let ((begin, turn), mut turns) = (oneshot::channel(), self.turns.lock());
        turns.lines[step as usize].waiting.push_back(begin);
        if !std::mem::replace(&mut turns.is_running, true) {
            spawn(Arc::clone(self).give_turns());
        }
        turn
    }

    async fn give_turns(self: Arc<Self>) {
        while let Some(has_begun) = self.begin_step() {
            match has_begun {
                true => tokio::task::yield_now().await,
                false => sleep(PAUSE).await,
            }
        }
    }

    /// False if a pause comes first, and None if there is nothing to do.
    fn begin_step(&self) -> Option<bool> {
        let (Turns { lines, is_running }, used) = (&mut *self.turns.lock(), self.measured());
        for line in lines.iter_mut() {
            line.last.take_if(|(before, paused)| {
                let grown = used.saturating_sub(*before) as f64 / self.limit as f64;
                !self.is_critical() || *paused >= FILLING_TIME.mul_f64(grown).min(WAIT_MAX)
            });
        }
        let next = lines.iter_mut().find(|line| !line.waiting.is_empty());
        if let Some(Line { waiting, last: last @ None }) = next {
            *last = Some((used, Duration::ZERO));
            while waiting.pop_front().is_some_and(|begin| begin.send(()).is_err()) {}
            return Some(true);
        }
        lines.iter_mut().flat_map(|line| &mut line.last).for_each(|(_, paused)| *paused += PAUSE);
        *is_running = lines.iter().any(|line| line.last.is_some());
        is_running.then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_step_waits_for_what_the_last_one_has_taken() {
        static USED: AtomicU64 = AtomicU64::new(230 << 20);
        let account = Arc::new(MemoryAccount::measured_by(256 << 20, &USED));
        assert!(account.turn(Step::Read).now_or_never().is_some());
        USED.store(240 << 20, Relaxed);
        account.turn(Step::Read).await;
        for (grown, millis) in [(512 << 10, 500), (10 << 20, 2_000)] {
            USED.fetch_add(grown, Relaxed);
            let mut read = pin!(account.turn(Step::Read));
            assert!(timeout(Duration::from_millis(millis - 10), &mut read).await.is_err());
            timeout(Duration::from_millis(20), read).await.unwrap();
        }
        // Work that has begun passes a read that waits, and what it frees lets that go on.
        USED.fetch_add(1 << 20, Relaxed);
        let mut read = pin!(account.turn(Step::Read));
        assert!(read.as_mut().now_or_never().is_none());
        account.in_turns(Step::Serve, pin!(async { USED.fetch_sub(1 << 20, Relaxed) })).await;
        timeout(2 * PAUSE, read).await.unwrap();
    }
}
