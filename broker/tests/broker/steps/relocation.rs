//! Messages that nobody finishes are copied to the side log, and the files that they stood in go. The side log is kept small in
//! the same way.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use futures_util::future::join;
use plimsoll_broker_core::api::Verb;
use std::time::Duration;

/// The clock's leap with each look: the broker looks for such messages twice a second.
const STEP: Duration = Duration::from_millis(100);

struct Relocation;

impl Rule for Relocation {
    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", no_backoff()).await?;
        let few = names("few", 6);
        life.publish("jobs", &few, &sized(100)).await?;
        life.publish("jobs", &names("many", 10), &sized(25_000)).await?;
        life.receive("jobs", 16, LONG).await?;
        life.settle("jobs", Verb::NackAfter(LONG), &few[3..4]).await?;
        life.settle("jobs", Verb::Reject, &few[4..5]).await?;
        life.settle("jobs", Verb::Nack, &few[5..]).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.settle("jobs", Verb::Ack, &names("many", 10)).await?;
        let few = names("few", 2);
        let moving = life.few_files("queue/", 1, STEP);
        // A receipt counts while its message is moved.
        let (moved, done) = join(moving, life.settle("jobs", Verb::Ack, &few[..1])).await;
        moved.and(done)?;
        life.settle("jobs", Verb::Nack, &few[1..]).await?;
        life.publish("jobs", &names("new", 1), &sized(100)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_messages_that_are_moved_out_of_the_way_are_there_once() {
    holds_at_every_call(&Relocation).await;
}

struct Tidying;

impl Rule for Tidying {
    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", no_backoff()).await?;
        life.publish("jobs", &names("few", 2), &sized(100)).await?;
        life.publish("jobs", &names("large", 3), &sized(22_000)).await?;
        life.publish("jobs", &names("many", 26), &sized(33_000)).await?;
        life.receive("jobs", 31, LONG).await?;
        life.settle("jobs", Verb::Ack, &names("many", 26)).await?;
        life.wait(STEP, async || Ok(life.files("side/") > 1)).await?;
        life.few_files("queue/", 1, STEP).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.settle("jobs", Verb::Ack, &names("large", 3)).await?;
        life.few_files("side/", 1, STEP).await?;
        life.settle("jobs", Verb::Reject, &names("few", 1)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_the_side_log_is_tidied_without_a_loss() {
    holds_at_every_call(&Tidying).await;
}
