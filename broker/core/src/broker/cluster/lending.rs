//! Throttles that several shards share. The leader of one fixed shard is their *lender*, and every shard's leader leases tokens from it.
//! [`crate::throttle`] decides; this carries the messages.

use super::routes::Route;
use super::{Cluster, calls};
use crate::api::{BucketView, Fault, QueueId, Throttle, ThrottleConflict};
use crate::broker::owners::ask;
use crate::broker::{Broker, Inner};
use crate::event::BucketId;
use crate::logs::SHARDS;
use crate::name::QueueName;
use crate::owner::{self, Command, Select};
use crate::rpc::{Lane, Method, Packet, Responder};
use crate::task::{Boxed, boxed};
use crate::throttle::{Counts, Lender, Request, Response};
use futures_util::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use plimsoll_cluster::id::ShardId;
use plimsoll_cluster::mirror::Lead;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Its leader is the lender. New queues go there last.
pub(in crate::broker) const LENDER: u8 = 0;

/// How long a shard waits for the lender, and the lender for a shard, before it asks again.
const PATIENCE: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(50);
const POLL: Duration = Duration::from_millis(5);
/// How often a shard is asked while its deliveries are on their way. After that they count as late as they can be.
const DRAIN_TRIES: usize = 5;
/// The most parts of counts that are on their way from one shard, for all throttles together.
const PARTS_AT_ONCE: usize = 8;

/// A [`Question`] whose type tells that of its answer.
pub(in crate::broker) trait Ask: Clone + Into<Question> {
    type Answer: Serialize + DeserializeOwned;

    fn reply(answer: Self::Answer) -> Packet {
        Packet::of(&Ok::<_, Failure>(answer))
    }
}

