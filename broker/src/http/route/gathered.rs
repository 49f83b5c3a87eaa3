//! The rows of the table for requests to many queues.

use super::parts::*;
use super::{Content, Endpoint, Route, RouteMethod, Success};
use crate::api::{FaultKind, Settled};
use crate::frames;
use crate::http::error::Code;
use crate::http::wire::{self, LineIn};

pub(super) const PUBLISH: Route = Route {
    method: RouteMethod::Post,
    path: "/api/v1/messages",
    endpoint: Endpoint::PublishToQueues,
    summary: "Publishes lines or frames that name their queues, at most 1,000 (`broker.publish_max`) and 4 MiB.",
    query: NO_QUERY,
    headers: NO_HEADERS,
    body: &[lines(schema!(LineIn)), Content { media: frames::MEDIA_TYPE, schema: None }],
    successes: &[ok(
        "A line for each queue, which says whether its messages are stored.",
        lines(schema!(wire::QueueLine<wire::LineResponse>)),
    )],
    errors: &[
        Code::Fault(FaultKind::Name),
        Code::Fault(FaultKind::PayloadTooLarge),
        Code::Fault(FaultKind::HeadersTooLarge),
        Code::Fault(FaultKind::Limited),
        Code::Fault(FaultKind::Unavailable),
        Code::Connections,
    ],
};

pub(super) const ACK: Route = Route {
    method: RouteMethod::Post,
    path: "/api/v1/ack",
    endpoint: Endpoint::AckInQueues,
    summary: "Finishes deliveries of many queues.",
    query: NO_QUERY,
    headers: NO_HEADERS,
    body: &[json(schema!(wire::AcksRequest))],
    successes: &[ok("A line for each queue.", lines(schema!(wire::QueueLine<Settled>)))],
    errors: &[Code::Fault(FaultKind::Name), Code::Fault(FaultKind::Unavailable)],
};

pub(super) const CONNECTION: Route = get(
    "/api/v1/connection",
    Endpoint::Connection,
    "Turns a connection of HTTP/1.1 into a binary one, for publishes, acks and streams.",
    NO_QUERY,
    &[Success { status: 101, ..ok("Binary requests can follow.", TEXT) }],
);
