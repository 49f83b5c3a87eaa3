//! The broker as its callers see it: cheap to clone, every call may be made from any task.

mod attention;
mod audit;
pub(crate) mod backup;
pub(crate) mod backup_file;
mod backup_session;
mod balance;
mod catalogue;
mod cluster;
mod dead;
mod failure;
mod filter;
mod jobs;
mod large;
mod limits;
mod look_up;
mod memory;
mod message;
mod options;
mod outcome;
mod owners;
pub(crate) mod restore;
mod routing;
mod running;
mod salvage;
mod schedules;
mod search;
mod settings;
mod settle;
mod sizes;
mod start;
mod startable;
mod stats;
mod survey;
mod throttles;
mod tokens;
mod topics;
mod transfer;
mod usage;
mod webhook;

pub(crate) use crate::audit::Actor;
pub(crate) use crate::owner::{Credit, Held, Shown};
pub use crate::owner::{Exchange, Exchanges, Handoff, Received};
pub use cluster::parse_question;

pub(crate) use catalogue::RoutingError;
pub use cluster::ClusterOptions;
#[cfg(test)]
pub(crate) use cluster::NodeMethod;
pub(crate) use cluster::{CatchingUp, Cluster, Route, Section, Terms};
pub use cluster::{ClusterChange, ClusterView, CopyStatus, NodeStatus, ShardStatus};
pub use options::BrokerOptions;
pub use outcome::Standing;
pub use restore::{RestoreNeeds, RestorePart};
pub use salvage::{Salvage, SalvagedShard};
pub use schedules::check_schedule;
pub use stats::BrokerStats;
pub use survey::QueueHistory;
pub use usage::{deduct_finished, without_base};

use crate::activity::Histogram;
use crate::api::bounds::Bounds;
use crate::api::{
    Attributes, Balance, Consumer, Declaration, Declared, Deleted, Exemptions, Explained, Fault,
    FullQueue, NewMessage, Paused, PublishAnswer, Purged, QueueId, QueueSettings, QueueSummary,
    QueueTotals, QueueView, Receive, StoredMessage,
};
use crate::audit::{Action, Audit};
use crate::boot::Time;
use crate::dedup::Digests;
use crate::feed::Feed;
use crate::name::{ConsumerName, QueueName};
use crate::outcome::{Outcomes, Writing};
use crate::owner::{Command, Listed, Registry, STOP_MAX};
use crate::rates::Keeping;
use crate::task::{Boxed, boxed, spawn, spawn_blocking};
use crate::throttle::Grantor;
use parking_lot::Mutex;
use plimsoll::Node;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Why a broker does not start.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The storage cannot be opened.
    #[error(transparent)]
    Open(#[from] plimsoll::error::OpenError),
    /// The directories are not those of one broker, or the catalogue cannot be read; a sentence.
    #[error("{0}")]
    Data(Arc<str>),
}

#[derive(Debug)]
struct Inner {
    catalogue: Arc<catalogue::Store>,
    settings: Arc<settings::Settings>,
    transfers: transfer::Transfers,
    owners: Arc<owners::Owners>,
    registry: Arc<Registry>,
    grantor: Arc<Grantor>,
    nodes: Vec<Node>,
    cluster: Option<Arc<Cluster>>,
    bootstrap_failure: Mutex<Option<crate::api::AttentionItem>>,
    bounds: Bounds,
    /// As they were at the start.
    options: BrokerOptions,
    time: Time,
    audit: Audit,
    results: outcome::Results,
    activity: survey::Activity,
    writers: Writers,
    backups: backup::Backups,
    searches: search::Threads,
    digests: Digests,
}

/// The tasks that write logs in the background.
#[derive(Debug)]
struct Writers {
    audit: Mutex<Option<JoinHandle<()>>>,
    outcomes: Writing,
    traces: Writing,
    quotas: Keeping,
    /// One for each data directory.
    upkeep: Vec<crate::logs::background::Task>,
}

/// A running broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Broker {
    inner: Arc<Inner>,
}

impl Inner {
    fn begin_retention(&self) {
        if let Some(ms) = self.options.retention_ms() {
            self.registry.retention_ms.get_or_init(|| ms);
        }
    }
}

