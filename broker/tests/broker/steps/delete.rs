//! A queue is deleted, and another declared by its name.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use std::time::Duration;

struct Delete;

impl Rule for Delete {
    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", no_backoff()).await?;
        life.publish_some_of_each("jobs").await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.delete("jobs").await?;
        life.declare("jobs", no_backoff()).await?;
        life.publish("jobs", &names("new", 4), &sized(9_000)).await?;
        life.receive("jobs", 2, LONG).await?;
        life.few_files("queue/", 1, Duration::ZERO).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_deleted_queue_stays_gone_and_leaves_nothing_to_the_next_of_its_name() {
    holds_at_every_call(&Delete).await;
}
