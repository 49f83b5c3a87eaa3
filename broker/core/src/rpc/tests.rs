//! Both ends, over pipes in memory and on a paused clock.

use super::frame::{Frame, Kind};
use super::*;
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Node {
    connections: AtomicUsize,
    /// New connections are opened, and never read.
    hangs: AtomicBool,
    unread: Mutex<Vec<DuplexStream>>,
    waiting: Arc<()>,
    items: AtomicUsize,
}

impl Network for Arc<Node> {
    fn connect(&self, _: &Peer) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        self.connections.fetch_add(1, SeqCst);
        let (near, far) = tokio::io::duplex(4_096);
        match self.hangs.load(SeqCst) {
            true => self.unread.lock().push(far),
            false => drop(tokio::spawn(serve(Box::new(far), Arc::clone(self) as _))),
        }
        async move { Ok(Box::new(near) as Box<dyn Io>) }.boxed()
    }
}

impl Handler for Node {
    fn handle(self: Arc<Self>, mut call: Packet, responder: Responder) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (what, millis): (String, u64) = call.take_json().unwrap();
            let _waiting = Arc::clone(&self.waiting);
            sleep(Duration::from_millis(millis)).await;
            match &*what {
                "echo" => responder.finish(Packet::of(&millis), None),
                "refuse" => responder.refuse("not here"),
                "guarded" => responder.finish(call, Some(Box::new(|| Err("too late".into())))),
                "deliver" => {
                    let mut reply = Packet::of(&0);
                    reply.push(crate::task::guarded_bytes(
                        vec![7; 3 << 20],
                        Arc::clone(&self.waiting),
                    ));
                    responder.finish(reply, Some(Box::new(|| Ok(()))));
                }
                "stream" => loop {
                    responder.item(Packet::of(&self.items.load(SeqCst)), None).await;
                    self.items.fetch_add(1, SeqCst);
                },
                _ => drop(responder),
            }
        })
    }
}

fn pair() -> (Client, Peer, Arc<Node>) {
    let node = Arc::new(Node::default());
    (
        Client::new(Arc::clone(&node), tokio::sync::mpsc::unbounded_channel().0),
        Peer { node: 2, address: "two".into() },
        node,
    )
}

fn ask(what: &str, millis: u64) -> Packet {
    Packet::of(&(what, millis))
}

fn large() -> Packet {
    let mut packet = ask("echo", 0);
    packet.push(vec![0; 1 << 20]);
    packet
}

