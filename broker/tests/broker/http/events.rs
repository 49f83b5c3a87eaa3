//! Events over a WebSocket and as server-sent events.

use broker_tests::served::Served;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use std::time::Duration;
use testkit::asynchronous::until;
use testkit::http::{Conn, Reply};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

const HANDSHAKE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    async fn over(mut conn: Conn, query: &str, headers: &str) -> Self {
        let line = format!("GET /ws/events?{query} HTTP/1.1\r\nHost: localhost\r\n");
        conn.send(format!("{line}{HANDSHAKE}{headers}\r\n")).await;
        // Byte by byte: what follows the head is the socket's.
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(conn.stream.read_u8().await.unwrap().into());
        }
        assert!(
            head.starts_with("HTTP/1.1 101") && head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
            "{head}"
        );
        Self(WebSocketStream::from_raw_socket(conn.stream, Role::Client, None).await)
    }

    async fn open(served: &Served, query: &str, headers: &str) -> Self {
        Self::over(served.connect().await, query, headers).await
    }

    /// The next event, or the code of the close.
    async fn next(&mut self) -> Value {
        loop {
            match timeout(Duration::from_secs(30), self.0.next()).await.unwrap().unwrap().unwrap() {
                Message::Text(text) => return serde_json::from_str(&text).unwrap(),
                Message::Close(frame) => return u16::from(frame.unwrap().code).into(),
                Message::Pong(_) => return "pong".into(),
                _ => {}
            }
        }
    }

    /// The next event without its time and number.
    async fn said(&mut self) -> Value {
        let mut event = self.next().await;
        for field in ["at_ms", "seq"] {
            assert!(event.as_object_mut().unwrap().remove(field).unwrap().is_u64());
        }
        event
    }
}

