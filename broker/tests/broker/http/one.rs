//! One message by its id, and the ways back of dead ones.

use broker_tests::served::Served;
use serde_json::{Value, json};
use testkit::asynchronous::until;

const JOBS: &str = "/api/v1/queue/jobs";

async fn look(served: &Served, id: u64) -> Value {
    let reply = served.ask("GET", &format!("{JOBS}/messages/{id}"), "").await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.json()
}

/// Kills the next message.
async fn reject(served: &Served, queue: &str) {
    let got = served.receive(queue, json!({ "wait_ms": 5_000 })).await;
    let ask = json!({ "receipt": got["messages"][0]["receipt"], "error": "bad" }).to_string();
    let path = format!("/api/v1/queue/{queue}/reject");
    assert_eq!(served.ask("POST", &path, ask).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_shown_wherever_it_stands_and_cancelled_unless_somebody_has_it() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut conn = served.connect().await;
    let publish = format!("{JOBS}/messages");
    for (headers, payload) in [
        ("", "dead"),
        ("", "taken"),
        ("Plimsoll-Correlation-Id: c\r\n", "ready"),
        ("Plimsoll-Delay-Ms: 259200000\r\n", "a reminder in three days"),
    ] {
        assert_eq!(conn.ask_with("POST", &publish, headers, payload).await.status, 201);
    }
    reject(&served, "jobs").await;
    let ask = json!({ "wait_ms": 5_000, "consumer": "me" });
    assert_eq!(served.receive("jobs", ask).await["messages"][0]["payload"], "taken");
    let dead = look(&served, 1).await;
    assert_eq!(
        (&dead["state"], &dead["reason"], &dead["error"]),
        (&json!("dead"), &json!("rejected"), &json!("bad"))
    );
    assert!(dead["died_ms"].is_u64() && dead["attempts"] == 1, "{dead}");
    let taken = look(&served, 2).await;
    assert_eq!((&taken["state"], &taken["consumer"]), (&json!("in_flight"), &json!("me")));
    assert!(taken["until_ms"].is_u64() && taken["receipt"].is_null(), "{taken}");
    let ready = look(&served, 3).await;
    let fields = [&ready["state"], &ready["payload"], &ready["correlation_id"], &ready["id"]];
    assert_eq!(fields, [&json!("ready"), &json!("ready"), &json!("c"), &json!("3")]);
    let delayed = look(&served, 4).await;
    assert_eq!((&delayed["state"], &delayed["attempts"]), (&json!("delayed"), &json!(0)));
    for (id, was) in [(1, "dead"), (3, "ready"), (4, "delayed")] {
        let path = format!("{JOBS}/messages/{id}");
        let reply = conn.ask("DELETE", &path, "").await;
        assert_eq!(
            (reply.status, reply.json()),
            (200, json!({ "id": id.to_string(), "was": was }))
        );
        conn.ask("DELETE", &path, "").await.is(404, "MESSAGE_NOT_FOUND");
        conn.ask("GET", &path, "").await.is(404, "MESSAGE_NOT_FOUND");
    }
    conn.ask("DELETE", &format!("{JOBS}/messages/2"), "").await.is(409, "MESSAGE_IN_FLIGHT");
    conn.ask("GET", &format!("{JOBS}/messages/x"), "").await.is(400, "INVALID_REQUEST");
    let path = "/api/v1/queue/none/messages/1";
    conn.ask("GET", path, "").await.is(404, "QUEUE_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_are_purged_alone() {
    let served = Served::new().await;
    served.declare("jobs").await;
    for payload in ["a", "b"] {
        assert_eq!(served.publish("jobs", payload).await.status, 201);
    }
    reject(&served, "jobs").await;
    let path = format!("{JOBS}/purge");
    served.ask("POST", &path, r#"{"only":"ready"}"#).await.is(400, "INVALID_REQUEST");
    let reply = served.ask("POST", &path, r#"{"only":"dead"}"#).await;
    assert_eq!((reply.status, &reply.json()["purged"]), (200, &json!(1)));
    let messages = served.show("jobs").await["messages"].clone();
    assert_eq!((&messages["ready"], &messages["dead"]), (&json!(1), &json!(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_go_back_or_to_a_queue_that_is_named() {
    let served = Served::new().await;
    served.declare("letters").await;
    served.declare("other").await;
    let to = r#"{"dead_letter_queue":"letters"}"#;
    assert_eq!(served.ask("PUT", JOBS, to).await.status, 201);
    let ready = async |queue: &str| served.show(queue).await["messages"]["ready"].clone();
    for to in ["jobs", "other"] {
        assert_eq!(served.publish("jobs", "a").await.status, 201);
        reject(&served, "jobs").await;
        until("it is a dead letter", async || ready("letters").await == 1).await;
        let ask = match to {
            "jobs" => json!({ "all": true }),
            to => json!({ "all": true, "to": to }),
        };
        let path = "/api/v1/queue/letters/redrive";
        let reply = served.ask("POST", path, ask.to_string()).await;
        assert_eq!((reply.status, reply.json()), (200, json!({ "redriven": 1, "dead": 0 })));
        let got = served.receive(to, json!({ "wait_ms": 5_000 })).await;
        assert_eq!(got["messages"][0]["payload"], "a", "{to}: {got}");
    }
    let path = "/api/v1/queue/letters/redrive";
    let ask = r#"{"all":true,"to":"none"}"#;
    served.ask("POST", path, ask).await.is(404, "QUEUE_NOT_FOUND");
    served.ask("POST", path, r#"{"all":true,"to":".."}"#).await.is(400, "INVALID_NAME");
}
