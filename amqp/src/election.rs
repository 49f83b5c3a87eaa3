//! Chooses the single active consumer of a queue: the one that has waited longest, on any node. Nothing is written for that.
//!
//! A node first marks its candidate as claiming, and then asks the others for theirs. So of two that claim at once, at least one sees
//! the other. A silent node cannot be asked, but its consumer is active only for a [`TERM`] after it last reached a majority.

use crate::exception::is_passing;
use crate::nodes::Question;
use crate::queues::{POLL, Queues, Site};
use parking_lot::Mutex;
use plimsoll_broker_core::name::QueueName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

const TERM: Duration = Duration::from_secs(6);
/// Between two questions to the other nodes.
const ROUND: Duration = Duration::from_secs(1);
/// What a consumer has held is back within this time, also after a crash and a takeover.
const RETURN_MAX: Duration = Duration::from_secs(40);

/// When a consumer came in Unix milliseconds, its node, and its number there.
type Rank = (u64, Option<u32>, u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Role {
    #[default]
    Waiting,
    Claiming,
    Active,
}

/// What a node tells the others.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Standing {
    first: Option<Rank>,
    role: Role,
    /// Leases that it has given, if it has the queue in memory.
    lent: u64,
    /// Leases that its open channels hold, if those were asked for.
    held: u64,
}

impl Standing {
    fn comes_before(&self, rank: Rank) -> bool {
        self.role == Role::Active || self.first.is_some_and(|first| first < rank)
    }
}

#[derive(Debug, Default)]
struct State {
    candidates: VecDeque<Rank>,
    /// Of the first one. In a cluster it has an end.
    role: Role,
    until: Option<Instant>,
}

impl State {
    fn role_of(&self, rank: Rank) -> Role {
        let holds = self.candidates.front() == Some(&rank)
            && self.until.is_none_or(|end| Instant::now() < end);
        if holds { self.role } else { Role::Waiting }
    }
}

/// One queue's consumers on this node. It has a task while there are any.
#[derive(Debug, Default)]
struct Election {
    state: watch::Sender<State>,
    vacancy: Notify,
}

impl Election {
    fn is_active(&self, rank: Rank) -> bool {
        self.state.borrow().role_of(rank) == Role::Active
    }

    /// Nothing changes if the candidate has left, or has lost the role `from`.
    fn change(&self, rank: Rank, (from, to): (Role, Role), until: Option<Instant>) {
        self.state.send_if_modified(|state| {
            if state.candidates.front() == Some(&rank) && state.role_of(rank) == from {
                (state.role, state.until) = (to, until);
            }
            (from, to) == (Role::Claiming, Role::Active)
        });
    }
}

/// A consumer keeps its place until this is dropped.
#[derive(Debug)]
pub(crate) struct Candidate(Arc<Election>, Rank);

impl Candidate {
    pub(crate) fn is_active(&self) -> bool {
        self.0.is_active(self.1)
    }

    pub(crate) async fn elected(&self) {
        let _ = self.0.state.subscribe().wait_for(|of| of.role_of(self.1) == Role::Active).await;
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.0.state.send_if_modified(|state| {
            if state.candidates.front() == Some(&self.1) {
                state.role = Role::Waiting;
                self.0.vacancy.notify_one();
            }
            state.candidates.retain(|rank| *rank != self.1);
            false
        });
    }
}

/// The connections of this node, as an election sees them.
pub(crate) trait Holders: Debug + Send + Sync {
    /// How many deliveries of a queue they have not settled.
    fn held(&self, name: &QueueName) -> u64;
}

#[derive(Debug)]
pub(crate) struct Elections {
    queues: Arc<Queues>,
    holders: Arc<dyn Holders>,
    all: Mutex<BTreeMap<QueueName, Arc<Election>>>,
}

impl Elections {
    pub(crate) fn new(queues: Arc<Queues>, holders: Arc<dyn Holders>) -> Self {
        Self { queues, holders, all: Mutex::default() }
    }

    pub(crate) fn wake(&self, name: &QueueName) {
        if let Some(election) = self.all.lock().get(name) {
            election.vacancy.notify_one();
        }
    }

    /// Without a candidate the election is over.
    fn first_or_end(&self, name: &QueueName) -> Option<Rank> {
        let mut all = self.all.lock();
        let first = all.get(name)?.state.borrow().candidates.front().copied();
        if first.is_none() {
            all.remove(name);
        }
        first
    }

