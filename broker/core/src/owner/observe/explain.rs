//! What can be seen of a queue, and why its users wait.

use super::Sink;
use crate::api::{
    Balance, Counts, Explained, NoMessages, QueueId, QueueSummary, QueueView, Receive, Turn, Waits,
};
use crate::audit::counted;
use crate::logs::Log;
use crate::owner::command::ReplyTo;
use crate::owner::deliver::{self, Deliveries};
use crate::owner::publish::no_memory;
use crate::owner::publish::too_many_dead;
use crate::owner::publish::{Publishes, Stop};
use crate::owner::shard::{Runtime, Shard};
use crate::state::Queue;
use crate::state::memory::ENTRY;
use plimsoll::WriteClass;
use plimsoll::permit::Decision;
use std::time::Duration;

pub(crate) fn show(
    shard: &Shard<impl Sink>,
    deliveries: &Deliveries,
    queue: QueueId,
    answer: ReplyTo<(QueueView, Balance)>,
) {
    let _ = answer.send(view(shard, deliveries, queue).ok_or_else(|| shard.no_queue(queue)));
}

fn summary((runtime, state): (&Runtime, &Queue)) -> QueueSummary {
    let (topic, subscription) = runtime.figures(state);
    QueueSummary {
        name: runtime.meta.name.clone(),
        revision: runtime.meta.revision,
        counts: state.delivery_counts(),
        paused: state.paused(),
        trouble: runtime.trouble(),
        topic,
        subscription,
    }
}

fn view(
    shard: &Shard<impl Sink>,
    deliveries: &Deliveries,
    queue: QueueId,
) -> Option<(QueueView, Balance)> {
    let (state, runtime) = (shard.state.queue(queue)?, shard.queues.get(&queue)?);
    let meta = &runtime.meta;
    let mut subscriptions = Vec::from_iter(shard.subscriptions(queue).map(summary));
    subscriptions.sort_by(|one, other| one.name.cmp(&other.name));
    let view = QueueView {
        summary: summary((runtime, state)),
        subscriptions,
        settings: meta.settings.clone(),
        bytes: state.bytes(),
        bytes_on_disk: runtime.bytes_on_disk(),
        next_seq: shard.next_seq(runtime.topic.unwrap_or(queue)).0,
        waiting: deliveries.waiting_receivers(queue) as u64,
        published: runtime.totals.published,
        delivered: runtime.totals.delivered,
        acked: runtime.totals.acked,
    };
    Some((view, state.balance()))
}

/// Asks what a publish and a receive would be told now (Q7). Takes nothing, but counts as one decision of admission's.
pub(crate) fn explain(
    shard: &mut Shard<impl Sink>,
    publishes: &Publishes,
    deliveries: &mut Deliveries,
    queue: QueueId,
    answer: ReplyTo<Explained>,
) {
    deliveries.pace(shard, queue);
    let held_back = deliveries.held_back(shard, queue).map(|(why, _)| why);
    let own = shard.queues.get(&queue).and_then(|of| of.lanes.values().find_map(|lane| lane.own()));
    let pressure = pressure(own.unwrap_or(shard.journal.log()));
    // The broker adds an item for each throttle.
    let found = Found { pressure, held_back, throttled: 0 };
    let mut explained =
        explained(shard, publishes, deliveries, queue, found).ok_or_else(|| shard.no_queue(queue));
    if let (Ok(explained), Some(state)) = (&mut explained, shard.state.queue(queue)) {
        explained.receive.extend(state.explain_groups());
    }
    let _ = answer.send(explained);
}

/// The same for a survey, which asks for the `pressure` once for all queues.
pub(super) fn problems(
    shard: &mut Shard<impl Sink>,
    publishes: &Publishes,
    deliveries: &mut Deliveries,
    queue: QueueId,
    pressure: Option<Waits>,
) -> Option<Explained> {
    let (held_back, throttled) = deliveries.held_back_at_a_glance(shard, queue);
    let found = Found { pressure, held_back, throttled };
    explained(shard, publishes, deliveries, queue, found).map(Explained::only_problems)
}

/// What disks and memory do to a publish. Counts as one decision of admission's.
pub(super) fn pressure(log: &Log) -> Option<Waits> {
    match log.admit(WriteClass::Publish, 1) {
        Decision::Admit(_) => None,
        Decision::Delay { wait, .. } => Some(Waits {
            reason: "delayed",
            detail: "space or memory runs short: publishes are slowed".to_owned(),
            ends_in: Some(wait),
        }),
        Decision::Refuse(limited) => Some(Waits {
            reason: limited.reason.name(),
            detail: limited.to_string(),
            ends_in: Some(limited.retry_after),
        }),
    }
}

