//! Publishes of running jobs: who may make them, and which jobs wait because even those are refused.

use super::lately::{Refusing, without_hint};
use super::{Caller, Error, Service};
use crate::api::{Exemptions, Label, Seq, Settle, Settled, Waits};
use crate::broker::Broker;
use crate::name::QueueName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) const JOBS_WAIT: Label = "jobs_wait";
/// A job is shown for so long after the time at which it should have tried again.
const SHOWN_FOR: Duration = Duration::from_secs(5);
/// So many jobs of a queue are named.
const NAMED_MAX: usize = 10;

/// The jobs of one queue whose publishes this node has seen refused.
#[derive(Debug, Default)]
pub(super) struct WaitingJobs {
    since_ms: u64,
    /// Until when each is shown, in elapsed time.
    jobs: BTreeMap<Seq, Duration>,
    remedy: &'static str,
    cause: String,
}

impl WaitingJobs {
    /// What follows the colon is not for every token.
    fn sentence(&self) -> String {
        let ids = Vec::from_iter(self.jobs.keys().take(NAMED_MAX).map(Seq::to_string)).join(", ");
        let who = match self.jobs.len() {
            1 => format!("job {ids} waits"),
            2..=NAMED_MAX => format!("jobs {ids} wait"),
            _ => format!("jobs {ids} and more wait"),
        };
        format!("{who} for room to publish; {}: {}", self.remedy, self.cause)
    }
}

impl Caller {
    /// Its publishes are those of a running job, so they pass level hard while the room for jobs lasts. They also pass
    /// `max_queue_depth` if the job's worker serves their queue, because only that worker can make room there.
    #[must_use]
    pub fn for_job(&self, serves_queue: bool) -> Self {
        let exemptions =
            Exemptions { follow_up: true, queue_depth: serves_queue, ..self.exemptions };
        Self { exemptions, ..self.clone() }
    }

    /// The same, if this caller may consume from `queue` and the receipt's lease lasts.
    pub async fn with_receipt(
        &self,
        queue: QueueName,
        receipt: &str,
        serves_queue: bool,
    ) -> Option<Self> {
        let job = Broker::claimed_job(receipt)?;
        // A copy, so that the response does not name the leader of the job's queue.
        let asking = self.clone().without_suggestions();
        let request = Settle { receipts: vec![receipt.to_owned()], ..Settle::default() };
        let leases = asking.settle(&queue, request).await;
        leases
            .is_ok_and(|leases| leases.results == [Settled::Done])
            .then(|| Self { job: Some(Arc::new((queue, job))), ..self.for_job(serves_queue) })
    }

    /// Takes over where a copy of this caller has forwarded its last call.
    pub fn set_forwarded_to(&self, node: Option<u32>) {
        self.leader.store(node.unwrap_or(0), Relaxed);
    }

    /// Lets `explain` name these jobs of `queue`, if `error` has refused their publish to `target` for lack of room.
    pub fn note_waiting_jobs(
        &self,
        queue: &QueueName,
        jobs: Vec<Seq>,
        target: &QueueName,
        error: &Error,
    ) {
        let Some(refusal) = error.refusal else { return };
        let remedy = match refusal.reason {
            "disk" => "purge or delete a large queue, or free other space on the disk",
            "memory" => "purge a large queue, or raise the memory limit",
            "queue_full" => "start workers for the full queue, purge it, or raise its limit",
            _ => return,
        };
        let (time, mut all) = (self.broker().time(), self.service.lately.jobs.lock());
        let new = || WaitingJobs { since_ms: time.wall_ms(), ..WaitingJobs::default() };
        let waiting = all.entry(queue.clone()).or_insert_with(new);
        for job in jobs {
            waiting.jobs.insert(job, time.elapsed() + refusal.retry_after + SHOWN_FOR);
            if waiting.jobs.len() > NAMED_MAX + 1 {
                waiting.jobs.pop_last();
            }
        }
        let why = without_hint(&error.message);
        waiting.cause = format!("the publish goes to queue {:?}; {why}", target.as_str());
        waiting.remedy = remedy;
    }

    /// Notes how a publish has ended, if it has shown a receipt.
    pub(super) fn note_follow_up(&self, target: &QueueName, error: Option<&Error>) {
        let Some((queue, job)) = self.job.as_deref() else { return };
        if let Some(error) = error {
            self.note_waiting_jobs(queue, vec![*job], target, error);
        } else if let Some(waiting) = self.service.lately.jobs.lock().get_mut(queue) {
            waiting.jobs.remove(job);
        }
    }
}

impl Service {
    pub(super) fn forget_waiting_jobs(&self, now: Duration) {
        self.lately.jobs.lock().retain(|_, waiting| {
            waiting.jobs.retain(|_, until| now < *until);
            !waiting.jobs.is_empty()
        });
    }

    pub(super) fn waiting_jobs(&self) -> Vec<Refusing> {
        let told = |(queue, waiting): (&QueueName, &WaitingJobs)| Refusing {
            queue: Some(queue.clone()),
            since_ms: waiting.since_ms,
            waits: Waits::new(JOBS_WAIT, waiting.sentence()),
        };
        let all = self.lately.jobs.lock();
        all.iter().filter(|(_, waiting)| !waiting.jobs.is_empty()).map(told).collect()
    }
}
