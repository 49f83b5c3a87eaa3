//! Exchanges and bindings, and what a protocol needs to look after the queues that it has declared.

use super::{Caller, Error, Operation, Service, rights};
use crate::access::Secret;
use crate::api::{Letters, Seq};
use crate::broker::RoutingError;
use crate::name::QueueName;
use crate::rates::Charge;
use crate::routing::{Change, Destination, Host, Routing, Topology};
use crate::share::Who;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Why a change of exchanges or bindings was not made.
#[derive(Debug)]
pub enum RoutingRefusal {
    /// A binding names an exchange that does not exist.
    NoExchange(QueueName),
    /// Anything else.
    Other(Error),
}

impl From<Error> for RoutingRefusal {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl Service {
    /// A caller with all rights and no rate, for what a protocol does by itself, such as deleting a queue that has expired.
    #[must_use]
    pub fn own_caller(self: &Arc<Self>) -> Caller {
        let caller = Caller::new(self, self.keyring.own(), Ipv4Addr::LOCALHOST.into());
        Caller { is_own: true, ..caller.without_suggestions().of_any_size() }
    }

    /// Looks at exchanges and bindings. Changes wait meanwhile.
    pub fn topology<T>(&self, look: impl FnOnce(&Topology) -> T) -> T {
        look(&self.broker.topology())
    }

    /// It grows when exchanges, bindings or flags may have changed.
    #[must_use]
    pub fn topology_revision(&self) -> u64 {
        self.broker.topology_revision()
    }

    /// Forgets a queue in memory, with its bindings. In a cluster it has a host, and is forgotten a moment later.
    pub fn forget_queue(&self, name: &QueueName, host: Option<Host>) {
        self.broker.forget_queue(name, host);
    }

    /// Moves a queue's dead letters from this message on, until none is left or the rest has to wait.
    pub async fn move_letters(&self, name: &QueueName, from: Seq) -> Letters {
        self.broker.move_letters(name, from).await
    }

    /// Charges an [account](Caller::account_name) for a message that the broker is about to publish. None without rates.
    pub fn charge(&self, account: &Arc<str>, bytes: u64) -> Result<Option<Charge>, Error> {
        let who =
            || Some(self.keyring.tenancy.current(Who { account: Arc::clone(account), tier: None }));
        Ok(self.broker.limiter().charge(who, bytes)?)
    }

    /// Whether the broker has a queue of this name. Reads memory only.
    #[must_use]
    pub fn has_queue(&self, name: &QueueName) -> bool {
        self.broker.totals_of(name).is_ok()
    }

    /// A name that nobody can guess.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub fn random_name(&self, prefix: &str) -> Result<String, Error> {
        Ok(Secret::random(prefix)?.reveal().to_owned())
    }
}

impl Caller {
    /// Changes exchanges or bindings. Repeating what exists needs no right `declare`.
    ///
    /// # Errors
    /// The token does not cover a name, an end of a binding is missing, there are too many, or of storage.
    pub async fn change_routing(&self, change: Change) -> Result<(), RoutingRefusal> {
        let (first, second) = match &change {
            Change::Exchange(name, exchange) => (name, exchange.alternate.as_ref()),
            Change::DeleteExchange(name)
            | Change::Queue(name, _)
            | Change::DeleteQueue(name, _) => (name, None),
            Change::Bind(binding) | Change::Unbind(binding) => {
                let (Destination::Queue(to) | Destination::Exchange(to)) = &binding.destination;
                (&binding.source, Some(to))
            }
        };
        // What was just declared or bound must not be deleted next.
        if self.broker().topology().exchange(first).is_some_and(|of| of.auto_delete) {
            self.broker().finish_deletions().await;
        }
        let is_repeat = self.broker().topology().has(&change);
        self.check(if is_repeat { Operation::Declare } else { Operation::Manage }, Some(first))?;
        second.iter().try_for_each(|name| rights::check_name(self.grant(), name.as_str()))?;
        if is_repeat {
            return Ok(());
        }
        let prefix = self.principal.counted_prefix().map(str::to_owned);
        self.broker().change_routing(change, prefix).await.map_err(|error| match error {
            RoutingError::NoExchange(name) => RoutingRefusal::NoExchange(name),
            RoutingError::Other(fault) => self.present((*fault).into()).into(),
        })?;
        self.let_peers_catch_up().await;
        Ok(())
    }

    /// The exchanges and bindings that the token covers.
    ///
    /// # Errors
    /// As [`Caller::check`].
    pub fn routing(&self, only_durable: bool) -> Result<Routing, Error> {
        self.check(Operation::ShowThrottles, None)?;
        let (topology, prefix) = (self.broker().topology(), &self.grant().prefix);
        let is_wanted = |of: &Change| of.is_within(prefix);
        Ok(match only_durable {
            true => topology.durable_changes().filter(is_wanted).collect(),
            false => topology.changes().filter(is_wanted).collect(),
        })
    }

    /// Adds what is missing. Only for an administrator, because flags can send dead letters anywhere.
    ///
    /// # Errors
    /// As [`Caller::change_routing`]. What came before stays.
    pub async fn add_routing(&self, routing: Routing) -> Result<(), Error> {
        routing.check()?;
        let has_queues = !routing.queues.is_empty();
        let added = self.change_all(Vec::from_iter(routing.additions())).await;
        // A queue must not expire while it is restored.
        if let Some(amqp) = self.service.amqp().filter(|_| has_queues)
            && self.broker().unrestored().await?.is_empty()
        {
            amqp.adopt_queues();
        }
        added
    }

    /// Removes bindings and exchanges.
    ///
    /// # Errors
    /// As [`Caller::add_routing`].
    pub async fn remove_routing(&self, routing: Routing) -> Result<(), Error> {
        if !routing.queues.is_empty() {
            return Err(Error::invalid(
                "the flags of a queue can be removed only by deleting the queue",
            ));
        }
        let exchanges = routing.exchanges.into_keys().map(Change::DeleteExchange);
        let all = Vec::from_iter(routing.bindings.into_iter().map(Change::Unbind).chain(exchanges));
        self.change_all(all).await
    }

    async fn change_all(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.check(Operation::Administer, None)?;
        self.service.catch_up().await?;
        for change in changes {
            self.change_routing(change).await.map_err(|refusal| match refusal {
                RoutingRefusal::NoExchange(name) => {
                    Error::invalid(format!("there is no exchange {:?}", name.as_str()))
                }
                RoutingRefusal::Other(error) => error,
            })?;
        }
        Ok(())
    }

    /// Deletes dead messages of which other queues have copies now. That is no event for the audit log.
    ///
    /// # Errors
    /// As [`Caller::purge`].
    pub async fn remove_moved(&self, queue: &QueueName, ids: Vec<Seq>) -> Result<(), Error> {
        self.check(Operation::Manage, Some(queue))?;
        self.broker().remove_dead(queue, ids).await.map_err(|fault| self.present(fault.into()))
    }
}
