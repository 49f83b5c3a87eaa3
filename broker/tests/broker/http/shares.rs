//! One tenant takes all that it can of a common bound, and another still gets its part.

use broker_tests::scene::Scene;
use broker_tests::served::Served;
use serde_json::json;
use testkit::asynchronous::until;
use testkit::http::request;

/// The tokens of the prefixes `a.` and `b.`, each with its queue `q`.
async fn prefixes(served: &Served) -> [String; 2] {
    let admin = served.admin().await;
    let token = async |prefix| {
        let grant =
            json!({ "rights": ["watch", "publish", "consume", "declare"], "prefix": prefix });
        served.ask_as(&admin, &format!("PUT /queue/{prefix}q"), "").await.has(201);
        served.token(&admin, grant).await.0
    };
    [token("a.").await, token("b.").await]
}

fn serve(scene: &Scene) -> Served {
    Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {})
}

/// How often a request succeeds. `#` stands for its number.
async fn taken(served: &Served, token: &str, line: &str, body: &str) -> usize {
    let (mut conn, (method, path)) = (served.connect().await, line.split_once(' ').unwrap());
    for count in 0..20_000 {
        let [path, body] = [path, body].map(|of| of.replace('#', &count.to_string()));
        if conn.ask_with(method, &format!("/api/v1{path}"), token, body).await.status >= 300 {
            return count;
        }
    }
    panic!("{line} has no bound");
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_and_messages_in_flight() {
    let scene = Scene::with(json!({}), |of| (of.queues_max, of.in_flight_max) = (18, 16)).await;
    let served = serve(&scene);
    let [a, b] = prefixes(&served).await;
    assert_eq!(taken(&served, &a, "PUT /queue/a.#", "").await, 11);
    assert_eq!(taken(&served, &b, "PUT /queue/b.#", "").await, 2);
    for (token, queue, expected) in [(&a, "a.0", 8), (&a, "a.1", 4), (&a, "a.2", 0), (&b, "b.0", 3)]
    {
        let lines = format!("{token}Content-Type: application/x-ndjson\r\n");
        served
            .ask_as(
                &lines,
                &format!("POST /queue/{queue}/messages"),
                &"{\"payload\":\"\"}\n".repeat(8),
            )
            .await
            .has(200);
        let got =
            served.ask_as(token, &format!("POST /queue/{queue}/receive"), r#"{"max":8}"#).await;
        assert_eq!(got.json()["messages"].as_array().unwrap().len(), expected, "{queue}");
    }
}

/// A lower bound stands for the leases that a failover brings.
#[tokio::test(flavor = "multi_thread")]
async fn leases_beyond_the_bound_stop_only_their_tenant() {
    let mut scene = Scene::with(json!({}), |_| ()).await;
    let served = serve(&scene);
    let [a, b] = prefixes(&served).await;
    for queue in ["a.x", "b.x"] {
        let messages = vec![plimsoll_broker_core::api::NewMessage::default(); 30];
        scene.beside(queue, json!({})).await.publish_all(messages).await;
    }
    let take = async |served: &Served, token: &str, queue: &str| {
        let got =
            served.ask_as(token, &format!("POST /queue/{queue}/receive"), r#"{"max":24}"#).await;
        got.json()["messages"].as_array().unwrap().len()
    };
    assert_eq!(take(&served, &a, "a.x").await, 24);
    scene.options.in_flight_max = 16;
    scene.crash().await;
    let served = serve(&scene);
    assert_eq!((take(&served, &a, "a.x").await, take(&served, &b, "b.x").await), (0, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn throttles() {
    let scene = Scene::with(json!({}), |_| ()).await;
    let served = serve(&scene);
    for (token, (prefix, queues)) in prefixes(&served).await.iter().zip([("a.", 93), ("b.", 24)]) {
        let throttle = |nth| json!({ "name": format!("{prefix}#.{nth}"), "limits": [{ "count": 1, "per_ms": 1 }] });
        let body = json!({ "throttles": Vec::from_iter((0..8).map(throttle)) }).to_string();
        assert_eq!(taken(&served, token, &format!("PUT /queue/{prefix}#"), &body).await, queues);
    }
}

async fn tenants(served: &Served) -> [String; 2] {
    let admin = served.admin().await;
    let token = async |tenant| {
        served.token(&admin, json!({ "rights": ["publish", "declare"], "tenant": tenant })).await.0
    };
    [token("a").await, token("b").await]
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages() {
    let scene = Scene::with(json!({ "max_delayed": 8 }), |_| ()).await;
    let served = serve(&scene);
    for (token, expected) in tenants(&served).await.iter().zip([8, 4]) {
        let head = format!("{token}Plimsoll-Delay-Ms: 3600000\r\n");
        assert_eq!(taken(&served, &head, "POST /queue/jobs/messages", "x").await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn schedules() {
    for (len, expected) in [(0, 7_500), (16_000, 774)] {
        let served = Served::new().await;
        served.declare("jobs").await;
        let [a, b] = tenants(&served).await;
        let body =
            json!({ "cron": "@yearly", "message": { "payload": "x".repeat(len) } }).to_string();
        assert_eq!(taken(&served, &a, "PUT /queue/jobs/schedules/#", &body).await, expected);
        let served = served.again(|_| ()).await;
        for (token, name, status) in [(&a, "new", 400), (&b, "new", 201), (&a, "0", 200)] {
            served
                .ask_as(token, &format!("PUT /queue/jobs/schedules/{name}"), &body)
                .await
                .has(status);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections() {
    let served = Served::with(|of| (of.connections, of.connections_kept) = (72, 8)).await;
    let [a, b] = prefixes(&served).await;
    let mut open = Vec::new();
    let refusal = loop {
        let mut conn = served.connect().await;
        match conn.ask_with("POST", "/api/v1/queue/a.q/messages", &a, "x").await {
            reply if reply.status == 201 => open.push(conn),
            reply => break reply,
        }
    };
    assert!(open.len() <= 48 && refusal.text().contains("its share"), "{refusal:?}");
    served.ask_as(&b, "POST /queue/b.q/messages", "x").await.has(201);
    served.ask_as(&a, "POST /queue/a.q/receive", "").await.has(200);
    drop(open);
    until("its places are free", async || {
        served.ask_as(&a, "POST /queue/a.q/messages", "x").await.status == 201
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_for_bodies() {
    let served = Served::with(|of| of.body_budget = Some(1 << 20)).await;
    let [a, b] = prefixes(&served).await;
    let (mut slow, body) = (Vec::new(), vec![b' '; 256 << 10]);
    for (verb, last) in [("messages", Some(429)), ("ack", None)] {
        let all = request(
            "POST",
            &format!("/api/v1/queue/a.q/{verb}"),
            &format!("{a}Expect: 100-continue\r\n"),
            &body,
        );
        for expected in [Some(100), Some(100), Some(100), last] {
            let mut conn = served.connect().await;
            conn.send(&all[..all.len() - body.len()]).await;
            if let Some(status) = expected {
                conn.head().await.has(status);
            }
            slow.push(conn);
        }
    }
    served.ask_as(&b, "POST /queue/b.q/messages", "x").await.has(201);
    served.ask_as(&b, "POST /queue/b.q/receive", "{}").await.has(200);
}
