//! Which publishes are those of running jobs. AMQP does not say, and frameworks publish on other connections than they consume on.
//! So all connections with a consumer's token and address count as that worker's, on any node.

use parking_lot::Mutex;
use plimsoll_broker_core::api::Seq;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Caller, Service};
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
pub(crate) type Jobs = Vec<(QueueName, Vec<Seq>)>;

/// The same, each with whether it has such jobs.
type Served = BTreeMap<QueueName, bool>;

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
    /// The connection with this number consumes from a queue. One that ends with its clients makes no worker: web servers read their
    /// results from those.
    pub(crate) fn join(
        &self,
        service: &Service,
        member: &Membership,
        number: u64,
        queue: &QueueName,
    ) {
        let Membership { identity, consumed, .. } = member;
        let is_temporary = service.topology(|topology| {
            topology.queue(queue).is_some_and(|flags| flags.exclusive || flags.auto_delete)
        });
        if is_temporary || !service.has_queue(queue) || consumed.lock().jobs.contains_key(queue) {
            return;
        }
        self.0.lock().insert((*identity, number), Arc::clone(consumed));
        let jobs = &mut consumed.lock().jobs;
        if jobs.len().is_power_of_two() {
            jobs.retain(|queue, _| service.has_queue(queue));
        }
        jobs.entry(queue.clone()).or_default();
    }

    pub(crate) fn leave(&self, identity: Identity, number: u64) {
        self.0.lock().remove(&(identity, number));
    }

    pub(crate) fn has(&self, identity: Identity) -> bool {
        self.0.lock().range(identity.connections()).next().is_some()
    }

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
    pub(crate) identity: Identity,
    consumed: Shared,
    /// When all nodes were last searched, and the queues that the worker served then.
    found: Mutex<(Option<Instant>, Served)>,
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

    /// The first of the queues from which it has consumed.
    pub(crate) fn queues(&self, max: usize) -> Vec<String> {
        self.consumed.lock().jobs.keys().take(max).map(QueueName::to_string).collect()
    }

    pub(crate) fn has_consumed(&self) -> bool {
        !self.consumed.lock().jobs.is_empty()
    }

    /// Whether its jobs may be waiting for a publish, on any connection.
    pub(crate) fn jobs_wait(&self) -> bool {
        self.consumed.lock().waited.is_some_and(|at| at.elapsed() < FOUND_FOR)
    }

    /// False if the last search of all nodes began less than `pause` ago.
    pub(crate) fn begin_search(&self, pause: Duration) -> bool {
        let (searched, _) = &mut *self.found.lock();
        let is_due = searched.is_none_or(|at| at.elapsed() >= pause);
        if is_due {
            *searched = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn note_found(&self, jobs: &Jobs) {
        let mut served = Served::new();
        for (queue, held) in jobs {
            *served.entry(queue.clone()).or_default() |= !held.is_empty();
        }
        self.found.lock().1 = served;
    }

    pub(crate) fn has_found(&self, test: impl FnOnce(&Served) -> bool) -> bool {
        let (searched, queues) = &*self.found.lock();
        searched.is_some_and(|at| at.elapsed() < FOUND_FOR) && test(queues)
    }
}
