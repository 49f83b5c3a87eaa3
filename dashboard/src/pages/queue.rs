//! One queue. Why it waits comes first.

use super::parts::{queue_link, reasons, shown, tile};
use super::{
    controls, dead, groups, job_list, jobs, message, queue_tables, schedules, states, topic,
};
use crate::chart::{self, RATE_SPANS, Series, Span, Timeline};
use crate::client::{Answer, Problem};
use crate::format::{bytes, count, held, maybe_duration};
use crate::layout::Page;
use crate::params::queue_api;
use crate::text;
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{
    ExplainedResponse, QueueHistoryResponse, QueueResponse, SummaryResponse,
};
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::FoundState;

/// The tab of dead messages has all groups.
const GROUPS_SHOWN: usize = 5;

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let name = view.query.get("name");
    if name.is_empty() {
        return Err(Problem::no_page());
    }
    let queue: QueueResponse = view.client.get(&queue_api(name, "")).await?;
    let history = view.client.get(&chart::path(view, &queue_api(name, "/history"))).await;
    if let Some(settings) = queue.settings.topic {
        return Ok(topic::render(view, &queue, settings, &history).await);
    }
    let state = match view.query.get("state") {
        "" => dead::is_filtered(view).then_some(FoundState::Dead),
        state => Some(FoundState::named(state).ok_or_else(Problem::no_page)?),
    };
    // Messages are read from the disk, so a refresh never asks for them.
    let list = match state {
        None => return Ok(page(view, &queue, None, &summary(view, &queue, &history).await)),
        Some(_) if !view.is_page() => html! {},
        // Redrives and purges cannot go by name, so a list of one name has no such buttons.
        Some(FoundState::Dead) if jobs::wanted(view).is_empty() => html! {
            (groups::render(view, &queue, usize::MAX).await) (dead::render(view, &queue).await)
        },
        Some(state) => states::list(view, &queue, state).await,
    };
    Ok(page(view, &queue, state, &html! { (numbers(&queue, &history)) (list) }))
}

fn page(view: &View, queue: &QueueResponse, state: Option<FoundState>, tab: &Markup) -> Page {
    let name = &queue.summary.name;
    let content = html! {
        header #heading.heading data-live {
            h1 { (text::name(name)) }
            @if view.may(Right::Declare) { (controls::pause(name, queue.summary.paused)) }
        }
        @if let Some(own) = &queue.summary.subscription { p #topic { "Subscription of " (queue_link(&own.topic)) } }
        @if view.is_page() { (states::tabs(view, name, state)) }
        (tab)
    };
    Page::new(name, content)
}

async fn summary(
    view: &View,
    queue: &QueueResponse,
    history: &Answer<QueueHistoryResponse>,
) -> Markup {
    let name = queue.summary.name.as_str();
    let at = |rest: &str| queue_api(name, rest);
    let explained = view.client.get(&at("/explain")).await;
    let consumers = view.get_if(view.may(Right::Watch), &at("/consumers")).await;
    let finished = queue_tables::finished(view, queue).await;
    let next =
        view.get_if(view.is_page() && view.may(Right::Consume), &at("/messages?max=5")).await;
    let groups = if view.is_page() && view.sees_lists() {
        groups::render(view, queue, GROUPS_SHOWN).await
    } else {
        html! {}
    };
    let schedules = schedules::of_queue(view, name).await;
    let has_schedules = !schedules.0.is_empty();
    let job_names = job_list::of_queue(view, name).await;
    html! {
        div #explain data-live { (shown(Some(&explained), "The reasons for waiting", &|said| explain(said, &queue.summary))) }
        (numbers(queue, history))
        (groups)
        div #job-list data-live { (job_names) }
        (shown(Some(history), "The chart", &|history| charts(view, history)))
        div #consumers data-live { (shown(consumers.as_ref(), "Consumers", &queue_tables::consumers)) }
        div #schedules data-live { (schedules) }
        div #throttles data-live { (queue_tables::throttles(view, queue)) }
        (shown(next.as_ref(), "The next messages", &|next| message::next(view, name, "Next messages", next)))
        div #finished data-live { (finished) }
        div #balance data-live { (queue_tables::balance(queue)) }
        @if view.is_page() {
            (queue_tables::settings(view, queue))
            @if view.may(Right::Publish) && queue.settings.is_queue() { (controls::send(name, &queue.settings)) }
            @if view.may(Right::Declare) && queue.balance.is_some_and(|balance| balance.missing != 0) { (controls::reconcile(name)) }
            @if view.may(Right::Declare) { (controls::purge(queue)) (controls::delete(queue, has_schedules)) }
        }
    }
}

fn charts(view: &View, history: &QueueHistoryResponse) -> Markup {
    let rates = [
        Series::new("published", "Published", &history.published),
        Series::new("delivered", "Delivered", &history.delivered),
        Series::new("acked", "Acknowledged", &history.acked),
        Series::new("dead", "Died", &history.dead),
    ];
    let ready: Vec<f64> = history.ready.iter().map(|count| *count as f64).collect();
    let timeline = Timeline {
        span: Span::of_rates(view),
        at_ms: &history.at_ms,
        cuts_ms: history.since_ms.as_slice(),
        event: None,
    };
    html! {
        (chart::switch(view, &RATE_SPANS, timeline.span))
        div.columns {
            (chart::render(view, &timeline, "Messages per second", "/s", &rates))
            (chart::render(view, &timeline, "Backlog", "", &[Series::new("ready", "Ready", &ready)]))
        }
        (timeline.note(view, "the queue was declared, the broker restarted, or another node took over"))
    }
}

fn explain(said: &ExplainedResponse, queue: &SummaryResponse) -> Markup {
    let has_ready = queue.messages.ready > Some(0);
    html! {
        section.card {
            h2 { "Why messages wait" }
            dl.pairs {
                @if queue.subscription.is_none() {
                    dt { "Publishers" }
                    dd {
                        (reasons(&said.publish))
                        @if said.publish.is_empty() { "Nothing blocks publishers." }
                    }
                }
                dt { "Consumers" }
                dd {
                    (reasons(&said.receive))
                    @if said.receive.is_empty() {
                        "Nothing blocks consumers." @if has_ready { " Messages are ready for delivery." }
                    }
                }
                @for (list, label) in [(&said.dead_letters, "Dead letters"), (&said.also, "Also")] {
                    @if !list.is_empty() { dt { (label) } dd { (reasons(list)) } }
                }
            }
        }
    }
}

fn numbers(queue: &QueueResponse, history: &Answer<QueueHistoryResponse>) -> Markup {
    let figures = history.as_ref().ok().and_then(|history| history.queue.figures.as_ref());
    let messages = &queue.summary.messages;
    // The tiles count as the tabs do, for which a retry that is due is not ready.
    let due = messages.redelivered.unwrap_or(0);
    html! {
        dl #numbers.tiles data-live {
            (tile("Ready", &held(messages.ready.map(|ready| ready.saturating_sub(due)))))
            (tile("Longest wait", &maybe_duration(figures.and_then(|of| of.oldest_ready_ms))))
            (tile("In flight", &held(messages.in_flight)))
            (tile("Delayed or retrying", &held(messages.delayed.map(|delayed| delayed + due))))
            (tile("Dead", &held(messages.dead)))
            (tile("Consumers", &held(figures.map(|of| of.consumers))))
            @match &queue.summary.subscription {
                Some(own) => (tile("Missed", &count(own.missed))),
                None => (tile("On disk", &bytes(queue.bytes_on_disk))),
            }
        }
    }
}
