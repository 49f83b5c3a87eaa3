//! The table of routes. The router, the documents and the tests are made from it.

#[macro_use]
mod parts;
mod amqp;
mod backup;
mod budgets;
mod cluster;
mod gathered;
mod jobs;
mod schedules;
mod search;
mod table;
mod topics;
mod webhook;

use super::error::Code;
use super::handlers::{Call, Given};
use super::path;
use crate::service::Operation;
use futures_util::future::BoxFuture;
use http::Method;

#[cfg_attr(
    not(all(test, feature = "schema")),
    allow(unused_imports, reason = "read for the document")
)]
pub(super) use parts::{IF_MATCH, RETRY_AFTER, field, number};
pub(super) use table::ROUTES;

/// The methods that there are; [`http::Method`] cannot stand in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouteMethod {
    Get,
    Put,
    Post,
    Patch,
    Delete,
}

impl RouteMethod {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// What answers a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Endpoint {
    /// Its `operationId`.
    pub(super) name: &'static str,
    pub(super) operation: Operation,
    pub(super) handler: for<'a> fn(&'a mut Call<'_>) -> BoxFuture<'a, Given>,
    pub(super) role: Role,
}

/// What sets a route apart before its handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Plain,
    Index,
    Health,
    Ready,
    /// An admin gets an answer while the node starts.
    Diagnosis,
    /// It has a signature in place of a login.
    Webhook,
    /// It opens a WebSocket.
    Socket,
    Publish,
    /// It reads a page of messages, which counts towards the rate.
    Page,
    /// It may declare throttles.
    Throttles,
    /// It checks `If-Match` itself, at the moment of its change.
    Settings,
    /// A field of its query may come several times.
    Bucket,
}

impl Endpoint {
    /// Load balancers look here, by `OPTIONS` and without `Host` too: HAProxy's `option httpchk` asks `OPTIONS / HTTP/1.0`
    /// where it is not told otherwise.
    pub(super) const fn is_probed(self) -> bool {
        matches!(self.role, Role::Index | Role::Health | Role::Ready)
    }
}

/// Gives the schema of a type.
#[cfg(all(test, feature = "schema"))]
pub(super) type SchemaOf = fn(&mut schemars::SchemaGenerator) -> schemars::Schema;
/// There are none outside the test that writes the document.
#[cfg(not(all(test, feature = "schema")))]
pub(super) type SchemaOf = std::convert::Infallible;

/// A field of the query, or a header of the request or of an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    pub(super) number: bool,
}

/// A body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Content {
    pub(super) media: &'static str,
    /// None for bytes and text.
    pub(super) schema: Option<SchemaOf>,
}

/// An answer that is a success.
#[derive(Clone, Copy, Debug)]
pub(super) struct Success {
    pub(super) status: u16,
    pub(super) meaning: &'static str,
    pub(super) content: Content,
    pub(super) headers: &'static [Field],
}

/// One row of the table.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: RouteMethod,
    /// `{queue}` stands for a queue's name, percent-encoded as one segment; `{id}` for the number of a message.
    pub(super) path: &'static str,
    pub(super) endpoint: Endpoint,
    pub(super) summary: &'static str,
    pub(super) query: &'static [Field],
    pub(super) headers: &'static [Field],
    pub(super) body: &'static [Content],
    pub(super) successes: &'static [Success],
    /// Beside those that every route has, see [`Route::codes`].
    pub(super) errors: &'static [Code],
}

/// What a path names, as segments of it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Named<'a> {
    pub(super) queue: Option<&'a str>,
    pub(super) id: Option<&'a str>,
    pub(super) token: Option<&'a str>,
    pub(super) throttle: Option<&'a str>,
    pub(super) schedule: Option<&'a str>,
}

/// What the table has for a request.
#[derive(Clone, Debug)]
pub(super) enum Found<'a> {
    /// A route, and what its path names.
    Route(&'static Route, Named<'a>),
    /// The path has other methods: the value of `Allow`.
    OtherMethods(String),
    /// Nothing.
    Nothing,
}

const QUEUE: &str = "{queue}";
const ID: &str = "{id}";
const THROTTLE: &str = "{throttle}";
const SCHEDULE: &str = "{name}";
const TOKEN: &str = "{token_id}";

