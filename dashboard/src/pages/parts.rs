//! Pieces that several pages have.

use crate::client::Answer;
use crate::format::{bare, count, counted, duration, held, joined, maybe_duration, rate};
use crate::params::{queue_page, url};
use crate::text::{self, line, sentence};
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{FiguresResponse, SummaryResponse, WaitsResponse};
use plimsoll_broker_core::service::Concern;

pub(crate) fn queue_link(name: &str) -> Markup {
    html! { a href=(queue_page(name)) { (text::name(name)) } }
}

pub(super) fn queue_links(names: &[String]) -> Markup {
    html! { @for (at, name) in names.iter().enumerate() { @if at > 0 { ", " } (queue_link(name)) } }
}

/// For a viewer with the right `watch`. All consumers without a name count as one worker.
pub(super) fn worker_link(name: Option<&str>) -> Markup {
    html! {
        @if let Some(name) = name {
            a href=(url("/ui/workers", &[("worker", name)])) { (line(name)) }
        } @else { "workers without a name" }
    }
}

/// Says that a page about the whole cluster lacks what some nodes know.
pub(super) fn missing_nodes(nodes: &[u32]) -> Markup {
    html! {
        @if !nodes.is_empty() {
            p.banner.soft { "This page is incomplete. These nodes did not answer: " (joined(nodes)) "." }
        }
    }
}

/// For a viewer who may see that page, and is on another.
pub(crate) fn cluster_link(view: &View) -> Markup {
    html! {
        @if view.sees_node() && view.path != "/ui/cluster" { " " a.whole href="/ui/cluster" { "See the cluster" } }
    }
}

/// Renders an answer. A part that the viewer may not see is left out, and one that failed says why.
pub(super) fn shown<T>(
    answer: Option<&Answer<T>>,
    what: &str,
    render: &dyn Fn(&T) -> Markup,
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

/// A table with many columns. On a phone each row is a block, in which `data-label` stands for the head of a cell.
pub(super) fn stacked(caption: &str, heads: &[&str], rows: &Markup) -> Markup {
    html! { div.stacked { (table(caption, heads, rows)) } }
}

/// Case matters in it, so a phone must not correct what is typed.
pub(super) fn exact_field(
    name: &str,
    value: &str,
    placeholder: &str,
    list: Option<&str>,
) -> Markup {
    html! {
        input type="search" name=(name) value=(value) placeholder=(placeholder) list=[list]
            autocomplete="off" autocapitalize="none" autocorrect="off" spellcheck="false";
    }
}

/// Narrows the list of this page.
pub(super) fn name_filter(view: &View) -> Markup {
    html! {
        form.fields action=(view.path) role="search" {
            label { "Name contains" input type="search" name="q" value=(view.query.get("q")) aria-keyshortcuts="/"; }
            button { "Show" }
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
                span.quiet { @if page > last { "The list ends on page " (count(last)) } @else { "Page " (count(page)) " of " (count(last)) } }
                @if page < last { a data-key="next" rel="next" href=(to(page + 1)) { "Next" } }
            }
        }
    }
}

/// One reason as the broker gives it.
pub(super) fn reason(item: &WaitsResponse) -> Markup {
    html! { (badge(item.concern, &item.reason)) " " (sentence(&item.detail)) }
}

pub(super) fn reasons(items: &[WaitsResponse]) -> Markup {
    html! {
        @for item in items {
            (with_outlook(&reason(item), &item.reason, item.ends_in_ms))
        }
    }
}

/// A reason, and what may end it.
pub(super) fn with_outlook(said: &Markup, reason: &str, ends_in_ms: Option<u64>) -> Markup {
    html! {
        div { (said) @if let Some(ms) = ends_in_ms { " " span.quiet { "The wait may end in " (duration(ms)) "." } } }
        @if reason == "no_consumer" { div.quiet { "Start a worker for this queue." } }
    }
}

/// A reason that is no problem has its own name.
fn badge(concern: Option<Concern>, reason: &str) -> Markup {
    let level = concern.filter(|of| *of != Concern::Paused).map_or("idle", Concern::level);
    let named = concern.filter(|of| *of != Concern::Other || reason.is_empty());
    let name = named.map_or_else(|| reason.to_owned(), |concern| bare(&concern));
    html! { span class={ "badge " (level) } { (name.replace('_', " ")) } }
}

/// What is wrong with a queue, worst first.
fn concerns(figures: &FiguresResponse) -> Markup {
    html! {
        @for &concern in &figures.concerns {
            // A leader of an earlier version gives no reasons.
            @let item = figures.reasons.iter().find(|item| item.concern == Some(concern));
            div { (item.map_or_else(|| badge(Some(concern), ""), reason)) }
        }
        @if figures.concerns.is_empty() { span.quiet { "fine" } }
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

pub(super) fn queue_cells(row: &SummaryResponse) -> Markup {
    let none = FiguresResponse::default();
    let figures = row.figures.as_ref().unwrap_or(&none);
    // A topic delivers nothing, and zeros would make it look empty.
    let backlog = |number: String| if row.topic.is_some() { "–".to_owned() } else { number };
    html! {
        th.name scope="row" {
            (queue_link(&row.name))
            @if let Some(own) = &row.topic { div.quiet { "topic" @if row.trouble.is_none() { " with " (counted(own.messages, "message")) } } }
            @if let Some(own) = &row.subscription { div.quiet { "subscription of " (text::name(&own.topic)) } }
        }
        td.state.words { (concerns(figures)) }
        td.number data-label="ready" {
            (backlog(held(row.messages.ready)))
            @if let Some(again @ 1..) = row.messages.redelivered { " " span.quiet { "(" (count(again)) " retrying)" } }
        }
        td.number data-label="oldest" { (maybe_duration(figures.oldest_ready_ms)) }
        td.number data-label="in flight" { (backlog(held(row.messages.in_flight))) }
        td.number data-label="dead" { (backlog(held(row.messages.dead))) }
        td.number data-label="consumers" { (backlog(count(figures.consumers))) }
        td.number data-label="in/s" { (rate(figures.published_per_second)) }
        td.number data-label="acked/s" { (backlog(rate(figures.acked_per_second))) }
    }
}
