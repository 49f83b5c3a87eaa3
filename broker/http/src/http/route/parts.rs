//! What the rows of the table are made of.

use super::{Content, Endpoint, Field, Route, RouteMethod, SchemaOf, Success};
use crate::api::{BucketView, FaultKind, Paused};
use crate::http::error::Code;
use crate::http::wire::{self, ResultsResponse};

pub(in crate::http) const fn field(name: &'static str, meaning: &'static str) -> Field {
    Field { name, meaning, number: false }
}

pub(in crate::http) const fn number(name: &'static str, meaning: &'static str) -> Field {
    Field { name, meaning, number: true }
}

/// A name, what the caller must be allowed, the handler, and a [`Role`](super::Role) unless that is the plain one.
macro_rules! endpoint {
    ($name:ident, $operation:ident, $module:ident::$handler:ident $(, $role:ident)?) => {
        super::Endpoint {
            name: stringify!($name),
            operation: crate::service::Operation::$operation,
            // Boxed, or each request would carry the largest future of all routes.
            handler: |call| Box::pin(crate::http::handlers::$module::$handler(call)),
            role: [$(super::Role::$role,)? super::Role::Plain][0],
        }
    };
}

/// The schema of a body: of a type, of one of two, of the limits or of any object.
#[cfg(all(test, feature = "schema"))]
macro_rules! schema {
    (object) => {
        Some(|_| schemars::json_schema!({ "type": "object" }))
    };
    (limits) => {
        Some(crate::http::openapi::limits)
    };
    ($one:ty) => {
        Some(|schemas| schemas.subschema_for::<$one>())
    };
    ($one:ty | $other:ty) => {
        Some(|schemas| {
            let (one, other) = (schemas.subschema_for::<$one>(), schemas.subschema_for::<$other>());
            schemars::json_schema!({ "oneOf": [one, other] })
        })
    };
}

/// The same where nobody writes the document: none.
#[cfg(not(all(test, feature = "schema")))]
macro_rules! schema {
    (object) => {
        None
    };
    (limits) => {
        None
    };
    ($one:ty $(| $other:ty)?) => {{
        const _: std::marker::PhantomData<($one, $($other)?)> = std::marker::PhantomData;
        None
    }};
}

pub(super) const fn json(schema: Option<SchemaOf>) -> Content {
    Content { media: "application/json", schema }
}

pub(super) const fn lines(schema: Option<SchemaOf>) -> Content {
    Content { media: wire::LINES, schema }
}

pub(super) const TEXT: Content = Content { media: "text/plain", schema: None };
pub(super) const ETAG: Field = field("ETag", "The revision, in quotation marks.");
pub(super) const LIMITS_ETAG: Field = field("ETag", "Changes with the limits.");
pub(in crate::http) const RETRY_AFTER: Field =
    number("Retry-After", "Seconds to wait, at least 1.");
/// Of every route that changes something.
pub(in crate::http) const IF_MATCH: Field = field(
    "If-Match",
    "The revisions that the queue may have, as in `ETag` or as bare numbers, or `*` for any. With another one nothing is done (412).",
);

pub(super) const AFTER_MESSAGE: Field = number("after", "Begin after the message with this id.");

pub(super) const HISTORY: &[Field] = &[
    number("after", "Only the points after the one with this `at_ms`."),
    field("span", "`10m` or `24h`; `10m` by default. The last step of `24h` is still running."),
];
pub(super) const LIMIT: Field = number("limit", "The most entries, 1 to 1000; 100 by default.");
pub(super) const EVENTS: &[Field] = &[
    field("queue", "Of the events about queues, only those of queues whose names begin like this."),
    field("kinds", "The kinds of events, with commas between them; all by default."),
];

pub(super) const fn ok(meaning: &'static str, content: Content) -> Success {
    Success { status: 200, meaning, content, headers: &[] }
}

const GONE: &[Code] = &[Code::Gone, Code::ReceiptForeign, Code::Fault(FaultKind::Unknown)];
const SETTLED: &[Success] = &[ok(
    "`results` for `receipts`, or `result` for a single `receipt`.",
    json(schema!(ResultsResponse | wire::ResultResponse)),
)];
pub(super) const BUCKET: &[Success] = &[ok("The bucket.", json(schema!(BucketView)))];
pub(super) const PAUSED: &[Success] =
    &[ok("Whether the queue is paused now.", json(schema!(Paused)))];

pub(super) const RATES: &[Success] = &[ok("All rates.", json(schema!(crate::api::Rates)))];
pub(super) const KEEP: &[Field] =
    &[field("keep", "With `true` the change is persisted, and null removes a persisted value.")];
pub(super) const SET_RATES: &[Field] = &[
    KEEP[0],
    field("brief", "With `true` the response has only the tenants that the patch names."),
];

pub(super) const SESSION: &[Success] =
    &[ok("What the caller may do.", json(schema!(wire::SessionResponse)))];
pub(super) const SET_COOKIE: &[Success] = &[Success {
    headers: &[field("Set-Cookie", "Sets or removes the cookie of the session.")],
    ..SESSION[0]
}];

pub(super) const fn settle(path: &'static str, endpoint: Endpoint, summary: &'static str) -> Route {
    post(path, endpoint, summary, SETTLED).errors(GONE)
}

/// A row without a query, headers, a body or errors of its own.
pub(super) const fn route(
    method: RouteMethod,
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
    successes: &'static [Success],
) -> Route {
    let (query, headers, body, errors) = (&[], &[], &[], &[]);
    Route { method, path, endpoint, summary, query, headers, body, successes, errors }
}

pub(super) const fn get(
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
    successes: &'static [Success],
) -> Route {
    route(RouteMethod::Get, path, endpoint, summary, successes)
}

pub(super) const fn post(
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
    successes: &'static [Success],
) -> Route {
    route(RouteMethod::Post, path, endpoint, summary, successes)
}

impl Route {
    pub(super) const fn query(self, query: &'static [Field]) -> Self {
        Self { query, ..self }
    }

    pub(super) const fn headers(self, headers: &'static [Field]) -> Self {
        Self { headers, ..self }
    }

    pub(super) const fn body(self, body: &'static [Content]) -> Self {
        Self { body, ..self }
    }

    pub(super) const fn errors(self, errors: &'static [Code]) -> Self {
        Self { errors, ..self }
    }
}
