//! One look at a page: who looks, at what, and when.

use crate::client::{Answer, Client};
use crate::params::Params;
use crate::time::now_ms;
use bytes::Bytes;
use http::Request;
use http::header::{COOKIE, HOST};
use plimsoll_broker::http::responses::SessionResponse;
use plimsoll_broker_core::access::Right;
use serde::de::DeserializeOwned;

/// What is rendered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Page,
    /// The parts that change, with the newest points of charts.
    Live,
    /// The same with all points, for a browser that has missed some.
    CatchUp,
}

pub(crate) struct View {
    pub(crate) client: Client,
    /// The answer of `GET /session`; none for somebody who is not logged in.
    pub(crate) session: Option<SessionResponse>,
    pub(crate) path: String,
    pub(crate) query: Params,
    /// Path and query, without the fields that only say how to render.
    pub(crate) address: String,
    pub(crate) extent: Extent,
    pub(crate) now_ms: u64,
    /// Only whole pages may show `theme` and `origin`: refreshes are shared between viewers.
    pub(crate) theme: Option<&'static str>,
    pub(crate) origin: String,
}

impl View {
    pub(crate) fn new(request: &Request<Bytes>, client: Client) -> Self {
        let (path, text) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let query = Params::parse(text);
        let extent = match query.get("live") {
            _ if !query.has("live") || !request.method().is_safe() => Extent::Page,
            "all" => Extent::CatchUp,
            _ => Extent::Live,
        };
        let is_kept = |pair: &&str| {
            !matches!(pair.split('=').next(), Some("" | "live" | "event" | "done" | "n"))
        };
        let kept = text.split('&').filter(is_kept).collect::<Vec<_>>().join("&");
        let address = if kept.is_empty() { path.to_owned() } else { format!("{path}?{kept}") };
        let is_page = extent == Extent::Page;
        Self {
            client,
            session: None,
            path: path.to_owned(),
            query,
            address,
            extent,
            now_ms: now_ms(),
            theme: if is_page { theme(request) } else { None },
            origin: if is_page { origin(request) } else { String::new() },
        }
    }

    pub(crate) fn is_page(&self) -> bool {
        self.extent == Extent::Page
    }

    pub(crate) fn may(&self, right: Right) -> bool {
        let mut rights = self.session.iter().flat_map(|session| &session.grant.rights);
        rights.any(|had| *had == right || *had == Right::Admin)
    }

    /// What the names of the viewer's queues begin with.
    pub(crate) fn prefix(&self) -> &str {
        self.session.as_ref().map_or("", |session| &session.grant.prefix)
    }

    pub(crate) fn needs_token(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.needs_token)
    }

    pub(crate) fn sees_node(&self) -> bool {
        self.may(Right::Watch) && self.prefix().is_empty()
    }

    /// Whether the viewer may list dead messages and throttles.
    pub(crate) fn sees_lists(&self) -> bool {
        self.may(Right::Watch) || self.may(Right::Consume) || self.may(Right::Declare)
    }

    /// Reads a route if the viewer is allowed to.
    pub(crate) async fn get_if<T: DeserializeOwned>(
        &self,
        is_allowed: bool,
        path: &str,
    ) -> Option<Answer<T>> {
        if is_allowed { Some(self.client.get(path).await) } else { None }
    }
}

fn theme(request: &Request<Bytes>) -> Option<&'static str> {
    let lines = request.headers().get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| match pair.trim() {
        "plimsoll-theme=dark" => Some("dark"),
        "plimsoll-theme=light" => Some("light"),
        _ => None,
    })
}

/// The broker's address for the commands that a newcomer copies.
fn origin(request: &Request<Bytes>) -> String {
    let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
    let host = request.uri().authority().map(|of| of.as_str()).or(header(HOST.as_str()));
    let is_secure = header("x-forwarded-proto").or(request.uri().scheme_str()) == Some("https");
    let prefix = crate::prefix::asked(request.headers()).unwrap_or_default();
    format!(
        "http{}://{}{prefix}",
        if is_secure { "s" } else { "" },
        host.unwrap_or("127.0.0.1:7272")
    )
}