/// What cannot be read from a queue's state.
struct Found {
    pressure: Option<Waits>,
    held_back: Option<NoMessages>,
    /// So many messages wait for throttles, and get one item together.
    throttled: u64,
}

fn explained(
    shard: &Shard<impl Sink>,
    publishes: &Publishes,
    deliveries: &Deliveries,
    queue: QueueId,
    Found { pressure, held_back, throttled }: Found,
) -> Option<Explained> {
    let (state, runtime) = (shard.state.queue(queue)?, shard.queues.get(&queue)?);
    let mut explained = Explained { publish: Vec::from_iter(pressure), ..Explained::default() };
    let (counts, settings) = (state.counts(), &runtime.meta.settings);
    if let Some(Stop::Full { limit, there, max }) =
        publishes.capacity(shard, queue)?.fits(Turn::Arrival, [1]).1
    {
        let unit =
            if matches!(limit, "max_bytes" | "max_ready_bytes") { "byte" } else { "message" };
        let detail = format!("{} of at most {max} ({limit})", counted(there, unit));
        explained.publish.push(Waits { reason: "queue_full", detail, ends_in: None });
    }
    if let Some((there, max)) = publishes.full_prefix(shard, queue, 0) {
        let detail = format!(
            "the queues with this queue's prefix have {there} bytes of at most {max} (broker.prefix_bytes)"
        );
        explained.publish.push(Waits::new("prefix_full", detail));
    }
    let delayed = publishes.capacity(shard, queue)?.fits(Turn::Due, [1]).1;
    if let Some(Stop::Full { limit: "max_delayed", there, max }) = delayed {
        let detail = format!(
            "publishes with a delay are refused, as {} delayed of at most {max} (max_delayed)",
            are(there)
        );
        explained.publish.push(Waits { reason: "queue_full", detail, ends_in: None });
    }
    if let Some(why) = runtime.unwritable() {
        explained.publish.push(Waits { reason: "storage", detail: why, ends_in: None });
    }
    if shard.room_for_state(queue, ENTRY, false) < ENTRY {
        explained.publish.push(Waits::new("memory", no_memory(shard, queue)));
    }
    explained.publish.extend(too_many_dead(shard, queue).map(|why| Waits::new("disk", why)));
    explained.publish.extend(shard.refused_schedules.get(&queue).cloned());
    if runtime.is_topic() {
        let full = shard.full_topic(queue);
        explained.publish.extend(full.map(|full| Waits::new("queue_full", full.to_string())));
        return Some(explained);
    } else if runtime.is_subscription() {
        explained.publish.clear();
    }
    let ask =
        Receive { max: 1, wait: Duration::ZERO, lease: None, consumer: None, concurrency: None };
    // Nobody knows that there is no message.
    let unknown = runtime.unknown().is_some();
    explained.would = if unknown {
        Some(NoMessages::Storage)
    } else {
        deliveries.allowed(shard, queue, &ask).err().or(held_back)
    };
    if let Some((why, _)) = &runtime.unreadable {
        explained.receive.push(Waits { reason: "unreadable", detail: why.clone(), ends_in: None });
    }
    let events = shard.events_trouble(shard.time.elapsed());
    let is_told = events.is_some() && !unknown;
    if let Some(detail) = events.filter(|_| is_told) {
        explained.receive.push(Waits { reason: "storage", detail, ends_in: None });
    }
    explained.receive.extend(deliveries.waits_for_target(shard, queue));
    match explained.would {
        Some(_) if unknown => {}
        Some(NoMessages::Storage) if is_told => {}
        Some(NoMessages::Throttled) if state.held_ms(|| shard.time.stamp()) == 0 => {}
        Some(why @ (NoMessages::DelayedCap | NoMessages::NodeInFlightCap))
            if let Some(detail) = lack_of_memory(shard, queue) =>
        {
            let ends_in = deliver::ends_in(shard, queue, why);
            explained.receive.push(Waits { reason: why.name(), detail, ends_in });
        }
        Some(why) => explained.receive.push(Waits {
            reason: why.name(),
            detail: sentence(why, &counts, settings.max_in_flight),
            ends_in: deliver::ends_in(shard, queue, why),
        }),
        None if runtime.unreadable.is_none() && !deliveries.is_asked_for(shard, queue) => {
            let has_asked = deliveries.at_work(queue, shard.time.elapsed()) > 0;
            explained.receive.push(not_taken(&counts, has_asked));
        }
        None => {}
    }
    if throttled > 0 {
        let detail = format!("throttles hold {}", counted(throttled, "message"));
        explained.receive.push(Waits::new(NoMessages::Throttled.name(), detail));
    }
    if state.retrying() > 0 && !unknown {
        explained.receive.push(retrying(state.retrying(), shard.state.error_of_retries(state)));
    }
    let contradictions = settings.contradictions();
    if !contradictions.is_empty() {
        explained.also.push(Waits::new("settings", contradictions.join("; ")));
    }
    Some(explained)
}

