//! What needs the inside of the front. `broker/tests` has the rest.

use super::answer::{AnswerBody, Part, PendingHandoff};
use super::watch::Peer;
use super::{HttpOptions, common::Common, front::Entry, host::Hosts};
use crate::service::Hold;
use bytes::Bytes;
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

fn entry(stopped: watch::Receiver<bool>) -> Arc<Entry> {
    let options = HttpOptions::default();
    let hosts = Hosts::new(options.listen, &[]);
    Arc::new(Entry::new(Common::new(&options, Vec::new(), None, hosts, stopped)))
}

/// Whoever waited for a health check and then published was refused.
#[tokio::test]
async fn a_request_waits_for_the_start_and_not_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(BrokerOptions::new(vec![dir.path().join("data")])).await.unwrap();
    tokio::time::pause();
    let (_stop, stopped) = watch::channel(false);
    let (starting, began) = (entry(stopped), Instant::now());
    let problem = starting.started().await.map(drop).unwrap_err();
    assert_eq!((problem.code.status(), &*problem.message), (503, "the broker is starting"));
    assert!(problem.orderly && began.elapsed() >= Duration::from_secs(10));
    let wait = |entry: Arc<Entry>| tokio::spawn(async move { entry.started().await.map(drop) });
    let waits = wait(Arc::clone(&starting));
    sleep(Duration::from_secs(9)).await;
    assert!(!waits.is_finished());
    starting.open(broker.clone());
    assert!(waits.await.unwrap().is_ok() && starting.started().await.is_ok());
    let (_, stopped) = watch::channel(false);
    let problem = wait(entry(stopped)).await.unwrap().unwrap_err();
    assert_eq!((&*problem.message, problem.orderly), ("the broker is stopping", true));
    tokio::time::resume();
    broker.stop().await;
}

struct Unsent;

impl PendingHandoff for Unsent {
    fn done(&mut self) {
        panic!("nothing was sent");
    }

    fn done_first(&mut self, _: usize) {
        self.done();
    }
}

/// On a busy machine the runtime hears late of clients that have left. Their messages were sent to nobody, and leased.
#[tokio::test]
async fn messages_do_not_go_to_a_client_that_has_left_unheard() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for stays in [true, false] {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, peer) = (listener.accept().await.unwrap().0, Arc::new(Peer::new(false)));
        let running = peer.request(false);
        let _client = stays.then_some(client);
        if !stays {
            // The kernel knows it now, and nobody has read it.
            socket.peek(&mut [0]).await.unwrap();
        }
        let part =
            Part::new(Bytes::from("message"), Some(Box::new(Unsent)), Hold::default(), &peer);
        let sent = AnswerBody::new(part, None, running).goes_to(Arc::new(socket));
        assert_eq!(sent.is_ok(), stays);
    }
}

#[test]
fn servers_that_start_together_name_their_requests_differently() {
    let first_id = |_| entry(watch::channel(false).1).common.request_id();
    assert_eq!(std::collections::BTreeSet::from_iter((0..100).map(first_id)).len(), 100);
}
