//! Dead messages are made ready again, as many as there is room for.

use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use plimsoll_broker_core::api::{Fault, QueueSettings, Verb};

struct Redrive;

impl Rule for Redrive {
    async fn prepare(&self, life: &Life) -> Done {
        let settings = QueueSettings { max_messages: 8, ..QueueSettings::default() };
        life.declare("jobs", settings).await?;
        let dead = names("dead", 6);
        life.publish("jobs", &dead, &sized(9_000)).await?;
        life.receive("jobs", 6, LONG).await?;
        life.settle("jobs", Verb::Reject, &dead).await?;
        life.publish("jobs", &names("new", 3), &sized(9_000)).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.redrive("jobs", 2).await?;
        let first = life.receive("jobs", 1, LONG).await?;
        life.settle("jobs", Verb::Ack, &first).await?;
        life.redrive("jobs", 4).await?;
        match life.publish("jobs", &names("over", 1), &sized(10)).await {
            Err(Fault::Full(_)) => {}
            Err(fault) => return Err(fault),
            Ok(()) => life.book.borrow_mut().fault("Q4: there was room for a ninth".to_owned()),
        }
        let some = life.receive("jobs", 4, LONG).await?;
        life.settle("jobs", Verb::Ack, &some[..2]).await?;
        life.settle("jobs", Verb::Reject, &some[2..3]).await?;
        life.redrive("jobs", 1).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q4_a_redrive_is_whole_and_keeps_to_the_limit() {
    holds_at_every_call(&Redrive).await;
}
