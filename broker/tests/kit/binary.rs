//! A binary connection that says what it is told to.

use crate::served::Served;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use testkit::http::{Conn, Reply, request};
use tokio::io::AsyncReadExt;

pub const PUBLISH: u32 = 1;
pub const ACK: u32 = 2;
pub const STREAM: u32 = 3;
pub const CANCEL: u32 = 4;

pub fn frame(line: &Value, payload: &[u8]) -> Vec<u8> {
    let line = line.to_string();
    let lengths = [line.len(), payload.len()].map(|len| (len as u32).to_le_bytes());
    [lengths.as_flattened(), line.as_bytes(), payload].concat()
}

pub fn binary(kind: u32, body: &[u8]) -> Vec<u8> {
    [[kind, body.len() as u32].map(u32::to_le_bytes).as_flattened(), body].concat()
}

pub fn numbered(kind: u32, number: u16, body: &Value) -> Vec<u8> {
    binary(kind | u32::from(number) << 16, body.to_string().as_bytes())
}

pub struct Binary(pub Conn);

impl Binary {
    pub async fn open(served: &Served, headers: &str) -> Self {
        let mut conn = served.connect().await;
        let headers = format!("Connection: upgrade\r\nUpgrade: plimsoll\r\n{headers}");
        conn.send(request("GET", "/api/v1/connection", &headers, b"")).await;
        conn.head().await.has(101);
        Self(conn)
    }

    pub async fn ask(&mut self, kind: u32, body: &[u8]) -> Reply {
        self.0.send(binary(kind, body)).await;
        self.reply().await
    }

    /// All parts of the next response.
    pub async fn reply(&mut self) -> Reply {
        let (stream, mut body, mut status) = (&mut self.0.stream, Vec::new(), 206);
        while status == 206 {
            status = stream.read_u32_le().await.unwrap() as u16;
            let len = stream.read_u32_le().await.unwrap();
            (&mut *stream).take(len.into()).read_to_end(&mut body).await.unwrap();
        }
        Reply { status, headers: Vec::new(), body: body.into() }
    }
}

/// A binary connection whose requests have numbers.
pub struct Numbered {
    pub conn: Conn,
    /// What has come for each number and is not yet taken, and the status of its last part.
    read: BTreeMap<u16, (Vec<u8>, Option<u16>)>,
}

impl Numbered {
    pub async fn open(served: &Served, headers: &str) -> Self {
        Self { conn: Binary::open(served, headers).await.0, read: BTreeMap::new() }
    }

    pub async fn send(&mut self, kind: u32, number: u16, body: Value) {
        self.conn.send(numbered(kind, number, &body)).await;
    }

    /// Opens a stream, and gives its name.
    pub async fn stream(&mut self, number: u16, queue: &str, credit: usize) -> Value {
        self.send(STREAM, number, json!({ "queue": queue, "credit": credit })).await;
        self.line(number, "stream").await["stream"].take()
    }

    pub async fn ack(&mut self, number: u16, queue: &str, message: &Value) -> Reply {
        let acks = json!({ "queues": [{ "queue": queue, "receipts": [message["receipt"]] }] });
        self.send(ACK, number, acks).await;
        self.reply(number).await
    }

    async fn read_part(&mut self) {
        let part = async {
            let stream = &mut self.conn.stream;
            let (status, number) = (stream.read_u16_le().await?, stream.read_u16_le().await?);
            let (len, (body, last)) =
                (stream.read_u32_le().await?, self.read.entry(number).or_default());
            assert_eq!(
                last.replace(status).unwrap_or(206),
                206,
                "a part after the last of {number}"
            );
            stream.take(len.into()).read_to_end(body).await
        };
        let part = tokio::time::timeout(std::time::Duration::from_secs(30), part).await;
        part.expect("nothing came").unwrap();
    }

    /// The rest of a response.
    pub async fn reply(&mut self, number: u16) -> Reply {
        while self.read.get(&number).is_none_or(|(_, status)| *status == Some(206)) {
            self.read_part().await;
        }
        let (body, status) = self.read.remove(&number).unwrap();
        Reply { status: status.unwrap(), headers: Vec::new(), body: body.into() }
    }

    /// The next frame of a stream that has this field. Its payload is put in as text.
    pub async fn line(&mut self, number: u16, field: &str) -> Value {
        loop {
            let read = self.read.get_mut(&number).map(|(read, _)| read);
            let Some((read, (frame, rest))) = read.and_then(|read| {
                let (frame, rest) = plimsoll_broker_core::frames::split(read)?;
                let mut line: Value = serde_json::from_slice(frame.json).unwrap();
                line["payload"] = String::from_utf8_lossy(frame.payload).into();
                let rest = rest.to_vec();
                Some((read, (line, rest)))
            }) else {
                self.read_part().await;
                continue;
            };
            *read = rest;
            if !frame[field].is_null() {
                return frame;
            }
        }
    }
}