macro_rules! questions {
    ($($(#[$doc:meta])+ $name:ident($($field:ident: $type:ty),+) -> $answer:ty;)+) => {
        /// What the leader of a shard is asked.
        #[derive(Debug, Serialize, Deserialize)]
        pub(in crate::broker) enum Question {$($name($($type),+),)+}

        pub(in crate::broker) mod ask {
            use super::*;
            $(
                $(#[$doc])+
                #[derive(Clone)]
                pub(in crate::broker) struct $name($(pub(in crate::broker) $type),+);

                impl Ask for $name {
                    type Answer = $answer;
                }

                impl From<$name> for Question {
                    fn from($name($($field),+): $name) -> Self {
                        Self::$name($($field),+)
                    }
                }
            )+
        }
    };
}

questions! {
    /// To the lender.
    Lease(request: Request) -> Option<Response>;
    /// What other queues declare, unless this conflicts with it.
    Check(queue: QueueId, name: QueueName, throttle: Throttle) -> Option<Throttle>;
    /// To the lender.
    Bucket(throttle: String, key: Vec<String>) -> BucketView;
    /// From a bucket on. With a term, the lender of that term gathers them.
    Counts(throttle: String, from: u64, term: Option<u64>) -> super::Counts;
    /// Replaces a bucket's hold.
    Hold(bucket: BucketId, time: Duration) -> ();
    /// The messages that wait at throttles.
    Waiting(queues: Vec<QueueName>, select: Select) -> Vec<owner::Waiting>;
}

/// A fault, as far as throttles tell them apart.
#[derive(Debug, Serialize, Deserialize)]
enum Failure {
    Conflict(Box<ThrottleConflict>),
    Full(String),
    Other(String),
}

/// The lender, while this node leads its shard.
#[derive(Debug)]
pub(in crate::broker) struct Lending {
    lead: Lead,
    lender: Mutex<Lender>,
    /// One for each shard, so that a silent one holds up only its own throttles.
    parts: [Semaphore; SHARDS as usize],
}

impl Lending {
    pub(in crate::broker) fn lender(&self) -> MutexGuard<'_, Lender> {
        self.lender.lock()
    }

    /// The shards for which a throttle's gather waits; none if it is over.
    pub(in crate::broker) fn missing(&self, name: &str) -> Option<Vec<u8>> {
        self.lender().gathering.get(name).map(|(_, shards)| shards.iter().copied().collect())
    }

    /// Waits for a throttle's gather.
    pub(in crate::broker) async fn gathered(
        &self,
        name: &str,
        until: Instant,
    ) -> Result<(), Fault> {
        while let Some(missing) = self.missing(name) {
            if Instant::now() >= until || self.lead.has_ended() {
                return Err(Fault::Unavailable(waits_for(name, &missing).into()));
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}

pub(in crate::broker) fn waits_for(name: &str, shards: &[u8]) -> String {
    let whom = match Vec::from_iter(shards.iter().map(u8::to_string)).as_slice() {
        [] => "a majority of the cluster".to_owned(),
        [one] => format!("the leader of shard {one}"),
        all => format!("the leaders of shards {}", all.join(", ")),
    };
    format!("throttle {name:?} is shared, and waits for {whom} to report what was delivered")
}

impl Cluster {
    /// None unless this node is the lender.
    pub(in crate::broker) fn lending(&self, inner: &Inner) -> Option<Arc<Lending>> {
        let mut known = self.lending.lock();
        known.take_if(|lending| lending.lead.has_ended());
        if known.is_none() {
            let lead = self.mirrors.present_lead(ShardId(LENDER.into()))?;
            let lender = Mutex::new(inner.grantor.lender(lead.term()));
            let parts = std::array::from_fn(|_| Semaphore::new(PARTS_AT_ONCE));
            *known = Some(Arc::new(Lending { lead, lender, parts }));
        }
        known.clone()
    }

    /// The same, and begins to gather a throttle if that is still to do.
    pub(in crate::broker) fn lending_of(
        self: &Arc<Self>,
        inner: &Arc<Inner>,
        name: &str,
    ) -> Result<Arc<Lending>, Fault> {
        let lending = self.lending(inner).ok_or_else(owner::elsewhere)?;
        if lending.lender().begin_gather(name, inner.time.boot_us()) {
            let (cluster, inner) = (Arc::clone(self), Arc::clone(inner));
            let (lending, name) = (Arc::clone(&lending), name.to_owned());
            let mut tasks = self.tasks.lock();
            while tasks.try_join_next().is_some() {}
            tasks.spawn(async move {
                tokio::select! {
                    () = cluster.gather(&inner, &lending, &name) => {}
                    () = lending.lead.ended() => {}
                }
            });
        }
        Ok(lending)
    }

    /// It never gives up on a shard, because that may have used the whole limit.
    async fn gather(self: &Arc<Self>, inner: &Inner, lending: &Lending, name: &str) {
        // A shard that joins the claim after this has no tokens of an earlier lender: that one could not show that it leads.
        while self.barrier().await.is_err() {}
        let shards = self.shards_of_throttle(name).await;
        let missing = |change: &dyn Fn(&mut BTreeSet<u8>)| {
            if let Some((_, shards)) = lending.lender().gathering.get_mut(name) {
                change(shards);
            }
        };
        let missing = &missing;
        let gather = |shard: u8| async move {
            let gathered = self.gather_shard(inner, lending, shard, name).await;
            gathered.map(|()| missing(&|missing| _ = missing.remove(&shard)))
        };
        loop {
            missing(&|missing| missing.clone_from(&shards));
            match try_join_all(shards.iter().copied().map(gather)).await {
                Ok(_) => return lending.lender().end_gather(name),
                Err(_) => lending.lender().restart_gather(name),
            }
        }
    }

    /// Counts each part as it comes. Fails if the shard's leader changes between two: the next may have merged its buckets.
    async fn gather_shard(
        self: &Arc<Self>,
        inner: &Inner,
        lending: &Lending,
        shard: u8,
        name: &str,
    ) -> Result<(), Fault> {
        let (mut next, mut term) = (Some(0), None);
        while let Some(from) = next {
            let _turn = lending.parts[usize::from(shard)].acquire().await;
            let part = async {
                let question = ask::Counts(name.to_owned(), from, Some(lending.lead.term()));
                let counts =
                    self.ask_shard(shard, question, Instant::now() + PATIENCE).await.ok()?;
                let told_at = inner.time.boot_us();
                while !lending.lender().has_declarations(shard, counts.version) {
                    sleep(POLL).await;
                }
                Some((counts, told_at))
            };
            let Ok(Some((mut counts, told_at))) = timeout(5 * PATIENCE, part).await else {
                if planted!("gather_skips_silent") {
                    break;
                }
                sleep(RETRY).await;
                continue;
            };
            if *term.get_or_insert(counts.version.0) != counts.version.0 {
                return Err(owner::elsewhere());
            }
            while !planted!("no_gather")
                && lending.lender().ledger.absorb(name, &mut counts, told_at)
            {
                tokio::task::yield_now().await;
            }
            next = counts.next;
        }
        Ok(())
    }

    /// Asks the leader of a shard once, on this node or another.
    pub(in crate::broker) async fn ask_shard<Q: Ask>(
        self: &Arc<Self>,
        shard: u8,
        question: Q,
        until: Instant,
    ) -> Result<Q::Answer, Fault> {
        let question = question.into();
        let silent = |why: &str| Fault::Unavailable(format!("shard {shard}: {why}").into());
        let exchange = async {
            let Route::There(peer) = self.route(Some(shard), until).await? else {
                return Ok(self.answer_shard(shard, question).await);
            };
            let lane =
                if matches!(question, Question::Lease(_)) { Lane::Urgent } else { Lane::Other };
            let mut packet = calls::Lending::call();
            calls::Lending::put_request(&mut packet, &(shard, question));
            tokio::select! {
                biased;
                reply = self.rpc.call(&peer, lane, packet) => reply.map_err(|_| silent("its leader cannot be reached")),
                () = self.replaced(shard, &peer) => Err(silent("its leader has changed")),
            }
        };
        let reply = timeout_at(until, exchange).await;
        let reply = reply.map_err(|_| silent("its leader does not answer"))??.take_json();
        match reply.map_err(|why| silent(&why.to_string()))? {
            Ok(answer) => Ok(answer),
            Err(Failure::Conflict(conflict)) => Err(Fault::ThrottleConflict(conflict)),
            Err(Failure::Full(why)) => Err(Fault::ThrottlesFull(why.into())),
            Err(Failure::Other(why)) => Err(Fault::Unavailable(why.into())),
        }
    }

    /// The same for as long as a request waits for a failover. The question must bear repeating.
    pub(in crate::broker) async fn keep_asking<Q: Ask>(
        self: &Arc<Self>,
        shard: u8,
        question: Q,
    ) -> Result<Q::Answer, Fault> {
        let until = Self::deadline();
        loop {
            match self.ask_shard(shard, question.clone(), until).await {
                Err(Fault::Unavailable(_)) if Instant::now() + 2 * RETRY < until => {
                    sleep(RETRY).await
                }
                answer => return answer,
            }
        }
    }

    async fn answer_shard(self: &Arc<Self>, shard: u8, question: Question) -> Packet {
        Box::pin(self.try_answer(shard, question)).await.unwrap_or_else(|fault| {
            Packet::of(&Err::<(), _>(match fault {
                Fault::ThrottleConflict(conflict) => Failure::Conflict(conflict),
                Fault::ThrottlesFull(why) => Failure::Full(why.to_string()),
                other => Failure::Other(other.to_string()),
            }))
        })
    }

    fn try_answer(
        self: &Arc<Self>,
        shard: u8,
        question: Question,
    ) -> Boxed<'_, Result<Packet, Fault>> {
        boxed(async move {
            let inner = &self.inner()?;
            let owner = inner.owners.all.get(usize::from(shard)).ok_or_else(owner::elsewhere)?;
            let gathered = async |name: &str| {
                let lending = self.lending_of(inner, name)?;
                lending.gathered(name, Instant::now() + PATIENCE / 4).await.map(|()| lending)
            };
            if shard == LENDER && matches!(question, Question::Check(..)) {
                // Its claim may be news to this node.
                self.barrier().await?;
            }
            Ok(match question {
                Question::Lease(request) => ask::Lease::reply(self.lend(inner, &request).await?),
                Question::Check(queue, name, asked) if self.is_shared(&asked.name).await => {
                    let lending = gathered(&asked.name).await?;
                    ask::Check::reply(lending.lender().check(
                        (queue, &name),
                        &asked,
                        inner.time.boot_us(),
                    )?)
                }
                Question::Check(queue, name, asked) => {
                    inner.grantor.ledger().check(queue, &name, &[], &[asked])?;
                    ask::Check::reply(None)
                }
                Question::Bucket(name, key) => {
                    let (lending, now) = (gathered(&name).await?, inner.time.boot_us());
                    let view: BucketView = lending.lender().ledger.bucket(&name, key, 0, now);
                    ask::Bucket::reply(view)
                }
                Question::Counts(name, from, term) => {
                    let command = |to| Command::counts(name.clone(), from, term, to);
                    let mut counts = ask(owner, command).await?;
                    for _ in 1..DRAIN_TRIES {
                        if counts.is_open() {
                            sleep(POLL).await;
                            counts = ask(owner, command).await?;
                        }
                    }
                    ask::Counts::reply(counts)
                }
                Question::Hold(bucket, time) => ask::Hold::reply(
                    ask(owner, |to| Command::replace_hold(bucket, time, to)).await?,
                ),
                Question::Waiting(queues, select) => ask::Waiting::reply(
                    Broker { inner: Arc::clone(inner) }.waiting_here(&queues, select).await?,
                ),
            })
        })
    }

    async fn lend(
        self: &Arc<Self>,
        inner: &Arc<Inner>,
        request: &Request,
    ) -> Result<Option<Response>, Fault> {
        let lending = self.lending(inner).ok_or_else(owner::elsewhere)?;
        if request.declares() {
            // So any later lender gathers these names from this leader of the shard, or from a later one.
            if !planted!("no_leader_check") && !lending.lead.holds().await {
                return Err(owner::elsewhere());
            }
            let names = lending.lender().declare(request);
            names.iter().try_for_each(|name| self.lending_of(inner, name).map(drop))?;
        }
        let mut lender = lending.lender();
        Ok(lender.lend(request, inner.time.boot_us()))
    }
}

/// Answers another node's question.
pub(super) async fn serve(cluster: Arc<Cluster>, mut call: Packet, responder: Responder) {
    match call.take().and_then(|_| calls::Lending::take_request(&mut call)) {
        Ok((shard, question)) => {
            responder.finish(cluster.answer_shard(shard, question).await, None)
        }
        Err(why) => responder.refuse(why.to_string()),
    }
}

/// Reads any bytes as such a question, for fuzzing.
pub(super) fn parse(bytes: &[u8]) {
    drop(serde_json::from_slice::<(u8, Question)>(bytes));
}

/// Carries the requests of a shard that this node leads to the lender, one at a time.
pub(super) async fn lease(cluster: Arc<Cluster>, inner: Arc<Inner>, shard: u8) {
    let (signal, owner) =
        (inner.grantor.ledger().lease_signal(shard), &inner.owners.all[usize::from(shard)]);
    let Some(signal) = signal else { return };
    loop {
        let now = inner.time.boot_us();
        let next = inner.grantor.ledger().lease_request(shard, now);
        let request = match next {
            Ok(request) => request,
            Err(None) => {
                signal.notified().await;
                continue;
            }
            Err(Some(at)) => {
                let _ = timeout(Duration::from_micros(at - now), signal.notified()).await;
                continue;
            }
        };
        let question = ask::Lease(request.clone());
        let asked = cluster.ask_shard(LENDER, question, Instant::now() + PATIENCE);
        let response: Option<Response> = asked.await.ok().flatten();
        let now = inner.time.boot_us();
        let queues = inner.grantor.ledger().lease_response(request, response.as_ref(), now);
        if !queues.is_empty() {
            // An owner that is too busy for this finds the news at its next tick.
            let _ = owner.commands.try_send(Command::leased(queues));
        }
        // The lender may be this node, and then nothing above has waited.
        tokio::task::yield_now().await;
    }
}
