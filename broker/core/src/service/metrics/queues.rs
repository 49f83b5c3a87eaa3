//! Queues: each by itself, within bounds.

use super::Text;
use crate::access::Grant;
use crate::activity::Figures;
use crate::api::{QueueSummary, QueueTotals};
use crate::broker::Broker;
use crate::service::caller::before;

/// Queues with numbers of their own; the rest is counted.
const QUEUES_MAX: usize = 1_000;

/// The queues whose names begin with `prefix`, by name, as many as have numbers; and how many more there are.
fn beginning(broker: &Broker, prefix: &str) -> (Vec<QueueSummary>, u64) {
    let mut after = before(prefix);
    let (mut found, mut more) = (Vec::new(), 0);
    loop {
        let page = broker.list(after.as_deref(), QUEUES_MAX);
        let Some(last) = page.last().map(|queue| queue.name.as_str().to_owned()) else { break };
        let whole = page.len() == QUEUES_MAX;
        for queue in page {
            if !queue.name.as_str().starts_with(prefix) {
                continue;
            }
            if found.len() < QUEUES_MAX { found.push(queue) } else { more += 1 }
        }
        // By bytes, as they are sorted: nothing that begins so comes after this.
        if !whole || (last.as_str() > prefix && !last.starts_with(prefix)) {
            break;
        }
        after = Some(last);
    }
    (found, more)
}

/// For a token with a prefix: only the queues that have both prefixes.
pub(super) async fn write(
    text: &mut Text,
    broker: &Broker,
    surveyed: &[Figures],
    grant: &Grant,
    prefix: Option<&str>,
) {
    let asked = prefix.is_some() || !grant.covers_all();
    let (queues, more) = match prefix.unwrap_or_default() {
        "" if grant.covers_all() => {
            let first = broker.list(None, QUEUES_MAX);
            let more = broker.stats().queues.saturating_sub(first.len() as u64);
            (first, more)
        }
        prefix if grant.covers(prefix) => beginning(broker, prefix),
        prefix if grant.prefix.starts_with(prefix) => beginning(broker, &grant.prefix),
        _ => (Vec::new(), 0),
    };
    let help = "Queues left out here: only the first 1,000 by name are shown.";
    text.single("queues_left_out", "gauge", help, more);
    troubled(text, broker, &grant.prefix);
    unbalanced(text, broker, &grant.prefix);
    damaged(text, broker, &grant.prefix);
    gauges(text, &queues, asked);
    topics(text, &queues);
    if asked {
        counters(text, broker, &queues);
        figures(text, surveyed, &queues);
        startable(text, broker, &queues).await;
    }
}

async fn startable(text: &mut Text, broker: &Broker, queues: &[QueueSummary]) {
    let name = "queue_messages_startable";
    text.family(name, "gauge", "Ready messages that new workers would get now, by an estimate.");
    let known = queues.iter().filter(|queue| queue.trouble.is_none());
    for (queue, count) in broker.startable(&Vec::from_iter(known.map(|queue| &queue.name))).await {
        text.sample(name, &[("queue", queue.as_str())], count);
    }
}

fn troubled(text: &mut Text, broker: &Broker, covered: &str) {
    let mut troubled = broker.troubled();
    troubled.retain(|(queue, _, _)| queue.as_str().starts_with(covered));
    let help = "Queues that cannot be read or written: the attention list says why.";
    text.single("queues_troubled", "gauge", help, troubled.len());
    text.family("queue_troubled", "gauge", "1 while the queue cannot be read or written.");
    for (queue, _, _) in troubled.iter().take(QUEUES_MAX) {
        text.sample("queue_troubled", &[("queue", queue.as_str())], 1);
    }
}

fn unbalanced(text: &mut Text, broker: &Broker, covered: &str) {
    let help = "Confirmed messages that the queue neither holds nor knows to have left. Absent while there are none.";
    text.family("queue_missing_messages", "gauge", help);
    let all = broker.unbalanced().into_iter();
    for (queue, missing, _) in
        all.filter(|(queue, ..)| queue.as_str().starts_with(covered)).take(QUEUES_MAX)
    {
        text.sample("queue_missing_messages", &[("queue", queue.as_str())], missing);
    }
}

fn damaged(text: &mut Text, broker: &Broker, covered: &str) {
    let help = "Dead messages whose records are damaged. Absent while there are none.";
    text.family("queue_damaged_messages", "gauge", help);
    let all = broker.with_damaged().into_iter();
    for (queue, count) in
        all.filter(|(queue, _)| queue.as_str().starts_with(covered)).take(QUEUES_MAX)
    {
        text.sample("queue_damaged_messages", &[("queue", queue.as_str())], count);
    }
}

