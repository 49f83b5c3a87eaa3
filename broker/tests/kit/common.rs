//! A broker in this process, over a directory of its own.

use bytes::Bytes;
use plimsoll::fs::sim::SimFileSystem;
use plimsoll_broker_core::api::{
    Delivered, Fault, NewMessage, QueueSettings, Receive, Settle, Settled, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::name::QueueName;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// When appends use the engine's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Journal {
    Auto,
    Always,
    Never,
}

impl Journal {
    pub fn set(self, node: &mut plimsoll::NodeOptions) {
        (node.journal, node.always_journal) = (self != Self::Never, self == Self::Always);
    }

    pub fn with(self, mut options: BrokerOptions) -> BrokerOptions {
        self.set(&mut options.node);
        options
    }
}

/// The default options. The tests run twice: as the engine chooses, and with `BROKER_ALWAYS_JOURNAL` set.
pub fn defaults(data: Vec<PathBuf>) -> BrokerOptions {
    let always = std::env::var_os("BROKER_ALWAYS_JOURNAL");
    always.map_or(Journal::Auto, |_| Journal::Always).with(BrokerOptions::new(data))
}

/// The cases of a crash test that are tried: all in the second tier, which sets `PLIMSOLL_SWEEP`, and else a sample.
pub fn sweep<T>(cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let all = ["PLIMSOLL_SWEEP", "PLIMSOLL_FULL", "BROKER_LIVES"].map(std::env::var_os);
    // A prime, so that the sample has every kind of crash where the kinds take turns.
    cases.into_iter().step_by(if all.iter().any(Option::is_some) { 1 } else { 13 })
}

/// A broker with small files. It does not compress, so a test can fill them with one letter.
pub fn options(dir: &Path) -> BrokerOptions {
    let mut options = defaults(vec![dir.join("data")]);
    (options.node.segment_size, options.node.compress) = (1 << 20, false);
    options
}

/// A simulated disk with a place for data.
pub fn disk(seed: u64) -> SimFileSystem {
    let fs = SimFileSystem::new(seed);
    fs.prepare_dir("/data").unwrap();
    fs
}

/// A broker on it, with small files. It does not compress, so a test can fill files with one letter, and find a text in them.
pub fn on_disk(fs: &SimFileSystem) -> BrokerOptions {
    let mut options = defaults(vec!["/data".into()]);
    (options.node.segment_size, options.node.compress) = (64 << 10, false);
    options.fs = Some(Arc::new(fs.clone()));
    options
}

/// The same for a test in which one log fails and the others go on.
pub fn in_own_logs(fs: &SimFileSystem) -> BrokerOptions {
    Journal::Never.with(on_disk(fs))
}

pub async fn start(dir: &Path) -> Broker {
    Broker::start(options(dir)).await.unwrap()
}

pub fn name(name: &str) -> QueueName {
    QueueName::new(name).unwrap()
}

pub fn message(payload: &str) -> NewMessage {
    NewMessage { payload: Bytes::copy_from_slice(payload.as_bytes()), ..NewMessage::default() }
}

pub fn ask(max: usize, wait: Duration) -> Receive {
    Receive { max, wait, lease: None, consumer: None, concurrency: None }
}

/// The default settings, except that a message that is given back is ready at once.
pub fn no_backoff() -> QueueSettings {
    QueueSettings { retry_delay_ms: 0, ..QueueSettings::default() }
}

pub async fn declare(broker: &Broker, queue: &QueueName) {
    broker.declare(queue, no_backoff(), None).await.unwrap();
}

pub async fn publish(broker: &Broker, queue: &QueueName, payload: &str) -> u64 {
    let answers = broker.publish(queue, vec![message(payload)]).await.unwrap();
    answers[0].as_ref().unwrap().seq.0
}

/// Waits for all events so far. A publish does not, so a fault that is injected after it may meet one of them.
pub async fn events_written(broker: &Broker, queue: &QueueName) {
    settle(broker, queue, Verb::Ack, vec![String::new()], None).await.unwrap();
}

/// Receives, and takes them over.
pub async fn receive(
    broker: &Broker,
    queue: &QueueName,
    max: usize,
    wait: Duration,
) -> Vec<Delivered> {
    let mut received = broker.receive(queue, ask(max, wait)).await.unwrap();
    received.hand_off.done();
    received.messages
}

pub async fn ack(broker: &Broker, queue: &QueueName, receipt: &str) -> Settled {
    settle(broker, queue, Verb::Ack, vec![receipt.to_owned()], None).await.unwrap()[0]
}

pub fn text(delivered: &Delivered) -> &str {
    std::str::from_utf8(&delivered.message.content.payload).unwrap()
}

/// Settles deliveries, with an error if one is given.
pub async fn settle(
    broker: &Broker,
    queue: &QueueName,
    verb: Verb,
    receipts: Vec<String>,
    error: Option<&str>,
) -> Result<Vec<Settled>, Fault> {
    let request = Settle { error: error.map(str::to_owned), ..Settle::new(verb, receipts) };
    Ok(broker.settle(queue, request).await?.results)
}
