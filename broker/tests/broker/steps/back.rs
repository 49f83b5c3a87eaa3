//! Dead letters on their way back, whose consumer is at work, and messages that are cancelled in the middle of a backlog.

use crate::steps::book::Stands;
use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::name;
use broker_tests::common::no_backoff;
use plimsoll_broker_core::api::{Fault, FaultKind, QueueSettings, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use std::time::Duration;

const MESSAGES: usize = 6;

struct Back;

impl Rule for Back {
    fn set(&self, options: &mut BrokerOptions) {
        options.snapshot_bytes = 2 << 10;
    }

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("grave", no_backoff()).await?;
        let dead_letter_queue = Some("grave".to_owned());
        life.declare("jobs", QueueSettings { dead_letter_queue, ..no_backoff() }).await?;
        // Two fill a file.
        let all = names("m", MESSAGES);
        life.publish("jobs", &all, &sized(25_000)).await?;
        life.receive("jobs", MESSAGES, LONG).await?;
        life.settle("jobs", Verb::Reject, &all).await?;
        life.book.borrow_mut().moves(&all, "grave");
        let moved = async || Ok(life.view("grave").await?.summary.counts.ready == MESSAGES as u64);
        life.wait(Duration::ZERO, moved).await?;
        // One of them was delivered there, and comes back.
        life.receive("grave", 1, LONG).await?;
        life.settle("grave", Verb::Nack, &all[..1]).await
    }

    async fn steps(&self, life: &Life) -> Done {
        life.book.borrow_mut().moves(&names("m", MESSAGES), "jobs");
        let back = async { life.broker.redrive(&name("grave"), None).await.map(|_| ()) };
        let take = async {
            let mut left = MESSAGES;
            while left > 0 {
                let got = life.receive_once("jobs", 4, Duration::from_millis(100), LONG).await?;
                if !got.is_empty() {
                    life.settle("jobs", Verb::Ack, &got).await?;
                }
                left -= got.len();
            }
            life.few_files("queue/", 3, Duration::ZERO).await
        };
        let (back, taken) = tokio::join!(back, take);
        back.and(taken)
    }

    /// Who got no answer asks again.
    async fn go_on(&self, life: &Life) -> Done {
        let back = async || {
            life.broker.redrive(&name("grave"), None).await?;
            let counts = life.view("grave").await?.summary.counts;
            Ok(counts.ready + counts.in_flight == 0)
        };
        life.wait(Duration::ZERO, back).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_dead_letter_comes_back_once() {
    holds_at_every_call(&Back).await;
}

struct Cancel;

impl Life {
    async fn cancel(&self, queue: &str, one: &str) -> Done {
        let names = [one.to_owned()];
        let seq = self.book.borrow().seq(one).unwrap();
        self.book.borrow_mut().ask(&[(one.to_owned(), Stands::Gone)]);
        let answer = self.broker.cancel(&name(queue), seq).await;
        if self.fs.is_dead() {
            std::future::pending::<()>().await;
        }
        self.book.borrow_mut().answered(&names, &answer);
        answer.map(|_| ())
    }
}

impl Rule for Cancel {
    fn set(&self, options: &mut BrokerOptions) {
        options.snapshot_bytes = 1 << 10;
    }

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", no_backoff()).await?;
        life.publish_some_of_each("jobs").await
    }

    async fn steps(&self, life: &Life) -> Done {
        // Three in flight, two that wait, one given back, two dead, and six that nobody has had.
        for one in ["m012", "m010", "m003", "m005", "m006", "m009"] {
            life.cancel("jobs", one).await?;
        }
        let held = life.book.borrow().seq("m000").unwrap();
        match life.broker.cancel(&name("jobs"), held).await {
            Err(fault) if fault.kind() == FaultKind::MessageInFlight => {}
            Err(fault @ (Fault::Unavailable(_) | Fault::Unknown(_))) => return Err(fault),
            other => {
                life.book.borrow_mut().fault(format!("one in flight was cancelled: {other:?}"))
            }
        }
        let got = life.receive("jobs", 2, LONG).await?;
        life.settle("jobs", Verb::Ack, &got).await?;
        life.cancel("jobs", "m013").await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_cancelled_message_stays_gone_and_takes_no_other_along() {
    holds_at_every_call(&Cancel).await;
}
