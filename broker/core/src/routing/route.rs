//! Follows a message through exchanges.

use super::{Arguments, Binding, Destination, Keys, Kind, Topology};
use crate::name::QueueName;
use crate::tree::CollectTree;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// What a message is routed by.
pub struct Route<'a> {
    /// Its routing key, and any further ones.
    pub keys: &'a [String],
    /// Looks up one of its headers.
    pub header: &'a dyn Fn(&str) -> Option<Value>,
}

impl std::fmt::Debug for Route<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.keys.fmt(f)
    }
}

/// The patterns that match a key. The sorted patterns are walked as a tree of words, so those that begin otherwise cost nothing.
fn topics<'a>(patterns: &'a Keys, key: &str) -> Vec<&'a BTreeSet<Binding>> {
    let words = if key.is_empty() { Vec::new() } else { Vec::from_iter(key.split('.')) };
    let mut found = Vec::from_iter(patterns.get("").filter(|_| words.is_empty()));
    // The start of a pattern with its dot, and how many words that stands for.
    let (mut open, mut seen) = (vec![(String::new(), 0)], BTreeSet::new());
    while let Some((start, at)) = open.pop() {
        let one = words.get(at).into_iter().flat_map(|word| [*word, "*"]);
        let steps = one.map(|word| (word, at + 1..=at + 1)).chain([("#", at..=words.len())]);
        for (word, ends) in steps {
            let mut pattern = format!("{start}{word}");
            if ends.contains(&words.len()) {
                found.extend(patterns.get(&pattern));
            }
            pattern.push('.');
            let mut from = patterns.range::<str, _>((Bound::Included(&*pattern), Bound::Unbounded));
            if from.next().is_some_and(|(next, _)| next.starts_with(&pattern)) {
                let states = ends.map(|end| (pattern.clone(), end));
                open.extend(states.filter(|state| seen.insert(state.clone())));
            }
        }
    }
    found
}

/// An argument without a value only asks that the header is there.
fn headers_match(Arguments(arguments): &Arguments, route: &Route<'_>) -> bool {
    let mode = arguments.get("x-match").and_then(Value::as_str).unwrap_or("all");
    let counts =
        |name: &str| name != "x-match" && (mode.ends_with("-with-x") || !name.starts_with("x-"));
    let mut asked = arguments.iter().filter(|(name, _)| counts(name));
    let holds = |(name, wanted): (&String, &Value)| {
        (route.header)(name).is_some_and(|value| wanted.is_null() || value == *wanted)
    };
    if mode.starts_with("any") { asked.any(holds) } else { asked.all(holds) }
}

impl Topology {
    /// The queues that get a message which is published to this exchange. Each gets one copy, even through a cycle.
    #[must_use]
    pub fn route(&self, exchange: &QueueName, route: &Route<'_>) -> BTreeSet<QueueName> {
        self.route_with_delays(exchange, route).into_keys().collect_tree()
    }

    /// The same, and for each queue whether all ways to it lead through a delayed exchange.
    #[must_use]
    pub fn route_with_delays(
        &self,
        exchange: &QueueName,
        route: &Route<'_>,
    ) -> BTreeMap<QueueName, bool> {
        let (mut queues, mut seen, mut open) =
            (BTreeMap::new(), BTreeSet::new(), vec![(exchange.clone(), false)]);
        let none = Keys::new();
        while let Some((name, is_delayed)) = open.pop() {
            let Some(exchange) =
                self.exchange(&name).filter(|_| seen.insert((name.clone(), is_delayed)))
            else {
                continue;
            };
            let is_delayed = is_delayed || exchange.delayed;
            let keys = self.by_source.get(&name).unwrap_or(&none);
            let sets: Vec<_> = match exchange.kind {
                Kind::Direct => route.keys.iter().filter_map(|key| keys.get(key)).collect(),
                Kind::Topic => route.keys.iter().flat_map(|key| topics(keys, key)).collect(),
                Kind::Fanout | Kind::Headers => keys.values().collect(),
            };
            let takes = |of: &&Binding| {
                exchange.kind != Kind::Headers || headers_match(&of.arguments, route)
            };
            let mut bindings = sets.into_iter().flatten().filter(takes).peekable();
            if bindings.peek().is_none() {
                open.extend(exchange.alternate.clone().map(|next| (next, is_delayed)));
            }
            for binding in bindings {
                match &binding.destination {
                    Destination::Queue(queue) => {
                        *queues.entry(queue.clone()).or_insert(true) &= is_delayed
                    }
                    Destination::Exchange(next) => open.push((next.clone(), is_delayed)),
                }
            }
        }
        queues
    }
}
