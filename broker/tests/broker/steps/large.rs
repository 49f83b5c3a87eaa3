//! Messages that are longer than a file: stored, relocated and freed. One that lacks a part would never be delivered.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll_broker::api::{QueueSettings, Verb};
use std::time::Duration;

struct Large;

impl Rule for Large {
    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", QueueSettings::default()).await?;
        life.publish("jobs", &names("dead", 1), &sized(40_000)).await?;
        life.publish("jobs", &names("done", 3), &sized(130_000)).await?;
        life.receive("jobs", 4, LONG).await?;
        life.settle("jobs", Verb::Reject, &names("dead", 1)).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.settle("jobs", Verb::Ack, &names("done", 3)).await?;
        life.few_files("parts/", 2, Duration::from_millis(100)).await?;
        life.publish("jobs", &names("new", 2), &sized(100_000)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_message_is_whole_or_absent() {
    holds_at_every_call(&Large).await;
}
