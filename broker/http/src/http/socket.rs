//! A connection's bytes, watched. The socket is shared, so that what a client still sends can be read after the server is
//! done with it.

use super::watch::Peer;
use crate::service::Connections;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use plimsoll_broker_core::share::{Step, Turn};
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Socket {
    stream: Arc<TcpStream>,
    peer: Arc<Peer>,
    connections: Arc<Connections>,
    turn: Turn,
}

impl Socket {
    pub(super) fn new(
        stream: Arc<TcpStream>,
        peer: Arc<Peer>,
        connections: Arc<Connections>,
    ) -> Self {
        Self { stream, peer, connections, turn: Turn::default() }
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let account = self.connections.memory_account();
        account.map_or(Poll::Ready(()), |account| self.turn.poll(account, Step::Read, cx))
    }
}

/// Ends the sending side.
fn end(stream: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(stream).shutdown(std::net::Shutdown::Write)
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(cx))?;
            ready!(self.poll_turn(cx));
            let mut got = None;
            let _ = self.stream.try_io(Interest::READABLE, || {
                match got.insert(self.stream.try_read_buf(buf)) {
                    // A short read has emptied the socket (epoll(7), "Questions and answers"). Saying so saves the call that finds nothing.
                    Ok(1..) if buf.remaining() > 0 => Err(io::ErrorKind::WouldBlock.into()),
                    _ => Ok(()),
                }
            });
            match got {
                Some(Ok(_)) => {
                    self.peer.bytes_came();
                    return Poll::Ready(Ok(()));
                }
                Some(Err(error)) if error.kind() != io::ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                _ => {}
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    /// The head of a frame and its data then leave in one call, without a copy.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            let Poll::Ready(ready) = self.stream.poll_write_ready(cx) else {
                self.peer.written(true);
                return Poll::Pending;
            };
            ready?;
            match self.stream.try_write_vectored(bufs) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => {
                    self.peer.written(false);
                    return Poll::Ready(result);
                }
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(end(&self.stream))
    }
}

/// Whether the client has ended its side, or the connection is broken. The socket itself is asked: on a busy machine the runtime
/// hears of that only later, and messages would be sent to nobody.
pub(super) fn has_left(stream: &TcpStream) -> bool {
    // Unlike a read, this also sees an end behind unread bytes, such as the close_notify of TLS: poll(2).
    #[cfg(target_os = "linux")]
    let ended = PollFlags::from_bits_retain(nix::libc::POLLRDHUP);
    // macOS reports the end of one side so.
    #[cfg(not(target_os = "linux"))]
    let ended = PollFlags::POLLHUP;
    poll(&mut [PollFd::new(stream.as_fd(), ended)], PollTimeout::ZERO) == Ok(1)
}

/// Reads and throws away what a client still sends, until it ends or `until`: to close with bytes unread would reset the
/// connection, and the client might never see its answer.
pub(super) async fn linger(stream: &TcpStream, until: Instant) {
    // It may have been done already.
    let _ = end(stream);
    let mut buf = vec![0; 16 << 10];
    while let Ok(Ok(())) = timeout_at(until, stream.readable()).await {
        match stream.try_read(&mut buf) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn an_end_is_seen_behind_unread_bytes() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        client.write_all(b"close_notify").await.unwrap();
        server.peek(&mut [0]).await.unwrap();
        assert!(!has_left(&server));
        drop(client);
        while !server.ready(Interest::READABLE).await.unwrap().is_read_closed() {
            tokio::task::yield_now().await;
        }
        assert!(has_left(&server));
    }
}
