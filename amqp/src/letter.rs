//! The copy of a dead message for its dead-letter exchange, and where that may go.

use crate::arguments::Asked;
use crate::envelope::Envelope;
use crate::queues::{Queues, Site, Target};
use crate::wire::{Field, Property, Table, Value};
use plimsoll_broker_core::api::{DeadMessage, DeadReason, NewMessage, PREFIX_HEADER};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::QueueFlags;
use std::sync::Arc;

/// The keys of the header `BCC`, as JSON.
const BCC_HEADER: &str = "plimsoll-amqp-bcc";
/// So many entries of `x-death` are from after the message's publish. Its publisher has sent the others.
const DEATHS_HEADER: &str = "plimsoll-amqp-deaths";

pub(crate) struct Letter {
    pub(crate) message: NewMessage,
    pub(crate) targets: Vec<Target>,
    /// Its exchange also leads to queues that it must not reach.
    pub(crate) is_forbidden: bool,
    /// The first copy replaces the dead message. This account pays for the others.
    pub(crate) payer: Option<Arc<str>>,
}

/// Takes `BCC` out of a routed message. Gives the headers that it needs if it dies in one of these queues.
pub(crate) fn hidden_headers(
    envelope: &mut Envelope,
    targets: &[Target],
    prefix: &str,
) -> Vec<(String, String)> {
    let (bcc, mut headers) = (envelope.take_keys("BCC"), Vec::new());
    if !bcc.is_empty() && targets.iter().any(|of| of.keeps_keys) {
        headers.push((BCC_HEADER.to_owned(), serde_json::Value::from(bcc).to_string()));
    }
    if !prefix.is_empty() {
        headers.push((PREFIX_HEADER.to_owned(), prefix.to_owned()));
    }
    headers
}

/// Or why the message stays.
pub(crate) fn letter(
    queues: &Queues,
    name: &QueueName,
    flags: &QueueFlags,
    dead: &DeadMessage,
    original: NewMessage,
) -> Result<Letter, String> {
    let short = |name: &QueueName| {
        name.as_str().strip_prefix(&flags.prefix).unwrap_or(name.as_str()).to_owned()
    };
    // Only beside an envelope has the service noted the publisher's prefix.
    let noted = Some(&original.headers).filter(|headers| headers.has_envelope());
    let header = |name| noted.and_then(|headers| headers.get(name)).unwrap_or_default();
    let (exchange, key) =
        Asked(flags).dead_letters().ok_or("the queue has no dead-letter exchange")?;
    let (mut envelope, own) =
        (Envelope::of(&original, &short(name)), header(DEATHS_HEADER).parse().unwrap_or(0));
    let deaths = note_death(&mut envelope, &short(name), dead, own)
        .ok_or("a dead message cannot be read")?;
    exchange.clone_into(&mut envelope.exchange);
    if let Some(key) = key {
        key.clone_into(&mut envelope.key);
        envelope.take_keys("CC");
    } else if let Ok(bcc) = serde_json::from_str::<Vec<String>>(header(BCC_HEADER)) {
        envelope
            .properties
            .headers
            .get_or_insert_default()
            .set("BCC", Value::array(bcc.iter().map(|key| Value::text(key))));
    }
    let (mut targets, _) = queues.route(&flags.prefix, &envelope).map_err(|why| why.text)?;
    // The default exchange has no bindings that somebody has allowed: there the publisher's keys name the queues.
    let (publishers, routed) =
        (if key.is_none() { header(PREFIX_HEADER) } else { "" }, targets.len());
    let prefixes =
        [Asked(flags).letter_prefix(), if exchange.is_empty() { publishers } else { "" }];
    targets.retain(|of| prefixes.iter().all(|prefix| of.queue.as_str().starts_with(prefix)));
    let is_forbidden = targets.len() < routed;
    targets.retain(|of| {
        !matches!(queues.site(&of.queue), Site::Stored) || queues.service.has_queue(&of.queue)
    });
    if targets.is_empty() && !is_forbidden {
        return Err(format!("exchange {exchange:?} has no route for the key {:?}", envelope.key));
    }
    targets.retain(|of| !is_endless(&deaths, &short(&of.queue)));
    if targets.is_empty() && !is_forbidden {
        return Err("they would go round a cycle in which nobody rejects them".to_owned());
    }
    let mut headers = hidden_headers(&mut envelope, &targets, publishers);
    headers.push((DEATHS_HEADER.to_owned(), deaths.len().to_string()));
    let tenant: Option<Arc<str>> = original.owner().map(Arc::from);
    // A queue in memory must not keep the memory that a large message was read into.
    let is_kept = targets.iter().any(|of| queues.memory(&of.queue).is_some());
    let payload = if is_kept { original.payload.to_vec().into() } else { original.payload };
    let message = envelope.message(payload, headers.into()).map_err(|why| why.text)?;
    let payer = tenant.clone().or_else(|| Asked(flags).letter_payer().map(Arc::from));
    let message = NewMessage { tenant, ..message };
    Ok(Letter { message, targets, is_forbidden, payer })
}

