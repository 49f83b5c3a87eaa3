//! Exchanges, queues and bindings: declared and deleted.

use super::{Channel, RETRY_MAX};
use crate::arguments::{Asked, LETTER_PAYER, LETTER_PREFIX, QUEUE_TYPE, STREAM, arguments};
use crate::exception::{
    ACCESS_REFUSED, Exception, LOCKED, NOT_FOUND, NOT_IMPLEMENTED, PRECONDITION, is_no_queue,
    no_exchange,
};
use crate::link::{Link, Shared};
use crate::marks::Mark;
use crate::nodes::Question;
use crate::queues::{REPLY_TO, Site};
use crate::wire::{Bind, DeclareExchange, DeclareQueue, Field, Value};
use plimsoll_broker_core::api::{FaultKind, Ignored, Letters, Overflow};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{
    Binding, Change, Destination, Exchange, Kind, QueueFlags, built_in,
};
use plimsoll_broker_core::service::{Dropped, ErrorKind, Operation, Purge};
use tokio::time::Instant;

/// So often a declaration is repeated whose queue is deleted under it.
const DECLARE_AGAIN: usize = 5;

fn reserved(name: &str) -> Exception {
    ACCESS_REFUSED.because(format_args!(
        "{name:?} belongs to the broker, as do the empty name and all that begin with \"amq.\""
    ))
}

/// The kind of an exchange, and whether it delays.
fn kind(declare: &DeclareExchange) -> Result<(Kind, bool), Exception> {
    let is_delayed = declare.kind == "x-delayed-message";
    let inner = declare.arguments.get("x-delayed-type").and_then(Field::as_text);
    let name = if is_delayed { inner.unwrap_or_default() } else { &declare.kind };
    let kind = serde_json::from_value(name.into()).map_err(|_| match is_delayed {
        true => PRECONDITION.because("x-delayed-type: expected direct, fanout, topic or headers"),
        false => PRECONDITION.because(format_args!(
            "there is no exchange type {name:?}; expected direct, fanout, topic, headers or x-delayed-message"
        )),
    });
    Ok((kind?, is_delayed))
}

/// A queue that was made over HTTP is declared over AMQP for the first time. No argument may stay without effect.
async fn adopt(link: &Link, name: &QueueName, asked: Asked<'_>) -> Result<(), Exception> {
    let report = link.queues.own.show(name).await?;
    let settings = report.view.settings;
    asked.check_settings(&settings, name.as_str())?;
    if asked.dead_letters().is_some()
        || asked.has_single_consumer()
        || asked.highest_priority().is_some()
        || asked.expires().or(asked.consumer_timeout()).is_some()
    {
        link.caller.check(Operation::Manage, Some(name))?;
    }
    // To divert its messages is to publish them elsewhere.
    if asked.dead_letters().is_some() {
        link.caller.check(Operation::Publish, Some(name))?;
    }
    if asked.dead_letters().is_some() && !settings.dead_letter_expired {
        // Nothing expires in a subscription, so it lacks that setting.
        let patch =
            serde_json::json!({ "dead_letter_expired": settings.is_queue(), "max_dead": 0 });
        link.caller.change(name, patch, None).await?;
    }
    let drops = settings.overflow == Overflow::DropOldest && !settings.dead_letter_dropped;
    if asked.dead_letters().is_some() && drops {
        link.caller.change(name, serde_json::json!({ "dead_letter_dropped": true }), None).await?;
    }
    Ok(())
}

fn check_type(link: &Link, name: &QueueName, asked: Asked<'_>) -> Result<(), Exception> {
    let is_stream = link.queues.is_stream(name);
    if is_stream == asked.is_stream() || !link.queues.service.has_queue(name) {
        return Ok(());
    }
    let (name, is) = (name.as_str(), if is_stream { "is" } else { "is not" });
    Err(PRECONDITION.because(format_args!(
        "inequivalent arg '{QUEUE_TYPE}' for queue {name:?}: it {is} a stream"
    )))
}

