//! A response that is read record by record, while it is still open.

use super::api::{Answer, Client, judge, refusal};
use super::binary::{PARTIAL, Parts};
use super::conn::{Ask, Reply, Wire, chain, whole};
use super::encoding::{Encoding, Record};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use std::time::Duration;
use tokio::time::timeout;

#[derive(Debug)]
pub(super) struct Records {
    body: Body,
    encoding: Encoding,
    read: BytesMut,
    patience: Duration,
}

#[derive(Debug)]
enum Body {
    Http(Incoming),
    /// None after the last part.
    Binary(Option<Parts>),
}

impl Body {
    async fn next(&mut self) -> Option<Result<Bytes, String>> {
        match self {
            Self::Http(body) => Some(match body.frame().await? {
                Ok(piece) => Ok(piece.into_data().unwrap_or_default()),
                Err(error) => Err(chain(&error)),
            }),
            Self::Binary(rest) => {
                let part = rest.as_mut()?.parts.recv().await;
                rest.take_if(|_| !matches!(part, Some((PARTIAL, _))));
                Some(part.map(|(_, bytes)| bytes).ok_or_else(|| "the connection has ended".into()))
            }
        }
    }
}

impl Client {
    pub(super) fn is_binary(&self) -> bool {
        self.conn.wire == Wire::Binary
    }

    /// The same as [`Self::records`] on a binary connection.
    pub(super) async fn binary_records(
        &mut self,
        kind: u16,
        body: &[u8],
        encoding: Encoding,
    ) -> Answer<Records> {
        let reply = match self.conn.begin_binary(kind, body).await {
            Ok(((status @ (200 | PARTIAL), first), rest)) => {
                let (body, read) =
                    (Body::Binary((status == PARTIAL).then_some(rest)), first.into());
                return Answer::Done(Records {
                    body,
                    encoding,
                    read,
                    patience: self.conn.patience,
                });
            }
            // Its hint is only in the body.
            Ok(((429, body), _)) => {
                return Answer::Limited(refusal(
                    &serde_json::from_slice(&body).unwrap_or_default(),
                    None,
                ));
            }
            Ok(((status, body), _)) => Ok(Reply { status, headers: Default::default(), body }),
            Err(fail) => Err(fail),
        };
        judge(reply).map(|(status, value)| Answer::Wrong(status, value.to_string()))
    }

    /// Posts a body, and waits only for the head of the response.
    pub(super) async fn records(
        &mut self,
        path: &str,
        content_type: &str,
        body: Bytes,
        encoding: Encoding,
    ) -> Answer<Records> {
        let accept = encoding.media_type();
        let headers = vec![("content-type", content_type.into()), ("accept", accept.into())];
        let ask = Ask { method: Method::POST, path: path.into(), headers, body };
        let patience = self.conn.patience;
        let reply = match self.conn.begin(&ask).await {
            Ok(response) if response.status() == 200 => {
                let (body, read) = (Body::Http(response.into_body()), BytesMut::new());
                return Answer::Done(Records { body, encoding, read, patience });
            }
            Ok(response) => whole(response, patience).await,
            Err(fail) => Err(fail),
        };
        judge(reply).map(|(status, value)| Answer::Wrong(status, value.to_string()))
    }
}

impl Records {
    /// The next record; none at the orderly end of the response.
    pub(super) async fn next(&mut self) -> Answer<Option<Record>> {
        loop {
            match self.encoding.take(&mut self.read) {
                Some(Ok(record)) => return Answer::Done(Some(record)),
                Some(Err(error)) => return Answer::Wrong(200, error.to_string()),
                None => {}
            }
            match timeout(self.patience, self.body.next()).await {
                Ok(Some(Ok(piece))) => self.read.extend_from_slice(&piece),
                Ok(Some(Err(error))) => return Answer::Unknown(error),
                Ok(None) if self.read.is_empty() => return Answer::Done(None),
                Ok(None) => return Answer::Wrong(200, "it ends within a record".into()),
                Err(_) => return Answer::Unknown(format!("nothing came for {:?}", self.patience)),
            }
        }
    }
}
