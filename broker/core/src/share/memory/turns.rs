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
use tokio::time::{Instant, sleep};

/// Steps may add the whole limit in so long. Timeouts free what they hold much sooner.
const FILLING_TIME: Duration = Duration::from_secs(256);
/// The longest wait after a step. Other programs may be what has grown.
const WAIT_MAX: Duration = Duration::from_secs(2);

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
    /// When the last one began, and the use before it.
    last: Option<(Instant, u64)>,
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
                false => sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// False if the next one must wait, and None if there is none.
    fn begin_step(&self) -> Option<bool> {
        let (Turns { lines, is_running }, used) = (&mut *self.turns.lock(), self.measured());
        let line = lines.iter_mut().find(|line| !line.waiting.is_empty());
        *is_running = line.is_some();
        let Line { waiting, last } = line?;
        let must_wait = last.is_some_and(|(begun, before)| {
            let grown = used.saturating_sub(before) as f64 / self.limit as f64;
            self.is_critical() && begun.elapsed() < FILLING_TIME.mul_f64(grown).min(WAIT_MAX)
        });
        if !must_wait {
            *last = Some((Instant::now(), used));
            while waiting.pop_front().is_some_and(|begin| begin.send(()).is_err()) {}
        }
        Some(!must_wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    #[tokio::test(start_paused = true)]
    async fn a_step_waits_for_what_the_last_one_has_taken() {
        static USED: AtomicU64 = AtomicU64::new(230 << 20);
        let account = Arc::new(MemoryAccount::measured_by(256 << 20, &USED));
        assert!(account.turn(Step::Read).now_or_never().is_some());
        USED.store(240 << 20, Relaxed);
        account.turn(Step::Read).await;
        for (grown, millis) in [(0, 0), (512 << 10, 500), (10 << 20, 2_000)] {
            let begun = Instant::now();
            USED.fetch_add(grown, Relaxed);
            account.turn(Step::Read).await;
            assert!(begun.elapsed().as_millis().abs_diff(millis) <= 2, "{:?}", begun.elapsed());
        }
        // Work that has begun passes a read that waits, and what it frees lets that go on.
        USED.fetch_add(1 << 20, Relaxed);
        let (mut read, begun) = (pin!(account.turn(Step::Read)), Instant::now());
        assert!(read.as_mut().now_or_never().is_none());
        account.in_turns(Step::Serve, pin!(async { USED.fetch_sub(1 << 20, Relaxed) })).await;
        read.await;
        assert!(begun.elapsed() < Duration::from_millis(5));
    }
}
