//! The connections that requests drive themselves, against a server on a real socket that writes what it is told.

use crate::Client;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// As a proxy passes it on.
const OK: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nplimsoll-direct: yes\r\n";
const LINE: &str =
    "{\"queue\":\"jobs\",\"status\":200,\"results\":[{\"status\":201,\"id\":\"7\"}]}\n";
/// What a tenant with a rate gets in addition.
const RATES: &str = "X-RateLimit-Limit: 100\r\nX-RateLimit-Remaining: 0\r\nX-RateLimit-Reset: 1800000000\r\n\
    RateLimit: \"free\";r=0;t=10\r\nRateLimit-Policy: \"free\";q=100;w=10\r\n";

/// The body of each publish, and whether it came over a direct connection.
type Seen = Arc<Mutex<Vec<(Vec<u8>, bool)>>>;

/// Direct connections, which begin with a probe, get `odd` byte by byte, and are closed after it if `closes`.
async fn serve(stream: TcpStream, odd: String, closes: bool, seen: Seen) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let (mut stream, mut is_direct) = (BufReader::new(stream), false);
    loop {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let len = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let Some(len) = len.or(head.starts_with("GET ").then_some("0")) else {
            return Ok(());
        };
        let mut body = vec![0; len.parse().unwrap()];
        stream.read_exact(&mut body).await?;
        let is_probe = head.starts_with("GET /behind/healthz HTTP/1.1\r\n");
        // The probe of a pool has no length.
        is_direct |= is_probe && head.contains("content-length");
        if !is_probe {
            seen.lock().unwrap().push((body, is_direct));
        }
        if is_probe || !is_direct {
            let usual = format!("{OK}Content-Length: {}\r\n\r\n{LINE}", LINE.len());
            stream.write_all(usual.as_bytes()).await?;
            continue;
        }
        for byte in odd.bytes() {
            stream.write_u8(byte).await?;
            tokio::task::yield_now().await;
        }
        if closes {
            return Ok(());
        }
    }
}

async fn listen(odd: String, closes: bool) -> (String, Seen) {
    let (listener, seen) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Seen::default());
    let url = format!("http://{}/behind/", listener.local_addr().unwrap());
    let own = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, odd.clone(), closes, Arc::clone(&own)));
        }
    });
    (url, seen)
}

/// Publishes until so many requests have gone over direct connections. Says how many were repeats.
async fn repeats(odd: String, closes: bool, direct: usize) -> usize {
    let (url, seen) = listen(odd, closes).await;
    let queue = Client::builder(url).http1().transparent_proxy().build().unwrap().queue("jobs");
    for _ in 0..5_000 {
        assert_eq!(queue.publish("a").await.unwrap().id, 7);
        let seen = seen.lock().unwrap();
        if seen.iter().filter(|(_, is_direct)| *is_direct).count() >= direct {
            return seen.windows(2).filter(|pair| pair[0].0 == pair[1].0).count();
        }
    }
    panic!("a busy client got no direct connection");
}

#[tokio::test]
async fn a_response_is_read_however_its_end_is_marked() {
    let (len, (front, back)) = (LINE.len(), LINE.split_at(10));
    let chunks = format!("A;x=y\r\n{front}\r\n{:x}\r\n{back}\r\n0\r\nA: b\r\n\r\n", back.len());
    for (odd, closes) in [
        (format!("{OK}Transfer-Encoding: Chunked\r\n\r\n{chunks}"), false),
        (format!("HTTP/1.1 103 Early Hints\r\n\r\n{OK}CONTENT-LENGTH: {len}\r\n\r\n{LINE}"), false),
        (format!("{OK}Connection: close\r\nContent-Length: {len}\r\n\r\n{LINE}"), true),
        (format!("{OK}\r\n{LINE}"), true),
        (format!("{OK}{RATES}Content-Length: {len}\r\n\r\n{LINE}"), false),
    ] {
        assert_eq!(repeats(odd.clone(), closes, 3).await, 0, "{odd}");
    }
}

#[tokio::test]
async fn after_a_broken_response_the_same_message_is_sent_again() {
    for odd in [
        String::new(),
        "SSH-2.0\r\n".to_owned(),
        format!("{OK}Content-Length: 500\r\n\r\n{{"),
        format!("{OK}Transfer-Encoding: chunked\r\n\r\n1\r\n{LINE}"),
        "HTTP/1.1 503 Service Unavailable\r\n\r\n<html>".to_owned(),
    ] {
        assert_eq!(repeats(odd.clone(), true, 1).await, 1, "{odd}");
    }
}

/// A proxy that routes by the queue in the path would send a request for many queues to the wrong broker.
#[tokio::test]
async fn a_proxy_gets_only_the_requests_of_the_first_release() {
    let (url, seen) = listen(String::new(), true).await;
    let queue = Client::builder(url).http1().build().unwrap().queue("jobs");
    for _ in 0..200 {
        queue.publish("a").await.unwrap();
    }
    assert!(seen.lock().unwrap().iter().all(|(body, _)| body.starts_with(b"{\"payload\"")));
}

#[tokio::test]
async fn the_address_after_a_broken_one_gets_direct_connections_too() {
    let broken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let first = format!("http://{}", broken.local_addr().unwrap());
    tokio::spawn(async move { while broken.accept().await.is_ok() {} });
    let (url, seen) =
        listen(format!("{OK}Content-Length: {}\r\n\r\n{LINE}", LINE.len()), false).await;
    let client = Client::builder(first).address(url).http1().transparent_proxy().build().unwrap();
    for _ in 0..5_000 {
        assert_eq!(client.queue("jobs").publish("a").await.unwrap().id, 7);
        if seen.lock().unwrap().iter().any(|(_, is_direct)| *is_direct) {
            return;
        }
    }
    panic!("a busy client got no direct connection");
}
