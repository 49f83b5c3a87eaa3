//! Exchanges and bindings: which queues get a message. Pure.

mod listing;
mod route;
#[cfg(test)]
mod tests;

pub use listing::Routing;
pub use route::Route;

use crate::api::is_default;
use crate::name::QueueName;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The most exchanges and bindings of a broker, together.
pub const ENTRIES_MAX: usize = 100_000;
/// The most bytes of all exchanges, bindings and flags of a cluster, as JSON. They share one entry of its log with the queues.
pub const CLUSTER_BYTES_MAX: usize = 6 << 20;
/// The most bytes of the arguments of a queue, an exchange or a binding, as JSON.
pub const ARGUMENTS_MAX: usize = 2_048;

/// The arguments of a declaration. As JSON, numbers of different widths are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub struct Arguments(pub BTreeMap<String, Value>);

impl Arguments {
    /// As JSON.
    #[must_use]
    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl Ord for Arguments {
    fn cmp(&self, other: &Self) -> Ordering {
        if self == other { Ordering::Equal } else { self.text().cmp(&other.text()) }
    }
}

impl PartialOrd for Arguments {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// How an exchange chooses among its bindings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ExchangeKind"))]
pub enum Kind {
    /// By an equal key.
    #[default]
    Direct,
    /// It takes all.
    Fanout,
    /// By a pattern of words, where `*` stands for one word and `#` for any number.
    Topic,
    /// By the message's headers.
    Headers,
}

/// An exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Exchange {
    /// How it routes.
    pub kind: Kind,
    /// It is stored.
    pub durable: bool,
    /// It goes with its last binding.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_delete: bool,
    /// Only other exchanges may send to it.
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    /// A message's header may ask for a delay.
    #[serde(skip_serializing_if = "is_default")]
    pub delayed: bool,
    /// It gets what no binding takes.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub alternate: Option<QueueName>,
}

impl Exchange {
    /// All but its kind, in words.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let all = [
            (self.durable, "durable"),
            (self.auto_delete, "auto-delete"),
            (self.internal, "internal"),
            (self.delayed, "delayed"),
        ];
        let set = all.into_iter().filter(|of| of.0).map(|(_, word)| word.to_owned());
        set.chain(self.alternate.iter().map(|name| format!("alternate {name}"))).collect()
    }
}

/// What a binding leads to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    /// A queue.
    Queue(QueueName),
    /// Another exchange.
    Exchange(QueueName),
}

/// A way from an exchange.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Binding {
    /// The exchange.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub source: QueueName,
    /// `{"queue":NAME}` or `{"exchange":NAME}`.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, String>"))]
    pub destination: Destination,
    /// A routing key or a pattern.
    #[serde(default)]
    pub key: String,
    /// What an exchange of the kind `headers` compares.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arguments: Arguments,
}

impl Binding {
    /// Its key in quotation marks, and its arguments if it has any.
    #[must_use]
    pub fn rule(&self) -> String {
        let arguments = Some(&self.arguments).filter(|of| !of.0.is_empty());
        format!("{:?} {}", self.key, arguments.map(Arguments::text).unwrap_or_default())
            .trim_end()
            .to_owned()
    }
}

/// The node of a cluster that has a queue in its memory, or the connection that a queue is exclusive to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueHost"))]
pub struct Host {
    /// Its number.
    pub node: u32,
    /// It tells this queue from earlier ones of the same name on that node.
    pub id: u64,
}

/// How a queue was first declared over AMQP. Later declarations are compared with this and not with its settings, which an operator may change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueFlags {
    /// As the client said. A queue is stored unless it is `in_memory`.
    pub durable: bool,
    /// It goes with its last consumer.
    #[serde(skip_serializing_if = "is_default")]
    pub auto_delete: bool,
    /// It goes with the connection that has declared it.
    #[serde(skip_serializing_if = "is_default")]
    pub exclusive: bool,
    /// Its messages are in memory, and only AMQP reaches it.
    #[serde(skip_serializing_if = "is_default")]
    pub in_memory: bool,
    /// In a cluster, if it is exclusive or in memory. It ends with that node.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<Host>,
    /// Its virtual host and a slash. That stands before the names in its arguments.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: String,
    /// As the client sent them.
    #[serde(skip_serializing_if = "is_default")]
    pub arguments: Arguments,
}

/// One change of a [`Topology`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Declares an exchange.
    Exchange(QueueName, Exchange),
    /// Deletes an exchange with its bindings, in both directions.
    DeleteExchange(QueueName),
    /// Notes how a queue was declared.
    Queue(QueueName, QueueFlags),
    /// Deletes a cluster's queue in memory with its bindings, if it still has this host.
    DeleteQueue(QueueName, Host),
    /// Adds a binding.
    Bind(Binding),
    /// Removes a binding.
    Unbind(Binding),
}