impl Channel {
    /// RabbitMQ closes the connection for these too.
    pub(super) fn refuse_stream(&self, name: &QueueName, what: &str) -> Result<(), Exception> {
        if !self.link.queues.is_stream(name) {
            return Ok(());
        }
        Err(NOT_IMPLEMENTED.because(format_args!(
            "queue {:?} is a stream, which does not support {what}",
            name.as_str()
        )))
    }

    fn exchange(&self, name: &QueueName) -> Option<Exchange> {
        self.link.queues.service.topology(|topology| topology.exchange(name))
    }

    pub(super) async fn declare_exchange(
        &mut self,
        declare: DeclareExchange,
    ) -> Result<(), Exception> {
        let link = &self.link;
        if declare.name.is_empty() {
            return if declare.passive { Ok(()) } else { Err(reserved("")) };
        }
        let name = link.name(&declare.name)?;
        link.caller.check(Operation::Declare, Some(&name))?;
        if declare.passive {
            return self.exchange(&name).map(drop).ok_or_else(|| no_exchange(&declare.name));
        } else if declare.name.starts_with("amq.") && built_in(&declare.name).is_none() {
            return Err(reserved(&declare.name));
        }
        let (kind, delayed) = kind(&declare)?;
        let alternate = match declare
            .arguments
            .get("alternate-exchange")
            .filter(|of| !of.json().is_null())
            .map(Field::as_text)
        {
            Some(None | Some("")) => return Err(PRECONDITION.because(
                "alternate-exchange: expected the name of an exchange other than the default one",
            )),
            name => name.flatten().map(|name| link.name(name)).transpose()?,
        };
        let DeclareExchange { durable, auto_delete, internal, .. } = declare;
        let asked = Exchange { kind, durable, auto_delete, internal, delayed, alternate };
        link.caller.change_routing(Change::Exchange(name.clone(), asked.clone())).await?;
        let Some(is) = self.exchange(&name) else { return Ok(()) };
        let differences = [
            ("type", (is.kind, is.delayed) != (kind, delayed)),
            ("durable", is.durable != durable),
            ("auto_delete", is.auto_delete != auto_delete),
            ("internal", is.internal != internal),
            // One that the client does not name may come from an imported policy.
            ("alternate-exchange", asked.alternate.is_some() && is.alternate != asked.alternate),
        ];
        differences.into_iter().find(|(_, differs)| *differs).map_or(Ok(()), |(what, _)| {
            let is = serde_json::to_string(&is).unwrap_or_default();
            Err(PRECONDITION.because(format_args!(
                "inequivalent arg '{what}' for exchange {:?}: it is {is}",
                declare.name
            )))
        })
    }

    pub(super) async fn delete_exchange(
        &mut self,
        short: &str,
        if_unused: bool,
    ) -> Result<(), Exception> {
        if short.is_empty() || short.starts_with("amq.") {
            return Err(reserved(short));
        }
        let (link, name) = (&self.link, self.link.name(short)?);
        link.caller.check(Operation::Manage, Some(&name))?;
        if if_unused && link.queues.service.topology(|topology| topology.is_used(&name)) {
            return Err(PRECONDITION.because(format_args!("exchange {short:?} has bindings")));
        }
        Ok(link.caller.change_routing(Change::DeleteExchange(name)).await?)
    }

