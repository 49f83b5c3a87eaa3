//! A purge: of what is ready, waits for a retry or, if asked, is dead; what is in flight stays.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use futures_util::future::join;
use plimsoll_broker_core::api::{QueueSettings, Verb};
use std::time::Duration;

struct Purge {
    dead: bool,
}

impl Rule for Purge {
    async fn prepare(&self, life: &Life) -> Done {
        let settings = QueueSettings { max_messages: 14, ..no_backoff() };
        life.declare("jobs", settings).await?;
        life.publish_some_of_each("jobs").await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.publish("jobs", &names("more", 2), &sized(9_000)).await?;
        life.let_lapse("jobs", 2).await?;
        // The queue is full: these have room when the purge is durable, and not before.
        let new = names("new", 8);
        let message = sized(9_000);
        let publishing = life.publish("jobs", &new, &message);
        let (purged, published) = join(life.purge("jobs", self.dead), publishing).await;
        purged.and(published)?;
        life.settle("jobs", Verb::Ack, &names("m", 3)).await?;
        life.receive("jobs", 1, LONG).await?;
        // The first files go, up to the one with dead messages.
        life.few_files("queue/", if self.dead { 2 } else { 3 }, Duration::ZERO).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q4_a_purge_is_whole_and_spares_what_is_in_flight_or_dead() {
    holds_at_every_call(&Purge { dead: false }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q4_a_purge_of_dead_messages_too_is_whole_and_spares_what_is_in_flight() {
    holds_at_every_call(&Purge { dead: true }).await;
}
