//! The exchanges and bindings of a file of definitions.

use super::plan::{Change, Step};
use crate::output::failure::Failure;
use plimsoll_broker::name::QueueName;
use plimsoll_broker::routing::{self, Destination, Routing, built_in};
use plimsoll_client::Client;
use serde_json::json;

/// What the broker keeps through a restart.
pub(super) async fn fetch(client: &Client) -> Result<Routing, Failure> {
    match client.routing(true).await {
        // An earlier version.
        Err(error) if error.code() == Some("NOT_FOUND") => Ok(Routing::default()),
        answer => crate::remote::amqp::read(&answer?),
    }
}

fn step(is_added: bool, change: routing::Change) -> Step {
    let name = match &change {
        routing::Change::Exchange(name, _) => format!("exchange {:?}", name.as_str()),
        routing::Change::Queue(name, _) => format!("flags of queue {:?}", name.as_str()),
        routing::Change::Bind(of) => {
            let (Destination::Queue(to) | Destination::Exchange(to)) = &of.destination;
            format!("binding {} from {:?} to {:?}", of.rule(), of.source.as_str(), to.as_str())
        }
        _ => String::new(),
    };
    let change = Change::Routing(is_added, json!(Routing::from_iter([change])));
    Step { change, name, differs: Vec::new() }
}

/// Additions come first, so that no message lacks a route in between. `stays` says whether a queue exists after the file is applied.
pub(super) fn plan(
    wanted: &Routing,
    now: &Routing,
    prune: bool,
    stays: impl Fn(&str) -> bool,
) -> Result<Vec<Step>, String> {
    wanted.check().map_err(|why| format!("amqp: {why}"))?;
    let exists = |name: &QueueName| {
        wanted.exchanges.contains_key(name)
            || !prune && now.exchanges.contains_key(name)
            || built_in(name.as_str()).is_some()
    };
    let mut steps = Vec::new();
    for change in wanted.clone().additions() {
        let (is_same, why) = match &change {
            _ if change.queue().is_some_and(|name| !stays(name.as_str())) => {
                (None, Some("its queue is not in the file"))
            }
            routing::Change::Exchange(_, of) if !of.durable => (None, Some("it must be durable")),
            routing::Change::Exchange(name, of) => {
                let old = now.exchanges.get(name).cloned().or_else(|| built_in(name.as_str()));
                (old.map(|old| old == *of), None)
            }
            routing::Change::Queue(name, of) => (now.queues.get(name).map(|old| old == of), None),
            routing::Change::Bind(of) => {
                let to =
                    if let Destination::Exchange(to) = &of.destination { to } else { &of.source };
                let is_whole = exists(&of.source) && exists(to);
                let why = (!is_whole).then_some("its exchange is not in the file");
                (now.bindings.contains(of).then_some(true), why)
            }
            _ => continue,
        };
        let step = step(true, change);
        match why.or((is_same == Some(false)).then_some("that cannot be changed")) {
            Some(why) => return Err(format!("{}: {why}", step.name)),
            None => steps.extend(is_same.is_none().then_some(step)),
        }
    }
    if prune {
        let mut others = Routing { queues: Default::default(), ..now.clone() };
        others.exchanges.retain(|name, _| !wanted.exchanges.contains_key(name));
        others.bindings.retain(|binding| !wanted.bindings.contains(binding));
        steps.extend(others.additions().map(|change| step(false, change)));
    }
    Ok(steps)
}
