//! Dead letters on their way to another queue, whose consumer is at work.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll_broker_core::api::{QueueSettings, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use std::time::Duration;

const MESSAGES: usize = 6;

struct Transfer;

async fn name_the_grave(life: &Life) -> Done {
    let dead_letter_queue = Some("grave".to_owned());
    let settings = QueueSettings { dead_letter_queue, ..QueueSettings::default() };
    let jobs = broker_tests::common::name("jobs");
    life.broker.declare(&jobs, settings, Some(1)).await.map(|_| ())
}

impl Rule for Transfer {
    fn set(&self, options: &mut BrokerOptions) {
        options.snapshot_bytes = 2 << 10;
    }

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("grave", QueueSettings::default()).await?;
        life.declare("jobs", QueueSettings::default()).await?;
        // Two fill a file: what is finished in the dead-letter queue is freed while others arrive.
        let all = names("m", MESSAGES);
        life.publish("jobs", &all, &sized(25_000)).await?;
        life.receive("jobs", MESSAGES, LONG).await?;
        life.settle("jobs", Verb::Reject, &all).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.book.borrow_mut().moves(&names("m", MESSAGES), "grave");
        name_the_grave(life).await?;
        let mut left = MESSAGES;
        while left > 0 {
            let wait = Duration::from_millis(100);
            let got = life.receive_once("grave", 4, wait, LONG).await?;
            if !got.is_empty() {
                life.settle("grave", Verb::Ack, &got).await?;
            }
            left -= got.len();
        }
        life.few_files("queue/", 2, Duration::ZERO).await
    }

    async fn go_on(&self, life: &Life) -> Done {
        // It died before that was durable.
        if life.view("jobs").await?.summary.revision == 1 {
            name_the_grave(life).await?;
        }
        let moved = async || Ok(life.view("jobs").await?.summary.counts.dead == 0);
        life.wait(Duration::ZERO, moved).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_dead_letter_arrives_once() {
    holds_at_every_call(&Transfer).await;
}
