//! Which policy RabbitMQ gives a queue or an exchange, and what holds where an argument says something else.

use super::export::{Fields, Policy};
use super::{Report, named};
use crate::arguments::NOT_FOR_STREAMS;
use fancy_regex::Regex;
use serde_json::Value;
use std::collections::BTreeMap;

/// With `x-` before them, these keys are arguments of a queue. The lowest number holds.
const LIMITS: [&str; 6] = [
    "message-ttl",
    "expires",
    "max-length",
    "max-length-bytes",
    "delivery-limit",
    "consumer-timeout",
];
/// So are these, but an argument holds over a policy.
const CHOICES: [&str; 4] =
    ["max-age", "overflow", "dead-letter-exchange", "dead-letter-routing-key"];
pub(super) const ALTERNATE: &str = "alternate-exchange";

/// RabbitMQ passes over a whole policy that has a key of another type of queue.
fn only_for(key: &str) -> Option<&'static str> {
    match key {
        "max-priority"
        | "queue-mode"
        | "queue-master-locator"
        | "ha-mode"
        | "ha-params"
        | "ha-sync-mode"
        | "ha-promote-on-shutdown"
        | "ha-promote-on-failure" => Some("classic_queues"),
        "delivery-limit"
        | "dead-letter-strategy"
        | "max-in-memory-length"
        | "max-in-memory-bytes"
        | "target-group-size" => Some("quorum_queues"),
        "max-age" | "stream-max-segment-size-bytes" | "initial-cluster-size" => Some("streams"),
        _ => None,
    }
}

fn suits(key: &str, kind: &str) -> bool {
    only_for(key).is_none_or(|only| only == kind)
        && !(kind == "streams" && NOT_FOR_STREAMS.contains(&&*format!("x-{key}")))
}

fn is_argument(key: &str) -> bool {
    LIMITS.contains(&key) || CHOICES.contains(&key)
}

fn is_about_storage(key: &str) -> bool {
    ["ha-", "queue-", "stream-", "max-in-memory-"].iter().any(|begin| key.starts_with(begin))
        || ["target-group-size", "initial-cluster-size", "dead-letter-strategy"].contains(&key)
}

/// Of two values for a key. A negative limit is none.
fn winner<'a>(key: &str, preferred: &'a Value, other: &'a Value) -> &'a Value {
    let limit = |of: &Value| of.as_u64().unwrap_or(u64::MAX);
    if LIMITS.contains(&key) && limit(other) < limit(preferred) { other } else { preferred }
}

/// The arguments that a definition adds to a queue's own, or replaces.
pub(super) fn arguments(definition: &Fields, own: &Fields, kind: &str) -> Fields {
    let is_quorum = kind == "quorum_queues";
    let has_letters = definition.contains_key("dead-letter-exchange")
        || own.contains_key("x-dead-letter-exchange");
    let argument = |(key, value): (&String, &Value)| {
        let name = format!("x-{key}");
        let value = match (&**key, own.get(&name)) {
            ("dead-letter-routing-key", _) if !has_letters => return None,
            ("overflow", _) if is_quorum && value == "reject-publish-dlx" => "drop-head".into(),
            ("overflow", _) if is_quorum => value.clone(),
            ("max-age" | "max-length-bytes", _) if kind == "streams" => value.clone(),
            (_, own) => winner(key, own.unwrap_or(value), value).clone(),
        };
        (is_argument(key) && own.get(&name) != Some(&value)).then_some((name, value))
    };
    definition.iter().filter_map(argument).collect()
}

struct Entry {
    policy: Policy,
    is_operators: bool,
    what: String,
    pattern: Regex,
    is_used: bool,
}

impl Entry {
    fn matches(&self, name: &str, kind: &str, report: &mut Report) -> bool {
        let to = self.policy.apply_to.as_deref().unwrap_or("all");
        let mut keys = self.policy.definition.keys();
        let applies = match kind {
            "exchanges" => ["all", kind].contains(&to),
            _ => ["all", "queues", kind].contains(&to) && keys.all(|key| suits(key, kind)),
        };
        applies
            && self.pattern.is_match(name).unwrap_or_else(|why| {
                report.lose(&self.what, format!("its pattern fails on {name:?}: {why}"));
                false
            })
    }
}

/// By virtual host, the highest priority first.
#[derive(Default)]
pub(super) struct Policies<'a>(BTreeMap<&'a str, Vec<Entry>>);

impl<'a> Policies<'a> {
    pub(super) fn add(
        &mut self,
        vhost: &'a str,
        policy: Policy,
        is_operators: bool,
        report: &mut Report,
    ) {
        let what =
            named(if is_operators { "operator policy" } else { "policy" }, &policy.name, vhost);
        match Regex::new(&policy.pattern) {
            Ok(pattern) => {
                let all = self.0.entry(vhost).or_default();
                let place = all.partition_point(|of| of.policy.priority >= policy.priority);
                all.insert(place, Entry { policy, is_operators, what, pattern, is_used: false });
            }
            Err(why) => report.lose(&what, format!("its pattern cannot be read: {why}")),
        }
    }

    /// That of one policy and one operator policy, merged. `kind` is a value of `apply-to`.
    pub(super) fn definition(
        &mut self,
        vhost: &str,
        name: &str,
        kind: &str,
        report: &mut Report,
    ) -> Fields {
        let mut merged = Fields::new();
        for is_operators in [false, true] {
            let all = self.0.get_mut(vhost).into_iter().flatten();
            let mut found =
                all.filter(|of| of.is_operators == is_operators && of.matches(name, kind, report));
            let Some(first) = found.next() else { continue };
            if let Some(second) =
                found.next().filter(|of| of.policy.priority == first.policy.priority)
            {
                let why = format!(
                    "{} has the same priority; that policy is used where both match, and RabbitMQ may choose either",
                    first.what
                );
                report.note(&second.what, why);
            }
            first.is_used = true;
            for (key, value) in &first.policy.definition {
                let value = winner(key, value, merged.get(key).unwrap_or(value)).clone();
                merged.insert(key.clone(), value);
            }
        }
        merged
    }

    /// Lists what has not become a setting.
    pub(super) fn finish(self, report: &mut Report) {
        for Entry { policy, what, is_used, .. } in self.0.into_values().flatten() {
            for key in policy.definition.keys() {
                let part = format!("{key:?} of {what}");
                match is_argument(key) || key == ALTERNATE {
                    true if is_used => report.note(&what, "the policy is applied to the file's queues and exchanges, but not to any that are created later"),
                    true => report.lose(&what, "the policy applies to nothing in the file, and is not applied to queues or exchanges that are created later"),
                    false if is_about_storage(key) => report.skip(&part, "all queues are stored alike, and a cluster replicates them"),
                    false => report.lose(&part, "there is no such setting; federation and plugins are not supported"),
                }
            }
        }
    }
}
