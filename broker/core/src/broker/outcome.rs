//! What became of a message, and the result that came with its ack.

use super::Broker;
use crate::api::{
    Fault, MessageState, MessageView, QueueId, RESULT_MAX, Seq, Settled, Settlement, Verb,
};
use crate::feed::Kind;
use crate::name::QueueName;
use crate::outcome::{Entry, Missing, Outcome, Outcomes, unread};
use crate::owner::{Command, Notes};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long an ack waits for its result to be written. The disk may hang.
const RESULT_WAIT: Duration = Duration::from_secs(5);

/// What is kept of finished and failed messages.
#[derive(Debug)]
pub(super) struct Results {
    pub(super) outcomes: Arc<Outcomes>,
    pub(super) traces: Arc<Outcomes>,
    /// Finds the message of an ack.
    pub(super) receipts: crate::receipt::Receipts,
}

/// Where a message stands, for its publisher.
#[derive(Debug, Serialize, Deserialize)]
pub enum Standing {
    /// It is ready, delayed or in flight.
    Open {
        /// Which of these.
        #[serde(deserialize_with = "crate::api::label")]
        state: crate::api::Label,
        /// How often it was delivered.
        attempts: u32,
        /// When it expires, Unix milliseconds.
        expires_ms: Option<u64>,
    },
    /// It has finished.
    Finished {
        /// How.
        outcome: Outcome,
        /// The JSON that came with its ack.
        result: Option<Arc<str>>,
        /// For how many more milliseconds the queue keeps both.
        left_ms: Option<u64>,
    },
}

impl Broker {
    /// Acknowledges a delivery with a result, which is JSON. Also says whether the message now has a result that is durable.
    ///
    /// # Errors
    /// As [`Broker::settle`], and a result that is too large.
    pub(super) async fn ack_with_result(
        &self,
        name: &QueueName,
        receipt: String,
        result: &str,
    ) -> Result<Settlement, Fault> {
        if result.len() > RESULT_MAX {
            let len = result.len();
            let said = format!(
                "the result has {len} bytes, at most {RESULT_MAX} are allowed; nothing was acknowledged"
            );
            return Err(Fault::Invalid(said.into()));
        }
        let queue = self.inner.registry.find(name)?.id;
        let delivery = self.inner.results.receipts.read(queue, &receipt);
        let notes = Notes { result: Some(result.into()), ..Notes::default() };
        let results = self.end_deliveries(name, Verb::Ack, vec![receipt], notes).await?;
        let outcomes = &self.inner.results.outcomes;
        if let Some(id) = &delivery {
            let _ = timeout(RESULT_WAIT, outcomes.write_now(queue, id.seq)).await;
        }
        match delivery
            .filter(|id| !outcomes.is_only_in_memory(queue, id.seq))
            .map(|id| outcomes.kept(queue, id.seq))
        {
            Some(Err(Missing::Unread)) if results == [Settled::Already] => Err(unread()),
            Some(Ok((entry, _))) => {
                Ok(Settlement { is_result_kept: entry.result.is_some(), ..results.into() })
            }
            _ => Ok(results.into()),
        }
    }

    /// Where a message stands. Waits for it to finish, at most so long. `viewer` is the tenant that the asker is confined to.
    ///
    /// # Errors
    /// No such queue, [`Fault::NoMessage`] if nothing is known of it any more, or of storage.
    pub(crate) async fn standing(
        &self,
        name: &QueueName,
        seq: Seq,
        wait: Duration,
        viewer: Option<&str>,
    ) -> Result<Standing, Fault> {
        let until = Instant::now() + wait;
        let queue = self.inner.registry.find(name)?.id;
        loop {
            // Before the look, so that an end between the two is not missed.
            let waiter = self.inner.results.outcomes.watch(queue, seq);
            let expires_ms = match self.standing_now(name, queue, seq, viewer).await? {
                Standing::Open { expires_ms, .. } if Instant::now() < until => expires_ms,
                standing => return Ok(standing),
            };
            // Nobody announces an expiry before the message comes first. One that is overdue is in flight, or has just expired.
            let expiry = expires_ms.map(|at| match at.checked_sub(self.inner.time.wall_ms()) {
                Some(left) => Instant::now() + Duration::from_millis(left + 5),
                None => Instant::now() + Duration::from_secs(1),
            });
            let _ = timeout_at(expiry.map_or(until, |at| at.min(until)), waiter.woken()).await;
        }
    }

