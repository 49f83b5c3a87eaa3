//! One node's part in a backup: the queues that it leads.
//!
//! All queues of all nodes are pinned before any is cut. So the file has every message that was unfinished at one moment in between.
//! Transfers between queues wait from the first pin until after the last cut, so that no dead letter is saved twice.

use super::catalogue::Replication;
use super::{Broker, in_time};
use crate::api::{Fault, QueueId};
use crate::audit::{Action, counted};
use crate::backup::{self, CHUNK, Count, Deleted, End, Failed, Head, Record};
use crate::catalogue::Catalogue;
use crate::logs;
use crate::name::QueueName;
use crate::owner::{BackupStep, Command, Cut, Listed, Pin};
use crate::task::{Boxed, boxed, lock, spawn, spawn_blocking};
use bytes::Bytes;
use futures_util::future::join_all;
use plimsoll::Level;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// A backup that asks nothing for so long has failed.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How often a backup is checked for space that it keeps.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// So many queues are asked at once.
const AT_ONCE: usize = 256;

/// What the node that sends a backup asks of each node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Refused while another backup runs.
    Begin,
    /// Pins the queues with this prefix that are not pinned yet.
    Pin(String),
    /// With `true`, damage in a queue does not fail the backup.
    Cut(bool),
    /// All nodes have cut their queues, and the backup is still being read.
    GoOn,
    Read,
    End,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) pinned: Vec<QueueId>,
    /// Empty after the node's last queue, and again after its last message.
    #[serde(skip)]
    pub(crate) records: Bytes,
    /// After its last message.
    pub(crate) end: Option<End>,
}

type Asked = (Question, oneshot::Sender<Result<Reply, Failed>>);

#[derive(Debug, Default)]
pub(super) struct Backups {
    /// The id of the last one that was begun, and the way to its task.
    current: Mutex<Option<(String, mpsc::UnboundedSender<Asked>)>>,
    /// When this node last sent a whole one, Unix milliseconds.
    completed_ms: AtomicU64,
}

pub(crate) fn failed(why: impl ToString) -> Failed {
    Failed { reason: "storage".to_owned(), message: why.to_string() }
}

fn failed_in(queue: &QueueName, why: impl std::fmt::Display) -> Failed {
    failed(format_args!("queue {:?}: {why}", queue.as_str()))
}

/// What a file has before its queues. One with a prefix has nothing of the whole broker.
pub(super) fn opening(catalogue: &Catalogue, created_ms: u64, prefix: &str) -> Vec<u8> {
    let admin = catalogue.admin();
    let admin = prefix.is_empty().then(|| backup::Admin {
        tokens: admin.tokens.values().cloned().collect(),
        needs_tokens: admin.needs_tokens,
        limits: admin.limits.clone(),
        rates: admin.rates.clone(),
    });
    let head = Head::new(created_ms, catalogue.format().broker.to_string());
    let (mut out, changes) = (backup::opening(head, admin), catalogue.topology().durable_changes());
    // So many fit into one request of a restore.
    for some in Vec::from_iter(changes.filter(|of| of.is_within(prefix))).chunks(50) {
        backup::put(&mut out, &backup::Record::Routing(some.iter().cloned().collect()), &[]);
    }
    out
}

/// The records of some queues, in the order of a file.
#[derive(Debug, Default)]
pub(super) struct Export {
    pub(super) cuts: VecDeque<(QueueId, Cut)>,
    pub(super) skips_damaged: bool,
    pub(super) end: End,
    /// How many of the queues' own records are written.
    declared: usize,
    has_declared: bool,
}

impl Export {
    /// The next records. None between the queues and their messages, and at the end. Blocks.
    pub(super) fn read(&mut self, exists: impl Fn(QueueId) -> bool) -> Result<Vec<u8>, Failed> {
        let mut out = Vec::with_capacity(CHUNK + CHUNK / 8);
        if !self.has_declared {
            for (_, cut) in self.cuts.range(self.declared..).take(AT_ONCE) {
                backup::put(&mut out, &Record::Queue(Box::new(cut.record.clone())), &[]);
                self.declared += 1;
            }
            self.has_declared = out.is_empty();
            return Ok(out);
        }
        while out.len() < CHUNK
            && let Some((id, Cut { record, rest, count, damage })) = self.cuts.front_mut()
        {
            let (read, queue) = (rest.read(&mut out, count, damage), &record.name);
            if !exists(*id) {
                backup::put(&mut out, &Record::Deleted(Deleted { queue: queue.clone() }), &[]);
            } else if let (Ok(_), Some(why), false) = (&read, &damage, self.skips_damaged) {
                return Err(failed_in(queue, why));
            } else if read.map_err(|why| failed_in(queue, why))? {
                continue;
            } else {
                self.end.damaged.extend(damage.take().map(|why| (queue.clone(), why)));
            }
            self.end.counts.extend((*count != Count::default()).then(|| (queue.clone(), *count)));
            self.cuts.pop_front();
        }
        Ok(out)
    }
}

