//! A topic: what it keeps, and how far behind each subscription is.

use super::parts::{queue_link, reasons, shown, stacked, tile};
use super::{controls, message, queue_tables, schedules};
use crate::chart::{self, RATE_SPANS, Series, Span, Timeline};
use crate::client::Answer;
use crate::format::{bytes, count, duration, held};
use crate::layout::Page;
use crate::params::queue_api;
use crate::text::{self, sentence};
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{ExplainedResponse, QueueHistoryResponse, QueueResponse};
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::TopicSettings;

pub(super) async fn render(
    view: &View,
    queue: &QueueResponse,
    settings: TopicSettings,
    history: &Answer<QueueHistoryResponse>,
) -> Page {
    let name = queue.summary.name.as_str();
    let explained = view.client.get(&queue_api(name, "/explain")).await;
    let figures = queue.summary.topic.as_ref().filter(|_| queue.summary.trouble.is_none());
    let may_read = view.is_page() && view.may(Right::Consume);
    let has_messages = figures.is_some_and(|figures| figures.messages > 0);
    let oldest = view.get_if(may_read && has_messages, &queue_api(name, "/messages?max=5")).await;
    let schedules = schedules::of_queue(view, name).await;
    let has_schedules = !schedules.0.is_empty();
    let limit =
        |value, text: fn(u64) -> String| if value == 0 { "none".into() } else { text(value) };
    let content = html! {
        header #heading.heading data-live { h1 { (text::name(name)) " " span.badge.idle { "topic" } } }
        div #explain data-live { (shown(Some(&explained), "The reasons for waiting", &explain)) }
        dl #numbers.tiles data-live {
            (tile("Messages", &held(figures.map(|figures| figures.messages))))
            (tile("First id", figures.map_or("?", |figures| &figures.first_id)))
            (tile("Age limit", &limit(settings.retention_ms, duration)))
            (tile("Size limit", &limit(settings.retention_bytes, bytes)))
            (tile("On disk", &bytes(queue.bytes_on_disk)))
        }
        div #subscriptions data-live { (subscriptions(queue)) }
        (shown(Some(history), "The chart", &|history| published(view, history)))
        div #schedules data-live { (schedules) }
        (shown(oldest.as_ref(), "The oldest messages", &|oldest| message::next(view, name, "Oldest messages", oldest)))
        div #balance data-live { (queue_tables::balance(queue)) }
        @if view.is_page() {
            (queue_tables::settings(view, queue))
            @if view.may(Right::Publish) { (controls::send(name, &queue.settings)) }
            @if view.may(Right::Declare) { (controls::purge(queue)) (controls::delete(queue, has_schedules)) }
        }
    };
    Page::new(name, content)
}

fn explain(said: &ExplainedResponse) -> Markup {
    html! {
        @if !said.publish.is_empty() || !said.also.is_empty() {
            section.card { h2 { "Problems" } (reasons(&said.publish)) (reasons(&said.also)) }
        }
    }
}

fn subscriptions(queue: &QueueResponse) -> Markup {
    let rows = html! {
        @for row in &queue.subscriptions {
            tr data-key=(row.name) {
                th.name scope="row" {
                    (queue_link(&row.name))
                    @if row.paused { " " span.badge.idle { "paused" } }
                    @if let Some(why) = &row.trouble { div { span.badge.hard { "storage" } " " (sentence(why)) } }
                }
                td.number data-label="ready" { (held(row.messages.ready)) }
                td.number data-label="in flight" { (held(row.messages.in_flight)) }
                td.number data-label="delayed" { (held(row.messages.delayed)) }
                td.number data-label="dead" { (held(row.messages.dead)) }
                td.number data-label="missed" { (count(row.subscription.as_ref().map_or(0, |own| own.missed))) }
            }
        }
    };
    html! {
        section.card {
            h2 { "Subscriptions" }
            @if queue.subscriptions.is_empty() {
                p.quiet { "There is none. " code { "plimsoll topic subscribe" } " declares one." }
            } @else {
                (stacked("The backlog of each subscription", &["Subscription", "#Ready", "#In flight", "#Delayed", "#Dead", "#Missed"], &rows))
            }
        }
    }
}

fn published(view: &View, history: &QueueHistoryResponse) -> Markup {
    let (span, cuts_ms) = (Span::of_rates(view), history.since_ms.as_slice());
    let timeline = Timeline { span, at_ms: &history.at_ms, cuts_ms, event: None };
    let rates = [Series::new("published", "Published", &history.published)];
    html! {
        (chart::switch(view, &RATE_SPANS, span))
        (chart::render(view, &timeline, "Messages per second", "/s", &rates))
        (timeline.note(view, "the topic was declared, the broker restarted, or another node took over"))
    }
}
