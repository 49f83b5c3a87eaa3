//! Restores a backup. Its queues have the setting `restoring`, and are not served, until all of it is stored and verified.

use super::catalogue::{Declarer, Unchanged, again};
use super::{Broker, detached, in_time};
use crate::api::{Band, Fault, Feature, LARGE_PAYLOAD_MAX, QueueSettings, Restoring, merge_patch};
use crate::audit::{Action, counted};
use crate::backup::{self, Record};
use crate::catalogue::{self, Admin, QueueMeta};
use crate::logs::SHARDS;
use crate::name::QueueName;
use crate::outcome::Entry;
use crate::owner::{Batch, Command};
use crate::reserve::Class;
use crate::task::{Boxed, boxed};
use crate::tree::CollectTree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// So many bytes of records, and one more record, fit an entry of the meta group.
const ENTRY_BYTES: usize = plimsoll_cluster::meta::RECORDS_MAX - (2 << 20);

/// Some records of one queue, as they stand in the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestorePart {
    /// Names the restore. All its steps have the same name.
    pub backup: String,
    /// How many messages of their lane come before these.
    pub first: u64,
    /// What is added to all times.
    pub shift_ms: u64,
    /// A queue that was not paused delivers as soon as the restore is over.
    pub resume: bool,
    /// The records.
    #[serde(
        serialize_with = "crate::api::write_payload",
        deserialize_with = "crate::api::read_payload"
    )]
    pub records: Bytes,
}

/// What a whole backup needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreNeeds {
    /// How many queues it has.
    pub queues: u64,
    /// The bytes of its messages.
    pub bytes: u64,
    /// Those of its largest payload.
    pub largest: u64,
}

fn invalid(why: impl ToString) -> Fault {
    Fault::Invalid(why.to_string().into())
}

/// The records of some bytes of a file, each with its payload.
pub(crate) fn records(bytes: &Bytes) -> Result<Vec<(Record, Bytes)>, Fault> {
    let (mut rest, mut all) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let frame = backup::split(rest).map_err(invalid)?;
        let frame = frame.ok_or_else(|| invalid("the last record is cut off"))?;
        all.extend(frame.record.map(|record| (record, bytes.slice_ref(frame.payload))));
        rest = &rest[frame.bytes.len()..];
    }
    Ok(all)
}

fn restoring<'a>(queue: &'a QueueMeta, backup: &str) -> Option<&'a Restoring> {
    queue.settings.restoring.as_ref().filter(|of| of.backup == backup)
}

impl Broker {
    /// Checks that these queues of a backup can be restored. Says whether only the last step is left of an earlier try.
    pub(crate) async fn check_restore(
        &self,
        backup: &str,
        needs: RestoreNeeds,
        records: &Bytes,
    ) -> Result<bool, Fault> {
        let (inner, keeper) = (&self.inner, self.inner.catalogue.current().await?);
        let catalogue = &keeper.catalogue;
        let begun = Vec::from_iter(catalogue.iter().filter_map(|queue| restoring(queue, backup)));
        if begun.iter().any(|of| of.verified) {
            return Ok(true);
        }
        let (others, max) = (catalogue.len() - begun.len(), inner.catalogue.queues_max);
        if needs.queues > max.saturating_sub(others) as u64 {
            let queues = counted(needs.queues, "more queue");
            return Err(invalid(format_args!("broker.queues_max is {max}: too few for {queues}")));
        }
        if self.is_large(needs.largest) {
            self.check_storable(needs.largest).map_err(invalid)?;
        }
        // Each message has three copies. A node with a smaller disk than this one makes the restore wait.
        let nodes = self.cluster().map_or(1, |cluster| cluster.peers().len() as u64 + 1).max(3);
        let disks = self.nodes().iter().flat_map(|node| node.pressure().disks);
        let room: u64 = disks.map(|disk| disk.free.saturating_sub(disk.thresholds.hard)).sum();
        if begun.is_empty() && needs.bytes / nodes * 3 > room {
            let (needs, room) = ((needs.bytes / nodes * 3) >> 20, room >> 20);
            return Err(invalid(format_args!(
                "the messages need {needs} MiB, and the disk has room for {room} MiB"
            )));
        }
        let mut queues = Vec::new();
        for (record, _) in self::records(records)? {
            let Record::Queue(queue) = record else { continue };
            let name = queue.name.as_str();
            match catalogue.get(&queue.name).filter(|there| restoring(there, backup).is_none()) {
                Some(there) if there.settings.restoring.is_some() => {
                    return Err(invalid(format_args!(
                        "queue {name:?} belongs to another, unfinished restore: abort that restore first"
                    )));
                }
                Some(_) => return Err(invalid(format_args!("queue {name:?} exists already"))),
                None => queues.push(queue),
            }
        }
        drop(keeper);
        for queue in queues {
            let named = |why: &dyn std::fmt::Display| {
                invalid(format_args!("queue {:?}: {why}", queue.name.as_str()))
            };
            queue.settings.check().map_err(|why| named(&why))?;
            inner
                .catalogue
                .check_script(&queue.name, &queue.settings)
                .await
                .map_err(|why| named(&why))?;
        }
        Ok(false)
    }