/// Exchanges, bindings and the flags of queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    exchanges: BTreeMap<QueueName, Exchange>,
    queues: BTreeMap<QueueName, QueueFlags>,
    by_source: BTreeMap<QueueName, Keys>,
    by_destination: BTreeMap<Destination, BTreeSet<Binding>>,
    bindings: usize,
    bytes: usize,
    /// The entries and bytes under each name. A binding counts under its source.
    used: BTreeMap<QueueName, (usize, usize)>,
}

fn size(name: &str, of: &impl Serialize) -> usize {
    name.len() + serde_json::to_vec(of).map_or(0, |text| text.len())
}

/// The bindings of one exchange, by key.
type Keys = BTreeMap<String, BTreeSet<Binding>>;

/// The exchanges that exist behind every prefix.
#[must_use]
pub fn built_in(name: &str) -> Option<Exchange> {
    let kind = match name.rsplit('/').next()? {
        "amq.direct" => Kind::Direct,
        "amq.fanout" => Kind::Fanout,
        "amq.topic" => Kind::Topic,
        "amq.headers" | "amq.match" => Kind::Headers,
        _ => return None,
    };
    Some(Exchange { kind, durable: true, ..Exchange::default() })
}

/// Removes a binding from the set at a key, and the set once it is empty.
fn remove<K: Ord>(
    from: &mut BTreeMap<K, BTreeSet<Binding>>,
    key: &K,
    binding: &Binding,
) -> Option<Binding> {
    let stored = from.get_mut(key)?.take(binding);
    if from.get(key).is_some_and(BTreeSet::is_empty) {
        from.remove(key);
    }
    stored
}

impl Topology {
    /// An exchange, also a built-in one.
    #[must_use]
    pub fn exchange(&self, name: &QueueName) -> Option<Exchange> {
        self.exchanges.get(name).cloned().or_else(|| built_in(name.as_str()))
    }

    /// None for a queue that was never declared over AMQP.
    #[must_use]
    pub fn queue(&self, name: &QueueName) -> Option<&QueueFlags> {
        self.queues.get(name)
    }

    /// All queues that were declared over AMQP.
    pub fn queues(&self) -> impl Iterator<Item = (&QueueName, &QueueFlags)> {
        self.queues.iter()
    }

    /// Whether a binding leads from this exchange.
    #[must_use]
    pub fn is_used(&self, exchange: &QueueName) -> bool {
        self.by_source.contains_key(exchange)
    }

