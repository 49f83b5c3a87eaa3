//! A full queue whose oldest messages give way to new ones.

use crate::steps::book::Stands;
use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use plimsoll_broker_core::api::{Overflow, QueueSettings, Verb};
use std::time::Duration;

struct DropOldest;

impl Rule for DropOldest {
    async fn prepare(&self, life: &Life) -> Done {
        let overflow = Overflow::DropOldest;
        let settings = QueueSettings { max_messages: 8, overflow, ..no_backoff() };
        life.declare("latest", settings).await?;
        life.publish("latest", &names("a", 8), &sized(9_000)).await?;
        let first = life.receive("latest", 3, LONG).await?;
        life.settle("latest", Verb::Nack, &first[2..]).await
    }

    async fn steps(&self, life: &Life) -> Done {
        let oldest = |count| life.book.borrow().of("latest", &[Stands::Ready])[..count].to_vec();
        for one in names("b", 4) {
            life.publish_over("latest", &[one], &sized(9_000), &oldest(1)).await?;
        }
        life.publish_over("latest", &names("c", 3), &sized(9_000), &oldest(3)).await?;
        life.settle("latest", Verb::Ack, &names("a", 2)).await?;
        life.few_files("queue/", 2, Duration::ZERO).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q4_the_oldest_give_way_only_to_what_is_there() {
    holds_at_every_call(&DropOldest).await;
}