impl Route {
    /// What the path names; `None` if it is not this path.
    fn matches<'a>(&self, segments: &[&'a str]) -> Option<Named<'a>> {
        // Most routes differ in their last segment, which is compared without taking the pattern apart.
        let last = segments.last().unwrap_or(&"");
        if !self.path.ends_with('}') && !self.path.ends_with(last) {
            return None;
        }
        // Those that end in a name differ in their length.
        if !last.is_empty()
            && self.path.bytes().filter(|byte| *byte == b'/').count() != segments.len()
        {
            return None;
        }
        let mut named = Named::default();
        let mut pattern = self.path.split('/').skip(1).filter(|part| !part.is_empty());
        for segment in segments {
            match pattern.next()? {
                QUEUE => named.queue = Some(*segment),
                ID => named.id = Some(*segment),
                THROTTLE => named.throttle = Some(*segment),
                SCHEDULE => named.schedule = Some(*segment),
                TOKEN => named.token = Some(*segment),
                exact if exact == *segment => {}
                _ => return None,
            }
        }
        pattern.next().is_none().then_some(named)
    }

    fn has_queue(&self) -> bool {
        self.path.contains(QUEUE)
    }

    /// What it costs of a tenant's budget, if anything.
    pub(super) const fn cost(&self) -> Option<&'static str> {
        match self.endpoint.role {
            Role::Publish => {
                Some("For each message, 1 per 16 KiB, rounded up. A repeat of a known key costs 1.")
            }
            Role::Page => Some("10 for each request."),
            _ => None,
        }
    }

    pub(super) fn changes(&self) -> bool {
        self.method != RouteMethod::Get
    }

    /// All errors that it may answer with.
    pub(super) fn codes(&self) -> Vec<Code> {
        use crate::api::FaultKind;
        let mut codes = self.errors.to_vec();
        codes.extend([
            Code::Fault(FaultKind::Invalid),
            Code::BadHost,
            Code::Misdirected,
            Code::Internal,
        ]);
        if self.has_queue() {
            let kinds =
                [FaultKind::Name, FaultKind::NoQueue, FaultKind::Unavailable, FaultKind::NotServed];
            codes.extend(kinds.map(Code::Fault));
        }
        if self.path.contains(THROTTLE) {
            codes.extend(
                [FaultKind::Name, FaultKind::NoThrottle, FaultKind::Unavailable].map(Code::Fault),
            );
        }
        if self.endpoint.role == Role::Throttles {
            codes.extend([FaultKind::ThrottleConflict, FaultKind::ThrottlesFull].map(Code::Fault));
        }
        codes.extend(self.cost().map(|_| Code::Fault(FaultKind::RateLimited)));
        if self.path.contains(ID) {
            codes.push(Code::Fault(FaultKind::NoMessage));
        }
        if self.endpoint.role == Role::Socket {
            codes.push(Code::ForeignOrigin);
        }
        if self.changes() {
            codes.extend([Code::ForeignOrigin, Code::Fault(FaultKind::OtherRevision)]);
        }
        // One that takes no body reads it all the same, to refuse what it asks for.
        if !self.endpoint.is_probed() {
            codes.push(Code::BodyTooSlow);
            codes.extend([Code::Unauthorized, Code::Forbidden, Code::FailedLogins]);
        }
        if !self.body.is_empty() {
            codes.extend([Code::BodyTooLarge, Code::Encoding]);
        }
        codes.sort_unstable();
        codes.dedup();
        codes
    }
}

