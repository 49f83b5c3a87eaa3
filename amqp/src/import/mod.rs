//! Turns RabbitMQ's definitions into queues, exchanges and bindings, and lists what it leaves out. Pure.

mod export;
mod policies;
mod queues;
mod settings;
mod users;

pub use export::Export;
pub use settings::Settings;
pub use users::Token;

use export::{Bound, Declared, Kind, Parameter, Policy, Within, is_filled};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{
    Arguments, Binding, Change, Destination, Exchange, Routing, built_in,
};
use policies::{ALTERNATE, Policies};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Left out, and nobody will miss it.
    Skipped,
    /// Taken, with a difference.
    Note,
    /// Left out, and applications may depend on it.
    Lost,
}

#[derive(Debug, Default)]
pub struct Report {
    /// Each with what it is about, and why.
    pub findings: BTreeSet<(Severity, String, String)>,
    pub tokens: Vec<Token>,
}

impl Report {
    fn skip(&mut self, what: &str, why: impl Into<String>) {
        self.findings.insert((Severity::Skipped, what.to_owned(), why.into()));
    }

    pub fn note(&mut self, what: &str, why: impl Into<String>) {
        self.findings.insert((Severity::Note, what.to_owned(), why.into()));
    }

    fn lose(&mut self, what: &str, why: impl Into<String>) {
        self.findings.insert((Severity::Lost, what.to_owned(), why.into()));
    }
}

#[derive(Debug)]
pub struct Import {
    /// For each queue, those that the file decides.
    pub settings: BTreeMap<QueueName, Settings>,
    /// What the broker lacks.
    pub routing: Routing,
    pub report: Report,
}

struct Importer<'a> {
    export: &'a Export,
    default_vhost: &'a str,
    now: &'a Routing,
    policies: Policies<'a>,
    /// The virtual host that has each full name.
    names: BTreeMap<(Kind, QueueName), &'a str>,
    /// By virtual host and name, as is the next.
    refused: BTreeSet<(Kind, &'a str, &'a str)>,
    temporary: BTreeSet<(&'a str, &'a str)>,
    settings: BTreeMap<QueueName, Settings>,
    changes: Vec<Change>,
    report: Report,
}

fn named(kind: &str, name: &str, vhost: &str) -> String {
    format!("{kind} {name:?} in vhost {vhost:?}")
}

fn prefix(vhost: &str) -> Result<String, String> {
    crate::vhost::prefix(vhost, "").map_err(|why| why.text)
}

fn full(vhost: &str, name: &str) -> Result<QueueName, String> {
    let prefix = if name.is_empty() { String::new() } else { prefix(vhost)? };
    QueueName::new(&(prefix + name)).map_err(|why| why.to_string())
}

impl Export {
    /// `vhost` is for entries that name none, and `now` is all that the broker has.
    #[must_use]
    pub fn import(&self, vhost: Option<&str>, now: &Routing) -> Import {
        let mut importer = Importer {
            export: self,
            default_vhost: vhost.or(self.original_vhost_name.as_deref()).unwrap_or("/"),
            now,
            policies: Policies::default(),
            names: BTreeMap::new(),
            refused: BTreeSet::new(),
            temporary: BTreeSet::new(),
            settings: BTreeMap::new(),
            changes: Vec::new(),
            report: Report::default(),
        };
        importer.parameters();
        importer.topology();
        importer.users();
        importer.others();
        let Importer { policies, settings, changes, mut report, .. } = importer;
        policies.finish(&mut report);
        Import { settings, routing: changes.into_iter().collect(), report }
    }
}

