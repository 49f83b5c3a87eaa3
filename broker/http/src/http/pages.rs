//! The place for pages below `/ui`. A page is a client of the API within the process, with its viewer's credentials. So it can show
//! and do nothing that its viewer could not with `curl`.

use super::answer::Answer;
use super::body::{self, RequestBody, Sent, Takes};
use super::error::{Code, Problem};
use super::front::{Entry, failed};
use super::host;
use super::link::Link;
use super::watch::Peer;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, HOST, LOCATION};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, Response};
use http_body_util::{Either, Full};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

/// A response that is on its way.
pub type Reply = Pin<Box<dyn Future<Output = Response<Bytes>> + Send>>;

/// Sends a request to the HTTP API in the name of a page's viewer. It needs only method, path and body. An `Authorization` header in
/// it replaces the viewer's.
pub type Api = Arc<dyn Fn(Request<Bytes>) -> Reply + Send + Sync>;

/// The headers that say who asks and from where, beside those of a proxy.
const OF_VIEWER: [&str; 5] =
    ["authorization", "cookie", "origin", "sec-fetch-site", "x-forwarded-proto"];

/// See [`Listener::with_pages`](super::Listener::with_pages).
#[derive(Clone)]
pub(super) struct Pages(pub(super) Arc<dyn Fn(Request<Bytes>, Api) -> Reply + Send + Sync>);

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pages")
    }
}

pub(super) fn is_page(path: &str) -> bool {
    path.strip_prefix("/ui").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a browser asks. Some health checks accept HTML too, but do not put it first, or are not `Mozilla`.
pub(super) fn are_wanted(parts: &Parts) -> bool {
    let begins = |name: &str, with: &[u8]| {
        parts.headers.get(name).is_some_and(|value| value.as_bytes().starts_with(with))
    };
    parts.method == Method::GET
        && begins(ACCEPT.as_str(), b"text/html")
        && begins("user-agent", b"Mozilla/")
}

pub(super) fn redirect(parts: &Parts) -> Answer {
    // A relative address stays below a proxy's path.
    let to = if parts.headers.contains_key("x-forwarded-prefix") { "ui/" } else { "/ui/" };
    Answer::text(303, "The dashboard is at /ui/.\n").with(LOCATION, to)
}

/// Marks the requests that a page makes.
#[derive(Clone, Copy, Debug)]
pub(super) struct FromPage;

/// One request for a page.
struct Viewer {
    entry: Arc<Entry>,
    peer: Arc<Peer>,
    link: Arc<Link>,
    headers: HeaderMap,
    may_change: bool,
    id: String,
}

impl Viewer {
    async fn call(self: Arc<Self>, request: Request<Bytes>) -> Response<Bytes> {
        let (mut parts, body) = request.into_parts();
        for name in self.headers.keys() {
            if !parts.headers.contains_key(name) {
                for value in self.headers.get_all(name) {
                    parts.headers.append(name, value.clone());
                }
            }
        }
        parts.extensions.insert(FromPage);
        let mut body = Sent::new(Either::Right(Full::new(body)));
        let answer = if self.may_change || parts.method.is_safe() {
            self.entry.work(&self.peer, &self.link, &parts, &mut body, &self.id).await
        } else {
            // Any site can make a browser follow a link.
            Err(Problem::new(Code::ForeignOrigin, "only a form may change something"))
        };
        let answer = answer.unwrap_or_else(|problem| failed(&problem, &self.id));
        let mut response = Response::new(answer.body);
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        response
    }
}

/// Boxed, because a page's calls come through the function that calls this one.
pub(super) fn respond<'a>(
    entry: &'a Arc<Entry>,
    peer: &Arc<Peer>,
    link: &Arc<Link>,
    parts: &'a Parts,
    body: &'a mut RequestBody,
    id: &str,
) -> BoxFuture<'a, Result<Answer, Problem>> {
    let (peer, link, id) = (Arc::clone(peer), Arc::clone(link), id.to_owned());
    Box::pin(async move {
        let (front, mut headers) = (entry.started().await?, HeaderMap::new());
        for name in OF_VIEWER.into_iter().chain(super::gate::OF_PROXY).map(HeaderName::from_static)
        {
            for value in parts.headers.get_all(&name) {
                headers.append(&name, value.clone());
            }
        }
        // HTTP/2 has it in the URI.
        let host = host::asked(parts)?.and_then(|host| host.as_str().parse().ok());
        headers.extend(host.map(|host| (HOST, host)));
        let (body, _hold) = body::read(
            body,
            Takes::Json,
            (&front.forms, &None, &std::convert::identity),
            &entry.common.timers,
        )
        .await?;
        let may_change = !parts.method.is_safe();
        let viewer =
            Arc::new(Viewer { entry: Arc::clone(entry), peer, link, headers, may_change, id });
        let api: Api = Arc::new(move |request| Box::pin(Arc::clone(&viewer).call(request)));
        let Some(Pages(pages)) = &entry.common.pages else {
            return Err(Problem::new(Code::NotFound, "this server has no pages"));
        };
        let (head, body) = pages(Request::from_parts(parts.clone(), body), api).await.into_parts();
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            ..Answer::typed("text/html", body)
        })
    })
}
