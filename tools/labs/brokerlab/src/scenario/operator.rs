//! Operators: they pause, purge, delete, redrive and look, while publishers and consumers go on.

use super::load::Load;
use super::profile::Profile;
use crate::check::Breach;
use crate::client::{Answer, Client, Wire, messages_in, number};
use crate::content;
use fastrand::Rng;
use hyper::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

struct Operator {
    load: Arc<Load>,
    queue: u8,
    name: String,
    settings: Value,
    client: Client,
    chance: Rng,
}

/// Does to a queue what its profile wants, if it wants something, until the load is stopped.
pub async fn operator(load: Arc<Load>, queue: u8, settings: Value, seed: u64) {
    let client = Client::new(load.addr, Wire::H1);
    let name = load.queue(queue).to_owned();
    let chance = Rng::with_seed(seed);
    let mut operator = Operator { load, queue, name, settings, client, chance };
    while !operator.load.stopped() {
        // The last messages are left in peace; dead ones must come back all the same.
        let busy = !operator.load.published();
        match operator.load.profile(queue) {
            Profile::Paused if busy => operator.pause().await,
            Profile::Purged if busy => operator.purge().await,
            Profile::Reborn if busy => operator.bear_again().await,
            Profile::Redriven => operator.redrive().await,
            Profile::Strict | Profile::Drops => operator.look().await,
            _ => return,
        }
    }
}

impl Operator {
    async fn wait(&mut self, millis: std::ops::Range<u64>) {
        sleep(Duration::from_millis(self.chance.u64(millis))).await;
    }

    /// Asks something of the queue until there is a definite answer, if there is one. The second says that an earlier try may
    /// have done it.
    async fn ask(&mut self, method: Method, what: &str, body: &Value) -> (Option<Value>, bool) {
        let path = format!("/api/v1/queue/{}{what}", self.name);
        let mut cut = false;
        while !self.load.stopped() {
            let wrong = match self.client.call(method.clone(), &path, body).await {
                Answer::Done(done) => return (Some(done), cut),
                Answer::NotDone(_) | Answer::Unknown(_) => None,
                // Deleted by an earlier try.
                Answer::Wrong(404, _) if cut => return (None, cut),
                // A new queue needs its share of the memory.
                Answer::Limited(refusal) if method == Method::PUT && refusal.reason == "memory" => {
                    None
                }
                Answer::Wrong(status, body) => Some(format!("{status}: {body}")),
                Answer::Limited(refusal) => Some(format!("{refusal:?} (Q3)")),
            };
            if let Some(wrong) = wrong {
                let wrong = format!("{method} {path} is answered {wrong}");
                self.load.check().found(Breach::Settle, wrong);
                return (None, cut);
            }
            cut = true;
            sleep(Duration::from_millis(20)).await;
        }
        (None, true)
    }

    async fn pause(&mut self) {
        self.wait(200..1_500).await;
        if self.ask(Method::POST, "/pause", &Value::Null).await.0.is_some() {
            self.load.check().paused(self.queue, true);
        }
        self.wait(200..1_500).await;
        self.load.check().paused(self.queue, false);
        self.ask(Method::POST, "/resume", &Value::Null).await;
    }

    async fn purge(&mut self) {
        self.wait(100..1_500).await;
        self.load.check().emptying(self.queue);
        let sent_ms = self.load.now_ms();
        let (purged, cut) = self.ask(Method::POST, "/purge", &Value::Null).await;
        let count = purged.as_ref().and_then(|purged| number(purged, "purged"));
        self.load.check().emptied(self.queue, sent_ms, count.unwrap_or(0), cut);
    }

    async fn bear_again(&mut self) {
        self.wait(200..2_000).await;
        self.load.check().emptying(self.queue);
        let sent_ms = self.load.now_ms();
        self.ask(Method::DELETE, "", &Value::Null).await;
        self.load.check().emptied(self.queue, sent_ms, 0, true);
        self.wait(0..50).await;
        let settings = self.settings.clone();
        self.ask(Method::PUT, "", &settings).await;
    }

    /// Makes dead messages ready again, page by page.
    async fn redrive(&mut self) {
        self.wait(100..600).await;
        let mut after = String::new();
        loop {
            let path = format!("/dead/messages?max=32{after}");
            let Some(page) = self.ask(Method::GET, &path, &Value::Null).await.0 else { return };
            let ids = self.listed(&page);
            if !ids.is_empty() {
                let body = json!({ "ids": ids });
                let (done, cut) = self.ask(Method::POST, "/redrive", &body).await;
                let redriven = done.as_ref().and_then(|done| number(done, "redriven"));
                if !cut && redriven != Some(ids.len() as u64) {
                    let wrong =
                        format!("{redriven:?} of {} dead messages were redriven", ids.len());
                    self.load.check().found(Breach::Dead, wrong);
                }
            }
            match page.get("next").and_then(Value::as_str) {
                Some(next) => after = format!("&after={next}"),
                None => return,
            }
        }
    }

    /// The numbers of dead messages that are redriven now.
    fn listed(&self, page: &Value) -> Vec<String> {
        let mut check = self.load.check();
        let dead = match messages_in(page.to_string().as_bytes()) {
            Ok(dead) => dead,
            Err(error) => {
                check.found(Breach::Dead, format!("dead messages cannot be read: {error}"));
                return Vec::new();
            }
        };
        let mut ids = Vec::new();
        for message in dead {
            let slot = content::slot_of(self.load.run, &message.payload);
            if let (true, Some(slot)) = (check.listed(self.queue, slot, message.id), slot) {
                check.redriving(slot);
                ids.push(message.id.to_string());
            }
        }
        ids
    }

    /// Q4, as the queue itself shows it.
    async fn look(&mut self) {
        self.wait(5..50).await;
        let Some(view) = self.ask(Method::GET, "", &Value::Null).await.0 else { return };
        let count = |name| number(&view, name).unwrap_or(0);
        let messages = count("ready") + count("in_flight") + count("delayed");
        // Its bytes are those of the dead ones, too.
        let bytes = if count("dead") == 0 { count("bytes") } else { 0 };
        self.load.check().shown(self.queue, messages, bytes);
    }
}