impl<'a> Importer<'a> {
    fn vhost<T>(&self, of: &'a Within<T>) -> &'a str {
        of.vhost.as_deref().unwrap_or(self.default_vhost)
    }

    /// `shop/jobs` in `/` would be `jobs` in `shop`.
    fn claim(&mut self, kind: Kind, vhost: &'a str, name: &str) -> Result<QueueName, String> {
        let name = full(vhost, name)?;
        match *self.names.entry((kind, name.clone())).or_insert(vhost) {
            first if first == vhost => Ok(name),
            first => Err(format!(
                "another entry in vhost {first:?} has the same full name, {:?}",
                name.as_str()
            )),
        }
    }

    fn add(&mut self, change: Change) -> Result<(), String> {
        Routing::from_iter([change.clone()]).check().map_err(|why| why.to_string())?;
        self.changes.push(change);
        Ok(())
    }

    fn parameters(&mut self) {
        for of in &self.export.policies {
            self.policies.add(self.vhost(of), of.entry.clone(), false, &mut self.report);
        }
        for of in &self.export.parameters {
            let (vhost, Parameter { component, name, value }) = (self.vhost(of), &of.entry);
            let what = named(component, name, vhost);
            match (&**component, Policy::deserialize(value)) {
                ("operator_policy", Ok(policy)) => {
                    self.policies.add(
                        vhost,
                        Policy { name: name.clone(), ..policy },
                        true,
                        &mut self.report,
                    );
                }
                ("operator_policy", Err(why)) => self.report.lose(&what, why.to_string()),
                ("vhost-limits", _) => self.vhost_limits(vhost, value),
                _ => self.report.lose(&what, "federation, shovels and plugins are not supported"),
            }
        }
    }

    fn vhost_limits(&mut self, vhost: &str, limits: &Value) {
        if is_filled(limits) {
            let why = "a vhost has no limits of its own; each tenant gets a share of the broker's";
            self.report.lose(&format!("limits of vhost {vhost:?}"), why);
        }
    }

    fn others(&mut self) {
        for of in &self.export.vhosts {
            let name = of["name"].as_str().unwrap_or_default();
            self.vhost_limits(name, &of["limits"]);
            if let Err(why) = prefix(name) {
                self.report.lose(&format!("vhost {name:?}"), why);
            }
        }
        for Parameter { name, .. } in &self.export.global_parameters {
            let what = format!("global parameter {name:?}");
            match &**name {
                "cluster_name"
                | "cluster_tags"
                | "internal_cluster_id"
                | "imported_definition_hash_value" => {
                    self.report.skip(&what, "it only describes RabbitMQ's cluster");
                }
                _ => self.report.lose(&what, "there is no such setting"),
            }
        }
        for (name, value) in self.export.others.iter().filter(|(_, value)| is_filled(value)) {
            match &**name {
                "metadata" | "tags" => {}
                "limits" => self.vhost_limits(self.default_vhost, value),
                _ => self.report.lose(&format!("section {name:?}"), "it is unknown"),
            }
        }
    }

    fn topology(&mut self) {
        let (export, mut seen) = (self.export, BTreeSet::new());
        for (kind, word, all) in [
            (Kind::Exchange, "exchange", &export.exchanges),
            (Kind::Queue, "queue", &export.queues),
        ] {
            for of in all {
                let (vhost, name) = (self.vhost(of), &*of.entry.name);
                let taken = match kind {
                    _ if !seen.insert((kind, vhost, name)) => {
                        self.report.note(
                            &named(word, name, vhost),
                            "it is in the file twice; the first entry is used",
                        );
                        continue;
                    }
                    Kind::Exchange => self.exchange(vhost, &of.entry),
                    Kind::Queue => self.queue(vhost, &of.entry),
                };
                if let Err(why) = taken {
                    self.refused.insert((kind, vhost, name));
                    self.report.lose(&named(word, name, vhost), why);
                }
            }
        }
        for of in &export.bindings {
            let (vhost, bound) = (self.vhost(of), &of.entry);
            if let Err(why) = self.binding(vhost, bound) {
                let begin = format!("binding {:?} from {:?} to", bound.routing_key, bound.source);
                self.report.lose(&named(&begin, &bound.destination, vhost), why);
            }
        }
    }

    fn alternate_by_policy(&mut self, vhost: &str, name: &str) -> Option<Value> {
        self.policies.definition(vhost, name, "exchanges", &mut self.report).remove(ALTERNATE)
    }

    fn exchange(&mut self, vhost: &'a str, of: &Declared) -> Result<(), String> {
        if of.name.is_empty() || of.name.starts_with("amq.") {
            self.report
                .skip(&named("exchange", &of.name, vhost), "this name is reserved for the broker");
            return Ok(());
        }
        let delayed = of.kind.as_deref() == Some("x-delayed-message");
        let kind = match delayed {
            true => of.arguments.get("x-delayed-type").cloned().unwrap_or_default(),
            false => of.kind.clone().into(),
        };
        let by_policy = self.alternate_by_policy(vhost, &of.name);
        let alternate =
            of.arguments.get(ALTERNATE).filter(|of| !of.is_null()).or(by_policy.as_ref());
        let alternate = alternate.map(|name| full(vhost, name.as_str().unwrap_or_default()));
        let exchange = Exchange {
            kind: Deserialize::deserialize(&kind)
                .map_err(|_| format!("the type {kind} is not supported"))?,
            durable: of.durable.unwrap_or(true),
            auto_delete: of.auto_delete,
            internal: of.internal,
            delayed,
            alternate: alternate.transpose().map_err(|why| format!("{ALTERNATE}: {why}"))?,
        };
        let name = self.claim(Kind::Exchange, vhost, &of.name)?;
        match self.now.exchanges.get(&name).cloned().or_else(|| built_in(name.as_str())) {
            None => self.add(Change::Exchange(name, exchange)),
            Some(old) if old == exchange => Ok(()),
            Some(_) => {
                Err("it exists with another type, flag or alternate exchange; delete it first"
                    .to_owned())
            }
        }
    }

    /// The full name of one end of a binding.
    fn end(&self, kind: Kind, vhost: &'a str, short: &'a str) -> Result<QueueName, String> {
        let name = full(vhost, short)?;
        let exists = match (self.names.get(&(kind, name.clone())), kind) {
            _ if self.refused.contains(&(kind, vhost, short)) => {
                return Err(format!("{short:?} is not taken"));
            }
            (Some(owner), _) => *owner == vhost,
            (None, Kind::Queue) => self.now.queues.get(&name).is_some_and(|of| !of.in_memory),
            (None, Kind::Exchange) => {
                self.now.exchanges.contains_key(&name) || built_in(short).is_some()
            }
        };
        exists
            .then_some(name)
            .ok_or_else(|| format!("neither the file nor the broker has {short:?}"))
    }

    fn binding(&mut self, vhost: &'a str, of: &'a Bound) -> Result<(), String> {
        let is_implied = of.source.is_empty() && of.routing_key == of.destination;
        let destination = match of.destination_type {
            Kind::Queue if is_implied || self.temporary.contains(&(vhost, &*of.destination)) => {
                return Ok(());
            }
            _ if of.source.is_empty() => {
                return Err("the default exchange cannot be bound".to_owned());
            }
            Kind::Queue => Destination::Queue(self.end(Kind::Queue, vhost, &of.destination)?),
            Kind::Exchange => {
                Destination::Exchange(self.end(Kind::Exchange, vhost, &of.destination)?)
            }
        };
        if built_in(&of.source).is_some() && self.alternate_by_policy(vhost, &of.source).is_some() {
            let what = named("the policy of exchange", &of.source, vhost);
            self.report.lose(&what, "a built-in exchange has no alternate exchange");
        }
        let binding = Binding {
            source: self.end(Kind::Exchange, vhost, &of.source)?,
            destination,
            key: of.routing_key.clone(),
            arguments: Arguments(of.arguments.clone()),
        };
        if !has_valid_match(&binding) {
            return Err("x-match: expected all, any, all-with-x or any-with-x".to_owned());
        }
        if self.now.bindings.contains(&binding) { Ok(()) } else { self.add(Change::Bind(binding)) }
    }
}

#[must_use]
pub fn has_valid_match(binding: &Binding) -> bool {
    let mode = binding.arguments.0.get("x-match");
    mode.is_none_or(|of| matches!(of.as_str(), Some("all" | "any" | "all-with-x" | "any-with-x")))
}
