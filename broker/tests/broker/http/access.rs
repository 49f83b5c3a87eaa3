//! The life of tokens and sessions, failed logins, and proxies.

use broker_tests::scene::Scene;
use broker_tests::served::Served;
use broker_tests::still::StillClock;
use plimsoll::clock::Clock;
use plimsoll::{NewRecord, WriteClass};
use plimsoll_broker::http::{HttpOptions, Listen, Listener};
use plimsoll_broker_core::access::{Grant, Proxies, Right};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::catalogue::{AdminChange, Record};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;
use testkit::http::request;

const WRONG: &str = "Authorization: Bearer plim_wrong\r\n";

/// Serves the same broker at another address.
pub(crate) async fn listen(served: &mut Served, address: &str, proxy: &str) {
    let (mut access, mut listen) = (HttpOptions::default(), Listen::new(address.parse().unwrap()));
    listen.plain = true;
    access.addresses = vec![listen];
    access.trusted_proxies = Proxies(vec![proxy.parse().unwrap()]);
    access.failed_login_every = Duration::from_secs(3_600);
    let server = Listener::bind(access).unwrap().serve(served.broker.clone());
    served.address.set_port(server.address().port());
    std::mem::replace(&mut served.server, server).stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn loopback_is_open_until_the_first_token_and_never_again() {
    let (served, mut other) = (Served::new().await, Served::new().await);
    served.ask_as(WRONG, "PUT /queue/jobs", "").await.is(201, "");
    listen(&mut other, "0.0.0.0:0", "::1").await;
    other.ask_as("", "GET /queue", "").await.is(401, "UNAUTHORIZED");
    for grant in [
        r#"{"rights":["publish"]}"#,
        r#"{"rights":[]}"#,
        r#"{"rights":["admin"],"prefix":"a."}"#,
        r#"{"rights":["admin"],"prefx":"a."}"#,
        r#"{"rights":["admin"],"name":"a\nb"}"#,
        r#"{"rights":["admin"],"expires_ms":5}"#,
    ] {
        served.ask_as("", "POST /tokens", grant).await.is(400, "INVALID_REQUEST");
    }
    let (mut stream, _) = served.stream("jobs", json!({})).await;
    let (admin, id) =
        served.token("", json!({ "rights": ["admin"], "tenant": "t", "tier": "gold" })).await;
    assert_eq!([stream.line().await, stream.line().await][1]["status"], 401);
    other.ask_as(&admin, "GET /queue", "").await.is(401, "UNAUTHORIZED");
    let secret = admin.trim().rsplit(' ').next().unwrap();
    let in_url = served.ask_as("", &format!("GET /queue?access_token={secret}"), "").await;
    assert!(in_url.is(401, "UNAUTHORIZED").header("www-authenticate").is_some());
    let mut conn = served.connect().await;
    conn.send(format!("GET /metrics HTTP/1.1\r\nHost: evil.example\r\n{admin}\r\n")).await;
    conn.reply().await.is(421, "MISDIRECTED");

    let served = served.again(|_| {}).await;
    let listed = served.ask_as(&admin, "GET /tokens", "").await.json()["tokens"][0].take();
    assert_eq!([&listed["id"], &listed["tenant"], &listed["tier"]], [&*id, "t", "gold"]);
    served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await.is(200, "");
    let served = served.again(|_| {}).await;
    for token in ["", &admin] {
        served.ask_as(token, "GET /queue", "").await.is(401, "UNAUTHORIZED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_requests_end_when_their_token_is_revoked_or_expires() {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Arc::new(StillClock::new(1_000_000)));
    let mut options = BrokerOptions::new(vec![directory.path().join("data")]);
    options.node.segment_size = 1 << 20;
    clock.set_in(&mut options);
    let served = Served::over(Broker::start(options).await.unwrap(), directory, |_| {});
    let admin = served.admin().await;
    for (queue, end) in [("revoked", None), ("expired", Some(1_000_500))] {
        served.ask_as(&admin, &format!("PUT /queue/{queue}"), "").await;
        let (token, id) =
            served.token(&admin, json!({ "rights": ["consume"], "expires_ms": end })).await;
        let (mut poll, mut stream) = (served.connect().await, served.connect().await);
        let path = format!("/api/v1/queue/{queue}");
        poll.send(request("POST", &format!("{path}/receive"), &token, br#"{"wait_ms":60000}"#))
            .await;
        stream.ask_with("POST", &format!("{path}/stream"), &token, "").await;
        let show = format!("GET /queue/{queue}");
        until("both wait", || async {
            served.ask_as(&token, &show, "").await.json()["waiting"] == 2
        })
        .await;
        match end {
            None => drop(served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await),
            Some(_) => clock.advance(Duration::from_millis(500)),
        }
        poll.reply().await.is(401, "UNAUTHORIZED");
        let lines = [stream.line().await, stream.line().await, stream.line().await];
        assert_eq!(lines[2]["status"], 401, "{lines:?}");
        served.ask_as(&token, &show, "").await.is(401, "UNAUTHORIZED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_is_not_local() {
    let served = Served::with(|http| http.hosts = vec!["queue.example".into()]).await;
    for head in [
        "Host: localhost\r\nX-Forwarded-For: 127.0.0.1",
        "Host: localhost\r\nForwarded: for=192.0.2.1",
        "Host: localhost\r\nX-Real-IP: 192.0.2.1",
        "Host: localhost\r\nVia: 1.1 gateway",
        "Host: queue.example",
    ] {
        for line in ["GET /api/v1/queue", "POST /api/v1/tokens", "GET /metrics"] {
            let (mut conn, body) = (served.connect().await, r#"{"rights":["admin"]}"#);
            conn.send(format!("{line} HTTP/1.1\r\n{head}\r\nContent-Length: 20\r\n\r\n{body}"))
                .await;
            let reply = conn.reply().await.is(401, "UNAUTHORIZED");
            assert!(reply.json().to_string().contains("through a proxy"), "{line} {head}");
        }
    }
    served.ask_as("", "GET /queue", "").await.is(200, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_count_by_the_address_that_only_a_trusted_proxy_can_name() {
    let mut served = Served::new().await;
    let admin = served.admin().await;
    for (proxy, client, neighbour) in
        [("127.0.0.0/8", "192.0.2.1", 401), ("10.0.0.1", "127.0.0.1", 429)]
    {
        listen(&mut served, "127.0.0.1:0", proxy).await;
        let ask = async |token: &str, hops: &str| {
            served.ask_as(&format!("{token}X-Forwarded-For: {hops}\r\n"), "GET /queue", "").await
        };
        for claimed in 0..10 {
            ask(WRONG, &format!("10.0.0.{claimed}, 192.0.2.1")).await.is(401, "UNAUTHORIZED");
        }
        let limited = ask(WRONG, "192.0.2.1").await.is(429, "TOO_MANY_FAILED_LOGINS");
        assert!(
            limited.header("retry-after").is_some() && limited.json().to_string().contains(client)
        );
        assert_eq!(ask(WRONG, "192.0.2.2").await.status, neighbour);
        ask(&admin, "192.0.2.1").await.is(200, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cookie_works_from_its_own_origin_until_its_session_or_token_ends() {
    const HTTPS: &str = "X-Forwarded-Proto: https, HTTPS\r\n";
    let mut served = Served::new().await;
    let admin = served.admin().await;
    for (proxy, name, scheme) in
        [("10.0.0.1", "plimsoll=", "http"), ("127.0.0.1", "__Host-plimsoll=", "https")]
    {
        listen(&mut served, "127.0.0.1:0", proxy).await;
        let (token, id) = served.token(&admin, json!({ "rights": ["declare"] })).await;
        let log_in = async || {
            let reply = served.ask_as(&format!("{token}{HTTPS}"), "POST /session", "").await;
            let (pair, rules) = reply.header("set-cookie").unwrap().split_once(';').unwrap();
            assert!(pair.starts_with(name) && rules.contains("HttpOnly; SameSite=Strict"));
            assert_eq!(rules.contains("Secure"), scheme == "https");
            format!("Cookie: a=b; {name}stale; {pair}\r\n{HTTPS}")
        };
        let (cookie, second) = (log_in().await, log_in().await);
        let own = format!("Origin: {scheme}://localhost\r\n");
        for (line, origin, status) in [
            ("GET /queue", "", 200),
            ("GET /tokens", "", 403),
            ("DELETE /queue/none", "", 403),
            ("DELETE /queue/none", "Origin: https://localhost:3000\r\n", 403),
            (
                "DELETE /queue/none",
                "Origin: http://localhost\r\n",
                if scheme == "http" { 404 } else { 403 },
            ),
            ("DELETE /queue/none", &own, 404),
            ("DELETE /queue/none", "Origin: null\r\n", 403),
            ("DELETE /queue/none", "Origin: null\r\nSec-Fetch-Site: same-origin\r\n", 404),
            ("GET /queue", "X-Forwarded-Proto: wss\r\n", 200),
            ("POST /session", &own, 401),
            ("DELETE /session", &own, 200),
            ("GET /queue", "", 401),
        ] {
            let reply = served.ask_as(&format!("{cookie}{origin}"), line, "").await;
            assert_eq!(reply.status, status, "{line} {origin}");
        }
        let page = served.ask_as(&second, "GET /session", "").await.is(200, "");
        assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'none';"));
        served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await;
        served.ask_as(&second, "GET /session", "").await.is(401, "UNAUTHORIZED");
    }
    let without_tls = format!("{admin}X-Forwarded-For: 192.0.2.1\r\n");
    served.ask_as(&without_tls, "POST /session", "").await.is(403, "FORBIDDEN");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_and_a_logout_leave_the_cookie_of_another_broker_alone() {
    let served = Served::new().await;
    let (admin, other) =
        (served.admin().await, "Origin: http://localhost\r\nCookie: plimsoll=other");
    let cookie = async |headers: &str, line| {
        let reply = served.ask_as(headers, line, "").await.is(200, "");
        reply.header("set-cookie").unwrap().split(';').next().unwrap().to_owned()
    };
    let own = cookie(&format!("{admin}{other}\r\n"), "POST /session").await;
    let both = format!("{other}; {own}\r\n");
    let removed = cookie(&both, "DELETE /session").await;
    assert!(removed.starts_with("plimsoll-") && own.starts_with(&removed), "{removed}");
    served.ask_as(&both, "GET /session", "").await.is(401, "UNAUTHORIZED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_does_not_outlive_its_token() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let admin = served.admin().await;
    for (method, path) in
        [("POST", "/api/v1/queue/jobs/messages"), ("DELETE", "/api/v1/queue/jobs")]
    {
        let (token, id) = served.token(&admin, json!({ "rights": ["admin"] })).await;
        let (mut conn, whole) = (served.connect().await, request(method, path, &token, b"{}"));
        conn.send(&whole[..whole.len() - 1]).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await.is(200, "");
        conn.send("}").await;
        assert_eq!(conn.reply().await.code(), "UNAUTHORIZED", "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_token_make_room_for_those_with_one() {
    let served = Served::with(|of| (of.connections, of.connections_kept) = (16, 4)).await;
    served.declare("jobs").await;
    let (admin, path) = (served.admin().await, "/api/v1/queue/jobs/messages");
    let (mut early, mut strangers) = (served.connect().await, Vec::new());
    early.ask_with("POST", path, &admin, "a").await.is(201, "");
    for path in ["/healthz", "/metrics"].repeat(10) {
        let (silent, mut asking) = (served.connect().await, served.connect().await);
        assert_ne!(asking.ask("GET", path, "").await.status, 503);
        strangers.extend([asking, silent]);
    }
    assert!(strangers[0].ends().await);
    for mut conn in [early, served.connect().await] {
        conn.ask_with("POST", path, &admin, "b").await.is(201, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_says_which_token_acted_also_after_a_restart() {
    let served = Served::new().await;
    let admin = served.admin().await;
    let (acting, id) = served.token(&admin, json!({ "rights": ["admin"] })).await;
    let (tenant, _) = served.token(&admin, json!({ "rights": ["watch"], "prefix": "j" })).await;
    let act = async |line: &str, body: &str| {
        let reply = served.ask_as(&acting, line, body).await;
        assert!(reply.status < 300, "{line}: {}", reply.text());
        reply
    };
    act("PUT /queue/jobs", "").await;
    act("POST /queue/jobs/messages", "a").await;
    let receipt = &act("POST /queue/jobs/receive", r#"{"wait_ms":30000}"#).await.json()["messages"]
        [0]["receipt"];
    act("POST /queue/jobs/reject", &json!({ "receipt": receipt }).to_string()).await;
    let steps = [
        ("redrive", "POST /queue/jobs/redrive", r#"{"all":true}"#),
        ("cancel", "DELETE /queue/jobs/messages/1", ""),
        ("pause", "POST /queue/jobs/pause", ""),
        ("resume", "POST /queue/jobs/resume", ""),
        ("purge", "POST /queue/jobs/purge", ""),
        ("purge", "POST /queue/jobs/purge", r#"{"only":"dead"}"#),
        ("delete", "DELETE /queue/jobs", ""),
        ("limits", "PATCH /limits", "{}"),
        ("limits", "PATCH /limits?keep=true", "{}"),
        ("rates", "PATCH /rates", "{}"),
        ("rates", "PATCH /rates?keep=true", "{}"),
        ("token", "POST /tokens", r#"{"rights":["watch"]}"#),
        ("token", &format!("DELETE /tokens/{id}"), ""),
    ];
    for (_, line, body) in steps {
        act(line, body).await;
    }
    let served = served.again(|_| {}).await;
    let audit = served.ask_as(&admin, "GET /audit", "").await.json();
    let own = audit["entries"].as_array().unwrap().iter().filter(|of| of["token"] == id);
    let wanted = Vec::from_iter(["declare"].into_iter().chain(steps.map(|step| step.0)));
    assert_eq!(Vec::from_iter(own.map(|of| of["action"].as_str().unwrap())), wanted);
    let hidden = served.ask_as(&tenant, "GET /audit", "").await;
    assert!(hidden.text().contains("purge") && !hidden.text().contains(&id));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_tokens_make_room_for_new_ones() {
    let mut scene = Scene::with(json!({}), |_| ()).await;
    let lasting = || Grant::new([Right::Admin]);
    // To create them one by one would take 10,000 syncs.
    let stored = |nth: u32| {
        let mut grant = lasting();
        grant.expires_ms = (nth % 5_000 == 1).then(|| scene.clock.unix_millis() + 1_000);
        let sha256 = format!("{nth:010}{}", "A".repeat(33));
        let token = json!({ "sha256": sha256, "created_ms": 0, "grant": grant });
        Record::Admin(AdminChange::Token(serde_json::from_value(token).unwrap())).encode()
    };
    let (node, log) = scene.open("broker/catalogue").await;
    for some in Vec::from_iter((0..10_000).map(stored)).chunks(100) {
        let records = Vec::from_iter(some.iter().map(|record| NewRecord::new(record)));
        log.publish(WriteClass::Coordination, &records).unwrap();
    }
    node.close().unwrap();
    scene.crash().await;
    assert!(scene.broker.create_token(lasting()).await.is_err());
    scene.clock.advance(Duration::from_secs(1));
    for has_room in [true, true, false] {
        assert_eq!(scene.broker.create_token(lasting()).await.is_ok(), has_room);
    }
    let tokens = scene.broker.tokens();
    assert_eq!(tokens.iter().filter(|token| token.grant == lasting()).count(), 10_000);
    assert_eq!(tokens.len(), 10_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_stays_shared_when_the_last_token_of_a_tenant_is_revoked() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let admin = served.admin().await;
    let grant = |tenant| json!({ "rights": ["publish", "declare"], "tenant": tenant });
    let (acme, id) = served.token(&admin, grant("acme")).await;
    let (other, _) = served.token(&admin, grant("other")).await;
    assert_eq!(served.ask_as(&acme, "POST /queue/jobs/messages", "x").await.status, 201);
    assert_eq!(served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await.status, 200);
    let served = served.again(|_| ()).await;
    assert_eq!(served.ask_as(&acme, "POST /queue/jobs/messages", "x").await.status, 401);
    assert_eq!(served.ask_as(&other, "POST /queue/jobs/purge", "").await.status, 403);

    // An operator can end that.
    let tokens = served.broker.tokens();
    let left = tokens.iter().find(|token| token.grant.tenant.as_deref() == Some("acme")).unwrap();
    served.ask_as(&admin, &format!("DELETE /tokens/{}", left.sha256.id()), "").await;
    assert_eq!(served.ask_as(&other, "POST /queue/jobs/purge", "").await.status, 200);
}
