//! Messages are published to their shard's log and moved to their queues' logs, whole or as stubs. Then the shard's log is freed.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll_broker_core::api::{NewMessage, QueueSettings, Verb};
use plimsoll_broker_core::broker::{BrokerOptions, ShardLog};
use std::time::Duration;

/// The clock's leap with each look: messages are moved after five minutes.
const STEP: Duration = Duration::from_secs(20);
/// The log of the shard of `jobs` and `mail`.
const SHARD: &str = "events/01";

struct Moving {
    /// The log of `jobs` takes nothing until the crash, so its entries are written again in the shard's log.
    is_stuck: bool,
}

impl Rule for Moving {
    const SECOND_CRASH: u64 = 61;

    fn set(&self, options: &mut BrokerOptions) {
        options.shard_log = ShardLog::Always;
    }

    async fn prepare(&self, life: &Life) -> Done {
        for queue in ["jobs", "2", "3", "4", "5", "6", "7", "8", "mail"] {
            life.declare(queue, QueueSettings::default()).await?;
        }
        life.publish("mail", &names("old", 2), &sized(100)).await
    }

    async fn steps(&self, life: &Life) -> Done {
        let jobs = names("job", 8);
        life.publish("jobs", &jobs, &sized(300)).await?;
        if self.is_stuck {
            life.fs.inject(
                Fault::nth(OpKind::Rename, 0, What::Errno(5)).on("0000000000000001/").forever(),
            );
        }
        life.receive("jobs", 6, LONG).await?;
        life.settle("jobs", Verb::Ack, &jobs[1..4]).await?;
        life.settle("jobs", Verb::Reject, &jobs[4..5]).await?;
        let fair = NewMessage { fairness_key: Some("a".to_owned()), ..sized(100) };
        life.publish("mail", &names("fair", 2), &fair).await?;
        life.publish("mail", &names("mail", if self.is_stuck { 10 } else { 4 }), &sized(25_000))
            .await?;
        life.few_files(SHARD, if self.is_stuck { 4 } else { 1 }, STEP).await?;
        life.settle("jobs", Verb::Ack, &jobs[..1]).await?;
        // To the queue's own log, and back.
        for (name, bytes) in [("small", 10), ("large", 40_000), ("last", 10)] {
            life.publish("mail", &names(name, 1), &sized(bytes)).await?;
        }
        Ok(())
    }

    async fn go_on(&self, life: &Life) -> Done {
        // If its first message failed, the log has healed into a second file and holds only events. These wait for the usual snapshot.
        let is_unused = life.view("jobs").await?.bytes == 0;
        life.few_files(SHARD, 1 + usize::from(is_unused), STEP).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_moving_loses_nothing_doubles_nothing_and_brings_nothing_back() {
    holds_at_every_call(&Moving { is_stuck: false }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_messages_that_cannot_be_moved_outlive_the_files_of_their_shard() {
    holds_at_every_call(&Moving { is_stuck: true }).await;
}