    pub(super) async fn bind(&mut self, bind: Bind) -> Result<(), Exception> {
        let Bind { is_bound, to_exchange, destination, source, mut key, arguments: table } = bind;
        if source.is_empty() || to_exchange && destination.is_empty() {
            return Err(reserved(""));
        }
        let destination = if to_exchange {
            Destination::Exchange(self.link.name(&destination)?)
        } else {
            if destination.is_empty() && key.is_empty() {
                key.clone_from(&self.last_queue);
            }
            let name = self.queue_name(&destination)?;
            self.link.caller.check(Operation::Declare, Some(&name))?;
            // A queue that has ended with its node must not get the binding.
            self.link.shared.lifetimes.exists(&name, false).await?;
            Destination::Queue(name)
        };
        let modes = ["all", "any", "all-with-x", "any-with-x"].map(Some);
        if table.get("x-match").is_some_and(|mode| !modes.contains(&mode.as_text())) {
            return Err(
                PRECONDITION.because("x-match: expected all, any, all-with-x or any-with-x")
            );
        }
        let binding = Binding {
            source: self.link.name(&source)?,
            destination,
            key,
            arguments: arguments(&table)?,
        };
        if let Destination::Queue(name) = &binding.destination
            && let Err(locked) = self.link.check_owner(name)
        {
            // As in RabbitMQ, what is missing counts before who owns the queue.
            return match is_bound {
                true if self.exchange(&binding.source).is_none() => Err(no_exchange(&source)),
                false if !self.link.queues.own.routing(false)?.bindings.contains(&binding) => {
                    Ok(())
                }
                _ => Err(locked),
            };
        }
        let change = if is_bound { Change::Bind(binding) } else { Change::Unbind(binding) };
        Ok(self.link.caller.change_routing(change).await?)
    }

    /// An empty name stands for the queue that was declared last.
    pub(super) fn queue_name(&self, name: &str) -> Result<QueueName, Exception> {
        match if name.is_empty() { &self.last_queue } else { name } {
            "" => {
                Err(NOT_FOUND.because("no queue is named, and none was declared on this channel"))
            }
            name => Ok(self.link.name(name)?),
        }
    }

    /// How many messages are ready. AMQP has no number for "unknown", so a queue that cannot be read is an error.
    pub(super) async fn ready(&mut self, name: &QueueName) -> Result<u64, Exception> {
        if let Some(ready) = self.link.queues.ready_in_memory(name).await? {
            return Ok(ready);
        }
        let summary = self.link.caller.show(name).await?.view.summary;
        let ready = summary.topic.map_or(summary.counts.ready, |topic| topic.messages);
        summary.trouble.map_or(Ok(ready), |why| {
            Err(PRECONDITION
                .because(format_args!("queue {:?} is unavailable: {why}", name.as_str())))
        })
    }

    pub(super) fn create_memory(
        &self,
        name: &QueueName,
        flags: &QueueFlags,
    ) -> Result<(), Exception> {
        let owner = flags.exclusive.then_some(self.link.number);
        if !self.link.queues.create_memory(name, Asked(flags), owner, &self.link.tenant) {
            return Err(PRECONDITION.because(
                "a broker has at most 100000 queues in memory, and each tenant gets only a share of that limit",
            ));
        }
        self.link.owned.lock().extend(owner.map(|_| name.clone()));
        Ok(())
    }

    /// Once an exclusive queue is gone, another connection may take its name.
    pub(super) fn disown(&self, name: &QueueName) {
        if !self.link.owns(name) {
            self.link.owned.lock().remove(name);
        }
    }

    /// Returns the queue's name, its ready messages and its consumers.
    pub(super) async fn declare_queue(
        &mut self,
        declare: DeclareQueue,
    ) -> Result<(String, u64, u64), Exception> {
        let queues = std::sync::Arc::clone(&self.link.queues);
        let short = match &*declare.name {
            // Clients ask so whether there are direct replies.
            REPLY_TO => return Ok((declare.name, 0, 1)),
            "" if declare.passive => self.last_queue.clone(),
            "" => queues.service.random_name("amq.gen-")?,
            name => name.to_owned(),
        };
        let name = self.queue_name(&short)?;
        self.link.caller.check(Operation::Declare, Some(&name))?;
        if short.starts_with(REPLY_TO) && queues.ready_in_memory(&name).await?.is_some() {
            return Ok((short, 0, 1));
        }
        let mut counts = self.try_declare(&name, &declare).await;
        for _ in 0..DECLARE_AGAIN {
            if !declare.passive && counts.as_ref().is_err_and(|why| why.code == NOT_FOUND) {
                queues.service.catch_up().await?;
                counts = self.try_declare(&name, &declare).await;
            }
        }
        let (ready, consumers) = counts?;
        self.last_queue.clone_from(&short);
        Ok((short, ready, consumers))
    }