fn gauges(text: &mut Text, queues: &[QueueSummary], asked: bool) {
    let mut of_queues = |name: &str, help: &str, value: &dyn Fn(&QueueSummary) -> Option<u64>| {
        let hint = if asked { "" } else { "Deprecated without ?queue=PREFIX. " };
        text.family(name, "gauge", &format!("{hint}{help}"));
        for queue in queues {
            // What is not known is left out: 0 would say that the queue is empty.
            if let Some(value) = value(queue) {
                text.sample(name, &[("queue", queue.name.as_str())], value);
            }
        }
    };
    let known = |queue: &QueueSummary| queue.trouble.is_none().then_some(queue.counts);
    of_queues("queue_ready", "Messages ready for delivery.", &|queue| Some(known(queue)?.ready));
    of_queues("queue_in_flight", "Messages in flight.", &|queue| Some(known(queue)?.in_flight));
    let help = "Delayed messages.";
    of_queues("queue_delayed", help, &|queue| Some(known(queue)?.delayed));
    of_queues("queue_dead", "Dead messages.", &|queue| Some(known(queue)?.dead));
    of_queues("queue_paused", "1 while it is paused.", &|queue| Some(u64::from(queue.paused)));
}

fn topics(text: &mut Text, queues: &[QueueSummary]) {
    let known = || queues.iter().filter(|queue| queue.trouble.is_none());
    text.family("topic_messages", "gauge", "Messages that a topic keeps.");
    for (name, topic) in known().filter_map(|queue| Some((&queue.name, queue.topic.as_ref()?))) {
        text.sample("topic_messages", &[("queue", name.as_str())], topic.messages);
    }
    let name = "subscription_missed_total";
    text.family(name, "counter", "Messages that a topic deleted before the subscription got them.");
    for (queue, own) in
        known().filter_map(|queue| Some((&queue.name, queue.subscription.as_ref()?)))
    {
        text.sample(name, &[("queue", queue.as_str()), ("topic", &own.topic)], own.missed);
    }
}

type Total = fn(&QueueTotals) -> u64;

fn counters(text: &mut Text, broker: &Broker, queues: &[QueueSummary]) {
    let all = broker.totals();
    let of = |queue: &QueueSummary| {
        let at = all.binary_search_by(|(name, _)| name.cmp(&queue.name)).ok()?;
        all.get(at)
    };
    let totals: Vec<_> = queues.iter().filter_map(of).collect();
    let families: [(&str, &str, Total); 9] = [
        ("queue_published_total", "Confirmed publishes.", |of| of.published),
        ("queue_delivered_total", "Deliveries.", |of| of.delivered),
        ("queue_acked_total", "Acknowledged messages.", |of| of.acked),
        ("queue_nacked_total", "Deliveries that were given back with a nack.", |of| of.nacked),
        (
            "queue_leases_expired_total",
            "Leases that ended before their message was settled.",
            |of| of.expired,
        ),
        ("queue_expired_total", "Messages that expired.", |of| of.outlived),
        ("queue_dead_total", "Messages that died.", |of| of.dead),
        ("queue_dropped_total", "Messages dropped to make room for newer ones.", |of| of.dropped),
        ("queue_dead_trimmed_total", "Dead messages deleted for max_dead.", |of| of.dead_trimmed),
    ];
    for (name, help, value) in families {
        text.family(name, "counter", help);
        for (queue, totals) in &totals {
            text.sample(name, &[("queue", queue.as_str())], value(totals));
        }
    }
}

type Figure = fn(&Figures) -> f64;

fn figures(text: &mut Text, surveyed: &[Figures], queues: &[QueueSummary]) {
    let of = |queue: &QueueSummary| {
        surveyed.get(surveyed.binary_search_by(|of| of.summary.name.cmp(&queue.name)).ok()?)
    };
    let known: Vec<_> =
        queues.iter().filter(|queue| queue.trouble.is_none()).filter_map(of).collect();
    let families: [(&str, &str, Figure); 3] = [
        ("queue_oldest_ready_seconds", "The age of the oldest ready message, or 0.", |of| {
            of.oldest_ready_ms.unwrap_or(0) as f64 / 1e3
        }),
        ("queue_consumers", "Consumers that wait, hold messages or have just asked.", |of| {
            of.consumers as f64
        }),
        ("queue_disk_bytes", "Bytes of the queue's files.", |of| of.bytes_on_disk as f64),
    ];
    for (name, help, value) in families {
        text.family(name, "gauge", help);
        for of in &known {
            text.sample(name, &[("queue", of.summary.name.as_str())], value(of));
        }
    }
}