async fn publish_many(served: &Served, queue: &str, count: usize) -> Reply {
    let (path, lines) =
        (format!("POST /queue/{queue}/messages"), "{\"payload\":\"a\"}\n".repeat(count));
    served.ask_as("Content-Type: application/x-ndjson\r\n", &path, &lines).await.is(200, "")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_life_of_messages_is_told_in_order_and_text_stays_text() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_messages": 1, "overflow": "drop_oldest" })).await;
    served.declare("other").await;
    let kinds = "published,delivered,acked,nacked,dead,expired,dropped,cancelled,purged";
    let mut socket = Socket::open(&served, &format!("queue=jo&kinds={kinds}"), "").await;
    served.publish("other", "not asked for").await;
    served.publish("jobs", "abc").await;
    let error = "<b>\"\r\n\u{1b}[2J";
    served.work("jobs", "nack", json!({ "error": error })).await;
    served.work("jobs", "ack", json!({})).await;
    let of = |event, attempts| json!({ "event": event, "queue": "jobs", "id": "1", "attempts": attempts, "consumer": "w" });
    let mut nacked = of("nacked", 1);
    nacked["error"] = error.into();
    let published = json!({ "event": "published", "queue": "jobs", "id": "1", "bytes": 3 });
    for expected in [published, of("delivered", 1), nacked, of("delivered", 2), of("acked", 2)] {
        assert_eq!(socket.said().await, expected);
    }
    let mut socket = Socket::open(&served, "kinds=dead,expired,dropped,cancelled,purged", "").await;
    served.publish("jobs", "2").await;
    served.work("jobs", "reject", json!({})).await;
    served.publish("jobs", "3").await;
    served.publish("jobs", "4").await;
    served.ask_as("", "DELETE /queue/jobs/messages/4", "").await.is(200, "");
    served.ask_as("", "POST /queue/jobs/purge", r#"{"only":"dead"}"#).await.is(200, "");
    served.ask_as("Plimsoll-Ttl-Ms: 1\r\n", "POST /queue/jobs/messages", "5").await;
    let all =
        [("dead", "2"), ("dropped", "3"), ("cancelled", "4"), ("purged", ""), ("expired", "5")];
    for ((kind, id), seq) in all.into_iter().zip(1..) {
        let event = socket.next().await;
        assert_eq!(
            json!([event["seq"], event["event"], event["id"].as_str().unwrap_or("")]),
            json!([seq, kind, id])
        );
    }
    socket.0.send(Message::Ping("x".into())).await.unwrap();
    assert_eq!(socket.next().await, "pong");
    let (closed, ()) = tokio::join!(socket.next(), served.server.stop());
    assert_eq!(closed, 1001);
}

#[tokio::test(flavor = "multi_thread")]
async fn levels_attention_and_audit_are_told_and_a_prefix_sees_only_its_queues() {
    let served = Served::new().await;
    served.declare_with("a.jobs", json!({ "max_queue_depth": 1 })).await;
    served.declare("b.jobs").await;
    let admin = served.admin().await;
    let (watcher, id) = served.token(&admin, json!({ "rights": ["watch"], "prefix": "a." })).await;
    let mut own = Socket::open(&served, "kinds=published,queue_full,level", &watcher).await;
    // The queue is full before it refuses a message, so its item may come first.
    let mut items = Socket::open(&served, "kinds=attention", &watcher).await;
    let mut levels = Socket::open(&served, "kinds=level", &admin).await;
    let mut audit = Socket::open(&served, "kinds=audit&queue=b.", &admin).await;
    for queue in ["b.jobs", "a.jobs", "a.jobs"] {
        served.ask_as(&admin, &format!("POST /queue/{queue}/messages"), "x").await;
    }
    assert_eq!(own.said().await["queue"], "a.jobs");
    let full =
        json!({ "event": "queue_full", "queue": "a.jobs", "limit": "max_queue_depth", "max": 1 });
    assert_eq!(own.said().await, full);
    let item = items.said().await;
    assert_eq!(
        json!([item["event"], item["open"], item["detail"]]),
        json!(["attention", true, null])
    );
    let hard =
        r#"{"disk":{"soft":{"share":"99.99%"},"hard":{"share":"99.98%"},"clear":"0.0001%"}}"#;
    served.ask_as(&admin, "PATCH /limits", hard).await.is(200, "");
    let level = levels.said().await;
    assert_eq!(json!([level["level"], level["reason"]]), json!(["hard", "disk"]));
    served.ask_as(&admin, "POST /queue/a.jobs/purge", "").await;
    // On a slow machine the message has waited long enough for an item of its own.
    while items.said().await["open"] != false {}
    served.ask_as(&admin, "POST /queue/b.jobs/pause", "").await;
    while audit.said().await["action"] != "pause" {}
    served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await;
    assert_eq!(own.next().await, 1008);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_reading_misses_events_and_is_told_how_many() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_queue_depth": 0 })).await;
    let mut socket = Socket::over(served.connect_small().await, "kinds=published,purged", "").await;
    for _ in 0..12 {
        publish_many(&served, "jobs", 1_000).await;
    }
    served.ask_as("", "POST /queue/jobs/purge", "").await;
    let (mut got, mut missed) = (0, 0);
    while got + missed < 12_001 {
        let event = socket.next().await;
        match event["event"].as_str().unwrap() {
            "missed" => missed += event["count"].as_u64().unwrap(),
            kind => {
                got += 1;
                assert_eq!(kind == "purged", got + missed == 12_001, "{event}");
            }
        }
        assert_eq!(event["seq"], got + missed);
    }
    // Beside its 1,000 it got only what the kernel's buffers had taken.
    assert!(got < 6_000, "{got}");
    assert_eq!(served.metric("plimsoll_events_dropped_total").await, missed as f64);
    drop(socket);
    until("the listener is gone", async || served.metric("plimsoll_event_listeners").await == 0.0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_too_slow_for_terminal_events_gets_those_that_waited_and_1013() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_messages": 500, "overflow": "drop_oldest" })).await;
    let mut socket = Socket::over(served.connect_small().await, "kinds=dropped", "").await;
    while served.metric("plimsoll_event_listeners_closed_total").await == 0.0 {
        publish_many(&served, "jobs", 500).await;
    }
    let mut got = 0;
    let code = loop {
        let event = socket.next().await;
        if event.is_number() {
            break event;
        }
        got += 1;
        assert_eq!(event["id"], got.to_string());
    };
    assert!(code == 1013 && got >= 1_000, "{code} after {got}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_events_come_as_server_sent_events() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut conn = served.connect().await;
    let head = conn.ask("GET", "/api/v1/events?kinds=dead", "").await;
    assert_eq!(head.header("content-type"), Some("text/event-stream"));
    served.publish("jobs", "x").await;
    served.work("jobs", "reject", json!({ "error": "a\n\ndata: b" })).await;
    assert_eq!(conn.text_line().await + &conn.text_line().await, ":\n\n");
    let line = conn.text_line().await;
    let event: Value = serde_json::from_str(line.strip_prefix("data: ").unwrap()).unwrap();
    assert_eq!(json!([event["reason"], event["error"]]), json!(["rejected", "a\n\ndata: b"]));
    drop(conn);
    until("the listener is gone", async || served.metric("plimsoll_event_listeners").await == 0.0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_handshake_and_a_page_of_another_site_are_refused() {
    let served = Served::new().await;
    let ask = async |query: &str, headers: &str| {
        served.connect().await.ask_with("GET", &format!("/ws/events?{query}"), headers, "").await
    };
    ask("", "").await.is(400, "INVALID_REQUEST");
    let old = ask("", &HANDSHAKE.replace(": 13", ": 8")).await.is(400, "INVALID_REQUEST");
    assert_eq!(old.header("sec-websocket-version"), Some("13"));
    let said = ask("kinds=acked,ded", HANDSHAKE).await.is(400, "INVALID_REQUEST").json();
    assert!(said["message"].as_str().unwrap().contains("dead"), "{said}");
    ask("", &format!("{HANDSHAKE}Origin: http://other.example\r\n"))
        .await
        .is(403, "FOREIGN_ORIGIN");
    let session = served.ask_as(&served.admin().await, "POST /session", "").await;
    let cookie =
        format!("Cookie: {}\r\n", session.header("set-cookie").unwrap().split(';').next().unwrap());
    ask("", &format!("{HANDSHAKE}{cookie}")).await.is(403, "FOREIGN_ORIGIN");
    Socket::open(&served, "", &format!("{cookie}Origin: http://localhost\r\n")).await;
}
