//! A connection's part in a [worker](crate::workers).

use super::{Link, PATIENCE};
use crate::nodes::Question;
use crate::workers::{Jobs, Role};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::Error;

impl Link {
    /// It consumes from a queue.
    pub(crate) fn join_workers(&self, queue: &QueueName) {
        self.shared.workers.join(&self.queues.service, &self.worker, self.number, queue);
    }

    /// It consumes from a queue that it calls so.
    pub(crate) fn note_celery_name(&self, queue: &str) {
        if let Some(name) = crate::celery::worker_name(queue) {
            self.celery_name.get_or_init(|| name.to_owned());
        }
    }

    /// As far as this node knows without a search.
    pub(crate) fn is_worker(&self) -> bool {
        self.shared.workers.has(self.worker.identity)
            || self.owes_acks()
            || self.worker.has_found(|queues| !queues.is_empty())
    }

    pub(crate) fn role(&self, target: &QueueName) -> Role {
        // A full topic waits for the jobs of its subscriptions, but not for their idle consumers.
        let holds_back = |(queue, has_jobs): (&QueueName, &bool)| {
            *has_jobs && self.caller.is_subscribed(queue, target)
        };
        if self
            .worker
            .has_found(|queues| queues.contains_key(target) || queues.iter().any(holds_back))
        {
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
        if !self.worker.begin_search(PATIENCE) {
            return Jobs::new();
        }
        let mut jobs = self.shared.workers.find(identity, waits);
        // A question must name a queue, but this one is about none.
        if let Ok(any) = QueueName::new("any") {
            let answers =
                self.queues.nodes.ask_all::<Jobs>(&any, Question::Worker { identity, waits });
            jobs.extend(answers.await.into_iter().flatten());
        }
        self.worker.note_found(&jobs);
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