    pub(crate) fn nominate(self: &Arc<Self>, name: &QueueName) -> Candidate {
        let rank = (self.queues.service.wall_ms(), self.queues.node, self.queues.next_id());
        let mut all = self.all.lock();
        let election = all.entry(name.clone()).or_insert_with(|| {
            let election = Arc::default();
            tokio::spawn(Arc::clone(self).elect(name.clone(), Arc::clone(&election)));
            election
        });
        election.state.send_if_modified(|state| {
            state.candidates.push_back(rank);
            false
        });
        Candidate(Arc::clone(election), rank)
    }

    pub(crate) fn standing(&self, name: &QueueName, counts_held: bool) -> Standing {
        let mut standing = Standing::default();
        if let Some(election) = self.all.lock().get(name) {
            let state = election.state.borrow();
            standing.first = state.candidates.front().copied();
            standing.role = standing.first.map_or(Role::Waiting, |first| state.role_of(first));
        }
        if let Some(memory) = self.queues.memory(name) {
            standing.lent = memory.lent();
        } else if counts_held {
            standing.held = self.holders.held(name);
        }
        standing
    }

    /// Of the other nodes. None for one that has not answered, and may have the active consumer.
    async fn standings(&self, name: &QueueName, counts_held: bool) -> Vec<Option<Standing>> {
        let if_silent = |silence| (silence >= TERM).then(Standing::default);
        self.queues.nodes.ask_each(name, Question::Standing { counts_held }, if_silent).await
    }

    async fn elect(self: Arc<Self>, name: QueueName, election: Arc<Election>) {
        while let Some(rank) = self.first_or_end(&name) {
            let mut next_since = None;
            while election.state.borrow().candidates.front() == Some(&rank) {
                let pause = if election.is_active(rank) {
                    next_since = None;
                    self.renew_term(&name, &election, rank).await
                } else if let Some(leases) = self.leases_if_next(&name, rank).await {
                    let waited = next_since.get_or_insert_with(Instant::now).elapsed();
                    self.claim_term(
                        &name,
                        &election,
                        rank,
                        if waited < RETURN_MAX { leases } else { 0 },
                    )
                    .await;
                    (waited / 4).clamp(POLL, ROUND)
                } else {
                    next_since = None;
                    ROUND
                };
                let _ = timeout(pause, election.vacancy.notified()).await;
            }
            self.queues.nodes.ask_all::<()>(&name, Question::Vacancy).await;
        }
    }

    /// How many of the queue's messages are leased. None unless it is known that nobody comes before this candidate.
    async fn leases_if_next(&self, name: &QueueName, rank: Rank) -> Option<u64> {
        let others = self.standings(name, false).await.into_iter();
        let lent = others
            .map(|of| Some(of.filter(|of| !of.comes_before(rank))?.lent))
            .sum::<Option<u64>>()?;
        match self.queues.site(name) {
            Site::Here(memory) => Some(memory.lent()),
            Site::There(_) => Some(lent),
            Site::Stored => match self.queues.own.show(name).await {
                Ok(shown) => Some(shown.view.summary.counts.in_flight),
                // The consumer learns of a lasting error by its receive.
                Err(error) => (!is_passing(&error)).then_some(0),
            },
        }
    }

    /// Leases that no open channel holds are on their way back. Waiting for them keeps the order of the messages.
    async fn claim_term(&self, name: &QueueName, election: &Election, rank: Rank, leases: u64) {
        let until = self.queues.node.map(|_| Instant::now() + TERM);
        if self.queues.service.catch_up().await.is_err() {
            return;
        }
        election.change(rank, (Role::Waiting, Role::Claiming), until);
        let others = self.standings(name, leases > 0).await;
        let held: u64 = others.iter().flatten().map(|of| of.held).sum();
        let has_won = others.iter().all(|of| of.is_some_and(|of| of.role == Role::Waiting))
            && leases <= held + self.standing(name, leases > 0).held;
        election.change(
            rank,
            (Role::Claiming, if has_won { Role::Active } else { Role::Waiting }),
            until,
        );
    }

    /// Says when that is due again.
    async fn renew_term(&self, name: &QueueName, election: &Election, rank: Rank) -> Duration {
        if self.queues.node.is_none() {
            return Duration::MAX;
        }
        let until = Some(Instant::now() + TERM);
        if self.queues.service.catch_up().await.is_ok() {
            // There can be a rival if this node's clock has stood still.
            let has_rival = self
                .standings(name, false)
                .await
                .iter()
                .flatten()
                .any(|of| of.role == Role::Active);
            election.change(
                rank,
                (Role::Active, if has_rival { Role::Waiting } else { Role::Active }),
                until,
            );
        }
        ROUND
    }
}
