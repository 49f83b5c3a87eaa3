//! A backup has each subscription's unfinished messages, and none that it had finished.

use super::{Subscription, Topic};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait;
use bytes::Bytes;
use fastrand::Rng;
use http::Method;
use plimsoll_broker_core::backup::{BadBackup, Record, Verifier};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tokio::time::Instant;

#[derive(Debug, Default)]
struct Saved {
    messages: BTreeSet<u64>,
    /// The ids in the records of each subscription.
    unfinished: BTreeMap<String, BTreeSet<u64>>,
}

impl Saved {
    fn read(topic: &Topic, file: &[u8]) -> Result<Self, BadBackup> {
        let (mut verifier, mut saved) = (Verifier::default(), Self::default());
        verifier.push(file);
        while let Some(frame) = verifier.next_frame()? {
            match frame.record {
                Some(Record::Message(message)) => {
                    topic.note(message.id, &Bytes::copy_from_slice(frame.payload));
                    assert!(saved.messages.insert(message.id), "a backup has {} twice", message.id);
                }
                Some(Record::Unfinished(record)) => {
                    saved.unfinished.entry(record.queue.to_string()).or_default().insert(record.id);
                }
                _ => {}
            }
        }
        verifier.finish().map(|_| saved)
    }

    /// Whether a restore would give a subscription this message. Its last record stands for all later ones.
    fn has(&self, subscription: &str, id: u64) -> bool {
        let names = |ids: &BTreeSet<u64>| ids.contains(&id) || ids.last() < Some(&id);
        self.messages.contains(&id) && self.unfinished.get(subscription).is_none_or(names)
    }
}

pub(super) async fn keep_saving(topic: Rc<Topic>, all: Vec<Rc<Subscription>>, mut chance: Rng) {
    let path = format!("/api/v1/backup?queue={}", topic.name);
    loop {
        wait::millis(chance.u64(..5_000)).await;
        let (begun, known) = (Instant::now(), Vec::from_iter(topic.known.borrow().keys().copied()));
        let reply = client(BALANCER).raw(Method::GET, &path, &[], Bytes::new()).await;
        let Some(reply) = reply.ok().filter(|reply| reply.status == 200) else { continue };
        let saved = match Saved::read(&topic, &reply.body) {
            Ok(saved) => saved,
            Err(why @ BadBackup::Damaged { .. }) => panic!("a backup is damaged: {why}"),
            Err(_) => continue,
        };
        for subscription in &all {
            let (book, name) = (subscription.book.borrow(), &subscription.name);
            for &id in known.iter().filter(|_| book.replayed_at < Some(begun)) {
                if saved.has(name, id) {
                    assert!(
                        !book.is_finished(id, begun),
                        "a backup has the finished {id} of {name}"
                    );
                } else {
                    let is_needed = subscription.is_owed(id) && !book.acked.contains(&id);
                    assert!(!is_needed, "a backup lacks the unfinished {id} of {name}");
                }
            }
        }
    }
}
