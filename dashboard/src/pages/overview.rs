//! The page that people leave open.

use super::parts::{QUEUE_HEADS, cluster_link, queue_cells, queue_link, shown, table, tile};
use crate::chart::{self, Series};
use crate::client::Problem;
use crate::format::{count, counted, duration};
use crate::gauge;
use crate::health::{Health, rank};
use crate::json::Fields;
use crate::layout::Page;
use crate::params::queue_api;
use crate::text::{block, sentence};
use crate::view::View;
use maud::{Markup, html};
use serde_json::Value;
use std::cmp::Reverse;
use std::time::Duration;

const SERIES: [Series; 4] = [
    ("published", "Published"),
    ("delivered", "Delivered"),
    ("acked", "Acknowledged"),
    ("refused", "Refused"),
];

/// Thousands of queues can be full at once.
const ATTENTION_SHOWN: usize = 20;

/// A node without a majority refuses the list only after 5 s. One with a majority waits 1 s for others.
const LIST_WAIT_IN_OUTAGE: Duration = Duration::from_millis(1_500);

pub(super) async fn render(view: &View, health: &Health) -> Result<Page, Problem> {
    let path = "/queue?sort=trouble&limit=10";
    let list = if health.has_outage() {
        view.client.get_within(LIST_WAIT_IN_OUTAGE, path).await
    } else {
        Ok(view.client.get(path).await?)
    };
    let history = view.get_if(view.sees_node(), &chart::path(view, "/history")).await;
    let is_empty = list.as_ref().is_ok_and(|list| list.list("queues").is_empty());
    let content = html! {
        h1.unseen { "Overview" }
        // Its commands name the viewer's host, so a refresh only shows or hides it.
        section #welcome.card data-live="attributes" hidden[!is_empty] {
            @if view.is_page() { (welcome(view)) }
        }
        div #attention data-live { (attention(view, &health.attention)) }
        div #load.columns data-live {
            @for (dir, disk) in health.disks() { (gauge::disk(disk, &health.largest_in(dir))) }
            @if let Some(memory) = health.memory() { (gauge::memory(memory)) }
        }
        (shown(history.as_ref(), "The chart", &|history| {
            chart::render(view, history, "Messages per second", "/s", &SERIES)
        }))
        div #trouble data-live { @if !is_empty { (shown(Some(&list), "The queues", &trouble)) } }
        div #totals data-live { @if !health.node.is_null() { (totals(&health.node)) } }
    };
    Ok(Page::new("", content))
}

fn welcome(view: &View) -> Markup {
    let name = format!("{}jobs", view.grant.text("prefix"));
    let url = format!("{}/api/v1{}", view.origin, queue_api(&name, ""));
    let needs_token = view.grant.flag("needs_token");
    let curl = if needs_token { "curl -H \"Authorization: Bearer $TOKEN\"" } else { "curl" };
    html! {
        h2 { "There are no queues yet" }
        @if view.may("declare") {
            p { "Declare one and publish a message. It appears here within seconds." }
            (block(&format!("{curl} -X PUT {url}\n{curl} -d hello {url}/messages")))
            p { "You can also " a href="/ui/queues" { "declare a queue in the browser" } "." }
        } @else {
            p { "A queue appears here when somebody with the right “declare” has declared it." }
        }
    }
}

fn attention(view: &View, items: &[Value]) -> Markup {
    let mut items: Vec<&Value> = items.iter().collect();
    items.sort_by_key(|item| Reverse(rank(item.text("level"))));
    html! {
        @if !items.is_empty() {
            section.card {
                h2 { "Needs attention" }
                ul.reasons {
                    @for item in items.iter().take(ATTENTION_SHOWN) {
                        @let level = if item.text("level") == "ok" { "idle" } else { item.text("level") };
                        li data-key={ (item.text("reason")) " " (item.text("queue")) (item.text("device")) } {
                            span class={ "badge " (level) } { (item.text("reason").replace('_', " ")) } " "
                            @if let Some(queue) = item["queue"].as_str() { (queue_link(queue)) ": " }
                            (sentence(item.text("detail"))) " "
                            span.quiet.whole { "For " (duration(view.now_ms.saturating_sub(item.number("since_ms")))) "." }
                            @if item.text("reason") == "cluster" { (cluster_link(view)) }
                        }
                    }
                }
                @if items.len() > ATTENTION_SHOWN {
                    p.quiet { "And " (count((items.len() - ATTENTION_SHOWN) as u64)) " more." }
                }
            }
        }
    }
}

fn trouble(list: &Value) -> Markup {
    let rows = html! {
        @for row in list.list("queues") { tr data-key=(row.text("name")) { (queue_cells(row)) } }
    };
    html! {
        section.card {
            header {
                h2 { "Queues " span.quiet { "most trouble first" } }
                a href="/ui/queues" { "List of " (counted(list.number("total"), "queue")) }
            }
            (table("The ten queues in most trouble", &QUEUE_HEADS, &rows))
        }
    }
}

fn totals(node: &Value) -> Markup {
    let total = |name: &str| count(node["broker"].number(name));
    let cpu = node["process"]["cpu_percent"].as_f64();
    html! {
        dl.tiles aria-label="The broker" {
            (tile("Published since start", &total("published")))
            (tile("Acked since start", &total("acked")))
            (tile("Died since start", &total("dead")))
            (tile("In flight", &total("in_flight")))
            (tile("Connections", &count(node["http"].number("connections"))))
            (tile("Processor", &cpu.map_or_else(|| "–".to_owned(), |cpu| format!("{cpu:.0}%"))))
        }
    }
}
