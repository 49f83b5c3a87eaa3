//! Webhooks. They have no login, so they are no [`Call`](super::Call).

use super::{Given, publish};
use crate::http::answer::Answer;
use crate::http::body::{self, RequestBody, Takes};
use crate::http::front::Front;
use crate::http::link::Link;
use crate::http::watch::Peer;
use crate::name::QueueName;
use http::request::Parts;

pub(in crate::http) async fn take(
    (front, peer, link): (&Front, &Peer, &Link),
    queue: &QueueName,
    parts: &Parts,
    body: &mut RequestBody,
) -> Given {
    publish::check_connection(front, peer)?;
    let webhook = front.service.webhook(queue, front.client(link, parts)).await?;
    let (takes, conceal) =
        (Takes::Payload(front.service.bounds().payload_max), |of| webhook.conceal(of));
    let (body, hold) =
        body::read(body, takes, (&front.webhooks, &conceal), &front.common.timers).await?;
    let header = |name: &str| std::str::from_utf8(parts.headers.get(name)?.as_bytes()).ok();
    let text = webhook.take(&header, body, hold).await?;
    link.seat.leave();
    Ok(Answer::typed("text/plain; charset=utf-8", text))
}
