//! A binary connection that says what it is told to.

use crate::served::Served;
use serde_json::Value;
use testkit::http::{Conn, Reply, request};
use tokio::io::AsyncReadExt;

pub const PUBLISH: u32 = 1;
pub const ACK: u32 = 2;

pub fn frame(line: &Value, payload: &[u8]) -> Vec<u8> {
    let line = line.to_string();
    let lengths = [line.len(), payload.len()].map(|len| (len as u32).to_le_bytes());
    [lengths.as_flattened(), line.as_bytes(), payload].concat()
}

pub fn binary(kind: u32, body: &[u8]) -> Vec<u8> {
    [[kind, body.len() as u32].map(u32::to_le_bytes).as_flattened(), body].concat()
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
