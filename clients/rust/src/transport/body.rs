//! A body that tells whether any of it was sent.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Full;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

const WAITS: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

/// What became of a body. A request whose body never left cannot have been carried out: that is what tells *not stored*
/// from *unknown* when a connection cannot be made in time, or breaks.
#[derive(Clone, Debug)]
pub(super) struct Sent(Arc<AtomicU8>);

impl Sent {
    fn turn(&self, to: u8) -> bool {
        self.0.compare_exchange(WAITS, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Whether nothing of it was sent; and nothing will be, though the connection may be about to ask for it.
    pub(super) fn withdraw(&self) -> bool {
        self.turn(WITHDRAWN)
    }
}

/// The body.
#[derive(Debug)]
pub(super) struct Watched {
    body: Full<Bytes>,
    sent: Sent,
}

impl Watched {
    pub(super) fn new(body: Bytes) -> Self {
        // Without a body the head is all, and nobody sees it leave.
        let state = if body.is_empty() { SENT } else { WAITS };
        Self { body: Full::new(body), sent: Sent(Arc::new(AtomicU8::new(state))) }
    }

    pub(super) fn sent(&self) -> Sent {
        self.sent.clone()
    }
}

impl Body for Watched {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if !self.sent.turn(SENT) && self.sent.0.load(Ordering::Relaxed) == WITHDRAWN {
            return Poll::Ready(Some(Err(io::Error::other("withdrawn"))));
        }
        Pin::new(&mut self.body).poll_frame(cx).map_err(|never| match never {})
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    #[test]
    fn what_is_withdrawn_before_it_was_sent_never_leaves() {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let body = Watched::new("a".into());
        let sent = body.sent();
        assert!(sent.withdraw());
        assert!(matches!(pin!(body).poll_frame(&mut cx), Poll::Ready(Some(Err(_)))));
        let body = Watched::new("a".into());
        let sent = body.sent();
        assert!(matches!(pin!(body).poll_frame(&mut cx), Poll::Ready(Some(Ok(_)))));
        assert!(!sent.withdraw());
        assert!(!Watched::new(Bytes::new()).sent().withdraw());
    }
}
