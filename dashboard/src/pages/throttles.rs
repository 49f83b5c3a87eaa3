//! Throttles, each with the buckets in which most messages wait.

use super::parts::{name_filter, pager, queue_link, shown, table};
use crate::client::Problem;
use crate::format::{bare, count, counted, duration, joined};
use crate::layout::Page;
use crate::params::{segment, url};
use crate::text::line;
use crate::view::View;
use maud::{Markup, html};
use plimsoll_broker::http::responses::ThrottlesResponse;
use plimsoll_broker_core::api::{BucketView, CountedLimit, KeyPart, Limit, Throttle, ThrottleView};

/// Each throttle on a page costs a call of the API.
const PAGE: usize = 10;
const QUEUES_SHOWN: usize = 10;

/// `10 in 1 s, 100 in 1 min`.
pub(super) fn limits(throttle: &Throttle) -> String {
    let limit = |of: &Limit| format!("{} in {}", count(of.count.into()), duration(of.per_ms));
    throttle.limits.iter().map(limit).collect::<Vec<_>>().join(", ")
}

/// `for each header customer`, or `in total`.
pub(super) fn key(throttle: &Throttle) -> String {
    let part = |part: &KeyPart| match part {
        KeyPart::Header(name) => format!("header “{name}”"),
        KeyPart::Attribute(name) => format!("attribute “{name}”"),
        KeyPart::FairnessKey => "fairness key".to_owned(),
    };
    let parts: Vec<_> = throttle.key.iter().map(part).collect();
    if parts.is_empty() { "in total".to_owned() } else { format!("by {}", parts.join(" and ")) }
}

pub(super) async fn render(view: &View) -> Result<Page, Problem> {
    let list: ThrottlesResponse = view.client.get("/throttle").await?;
    let text = view.query.get("q");
    let wanted = text.to_lowercase();
    let mut all: Vec<_> = list.throttles.iter().collect();
    all.retain(|of| of.active.throttle.name.to_lowercase().contains(&wanted));
    let page = view.query.number("page").unwrap_or(1).clamp(1, 1_000);
    let mut cards = Vec::new();
    for throttle in all.chunks(PAGE).nth(usize::try_from(page - 1).unwrap_or(0)).unwrap_or_default()
    {
        let said = view
            .client
            .get(&format!("/throttle/{}", segment(&throttle.active.throttle.name)))
            .await;
        cards.push(shown(Some(&said), "A throttle", &card));
    }
    let content = html! {
        @if view.is_page() { h1 { "Throttles" } (name_filter(view)) }
        div #throttles data-live {
            @if list.throttles.is_empty() {
                p.card.quiet { "There are no throttles. A throttle limits how fast a queue delivers messages. Set one on a queue or in a worker." }
            } @else if all.is_empty() {
                p.card.quiet { "No name contains this text." }
            }
            @for card in cards { (card) }
            (pager(&url("/ui/throttles", &[("q", text)]), page, PAGE as u64, all.len() as u64))
        }
    };
    Ok(Page::new("Throttles", content))
}

fn card(throttle: &ThrottleView) -> Markup {
    let (declared, queues) = (&throttle.active.throttle, &throttle.queues);
    let (name, buckets) = (&declared.name, throttle.top_buckets.as_deref().unwrap_or_default());
    let rows = html! { @for of in buckets { (bucket(of)) } };
    html! {
        section.card data-key=(name) {
            h2 { (line(name)) " " span.quiet { (limits(declared)) ", " (line(&key(declared))) } }
            p {
                (counted(throttle.waiting, "message")) " waiting · "
                (count(throttle.buckets_at_limit)) " of "
                (counted(throttle.active_buckets, "active bucket")) " at the limit"
                @for (at, queue) in queues.iter().take(QUEUES_SHOWN).enumerate() {
                    (if at == 0 { " · on " } else { ", " }) (queue_link(queue))
                }
                @if queues.len() > QUEUES_SHOWN { " and " (queues.len() - QUEUES_SHOWN) " more" }
            }
            @if !throttle.partial.is_empty() {
                p.quiet { "The figures may be too low. These shards did not answer: " (joined(&throttle.partial)) "." }
            }
            @if !buckets.is_empty() {
                (table("Buckets with the most waiting messages", &["Bucket", "#Waiting", "#Used", "#Next delivery in", "#Paused for"], &rows))
            }
        }
    }
}

fn bucket(bucket: &BucketView) -> Markup {
    let used = |of: &CountedLimit| {
        format!("{} of {}", count(of.counted.into()), count(of.limit.count.into()))
    };
    let used: Vec<_> = bucket.limits.iter().map(used).collect();
    let time = |ms: u64, none: &str| match ms {
        0 => none.to_owned(),
        ms => duration(ms),
    };
    html! {
        tr data-key=(bare(&bucket.key)) {
            th.name scope="row" {
                @if bucket.key.is_empty() { span.quiet { "shared" } } @else { (line(&bucket.key.join(", "))) }
            }
            td.number { (count(bucket.waiting)) }
            td.number { (used.join(", ")) }
            td.number { (time(bucket.room_in_ms, "now")) }
            td.number { (time(bucket.held_ms, "–")) }
        }
    }
}