    /// Restored results are shared out by these, until the backup's tokens are there.
    pub(crate) fn expect_prefixes(&self, prefixes: Vec<String>) {
        self.inner.registry.tenancy.expect_prefixes(prefixes);
    }

    async fn declare_restored(
        &self,
        name: &QueueName,
        settings: QueueSettings,
        (if_match, shard): (Option<u64>, Option<u8>),
    ) -> Result<(), Fault> {
        let (name, by) = (name.clone(), Declarer::Restore(shard));
        self.change(move |store| store.declare(name.clone(), settings.clone(), if_match, by))
            .await
            .map(drop)
    }

    /// Declares a queue of a backup, unless an earlier try has.
    pub(crate) fn begin_restore<'a>(
        &'a self,
        backup: &'a str,
        queue: &'a backup::Queue,
        shard: Option<u8>,
    ) -> Boxed<'a, Result<(), Fault>> {
        boxed(async move {
            if shard.is_some_and(|shard| shard >= SHARDS || self.cluster().is_none()) {
                return Err(invalid(format_args!(
                    "only a cluster has shards to choose: 0 to {}",
                    SHARDS - 1
                )));
            }
            let restoring = Some(Restoring { backup: backup.to_owned(), verified: false });
            let mut settings = queue.settings.with_restoring(restoring);
            if usize::from(settings.data_dir) >= self.nodes().len() {
                settings.data_dir = 0;
            }
            self.declare_restored(&queue.name, settings, (None, shard)).await
        })
    }

    /// Stores records of a queue that this node leads.
    pub(crate) async fn restore_part(
        &self,
        name: &QueueName,
        part: RestorePart,
    ) -> Result<(), Fault> {
        let RestorePart { backup, first, shift_ms, resume, records } = part;
        let (listed, now) = (self.inner.registry.find(name)?, self.inner.time.stamp());
        let mut batch = Batch { first, ..Batch::default() };
        for (record, payload) in self::records(&records)? {
            match record {
                Record::Queue(mut queue) if queue.name == *name => {
                    queue.paused |= !resume && queue.settings.topic.is_none();
                    queue.deleted.1 = queue.deleted.1.saturating_add(shift_ms);
                    queue.held_until_ms = queue.held_until_ms.map(|at| at.saturating_add(shift_ms));
                    for text in &queue.groups {
                        let change = crate::state::groups::Change::restored(text, shift_ms);
                        batch.groups.push(change.ok_or_else(|| invalid("a group cannot be read"))?);
                    }
                    batch.queue = Some(*queue);
                }
                Record::Message(message) if message.queue == *name => {
                    batch.messages.push(message.stored(payload, shift_ms, LARGE_PAYLOAD_MAX)?)
                }
                Record::Unfinished(mut message) if message.queue == *name => {
                    message.state = message.state.restored(shift_ms).map_err(invalid)?;
                    batch.unfinished.push(*message);
                }
                Record::Result(saved) | Record::Trace(saved) if saved.queue == *name => {
                    let entry = Entry::restored(listed.id, saved, &payload, shift_ms, now);
                    batch.results.push(entry.ok_or_else(|| invalid("a result cannot be read"))?);
                }
                Record::Schedule(saved) if saved.queue == *name => {
                    let (definition, max) = (&saved.schedule.definition, self.bounds().payload_max);
                    crate::timetable::check(&saved.name, definition, max, now.wall_ms)?;
                    batch.schedules.push(*saved);
                }
                _ => return Err(invalid("all records must be of one queue")),
            }
        }
        if !batch.messages.is_sorted_by(|(one, _), (next, _)| {
            one.content.band() == next.content.band() && one.seq < next.seq
        }) {
            return Err(invalid("all messages must be of one lane, and in order"));
        }
        let priority =
            batch.messages.first().map_or(0, |(first, _)| first.content.priority.priority());
        if priority > Band::HIGH && !self.has(Feature::HighPriorities).await {
            return Err(invalid(format!(
                "a message can have priority {priority} only when all nodes of the cluster are upgraded"
            )));
        }
        let store = |queue, answer| Command::restore(queue, backup.clone(), batch.clone(), answer);
        let stored = async {
            while !super::backup::step(self, &listed, store).await? {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Ok(())
        };
        in_time(self.inner.options.answer_max, stored).await
    }

    /// Lets the queues of a backup be served. Says whether the broker has taken its tokens, limits and rates. Goes on when the caller
    /// leaves.
    pub(crate) fn finish_restore(
        &self,
        backup: String,
        admin: Option<backup::Admin>,
    ) -> Boxed<'_, Result<bool, Fault>> {
        boxed(async move {
            let broker = self.clone();
            detached(async move {
                let admin = admin.map(|backup::Admin { tokens, needs_tokens, limits, rates }| {
                    let tokens = tokens.into_iter().map(|of| (of.sha256, of)).collect_tree();
                    Admin { tokens, needs_tokens, limits, rates }
                });
                if broker.cluster().is_some() {
                    return again(|| broker.finish_at_once(&backup, admin.as_ref())).await;
                }
                let keeper = broker.inner.catalogue.current().await?;
                let queues =
                    keeper.catalogue.iter().filter(|queue| restoring(queue, &backup).is_some());
                let mut queues = Vec::from_iter(queues.cloned());
                let is_alone = queues.len() == keeper.catalogue.len();
                drop(keeper);
                let has_admin = match admin {
                    Some(admin) => broker.restore_admin(admin, is_alone).await?,
                    None => false,
                };
                // The last queue says that all are whole. So a try after a crash knows that the others are not somebody else's.
                queues.sort_by_key(|queue| restoring(queue, &backup).map(|of| of.verified));
                if let Some(last) = queues.last_mut() {
                    let restoring = Some(Restoring { backup: backup.clone(), verified: true });
                    let settings = last.settings.with_restoring(restoring);
                    let at = (Some(last.revision), None);
                    last.revision += u64::from(settings != last.settings);
                    broker.declare_restored(&last.name, settings, at).await?;
                }
                for queue in &queues {
                    let settings = queue.settings.with_restoring(None);
                    broker
                        .declare_restored(&queue.name, settings, (Some(queue.revision), None))
                        .await?;
                }
                broker.note_restore(queues.len(), &backup);
                Ok(has_admin)
            })
            .await
        })
    }

    /// In a cluster all of it is one entry. The first token ends the caller's login, so nobody could go on after a failover halfway.
    async fn finish_at_once(&self, backup: &str, admin: Option<&Admin>) -> Result<bool, Unchanged> {
        let (store, now) = (&self.inner.catalogue, self.inner.time.wall_ms());
        let mut keeper = store.current().await?;
        let (catalogue, mut records) = (&keeper.catalogue, Vec::new());
        for queue in catalogue.iter().filter(|queue| restoring(queue, backup).is_some()) {
            let (settings, revision) = (queue.settings.with_restoring(None), Some(queue.revision));
            records.extend(
                catalogue.plan_declare_in(|_| true, &queue.name, &settings, revision, now)?.1,
            );
        }
        let (own, queues) = (catalogue.admin(), records.len());
        let taken = admin
            .filter(|saved| queues == catalogue.len() && own.changes().all(|of| saved.has(&of)));
        let has_admin = taken.is_some() || admin == Some(own);
        let changes = taken.into_iter().flat_map(Admin::changes).filter(|change| !own.has(change));
        records.extend(changes.map(catalogue::Record::Admin));
        let bytes = Vec::from_iter(records.iter().map(catalogue::Record::encode));
        let Some(first) = records.first() else { return Ok(has_admin) };
        keeper.admit(Class::of_record(first), bytes.iter().map(Vec::len).sum())?;
        // If they do not fit into one, the tokens are in the last.
        let (mut entries, mut len) = (BTreeMap::<_, VecDeque<_>>::new(), 0);
        for record in bytes.into_iter().rev() {
            len += 8 + record.len();
            entries.entry(len / ENTRY_BYTES).or_default().push_front(record);
        }
        while let (Some((_, entry)), Some(agreed)) = (entries.pop_last(), &mut keeper.agreed) {
            let next = agreed.next;
            agreed.append(entry.into(), false).await?;
            // This node follows them as any other does.
            agreed.next = next;
            store.catch_up(&mut keeper).await?;
        }
        self.note_restore(queues, backup);
        Ok(has_admin)
    }

    fn note_restore(&self, queues: usize, backup: &str) {
        let said = format!("{} of {backup}", counted(queues as u64, "queue"));
        self.inner.audit.note(Action::Restore, None, &said);
    }

    /// Only a broker that has nothing of its own takes them. Says whether it has them now.
    async fn restore_admin(&self, saved: Admin, is_alone: bool) -> Result<bool, Fault> {
        let inner = &self.inner;
        again(|| async {
            let mut keeper = inner.catalogue.current().await?;
            let own = keeper.catalogue.admin().clone();
            // An earlier try may have stored some of them.
            let is_saved = |change| match change {
                catalogue::AdminChange::Rates(rates) => merge_patch::has(&saved.rates, &rates),
                change => saved.has(&change),
            };
            if own == saved || !own.changes().all(is_saved) || !is_alone {
                return Ok(own == saved);
            }
            for change in Vec::from_iter(saved.changes().flat_map(catalogue::AdminChange::split)) {
                if !keeper.catalogue.admin().has(&change) {
                    let record = catalogue::Record::Admin(change.clone());
                    inner.catalogue.write(&mut keeper, &record).await?;
                    inner.catalogue.follow_change(&change);
                }
            }
            Ok(true)
        })
        .await
    }

    /// The queues that restores have left unfinished, in an order in which they can be deleted.
    pub(crate) async fn unrestored(&self) -> Result<Vec<(QueueName, u64)>, Fault> {
        let keeper = self.inner.catalogue.current().await?;
        let queues = keeper.catalogue.iter().filter(|queue| queue.settings.restoring.is_some());
        let mut queues = Vec::from_iter(queues);
        queues.sort_by_key(|queue| queue.settings.topic.is_some());
        Ok(queues.into_iter().map(|queue| (queue.name.clone(), queue.revision)).collect())
    }
}
