//! WebSockets (RFC 6455) over HTTP/1.1, on which the broker sends text and only listens for the end.

use super::answer::Answer;
use super::error::Problem;
use super::options::Timers;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt, StreamExt};
use http::header::{
    CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, Method};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

/// RFC 6455, 1.3.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The most bytes of what a client sends, which is thrown away.
const READ_MAX: usize = 4 << 10;

pub(super) fn is_asked_for(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

fn accept_key(key: &[u8]) -> String {
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, GUID].concat()))
}

/// The response to a handshake, and the socket that follows it.
///
/// # Errors
/// 400 for a request that is no handshake.
pub(super) fn accept(
    parts: &Parts,
    timers: Timers,
) -> Result<(Answer, impl Future<Output = Option<Socket>> + Send + use<>), Problem> {
    let upgrade = parts.extensions.get::<OnUpgrade>().cloned();
    let Some(upgrade) =
        upgrade.filter(|_| parts.method == Method::GET && is_asked_for(&parts.headers))
    else {
        let said = "this route needs a WebSocket handshake over HTTP/1.1; /api/v1/events has the same events without one";
        return Err(Problem::invalid(said));
    };
    let key = parts.headers.get(SEC_WEBSOCKET_KEY);
    let key = key.filter(|key| STANDARD.decode(key).is_ok_and(|key| key.len() == 16));
    let is_known = parts.headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let Some(key) = key.filter(|_| is_known) else {
        let said = "expected Sec-WebSocket-Version: 13, and a Sec-WebSocket-Key of 16 bytes";
        // RFC 6455, 4.2.2.
        let known = HeaderMap::from_iter([(SEC_WEBSOCKET_VERSION, 13.into())]);
        return Err(Problem { headers: Some(known.into()), ..Problem::invalid(said) });
    };
    let mut answer = Answer::text(101, "").with(CONNECTION, "Upgrade").with(UPGRADE, "websocket");
    answer.headers.remove(CONTENT_TYPE);
    let socket = async move {
        let io = TokioIo::new(timeout(timers.linger, upgrade).await.ok()?.ok()?);
        // The bound on the write buffer also bounds the pongs for a client that pings and does not read.
        let config = WebSocketConfig::default()
            .read_buffer_size(512)
            .write_buffer_size(8 << 10)
            .max_write_buffer_size(64 << 10)
            .max_frame_size(Some(READ_MAX))
            .max_message_size(Some(READ_MAX));
        let stream = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
        Some(Socket { stream, timers })
    };
    Ok((answer.with(SEC_WEBSOCKET_ACCEPT, &accept_key(key.as_bytes())), socket))
}

/// An open WebSocket.
pub(super) struct Socket {
    stream: WebSocketStream<TokioIo<Upgraded>>,
    timers: Timers,
}

impl Socket {
    /// Sends texts, or a ping if there is none. `false` if the client has left, or has taken nothing for too long.
    pub(super) async fn send(&mut self, texts: Vec<String>) -> bool {
        let send = async {
            if texts.is_empty() {
                self.stream.feed(Message::Ping(Default::default())).await?;
            }
            for text in texts {
                self.stream.feed(Message::text(text)).await?;
            }
            self.stream.flush().await
        };
        matches!(timeout(self.timers.answer_idle, send).await, Ok(Ok::<_, Error>(())))
    }

    /// Answers pings and a close, and waits for the end of the connection. Safe to cancel.
    pub(super) async fn closed(&mut self) {
        while let Some(Ok(_)) = self.stream.next().await {
            // A client that sends without end must not keep the thread.
            tokio::task::consume_budget().await;
        }
    }

    /// Says why the connection ends, and gives the client time to read that.
    pub(super) async fn close(mut self, code: u16, why: String) {
        let frame = CloseFrame { code: code.into(), reason: why.into() };
        if let Ok(Ok(())) = timeout(self.timers.answer_idle, self.stream.close(Some(frame))).await {
            let _ = timeout(self.timers.linger, self.closed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_key_is_answered_as_in_the_rfc() {
        assert_eq!(super::accept_key(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
