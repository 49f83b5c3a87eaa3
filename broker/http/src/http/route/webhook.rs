//! The row of the table for webhooks.

use super::parts::*;
use super::{Content, Route};
use crate::api::FaultKind;
use crate::http::error::Code;

pub(super) const TAKE: Route = post(
    "/api/v1/webhook/{queue}",
    endpoint!(Webhook, Publish, webhook::refuse, Webhook),
    "Publishes a webhook that is signed as the queue's setting `webhook` says. It needs no token.",
    &[ok(
        "It is stored, now or before. Slack gets its challenge back, and otherwise no text.",
        TEXT,
    )],
)
.body(&[Content { media: "*/*", schema: None }])
.errors(&[
    Code::Fault(FaultKind::PayloadTooLarge),
    Code::Fault(FaultKind::HeadersTooLarge),
    Code::Fault(FaultKind::RateLimited),
    Code::Fault(FaultKind::Limited),
    Code::Fault(FaultKind::Full),
    Code::Fault(FaultKind::Unknown),
    Code::Connections,
]);
