//! The features that wait for an upgrade, and the format of the cluster that each needs.

use super::Fault;

/// Something that a node of an earlier version would refuse or get wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Serving any queue, and changing the catalogue. This version cannot write what nodes of formats 1 and 2 read.
    Queues,
    /// Snapshots have the balances of queues, and a wrong one can be reconciled.
    Balances,
    /// Of an AMQP queue in the memory of another node, in one step.
    DeletingIfEmpty,
    /// The result and the stack trace of a finished message.
    DeletingFinished,
    /// A queue may begin with another id than 1.
    FirstIds,
    /// Priorities above 10.
    HighPriorities,
    /// Compressed records, after which a node cannot go back to an earlier version.
    Compression,
    /// Idempotency keys that are kept until they are released.
    HeldKeys,
    /// Topics and their subscriptions.
    Topics,
}

impl Feature {
    /// The first format that has the feature. A released row never changes.
    const fn format(self) -> u32 {
        match self {
            Self::Queues => 3,
            Self::Balances
            | Self::DeletingIfEmpty
            | Self::DeletingFinished
            | Self::FirstIds
            | Self::HighPriorities
            | Self::Compression
            | Self::HeldKeys
            | Self::Topics => 4,
        }
    }

    pub(crate) const fn is_in(self, format: u32) -> bool {
        self.format() <= format
    }

    /// Refuses `what` unless `format` has the feature.
    pub(crate) fn check(self, format: u32, what: &str) -> Result<(), Fault> {
        let why = || format!("{what} only when all nodes of the cluster are upgraded");
        self.is_in(format).then_some(()).ok_or_else(|| Fault::Invalid(why().into()))
    }
}

/// Why a node does nothing that needs [`Feature::Queues`].
pub(crate) fn outdated_cluster() -> Fault {
    let why = "the cluster has a node of version 0.2.0, so this node serves no queues; upgrade or remove that node";
    Fault::Unavailable(why.into())
}
