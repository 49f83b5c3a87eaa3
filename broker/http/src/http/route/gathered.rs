//! The rows of the table for requests to many queues.

use super::parts::*;
use super::{Content, Route, Success};
use crate::api::{FaultKind, Settled};
use crate::frames;
use crate::http::error::Code;
use crate::http::wire::{self, LineIn};

pub(super) const PUBLISH: Route = post(
    "/api/v1/messages",
    endpoint!(PublishToQueues, Publish, publish::publish, Publish),
    "Publishes lines or frames that name their queues, at most 1,000 (`broker.publish_max`) and \
     4 MiB, or more where `max_payload_bytes` allows large messages.",
    &[ok(
        "A line for each queue, which says whether its messages are stored.",
        lines(schema!(wire::QueueLine<wire::LineResponse>)),
    )],
)
.body(&[lines(schema!(LineIn)), Content { media: frames::MEDIA_TYPE, schema: None }])
.errors(&[
    Code::Fault(FaultKind::Name),
    Code::Fault(FaultKind::PayloadTooLarge),
    Code::Fault(FaultKind::HeadersTooLarge),
    Code::Fault(FaultKind::Limited),
    Code::Fault(FaultKind::Unavailable),
    Code::Connections,
]);

pub(super) const ACK: Route = post(
    "/api/v1/ack",
    endpoint!(AckInQueues, Consume, gathered::ack),
    "Finishes deliveries of many queues.",
    &[ok("A line for each queue.", lines(schema!(wire::QueueLine<Settled>)))],
)
.body(&[json(schema!(wire::AcksRequest))])
.errors(&[Code::Fault(FaultKind::Name), Code::Fault(FaultKind::Unavailable)]);

pub(super) const CONNECTION: Route = get(
    "/api/v1/connection",
    endpoint!(Connection, Identify, binary::open),
    "Turns a connection of HTTP/1.1 into a binary one, for publishes, acks and streams.",
    &[Success { status: 101, ..ok("Binary requests can follow.", TEXT) }],
);