    /// How many exchanges there are, and how many bindings.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.exchanges.len(), self.bindings)
    }

    /// Exchanges and bindings.
    pub(crate) fn entries(&self) -> usize {
        self.exchanges.len() + self.bindings
    }

    pub(crate) fn memory(&self) -> usize {
        Self::memory_of((self.entries(), self.bytes))
    }

    /// About the memory for so many entries with so many bytes of JSON. The catalogue has a copy of the durable ones.
    pub(crate) const fn memory_of((entries, bytes): (usize, usize)) -> usize {
        2_048 * entries + 4 * bytes
    }

    /// About what it takes as JSON.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The [entries](Self::entries) and bytes of the names with a prefix.
    pub(crate) fn used_by(&self, prefix: &str, is_own: impl Fn(&str) -> bool) -> (usize, usize) {
        let rest = self.used.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let own = rest.take_while(|(name, _)| name.as_str().starts_with(prefix));
        own.filter(|(name, _)| is_own(name.as_str()))
            .fold((0, 0), |sum, (_, of)| (sum.0 + of.0, sum.1 + of.1))
    }

    fn count(&mut self, name: &QueueName, entries: usize, bytes: usize) {
        let used = self.used.entry(name.clone()).or_default();
        *used = (used.0 + entries, used.1 + bytes);
        self.bytes += bytes;
    }

    fn discount(&mut self, name: &QueueName, entries: usize, bytes: usize) {
        let Some(used) = self.used.get_mut(name) else { return };
        *used = (used.0 - entries, used.1 - bytes);
        if *used == (0, 0) {
            self.used.remove(name);
        }
        self.bytes -= bytes;
    }

    /// How many [`changes`](Self::changes) there are.
    pub(crate) fn records(&self) -> usize {
        self.entries() + self.queues.len()
    }

    /// Whether a change would change nothing. The first declaration of an exchange or a queue stays.
    pub(crate) fn has(&self, change: &Change) -> bool {
        let is_bound = |binding: &Binding| {
            self.by_destination.get(&binding.destination).is_some_and(|all| all.contains(binding))
        };
        match change {
            Change::Exchange(name, _) => self.exchange(name).is_some(),
            Change::DeleteExchange(name) => !self.exchanges.contains_key(name),
            Change::Queue(name, _) => self.queues.contains_key(name),
            Change::DeleteQueue(name, host) => {
                self.queue(name).is_none_or(|of| !of.in_memory || of.host != Some(*host))
            }
            Change::Bind(binding) => is_bound(binding),
            Change::Unbind(binding) => !is_bound(binding),
        }
    }

    /// Whether a change outlasts the restart of a single broker. A binding does if both its ends do.
    pub(crate) fn is_durable(&self, change: &Change) -> bool {
        let is_durable = |name| self.exchange(name).is_some_and(|of| of.durable);
        match change {
            Change::Exchange(_, exchange) => exchange.durable,
            Change::DeleteExchange(name) => is_durable(name),
            Change::Queue(_, flags) => !flags.in_memory,
            Change::DeleteQueue(..) => false,
            Change::Bind(binding) | Change::Unbind(binding) => {
                is_durable(&binding.source)
                    && match &binding.destination {
                        Destination::Queue(name) => self.queue(name).is_none_or(|of| !of.in_memory),
                        Destination::Exchange(name) => is_durable(name),
                    }
            }
        }
    }

    /// Returns the auto-delete exchanges that have lost their last binding.
    pub(crate) fn apply(&mut self, change: Change) -> Vec<QueueName> {
        match change {
            Change::Exchange(name, exchange) => {
                self.count(&name, 1, size(name.as_str(), &exchange));
                self.exchanges.insert(name, exchange);
            }
            Change::Queue(name, flags) => {
                self.count(&name, 0, size(name.as_str(), &flags));
                self.queues.insert(name, flags);
            }
            Change::DeleteQueue(name, _) => return self.delete_queue(&name, true),
            Change::DeleteExchange(name) => {
                if let Some(exchange) = self.exchanges.remove(&name) {
                    self.discount(&name, 1, size(name.as_str(), &exchange));
                }
                let from = self.by_source.get(&name).into_iter().flat_map(Keys::values);
                for binding in Vec::from_iter(from.flatten().cloned()) {
                    self.unbind(&binding);
                }
                return self.unbind_all(&Destination::Exchange(name));
            }
            Change::Bind(binding) => {
                let keys = self.by_source.entry(binding.source.clone()).or_default();
                keys.entry(binding.key.clone()).or_default().insert(binding.clone());
                let to = self.by_destination.entry(binding.destination.clone()).or_default();
                let (source, bytes) = (binding.source.clone(), size("", &binding));
                if to.insert(binding) {
                    self.bindings += 1;
                    self.count(&source, 1, bytes);
                }
            }
            Change::Unbind(binding) => return Vec::from_iter(self.unbind(&binding)),
        }
        Vec::new()
    }

    /// Forgets a queue with its bindings. Returns the same as [`apply`](Self::apply).
    pub(crate) fn delete_queue(&mut self, name: &QueueName, in_memory: bool) -> Vec<QueueName> {
        // A queue in memory may have the name of a stored one, and hides it. Each is forgotten by itself.
        if self.queue(name).is_some_and(|of| of.in_memory) != in_memory {
            return Vec::new();
        }
        if let Some(flags) = self.queues.remove(name) {
            self.discount(name, 0, size(name.as_str(), &flags));
        }
        self.unbind_all(&Destination::Queue(name.clone()))
    }

    fn unbind_all(&mut self, destination: &Destination) -> Vec<QueueName> {
        let all = self.by_destination.get(destination).cloned().unwrap_or_default();
        all.iter().filter_map(|binding| self.unbind(binding)).collect()
    }

    fn unbind(&mut self, binding: &Binding) -> Option<QueueName> {
        // Equal bindings can differ as text, by 0.0 and -0.0.
        let stored = remove(&mut self.by_destination, &binding.destination, binding)?;
        self.bindings -= 1;
        self.discount(&stored.source, 1, size("", &stored));
        let keys = self.by_source.get_mut(&binding.source)?;
        remove(keys, &binding.key, binding);
        keys.is_empty().then_some(())?;
        self.by_source.remove(&binding.source);
        self.exchanges.get(&binding.source)?.auto_delete.then(|| binding.source.clone())
    }

    /// Those of its [`changes`](Self::changes) that another broker can take.
    pub(crate) fn durable_changes(&self) -> impl Iterator<Item = Change> {
        self.changes().filter(|of| self.is_durable(of)).map(|change| match change {
            Change::Queue(name, flags) => Change::Queue(name, QueueFlags { host: None, ..flags }),
            change => change,
        })
    }

    /// The changes that make it from nothing.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        let exchanges =
            self.exchanges.iter().map(|(name, of)| Change::Exchange(name.clone(), of.clone()));
        let queues = self.queues().map(|(name, of)| Change::Queue(name.clone(), of.clone()));
        let bindings = self.by_destination.values().flatten().cloned().map(Change::Bind);
        exchanges.chain(queues).chain(bindings)
    }
}
