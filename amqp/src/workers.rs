//! Which publishes are those of running jobs. AMQP does not say, and frameworks publish on other connections than they consume on.
//! So all connections with a consumer's token and address count as that worker's, on any node.

use crate::link::{Link, PATIENCE};
use crate::nodes::Question;
use parking_lot::Mutex;
use plimsoll_broker_core::api::Seq;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Caller, Error};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the result of a search for consumers holds.
const FOUND_FOR: Duration = Duration::from_secs(5);
/// So many jobs of each connection and queue are passed to `explain`.
const NAMED_MAX: usize = 16;

/// What the connections of one worker have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Identity {
    token: Option<u64>,
    address: IpAddr,
}

impl Identity {
    const fn connections(self) -> RangeInclusive<(Self, u64)> {
        (self, 0)..=(self, u64::MAX)
    }
}

/// Who publishes to a queue. Each may do more than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    #[default]
    Publisher,
    Worker,
    WorkerOfQueue,
}

/// Queues that are served, each with jobs that are not settled.
type Jobs = Vec<(QueueName, Vec<Seq>)>;

#[derive(Debug, Default)]
struct Consumed {
    /// A queue stays until the connection ends, because jobs still run after an early ack, and after their consumer is cancelled.
    jobs: BTreeMap<QueueName, BTreeSet<Seq>>,
    /// When a publish of its worker last had to wait.
    waited: Option<Instant>,
}

/// This node's connections that have consumed, by identity and number.
#[derive(Debug, Default)]
pub(crate) struct Workers(Mutex<BTreeMap<(Identity, u64), Shared>>);

type Shared = Arc<Mutex<Consumed>>;

impl Workers {
    /// What a worker consumes on this node. Also notes whether one of its publishes waits.
    pub(crate) fn find(&self, identity: Identity, waits: bool) -> Jobs {
        let mut found = Jobs::new();
        for (_, consumed) in self.0.lock().range(identity.connections()) {
            let mut consumed = consumed.lock();
            consumed.waited = waits.then(Instant::now).or(consumed.waited);
            for (queue, jobs) in &consumed.jobs {
                found.push((queue.clone(), jobs.iter().take(NAMED_MAX).copied().collect()));
            }
        }
        found
    }
}

/// A connection's part in a worker.
#[derive(Debug)]
pub(crate) struct Membership {
    identity: Identity,
    consumed: Shared,
    /// When all nodes were last searched, and the queues that the worker served then.
    found: Mutex<(Option<Instant>, BTreeSet<QueueName>)>,
}

impl Membership {
    pub(crate) fn new(caller: &Caller, address: IpAddr) -> Self {
        let identity = Identity { token: caller.token_number(), address: address.to_canonical() };
        Self { identity, consumed: Arc::default(), found: Mutex::default() }
    }

    pub(crate) fn note_job(&self, queue: &QueueName, job: Seq, is_held: bool) {
        match self.consumed.lock().jobs.get_mut(queue) {
            Some(jobs) if is_held => _ = jobs.insert(job),
            Some(jobs) => _ = jobs.remove(&job),
            None => {}
        }
    }

    pub(crate) fn has_consumed(&self) -> bool {
        !self.consumed.lock().jobs.is_empty()
    }

    /// Whether its jobs may be waiting for a publish, on any connection.
    pub(crate) fn jobs_wait(&self) -> bool {
        self.consumed.lock().waited.is_some_and(|at| at.elapsed() < FOUND_FOR)
    }

    fn has_found(&self, test: impl FnOnce(&BTreeSet<QueueName>) -> bool) -> bool {
        let (searched, queues) = &*self.found.lock();
        searched.is_some_and(|at| at.elapsed() < FOUND_FOR) && test(queues)
    }
}

impl Link {
    /// It consumes from a queue. One that ends with its clients makes no worker: web servers read their results from those.
    pub(crate) fn join_workers(&self, queue: &QueueName) {
        let (service, Membership { identity, consumed, .. }) = (&self.queues.service, &self.worker);
        let is_temporary = service.topology(|topology| {
            topology.queue(queue).is_some_and(|flags| flags.exclusive || flags.auto_delete)
        });
        if is_temporary || !service.has_queue(queue) || consumed.lock().jobs.contains_key(queue) {
            return;
        }
        self.queues.workers.0.lock().insert((*identity, self.number), Arc::clone(consumed));
        let jobs = &mut consumed.lock().jobs;
        if jobs.len().is_power_of_two() {
            jobs.retain(|queue, _| service.has_queue(queue));
        }
        jobs.entry(queue.clone()).or_default();
    }

    /// It consumes from a queue that it calls so.
    pub(crate) fn note_celery_name(&self, queue: &str) {
        if let Some(name) = crate::celery::worker_name(queue) {
            self.celery_name.get_or_init(|| name.to_owned());
        }
    }

    pub(crate) fn leave_workers(&self) {
        self.queues.workers.0.lock().remove(&(self.worker.identity, self.number));
    }

    /// As far as this node knows without a search.
    pub(crate) fn is_worker(&self) -> bool {
        let connections = self.worker.identity.connections();
        let is_here = self.queues.workers.0.lock().range(connections).next().is_some();
        is_here || self.owes_acks() || self.worker.has_found(|queues| !queues.is_empty())
    }

    pub(crate) fn role(&self, target: &QueueName) -> Role {
        if self.worker.has_found(|queues| queues.contains(target)) {
            Role::WorkerOfQueue
        } else if self.is_worker() {
            Role::Worker
        } else {
            Role::Publisher
        }
    }

    /// Searches all nodes for its worker's consumers, because a publish has to wait. Gives nothing if it has just done so.
    pub(crate) async fn find_consumers(&self) -> Jobs {
        let (identity, waits) = (self.worker.identity, self.is_worker());
        match &mut self.worker.found.lock().0 {
            Some(searched) if searched.elapsed() < PATIENCE => return Jobs::new(),
            searched => *searched = Some(Instant::now()),
        }
        let mut jobs = self.queues.workers.find(identity, waits);
        // A question must name a queue, but this one is about none.
        if let Ok(any) = QueueName::new("any") {
            let answers =
                self.queues.ask_all::<Jobs>(&any, || Question::Worker { identity, waits });
            jobs.extend(answers.await.into_iter().flatten());
        }
        self.worker.found.lock().1 = jobs.iter().map(|(queue, _)| queue.clone()).collect();
        jobs
    }

    /// A publish in this role has failed for now. Finds out whether it has a better one, or else tells which jobs may wait for it.
    pub(crate) async fn note_refusal(&self, target: &QueueName, role: Role, error: &Error) {
        let held = self.find_consumers().await;
        if self.role(target) <= role {
            for (queue, jobs) in held.into_iter().filter(|(_, jobs)| !jobs.is_empty()) {
                self.caller.note_waiting_jobs(&queue, jobs, target, error);
            }
        }
    }
}
