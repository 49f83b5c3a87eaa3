//! The tabs of a queue, and the lists of its messages by state.

use super::jobs;
use super::parts::{queue_link, shown, stacked};
use crate::client::Answer;
use crate::format::counted;
use crate::params::{queue_api, queue_page, url};
use crate::text::{highlighted, line, start};
use crate::time::{moment, relative};
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::QueueResponse;
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::{Found, FoundMessage, FoundState};
use std::time::Duration;

pub(super) const STATES: [(FoundState, &str); 6] = [
    (FoundState::Ready, "Ready"),
    (FoundState::Delayed, "Delayed"),
    (FoundState::Retrying, "Retrying"),
    (FoundState::InFlight, "In flight"),
    (FoundState::Dead, "Dead"),
    (FoundState::Finished, "Finished"),
];

/// The most messages on a page.
pub(super) const PAGE: usize = 50;
/// One step of a search reads up to 256 MiB.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// The message's own page has the whole error.
const ERROR_SHOWN: usize = 160;

pub(super) fn tab(name: &str, state: FoundState) -> String {
    url(&queue_page(name), &[("state", state.name())])
}

pub(super) fn tabs(view: &View, name: &str, here: Option<FoundState>) -> Markup {
    html! {
        @if view.sees_lists() {
            nav.tabs aria-label="Messages by state" {
                a href=(queue_page(name)) aria-current=[here.is_none().then_some("page")] { "Summary" }
                @for (state, label) in STATES {
                    a href=(url(&tab(name, state), &[("job", jobs::wanted(view))])) aria-current=[(here == Some(state)).then_some("page")] { (label) }
                }
            }
        }
    }
}

/// Takes one step of a search. Finished messages come newest first.
pub(super) async fn step(
    view: &View,
    name: &str,
    limit: usize,
    fields: &[(&str, &str)],
) -> Answer<Found> {
    let is_finished = fields.contains(&("state", FoundState::Finished.name()));
    let order = if is_finished { "&order=newest" } else { "" };
    let path = url(&queue_api(name, &format!("/search?limit={limit}{order}")), fields);
    view.client.get_within(STEP_TIMEOUT, &path).await
}

pub(super) async fn list(view: &View, queue: &QueueResponse, state: FoundState) -> Markup {
    let (name, after) = (queue.summary.name.as_str(), view.query.get("after"));
    let job = ("job", jobs::wanted(view));
    let first = url(&tab(name, state), &[job]);
    let found = step(view, name, PAGE, &[job, ("state", state.name()), ("after", after)]).await;
    let meaning = match state {
        FoundState::Ready => "Waiting for their first delivery",
        FoundState::Delayed => "Waiting for the end of their delay",
        FoundState::Retrying => "Waiting for another attempt",
        FoundState::InFlight => "Delivered to a consumer",
        FoundState::Dead => "Dead",
        FoundState::Finished => "Finished, newest first",
    };
    let list = |found: &Found| {
        let rows: Vec<_> = found.messages.iter().map(|message| (name, message)).collect();
        html! {
            @if !rows.is_empty() {
                (messages(view, meaning, &rows, false))
            } @else if found.next.is_some() {
                p.quiet { "No match among " (counted(found.scanned, "message")) " so far. Click “Next” to search the rest." }
            } @else if state == FoundState::Finished && queue.settings.subscription.is_some() {
                p.quiet { "A subscription does not keep finished messages." }
            } @else if state == FoundState::Finished && queue.settings.result_retention_ms == 0 {
                p.quiet { "This queue does not keep finished messages. Set " code { "result_retention_ms" } " to keep them." }
            } @else if after.is_empty() && !job.1.is_empty() {
                p.quiet { "No job in this state has exactly this name." }
            } @else {
                p.quiet { @if after.is_empty() { "No message is in this state." } @else { "There are no more messages." } }
            }
            (damaged(found.unreadable))
            nav.pager aria-label="More messages" {
                @if !after.is_empty() { a href=(first) { "First" } }
                @if let Some(next) = &found.next { a rel="next" href=(url(&first, &[("after", next)])) { "Next" } }
            }
        }
    };
    html! {
        section #messages.card {
            h2 { (meaning) " " span.quiet { "when the page was loaded" } }
            (jobs::filter(view, name, state, found.as_ref().map(|of| &*of.messages).unwrap_or_default()))
            (shown(Some(&found), "The messages", &list))
        }
    }
}