/// Dropping it frees all that it has pinned.
struct Session {
    broker: Broker,
    /// Until they are cut.
    pinned: BTreeMap<QueueId, (QueueName, Arc<Listed>, Arc<Pin>)>,
    /// Until they are read.
    pins: Vec<(QueueId, Weak<Pin>)>,
    transfers: Vec<OwnedMutexGuard<()>>,
    export: Export,
}

impl Broker {
    /// The start of a file, and the queues that it must have, as of now.
    pub(crate) async fn backup_plan(
        &self,
        prefix: &str,
    ) -> Result<(Vec<u8>, BTreeMap<QueueId, QueueName>), Fault> {
        let catalogue = &self.inner.catalogue.current().await?.catalogue;
        let queues = catalogue.iter().filter(|queue| queue.name.as_str().starts_with(prefix));
        let queues = queues.map(|queue| (queue.id, queue.name.clone())).collect();
        Ok((opening(catalogue, self.inner.time.wall_ms(), prefix), queues))
    }

    pub(crate) fn ask_backup<'a>(
        &'a self,
        id: &'a str,
        question: Question,
    ) -> Boxed<'a, Result<Reply, Failed>> {
        boxed(async move {
            let (answer, answered) = oneshot::channel();
            {
                let mut current = lock(&self.inner.backups.current);
                current.take_if(|(_, task)| task.is_closed());
                match (&*current, &question) {
                    (Some(_), Question::Begin) => return Err(failed("another backup is running")),
                    (None, Question::Begin) => {
                        let (task, questions) = mpsc::unbounded_channel();
                        spawn(run(self.clone(), questions));
                        *current = Some((id.to_owned(), task));
                        return Ok(Reply::default());
                    }
                    (Some((running, task)), _) if running == id => {
                        drop(task.send((question, answer)))
                    }
                    _ => drop(answer),
                }
            }
            answered.await.unwrap_or_else(|_| {
                Err(failed(format_args!(
                    "it was not read for {IDLE_MAX:?}, or a node has restarted"
                )))
            })
        })
    }

    /// This node has sent the last record of a backup.
    pub(crate) fn note_backup(&self, messages: u64) {
        self.inner.backups.completed_ms.store(self.inner.time.wall_ms(), Ordering::Relaxed);
        self.inner.audit.note(Action::Backup, None, &counted(messages, "message"));
    }

    pub(crate) fn last_backup_ms(&self) -> Option<u64> {
        Some(self.inner.backups.completed_ms.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }
}

/// Answers the questions of one backup. After a failure it keeps nothing but the reason.
async fn run(broker: Broker, mut questions: mpsc::UnboundedReceiver<Asked>) {
    let (pinned, pins, transfers, export) = Default::default();
    let mut session = Ok(Session { broker, pinned, pins, transfers, export });
    let (mut asked, mut check) = (Instant::now(), Instant::now());
    while asked.elapsed() < IDLE_MAX {
        let next = tokio::select! {
            biased;
            () = sleep_until(check) => {
                check = Instant::now() + CHECK_EVERY;
                session = session.and_then(|session| session.check_space().map(|()| session));
                continue;
            }
            next = questions.recv() => next,
        };
        let Some((question, answer)) = next else { return };
        if matches!(question, Question::End) {
            drop((session, questions));
            return drop(answer.send(Ok(Reply::default())));
        }
        let reply = match &mut session {
            Ok(session) => session.answer(question).await,
            Err(failed) => Err(failed.clone()),
        };
        if let Err(failed) = &reply {
            session = Err(failed.clone());
        }
        let _ = answer.send(reply);
        asked = Instant::now();
    }
}

impl Session {
    /// A backup must not keep a full disk from getting its space back.
    fn check_space(&self) -> Result<(), Failed> {
        let mut disks = self.broker.nodes().iter().flat_map(|node| node.pressure().disks);
        let is_short = disks.any(|disk| disk.level > Level::Ok);
        let keeps_space = |(id, pin): &(QueueId, Weak<Pin>)| {
            let shard = logs::shard(*id, logs::SHARDS);
            pin.upgrade().is_some_and(|pin| pin.keeps_space.load(Ordering::Relaxed))
                && (is_short || self.broker.cluster().is_some_and(|of| of.is_short(shard)))
        };
        if !self.pins.iter().any(keeps_space) {
            return Ok(());
        }
        let message = "a disk is short of space, and the backup kept finished messages on it; pause the queues, or try later";
        Err(Failed { reason: "disk".to_owned(), message: message.to_owned() })
    }

