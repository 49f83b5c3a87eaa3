//! Messages that are longer than a file: stored, relocated and freed. One that lacks a part would never be delivered.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll_broker_core::api::{QueueSettings, Verb};
use std::time::Duration;

/// On a small disk they take several volumes, and the dead one is not worth a copy.
struct Large<const IS_SMALL: bool>;

impl<const IS_SMALL: bool> Rule for Large<IS_SMALL> {
    const CAPACITY: Option<u64> = if IS_SMALL { Some(64 << 20) } else { None };

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", QueueSettings::default()).await?;
        life.publish("jobs", &names("dead", 1), &sized(40_000)).await?;
        life.publish("jobs", &names("done", 3), &sized(130_000)).await?;
        life.receive("jobs", 4, LONG).await?;
        life.settle("jobs", Verb::Reject, &names("dead", 1)).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.settle("jobs", Verb::Ack, &names("done", 3)).await?;
        life.few_files("parts/", if IS_SMALL { 5 } else { 2 }, Duration::from_millis(100)).await?;
        life.publish("jobs", &names("new", 2), &sized(100_000)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_message_is_whole_or_absent() {
    holds_at_every_call(&Large::<false>).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn volumes_are_begun_and_deleted() {
    holds_at_every_call(&Large::<true>).await;
}
