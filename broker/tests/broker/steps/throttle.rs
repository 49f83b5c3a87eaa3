//! A throttle is declared, messages draw from it and pass others, and it ends.

use crate::steps::book::Stands;
use crate::steps::crash::{Rule, holds_at_every_call};
use crate::steps::life::{Done, LONG, Life, names, sized};
use broker_tests::common::name;
use broker_tests::common::no_backoff;
use plimsoll_broker_core::api::{Declaration, Fault, NewMessage, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use serde_json::{Value, json};

struct Throttled;

async fn declare(life: &Life, set: Value) -> Done {
    let declaration = Declaration::new(Some("s"), None, serde_json::from_value(set).unwrap())?;
    life.broker.declare_throttles(&name("jobs"), declaration).await.map(drop)
}

fn two_a_day() -> Value {
    json!([{ "name": "t", "key": [{ "header": "of" }], "limits": [{ "count": 2, "per_ms": 86_400_000 }] }])
}

impl Rule for Throttled {
    fn set(&self, options: &mut BrokerOptions) {
        options.snapshot_bytes = 100;
    }

    async fn prepare(&self, life: &Life) -> Done {
        life.declare("jobs", no_backoff()).await?;
        for customer in ["a", "b", "c"] {
            let like =
                NewMessage { headers: vec![("of".into(), customer.into())].into(), ..sized(100) };
            life.publish("jobs", &names(customer, 4), &like).await?;
        }
        Ok(())
    }

    async fn steps(&self, life: &Life) -> Done {
        declare(life, two_a_day()).await?;
        for verb in [Verb::Ack, Verb::Nack, Verb::Reject] {
            life.receive("jobs", 1, LONG).await?;
            life.settle("jobs", verb, &life.receive("jobs", 1, LONG).await?).await?;
        }
        declare(life, json!([])).await?;
        life.settle("jobs", Verb::Ack, &life.receive("jobs", 3, LONG).await?).await
    }

    /// Each delivery that a consumer has seen still counts. Then the throttle ends, so that all messages can be taken.
    async fn go_on(&self, life: &Life) -> Done {
        declare(life, two_a_day()).await?;
        let seen = life.book.borrow().of("jobs", &[Stands::Held, Stands::Gone, Stands::Dead]);
        for customer in ["a", "b", "c"] {
            let seen = seen.iter().filter(|name| name.starts_with(customer)).count().min(2);
            let counted =
                life.broker.throttle_bucket("t", vec![customer.into()]).await?.limits[0].counted;
            if (counted as usize) < seen {
                return Err(Fault::Invalid(
                    format!("T1: {customer} has {counted} of {seen}").into(),
                ));
            }
        }
        declare(life, json!([])).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_t1_a_crash_loses_no_draw_and_no_message_that_was_passed() {
    holds_at_every_call(&Throttled).await;
}
