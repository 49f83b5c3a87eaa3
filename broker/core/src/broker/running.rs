//! The progress of messages in flight, and whether they are cancelled.

use super::Broker;
use crate::api::{Fault, Found, FoundState, Running, Seq};
use crate::name::QueueName;
use crate::owner::Command;

impl Broker {
    /// The message that a receipt names. [`Self::settle`] tells whether that is true.
    pub(crate) fn claimed_job(receipt: &str) -> Option<Seq> {
        crate::receipt::claimed_seq(receipt)
    }

    pub(crate) fn progress_dropped(&self) -> u64 {
        self.inner.registry.progress.dropped()
    }

    pub(crate) async fn running(
        &self,
        name: &QueueName,
        messages: Vec<Seq>,
    ) -> Result<Vec<Running>, Fault> {
        self.look(name, |queue, answer| Command::running(queue, messages, answer)).await
    }

    /// Completes the hits that are in flight.
    pub(crate) async fn with_running(
        &self,
        name: &QueueName,
        mut found: Found,
        shows_content: bool,
    ) -> Result<Found, Fault> {
        let (mut hits, mut ids) = (Vec::new(), Vec::new());
        for hit in &mut found.messages {
            if let (FoundState::InFlight, Ok(seq)) = (hit.state, hit.id.parse()) {
                ids.push(seq);
                hits.push(hit);
            }
        }
        if !ids.is_empty() {
            for (of, hit) in self.running(name, ids).await?.into_iter().zip(hits) {
                hit.running = Running { progress: of.progress.filter(|_| shows_content), ..of };
            }
        }
        Ok(found)
    }
}
