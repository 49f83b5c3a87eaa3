//! One delivery: it is posted, and settled as the response says.

use super::request::Template;
use super::verdict::{self, Verdict};
use crate::output;
use crate::remote::queue::printable;
use plimsoll_client::{Delivery, Key, Pacer, QueueSettings, Stored, Target};
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The most of a response's body that is read. A longer one costs its connection.
const READ_MAX: usize = 64 << 10;
/// So much of it is kept as the error.
const QUOTED_MAX: usize = 200;
/// The hold after a refusal that asks for no wait.
const HOLD: Duration = Duration::from_secs(1);
/// With more keys all pacers start afresh. Their holds stay in the broker.
const PACERS_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct Caller {
    target: Target,
    template: Template,
    timeout: Duration,
    settings: QueueSettings,
    /// The keys of the queue's throttles. Each value has its own pacer, so that one customer's 429 does not stop the others.
    key: Vec<Key>,
    pacers: Mutex<HashMap<Vec<Option<String>>, Pacer>>,
}

/// What became of a delivery.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    id: String,
    attempt: u32,
    result: Verdict,
    status: Option<u16>,
    error: Option<String>,
    hold_ms: Option<u64>,
    /// Why the broker has not confirmed the result.
    #[serde(skip)]
    unsettled: Option<plimsoll_client::Error>,
}

impl Caller {
    pub(super) fn new(
        target: Target,
        template: Template,
        timeout: Duration,
        settings: QueueSettings,
        key: Vec<Key>,
    ) -> Self {
        Self { target, template, timeout, settings, key, pacers: Mutex::default() }
    }

    fn pacer(&self, message: &Stored) -> Pacer {
        let value = |part: &Key| match part {
            Key::Header(name) => message.header(name).map(str::to_owned),
            Key::Attribute(name) => message.attributes.get(name).cloned(),
            _ => message.fairness_key.clone(),
        };
        let key = self.key.iter().map(value).collect();
        let mut pacers = self.pacers.lock().unwrap_or_else(PoisonError::into_inner);
        if pacers.len() >= PACERS_MAX {
            pacers.clear();
        }
        pacers.entry(key).or_insert_with(|| Pacer::new(1, Duration::ZERO)).clone()
    }

    pub(super) async fn handle(self: Arc<Self>, delivery: Delivery) -> Report {
        let mut report = self.call(&delivery).await;
        let error = report.error.as_deref().unwrap_or_default();
        let settled = match report.result {
            Verdict::Done => delivery.ack().await,
            Verdict::Held => {
                delivery.nack().hold(report.hold_ms.map_or(HOLD, Duration::from_millis)).await
            }
            Verdict::Failed => {
                match verdict::back_off(&self.settings, delivery.attempts, fastrand::f64()) {
                    Some(delay) => delivery.nack().error(error).delay(delay).await,
                    None => delivery.nack().error(error).await,
                }
            }
            Verdict::Rejected => delivery.reject().error(error).await,
        };
        report.unsettled = settled.err();
        report
    }

    async fn call(&self, delivery: &Delivery) -> Report {
        let report = |result, error, hold: Option<Duration>| Report {
            id: delivery.id.to_string(),
            attempt: delivery.attempts,
            result,
            status: None,
            error,
            hold_ms: hold.and_then(|hold| hold.as_nanos().div_ceil(1_000_000).try_into().ok()),
            unsettled: None,
        };
        let headers = match self.template.headers(delivery, delivery.attempts) {
            Ok(headers) => headers,
            Err(why) => return report(Verdict::Rejected, Some(why), None),
        };
        // It waits in the broker. Here it would use up the concurrency, and go out in a burst that no throttle has counted.
        let pacer = self.pacer(delivery);
        if let Err(paced) = pacer.try_ready() {
            return report(Verdict::Held, Some(paced.to_string()), Some(paced.wait));
        }
        let request = (headers, delivery.payload.clone());
        let response = match self.target.post(request, self.timeout, READ_MAX).await {
            Ok(response) => response,
            Err(error) => return report(Verdict::Failed, Some(error.to_string()), None),
        };
        let (result, status) = (verdict::of(&response), response.status().as_u16());
        // The pacer would take any 403 with rate headers for a rate limit.
        pacer.observe(if result == Verdict::Rejected { 400 } else { status }, response.headers());
        let wait = || pacer.try_ready().err().map_or(HOLD, |paced| paced.wait);
        let error = (result != Verdict::Done).then(|| {
            let body = String::from_utf8_lossy(response.body());
            let words = body[..body.floor_char_boundary(QUOTED_MAX)].split_whitespace();
            words.fold(format!("HTTP {status}"), |text, word| text + " " + &printable(word))
        });
        Report {
            status: Some(status),
            ..report(result, error, (result == Verdict::Held).then(wait))
        }
    }
}

impl Report {
    pub(super) fn print(&self, log: &output::Log, as_json: bool) {
        let Self { id, attempt, .. } = self;
        if let Some(error) = &self.unsettled {
            output::note(format_args!("message {id} may be posted again: {error}"));
        }
        let why = printable(self.error.as_deref().unwrap_or_default());
        log.line(match self.result {
            _ if as_json => json!(self).to_string(),
            Verdict::Done => format!("{id} done"),
            Verdict::Held => format!("{id} held for {} ms: {why}", self.hold_ms.unwrap_or(0)),
            Verdict::Failed => format!("{id} failed in attempt {attempt}: {why}"),
            Verdict::Rejected => format!("{id} rejected: {why}"),
        });
    }
}
