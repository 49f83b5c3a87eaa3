//! What is measured, and what is asked of Plimsoll.

/// The most messages that a consumer holds without having acknowledged them.
pub(crate) const PREFETCH: usize = 32;
/// The most processor time of the server for publish, deliver and ack, over that of Valkey.
pub(crate) const PROCESSOR_TARGET: f64 = 1.5;
/// The least ratio to the fastest peer in a cluster, in the rows that have one there.
const TARGET_OF_CLUSTER: f64 = 1.5;
const ROWS_OF_CLUSTER: [&str; 4] = ["publish-1", "publish-16", "publish-64", "publish-64-queues"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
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
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) id: &'static str,
    pub(crate) kind: Kind,
    pub(crate) publishers: usize,
    pub(crate) consumers: usize,
    pub(crate) queues: usize,
    /// How many messages a publisher sends before it waits for their confirms.
    pub(crate) batch: usize,
    /// The bytes of a message.
    pub(crate) size: usize,
    /// With a shared client, and with a client each.
    target: [f64; 2],
}

impl Row {
    /// The least ratio to the fastest peer.
    pub(crate) fn target(&self, clients: Clients, nodes: usize) -> Option<f64> {
        match (nodes, clients) {
            (1, Clients::Shared) => Some(self.target[0]),
            (1, Clients::Each) => Some(self.target[1]),
            _ => ROWS_OF_CLUSTER.contains(&self.id).then_some(TARGET_OF_CLUSTER),
        }
    }
}

const ONE: Row = Row {
    id: "publish-1",
    kind: Kind::Publish,
    publishers: 1,
    consumers: 0,
    queues: 1,
    batch: 1,
    size: 1 << 10,
    target: [1.0, 1.0],
};
const FLOW: Row = Row { id: "flow-16", kind: Kind::Flow, publishers: 16, consumers: 16, ..ONE };
const QUEUES: Row = Row { publishers: 64, queues: 64, target: [1.2, 0.8], ..ONE };
const THOUSAND: Row = Row { queues: 1_000, target: [0.56, 0.56], ..QUEUES };
const BATCHES: Row = Row { id: "batches", publishers: 4, batch: 100, target: [2.0, 1.3], ..ONE };

pub(crate) const ROWS: [Row; 12] = [
    ONE,
    Row { id: "publish-16", publishers: 16, target: [1.2, 1.0], ..ONE },
    Row { id: "publish-64", publishers: 64, target: [2.0, 1.0], ..ONE },
    Row { id: "publish-64-queues", ..QUEUES },
    Row { id: "publish-1000-queues", ..THOUSAND },
    Row { target: [1.3, 1.0], ..FLOW },
    Row { id: "flow-64-queues", kind: Kind::Flow, consumers: 64, ..QUEUES },
    Row { id: "flow-1000-queues", kind: Kind::Flow, consumers: 1_000, ..THOUSAND },
    BATCHES,
    Row { id: "drain", kind: Kind::Drain, consumers: 16, target: [1.2, 1.0], ..BATCHES },
    Row { id: "publish-16-large", publishers: 16, size: 64 << 10, ..ONE },
    Row { id: "flow-16-large", size: 64 << 10, ..FLOW },
];
