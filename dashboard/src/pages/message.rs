//! Messages with their payloads: the next ones of a queue, and one on its own page.

use super::controls::action;
use super::parts::queue_link;
use super::{diagnosis, jobs};
use crate::client::Problem;
use crate::format::{bytes, count, counted};
use crate::layout::Page;
use crate::params::{job_page, queue_api, segment, url};
use crate::text::{block, line, start};
use crate::time::moment;
use crate::view::View;
use http::StatusCode;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{
    MessageOut, MessagesResponse, OneMessageResponse, OutcomeResponse, PairsOut, QueueResponse,
};
use plimsoll_broker_core::access::Right;
use plimsoll_broker_core::api::{FoundMessage, job_name};

pub(super) const TITLE: &str = "Message";

/// How many characters of a payload are shown in a list, and on the message's own page.
const IN_LIST: usize = 400;
const ON_PAGE: usize = 32_768;

pub(super) fn next(view: &View, name: &str, title: &str, said: &MessagesResponse<'_>) -> Markup {
    let messages = &said.messages;
    let has_moved_here = messages.iter().any(|message| message.dead_letter.is_some());
    html! {
        section #next.card {
            h2 { (title) " " span.quiet { "when the page was loaded; viewing does not consume them" } }
            @if messages.is_empty() { p.quiet { "No message is ready." } }
            @for message in messages {
                article.message {
                    p.quiet {
                        "Message " (jobs::link(view, name, &message.id, job_name(&message.headers.0))) " · " (moment(message.published_ms))
                        " · priority " (message.priority)
                        @for (name, value) in &*message.headers.0 { " · " (line(name)) ": " (line(start(value, 80))) }
                    }
                    @if let Some(death) = &message.dead_letter {
                        p {
                            span.badge.soft { (death.reason) } " Died in " (queue_link(&death.queue))
                            @if let Some(error) = &death.error { ": " (line(error)) }
                        }
                    }
                    (payload(message, IN_LIST))
                }
            }
            @if has_moved_here && view.may(Right::Declare) {
                details #redrive-all {
                    summary { "Redrive all" }
                    form.fields method="post" action=(action(name, "redrive-all")) {
                        button.danger { "Redrive all, whatever their error" }
                        span.quiet { "Each dead letter returns to the queue in which it died, also one that came after you loaded this page. This queue's own dead messages become ready." }
                    }
                }
            }
        }
    }
}

fn payload(message: &MessageOut<'_>, max: usize) -> Markup {
    let binary = message.payload_base64.as_deref();
    let whole = binary.or(message.payload.as_deref()).unwrap_or("");
    let shown = start(whole, max);
    let size = binary.map_or(whole.len(), |text| text.trim_end_matches('=').len() * 3 / 4);
    let size = message.whole_bytes.unwrap_or(size) as u64;
    html! {
        @if binary.is_some() { p { span.badge.idle { "binary" } " " (bytes(size)) ", shown as base64" } }
        @if whole.is_empty() { p.quiet { "The payload is empty." } } @else { (block(shown)) }
        @if shown.len() < whole.len() {
            p.quiet { "Cut after " (count(max as u64)) " characters. The payload has " (bytes(size)) "." }
        }
    }
}

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let (name, id) = (view.query.get("name"), view.query.get("id"));
    let path = queue_api(name, &format!("/messages/{}", segment(id)));
    let one: OneMessageResponse<'_> = match view.client.get(&path).await {
        Err(problem) if problem.status == StatusCode::NOT_FOUND => {
            let outcome: OutcomeResponse = view.client.get(&format!("{path}/result")).await?;
            outcome.how.as_ref().ok_or(problem)?;
            let failure = diagnosis::failure(view, name, id, outcome.error.as_deref()).await;
            let kept = jobs::look_up(view, name, &[id]).await.unwrap_or_default().pop();
            return Ok(finished(view, name, &outcome, &kept.unwrap_or_default(), &failure));
        }
        message => message?,
    };
    let (state, message) = (&*one.state, &one.message);
    let error = one.error.as_deref().or_else(|| message.dead_letter.as_ref()?.error.as_deref());
    let failure = diagnosis::failure(view, name, id, error).await;
    // The API calls the messages of a topic ready, but they wait for nothing.
    let queue = view.get_if::<QueueResponse>(state == "ready", &queue_api(name, "")).await;
    let is_of_topic = queue.into_iter().flatten().any(|queue| queue.settings.topic.is_some());
    let waiting = if is_of_topic {
        html! {}
    } else {
        diagnosis::waiting(view, name, &one).await
    };
    let group = diagnosis::group(view, name, message).await;
    let to = |what| url(&action(name, what), &[("id", id)]);
    let content = html! {
        (heading(view, name, id, job_name(&message.headers.0)))
        (waiting)
        (failure)
        (group)
        section.card { h2 { "Payload" } (payload(message, ON_PAGE)) }
        section.card { dl.pairs.facts { (facts(&one, is_of_topic)) } }
        @if view.may(Right::Declare) && state == "in_flight" && !one.running.cancelling {
            details.card {
                summary { "Cancel this job" }
                form.fields method="post" action=(to("cancel-running")) {
                    button.danger { "Cancel permanently" }
                    span.quiet { "The job is never delivered again. The broker tells its worker to stop, but cannot tell an AMQP worker." }
                }
            }
        }
        @if view.may(Right::Declare) && state != "in_flight" && !is_of_topic {
            @if (state == "dead" || message.dead_letter.is_some()) && one.reason.as_deref() != Some(jobs::UNREADABLE) {
                form.fields method="post" action=(to("redrive-one")) { button { "Redrive this message" } }
            }
            details.card {
                summary { "Delete this message" }
                form.fields method="post" action=(to("cancel")) { button.danger { "Delete permanently" } }
            }
        }
    };
    Ok(Page::new(TITLE, content))
}

