//! An HTTP client that sends exactly what it is given, so that a test can also send what is wrong.

use crate::{LONG_PATIENCE, PATIENCE};
use bytes::Bytes;
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Write};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An answer.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

impl Reply {
    /// One without a body yet.
    fn parse(head: &str) -> Self {
        let mut lines = head.lines();
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let split = |line: &str| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.to_ascii_lowercase(), value.to_owned())
        };
        let headers = lines.filter(|line| !line.is_empty()).map(split).collect();
        Self { status, headers, body: Bytes::new() }
    }

    /// Reads one from a blocking connection. Without a length, the body ends with the connection.
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let (mut head, mut body) = (String::new(), Vec::new());
        while !head.ends_with("\r\n\r\n") {
            if from.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let reply = Self::parse(&head);
        match reply.header("content-length") {
            Some(len) => {
                body.resize(len.parse().unwrap(), 0);
                from.read_exact(&mut body)?;
            }
            None => drop(from.read_to_end(&mut body)?),
        }
        Ok(Self { body: body.into(), ..reply })
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// Requires a status.
    #[track_caller]
    pub fn has(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The lines of a response for many queues, by their queue.
    pub fn by_queue(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        let lines =
            serde_json::Deserializer::from_slice(&self.body).into_iter().map(Result::unwrap);
        lines.map(|line: Value| (line["queue"].as_str().unwrap().to_owned(), line)).collect()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(had, _)| had == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The code of an error.
    pub fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }

    /// Requires a status, and the code of an error or none.
    #[track_caller]
    pub fn is(self, status: u16, code: &str) -> Self {
        assert_eq!((self.status, self.code().as_str()), (status, code), "{self:?}");
        self
    }
}

/// A connection of HTTP/1.1 that says what it is told to.
#[derive(Debug)]
pub struct Conn {
    pub stream: TcpStream,
    read: Vec<u8>,
    /// What was taken out of the chunks of a body.
    unchunked: Vec<u8>,
}

/// A request's head and body.
pub fn request(method: &str, path: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let len = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len}\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Sends one request on a blocking connection of its own. It is HTTP/1.0, so that no response is chunked.
pub fn send(
    url: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &(impl AsRef<[u8]> + ?Sized),
) -> std::net::TcpStream {
    let mut stream = std::net::TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let mut request = request(method, path, headers, body.as_ref());
    request[format!("{method} {path} HTTP/1.").len()] = b'0';
    stream.write_all(&request).unwrap();
    stream.set_read_timeout(Some(LONG_PATIENCE)).unwrap();
    stream
}

/// Sends one request without headers of its own, and blocks until the reply is there.
pub fn ask(url: &str, method: &str, path: &str, body: &str) -> Reply {
    Reply::read(&mut BufReader::new(send(url, method, path, "", body))).unwrap()
}

impl Conn {
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, read: Vec::new(), unchunked: Vec::new() }
    }

    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).await.unwrap();
    }

    pub async fn ask(&mut self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.ask_with(method, path, "", body).await
    }

    pub async fn ask_with(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: impl AsRef<[u8]>,
    ) -> Reply {
        self.send(request(method, path, headers, body.as_ref())).await;
        if method == "HEAD" { self.head().await } else { self.reply().await }
    }

    /// More bytes; `false` at the end.
    async fn more(&mut self) -> bool {
        let mut buf = [0; 16 << 10];
        let read = timeout(PATIENCE, self.stream.read(&mut buf)).await.expect("no answer in time");
        let len = read.unwrap_or(0);
        self.read.extend_from_slice(&buf[..len]);
        len > 0
    }

    /// Whether the server ends the connection without another byte.
    pub async fn ends(&mut self) -> bool {
        self.read.is_empty() && !self.more().await
    }

    /// A head, `100 Continue` too; the body of the reply is what follows it.
    pub async fn head(&mut self) -> Reply {
        let end = loop {
            let found = self.read.windows(4).position(|window| window == b"\r\n\r\n");
            match found {
                Some(at) => break at,
                None => assert!(self.more().await, "ended early: {:?}", self.text()),
            }
        };
        let head: Vec<u8> = self.read.drain(..end + 4).collect();
        Reply::parse(std::str::from_utf8(&head).unwrap())
    }

    /// The next line of a chunked body.
    pub async fn line(&mut self) -> Value {
        serde_json::from_str(&self.text_line().await).unwrap()
    }

    /// The same as text.
    pub async fn text_line(&mut self) -> String {
        loop {
            if let Some(end) = self.unchunked.iter().position(|byte| *byte == b'\n') {
                return String::from_utf8(self.unchunked.drain(..=end).collect()).unwrap();
            }
            let chunk = self.text().split_once("\r\n").map(|(len, _)| {
                let start = len.len() + 2;
                start..start + usize::from_str_radix(len, 16).unwrap()
            });
            match chunk.filter(|chunk| chunk.end + 2 <= self.read.len()) {
                Some(chunk) => {
                    self.unchunked.extend(&self.read.drain(..chunk.end + 2).as_slice()[chunk]);
                }
                None => assert!(self.more().await, "ended early: {:?}", self.text()),
            }
        }
    }

    /// The next message of a stream.
    pub async fn message(&mut self) -> Value {
        for _ in 0..3 {
            let line = self.line().await;
            if line["receipt"].is_string() {
                return line;
            }
            assert!(line["reason"].is_string(), "{line}");
        }
        panic!("no message came");
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.read).into_owned()
    }

    /// A reply that ends with its connection.
    pub async fn reply_to_end(&mut self) -> Reply {
        let reply = self.head().await;
        while self.more().await {}
        Reply { body: std::mem::take(&mut self.read).into(), ..reply }
    }

    pub async fn reply(&mut self) -> Reply {
        let reply = self.head().await;
        let len: usize = reply.header("content-length").unwrap_or("0").parse().unwrap();
        while self.read.len() < len {
            assert!(self.more().await, "ended early: {:?}", self.text());
        }
        let body: Vec<u8> = self.read.drain(..len).collect();
        Reply { body: body.into(), ..reply }
    }
}