#[tokio::test(start_paused = true)]
async fn many_calls_share_a_connection_and_none_waits_for_another() {
    let ((client, peer, node), begun) = (pair(), Instant::now());
    // The slowest takes longer than a connection may be silent.
    let calls = (0..1_000).rev().map(async |nth| {
        let reply = client.call(&peer, Lane::Other, ask("echo", nth * 30)).await;
        assert_eq!(reply, Ok(Packet::of(&(nth * 30))));
        assert!(begun.elapsed() < Duration::from_millis(nth * 30 + 5));
    });
    join_all(calls).await;
    assert_eq!(client.call(&peer, Lane::Other, large()).await, Ok(Packet::of(&0)));
    assert_eq!(node.connections.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn an_ack_passes_a_publish_that_is_stuck_and_only_what_was_sent_is_in_doubt() {
    let (client, peer, node) = pair();
    node.hangs.store(true, SeqCst);
    let mut sent = client.begin(&peer, Lane::Publish, large()).await.unwrap();
    let mut queued = client.begin(&peer, Lane::Publish, large()).await.unwrap();
    let abandoned = client.begin(&peer, Lane::Publish, large()).await.unwrap();
    node.hangs.store(false, SeqCst);
    let ack = timeout(SECOND / 100, client.call(&peer, Lane::Urgent, ask("echo", 0))).await;
    assert_eq!(ack, Ok(Ok(Packet::of(&0))));
    assert_eq!(abandoned.abandon("why"), Failed::NotDone("why".into()));
    // A silent connection gets no more calls long before it is closed.
    sleep(SECOND * 4).await;
    assert_eq!(client.call(&peer, Lane::Publish, large()).await, Ok(Packet::of(&0)));
    assert_eq!(sent.next().await, Err(Failed::Unanswered("it does not answer".into())));
    assert_eq!(queued.next().await, Err(Failed::NotDone("it does not answer".into())));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_certain_and_a_missing_reply_is_not() {
    let (client, peer, _) = pair();
    let call = async |what| client.call(&peer, Lane::Other, ask(what, 0)).await.unwrap_err();
    assert_eq!(call("refuse").await, Failed::NotDone("not here".into()));
    assert_eq!(call("guarded").await, Failed::NotDone("too late".into()));
    assert!(matches!(call("drop").await, Failed::Unanswered(_)));
}

#[tokio::test(start_paused = true)]
async fn a_stream_goes_no_faster_than_it_is_read_and_ends_with_its_caller() {
    let (client, peer, node) = pair();
    let mut call = client.begin(&peer, Lane::Other, ask("stream", 0)).await.unwrap();
    for nth in 0..5 {
        assert_eq!(call.next().await, Ok(Reply::Item(Packet::of(&nth))));
        sleep(SECOND).await;
        assert_eq!(node.items.load(SeqCst), nth + 2);
    }
    assert_eq!(Arc::strong_count(&node.waiting), 2);
    drop(call);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&node.waiting), 1);
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_node_that_has_gone_silent_are_cancelled() {
    let (node, (mut near, far)) = (Arc::new(Node::default()), tokio::io::duplex(4_096));
    let mut bytes = Vec::new();
    Frame { kind: Kind::Call, id: 1, packet: ask("stream", 0) }.encode(&mut bytes);
    frame::write(&mut near, &mut bytes).await.unwrap();
    timeout(SECOND * 12, serve(Box::new(far), Arc::clone(&node) as _)).await.unwrap();
    sleep(SECOND).await;
    assert_eq!((node.items.load(SeqCst), Arc::strong_count(&node.waiting)), (2, 1));
}

#[test]
fn a_frame_has_the_documented_bytes_and_bounds() {
    let mut bytes = Vec::new();
    Frame { kind: Kind::Last, id: 7, packet: Packet::of(&1) }.encode(&mut bytes);
    assert_eq!(bytes, [14, 0, 0, 0, 5, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, b'1']);
    assert!((0..bytes.len()).all(|len| Frame::decode(&bytes[..len]).unwrap().is_none()));
    for (at, value) in [(0, 8), (3, 5), (4, 10), (13, 2)] {
        let mut wrong = bytes.clone();
        wrong[at] = value;
        assert!(Frame::decode(&wrong).is_err(), "{at}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn frames_are_read_as_they_were_written(all: Vec<(u64, [Vec<u8>; 2])>) {
        let (mut bytes, mut packets) = (Vec::new(), Vec::new());
        for (id, parts) in all {
            let mut packet = Packet::default();
            parts.into_iter().for_each(|part| packet.push(part));
            packets.push(packet.clone());
            Frame { kind: Kind::Call, id, packet }.encode(&mut bytes);
        }
        prop_assert_eq!(parse_frames(&bytes), packets);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_delivery_lets_replies_pass_and_is_counted_until_its_caller_drops_it() {
    let (client, peer, node) = pair();
    let left = client.begin(&peer, Lane::Other, ask("deliver", 0)).await.unwrap();
    let mut call = client.begin(&peer, Lane::Other, ask("deliver", 0)).await.unwrap();
    assert_eq!(client.call(&peer, Lane::Other, ask("echo", 0)).await, Ok(Packet::of(&0)));
    assert!(call.next().now_or_never().is_none());
    drop(left);
    let (Reply::Item(mut reply) | Reply::Last(mut reply)) = call.next().await.unwrap();
    assert!(reply.payload_mut().is_some_and(|payload| *payload == vec![7; 3 << 20]));
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&node.waiting), 2);
    drop(reply);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&node.waiting), 1);
}
