//! The row of the table for webhooks.

use super::parts::*;
use super::{Content, Endpoint, Route, RouteMethod};
use crate::api::FaultKind;
use crate::http::error::Code;

pub(super) const TAKE: Route = Route {
    method: RouteMethod::Post,
    path: "/api/v1/webhook/{queue}",
    endpoint: Endpoint::Webhook,
    summary: "Publishes a webhook that is signed as the queue's setting `webhook` says. It needs no token.",
    query: NO_QUERY,
    headers: NO_HEADERS,
    body: &[Content { media: "*/*", schema: None }],
    successes: &[ok(
        "It is stored, now or before. Slack gets its challenge back, and otherwise no text.",
        Content { media: "text/plain", schema: None },
    )],
    errors: &[
        Code::Fault(FaultKind::PayloadTooLarge),
        Code::Fault(FaultKind::HeadersTooLarge),
        Code::Fault(FaultKind::RateLimited),
        Code::Fault(FaultKind::Limited),
        Code::Fault(FaultKind::Full),
        Code::Fault(FaultKind::Unknown),
        Code::Connections,
    ],
};
