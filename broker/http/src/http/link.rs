//! The way by which a connection has come, its TLS handshake, and its upgrade to another protocol.

use super::front::Entry;
use super::host;
use super::options::Listen;
use super::socket::Socket;
use super::watch::Peer;
use crate::service::{Connections, Seat};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The first byte of a TLS handshake (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;

/// The bytes of a connection. A trait object, so that the server is compiled once.
pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(super) struct Link {
    pub(super) listen: Listen,
    pub(super) remote: IpAddr,
    /// Which of the machine's addresses was called.
    pub(super) local: IpAddr,
    pub(super) seat: Seat,
    pub(super) upgrade: Upgrade,
}

impl Link {
    /// Whether `host` is the address that was called, or a name of the certificate.
    pub(super) fn answers_to(&self, host: &str) -> bool {
        host::ip(host) == Some(self.local.to_canonical())
            || self.listen.tls.as_ref().is_some_and(|tls| tls.is_for(host))
    }

    pub(super) async fn open(
        &self,
        stream: &Arc<TcpStream>,
        peer: &Arc<Peer>,
        connections: &Arc<Connections>,
    ) -> io::Result<Box<dyn Io>> {
        let socket = Socket::new(Arc::clone(stream), Arc::clone(peer), Arc::clone(connections));
        let Some(tls) = &self.listen.tls else { return Ok(Box::new(socket)) };
        let mut first = [HANDSHAKE];
        stream.peek(&mut first).await?;
        let opened = if first == [HANDSHAKE] {
            Box::pin(tls.acceptor().accept(socket)).await
        } else {
            let said = "this port speaks TLS: use https://";
            let _ = stream.try_write(last_word("400 Bad Request", "TLS_REQUIRED", said).as_bytes());
            Err(io::Error::other("the client does not speak TLS"))
        };
        // The client should get to read why.
        Ok(Box::new(opened.inspect_err(|_| peer.linger())?))
    }
}

/// What a connection's task goes on with after HTTP has ended. So it still counts as a connection, and ends with the server.
#[derive(Default)]
pub(super) struct Upgrade(Mutex<Option<Work>>);

type Work = Box<dyn FnOnce(Way) -> BoxFuture<'static, ()> + Send>;

/// How the requests of a connection get in. The work is given this only when it runs, because the link owns the work.
pub(super) struct Way {
    pub(super) entry: Arc<Entry>,
    pub(super) link: Arc<Link>,
    pub(super) socket: Arc<TcpStream>,
}

impl Upgrade {
    pub(super) fn set<F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(Way) -> F + Send + 'static,
    ) {
        let work: Work = Box::new(|way| Box::pin(work(way)));
        *self.0.lock() = Some(work);
    }

    pub(super) async fn run(&self, way: Way) {
        let work = self.0.lock().take();
        if let Some(work) = work {
            work(way).await;
        }
    }
}

/// The response to a connection that is not served. Headers may follow the status.
pub(super) fn last_word(status: &str, code: &str, message: &str) -> String {
    let body = format!("{{\"code\":\"{code}\",\"message\":\"{message}\"}}\n");
    let len = body.len();
    format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {len}\r\n\r\n{body}"
    )
}