    async fn answer(&mut self, question: Question) -> Result<Reply, Failed> {
        let mut reply = Reply::default();
        match question {
            Question::Pin(prefix) => reply.pinned = self.pin(&prefix).await?,
            Question::Cut(skips_damaged) => self.cut(skips_damaged).await?,
            Question::GoOn => self.transfers.clear(),
            Question::Read => {
                let mut export = std::mem::take(&mut self.export);
                let (registry, had_declared) =
                    (Arc::clone(&self.broker.inner.registry), export.has_declared);
                let read = move || (export.read(|id| registry.by_id(id).is_some()), export);
                let (records, export) = spawn_blocking(read).await.map_err(failed)?;
                (reply.records, self.export) = (records?.into(), export);
                if had_declared && reply.records.is_empty() {
                    reply.end = Some(std::mem::take(&mut self.export.end));
                }
            }
            Question::Begin | Question::End => {}
        }
        Ok(reply)
    }

    /// None if the queue was deleted.
    fn unless_deleted<T>(
        &self,
        (name, listed): (&QueueName, &Listed),
        result: Result<T, Fault>,
    ) -> Result<Option<T>, Failed> {
        match self.broker.inner.registry.by_id(listed.id) {
            Some(_) => result.map(Some).map_err(|why| failed_in(name, why)),
            None => Ok(None),
        }
    }

    async fn pin(&mut self, prefix: &str) -> Result<Vec<QueueId>, Failed> {
        let (broker, mut new) = (self.broker.clone(), Vec::new());
        let (inner, cluster) = (&broker.inner, broker.cluster());
        broker.catch_up().await.map_err(failed)?;
        let mut queues = inner.registry.all();
        queues.retain(|(name, listed)| {
            name.as_str().starts_with(prefix)
                && !self.pinned.contains_key(&listed.id)
                && cluster.is_none_or(|of| of.serves(logs::shard(listed.id, logs::SHARDS)))
        });
        for some in queues.chunks(AT_ONCE) {
            let pins = join_all(some.iter().map(|(_, listed)| pin(&broker, listed))).await;
            for ((name, listed), pin) in some.iter().zip(pins) {
                let Some((pin, transfers)) = self.unless_deleted((name, listed), pin)? else {
                    continue;
                };
                self.transfers.push(transfers);
                self.pins.push((listed.id, Arc::downgrade(&pin)));
                self.pinned.insert(listed.id, (name.clone(), Arc::clone(listed), pin));
                new.push(listed.id);
            }
        }
        Ok(new)
    }

    async fn cut(&mut self, skips_damaged: bool) -> Result<(), Failed> {
        let (broker, mut shards) = (self.broker.clone(), BTreeSet::new());
        broker.catch_up().await.map_err(failed)?;
        let mut pinned = Vec::from_iter(std::mem::take(&mut self.pinned).into_values());
        pinned.sort_by(|one, other| one.0.cmp(&other.0));
        for some in pinned.chunks(AT_ONCE) {
            let cuts = some.iter().map(|(_, listed, pin)| {
                step(&broker, listed, |answer| BackupStep::Cut(Arc::clone(pin), answer))
            });
            for ((name, listed, _), cut) in some.iter().zip(join_all(cuts).await) {
                let Some(cut) = self.unless_deleted((name, listed), cut)? else { continue };
                if let Some(why) = cut.damage.as_ref().filter(|_| !skips_damaged) {
                    return Err(failed_in(name, why));
                }
                shards.insert(logs::shard(listed.id, logs::SHARDS));
                self.export.cuts.push_back((listed.id, cut));
            }
        }
        self.export.skips_damaged = skips_damaged;
        // A leader that is cut off lacks what its successor has confirmed.
        for (cluster, shard) in shards.into_iter().filter_map(|of| Some((broker.cluster()?, of))) {
            in_time(broker.inner.answer_max, cluster.check_owned(shard)).await.map_err(failed)?;
        }
        Ok(())
    }
}

async fn pin(
    broker: &Broker,
    queue: &Arc<Listed>,
) -> Result<(Arc<Pin>, OwnedMutexGuard<()>), Fault> {
    let inner = &broker.inner;
    let mover = inner.transfers.mover(Arc::clone(queue));
    let transfers = in_time(inner.answer_max, mover.hold()).await?;
    Ok((step(broker, queue, BackupStep::Pin).await?, transfers))
}

pub(super) async fn step<T>(
    broker: &Broker,
    queue: &Listed,
    step: impl FnOnce(crate::owner::ReplyTo<T>) -> BackupStep,
) -> Result<T, Fault> {
    let asked = super::owners::ask(&queue.owner, |answer| Command::Backup(queue.id, step(answer)));
    in_time(broker.inner.answer_max, asked).await
}
