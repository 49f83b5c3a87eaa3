//! Pieces that several pages have.

use crate::client::Answer;
use crate::format::{count, maybe_duration, rate};
use crate::json::Fields;
use crate::params::{queue_page, url};
use crate::text::{line, sentence};
use crate::view::View;
use maud::{Markup, html};
use serde_json::Value;

pub(crate) fn queue_link(name: &str) -> Markup {
    html! { a href=(queue_page(name)) { (line(name)) } }
}

/// For a viewer who may see that page, and is on another.
pub(crate) fn cluster_link(view: &View) -> Markup {
    html! {
        @if view.sees_node() && view.path != "/ui/cluster" { " " a.whole href="/ui/cluster" { "See the cluster" } }
    }
}

/// Renders an answer. A part that the viewer may not see is left out, and one that failed says why.
pub(super) fn shown(
    answer: Option<&Answer>,
    what: &str,
    render: &dyn Fn(&Value) -> Markup,
) -> Markup {
    match answer {
        None => html! {},
        Some(Ok(value)) => render(value),
        Some(Err(problem)) => html! {
            p.card.quiet.failed { (what) " cannot be shown. " (sentence(&problem.message)) }
        },
    }
}

/// A table that scrolls by itself on a narrow screen. A head that begins with `#` is of numbers.
pub(super) fn table(caption: &str, heads: &[&str], rows: &Markup) -> Markup {
    html! {
        div.scroll tabindex="0" role="group" aria-label=(caption) {
            table {
                caption.unseen { (caption) }
                thead { tr {
                    @for head in heads {
                        th.number[head.starts_with('#')] scope="col" { (head.trim_start_matches('#')) }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

pub(super) fn tile(label: &str, value: &str) -> Markup {
    html! { div { dt { (label) } dd { (value) } } }
}

/// Links to the pages before and after `page`, which counts from 1.
pub(super) fn pager(address: &str, page: u64, size: u64, total: u64) -> Markup {
    let last = total.div_ceil(size).max(1);
    let to = |page: u64| url(address, &[("page", &page.to_string())]);
    html! {
        @if last > 1 || page > 1 {
            nav.pager aria-label="More of this list" {
                @if page > 1 { a data-key="previous" rel="prev" href=(to((page - 1).min(last))) { "Previous" } }
                span.quiet { "Page " (count(page)) " of " (count(last)) }
                @if page < last { a data-key="next" rel="next" href=(to(page + 1)) { "Next" } }
            }
        }
    }
}

/// One reason as the broker gives it, under this name.
pub(super) fn reason(name: &str, item: &Value) -> Markup {
    let level = match item.text("level") {
        level @ ("hard" | "soft") if name != "paused" => level,
        _ => "idle",
    };
    html! { span class={ "badge " (level) } { (name.replace('_', " ")) } " " (sentence(item.text("detail"))) }
}

/// What is wrong with a queue, worst first.
fn concerns(figures: &Value) -> Markup {
    let names = figures.list("concerns").iter().filter_map(Value::as_str);
    html! {
        @for name in names {
            // A leader of an earlier version gives no reasons.
            @let item = figures.list("reasons").iter().find(|item| item["concern"] == name);
            div { (reason(name, item.unwrap_or(&Value::Null))) }
        }
        @if figures.list("concerns").is_empty() { span.quiet { "fine" } }
    }
}

/// The cells that every table of queues has.
pub(super) const QUEUE_HEADS: [&str; 9] = [
    "Queue",
    "State",
    "#Ready",
    "#Oldest",
    "#In flight",
    "#Dead",
    "#Consumers",
    "#In/s",
    "#Acked/s",
];

pub(super) fn queue_cells(row: &Value) -> Markup {
    let figures = &row["figures"];
    // What a queue in trouble holds is unknown, which is not the same as nothing.
    let held = |state: &str| row["messages"][state].as_u64().map_or_else(|| "?".to_owned(), count);
    html! {
        th.name scope="row" { (queue_link(row.text("name"))) }
        td.state { (concerns(figures)) }
        td.number { (held("ready")) }
        td.number { (maybe_duration(&figures["oldest_ready_ms"])) }
        td.number { (held("in_flight")) }
        td.number { (held("dead")) }
        td.number { (count(figures.number("consumers"))) }
        td.number { (rate(figures.real("published_per_second"))) }
        td.number { (rate(figures.real("acked_per_second"))) }
    }
}