fn heading(view: &View, queue: &str, id: &str, job: Option<&str>) -> Markup {
    html! {
        header.heading {
            h1 { @if let Some(job) = job { (jobs::name(job)) " #" } @else { "Message " } (line(id)) " of " (queue_link(queue)) }
            @if let Some(job) = job {
                div.actions {
                    @if view.may(Right::Watch) { a href=(job_page(queue, job)) { "Run times and failures" } }
                    a href=(url("/ui/search", &[("name", queue), ("job", job)])) { "All jobs with this name" }
                }
            }
        }
    }
}

fn finished(
    view: &View,
    name: &str,
    outcome: &OutcomeResponse,
    kept: &FoundMessage,
    failure: &Markup,
) -> Page {
    let result = outcome.result.as_ref().map(|result| result.get());
    let content = html! {
        (heading(view, name, &outcome.id, kept.job.as_deref()))
        section.card { dl.pairs.facts {
            (fact("Outcome", outcome.how.as_deref()))
            (fact("Attempts", Some(&outcome.attempts.to_string())))
            (fact("Consumer", outcome.consumer.as_deref()))
            (fact("Why it died", outcome.reason.as_deref()))
            (fact("Correlation id", kept.correlation_id.as_deref()))
            (time("Finished", outcome.at_ms))
        } }
        (failure)
        @if let Some(result) = result { section #result.card { h2 { "Result" } (block(result)) } }
        @if let Some(start) = &kept.preview { section.card { h2 { "Start of the payload" } (block(start)) } }
    };
    Page::new(TITLE, content)
}

pub(super) fn fact(label: &str, text: Option<&str>) -> Markup {
    html! { @if let Some(text) = text { dt { (label) } dd { (line(text)) } } }
}

fn time(label: &str, ms: Option<u64>) -> Markup {
    html! { @if let Some(ms) = ms { dt { (label) } dd { (moment(ms)) } } }
}

fn pairs(label: &str, pairs: Option<&PairsOut<'_>>) -> Markup {
    html! {
        @if let Some(PairsOut(pairs)) = pairs.filter(|pairs| !pairs.0.is_empty()) {
            dt { (label) }
            dd { @for (name, value) in &**pairs { div { (line(name)) ": " (line(value)) } } }
        }
    }
}

fn facts(one: &OneMessageResponse<'_>, is_of_topic: bool) -> Markup {
    let message = &one.message;
    let is_retrying = (matches!(&*one.state, "ready" | "delayed") && message.attempts > Some(0))
        || (one.state == "delayed" && message.first_delivered_ms.is_some());
    let state = if is_retrying { "retrying".to_owned() } else { one.state.replace('_', " ") };
    html! {
        @if !is_of_topic {
            (fact("State", Some(&state)))
            (fact("Attempts", Some(&message.attempts.unwrap_or(0).to_string())))
        }
        (fact("Consumer", one.consumer.as_deref()))
        (fact("Why it died", one.reason.as_deref()))
        (fact("Priority", Some(&message.priority.to_string())))
        (fact("Content type", message.content_type.as_deref()))
        (fact("Correlation id", message.correlation_id.as_deref()))
        (fact("Fairness key", message.fairness_key.as_deref()))
        (time("Published", Some(message.published_ms)))
        (time("First delivered", message.first_delivered_ms))
        (time("In this state until", one.until_ms))
        (time("Expires", message.expires_ms))
        (time("Died", one.died_ms))
        (pairs("Headers", Some(&message.headers)))
        (pairs("Attributes", message.attributes.as_ref()))
        @if let Some(death) = &message.dead_letter {
            dt { "Died in" }
            dd {
                (queue_link(&death.queue)) " as message " (death.id) ": " (death.reason) ", after "
                (counted(death.attempts.into(), "attempt"))
            }
        }
    }
}
