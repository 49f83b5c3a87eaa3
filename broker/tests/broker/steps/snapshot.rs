//! A snapshot is written among the events, and those before it are freed.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use futures_util::future::join_all;
use plimsoll_broker_core::api::{QueueSettings, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use std::time::Duration;

const MESSAGES: usize = 150;

struct Snapshot;

impl Rule for Snapshot {
    fn set(&self, options: &mut BrokerOptions) {
        options.snapshot_bytes = 2 << 10;
    }

    /// Two files of events and more; what went wrong with each message makes a snapshot of several parts.
    async fn prepare(&self, life: &Life) -> Done {
        let settings = QueueSettings { max_attempts: 100, ..no_backoff() };
        life.declare("jobs", settings).await?;
        let all = names("m", MESSAGES);
        life.publish("jobs", &all, &sized(10)).await?;
        for _ in 0..3 {
            life.receive("jobs", MESSAGES, LONG).await?;
            let returns = all.iter().map(|one| async move {
                life.settle("jobs", Verb::Nack, std::slice::from_ref(one)).await
            });
            join_all(returns).await.into_iter().collect::<Result<Vec<()>, _>>()?;
        }
        Ok(())
    }

    async fn steps(&self, life: &Life) -> Done {
        // Not their number: the snapshot may begin a new file.
        let files = life.file_names("events/");
        let some = life.receive("jobs", 20, LONG).await?;
        for one in some[..8].chunks(1) {
            life.settle("jobs", Verb::Reject, one).await?;
        }
        life.settle("jobs", Verb::Ack, &some[8..12]).await?;
        life.settle("jobs", Verb::NackAfter(LONG), &some[12..14]).await?;
        let is_one_freed = async || Ok(!files.is_subset(&life.file_names("events/")));
        life.wait(Duration::ZERO, is_one_freed).await?;
        life.settle("jobs", Verb::Ack, &some[14..16]).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_snapshot_stands_for_all_events_before_it() {
    holds_at_every_call(&Snapshot).await;
}
