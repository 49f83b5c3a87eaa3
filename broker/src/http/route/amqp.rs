//! The rows of the table for exchanges, bindings and the connections of AMQP.

use super::parts::*;
use super::{Endpoint, Route, RouteMethod};
use crate::api::FaultKind;
use crate::http::error::Code;
use crate::routing::Routing;
use crate::service::AmqpConnections;

pub(super) const CONNECTIONS: Route = get(
    "/api/v1/amqp/connections",
    Endpoint::AmqpConnections,
    "Lists the connections of AMQP.",
    &[LIMIT],
    &[ok("The first of them.", json(schema!(AmqpConnections)))],
);

pub(super) const SHOW: Route = get(
    "/api/v1/amqp/routing",
    Endpoint::Routing,
    "Lists all exchanges and bindings that the token covers.",
    &[field("durable", "With `true`, only what outlasts a restart.")],
    &[ok("All of them.", json(schema!(Routing)))],
);

pub(super) const ADD: Route = Route {
    method: RouteMethod::Post,
    path: "/api/v1/amqp/routing/add",
    endpoint: Endpoint::AddRouting,
    summary: "Adds exchanges, flags of queues and bindings, one after another. What exists stays as it is.",
    query: NO_QUERY,
    headers: NO_HEADERS,
    body: &[json(schema!(Routing))],
    successes: &[ok("All is done.", json(schema!(object)))],
    errors: &[
        Code::Fault(FaultKind::NoQueue),
        Code::Fault(FaultKind::Limited),
        Code::Fault(FaultKind::Unavailable),
        Code::Fault(FaultKind::Unknown),
    ],
};

pub(super) const REMOVE: Route = Route {
    path: "/api/v1/amqp/routing/remove",
    endpoint: Endpoint::RemoveRouting,
    summary: "Removes bindings, and exchanges with all their bindings. The flags of a queue go only with the queue.",
    ..ADD
};
