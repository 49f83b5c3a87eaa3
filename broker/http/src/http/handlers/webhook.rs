//! Webhooks. They have no login, so they are no [`Call`](super::Call).

use super::{Given, publish};
use crate::api::{FaultKind, PAYLOAD_MAX};
use crate::http::answer::Answer;
use crate::http::body::{self, RequestBody, Takes};
use crate::http::error::{Code, Problem};
use crate::http::front::Front;
use crate::http::large::Sender;
use crate::http::link::Link;
use crate::http::path;
use crate::http::route::{Found, Role};
use crate::http::watch::Peer;
use crate::name::QueueName;
use crate::service::Purpose;
use http::Version;
use http::request::Parts;
use http_body::Body;

const TEXT: &str = "text/plain; charset=utf-8";

pub(in crate::http) async fn take(
    (front, peer, link): (&Front, &Peer, &Link),
    queue: &QueueName,
    parts: &Parts,
    body: &mut RequestBody,
) -> Given {
    store((front, peer, link), queue, parts, body).await.inspect_err(|problem| {
        // The messages of these have a tenant's name, or the node's figures.
        let why = match problem.code {
            Code::Fault(FaultKind::RateLimited) => {
                "they exceed webhook.per_second, or a rate or quota"
            }
            Code::Connections => "no connection was left",
            _ => &problem.message,
        };
        front.service.note_refused_webhook(queue, problem.code.status(), why);
    })
}

/// Notes a request that was refused for its `Host`, if it is a webhook.
pub(in crate::http) fn note_wrong_host(
    front: Option<&Front>,
    found: &Found<'_>,
    problem: &Problem,
) {
    if let (Some(front), Found::Route(route, named)) = (front, found)
        && route.endpoint.role == Role::Webhook
        && let Some(Ok(queue)) = named.queue.map(path::queue_name)
    {
        let why = "their header Host has a name that is not in broker.hosts";
        front.service.note_refused_webhook(&queue, problem.code.status(), why);
    }
}

async fn store(
    (front, peer, link): (&Front, &Peer, &Link),
    queue: &QueueName,
    parts: &Parts,
    body: &mut RequestBody,
) -> Given {
    publish::check_connection(front, peer)?;
    let webhook = front.service.webhook(queue, front.client(link, parts)).await?;
    let header = |name: &str| std::str::from_utf8(parts.headers.get(name)?.as_bytes()).ok();
    let (len, tenant) = (body.size_hint().exact(), Some(queue.as_str().into()));
    let (takes, conceal) = (Takes::Payload(webhook.payload_max()), |of| webhook.conceal(of));
    let (body, hold) = match takes.is_large(len).then(|| webhook.asker(&header)) {
        Some(Ok((caller, party))) => {
            let multiplexed = (parts.version >= Version::HTTP_2).then_some(peer);
            let (queue, purpose, budget) =
                (Some(queue), Purpose::Webhook, (&front.webhooks, &tenant));
            let sender = Sender { front, caller, queue, purpose, party, budget, multiplexed };
            Box::pin(sender.read(body, takes)).await?
        }
        Some(Err(unsigned)) if len.is_some() => return Err(unsigned.into()),
        // It is small, or can only be a probe.
        _ => {
            let takes = Takes::Payload(takes.max().min(PAYLOAD_MAX));
            body::read(body, takes, (&front.webhooks, &tenant, &conceal), &front.common.timers)
                .await?
        }
    };
    if webhook.is_probe(&header, &body) {
        return Ok(Answer::typed(TEXT, String::new()));
    }
    let text = webhook.take(&header, body, hold).await?;
    link.seat.leave();
    Ok(Answer::typed(TEXT, text))
}

/// A webhook goes to [`take`] before anybody logs in, so no call gets here.
pub(in crate::http) async fn refuse(_: &super::Call<'_>) -> Given {
    Err(Problem::new(Code::Internal, "a webhook has no login"))
}
