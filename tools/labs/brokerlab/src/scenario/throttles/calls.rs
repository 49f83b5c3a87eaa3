//! The requests that these scenarios share.

use crate::client::{Ask, Conn, Wire};
use crate::server::Server;
use anyhow::{anyhow, ensure};
use hyper::Method;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use std::collections::HashMap;

/// A connection for one queue.
pub(super) struct Queue {
    conn: Conn,
    path: String,
}

#[derive(Deserialize)]
pub(super) struct Received {
    pub(super) messages: Vec<Delivery>,
    pub(super) reason: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Delivery {
    pub(super) id: String,
    receipt: String,
    pub(super) headers: HashMap<String, String>,
    pub(super) fairness_key: Option<String>,
    pub(super) first_delivered_ms: u64,
}

/// A throttle with limits of (count, milliseconds). With a header as its key, it covers only the messages that have it.
pub(super) fn throttle(name: &str, header: Option<&str>, limits: &[(u64, u64)]) -> Value {
    let key: Vec<_> = header.iter().map(|header| json!({ "header": header })).collect();
    let limits: Vec<_> = limits.iter().map(|of| json!({ "count": of.0, "per_ms": of.1 })).collect();
    json!({ "name": name, "key": key, "when_key_missing": "unthrottled", "limits": limits })
}

impl Queue {
    pub(super) fn new(server: &Server, name: &str) -> Self {
        Self { conn: Conn::new(server.addr(), Wire::H1), path: format!("queue/{name}") }
    }

    /// Declares a queue, and publishes messages of 100 bytes. `fields` gives more JSON fields for each number.
    pub(super) async fn filled(
        server: &Server,
        name: &str,
        count: u64,
        fields: impl Fn(u64) -> String,
    ) -> anyhow::Result<Self> {
        let mut queue = Self::new(server, name);
        let settings = json!({ "max_queue_depth": 0, "max_attempts": 1_000 });
        queue.ask::<IgnoredAny>(Method::PUT, "", &settings).await?;
        queue.publish(count, fields).await?;
        Ok(queue)
    }

    pub(super) async fn publish(
        &mut self,
        count: u64,
        fields: impl Fn(u64) -> String,
    ) -> anyhow::Result<()> {
        let (path, payload) = (format!("{}/messages", self.path), "x".repeat(100));
        for first in (0..count).step_by(1_000) {
            let line = |number| format!("{{\"payload\":\"{payload}\",{}}}\n", fields(number));
            let lines = (first..count.min(first + 1_000)).map(line).collect();
            self.call::<IgnoredAny>(Method::POST, &path, "application/x-ndjson", lines).await?;
        }
        Ok(())
    }

    /// Declares throttles for a day.
    pub(super) async fn declare(&mut self, throttles: &[Value]) -> anyhow::Result<()> {
        let set = json!({ "session": "lab", "throttles": throttles, "lapse_ms": 86_400_000 });
        self.ask::<IgnoredAny>(Method::POST, "/throttles", &set).await.map(drop)
    }

    pub(super) async fn hold(
        &mut self,
        throttle: &str,
        key: u64,
        for_ms: u64,
    ) -> anyhow::Result<()> {
        let body = json!({ "key": [key.to_string()], "for_ms": for_ms }).to_string();
        let path = format!("throttle/{throttle}/hold");
        self.call::<IgnoredAny>(Method::POST, &path, "application/json", body).await.map(drop)
    }

    pub(super) async fn receive(&mut self, ask: &Value) -> anyhow::Result<Received> {
        self.ask(Method::POST, "/receive", ask).await
    }

    pub(super) async fn settle(
        &mut self,
        verb: &str,
        deliveries: &[Delivery],
    ) -> anyhow::Result<()> {
        if deliveries.is_empty() {
            return Ok(());
        }
        let receipts: Vec<_> = deliveries.iter().map(|delivery| &delivery.receipt).collect();
        self.ask::<IgnoredAny>(Method::POST, &format!("/{verb}"), &json!({ "receipts": receipts }))
            .await
            .map(drop)
    }

    /// Receives and acknowledges at least one message, and at most `max`.
    pub(super) async fn take(&mut self, max: u64) -> anyhow::Result<Vec<Delivery>> {
        let Received { messages, reason } =
            self.receive(&json!({ "max": max, "wait_ms": 60_000 })).await?;
        ensure!(!messages.is_empty(), "{} delivered nothing in a minute: {reason:?}", self.path);
        self.settle("ack", &messages).await?;
        Ok(messages)
    }

    pub(super) async fn view(&mut self) -> anyhow::Result<Value> {
        self.call(Method::GET, &self.path.clone(), "application/json", String::new()).await
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &mut self,
        method: Method,
        below: &str,
        body: &Value,
    ) -> anyhow::Result<T> {
        self.call(method, &format!("{}{below}", self.path), "application/json", body.to_string())
            .await
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        kind: &str,
        body: String,
    ) -> anyhow::Result<T> {
        let headers = vec![("content-type", kind.to_owned())];
        let ask = Ask { method, path: format!("/api/v1/{path}"), headers, body: body.into() };
        let reply = self.conn.call(&ask).await.map_err(|fail| anyhow!("{path}: {fail}"))?;
        ensure!(
            matches!(reply.status, 200 | 201),
            "{path}: {} {:.500}",
            reply.status,
            String::from_utf8_lossy(&reply.body)
        );
        Ok(serde_json::from_slice(&reply.body)?)
    }
}
