//! Why one message waits, and why it fails.

use super::controls::action;
use super::jobs;
use super::parts::{shown, with_outlook};
use crate::format::{count, counted};
use crate::params::{queue_api, segment, url};
use crate::text::{block, line, sentence};
use crate::time::{moment, relative};
use crate::view::View;
use http::StatusCode;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{MessageOut, OneMessageResponse, QueueResponse};
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::{FoundMessage, Running, Trace};
use serde_json::Value;

/// The headers in which the last step of a group has its counts: in its own queue, and as a dead letter.
const COUNTS: &str = "plimsoll-group-counts";
const ENDED_COUNTS: &str = "plimsoll-ended-counts";

/// Only the reasons that hold for this message.
pub(super) async fn waiting(view: &View, name: &str, one: &OneMessageResponse<'_>) -> Markup {
    if one.state == "dead" {
        return html! {};
    }
    let (is_running, is_delayed) = (one.state == "in_flight", one.state == "delayed");
    let found =
        if is_running { None } else { Some(jobs::look_up(view, name, &[&one.message.id]).await) };
    let attempts = u64::from(one.message.attempts.unwrap_or(0));
    let until =
        html! { @if let Some(ms) = one.until_ms { (moment(ms)) ", " (relative(ms, view.now_ms)) } };
    let reasons = |hits: &Vec<FoundMessage>| {
        html! {
            @for of in hits.iter().flat_map(|hit| &hit.waits) {
                @let level = if matches!(&*of.reason, "in_line" | "group") { "idle" } else { "soft" };
                @let said = html! { span class={ "badge " (level) } { (of.reason.replace('_', " ")) } " " (sentence(&of.detail)) };
                (with_outlook(&said, &of.reason, of.ends_in_ms))
            }
        }
    };
    html! {
        section #waits.card {
            h2 { @if is_running { "It is running" } @else { "Why it waits" } }
            p {
                @if is_running {
                    @if let Some(consumer) = &one.consumer { (line(consumer)) } @else { "A consumer" } " is working on this message."
                    @if one.until_ms.is_some() { " The lease ends at " (until) "." }
                } @else if !is_delayed {
                    "The message is ready, and has not been delivered" @if attempts > 0 { " again" } " yet."
                } @else if attempts > 0 {
                    "After " (counted(attempts, "attempt")) ", the message waits for its next attempt at " (until) "."
                } @else if one.message.headers.0.iter().any(|of| of.0 == "plimsoll-group") {
                    "This is the last step of a group. It runs when all members are done, or at the deadline: " (until) ". Cancelling the last step also cancels the waiting members."
                } @else {
                    "The message was published with a delay, which ends at " (until) "."
                }
            }
            (running(&one.running))
            (shown(found.as_ref(), "The reasons for waiting", &reasons))
            @if is_delayed && view.may(Right::Declare) {
                form.fields method="post" action=(url(&action(name, "run"), &[("id", &one.message.id)])) { button { "Run now" } }
            }
        }
    }
}

/// For the last step of a group: how its members have ended, and a link to those that failed.
pub(super) async fn group(view: &View, name: &str, message: &MessageOut<'_>) -> Markup {
    let mut headers = message.headers.0.iter();
    let Some((header, counts)) =
        headers.find(|(header, _)| *header == COUNTS || *header == ENDED_COUNTS)
    else {
        return html! {};
    };
    let counts: Value = serde_json::from_str(counts).unwrap_or_default();
    let [acked, failed, open] =
        ["acked", "failed", "open"].map(|how| counts[how].as_u64().unwrap_or(0));
    let members = |queue: &str, id: &str, state: &str| {
        url("/ui/search", &[("name", queue), ("group", id), ("state", state)])
    };
    let address = match &message.dead_letter {
        // The members have moved to the same dead-letter queue as their last step.
        Some(death) if header == ENDED_COUNTS => members(name, &death.id, ""),
        _ => {
            let queue = view.client.get::<QueueResponse>(&queue_api(name, "")).await;
            match queue.ok().and_then(|queue| queue.settings.dead_letter_queue.clone()) {
                Some(letters) => members(&letters, &message.id, ""),
                None => members(name, &message.id, "dead"),
            }
        }
    };
    html! {
        section #group.card {
            h2 { "Members of its group" }
            p {
                (count(acked)) " finished, " (count(failed)) " failed, " (count(open)) " unfinished."
                @if failed > 0 { " " a href=(address) { "Show the failed members" } }
            }
        }
    }
}

pub(super) fn running(of: &Running) -> Markup {
    html! {
        @if let Some(value) = &of.progress { div { "Progress: " code { (line(&value.to_string())) } } }
        @if of.cancelling { div { span.badge.soft { "cancelling" } " Its worker has not stopped yet." } }
    }
}

/// Its last error, and the last stack trace that is kept.
pub(super) async fn failure(view: &View, name: &str, id: &str, error: Option<&str>) -> Markup {
    let path = queue_api(name, &format!("/messages/{}/trace", segment(id)));
    let trace = view.get_if::<Trace>(view.may(Right::Consume), &path).await;
    let trace = trace.filter(|said| match said {
        Ok(said) => said.trace.is_some(),
        Err(problem) => error.is_some() && problem.status != StatusCode::NOT_FOUND,
    });
    let stack = |said: &Trace| {
        html! {
            p.quiet {
                "Stack trace"
                @if let Some(attempt) = said.attempt { " of attempt " (attempt) }
                @if let Some(consumer) = &said.consumer { " on " (line(consumer)) }
                @if let Some(ms) = said.at_ms { ", " (moment(ms)) }
                // A later failure may have come without a trace.
                @if let Some(own) = said.error.as_deref().filter(|own| Some(*own) != error) { ": " (line(own)) }
            }
            (block(said.trace.as_deref().unwrap_or("")))
        }
    };
    html! {
        @if error.is_some() || trace.is_some() {
            section #failure.card {
                h2 { "Why it failed" }
                @if let Some(error) = error { p { (line(error)) } }
                (shown(trace.as_ref(), "The stack trace", &stack))
            }
        }
    }
}