impl Broker {
    /// Opens storage, catalogue, shards and queues. Accepts everything from when it returns.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(options: BrokerOptions) -> Result<Self, StartError> {
        Self::begin(options, None).await
    }

    /// The same as a node of a cluster, if one is given. Its calls then work for the queues that this node owns; a [service](crate::service) forwards
    /// calls for the others. It runs until it is [stopped](Broker::stop).
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_in_cluster(
        options: BrokerOptions,
        cluster: impl Into<Option<ClusterOptions>>,
    ) -> Result<Self, StartError> {
        Self::begin(options, cluster.into()).await
    }

    /// Takes no new work, answers what is under way, closes the storage clean. Calls made from now on are answered with
    /// [`Fault::Unavailable`].
    pub async fn stop(&self) {
        let inner = &self.inner;
        inner.owners.refuse_work();
        if let Some(cluster) = &inner.cluster {
            cluster.refuse_work(crate::owner::stopping());
        }
        // What is on its way between two queues is found with the next start.
        inner.transfers.stop();
        // A declaration that is under way ends first, if its disk lets it.
        let keeper = tokio::time::timeout(STOP_MAX, inner.catalogue.lock()).await;
        let mut ending = Vec::new();
        for owner in &inner.owners.all {
            let (answer, ended) = tokio::sync::oneshot::channel();
            if owner.stop.send(answer).is_ok() {
                ending.push(ended);
            }
        }
        // Each ends in time by itself.
        for ended in ending {
            let _ = ended.await;
        }
        drop(keeper);
        if let Some(cluster) = &inner.cluster {
            cluster.stop().await;
        }
        tokio::join!(
            inner.end_audit(),
            inner.writers.outcomes.stop(),
            inner.writers.traces.stop(),
            inner.writers.quotas.stop(),
            futures_util::future::join_all(
                inner.writers.upkeep.iter().map(|task| task.stop(STOP_MAX))
            )
        );
        let closing: Vec<_> = inner
            .nodes
            .iter()
            .map(|node| {
                let node = node.clone();
                spawn_blocking(move || node.close())
            })
            .collect();
        let until = tokio::time::Instant::now() + STOP_MAX;
        for node in closing {
            match tokio::time::timeout_at(until, node).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => tracing::error!(%error, "a log was not closed cleanly"),
                Ok(Err(error)) => tracing::error!(%error, "the storage was not closed"),
                Err(_) => tracing::error!("the disk hangs: the storage was not closed"),
            }
        }
    }
}

// Only Plimsoll's own crates use the other methods.
#[doc(hidden)]
impl Broker {
    /// Queues that cannot be read or written, by name: why, and since when in Unix milliseconds. How many messages they hold is
    /// not known. Reads memory only and never waits.
    #[must_use]
    pub fn troubled(&self) -> Vec<(QueueName, String, u64)> {
        self.inner.registry.troubled()
    }

    pub(crate) fn is_troubled(&self, name: &QueueName) -> bool {
        self.inner.registry.find(name).is_ok_and(|listed| listed.is_troubled())
    }

