//! The forms that change a queue.

use super::parts::queue_links;
use crate::params::url;
use crate::text::line;
use maud::{Markup, html};
use plimsoll_broker::http::responses::QueueResponse;
use plimsoll_broker_core::api::{Overflow, QueueSettings, WhenDuplicate};

/// Where a form is sent. Names travel in the address, because browsers alter line ends in fields.
pub(super) fn action(name: &str, action: &str) -> String {
    url(&format!("/ui/queue/{action}"), &[("name", name)])
}

/// The field for the name of a queue or a node, which the server checks before it deletes anything.
pub(super) fn typed(name: &str) -> Markup {
    html! {
        label {
            span { "Type " strong { (line(name)) } " to confirm" }
            input name="typed" required autocomplete="off" autocapitalize="off" spellcheck="false";
        }
    }
}

pub(super) fn pause(name: &str, is_paused: bool) -> Markup {
    let (to, label) =
        if is_paused { ("resume", "Resume delivery") } else { ("pause", "Pause delivery") };
    html! { form method="post" action=(action(name, to)) { button { (label) } } }
}

pub(super) fn send(name: &str, settings: &QueueSettings) -> Markup {
    html! {
        details #send.card {
            summary { "Send a message" }
            @if settings.when_duplicate != WhenDuplicate::Keep { p { "It replaces a waiting message with the same unique key." } }
            @if settings.overflow == Overflow::DropOldest { p { "If the queue is full, its oldest ready message is dropped." } }
            form.fields method="post" action=(action(name, "send")) {
                label.wide { "Payload" textarea name="payload" rows="4" spellcheck="false" {} }
                label.wide { "Headers, one “name: value” per line" textarea name="headers" rows="2" spellcheck="false" {} }
                label { "Content type" input name="type" value="text/plain"; }
                @if settings.is_queue() {
                    label { "Priority" input type="number" name="priority" min="0" max="9" placeholder="4"; }
                    label { "Delay in seconds" input type="number" name="delay" min="0" placeholder="0"; }
                }
                button { "Send" }
            }
        }
    }
}

pub(super) fn reconcile(name: &str) -> Markup {
    html! {
        details #reconcile.card open {
            summary { "Reconcile the missing messages" }
            p { "The broker keeps the files that may hold them. If you deliver those again, acknowledged and cancelled messages in them come again too. If you release them, the missing messages are gone for good." }
            form.fields method="post" action=(action(name, "reconcile")) {
                (typed(name))
                button name="action" value="redeliver" { "Deliver again" }
                button.danger name="action" value="release" { "Release" }
            }
        }
    }
}

pub(super) fn purge(queue: &QueueResponse) -> Markup {
    let (name, is_topic) = (&queue.summary.name, queue.settings.topic.is_some());
    html! {
        details #purge.card {
            summary { "Purge the messages" }
            @if is_topic {
                p { "This permanently deletes the topic's messages, except those that a subscription holds back. A subscription that skips misses them." }
            } @else {
                p { "This permanently deletes the ready and the delayed messages. It keeps the queue and the messages in flight." }
            }
            form.fields method="post" action=(action(name, "purge")) {
                @if !is_topic { label.check.wide { input type="checkbox" name="dead"; "Delete the dead messages too" } }
                (typed(name))
                button.danger { "Purge messages" }
            }
        }
    }
}

pub(super) fn delete(queue: &QueueResponse, has_schedules: bool) -> Markup {
    let name = &queue.summary.name;
    let kind = match (&queue.settings.topic, &queue.settings.subscription) {
        (Some(_), _) => "topic",
        (_, Some(_)) => "subscription",
        _ => "queue",
    };
    html! {
        details #delete.card.apart {
            summary { "Delete the " (kind) }
            @if queue.settings.subscription.is_some() {
                p { "This deletes the subscription, with its backlog and its dead messages. The topic no longer keeps messages for it." }
            } @else {
                p { "This deletes the " (kind) " itself, with its settings, its bindings and all its messages. Publishes to it fail afterwards." }
            }
            @if !queue.subscriptions.is_empty() { p.banner.soft { "Delete its subscriptions first." } }
            @if has_schedules { p.banner.soft { "Its schedules are deleted too, and never run again." } }
            @if queue.settings.webhook.is_some() { p.banner.soft { "Its webhook is deleted too, so its senders get errors." } }
            @if !queue.dead_letters_from.is_empty() {
                p.banner.soft {
                    "It is the dead-letter queue of " (queue_links(&queue.dead_letters_from))
                    ". The dead letters in it are deleted, and new ones stay in their own queues."
                }
            }
            form.fields method="post" action=(action(name, "delete")) {
                (typed(name))
                button.danger { "Delete " (kind) }
            }
        }
    }
}
