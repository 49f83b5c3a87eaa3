//! The tables on the page of a queue that only inform.

use super::parts::table;
use super::throttles::{key, limits};
use crate::format::{count, duration};
use crate::json::{Fields, bare};
use crate::params::{segment, url};
use crate::text::{block, line};
use crate::time::moment;
use crate::view::View;
use maud::{Markup, html};
use serde_json::Value;

const CONSUMERS_SHOWN: usize = 50;

pub(super) fn consumers(said: &Value) -> Markup {
    let mut all: Vec<&Value> = said.list("consumers").iter().collect();
    // Rows that change places at each refresh cannot be read.
    all.sort_by_key(|consumer| consumer.text("name"));
    let rows = html! {
        @for consumer in all.iter().take(CONSUMERS_SHOWN) {
            tr data-key=[consumer["name"].as_str()] {
                th.name scope="row" {
                    @if let Some(name) = consumer["name"].as_str() { (line(name)) } @else { span.quiet { "without a name" } }
                }
                td.number {
                    (count(consumer.number("in_flight")))
                    @if consumer["prefetch"].is_number() { " " span.quiet { "(reduced to " (bare(&consumer["prefetch"])) ")" } }
                }
                td.number { (bare(&consumer["waiting"])) }
                td.number { (duration(consumer.number("idle_ms"))) }
            }
        }
    };
    html! {
        section.card {
            h2 { "Consumers" }
            @if all.is_empty() {
                p.quiet { "Nobody has received lately." }
            } @else {
                (table("Consumers", &["Name", "#In flight", "#Waiting receives", "#Idle for"], &rows))
            }
            @if all.len() > CONSUMERS_SHOWN { p.quiet { "And " (all.len() - CONSUMERS_SHOWN) " more." } }
        }
    }
}

pub(super) fn throttles(view: &View, queue: &Value) -> Markup {
    let rows = html! {
        @for throttle in queue.list("throttles") {
            @let name = throttle.text("name");
            tr data-key=(name) {
                th.name scope="row" {
                    @if view.sees_lists() {
                        a href=(url("/ui/throttles", &[("q", name)])) { (line(name)) }
                    } @else { (line(name)) }
                }
                td.words { (limits(throttle)) }
                td.words { (line(&key(throttle))) }
            }
        }
    };
    html! {
        @if !queue.list("throttles").is_empty() {
            section.card {
                h2 {
                    "Throttles " span.quiet {
                        "holding back " @if !queue.flag("throttled_whole") { "at least " }
                        (count(queue["messages"].number("throttled")))
                    }
                }
                (table("Throttles of this queue", &["Name", "Limit", "Counted"], &rows))
            }
        }
    }
}

pub(super) fn finished(said: &Value) -> Markup {
    let rows = html! {
        @for item in said.list("finished") {
            tr data-key={ (bare(&item["id"])) " " (item.number("at_ms")) } {
                th scope="row" { (bare(&item["id"])) }
                td.whole {
                    (item.text("how"))
                    @if let Some(reason) = item["reason"].as_str() { " (" (reason) ")" }
                }
                td { (moment(item.number("at_ms"))) }
                td.name { (line(item.text("consumer"))) }
                td.number { (item.number("attempts")) }
                td.words { (line(item.text("error"))) }
            }
        }
    };
    html! {
        section.card {
            h2 { "Lately finished" }
            @if said.list("finished").is_empty() {
                p.quiet { "No message has finished lately." }
            } @else {
                (table("Messages that finished lately", &["Id", "How", "When", "Consumer", "#Attempts", "Error"], &rows))
            }
        }
    }
}

pub(super) fn settings(queue: &Value) -> Markup {
    let rows = html! {
        @for (name, value) in queue["settings"].as_object().into_iter().flatten() {
            tr {
                th scope="row" { code { (name) } }
                td.words {
                    @match value.as_u64() {
                        Some(ms @ 1000..) if name.ends_with("_ms") => { (ms) " " span.quiet { "(" (duration(ms)) ")" } },
                        _ if value.is_null() => span.quiet { "none" },
                        _ if name == "webhook" => {
                            "Senders post to " code { "/api/v1/webhook/" (segment(queue.text("name"))) }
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
            summary { "Settings " span.quiet { "revision " (queue.number("revision")) } }
            (table("Settings of this queue", &["Name", "Value"], &rows))
        }
    }
}
