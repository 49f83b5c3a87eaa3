//! The catalogue: which queues and tokens there are. Pure: it says what to write, and applies what was written.
//!
//! Its log is the truth, and it is read strictly. A record that cannot be read, or that does not fit the ones before it, is
//! an error with its offset: to skip a deletion would bring a queue back, to skip a declaration would free its messages.
//!
//! Names are compared byte for byte. Two that look the same but are written with other code points (`é` as one, or as `e`
//! with an accent behind it), or that differ in case, are two queues; their directories are named by their numbers and have
//! nothing of the names.

mod admin;
mod load;
mod plan;
mod record;
mod salvage;
#[cfg(test)]
mod tests;

pub use admin::AdminChange;
pub(crate) use admin::{Admin, tenants_of};
pub use load::{BadCatalogue, Loader};
pub use record::{Format, Id, Newer, QueueMeta, Record, VERSION};

use crate::api::QueueId;
use crate::logs;
use crate::name::QueueName;
use crate::routing::Topology;
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The most queues of a broker. Each is kept in memory.
pub const QUEUES_MAX: usize = 100_000;
/// The same for a cluster.
pub const CLUSTER_QUEUES_MAX: usize = 20_000;

/// The most data directories of a broker.
pub(crate) const DIRECTORIES_MAX: usize = 256;

/// Fewer records than these are read again at a start rather than compacted.
const COMPACT_AFTER: u64 = 1_000;

/// A record that does not fit what is there; a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Misfit(String);

/// The names of deleted queues. None if it may be any name, as after a compaction.
#[derive(Clone, Debug, Eq)]
struct Deleted(Option<BTreeSet<QueueName>>);

impl Deleted {
    const NAMES_MAX: usize = 1_000;

    fn add(&mut self, name: &QueueName) {
        self.0.iter_mut().for_each(|names| _ = names.insert(name.clone()));
        self.0.take_if(|names| names.len() > Self::NAMES_MAX);
    }
}

/// A compaction does not store them, and still stands for the same catalogue.
impl PartialEq for Deleted {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// All queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Catalogue {
    format: Format,
    by_name: BTreeMap<QueueName, QueueMeta>,
    names: BTreeMap<QueueId, QueueName>,
    /// How many queues each shard has, if any.
    by_shard: BTreeMap<u8, usize>,
    /// Each name of a dead-letter queue, with the queues that have it.
    senders: BTreeSet<(String, QueueId)>,
    /// Each name of a topic, with its subscriptions.
    subscriptions: BTreeSet<(QueueName, QueueId)>,
    /// Of the queues that a later version gave settings which are not known here: these, as they were written.
    newer: BTreeMap<QueueId, Newer>,
    next_id: QueueId,
    deleted: Deleted,
    admin: Admin,
    topology: Topology,
}

impl Catalogue {
    /// A catalogue without queues; its first record is `Record::Format(format)`, which is to be durable before any other.
    ///
    /// # Errors
    /// A format with no directory, with more than [`DIRECTORIES_MAX`], with one twice, or with 0 or more than 64 shards.
    pub fn new(format: Format) -> Result<Self, Misfit> {
        let ids = &format.directories;
        let shards = format.shards;
        if !(1..=64).contains(&shards) {
            return Err(Misfit(format!("{shards} shards of a directory, 1 to 64 are allowed")));
        }
        if ids.is_empty() || ids.len() > DIRECTORIES_MAX {
            let said = format!("{} directories, 1 to {DIRECTORIES_MAX} are allowed", ids.len());
            return Err(Misfit(said));
        }
        if let Some(twice) = ids.iter().enumerate().find(|&(at, id)| ids[..at].contains(id)) {
            return Err(Misfit(format!("directory {} comes twice", twice.1)));
        }
        let (by_name, names, newer) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (admin, topology, by_shard, senders, subscriptions) = Default::default();
        Ok(Self {
            format,
            by_name,
            names,
            by_shard,
            senders,
            subscriptions,
            newer,
            next_id: QueueId(1),
            deleted: Deleted(Some(BTreeSet::new())),
            admin,
            topology,
        })
    }

    /// Reads a catalogue's log from its first record on.
    ///
    /// # Errors
    /// [`BadCatalogue`] names the offset of the first record that is wrong.
    pub fn load<B: AsRef<[u8]>>(
        records: impl IntoIterator<Item = (Offset, B)>,
    ) -> Result<Self, BadCatalogue> {
        let mut loader = Loader::default();
        for (offset, record) in records {
            loader.push(offset, record.as_ref())?;
        }
        loader.finish()
    }

