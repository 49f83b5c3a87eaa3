//! What load balancers and supervisors ask, and what they are told while the broker starts.

use broker_tests::served::Served;
use plimsoll_broker::http::{HttpOptions, Listener};
use plimsoll_broker_core::broker::Broker;
use testkit::http::{Conn, request};
use tokio::net::TcpStream;

const PROBED: [&str; 3] = ["/", "/healthz", "/readyz"];

/// HAProxy's `option httpchk` asks by `OPTIONS` and HTTP/1.0 without `Host`, and takes all but 2xx and 3xx for a dead server.
#[tokio::test(flavor = "multi_thread")]
async fn health_checks_need_no_host_and_may_ask_for_options() {
    let served = Served::new().await;
    for path in PROBED {
        for method in ["GET", "HEAD", "OPTIONS"] {
            for rest in [
                " HTTP/1.0\r\n",
                " HTTP/1.0\r\nHost: pool.example\r\n",
                " HTTP/1.1\r\nHost: 192.0.2.9:80\r\n",
                " HTTP/1.1\r\nHost:\r\n",
                "?verbose HTTP/1.1\r\nHost: my_pool\r\nPlimsoll-Probe: 1\r\nIf-Match: \"x\r\n",
            ] {
                let mut conn = served.connect().await;
                conn.send(format!("{method} {path}{rest}\r\n")).await;
                assert_eq!(conn.head().await.status, 200, "{method} {path} {rest}");
            }
        }
        let mut conn = served.connect().await;
        conn.send(format!("GET {path} HTTP/1.1\r\n\r\n")).await;
        conn.reply().await.is(400, "BAD_HOST");
    }
    let mut conn = served.connect().await;
    conn.send("GET /metrics HTTP/1.0\r\n\r\n").await;
    conn.reply().await.is(421, "MISDIRECTED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_answers_before_its_broker_has_started() {
    let http = HttpOptions::new("127.0.0.1:0".parse().unwrap());
    let starting = Listener::bind(http).unwrap().listen();
    let mut conn = Conn::new(TcpStream::connect(starting.address()).await.unwrap());
    let health = conn.ask("GET", "/healthz", "").await;
    assert_eq!((health.status, &health.body[..]), (200, b"ok\n".as_slice()));
    for path in ["/readyz", "/"] {
        let reply = conn.ask("GET", path, "").await.is(503, "ERR_UNAVAILABLE");
        assert_eq!(reply.header("retry-after"), Some("1"), "{path}");
        assert_eq!(reply.json()["message"], "the broker is starting");
    }
    // Whoever does not ask for its health waits for the broker.
    let mut early = Conn::new(TcpStream::connect(starting.address()).await.unwrap());
    early.send(request("PUT", "/api/v1/queue/jobs", "", b"{}")).await;
    let directory = tempfile::tempdir().unwrap();
    let mut options = broker_tests::common::defaults(vec![directory.path().join("data")]);
    options.node.segment_size = 1 << 20;
    let broker = Broker::start(options).await.unwrap();
    assert_eq!(conn.ask("GET", "/readyz", "").await.status, 503);
    let server = starting.serve(broker.clone());
    assert_eq!(early.reply().await.status, 201);
    // On the connection that came before.
    assert_eq!(conn.ask("GET", "/readyz", "").await.status, 200);
    assert_eq!(conn.ask("POST", "/api/v1/queue/jobs/messages", "hello").await.status, 201);
    server.stop().await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_ends_whose_broker_does_not_start() {
    let http = HttpOptions::new("127.0.0.1:0".parse().unwrap());
    let starting = Listener::bind(http).unwrap().listen();
    let address = starting.address();
    let mut conn = Conn::new(TcpStream::connect(address).await.unwrap());
    assert_eq!(conn.ask("GET", "/healthz", "").await.status, 200);
    let mut early = Conn::new(TcpStream::connect(address).await.unwrap());
    early.send(request("GET", "/api/v1/queue", "", b"")).await;
    // It was read by then: the end waits for what is under way.
    assert_eq!(conn.ask("GET", "/healthz", "").await.status, 200);
    starting.stop().await;
    assert!(conn.ends().await);
    assert!(TcpStream::connect(address).await.is_err());
}
