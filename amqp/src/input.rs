//! A connection's socket, and the bytes on their way in.

use bytes::BytesMut;
use futures_util::FutureExt;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

/// A smaller body counts as a part of its connection.
pub(crate) const SMALL_BODY: usize = 8 << 10;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(crate) type Io = Box<dyn Stream>;

/// Bytes that are read and not parsed yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub(crate) bytes: BytesMut,
    pub(crate) last_read: usize,
    pub(crate) has_failed: bool,
}

impl Input {
    /// The buffer follows the traffic, so an idle connection has a small one.
    pub(crate) async fn fill(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        let (mut size, mut read) = ((2 * self.last_read).clamp(512, 64 << 10), None);
        if self.bytes.is_empty() {
            if size > SMALL_BODY {
                self.bytes = BytesMut::with_capacity(size);
                read = from.read_buf(&mut self.bytes).now_or_never();
            }
            // The client may have sent its last message for hours.
            if read.is_none() {
                (self.bytes, size) = (BytesMut::new(), size.min(SMALL_BODY));
            }
        }
        let read = match read {
            Some(read) => read,
            None => {
                self.bytes.reserve(size);
                from.read_buf(&mut self.bytes).await
            }
        };
        self.last_read = read.inspect_err(|_| self.has_failed = true)?;
        if self.last_read == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}