    /// The error of a message's last failed attempt. None if the message has left its queue meanwhile.
    pub(crate) async fn last_error(
        &self,
        name: &QueueName,
        seq: Seq,
        viewer: Option<&str>,
    ) -> Result<Option<String>, Fault> {
        match self.find_message_for(name, seq, viewer).await {
            Err(Fault::NoMessage { .. }) => Ok(None),
            found => Ok(found?.0.error),
        }
    }

    async fn standing_now(
        &self,
        name: &QueueName,
        queue: QueueId,
        seq: Seq,
        viewer: Option<&str>,
    ) -> Result<Standing, Fault> {
        let (outcomes, tenancy) = (&self.inner.results.outcomes, self.tenancy());
        let missing = || Fault::NoMessage { queue: name.clone(), seq };
        // Of a finished message, only its excerpt says whose it was.
        let of_anybody = |outcome| match tenancy.shows_all(viewer, name.as_str()) {
            true => outcome,
            false => Outcome { consumer: None, error: None, ..outcome },
        };
        let kept = || {
            let (Entry { outcome, result, excerpt, .. }, left_ms) = outcomes.kept(queue, seq)?;
            let owner = excerpt.as_ref().and_then(|excerpt| excerpt.tenant.as_deref());
            let (outcome, result) = match tenancy.shows(viewer, name.as_str(), owner) {
                true => (outcome, result),
                false if excerpt.is_none() => (of_anybody(outcome), None),
                false => return Ok(Err(missing())),
            };
            Ok(Ok(Standing::Finished { outcome, result, left_ms: Some(left_ms) }))
        };
        if let Ok(known) = kept() {
            if self.cluster().is_some() {
                self.look(name, Command::when_durable).await?;
            }
            return known;
        }
        let in_queue = match self.find_message(name, seq, Some(0)).await {
            Ok((view, _))
                if !tenancy.shows(viewer, name.as_str(), view.message.content.owner()) =>
            {
                return Err(missing());
            }
            Ok((view, is_over)) => match ended(queue, &view, is_over) {
                Some(outcome) => Some(outcome),
                None => {
                    let (state, expires_ms) = (view.state.name(), view.message.expires_ms());
                    return Ok(Standing::Open { state, attempts: view.attempts, expires_ms });
                }
            },
            Err(Fault::NoMessage { .. }) => None,
            Err(fault) => return Err(fault),
        };
        // Its end is in the owner's memory, and may not be durable and announced yet.
        self.look(name, Command::when_durable).await?;
        let is_in_queue = in_queue.is_some();
        let unkept = || {
            let outcome = match (in_queue, outcomes.listed(queue, seq)) {
                // Only the list knows the consumer, and only the queue an error of an earlier attempt.
                (Some(outcome), Some(listed)) => Outcome { consumer: listed.consumer, ..outcome },
                (outcome, listed) => outcome.or(listed.map(of_anybody))?,
            };
            Some(Standing::Finished { outcome, result: None, left_ms: None })
        };
        kept().unwrap_or_else(|why| match why {
            Missing::Unread if !is_in_queue => Err(unread()),
            _ => unkept().ok_or_else(missing),
        })
    }
}

/// The outcome of a message that is still in its queue, if it is dead or has expired.
fn ended(queue: QueueId, view: &MessageView, is_over: bool) -> Option<Outcome> {
    let (kind, at_ms, reason) = match view.state {
        MessageState::Dead { reason, died_ms } => (Kind::Dead, died_ms, Some(reason)),
        _ if is_over => (Kind::Expired, view.message.expires_ms()?, None),
        _ => return None,
    };
    let (seq, attempts) = (view.message.seq, view.attempts);
    let error = view.error.as_deref().filter(|_| kind == Kind::Dead).map(Into::into);
    Some(Outcome { queue, seq, kind, at_ms, attempts, consumer: None, reason, error })
}
