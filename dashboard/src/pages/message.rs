//! Messages with their payloads: the next ones of a queue, and one on its own page.

use super::controls::action;
use super::parts::queue_link;
use crate::client::Problem;
use crate::format::{bytes, count};
use crate::json::{Fields, bare};
use crate::layout::Page;
use crate::params::{queue_api, segment, url};
use crate::text::{block, line, start};
use crate::time::moment;
use crate::view::View;
use http::StatusCode;
use maud::{Markup, html};
use serde_json::Value;

pub(super) const TITLE: &str = "Message";

/// How many characters of a payload are shown in a list, and on the message's own page.
const IN_LIST: usize = 400;
const ON_PAGE: usize = 32_768;

pub(super) fn link(queue: &str, id: &str) -> Markup {
    html! { a href=(url("/ui/message", &[("name", queue), ("id", id)])) { (id) } }
}

pub(super) fn next(view: &View, name: &str, said: &Value) -> Markup {
    let messages = said.list("messages");
    let has_moved_here = messages.iter().any(|message| message["dead_letter"].is_object());
    html! {
        section #next.card {
            h2 { "Next messages " span.quiet { "when the page was loaded; looking takes none" } }
            @if messages.is_empty() { p.quiet { "No message is ready." } }
            @for message in messages {
                article.message {
                    p.quiet {
                        "Message " (link(name, &bare(&message["id"]))) " · " (moment(message.number("published_ms")))
                        " · priority " (message.number("priority"))
                        @for (name, value) in pairs(&message["headers"]) { " · " (line(name)) ": " (line(start(&value, 80))) }
                    }
                    @let death = &message["dead_letter"];
                    @if death.is_object() {
                        p {
                            span.badge.soft { (death.text("reason")) } " Died in " (queue_link(death.text("queue")))
                            @if let Some(error) = death["error"].as_str() { ": " (line(error)) }
                        }
                    }
                    (payload(message, IN_LIST))
                }
            }
            @if has_moved_here && view.may("declare") {
                form.fields method="post" action=(action(name, "redrive-all")) {
                    button { "Redrive all" }
                    span.quiet { "Messages that died in other queues go back there. Dead ones of this queue become ready." }
                }
            }
        }
    }
}

fn pairs(object: &Value) -> Vec<(&str, String)> {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(name, value)| (name.as_str(), bare(value))).collect()
}

fn payload(message: &Value, max: usize) -> Markup {
    let binary = message["payload_base64"].as_str();
    let whole = binary.unwrap_or(message.text("payload"));
    let shown = start(whole, max);
    let size = binary.map_or(whole.len(), |text| text.trim_end_matches('=').len() * 3 / 4) as u64;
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
    let message = match view.client.get(&path).await {
        Err(problem) if problem.status == StatusCode::NOT_FOUND => {
            let outcome = view.client.get(&format!("{path}/result")).await?;
            return outcome["how"].is_string().then(|| finished(name, id, &outcome)).ok_or(problem);
        }
        message => message?,
    };
    let state = message.text("state");
    let to = |what| url(&action(name, what), &[("id", id)]);
    let content = html! {
        h1 { "Message " (line(id)) " of " (queue_link(name)) }
        section.card { dl.pairs { (facts(&message)) } }
        section.card { h2 { "Payload" } (payload(&message, ON_PAGE)) }
        @if view.may("declare") && state != "in_flight" {
            @if state == "dead" || message["dead_letter"].is_object() {
                form.fields method="post" action=(to("redrive-one")) { button { "Redrive this message" } }
            }
            details.card {
                summary { "Delete this message" }
                form.fields method="post" action=(to("cancel")) { button.danger { "Delete it for good" } }
            }
        }
    };
    Ok(Page::new(TITLE, content))
}

fn finished(name: &str, id: &str, outcome: &Value) -> Page {
    let content = html! {
        h1 { "Message " (line(id)) " of " (queue_link(name)) }
        section.card { dl.pairs { (facts(outcome)) } }
        @if let Some(result) = outcome.get("result") {
            section.card { h2 { "Result" } (block(&format!("{result:#}"))) }
        }
    };
    Page::new(TITLE, content)
}

fn facts(message: &Value) -> Markup {
    let texts = [
        ("state", "State"),
        ("how", "Outcome"),
        ("attempts", "Attempts"),
        ("consumer", "Consumer"),
        ("reason", "Reason of death"),
        ("error", "Last error"),
        ("priority", "Priority"),
        ("content_type", "Content type"),
        ("correlation_id", "Correlation id"),
        ("fairness_key", "Fairness key"),
    ];
    let moments = [
        ("published_ms", "Published"),
        ("first_delivered_ms", "First delivered"),
        ("until_ms", "In this state until"),
        ("expires_ms", "Expires"),
        ("died_ms", "Died"),
        ("at_ms", "Finished"),
    ];
    let objects =
        [("headers", "Headers"), ("attributes", "Attributes"), ("dead_letter", "Died in")];
    html! {
        @for (field, label) in texts {
            @if !message[field].is_null() { dt { (label) } dd { (line(&bare(&message[field]))) } }
        }
        @for (field, label) in moments {
            @if let Some(ms) = message[field].as_u64() { dt { (label) } dd { (moment(ms)) } }
        }
        @for (field, label) in objects {
            @let pairs = pairs(&message[field]);
            @if !pairs.is_empty() {
                dt { (label) }
                dd { @for (name, value) in pairs { div { (line(name)) ": " (line(&value)) } } }
            }
        }
    }
}