    /// Fails with 404 if the queue was deleted meanwhile.
    async fn try_declare(
        &mut self,
        name: &QueueName,
        declare: &DeclareQueue,
    ) -> Result<(u64, u64), Exception> {
        let shared = std::sync::Arc::clone(&self.link.shared);
        let Shared { queues, lifetimes, .. } = &*shared;
        let _awaited = queues.marks.set(name, Mark::Awaited);
        lifetimes.finish_closing(name).await;
        match declare.passive {
            true => self.link.check_exists(name).await?,
            false => self.create_queue(name, declare).await?,
        }
        let consumers = lifetimes.keep(name, declare.passive).await.consumers;
        let ready = self.ready(name).await?;
        // Its time begins with the reply.
        lifetimes.touch(name);
        Ok((ready, consumers))
    }

    /// Creates a queue, or compares it with its first declaration.
    async fn create_queue(
        &mut self,
        name: &QueueName,
        declare: &DeclareQueue,
    ) -> Result<(), Exception> {
        let (link, queues) = (&self.link, &self.link.queues);
        let mut flags = QueueFlags {
            durable: declare.durable,
            auto_delete: declare.auto_delete,
            exclusive: declare.exclusive,
            in_memory: false,
            host: None,
            prefix: link.terms.prefix.clone(),
            arguments: arguments(&declare.arguments)?,
        };
        if queues.is_stream(name) {
            let kind = flags.arguments.0.entry(QUEUE_TYPE.to_owned()).or_default();
            if kind.is_null() {
                *kind = STREAM.into();
            }
        }
        Asked(&flags).check()?;
        if declare.name.is_empty() && Asked(&flags).is_stream() {
            return Err(PRECONDITION.because("a stream needs a name"));
        }
        queues.check_priorities().await;
        let config = Asked(&flags).config();
        flags.in_memory = Asked(&flags).fits_in_memory();
        // Dead letters are published without this token, so it must cover where they go.
        if let Some((exchange, key)) = Asked(&flags).dead_letters() {
            let first = if exchange.is_empty() { key.unwrap_or_default() } else { exchange };
            let covered = format!("{}{}", flags.prefix, if first.is_empty() { "#" } else { first });
            if first.is_empty() && !covered.starts_with(&link.caller.grant().prefix) {
                return Err(ACCESS_REFUSED.because(
                    "dead letters need an x-dead-letter-routing-key within the token's prefix",
                ));
            }
            link.caller.check(Operation::Declare, Some(&QueueName::new(&covered)?))?;
            let mut table = declare.arguments.clone();
            if !link.caller.grant().prefix.is_empty() {
                table.set(LETTER_PREFIX, Value::text(&link.caller.grant().prefix));
            }
            if let Some(account) = link.caller.account_name()
                && link.caller.check(Operation::Administer, None).is_err()
            {
                table.set(LETTER_PAYER, Value::text(account));
            }
            flags.arguments = arguments(&table)?;
        }
        if flags.exclusive && link.caller.check(Operation::Manage, Some(name)).is_ok() {
            link.inherit(name);
        }
        let has_existed = link.shared.lifetimes.exists(name, true).await?;
        if !has_existed {
            if declare.name.starts_with("amq.") {
                return Err(reserved(&declare.name));
            }
            link.caller.check(Operation::Manage, Some(name))?;
            if flags.exclusive && !flags.in_memory {
                queues.claim(name, link.number);
                link.owned.lock().insert(name.clone());
            }
            if flags.in_memory {
                self.create_memory(name, &flags)?;
            } else if let Err(error) = link.caller.declare(name, config, Vec::new(), None).await
                && error.kind != ErrorKind::Fault(FaultKind::OtherSettings)
            {
                return Err(error.into());
            }
        }
        // Also for a new one, because another declaration may have come first.
        check_type(link, name, Asked(&flags))?;
        if has_existed && queues.flags(name).is_none() && matches!(queues.site(name), Site::Stored)
        {
            adopt(link, name, Asked(&flags)).await?;
        }
        let check_owner = || {
            link.check_owner(name)?;
            let is = if declare.exclusive { "is not" } else { "is" };
            let locked =
                || LOCKED.because(format_args!("queue {:?} {is} exclusive", name.as_str()));
            (link.owns(name) == declare.exclusive).then_some(()).ok_or_else(locked)
        };
        check_owner()?;
        (flags.in_memory, flags.host) =
            (queues.memory(name).is_some(), queues.usage_here(name).host);
        // A queue that was made over HTTP takes the flags of the first declaration that may change it.
        if link.caller.check(Operation::Manage, Some(name)).is_ok() {
            let recorded =
                link.caller.change_routing(Change::Queue(name.clone(), flags.clone())).await;
            if recorded.is_ok() || flags.in_memory {
                queues.note_recorded(name);
            }
            recorded?;
            check_owner()?;
        }
        queues
            .flags(name)
            .map_or(Ok(()), |first| Asked(&flags).check_same(Asked(&first), name.as_str()))
    }

