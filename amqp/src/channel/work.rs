//! A channel's work in the background. It must go on while the channel waits for something else, because it may hold a lock that the
//! whole node needs, or be next in line for one.

use super::Done;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

#[derive(Default)]
struct State {
    running: FuturesUnordered<BoxFuture<'static, Done>>,
    ended: VecDeque<Done>,
}

#[derive(Clone, Default)]
pub(super) struct Work(Arc<Mutex<State>>);

impl Work {
    pub(super) fn push(&self, work: BoxFuture<'static, Done>) {
        self.0.lock().running.push(work);
    }

    /// None if there is no work.
    pub(super) fn next(&self) -> impl Future<Output = Option<Done>> {
        poll_fn(|context| {
            let mut state = self.0.lock();
            match state.ended.pop_front() {
                None => state.running.poll_next_unpin(context),
                done => Poll::Ready(done),
            }
        })
    }

    /// Runs a step of the channel. Most of a channel's life is waiting, so the step is boxed and not a part of its task.
    pub(super) fn beside(&self, step: impl Future<Output = ()>) -> impl Future<Output = ()> {
        let mut step = Box::pin(step);
        poll_fn(move |context| {
            let polled = step.as_mut().poll(context);
            if polled.is_pending() {
                let mut state = self.0.lock();
                while let Poll::Ready(Some(done)) = state.running.poll_next_unpin(context) {
                    state.ended.push_back(done);
                    // The step may be waiting for this.
                    context.waker().wake_by_ref();
                }
            }
            polled
        })
    }
}