/// Looks a request up. `HEAD` is answered as `GET` is, without the body; so is `OPTIONS` where load balancers look.
pub(super) fn find<'a>(method: &Method, path: &'a str) -> Found<'a> {
    let Some(mut segments) = path::segments(path) else { return Found::Nothing };
    // The clients of 0.4.0 ask below `queues`. Rights and rates go by the route, not the path.
    if let ["api", "v1", plural @ "queues", _, "schedules", ..] = &mut segments[..] {
        *plural = "queue";
    }
    let wanted = if *method == Method::HEAD { "GET" } else { method.as_str() };
    let mut others: Vec<&str> = Vec::new();
    for route in ROUTES {
        let Some(named) = route.matches(&segments) else { continue };
        let probed = route.endpoint.is_probed();
        if route.method.name() == wanted || (probed && *method == Method::OPTIONS) {
            return Found::Route(route, named);
        }
        others.push(route.method.name());
        if route.method == RouteMethod::Get {
            others.push("HEAD");
        }
        if probed {
            others.push("OPTIONS");
        }
    }
    if others.is_empty() { Found::Nothing } else { Found::OtherMethods(others.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(method: Method, path: &str) -> Option<&'static str> {
        match find(&method, path) {
            Found::Route(route, _) => Some(route.endpoint.name),
            _ => None,
        }
    }

    fn method(route: &Route) -> Method {
        route.method.name().parse().unwrap()
    }

    #[test]
    fn each_route_is_found_and_found_once() {
        for route in ROUTES {
            let path = route.path.replace(QUEUE, "a%2Fb").replace(ID, "7");
            assert_eq!(endpoint(method(route), &path), Some(route.endpoint.name), "{path}");
            let same = |other: &&Route| {
                (other.method, other.path) == (route.method, route.path)
                    || other.endpoint.name == route.endpoint.name
            };
            assert_eq!(ROUTES.iter().filter(same).count(), 1, "{path}");
        }
    }

    #[test]
    fn case_j4_another_spelling_finds_nothing() {
        for route in ROUTES {
            let path = route.path.replace(QUEUE, "jobs").replace(ID, "7");
            let mut variants = vec![
                format!("{path}/."),
                format!("{path}/.."),
                format!("{path};a=b"),
                format!("{path};"),
                format!("/.{path}"),
                format!("/x/..{path}"),
                format!("/{path}"),
                path.replacen("/api/v1", "/api/v1/", 1).replacen("/api/v1//", "/api//v1/", 1),
                path.replace("/queue/", "/queue/./"),
                path.replace("/queue/", "//queue/"),
                path.replace("/api/", "/api%2f"),
                path.replace("/v1/", "/v1/x/../"),
                path.replace("/v1/", "/V1/"),
                path.replace("/api/", "/%61pi/"),
            ];
            if path != "/" {
                variants.push(format!("{path}/"));
                variants.push(format!("{path}//"));
            }
            // Those that no replacement changed are the path itself.
            for variant in variants.iter().filter(|variant| **variant != path) {
                let found = find(&method(route), variant);
                assert!(matches!(found, Found::Nothing), "{variant}: {found:?}");
            }
        }
        for path in ["/api/v1/queue//messages", "/api/v1/queue/./messages", "*", ""] {
            assert!(matches!(find(&Method::GET, path), Found::Nothing), "{path}");
        }
    }

    #[test]
    fn all_routes_of_a_queue_are_below_it_and_only_schedules_have_a_plural() {
        for route in ROUTES.iter().filter(|of| of.has_queue() && of.endpoint.role != Role::Webhook)
        {
            let below = route.path.strip_prefix("/api/v1/queue/{queue}").expect(route.path);
            let found = endpoint(method(route), &format!("/api/v1/queues/schedules{below}"));
            assert_eq!(
                found,
                below.starts_with("/schedules").then_some(route.endpoint.name),
                "{below}"
            );
        }
    }

    #[test]
    fn other_methods_are_named() {
        let allow = |method: Method, path| match find(&method, path) {
            Found::OtherMethods(allow) => allow,
            other => panic!("{other:?}"),
        };
        assert_eq!(allow(Method::OPTIONS, "/metrics"), "GET, HEAD");
        assert_eq!(allow(Method::POST, "/healthz"), "GET, HEAD, OPTIONS");
        assert_eq!(endpoint(Method::OPTIONS, "/healthz"), Some("Health"));
        assert_eq!(allow(Method::POST, "/api/v1/queue/x"), "PUT, PATCH, GET, HEAD, DELETE");
        assert_eq!(allow(Method::HEAD, "/api/v1/queue/x/ack"), "POST");
        assert_eq!(endpoint(Method::HEAD, "/"), Some("Index"));
    }
}
