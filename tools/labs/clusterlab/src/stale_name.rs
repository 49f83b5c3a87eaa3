//! The simulator has no connections, so this scene has a real node. It calls node 2 at its own address.

use crate::chain::Chain;
use plimsoll::{Node, NodeOptions};
use plimsoll_cluster::Tuning;
use plimsoll_cluster::id::NodeId;
use plimsoll_cluster::meta::About;
use plimsoll_cluster::net::{Options, Purpose, Running, Secret};
use std::io::ErrorKind;
use std::time::Duration;

pub(crate) fn play() -> Option<Duration> {
    let dir = tempfile::tempdir().unwrap();
    let engine = Node::open(dir.path(), NodeOptions::default()).unwrap();
    // On this thread, which has the planted fault.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let options = Options {
            about: About::new(address.clone(), String::new()),
            secret: Secret::new(b"only for the nodes of the cluster lab").unwrap(),
            join: Vec::new(),
            bootstrap: true,
            join_timeout: Duration::from_secs(60),
            tuning: Tuning::default(),
        };
        let node = Running::<Chain>::start(engine, listener, options).await.unwrap();
        let why = loop {
            match node.visit_node(NodeId(2), &address, Purpose::Fetch).await.err() {
                // The machine is busy.
                Some(why) if why.kind() == ErrorKind::TimedOut => {}
                why => break why.map(|why| why.to_string()),
            }
        };
        assert!(why.as_deref() == Some("it is node 1, and not node 2"), "it is taken for node 2");
        node.stop().await;
    });
    None
}