    fn begin(
        options: BrokerOptions,
        cluster: Option<ClusterOptions>,
    ) -> Boxed<'static, Result<Self, StartError>> {
        boxed(async move {
            let broker = Self { inner: Arc::new(start::start(options, cluster).await?) };
            broker.inner.settings.apply_kept_limits().await;
            if let Some(cluster) = broker.cluster() {
                cluster.begin(&broker, &broker.inner.catalogue.lock().await.log);
            } else {
                broker.inner.begin_retention();
                // With many queues it goes on in the background.
                let migration = catalogue::migrate(Arc::downgrade(&broker.inner.catalogue));
                let _ = tokio::time::timeout(Duration::from_secs(2), crate::task::spawn(migration))
                    .await;
            }
            Ok(broker)
        })
    }

    pub(crate) fn bounds(&self) -> Bounds {
        self.inner.bounds
    }

    pub(crate) fn feed(&self) -> &Arc<Feed> {
        &self.inner.activity.feed
    }

    pub(crate) fn outcomes(&self) -> &Outcomes {
        &self.inner.results.outcomes
    }

    pub(crate) fn time(&self) -> &Time {
        &self.inner.time
    }

    /// How long publishes took to be confirmed, and how long messages waited for their first delivery.
    pub(crate) fn histograms(&self) -> [&Histogram; 2] {
        [&self.inner.activity.confirms, &self.inner.activity.waits]
    }

    pub(crate) fn totals_of(&self, name: &QueueName) -> Result<QueueTotals, Fault> {
        Ok(self.inner.registry.find(name)?.totals())
    }

    /// The storage of each data directory: levels, statistics, limits.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.inner.nodes
    }

    /// Queues that refuse publishes because they are full, by name; each from its first refusal until a tenth of its room is
    /// free again. Reads memory only.
    #[must_use]
    pub fn full(&self) -> Vec<FullQueue> {
        self.inner.registry.full()
    }

    /// What happened to the messages of each queue since the start, by name. Reads memory only and never waits.
    #[must_use]
    pub fn totals(&self) -> Vec<(QueueName, QueueTotals)> {
        self.inner.registry.totals()
    }

    /// Asks the owner of a queue. What it has not answered in time may be done all the same.
    async fn ask<T>(
        &self,
        name: &QueueName,
        command: impl FnOnce(QueueId, crate::owner::ReplyTo<T>) -> Command,
    ) -> Result<T, Fault> {
        self.ask_within(name, self.inner.options.answer_max, command).await
    }

    async fn ask_within<T>(
        &self,
        name: &QueueName,
        time: Duration,
        command: impl FnOnce(QueueId, crate::owner::ReplyTo<T>) -> Command,
    ) -> Result<T, Fault> {
        self.inner.owners.check_running()?;
        let listed = self.inner.registry.find(name)?;
        self.ask_listed(name, &listed, time, command).await
    }

    async fn ask_listed<T>(
        &self,
        name: &QueueName,
        listed: &Listed,
        time: Duration,
        command: impl FnOnce(QueueId, crate::owner::ReplyTo<T>) -> Command,
    ) -> Result<T, Fault> {
        let asked = owners::ask(&listed.owner, |answer| command(listed.id, answer));
        let answer = tokio::time::timeout(time, asked).await;
        let answer = answer.unwrap_or_else(|_| Err(no_answer(time, listed.trouble())));
        answer.map_err(|fault| self.or_deleted(name, listed.id, fault))
    }

    /// Asks what changes nothing: without an answer nothing can have been done.
    async fn look<T>(
        &self,
        name: &QueueName,
        command: impl FnOnce(QueueId, crate::owner::ReplyTo<T>) -> Command,
    ) -> Result<T, Fault> {
        self.ask(name, command).await.map_err(transfer::not_done)
    }

    /// What was not done for a queue that was deleted meanwhile was not done for that.
    fn or_deleted(&self, name: &QueueName, id: QueueId, fault: Fault) -> Fault {
        let there = self.inner.registry.find(name).is_ok_and(|listed| listed.id == id);
        match fault {
            Fault::Unavailable(_) | Fault::NotServed(_) | Fault::Invalid(_) if !there => {
                Fault::NoQueue(name.clone())
            }
            other => other,
        }
    }

    /// Declares a queue; `if_match` is the revision that it must have to be changed. Goes on when the caller leaves.
    ///
    /// # Errors
    /// Other settings, another revision, settings out of bounds, or of storage.
    pub async fn declare(
        &self,
        name: &QueueName,
        settings: QueueSettings,
        if_match: Option<u64>,
    ) -> Result<Declared, Fault> {
        let awaits_start = settings.subscription.is_some() && self.cluster().is_none();
        let declared = self.declare_with(name, settings, if_match, None).await?;
        if awaits_start {
            self.await_start(name).await?;
        }
        Ok(declared)
    }

    /// The same for a token with a prefix.
    pub(crate) fn declare_with<'a>(
        &'a self,
        name: &'a QueueName,
        settings: QueueSettings,
        if_match: Option<u64>,
        prefix: Option<&str>,
    ) -> Boxed<'a, Result<Declared, Fault>> {
        let (name, by) = (name.clone(), catalogue::Declarer::Client(prefix.map(str::len)));
        self.change(move |store| store.declare(name.clone(), settings.clone(), if_match, by))
    }

    /// Changes the catalogue. Goes on when the caller leaves.
    fn change<
        T: Send + 'static,
        F: Future<Output = Result<T, catalogue::Unchanged>> + Send + 'static,
    >(
        &self,
        change: impl Fn(Arc<catalogue::Store>) -> F + Send + 'static,
    ) -> Boxed<'_, Result<T, Fault>> {
        let store = Arc::clone(&self.inner.catalogue);
        let work = catalogue::again(move || change(Arc::clone(&store)));
        boxed(in_time(self.inner.options.answer_max, detached(work)))
    }

    /// Deletes a queue with all that it holds: gone for good when this returns. Goes on when the caller leaves.
    ///
    /// # Errors
    /// No such queue, another revision, or of storage.
    pub async fn delete(&self, name: &QueueName, if_match: Option<u64>) -> Result<Deleted, Fault> {
        self.delete_here(name, if_match, false, None).await
    }

    /// The same. With `as_owner`, a node of a cluster refuses unless it owns the queue. So no other owner can miss the deletion.
    pub(crate) fn delete_here<'a>(
        &'a self,
        name: &'a QueueName,
        if_match: Option<u64>,
        as_owner: bool,
        if_empty: Option<crate::api::Ignored>,
    ) -> Boxed<'a, Result<Deleted, Fault>> {
        let name = name.clone();
        self.change(move |store| store.delete(name.clone(), if_match, as_owner, if_empty))
    }

    /// At most `max` queues by name after `after`. Reads memory only and never waits.
    #[must_use]
    pub fn list(&self, after: Option<&str>, max: usize) -> Vec<QueueSummary> {
        self.inner.registry.list(after, max)
    }

    /// All that can be seen of a queue.
    ///
    /// # Errors
    /// No such queue.
    pub async fn show(&self, name: &QueueName) -> Result<QueueView, Fault> {
        Ok(self.show_all(name).await?.0)
    }

    /// The same with its balance.
    pub(crate) async fn show_all(&self, name: &QueueName) -> Result<(QueueView, Balance), Fault> {
        self.look(name, Command::show).await
    }

    /// Publishes messages in order; an answer for each. After the first refusal for pressure or fullness the rest is refused
    /// too. Goes on when the caller leaves.
    ///
    /// # Errors
    /// What holds for all of them: no such queue, too many, one that is too large.
    pub async fn publish(
        &self,
        name: &QueueName,
        messages: Vec<NewMessage>,
    ) -> Result<Vec<PublishAnswer>, Fault> {
        self.publish_held(name, messages, None, Exemptions::default()).await
    }

    /// The same; `held` is dropped when the messages leave memory, which may be after the answer: a publish whose caller has
    /// left, or has waited long enough, still has its bytes here until the disk takes them.
    pub(crate) async fn publish_held(
        &self,
        name: &QueueName,
        mut messages: Vec<NewMessage>,
        held: Held,
        exemptions: Exemptions,
    ) -> Result<Vec<PublishAnswer>, Fault> {
        let publish_max = self.bounds().publish_max;
        if messages.is_empty() || messages.len() > publish_max {
            let said = format!("{} messages, 1 to {publish_max} are allowed", messages.len());
            return Err(Fault::Invalid(said.into()));
        }
        for one in &messages {
            let max = match exemptions.payload_max {
                true => crate::api::LARGE_PAYLOAD_MAX,
                false => self.payload_max(name, one.payload.len()),
            };
            crate::message::check_within(one, max)?;
        }
        let (listed, begun) = (self.inner.registry.find(name)?, self.inner.time.elapsed());
        messages.iter_mut().for_each(|message| message.attributes = Attributes::NONE);
        listed.classify(&mut messages, &self.inner.time).await?;
        self.inner.owners.check_running()?;
        let id = listed.id;
        // Here, because many threads can do this at once, and a shard has one task.
        let content =
            if self.may_have_format_3() { Digests::content } else { Digests::quick_content };
        let hash =
            |of: &NewMessage| of.key.as_ref().map_or(0, |_| content(&self.inner.digests, of));
        let hashes = match messages.iter().any(|of| self.is_large_message(of)) {
            true => self.hash_large(&messages).await,
            false => messages.iter().map(hash).collect(),
        };
        // A queue that has taken the name meanwhile may have another script.
        let answers = self
            .ask_listed(name, &listed, self.inner.options.answer_max, |queue, answer| {
                Command::Publish(queue, (messages, hashes, exemptions), held, answer)
            })
            .await?;
        if answers.iter().any(Result::is_ok) {
            self.inner.activity.confirms.add(self.inner.time.elapsed().saturating_sub(begun));
        }
        let answers = answers.into_iter();
        Ok(answers.map(|answer| answer.map_err(|fault| self.or_deleted(name, id, fault))).collect())
    }

    /// Waits for messages and leases them. Dropping the future undoes what it was about to get.
    ///
    /// # Errors
    /// No such queue, numbers out of bounds, or of storage.
    pub async fn receive(&self, name: &QueueName, ask: Receive) -> Result<Received, Fault> {
        self.receive_on_credit(name, ask, None, None).await
    }

    /// The same for a stream, which gets no more than its credit.
    pub(crate) async fn receive_on_credit(
        &self,
        name: &QueueName,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
    ) -> Result<Received, Fault> {
        ask.check(self.bounds())?;
        if let Some(declaration) = declaration.as_ref().filter(|_| self.cluster().is_some()) {
            Box::pin(self.claim(name, declaration)).await?;
        }
        // Given up, it is undone: nothing stays leased.
        let time = self.inner.options.answer_max + ask.wait;
        self.ask_within(name, time, |queue, answer| {
            Command::Receive(queue, ask, credit, declaration, answer)
        })
        .await
    }

    /// Undoes the deliveries of a stream with these numbers. Their handoffs must be done.
    pub(crate) async fn take_back(
        &self,
        name: &QueueName,
        credit: Arc<Credit>,
        numbers: Range<u64>,
    ) -> Result<(), Fault> {
        self.ask(name, |queue, answer| Command::take_back(queue, credit, numbers, answer)).await
    }

    /// Undoes a consumer's deliveries, except those with these receipts.
    pub(crate) async fn undo_others(
        &self,
        name: &QueueName,
        consumer: ConsumerName,
        receipts: Vec<String>,
    ) -> Result<(), Fault> {
        self.ask(name, |queue, answer| Command::undo_others(queue, consumer, receipts, answer))
            .await
    }

    /// Ready messages in the order of delivery, without leasing them.
    ///
    /// # Errors
    /// No such queue, or of storage.
    pub async fn peek(&self, name: &QueueName, max: usize) -> Result<Vec<StoredMessage>, Fault> {
        self.peek_up_to(name, max, None).await
    }

    /// Deletes what is ready, retries included, and what is dead too if asked; what is in flight stays.
    ///
    /// # Errors
    /// No such queue, or of storage.
    pub async fn purge(&self, name: &QueueName, dead: bool) -> Result<Purged, Fault> {
        self.ask_audited(name, Action::Purge, move |queue, answer| {
            Command::Purge(queue, dead, answer)
        })
        .await
    }

    /// Stops delivery, or lets it go on; publishes and acks go on in any case.
    ///
    /// # Errors
    /// No such queue, or of storage.
    pub async fn pause(&self, name: &QueueName, paused: bool) -> Result<Paused, Fault> {
        let action = if paused { Action::Pause } else { Action::Resume };
        self.ask_audited(name, action, move |queue, answer| Command::pause(queue, paused, answer))
            .await
    }

    /// Why publishers and receivers wait (Q7).
    ///
    /// # Errors
    /// No such queue.
    pub async fn explain(&self, name: &QueueName) -> Result<Explained, Fault> {
        let mut explained = self.look(name, Command::explain).await?;
        explained.receive.extend(self.explain_throttles(name).await?);
        let (registry, time) = (&self.inner.registry, &self.inner.time);
        let (listed, now) =
            (registry.find(name)?, (time.elapsed().as_secs(), registry.step(), time.wall_ms()));
        listed.complete(&listed.summary(name), &mut explained, now);
        Ok(explained)
    }

    /// Queues whose dead letters wait, why, and since when in Unix milliseconds. Reads memory only and never waits.
    #[must_use]
    pub fn waiting_letters(&self) -> Vec<(QueueName, String, u64)> {
        let waits = |(name, queue): (QueueName, Arc<Listed>)| {
            queue.letters.waits().map(|(since, why)| (name, why, since))
        };
        self.inner.registry.with_letters().into_iter().filter_map(waits).collect()
    }

    /// Who received lately: at most 1,000, the latest first.
    ///
    /// # Errors
    /// No such queue.
    pub async fn consumers(&self, name: &QueueName) -> Result<Vec<Consumer>, Fault> {
        self.look(name, Command::consumers).await
    }
}

/// Reads any bytes as the JSON that nodes store and exchange beside their queues, for fuzzing.
pub fn parse_shared(bytes: &[u8]) {
    crate::outcome::parse(bytes);
    crate::rates::parse(bytes);
    search::parse(bytes);
    crate::timetable::parse(bytes);
    cluster::parse_settings(bytes);
}

/// What is not answered in time may be done all the same.
async fn in_time<T>(
    time: Duration,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    tokio::time::timeout(time, work).await.unwrap_or_else(|_| Err(no_answer(time, None)))
}

fn no_answer(time: Duration, cause: Option<String>) -> Fault {
    let cause = cause.as_deref().unwrap_or("the disk does not respond, or cannot be written");
    Fault::Unknown(format!("no answer within {} s: {cause}", time.as_secs()).into())
}

/// Runs to its end even if nobody waits for it any more.
async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, Fault>> + Send + 'static,
) -> Result<T, Fault> {
    let done = spawn(Actor::current().does(work)).await;
    done.unwrap_or_else(|error| Err(Fault::Unknown(error.to_string().into())))
}
