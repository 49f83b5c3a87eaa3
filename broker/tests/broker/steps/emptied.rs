//! An empty queue gives its last large file back: it is freed to its end, and a tiny file takes its place.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll_broker_core::api::{QueueSettings, Verb};
use std::time::Duration;

/// The clock's leap with each look: the queue must be quiet for ten minutes, and the engine's log for a while.
const STEP: Duration = Duration::from_secs(30);
const TINY: u64 = 64 << 10;

struct Emptied;

impl Rule for Emptied {
    const SEGMENT_SIZE: u64 = 1 << 20;

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", QueueSettings::default()).await?;
        life.publish("jobs", &names("many", 6), &sized(33_000)).await?;
        life.receive("jobs", 6, LONG).await?;
        life.settle("jobs", Verb::Ack, &names("many", 5)).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.settle("jobs", Verb::Ack, &names("many", 6)[5..]).await?;
        life.wait(STEP, async || Ok(life.view("jobs").await?.bytes_on_disk <= TINY)).await?;
        life.publish("jobs", &names("new", 3), &sized(100)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_queue_that_gives_its_last_large_file_back_goes_on_with_its_numbers() {
    holds_at_every_call(&Emptied).await;
}
