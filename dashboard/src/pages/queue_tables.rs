//! The tables on the page of a queue that only inform.

use super::jobs;
use super::parts::{shown, stacked, worker_link};
use super::throttles::{key, limits};
use crate::format::{bare, count, duration};
use crate::params::{segment, url};
use crate::text::{block, line};
use crate::time::moment;
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{ConsumersResponse, FinishedResponse, QueueResponse};
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::{FoundMessage, QueueSettings};

const CONSUMERS_SHOWN: usize = 50;

pub(super) fn consumers(said: &ConsumersResponse) -> Markup {
    let mut all: Vec<_> = said.consumers.iter().collect();
    // Rows that change places at each refresh cannot be read.
    all.sort_by_key(|consumer| &consumer.name);
    let rows = html! {
        @for consumer in all.iter().take(CONSUMERS_SHOWN) {
            tr data-key=[consumer.name.as_deref()] {
                th.name scope="row" { (worker_link(consumer.name.as_deref())) }
                td.number data-label="in flight" {
                    (count(consumer.in_flight))
                    @if let Some(most) = consumer.prefetch { " " span.quiet { "(prefetch reduced to " (most) ")" } }
                }
                td.number data-label="waiting requests" { (consumer.waiting) }
                td.number data-label="idle for" { (duration(consumer.idle_ms)) }
            }
        }
    };
    html! {
        section.card {
            h2 { "Consumers" }
            @if all.is_empty() {
                p.quiet { "No consumer has asked for messages recently." }
            } @else {
                (stacked("Consumers", &["Name", "#In flight", "#Waiting requests", "#Idle for"], &rows))
            }
            @if all.len() > CONSUMERS_SHOWN { p.quiet { "And " (all.len() - CONSUMERS_SHOWN) " more." } }
        }
    }
}

pub(super) fn balance(queue: &QueueResponse) -> Markup {
    let Some(balance) = queue.balance else { return html! {} };
    let usual = [
        ("Confirmed", balance.confirmed),
        ("Held", balance.held),
        ("Acknowledged", balance.acknowledged),
        ("Cancelled", balance.cancelled),
        ("Purged", balance.purged),
        ("Expired", balance.expired),
        ("Dropped", balance.dropped),
        ("Moved", balance.moved),
        ("Missing", balance.missing.unsigned_abs()),
    ];
    let rare = [("Released", balance.released), ("Gaps in the logs", balance.gaps)];
    html! {
        section.card {
            h2 { "Balance" }
            p { "Each confirmed message is still held, or has left for one of these causes." }
            dl.pairs {
                @for (label, number) in usual.into_iter().chain(rare.into_iter().filter(|(_, number)| *number > 0)) {
                    dt { (label) } dd { (count(number)) }
                }
            }
        }
    }
}

pub(super) fn throttles(view: &View, queue: &QueueResponse) -> Markup {
    let rows = html! {
        @for throttle in queue.throttles.iter().map(|active| &active.throttle) {
            @let name = throttle.name.as_str();
            tr data-key=(name) {
                th.name scope="row" {
                    @if view.sees_lists() && name.starts_with(view.prefix()) {
                        a href=(url("/ui/throttles", &[("q", name)])) { (line(name)) }
                    } @else { (line(name)) }
                }
                td.words { (limits(throttle)) }
                td.words { (line(&key(throttle))) }
            }
        }
    };
    html! {
        @if !queue.throttles.is_empty() {
            section.card {
                h2 {
                    "Throttles " span.quiet {
                        "holding back " @if !queue.throttled_whole { "at least " }
                        (count(queue.summary.messages.throttled.unwrap_or(0)))
                    }
                }
                (stacked("Throttles of this queue", &["Name", "Limit", "Counted"], &rows))
            }
        }
    }
}

pub(super) async fn finished(view: &View, queue: &QueueResponse) -> Markup {
    let (name, keeps_outcomes) = (&queue.summary.name, queue.settings.result_retention_ms > 0);
    let path = url("/finished?limit=10", &[("queue", name)]);
    let said = view.get_if::<FinishedResponse>(view.may(Right::Watch), &path).await;
    let ids: Vec<_> = (said.iter().flatten().flat_map(|said| &said.finished))
        .filter(|of| of.reason.as_deref().map_or(keeps_outcomes, |why| why != jobs::UNREADABLE))
        .map(|of| &*of.id)
        .collect();
    let hits = jobs::look_up(view, name, &ids).await.unwrap_or_default();
    shown(said.as_ref(), "The finished messages", &|said| outcomes(view, said, &hits))
}

fn outcomes(view: &View, said: &FinishedResponse, hits: &[FoundMessage]) -> Markup {
    let rows = html! {
        @for item in &said.finished {
            tr data-key={ (item.id) " " (item.at_ms.unwrap_or(0)) } {
                // A refresh leaves the cell as it is, because it does not read the name of a dead job.
                th.job scope="row" data-live="attributes" {
                    (jobs::link(view, &item.queue, &item.id, jobs::name_among(hits, &item.id)))
                }
                td.whole {
                    (item.how.as_deref().unwrap_or(""))
                    @if let Some(reason) = &item.reason { " (" (reason) ")" }
                }
                td { (moment(item.at_ms.unwrap_or(0))) }
                td.name { (line(item.consumer.as_deref().unwrap_or(""))) }
                td.number data-label="attempts" { (item.attempts) }
                td.words { (line(item.error.as_deref().unwrap_or(""))) }
            }
        }
    };
    html! {
        section.card {
            h2 { "Recently finished" }
            @if said.finished.is_empty() {
                p.quiet { "No message has finished recently." }
            } @else {
                (stacked("Messages that finished recently", &["Message", "Outcome", "When", "Consumer", "#Attempts", "Error"], &rows))
            }
        }
    }
}

pub(super) fn settings(view: &View, queue: &QueueResponse) -> Markup {
    // By the names that the API and the command use, so a new setting needs nothing here.
    let settings = serde_json::to_value(&queue.settings).unwrap_or_default();
    // Many settings of a queue mean nothing for a topic or a subscription. Those always have their defaults.
    let is_queue = queue.settings.is_queue();
    let hidden = if is_queue { Default::default() } else { QueueSettings::default().all_fields() };
    let all = settings.as_object().into_iter().flatten();
    let rows = html! {
        @for (name, value) in all.filter(|(name, value)| hidden.get(*name) != Some(*value)) {
            tr {
                th scope="row" { code { (name) } }
                td {
                    @match value.as_u64() {
                        Some(ms @ 1000..) if name.ends_with("_ms") => { (ms) " " span.quiet { "(" (duration(ms)) ")" } },
                        _ if value.is_null() => span.quiet { "none" },
                        _ if name == "webhook" => {
                            "Senders post to " code { (view.origin) "/api/v1/webhook/" (segment(&queue.summary.name)) }
                            (block(&format!("{value:#}")))
                        },
                        _ if name == "on_enqueue" => (block(&bare(value))),
                        _ => (line(&bare(value))),
                    }
                }
            }
        }
    };
    html! {
        details #settings.card {
            summary { "Settings " span.quiet { "revision " (queue.summary.revision) } }
            (stacked("Settings of this queue", &["Name", "Value"], &rows))
            @if !is_queue { p.quiet { "Other settings have their defaults, or apply only to queues." } }
        }
    }
}
