//! What is measured, and what is asked of Plimsoll.

use crate::payloads::{Payload, pair_of};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The most messages that a consumer holds without having acknowledged them.
pub(crate) const PREFETCH: usize = 32;
/// The most processor time of the server for publish, deliver and ack, over that of Valkey.
pub(crate) const PROCESSOR_TARGET: f64 = 1.5;
/// The least ratio to the fastest peer in a cluster, in the rows that have one there.
const TARGET_OF_CLUSTER: f64 = 1.5;
const ROWS_OF_CLUSTER: [&str; 4] = ["publish-1", "publish-16", "publish-64", "publish-64-queues"];
const MAIN_ROWS: [&str; 7] = [
    "publish-1",
    "publish-64",
    "publish-64-queues",
    "flow-16",
    "flow-64-queues",
    "batches",
    "drain",
];
/// Messages a second to all unread queues together, and what they hold: enough for Plimsoll to move some in each turn.
pub(crate) const UNREAD_RATE: usize = 1_000;
pub(crate) const UNREAD: Payload = Payload::Noise(16 << 10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
pub(crate) enum Clients {
    /// One client for all publishers and consumers.
    Shared,
    /// A client and a connection for each of them.
    Each,
}

impl Clients {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::Each => "each",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Nobody consumes.
    Publish,
    /// Publishers and consumers work at the same time.
    Flow,
    /// Consumers begin when the publishers are done, and only they are measured.
    Drain,
    /// As `Flow`, but at a fixed rate, without waiting for confirms.
    Latency,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) kind: Kind,
    pub(crate) publishers: usize,
    pub(crate) consumers: usize,
    pub(crate) queues: usize,
    /// How many messages a publisher sends before it waits for their confirms.
    pub(crate) batch: usize,
    pub(crate) payload: Payload,
    /// Messages a second, for [`Kind::Latency`].
    pub(crate) rate: usize,
    /// Further queues, each with a publisher, in which a backlog grows.
    pub(crate) unread: usize,
    /// If there are any, the row's queue is a topic. Each of them gets every message, and has an equal share of the consumers.
    pub(crate) subscriptions: usize,
    /// With a shared client, and with a client each.
    target: [f64; 2],
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.id)
    }
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let id = String::deserialize(from)?;
        let row = ROWS.into_iter().find(|row| row.id == id);
        row.ok_or_else(|| de::Error::custom(format!("there is no row {id}")))
    }
}

impl Row {
    /// Whether this is its name, or that of a set with it.
    pub(crate) fn is_in(&self, name: &str) -> bool {
        match name {
            "main" => MAIN_ROWS.contains(&pair_of(self.id)),
            "latency" => self.kind == Kind::Latency,
            "topics" => self.subscriptions > 0,
            id => pair_of(self.id) == pair_of(id),
        }
    }

    /// How often each message is consumed, if it is.
    pub(crate) fn deliveries(&self) -> usize {
        self.subscriptions.max(1)
    }

    /// The least ratio to the fastest peer.
    pub(crate) fn target(&self, clients: Clients, nodes: usize) -> Option<f64> {
        match (nodes, clients) {
            (1, Clients::Shared) => Some(self.target[0]),
            (1, Clients::Each) => Some(self.target[1]),
            _ => ROWS_OF_CLUSTER.contains(&self.id).then_some(TARGET_OF_CLUSTER),
        }
    }
}

const LARGE: Payload = Payload::Noise(64 << 10);
const ONE: Row = Row {
    id: "publish-1",
    title: "1 publisher",
    kind: Kind::Publish,
    publishers: 1,
    consumers: 0,
    queues: 1,
    batch: 1,
    payload: Payload::Noise(1 << 10),
    rate: 0,
    unread: 0,
    subscriptions: 0,
    target: [1.0, 1.0],
};
const FLOW: Row = Row { kind: Kind::Flow, publishers: 16, consumers: 16, ..ONE };
const QUEUES: Row = Row { publishers: 64, queues: 64, target: [1.4, 1.0], ..ONE };
const FLOWS: Row = Row { kind: Kind::Flow, consumers: 64, target: [1.4, 0.9], ..QUEUES };
const THOUSAND: Row = Row { queues: 1_000, target: [0.56, 0.56], ..QUEUES };
const BATCHES: Row = Row { publishers: 4, batch: 100, target: [3.3, 1.5], ..ONE };
const DRAIN: Row = Row { kind: Kind::Drain, consumers: 16, target: [1.2, 1.2], ..BATCHES };
const TOPIC: Row = Row { publishers: 64, target: [2.0, 2.0], ..FLOW };
const PACED: Row = Row { kind: Kind::Latency, rate: 2_000, ..FLOWS };

pub(crate) const ROWS: [Row; 21] = [
    ONE,
    Row { id: "publish-16", title: "16 publishers", publishers: 16, target: [1.2, 1.0], ..ONE },
    Row { id: "publish-64", title: "64 publishers", publishers: 64, target: [2.2, 1.0], ..ONE },
    Row { id: "publish-64-queues", title: "64 publishers, 64 queues", ..QUEUES },
    Row { id: "publish-1000-queues", title: "64 publishers, 1,000 queues", ..THOUSAND },
    Row { id: "flow-16", title: "16 publishers, 16 consumers", target: [1.4, 1.1], ..FLOW },
    Row { id: "flow-64-queues", title: "64 and 64, 64 queues", ..FLOWS },
    Row {
        id: "flow-1000-queues",
        title: "64 and 1,000, 1,000 queues",
        kind: Kind::Flow,
        consumers: 1_000,
        ..THOUSAND
    },
    Row { id: "batches", title: "batches of 100", ..BATCHES },
    Row {
        id: "batches-jobs",
        title: "batches of 100 jobs in JSON",
        payload: Payload::Job,
        target: [2.5, 2.5],
        ..BATCHES
    },
    Row { id: "drain", title: "draining a backlog", ..DRAIN },
    Row { id: "drain-jobs", title: "draining jobs in JSON", payload: Payload::Job, ..DRAIN },
    Row {
        id: "publish-16-large",
        title: "16 publishers, 64 KiB",
        publishers: 16,
        payload: LARGE,
        ..ONE
    },
    Row { id: "flow-16-large", title: "16 and 16, 64 KiB", payload: LARGE, ..FLOW },
    Row {
        id: "topic-3",
        title: "a topic, 3 subscribers",
        subscriptions: 3,
        consumers: 12,
        ..TOPIC
    },
    Row {
        id: "topic-20",
        title: "a topic, 20 subscribers",
        subscriptions: 20,
        consumers: 20,
        ..TOPIC
    },
    Row {
        id: "topic-20-large",
        title: "a topic, 20 subscribers, 64 KiB",
        subscriptions: 20,
        consumers: 20,
        payload: LARGE,
        ..FLOW
    },
    Row {
        id: "latency-100",
        title: "100 a second, 1 consumer",
        kind: Kind::Latency,
        consumers: 1,
        rate: 100,
        ..ONE
    },
    Row { id: "latency-1000", title: "1,000 a second", kind: Kind::Latency, rate: 1_000, ..FLOW },
    Row { id: "latency-5000", title: "5,000 a second, 64 queues", rate: 5_000, ..PACED },
    Row { id: "latency-backlog", title: "2,000 a second, beside a backlog", unread: 16, ..PACED },
];
