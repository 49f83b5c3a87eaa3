//! Messages and events go to the engine's journal, and from there to their logs' files. Then the journal is freed.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::Journal;
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll_broker_core::api::{NewMessage, QueueSettings, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use std::time::Duration;

/// The clock's leap with each look.
const STEP: Duration = Duration::from_secs(20);
const JOURNAL: &str = "journal/";

struct Journaled {
    /// The log of `jobs` takes nothing until the crash, so its records stay in the journal.
    is_stuck: bool,
}

impl Rule for Journaled {
    const SECOND_CRASH: u64 = 61;

    fn set(&self, options: &mut BrokerOptions) {
        Journal::Always.set(&mut options.node);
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
        life.few_files(JOURNAL, if self.is_stuck { 4 } else { 1 }, STEP).await?;
        life.settle("jobs", Verb::Ack, &jobs[..1]).await?;
        for (name, bytes) in [("small", 10), ("large", 40_000), ("last", 10)] {
            life.publish("mail", &names(name, 1), &sized(bytes)).await?;
        }
        Ok(())
    }

    async fn go_on(&self, life: &Life) -> Done {
        life.few_files(JOURNAL, 1, STEP).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_the_journal_loses_nothing_doubles_nothing_and_brings_nothing_back() {
    holds_at_every_call(&Journaled { is_stuck: false }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_messages_that_their_log_does_not_take_outlive_the_files_of_the_journal() {
    holds_at_every_call(&Journaled { is_stuck: true }).await;
}
