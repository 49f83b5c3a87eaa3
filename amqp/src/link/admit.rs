//! A publish waits for memory before its body is read.

use super::{Link, PATIENCE};
use crate::envelope::Envelope;
use crate::exception::{Exception, RESOURCE_ERROR};
use crate::queues::Site;
use plimsoll_broker_core::api::FaultKind;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{ErrorKind, Operation, Purpose, Reservation, Upload};
use plimsoll_broker_core::share::{Pool, Taken};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a message waits for memory while others of its connection are incomplete. They may be what it waits for.
const INTERLEAVED_WAIT: Duration = Duration::from_secs(10);

type Turn = Arc<tokio::sync::OwnedSemaphorePermit>;

/// What a message holds until its body is complete.
#[derive(Debug)]
pub(crate) struct Arriving {
    _memory: Option<Taken>,
    turn: Option<Turn>,
}

impl Arriving {
    pub(crate) fn turn(&self) -> Option<Turn> {
        self.turn.clone()
    }
}

impl Link {
    /// Waits for memory for a publish.
    pub(crate) async fn take(self: &Arc<Self>, pool: &Arc<Pool>, bytes: u64) -> Taken {
        if let Ok(taken) = timeout(PATIENCE, pool.take(&self.tenant, bytes)).await {
            return taken;
        }
        let _blocked = self.block(
            "earlier publishes are still using the memory that this publish needs (http.body_budget)",
        );
        pool.take(&self.tenant, bytes).await
    }

    /// Waits until a body may be read. A worker needs no memory for that, because its acks may come behind the body.
    pub(crate) async fn admit_body(self: &Arc<Self>, bytes: u64) -> Arriving {
        let memory = tokio::select! {
            biased;
            memory = self.take(&self.shared.arriving, bytes) => Some(memory),
            _ = self.take_as_worker(0) => None,
        };
        Arriving { _memory: memory, turn: None }
    }

    /// The same for a body that begins before another is complete. Connections that waited with incomplete bodies would wait for each
    /// other. So one at a time may go on without memory; `turn` is its right to that. Workers do not wait for publishers' turns.
    pub(crate) async fn admit_interleaved(
        self: &Arc<Self>,
        bytes: u64,
        turn: Option<Turn>,
    ) -> Arriving {
        let turn = async {
            match turn {
                Some(turn) => Some(turn),
                None => Arc::clone(&self.shared.turns[usize::from(self.is_worker())])
                    .acquire_owned()
                    .await
                    .ok()
                    .map(Arc::new),
            }
        };
        tokio::select! {
            biased;
            memory = self.take(&self.shared.arriving, bytes) => Arriving { _memory: Some(memory), turn: None },
            turn = turn => Arriving { _memory: None, turn },
        }
    }

    /// Memory for a worker's publish, because publishers that wait for the worker may hold all other. Never ends for those.
    pub(crate) async fn take_as_worker(&self, bytes: u64) -> Taken {
        while !self.is_worker() {
            sleep(PATIENCE).await;
            Box::pin(self.find_consumers()).await;
        }
        self.shared.follow_ups.take(&self.tenant, bytes).await
    }

    /// A large publish waits for disk space too. Nothing is read from the connection meanwhile.
    pub(crate) async fn admit_large(
        self: &Arc<Self>,
        envelope: &Envelope,
        len: usize,
        is_interleaved: bool,
    ) -> Result<Upload, Exception> {
        let (large, bytes) = (self.queues.service.large_memory(), len as u64);
        self.queues.service.check_memory_limit(bytes)?;
        // Only a forecast: its channel routes it in its turn, and says what is wrong with it.
        let (mut targets, _) = self.queues.route(&self.terms.prefix, envelope).unwrap_or_default();
        targets.retain(|of| self.caller.check(Operation::Publish, Some(&of.queue)).is_ok());
        let party = self.caller.party(targets.first().map(|of| &of.queue));
        let stored = targets.iter().find(|of| matches!(self.queues.site(&of.queue), Site::Stored));
        if let Some(target) = stored {
            self.wait_for_disk(&target.queue, bytes, is_interleaved).await?;
        }
        let memory = match large.try_take(Purpose::Publish, Some(&party), bytes) {
            Some(memory) => memory,
            None if is_interleaved => {
                let either = async {
                    tokio::select! {
                        biased;
                        memory = large.take(Purpose::Publish, &party, bytes) => memory,
                        memory = large.take(Purpose::Urgent, &party, bytes) => memory,
                    }
                };
                let why = "the incomplete messages of the channels need more memory than http.body_budget";
                timeout(INTERLEAVED_WAIT, either).await.map_err(|_| RESOURCE_ERROR.because(why))?
            }
            None => self.wait_for_memory(&party, bytes).await,
        };
        Ok(Upload::new(memory, Purpose::Publish, len))
    }

    async fn wait_for_disk(
        self: &Arc<Self>,
        queue: &QueueName,
        bytes: u64,
        is_interleaved: bool,
    ) -> Result<(), Exception> {
        let mut blocked = None;
        while let Err(error) = self.caller.check_disk(queue, bytes).await {
            if error.kind == ErrorKind::Fault(FaultKind::PayloadTooLarge) {
                return Err(error.into());
            }
            self.find_consumers().await;
            if error.refusal.is_none()
                || is_interleaved
                || self.is_worker()
                || self.is_last_chance(false)
            {
                break;
            }
            blocked.get_or_insert_with(|| self.block(&error.message));
            sleep(PATIENCE).await;
        }
        Ok(())
    }

    async fn wait_for_memory(self: &Arc<Self>, party: &str, bytes: u64) -> Reservation {
        let (large, mut blocked) = (self.queues.service.large_memory(), None);
        let mut usual = pin!(large.take(Purpose::Publish, party, bytes));
        let mut urgent = pin!(async {
            // A worker must not wait for publishers, who may wait for its acks.
            while !self.is_worker() {
                sleep(PATIENCE).await;
                self.find_consumers().await;
            }
            large.take(Purpose::Urgent, party, bytes).await
        });
        loop {
            tokio::select! {
                biased;
                memory = &mut usual => return memory,
                memory = &mut urgent => return memory,
                () = sleep(PATIENCE), if blocked.is_none() => {
                    blocked = Some(self.block("other large messages are using the memory that this message needs (http.body_budget)"));
                }
            }
        }
    }
}
