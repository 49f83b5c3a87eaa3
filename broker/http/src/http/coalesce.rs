//! Puts the frames that an HTTP/2 connection has ready into one write.
//!
//! The crate `h2` flushes after each data frame of 256 bytes or more (`codec/framed_write.rs`, `CHAIN_THRESHOLD`). With many streams that
//! is a system call, and a wake-up of the client, for each message. Here the bytes wait until the connection has nothing more to do.

use super::link::Io;
use super::watch::Peer;
use parking_lot::{Mutex, MutexGuard};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// With so many bytes waiting, they are written before more are taken.
const ENOUGH: usize = 32 << 10;

/// The connection gets one clone, and its task keeps another for [`Coalescing::drive`].
#[derive(Clone)]
pub(super) struct Coalescing(Arc<Mutex<Inner>>);

struct Inner {
    io: Box<dyn Io>,
    peer: Arc<Peer>,
    waiting: Vec<u8>,
    /// Bytes were taken since the last flush.
    owes_flush: bool,
}

impl Inner {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.waiting.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.waiting))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.waiting.drain(..written)),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.owes_flush {
            ready!(self.poll_send(cx))?;
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            // An idle connection holds no buffer.
            (self.waiting, self.owes_flush) = (Vec::new(), false);
        }
        Poll::Ready(Ok(()))
    }
}

impl Coalescing {
    pub(super) fn new(io: Box<dyn Io>, peer: Arc<Peer>) -> Self {
        Self(Arc::new(Mutex::new(Inner { io, peer, waiting: Vec::new(), owes_flush: false })))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Takes the connection out, for another protocol. HTTP/1.1 leaves no bytes waiting here.
    pub(super) fn take(&self) -> Box<dyn Io> {
        std::mem::replace(&mut self.lock().io, Box::new(tokio::io::empty()))
    }

    /// Polls a connection, and after each poll writes what it has left here.
    pub(super) async fn drive<E: From<io::Error>>(
        &self,
        mut connection: Pin<&mut impl Future<Output = Result<(), E>>>,
    ) -> Result<(), E> {
        poll_fn(|cx| {
            let ended = connection.as_mut().poll(cx);
            // A connection that ends in order has waited for this in its shutdown.
            let _ = self.lock().poll_finish(cx)?;
            ended
        })
        .await
    }
}

impl AsyncRead for Coalescing {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Coalescing {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.lock();
        if !inner.owes_flush && !inner.peer.has_many_requests() {
            return Pin::new(&mut inner.io).poll_write_vectored(cx, bufs);
        }
        if inner.waiting.len() >= ENOUGH {
            ready!(inner.poll_send(cx))?;
        }
        if !std::mem::replace(&mut inner.owes_flush, true) {
            inner.waiting.reserve(ENOUGH / 2);
        }
        bufs.iter().for_each(|buf| inner.waiting.extend_from_slice(buf));
        Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.lock();
        if inner.owes_flush { Poll::Ready(Ok(())) } else { Pin::new(&mut inner.io).poll_flush(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.lock();
        ready!(inner.poll_finish(cx))?;
        Pin::new(&mut inner.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn frames_leave_together_and_all_reach_a_slow_client() {
        let ((ours, mut theirs), peer) = (duplex(1_000), Arc::new(Peer::new(false)));
        let _running = [peer.request(true), peer.request(true)];
        let socket = Coalescing::new(Box::new(ours), peer);
        let mut writer = socket.clone();
        writer.write_all(&[0; 500]).await.unwrap();
        writer.flush().await.unwrap();
        assert!(theirs.read_u8().now_or_never().is_none());
        let connection = pin!(async {
            for frame in 1..=200 {
                writer.write_all(&[frame; 500]).await?;
                assert!(writer.lock().waiting.len() < ENOUGH + 500);
            }
            std::future::pending::<io::Result<()>>().await
        });
        let mut got = vec![0; 201 * 500];
        tokio::select! {
            ended = socket.drive(connection) => unreachable!("{ended:?}"),
            read = theirs.read_exact(&mut got) => read.unwrap(),
        };
        assert!(got.into_iter().eq((0..=200).flat_map(|frame| [frame; 500])));
    }
}