    pub(super) async fn purge(&mut self, queue: &str) -> Result<u64, Exception> {
        let name = self.queue_name(queue)?;
        self.link.caller.check(Operation::ManageQueue, Some(&name))?;
        self.link.check_exists(&name).await?;
        self.refuse_stream(&name, "queue.purge")?;
        match self.link.queues.site(&name) {
            Site::Here(memory) => Ok(memory.purge(Dropped::Purged)),
            Site::There(node) => {
                Ok(self.link.queues.nodes.ask(node, &name, Question::Purge).await?.unwrap_or(0))
            }
            Site::Stored => Ok(self.link.caller.purge(&name, Purge::Waiting).await?.purged),
        }
    }

    /// Says how many messages were ready. A queue that does not exist is no error.
    pub(super) async fn delete_queue(
        &mut self,
        queue: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<u64, Exception> {
        let (name, link) = (self.queue_name(queue)?, std::sync::Arc::clone(&self.link));
        link.caller.check(Operation::ManageQueue, Some(&name))?;
        if !link.exists(&name).await? {
            return Ok(0);
        }
        link.inherit(&name);
        link.check_owner(&name)?;
        if if_unused && link.queues.usage(&name).await.consumers > 0 {
            return Err(
                PRECONDITION.because(format_args!("queue {:?} has consumers", name.as_str()))
            );
        } else if if_empty && !link.queues.close_if_empty(&name).await? {
            return Err(
                PRECONDITION.because(format_args!("queue {:?} is not empty", name.as_str()))
            );
        } else if let Some(count) = link.queues.delete_memory(&name) {
            self.disown(&name);
            return Ok(count);
        } else if let Site::There(node) = link.queues.site(&name) {
            return Ok(link.queues.nodes.ask(node, &name, Question::Delete).await?.unwrap_or(0));
        }
        // Letters that a queue refuses do not hold it up, because a deletion must work on a full disk.
        let until = Instant::now() + RETRY_MAX;
        while link.shared.dead_letters.pass_on(&name).await == Letters::Moving
            && Instant::now() < until
        {}
        // Dead messages count while they wait for their exchange.
        let ignored = if link.queues.has_letters(&name) {
            Ignored::InFlight
        } else {
            Ignored::InFlightAndDead
        };
        let deleted = match if_empty {
            true => link.caller.delete_if_empty(&name, None, ignored).await,
            false => link.caller.delete(&name, None).await,
        };
        if deleted.as_ref().err().is_none_or(is_no_queue) {
            link.queues.forget(&name);
            self.disown(&name);
        }
        match deleted {
            Ok((deleted, _)) => Ok(deleted.messages.ready),
            Err(error) if is_no_queue(&error) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }
}
