//! One queue. Why it waits comes first.

use super::parts::{reason, shown, tile};
use super::{controls, dead, message, queue_tables};
use crate::chart::{self, Series};
use crate::client::Problem;
use crate::format::{bytes, count, duration, maybe_duration};
use crate::json::Fields;
use crate::layout::Page;
use crate::params::{queue_api, url};
use crate::text::line;
use crate::view::View;
use maud::{Markup, html};
use serde_json::Value;

const RATES: [Series; 4] = [
    ("published", "Published"),
    ("delivered", "Delivered"),
    ("acked", "Acknowledged"),
    ("dead", "Died"),
];

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let name = view.query.get("name");
    if name.is_empty() {
        return Err(Problem::no_page());
    }
    let at = |rest: &str| queue_api(name, rest);
    let queue = view.client.get(&at("")).await?;
    let explained = view.client.get(&at("/explain")).await;
    let history = view.client.get(&chart::path(view, &at("/history"))).await;
    let consumers = view.get_if(view.may("watch"), &at("/consumers")).await;
    let lately = url("/finished?limit=10", &[("queue", name)]);
    let finished = view.get_if(view.may("watch"), &lately).await;
    // Messages are read from the disk, so a refresh never asks for them.
    let next = view.get_if(view.is_page() && view.may("consume"), &at("/messages?max=5")).await;
    let dead = if view.is_page() && view.sees_lists() {
        dead::render(view, name).await
    } else {
        html! {}
    };
    let row = history.as_ref().map_or(&queue, |history| &history["queue"]);
    let content = html! {
        header #heading.heading data-live {
            h1 { (line(name)) }
            @if view.may("declare") { (controls::pause(name, queue.flag("paused"))) }
        }
        div #explain data-live { (shown(Some(&explained), "Why it waits", &|said| explain(said, row))) }
        dl #numbers.tiles data-live { (numbers(&queue, &row["figures"])) }
        div.columns {
            (shown(Some(&history), "The chart", &|history| html! {
                (chart::render(view, history, "Messages per second", "/s", &RATES))
                (chart::render(view, history, "Backlog", "", &[("ready", "Ready")]))
            }))
        }
        div #consumers data-live { (shown(consumers.as_ref(), "Consumers", &queue_tables::consumers)) }
        div #throttles data-live { (queue_tables::throttles(view, &queue)) }
        (shown(next.as_ref(), "The next messages", &|next| message::next(view, name, next)))
        (dead)
        div #finished data-live { (shown(finished.as_ref(), "What finished", &queue_tables::finished)) }
        @if view.is_page() {
            (queue_tables::settings(&queue))
            @if view.may("publish") { (controls::send(name)) }
            @if view.may("declare") { (controls::purge(name)) (controls::delete(name)) }
        }
    };
    Ok(Page::new(name, content))
}

fn explain(said: &Value, row: &Value) -> Markup {
    let has_ready = row["messages"].number("ready") > 0;
    let reasons = |list: &str| {
        html! {
            @for item in said.list(list) {
                div {
                    (reason(item["concern"].as_str().unwrap_or(item.text("reason")), item))
                    @if let Some(ms) = item["ends_in_ms"].as_u64() { " " span.quiet { "It may end in " (duration(ms)) "." } }
                }
                @if item["reason"] == "no_consumer" { div.quiet { "Start a worker for this queue." } }
            }
        }
    };
    html! {
        section.card {
            h2 { "Why it waits" }
            dl.pairs {
                dt { "Publishers" }
                dd {
                    (reasons("publish"))
                    @if said.list("publish").is_empty() { "Nothing holds them up." }
                }
                dt { "Consumers" }
                dd {
                    (reasons("receive"))
                    @if said.list("receive").is_empty() {
                        "Nothing holds them up." @if has_ready { " A receive gets a message at once." }
                    }
                }
                @for (list, label) in [("dead_letters", "Dead letters"), ("also", "Also")] {
                    @if !said.list(list).is_empty() { dt { (label) } dd { (reasons(list)) } }
                }
            }
        }
    }
}

fn numbers(queue: &Value, figures: &Value) -> Markup {
    let held =
        |state: &str| queue["messages"][state].as_u64().map_or_else(|| "?".to_owned(), count);
    html! {
        (tile("Ready", &held("ready")))
        (tile("Oldest ready", &maybe_duration(&figures["oldest_ready_ms"])))
        (tile("In flight", &held("in_flight")))
        (tile("Delayed", &held("delayed")))
        (tile("Dead", &held("dead")))
        (tile("Consumers", &count(figures.number("consumers"))))
        (tile("On disk", &bytes(queue.number("bytes_on_disk"))))
    }
}