/// What takes the memory that a delivery would need.
fn lack_of_memory(shard: &Shard<impl Sink>, queue: QueueId) -> Option<String> {
    if shard.memory.account().has_too_many_unread() {
        return Some(
            "memory is short, and consumers have not read the messages that were sent to them"
                .to_owned(),
        );
    }
    let state = shard.state.queue(queue).filter(|_| shard.room_for_entries(queue, 1) == 0)?;
    let (Counts { in_flight, dead, .. }, retries) = (state.counts(), state.retrying());
    Some(format!(
        "the queue has used up its share of the memory, with {in_flight} in flight, {retries} retrying and {dead} dead; \
         new messages wait until some of those are finished or purged, or the memory limit is raised"
    ))
}

/// Why ready messages stay, although a receive would get one.
fn not_taken(counts: &Counts, has_asked: bool) -> Waits {
    let (reason, why) = match counts.in_flight {
        0 if has_asked => (
            "none_waiting",
            "no consumer is waiting now; a consumer asked for messages in the last 30 s".to_owned(),
        ),
        0 => ("no_consumer", "no consumer is waiting".to_owned()),
        held => ("busy", format!("the consumers are busy with {held} in flight")),
    };
    Waits::new(reason, format!("{} ready, but {why}", are(counts.ready)))
}

/// `1 message is`, `2 messages are`.
fn are(messages: u64) -> String {
    format!("{} {}", counted(messages, "message"), if messages == 1 { "is" } else { "are" })
}

/// What follows the colon is not for every token.
fn retrying(count: u64, error: Option<&str>) -> Waits {
    let (messages, wait) = (counted(count, "message"), if count == 1 { "waits" } else { "wait" });
    let error = error.map(|error| format!(": a recent error is {error:?}")).unwrap_or_default();
    Waits::new(
        "retrying",
        format!("{messages} came back unfinished, and {wait} for a retry{error}"),
    )
}

fn sentence(why: NoMessages, counts: &Counts, max_in_flight: u32) -> String {
    match why {
        NoMessages::Empty if counts.in_flight > 0 => {
            format!("no message is ready; {} in flight", are(counts.in_flight))
        }
        NoMessages::Empty => "there is no message".to_owned(),
        NoMessages::Delayed => {
            format!("no message is ready; {} delayed", are(counts.delayed))
        }
        NoMessages::DelayedCap => {
            "the disk is full, and the reserve has no room for more messages that wait for a retry".to_owned()
        }
        NoMessages::Throttled => "a consumer has put the queue on hold".to_owned(),
        NoMessages::Ordered => {
            "the ready messages wait for earlier messages with the same ordering key".to_owned()
        }
        NoMessages::KeyInFlightCap => {
            "the key of each ready message already has as many messages in flight as max_in_flight_per_key or debounce allows"
                .to_owned()
        }
        NoMessages::Paused => "the queue is paused until it is resumed".to_owned(),
        NoMessages::InFlightCap => {
            format!("{} in flight of at most {max_in_flight} (max_in_flight)", are(counts.in_flight))
        }
        NoMessages::NodeInFlightCap => {
            "as many messages are in flight as the broker allows, either in total or for this tenant".to_owned()
        }
        NoMessages::Concurrency => "this consumer already holds as many messages as it asked for".to_owned(),
        NoMessages::Storage => "the disk is full, and the reserve has no room for more retries, dead messages or throttle keys; \
             `plimsoll pressure` shows how much the reserve lacks".to_owned(),
    }
}