pub(super) fn damaged(count: u64) -> Markup {
    html! { @if count > 0 { p { span.badge.soft { "damaged" } " " (counted(count, "message")) " cannot be read." } } }
}

/// A table of messages, each with the name of its queue.
pub(super) fn messages(
    view: &View,
    caption: &str,
    rows: &[(&str, &FoundMessage)],
    names_queue: bool,
) -> Markup {
    let has_errors = rows.iter().any(|(_, hit)| hit.error.is_some());
    let text = view.query.get("q").trim();
    let may_read = view.may(Right::Consume);
    let heads = [
        ("Message", true),
        ("Queue", names_queue),
        ("State", true),
        ("#Attempts", true),
        ("Last error", has_errors),
        ("Content", may_read),
    ];
    let heads: Vec<_> =
        heads.iter().filter(|(_, is_shown)| *is_shown).map(|(head, _)| *head).collect();
    let rows = html! {
        @for (name, message @ FoundMessage { job, matched, running, .. }) in rows {
            @let whole_error = message.error.as_deref().unwrap_or("");
            // A match in the error is highlighted in the error's column, and not repeated.
            @let in_error = matched.as_deref().and_then(|found| found.strip_prefix("error: ")).filter(|part| whole_error.contains(*part));
            tr {
                th.job scope="row" { (jobs::link(view, name, &message.id, job.as_deref())) }
                @if names_queue { td.name data-label="in" { (queue_link(name)) } }
                td.state { (standing(view, message)) (super::diagnosis::running(running)) }
                td.number data-label="attempts" { (message.attempts) }
                @if has_errors {
                    td.words { @if let Some(part) = in_error { (highlighted(part, text)) } @else { (error(whole_error)) } }
                }
                @if may_read {
                    td.words {
                        @if let Some(preview) = &message.preview { code { (highlighted(preview, text)) } }
                        @if let (Some(matched), None) = (matched, in_error) {
                            div.quiet { (highlighted(matched, text)) }
                        } @else if let Some(id) = &message.correlation_id {
                            div.quiet { "correlation id: " (highlighted(id, text)) }
                        }
                    }
                }
            }
        }
    };
    stacked(caption, &heads, &rows)
}

/// The beginning of an error.
pub(super) fn error(whole: &str) -> Markup {
    let short = start(whole.lines().next().unwrap_or(""), ERROR_SHOWN);
    html! { (line(short)) @if short.len() < whole.len() { "…" } }
}

fn standing(view: &View, message: &FoundMessage) -> Markup {
    let (level, word) = match (message.state, message.how.as_deref()) {
        (FoundState::Finished, Some("acked")) => ("ok", "acked"),
        (FoundState::Dead, _) | (FoundState::Finished, Some("dead")) => ("hard", "dead"),
        (FoundState::Finished, Some(how)) => ("idle", how),
        (FoundState::Retrying, _) => ("soft", "retrying"),
        (FoundState::InFlight, _) => ("idle", "in flight"),
        (state, _) => ("idle", state.name()),
    };
    html! {
        span class={ "badge " (level) } { (word) } " "
        @match (message.state, message.until_ms, message.ended_ms) {
            (FoundState::InFlight, ..) => @if let Some(name) = &message.consumer { "with " (line(name)) },
            (.., Some(ms)) => (moment(ms)),
            (_, Some(ms), _) => span.whole { "due " (relative(ms, view.now_ms)) },
            (FoundState::Retrying, ..) => "due now",
            _ => @if let Some(ms) = message.published_ms { "published " (relative(ms, view.now_ms)) },
        }
        @if let Some(queue) = &message.died_in { div.quiet { "Died in " (queue_link(queue)) } }
    }
}
