//! Which right each operation needs.

use super::Error;
use crate::access::{Grant, Right};
use crate::name::QueueName;

/// The operations of a [`Caller`](super::Caller), as far as their rights differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// See one's own rights and rate budget, and begin or end a session.
    Identify,
    /// List queues; show and explain one.
    ShowQueues,
    /// Read metrics, events, alerts, the audit log, consumers and finished messages.
    Monitor,
    /// See the node, its limits and rates, and the cluster.
    ShowNode,
    /// List dead messages, without their payloads.
    ListDead,
    /// See throttles and their buckets, and exchanges and their bindings.
    ShowThrottles,
    /// Close or open a bucket.
    HoldBucket,
    /// Publish messages.
    Publish,
    /// See what became of a message.
    Outcome,
    /// Read, receive and settle messages, and declare throttles.
    Consume,
    /// Declare a queue.
    Declare,
    /// Cancel or run one message; manage schedules, exchanges and bindings.
    Manage,
    /// Change tokens, limits, rates and the cluster, see the settings, and save and restore backups.
    Administer,
    /// Change, pause, purge or delete a queue, or redrive its messages.
    ManageQueue,
}

impl Operation {
    /// One of these is needed.
    const fn rights(self) -> &'static [Right] {
        use Right::{Admin, Consume, Declare, Publish, Watch};
        match self {
            Self::Identify | Self::ShowQueues => &[Watch, Publish, Consume, Declare],
            Self::Monitor | Self::ShowNode => &[Watch],
            Self::ListDead | Self::ShowThrottles => &[Watch, Consume, Declare],
            Self::HoldBucket => &[Consume, Declare],
            Self::Publish => &[Publish],
            Self::Outcome => &[Publish, Consume],
            Self::Consume => &[Consume],
            // Programs declare their queues at each start. The right `declare` is needed if that would change anything.
            Self::Declare => &[Declare, Publish, Consume],
            Self::Manage | Self::ManageQueue => &[Declare],
            Self::Administer => &[Admin],
        }
    }

    /// Whether it shows or changes the messages of every tenant in its queue.
    pub(super) const fn spans_tenants(self) -> bool {
        matches!(self, Self::Monitor | Self::ListDead | Self::ManageQueue)
    }
}

pub(super) fn check_operation(grant: &Grant, operation: Operation) -> Result<(), Error> {
    let needed = operation.rights();
    if !needed.iter().any(|right| grant.has(*right)) {
        let names: Vec<_> = needed.iter().map(|right| right.name()).collect();
        let why = format!("this needs a token with the right {}", names.join(" or "));
        return Err(Error::forbidden(why));
    }
    if operation == Operation::ShowNode && !grant.covers_all() {
        let why = "this is about the whole broker, and needs a token without a prefix";
        return Err(Error::forbidden(why));
    }
    Ok(())
}

/// Stored sizes depend on how well a message compresses beside those of others. So only who may see the node's disks sees them.
pub(super) fn sees_stored_sizes(grant: &Grant) -> bool {
    check_operation(grant, Operation::ShowNode).is_ok()
}

/// For the name of a queue or a throttle. The answer is the same whether that exists or not.
pub(super) fn check_name(grant: &Grant, name: &str) -> Result<(), Error> {
    if grant.covers(name) {
        return Ok(());
    }
    let prefix = &grant.prefix;
    let hint = if prefix.contains('*') { "; in a prefix, * is not a wildcard" } else { "" };
    let why = format!("the token covers only names that begin with {prefix:?}, not {name:?}{hint}");
    Err(Error::forbidden(why))
}

pub(super) fn shared(what: &str) -> Error {
    Error::forbidden(format!(
        "{what} is shared with others; this needs a token that has the right consume or no tenant, and covers all of it"
    ))
}

/// Messages may go back to where they were published. To name another queue is to publish there.
pub(super) fn check_move(
    grant: &Grant,
    from: &QueueName,
    to: Option<&QueueName>,
) -> Result<(), Error> {
    let Some(to) = to.filter(|to| *to != from) else { return Ok(()) };
    check_name(grant, to.as_str())?;
    check_operation(grant, Operation::Publish)
}
