//! One look at a page: who looks, at what, and when.

use crate::client::{Answer, Client};
use crate::json::Fields;
use crate::params::Params;
use crate::time::now_ms;
use bytes::Bytes;
use http::Request;
use http::header::{COOKIE, HOST};
use serde_json::Value;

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
    /// The answer of `GET /session`; null for somebody who is not logged in.
    pub(crate) grant: Value,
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
            grant: Value::Null,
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

    pub(crate) fn may(&self, right: &str) -> bool {
        self.grant.list("rights").iter().any(|had| had == right || had == "admin")
    }

    pub(crate) fn sees_node(&self) -> bool {
        self.may("watch") && self.grant.text("prefix").is_empty()
    }

    /// Whether the viewer may list dead messages and throttles.
    pub(crate) fn sees_lists(&self) -> bool {
        self.may("watch") || self.may("consume") || self.may("declare")
    }

    /// Reads a route if the viewer is allowed to.
    pub(crate) async fn get_if(&self, is_allowed: bool, path: &str) -> Option<Answer> {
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
    format!("http{}://{}", if is_secure { "s" } else { "" }, host.unwrap_or("127.0.0.1:7272"))
}
