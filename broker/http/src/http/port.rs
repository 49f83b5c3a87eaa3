//! Closes a listening socket so that each client is either served or refused.
//!
//! A plain close resets the connections that are not accepted yet. Their requests are sent by then, and a proxy does not repeat a POST.

use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

/// How many connections may wait to be accepted.
pub(super) const BACKLOG: u16 = 1_024;
/// More than a round trip from a proxy.
const HANDSHAKE: Duration = Duration::from_millis(20);

type Accepted = io::Result<(TcpStream, SocketAddr)>;

pub(super) enum Port {
    Open(Arc<TcpListener>),
    /// With the connections that were still waiting.
    Closed(Vec<Accepted>),
}

impl Port {
    /// Closes the port once `closes` is true. Waits for ever after the last connection.
    pub(super) async fn accept(&mut self, closes: &watch::Sender<bool>) -> Accepted {
        if let Self::Open(listener) = self {
            let mut closes = closes.subscribe();
            tokio::select! {
                biased;
                _ = closes.wait_for(|closes| *closes) => {}
                accepted = listener.accept() => return accepted,
            }
            #[cfg(target_os = "linux")]
            begin_no_handshake(listener);
            sleep(HANDSHAKE).await;
            *self = Self::Closed(take_waiting(listener));
        }
        if let Self::Closed(waiting) = self
            && let Some(accepted) = waiting.pop()
        {
            return accepted;
        }
        std::future::pending().await
    }
}

/// Drops packets with the flag SYN. Their client sends them again a second later, and is refused. See `SO_ATTACH_FILTER` in socket(7).
#[cfg(target_os = "linux")]
fn begin_no_handshake(listener: &TcpListener) {
    use socket2::SockFilter;
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    const FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 2;
    // Without the filter, only a handshake that is under way at the close is reset.
    let _ = SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_SET, 0, 1, SYN),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
    ]);
}

/// Not through tokio, which may not have heard of the latest connections.
fn take_waiting(listener: &TcpListener) -> Vec<Accepted> {
    let waiting = std::iter::from_fn(|| SockRef::from(listener).accept().ok());
    let streams = waiting.take(BACKLOG.into()).map(|(socket, remote)| {
        socket.set_nonblocking(true)?;
        let remote = remote.as_socket().ok_or(io::ErrorKind::ConnectionAborted)?;
        Ok((TcpStream::from_std(socket.into())?, remote))
    });
    streams.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiting_connection_outlasts_the_close_and_a_later_one_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let mut port = Port::Open(listener.into());
        let (_, remote) = port.accept(&watch::Sender::new(true)).await.unwrap();
        assert_eq!(remote, client.local_addr().unwrap());
        let refused = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
