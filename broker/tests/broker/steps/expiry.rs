//! Messages whose time to live is over go, or are kept as dead.

use crate::steps::book::Stands;
use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::no_backoff;
use plimsoll_broker_core::api::{NewMessage, QueueSettings, Verb};
use std::time::Duration;

struct Expiry {
    kept: bool,
}

impl Rule for Expiry {
    async fn prepare(&self, life: &Life) -> Done {
        let settings = QueueSettings { dead_letter_expired: self.kept, ..no_backoff() };
        life.declare("jobs", settings).await?;
        let short = NewMessage { ttl_ms: Some(600_000), ..sized(9_000) };
        life.publish("jobs", &names("a", 10), &short).await?;
        life.publish("jobs", &names("b", 4), &sized(9_000)).await?;
        let first = life.receive("jobs", 3, LONG).await?;
        life.settle("jobs", Verb::Nack, &first[1..2]).await?;
        life.settle("jobs", Verb::NackAfter(LONG), &first[2..]).await
    }

    async fn steps(&self, life: &Life) -> Done {
        // All but the first, which is its consumer's.
        let over = names("a", 10).split_off(1);
        let stands = if self.kept { Stands::Dead } else { Stands::Gone };
        life.book.borrow_mut().becomes(&over, stands);
        life.clock.advance(Duration::from_secs(900));
        let gone = async || {
            let counts = life.view("jobs").await?.summary.counts;
            Ok(counts.ready == 4 && counts.delayed == 0)
        };
        life.wait(Duration::ZERO, gone).await?;
        life.settle("jobs", Verb::Ack, &names("a", 1)).await?;
        let kept = life.receive("jobs", 4, LONG).await?;
        life.settle("jobs", Verb::Ack, &kept[..3]).await?;
        life.publish("jobs", &names("d", 2), &sized(9_000)).await?;
        let files = if self.kept { 4 } else { 2 };
        life.few_files("queue/", files, Duration::ZERO).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_expired_messages_go_and_no_others() {
    holds_at_every_call(&Expiry { kept: false }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_expired_messages_that_are_kept_are_dead_once() {
    holds_at_every_call(&Expiry { kept: true }).await;
}
