//! One node's part in a backup: what it is asked, and which backup it serves.

use super::backup_file::opening;
use super::backup_session::Session;
use super::{Broker, Inner, in_time};
use crate::api::{Fault, QueueId};
use crate::audit::{Action, counted};
use crate::backup::{End, Failed};
use crate::logs;
use crate::name::QueueName;
pub(crate) use crate::owner::Bookmark;
use crate::owner::{Command, Listed, Pins};
use crate::task::{Boxed, boxed, spawn};
use bytes::Bytes;
use parking_lot::Mutex;
use plimsoll::Level;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A backup whose heartbeats have stopped for so long gives way to another one: its node has probably died.
const SILENT_MAX: Duration = Duration::from_secs(5);
/// A backup that asks nothing for so long has failed.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);
/// How often a backup is checked for space that it keeps.
const CHECK_EVERY: Duration = Duration::from_millis(500);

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
    /// The records of the node's queues. For version 0.2, which has none of the questions after `End`, also their messages.
    Read,
    End,
    /// The heartbeat, for every node: of the queues up to this one, only these are still needed.
    Keep(QueueId, BTreeSet<QueueId>),
    /// From this byte on, a frame for each queue that is not empty: its number and name, and in a cluster its cut.
    Cuts(usize),
    /// A cut's bytes from this one on, for the queue's new leader.
    TakeCut(usize, #[serde(skip)] Bytes),
    /// The records after a bookmark, from the queue's leader. With `true` its cut has just been sent. It is safe to repeat.
    ReadFrom(QueueId, QueueName, Bookmark, bool),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) pinned: Vec<QueueId>,
    /// Empty after the node's last queue, and again after its last message.
    #[serde(skip)]
    pub(crate) records: Bytes,
    /// After its last message, and with its cuts.
    pub(crate) end: Option<End>,
    /// It knows all questions.
    #[serde(default)]
    pub(crate) resumes: bool,
    /// After these records. None if the node lacks the queue's cut.
    #[serde(default)]
    pub(crate) bookmark: Option<Bookmark>,
}

/// The backup that a node serves. Dropping it frees all that it has pinned.
#[derive(Debug)]
struct Current {
    id: String,
    asked: Instant,
    has_heartbeat: bool,
    pins: Arc<Pins>,
    /// After a failure it keeps nothing but the reason.
    session: Result<Arc<tokio::sync::Mutex<Session>>, Failed>,
}

#[derive(Debug, Default)]
pub(super) struct Backups {
    current: Mutex<Option<Current>>,
    /// The id of the last one that has ended. A late heartbeat must not bring it back.
    ended: Mutex<String>,
    /// How many this node has begun.
    begun: AtomicU64,
    /// When this node last sent a whole one, Unix milliseconds.
    completed_ms: AtomicU64,
}

/// The reason of a failure that passes within seconds, or not at all. Files have `storage` in its place.
pub(crate) const BRIEF: &str = "brief";
/// The same for one that does not pass.
pub(crate) const FINAL: &str = "final";

pub(crate) fn failed(why: impl ToString) -> Failed {
    Failed { reason: "storage".to_owned(), message: why.to_string() }
}

pub(crate) fn failed_in(queue: &QueueName, why: impl std::fmt::Display) -> Failed {
    failed(format_args!("queue {:?}: {why}", queue.as_str()))
}

pub(crate) const fn shard_of(queue: QueueId) -> u8 {
    logs::shard(queue, logs::SHARDS)
}

impl Failed {
    pub(crate) fn because(self, reason: &str) -> Self {
        Self { reason: reason.to_owned(), ..self }
    }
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

    /// Refuses a prefix that has a subscription without its topic, which has the messages.
    pub(crate) async fn check_backup(&self, prefix: &str) -> Result<(), Fault> {
        let catalogue = &self.inner.catalogue.lock().await.catalogue;
        for queue in catalogue.with_prefix(prefix) {
            if queue
                .settings
                .subscribed_to()
                .is_some_and(|topic| !topic.as_str().starts_with(prefix))
            {
                let why = format!(
                    "the prefix covers subscription {:?}, but not its topic",
                    queue.name.as_str()
                );
                return Err(Fault::Invalid(why.into()));
            }
        }
        Ok(())
    }

