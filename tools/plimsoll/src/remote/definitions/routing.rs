//! The exchanges and bindings of a file of definitions.

use super::plan::{Change, Step};
use crate::output::failure::Failure;
use plimsoll_amqp::import::has_valid_match;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{self, Destination, Routing, built_in};
use plimsoll_client::Client;
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) async fn fetch(client: &Client, only_durable: bool) -> Result<Routing, Failure> {
    crate::remote::amqp::read(&client.routing(only_durable).await?)
}

pub(super) fn step(is_added: bool, change: routing::Change) -> Step {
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
/// `now` is what the broker keeps through a restart, and `all` has the rest too.
pub(super) fn plan(
    wanted: &Routing,
    (now, all): (&Routing, &Routing),
    [prunes_exchanges, prunes_bindings]: [bool; 2],
    stays: impl Fn(&str) -> bool,
) -> Result<Vec<Step>, String> {
    wanted.check().map_err(|why| format!("amqp: {why}"))?;
    let exists = |name: &QueueName| {
        wanted.exchanges.contains_key(name)
            || !prunes_exchanges && now.exchanges.contains_key(name)
            || built_in(name.as_str()).is_some()
    };
    let mut steps = Vec::new();
    for change in wanted.clone().additions() {
        let (is_same, why) = match &change {
            _ if change.queue().is_some_and(|name| !stays(name.as_str())) => {
                (None, Some("its queue is not in the file"))
            }
            _ if change
                .queue()
                .and_then(|name| all.queues.get(name))
                .is_some_and(|of| of.in_memory) =>
            {
                (
                    None,
                    Some(
                        "a client of AMQP has a queue of that name in memory, such as an exclusive one, which hides the stored queue",
                    ),
                )
            }
            routing::Change::Bind(of) if !has_valid_match(of) && !now.bindings.contains(of) => {
                (None, Some("x-match: expected all, any, all-with-x or any-with-x"))
            }
            routing::Change::Exchange(_, of) if !of.durable => (None, Some("it must be durable")),
            routing::Change::Exchange(name, of) => {
                let old = all.exchanges.get(name).cloned().or_else(|| built_in(name.as_str()));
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
        match why.or((is_same == Some(false))
            .then_some("it exists with other properties, which cannot be changed"))
        {
            Some(why) => return Err(format!("{}: {why}", step.name)),
            None => steps.extend(is_same.is_none().then_some(step)),
        }
    }
    let mut others = Routing { queues: Default::default(), ..now.clone() };
    others.exchanges.retain(|name, _| prunes_exchanges && !wanted.exchanges.contains_key(name));
    others.bindings.retain(|binding| prunes_bindings && !wanted.bindings.contains(binding));
    steps.extend(others.additions().map(|change| step(false, change)));
    Ok(steps)
}

/// The steps at the front that add routing, as one request: their number and its body.
pub(super) fn batch(steps: &[Step]) -> (usize, Value) {
    /// So many of the largest fit into a request.
    const BATCH_MAX: usize = 50;
    let parts = Vec::from_iter(steps.iter().take(BATCH_MAX).map_while(|step| match &step.change {
        Change::Routing(true, part) => Routing::deserialize(part).ok(),
        _ => None,
    }));
    (parts.len(), json!(Routing::from_iter(parts.into_iter().flat_map(Routing::additions))))
}