    /// What is fixed for the broker's life.
    #[must_use]
    pub const fn format(&self) -> &Format {
        &self.format
    }

    pub(crate) const fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(crate) const fn topology(&self) -> &Topology {
        &self.topology
    }

    /// A queue by its name.
    #[must_use]
    pub fn get(&self, name: &QueueName) -> Option<&QueueMeta> {
        self.by_name.get(name)
    }

    /// A queue by its number.
    #[must_use]
    pub fn get_id(&self, id: QueueId) -> Option<&QueueMeta> {
        self.get(self.names.get(&id)?)
    }

    /// The settings of a queue of which this version does not know all: it must not be served, nor changed.
    #[must_use]
    pub(crate) fn newer(&self, id: QueueId) -> Option<&Newer> {
        self.newer.get(&id)
    }

    /// All, by name.
    pub fn iter(&self) -> impl Iterator<Item = &QueueMeta> {
        self.by_name.values()
    }

    /// Those whose name comes after this text, by name; all for `None`.
    pub fn after(&self, name: Option<&str>) -> impl Iterator<Item = &QueueMeta> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name.range::<str, _>((from, Bound::Unbounded)).map(|(_, queue)| queue)
    }

    pub(crate) fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a QueueMeta> {
        let rest = self.by_name.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        rest.map(|(_, queue)| queue).take_while(move |of| of.name.as_str().starts_with(prefix))
    }

    /// The oldest queue that names this dead-letter queue.
    pub(crate) fn sender_to(&self, name: &QueueName) -> Option<&QueueMeta> {
        let (to, id) = self.senders.range((name.as_str().to_owned(), QueueId(0))..).next()?;
        self.get_id(*id).filter(|_| to == name.as_str())
    }

    fn count_subscriptions(&self, topic: &QueueName) -> usize {
        self.subscriptions
            .range((topic.clone(), QueueId(0))..=(topic.clone(), QueueId(u64::MAX)))
            .count()
    }

    pub(crate) fn len_of_shard(&self, shard: u8) -> usize {
        self.by_shard.get(&shard).copied().unwrap_or(0)
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// There is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The number of the next new queue; none is ever given twice.
    #[must_use]
    pub const fn next_id(&self) -> QueueId {
        self.next_id
    }

    /// Whether an earlier queue may have had this name.
    pub(crate) fn may_have_deleted(&self, name: &QueueName) -> bool {
        self.deleted.0.as_ref().is_none_or(|names| names.contains(name))
    }

    /// The shard of its directory that a queue belongs to.
    #[must_use]
    pub const fn shard(&self, queue: QueueId) -> u8 {
        logs::shard(queue, self.format.shards)
    }

    /// Applies a change that was planned on this state and is written now.
    ///
    /// # Errors
    /// A record that does not fit, or of another kind. Nothing is changed then.
    pub fn apply(&mut self, record: &Record) -> Result<(), Misfit> {
        let (record, newer) = record.parts();
        match record {
            Record::Declare { id, name, settings, revision, at_ms, first_id, states_max_dead } => {
                let at_ms = *at_ms;
                let created_ms = self.get_id(*id).map_or(at_ms, |queue| queue.created_ms);
                let meta = QueueMeta {
                    id: *id,
                    name: name.clone(),
                    settings: settings.clone(),
                    revision: *revision,
                    created_ms,
                    changed_ms: at_ms,
                    first_id: self.get_id(*id).map_or(*first_id, |queue| queue.first_id),
                    states_max_dead: *states_max_dead,
                };
                let takes_over = self.is_empty() && settings.restoring.is_some();
                self.set(meta)?;
                if takes_over {
                    // The broker of the backup may have had queues of any name.
                    self.deleted = Deleted(None);
                }
                self.newer.extend(newer.map(|newer| (*id, newer.clone())));
                Ok(())
            }
            Record::Delete { id, .. } => {
                self.newer.remove(id);
                let name = self.names.remove(id);
                name.iter().for_each(|name| drop(self.topology.delete_queue(name, false)));
                name.iter().for_each(|name| self.deleted.add(name));
                let gone = name.and_then(|name| self.take(&name));
                gone.map(|_| ()).ok_or_else(|| Misfit(format!("there is no queue {id} to delete")))
            }
            Record::Admin(AdminChange::Routing(change)) => {
                self.topology.apply(change.clone());
                Ok(())
            }
            Record::Admin(change) => self.admin.apply(change),
            Record::Format(_)
            | Record::Carried(_)
            | Record::Begin { .. }
            | Record::Queue(_)
            | Record::Newer(..)
            | Record::End { .. } => {
                Err(Misfit("a record that declares and deletes nothing".to_owned()))
            }
        }
    }

    /// Puts a new queue in, or an old one's new settings.
    fn set(&mut self, queue: QueueMeta) -> Result<(), Misfit> {
        let (id, name) = (queue.id, &queue.name);
        self.check_settings(&queue)?;
        match self.get_id(id) {
            Some(old) if old.name != *name => {
                return Err(Misfit(format!("queue {id} has another name")));
            }
            Some(old) if old.revision.checked_add(1) != Some(queue.revision) => {
                let said = format!("queue {id} is already at revision {}", old.revision);
                return Err(Misfit(format!("{said} {}", queue.revision)));
            }
            Some(old) if old.settings.data_dir != queue.settings.data_dir => {
                return Err(Misfit(format!("queue {id} is in another directory")));
            }
            Some(_) => {}
            None if queue.revision != 1 => {
                return Err(Misfit(format!("queue {id} begins at revision {}", queue.revision)));
            }
            None => self.insert_new(id, name)?,
        }
        self.newer.remove(&id);
        self.put(queue);
        Ok(())
    }

    /// Returns the queue that had its name.
    fn put(&mut self, queue: QueueMeta) -> Option<QueueMeta> {
        let (old, shard) = (self.take(&queue.name), self.shard(queue.id));
        *self.by_shard.entry(shard).or_default() += 1;
        self.senders.extend(queue.settings.dead_letter_queue.clone().map(|to| (to, queue.id)));
        self.subscriptions
            .extend(queue.settings.subscribed_to().map(|topic| (topic.clone(), queue.id)));
        self.by_name.insert(queue.name.clone(), queue);
        old
    }

    fn take(&mut self, name: &QueueName) -> Option<QueueMeta> {
        let queue = self.by_name.remove(name)?;
        let shard = self.shard(queue.id);
        if let Some(count @ 2..) = self.by_shard.remove(&shard) {
            self.by_shard.insert(shard, count - 1);
        }
        if let Some(to) = queue.settings.dead_letter_queue.clone() {
            self.senders.remove(&(to, queue.id));
        }
        if let Some(topic) = queue.settings.subscribed_to() {
            self.subscriptions.remove(&(topic.clone(), queue.id));
        }
        Some(queue)
    }

    fn check_settings(&self, queue: &QueueMeta) -> Result<(), Misfit> {
        let id = queue.id;
        queue.settings.check().map_err(|error| Misfit(format!("queue {id}: {error}")))?;
        if usize::from(queue.settings.data_dir) >= self.format.directories.len() {
            return Err(Misfit(format!("queue {id} is in a directory that does not exist")));
        }
        Ok(())
    }

    /// A number that was never given before, and a name that is free.
    fn insert_new(&mut self, id: QueueId, name: &QueueName) -> Result<(), Misfit> {
        if id < self.next_id || id.0 == u64::MAX {
            return Err(Misfit(format!(
                "the number of queue {id} was used before or is not valid"
            )));
        }
        if let Some(other) = self.by_name.get(name) {
            return Err(Misfit(format!("queue {} has the name of queue {id}", other.id)));
        }
        self.names.insert(id, name.clone());
        self.next_id = QueueId(id.0 + 1);
        Ok(())
    }

    /// The records that stand for all before them, in order: to be written at once, with no other between them. When the
    /// last of them is durable, what is before the first may be freed.
    #[must_use]
    pub fn compaction(&self) -> Vec<Record> {
        let begin = Record::Begin { format: self.format.clone(), next_id: self.next_id };
        let queues = self
            .iter()
            .map(|queue| Record::Queue(queue.clone()).with(self.newer(queue.id).cloned()));
        let end = Record::End { queues: self.len() as u64 };
        let routing = self.topology.changes().map(AdminChange::Routing);
        let admin = self.admin.changes().chain(routing).map(Record::Carried);
        std::iter::once(begin).chain(queues).chain(admin).chain([end]).collect()
    }

    /// It is worth it, with so many records since the last one (or since the first record).
    #[must_use]
    pub(crate) fn wants_compaction(&self, records_since: u64) -> bool {
        // Four times what it writes: the log stays in proportion, and so does the work.
        records_since >= COMPACT_AFTER
            && records_since / 4 >= self.records() as u64 + admin::weight(&self.admin.rates)
    }

    /// How many queues, tokens, exchanges and bindings it has.
    pub(crate) fn records(&self) -> usize {
        self.len() + self.admin.tokens.len() + self.topology.records()
    }
}