    pub(crate) fn new_backup_id(&self) -> String {
        let nth = self.inner.backups.begun.fetch_add(1, Ordering::Relaxed);
        format!("{}-{}-{nth}", self.node_number().unwrap_or(0), self.inner.time.wall_ms())
    }

    pub(crate) fn ask_backup<'a>(
        &'a self,
        id: &'a str,
        question: Question,
    ) -> Boxed<'a, Result<Reply, Failed>> {
        boxed(async move {
            let Some(session) = self.note_question(id, &question)? else {
                return Ok(Reply { resumes: true, ..Reply::default() });
            };
            let reply = session.lock().await.answer(self, question).await;
            // It may have lost its pins meanwhile.
            self.note_question(id, &Question::GoOn).and(reply)
        })
    }

    /// Does at once what must not wait for a disk. Gives the session for any other question.
    fn note_question(
        &self,
        id: &str,
        question: &Question,
    ) -> Result<Option<Arc<tokio::sync::Mutex<Session>>>, Failed> {
        let (mut current, mut ended) =
            (self.inner.backups.current.lock(), self.inner.backups.ended.lock());
        if matches!(question, Question::End) {
            current.take_if(|of| of.id == id);
            id.clone_into(&mut ended);
            return Ok(None);
        }
        let begins = matches!(question, Question::Begin | Question::Keep(..)) && *ended != id;
        current.take_if(|of| {
            begins && of.id != id && of.has_heartbeat && of.asked.elapsed() > SILENT_MAX
        });
        if begins && current.is_none() {
            let (id, asked, pins) = (id.to_owned(), Instant::now(), Arc::default());
            *self.inner.registry.pins.lock() = Arc::downgrade(&pins);
            let session = Ok(Arc::new(Session::new(Arc::clone(&pins)).into()));
            spawn(watch(Arc::downgrade(&self.inner), id.clone()));
            *current = Some(Current { id, asked, has_heartbeat: false, pins, session });
        }
        let Some(current) = current.as_mut().filter(|of| of.id == id) else {
            return Err(match begins {
                true => failed("another backup is running").because(BRIEF),
                false => failed(format_args!(
                    "the client has not read the backup for {IDLE_MAX:?}, or a node has restarted"
                )),
            });
        };
        current.asked = Instant::now();
        let session = current.session.clone()?;
        if let Question::Keep(last, needed) = question {
            current.has_heartbeat = true;
            let mut pins = current.pins.lock();
            pins.retain(|id, _| id > last || needed.contains(id));
            let kept = needed.iter().filter(|_| !planted!("successor_frees_pinned"));
            kept.for_each(|id| _ = pins.entry(*id).or_default());
        }
        Ok((!begins).then_some(session))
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

/// Ends a backup that is not read, or that keeps a full disk from getting its space back.
async fn watch(inner: Weak<Inner>, id: String) {
    loop {
        sleep(CHECK_EVERY).await;
        let Some(broker) = inner.upgrade().map(|inner| Broker { inner }) else { return };
        let mut disks = broker.nodes().iter().flat_map(|node| node.pressure().disks);
        let is_full = disks.any(|disk| disk.level > Level::Ok);
        let is_short = |id| is_full || broker.cluster().is_some_and(|of| of.is_short(shard_of(id)));
        let mut current = broker.inner.backups.current.lock();
        current.take_if(|of| of.asked.elapsed() >= IDLE_MAX);
        let Some(current) = current.as_mut().filter(|of| of.id == id) else { return };
        let mut pins = current.pins.lock();
        if pins.iter().any(|(id, pin)| pin.keeps_space.load(Ordering::Relaxed) && is_short(*id)) {
            let why = "a disk is short of space, and the backup prevented the broker from freeing finished messages there; pause the queues, or try later";
            current.session = Err(failed(why).because("disk"));
            pins.clear();
        }
    }
}

pub(super) async fn step<T>(
    broker: &Broker,
    queue: &Listed,
    step: impl FnOnce(QueueId, crate::owner::ReplyTo<T>) -> Command,
) -> Result<T, Fault> {
    let asked = super::owners::ask(&queue.owner, |answer| step(queue.id, answer));
    in_time(broker.inner.options.answer_max, asked).await
}
