//! A binary connection, from its description in the HTTP reference.

use super::conn::{Fail, TOKEN};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

pub(super) const PUBLISH: u16 = 1;
pub(super) const ACK: u16 = 2;
pub(super) const STREAM: u16 = 3;
/// The status of a part that is not the last.
pub(super) const PARTIAL: u16 = 206;

type Senders = BTreeMap<u16, UnboundedSender<(u16, Bytes)>>;

/// Who waits for the parts of each number; none after the connection has ended.
#[derive(Debug)]
struct Waiting(Mutex<Option<Senders>>);

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Option<Senders>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// To drop it ends the connection.
#[derive(Debug)]
pub(super) struct Binary {
    write: tokio::sync::Mutex<OwnedWriteHalf>,
    waiting: Arc<Waiting>,
}

/// The parts of a response, with their statuses.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) parts: UnboundedReceiver<(u16, Bytes)>,
    _over: Arc<Binary>,
}

impl Binary {
    pub(super) async fn open(addr: SocketAddr) -> io::Result<Arc<Self>> {
        let tcp = TcpStream::connect(addr).await?;
        tcp.set_nodelay(true)?;
        let (read, mut write) = tcp.into_split();
        let upgrade = "connection: upgrade\r\nupgrade: plimsoll";
        let token =
            TOKEN.get().map(|of| format!("authorization: Bearer {of}\r\n")).unwrap_or_default();
        let ask =
            format!("GET /api/v1/connection HTTP/1.1\r\nhost: {addr}\r\n{token}{upgrade}\r\n\r\n");
        write.write_all(ask.as_bytes()).await?;
        let (mut read, mut head) = (BufReader::new(read), String::new());
        while read.read_line(&mut head).await? > 2 {}
        if !head.starts_with("HTTP/1.1 101") {
            return Err(io::Error::other(head));
        }
        let waiting = Arc::new(Waiting(Mutex::new(Some(BTreeMap::new()))));
        let own = Arc::clone(&waiting);
        tokio::spawn(async move {
            let _ = pass_on(read, &own).await;
            *own.lock() = None;
        });
        Ok(Arc::new(Self { write: write.into(), waiting }))
    }

    /// It has not ended, and no publish is still to be answered.
    pub(super) fn is_usable(&self) -> bool {
        self.waiting.lock().as_ref().is_some_and(|all| !all.contains_key(&0))
    }

    /// A publish goes without a number. Other requests take the lowest free one, so numbers are used again at once.
    pub(super) async fn send(self: Arc<Self>, kind: u16, body: &[u8]) -> Result<Parts, Fail> {
        let (sender, parts) = unbounded_channel();
        let number = self.waiting.lock().as_mut().and_then(|all| {
            let number = (u16::from(kind != PUBLISH)..u16::MAX).find(|of| !all.contains_key(of))?;
            all.insert(number, sender);
            Some(number)
        });
        let number = number.ok_or_else(|| Fail::NotSent("the connection has ended".into()))?;
        let head = u64::from(kind) | u64::from(number) << 16 | (body.len() as u64) << 32;
        let sent = self.write.lock().await.write_all(&[&head.to_le_bytes(), body].concat()).await;
        sent.map_err(|error| Fail::Cut(error.to_string()))?;
        Ok(Parts { parts, _over: self })
    }
}

/// Ends at a part that nobody has asked for.
async fn pass_on(mut read: BufReader<OwnedReadHalf>, waiting: &Waiting) -> io::Result<()> {
    loop {
        let (status, number) = (read.read_u16_le().await?, read.read_u16_le().await?);
        let mut body = vec![0; read.read_u32_le().await? as usize];
        read.read_exact(&mut body).await?;
        let mut all = waiting.lock();
        let Some((sender, all)) = all.as_mut().and_then(|all| Some((all.remove(&number)?, all)))
        else {
            return Ok(());
        };
        let _ = sender.send((status, body.into()));
        if status == PARTIAL {
            all.insert(number, sender);
        }
    }
}