fn text<'a>(death: &'a Table, name: &str) -> Option<&'a str> {
    death.get(name)?.as_text()
}

/// Whether a message would come back to a queue without a consumer having seen it since.
fn is_endless(deaths: &[Table], target: &str) -> bool {
    let mut unseen = deaths.iter().take_while(|death| text(death, "reason") != Some("rejected"));
    unseen.any(|death| text(death, "queue") == Some(target))
}

/// Counts a death in the header `x-death`, whose first `own` entries are from after the publish. Returns those, the newest first.
fn note_death(
    envelope: &mut Envelope,
    queue: &str,
    dead: &DeadMessage,
    own: usize,
) -> Option<Vec<Table>> {
    let reason = match dead.reason {
        DeadReason::Rejected => "rejected",
        DeadReason::Attempts => "delivery_limit",
        DeadReason::Expired => "expired",
        DeadReason::Dropped => "maxlen",
        DeadReason::Unreadable => return None,
    };
    let (keys, properties) = (envelope.keys(), &mut envelope.properties);
    let earlier = properties.header("x-death").and_then(Field::as_array).unwrap_or_default();
    let earlier = Vec::from_iter(earlier.into_iter().filter_map(Field::as_table));
    let is_same = |death: &Table| {
        text(death, "queue") == Some(queue) && text(death, "reason") == Some(reason)
    };
    let own = 1 + earlier.iter().take(own).filter(|death| !is_same(death)).count();
    let (same, others): (Vec<_>, Vec<_>) = earlier.into_iter().partition(is_same);
    let count =
        same.first().and_then(|death| death.get("count")?.as_number()?.as_i64()).unwrap_or(0);
    let mut death = Table::of([
        ("reason", Value::text(reason)),
        ("queue", Value::text(queue)),
        ("time", Value::timestamp(dead.died_ms / 1_000)),
        ("exchange", Value::text(&envelope.exchange)),
        ("routing-keys", Value::array(keys.iter().map(|key| Value::text(key)))),
    ]);
    if let Some(expiration) = properties.text(Property::Expiration) {
        death.set("original-expiration", Value::text(expiration));
    }
    properties.set(Property::Expiration, None);
    // As in RabbitMQ, a repeated death only counts. Its entry keeps the first exchange and keys.
    if let Some(first) = same.into_iter().next() {
        death = first;
    }
    death.set("count", Value::integer(count.saturating_add(1)));
    let mut deaths = Vec::from_iter(std::iter::once(death).chain(others));
    let headers = properties.headers.get_or_insert_default();
    headers.set("x-death", Value::array(deaths.iter().map(Value::table)));
    for (part, value) in [("reason", reason), ("queue", queue), ("exchange", &envelope.exchange)] {
        if headers.get(&format!("x-first-death-{part}")).is_none() {
            headers.set(&format!("x-first-death-{part}"), Value::text(value));
        }
        headers.set(&format!("x-last-death-{part}"), Value::text(value));
    }
    deaths.truncate(own);
    Some(deaths)
}
