//! One request: the checks that come before anything else, the route, the answer.

use super::answer::{Answer, AnswerBody, Part};
use super::body::{self, RequestBody, Sent};
use super::common::Common;
use super::error::{Code, Problem};
use super::handlers::{self, Call};
use super::link::Link;
use super::options::Timers;
use super::route::{self, Found, Role};
use super::watch::{Peer, Running};
use super::{host, management, pages, path};
use crate::api::FaultKind;
use crate::service::{Budget, Error, Operation, Refusal, Service};
use bytes::Bytes;
use futures_util::FutureExt;
use http::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use http::{HeaderName, HeaderValue, Method, Request, Response, Version, request::Parts};
use http_body_util::Either;
use hyper::body::Incoming;
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::share::Step;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The node of a cluster that answers.
const NODE: HeaderName = HeaderName::from_static("plimsoll-node");
/// The node that the request was forwarded to.
const OWNER: HeaderName = HeaderName::from_static("plimsoll-owner");
/// The path as the client has sent it. Not `Plimsoll-…`: earlier versions refuse such a header if they do not know it.
const INTENDED_PATH: HeaderName = HeaderName::from_static("intended-path");
const NO_SNIFF: HeaderName = HeaderName::from_static("x-content-type-options");
/// Its value begins with spaces, which no HTTP proxy passes on. So a client can tell whether there is one.
const DIRECT: HeaderName = HeaderName::from_static("plimsoll-direct");
/// See `proxy_buffering` in the manual of nginx.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// A page of this server loads nothing from elsewhere, runs no inline script, and is shown in no frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// How long a request waits for the broker to start: less than forwarders and clients wait for an answer.
const START: Duration = Duration::from_secs(10);

/// The service, and what requests to it share.
#[derive(Debug)]
pub(super) struct Front {
    pub(super) service: Arc<Service>,
    /// For the forms of pages. These are read before anybody is authenticated, and must not take the memory of acks.
    pub(super) forms: Budget,
    /// The same for webhooks, whose signatures can be checked only when they are read.
    pub(super) webhooks: Budget,
    pub(super) common: Arc<Common>,
    /// This node's number, if it is in a cluster.
    node: Option<HeaderValue>,
}

/// Where every request arrives, before there is a broker too.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) common: Arc<Common>,
    /// Nothing while the broker starts.
    front: OnceLock<Arc<Front>>,
    /// Wakes those who wait for it.
    opened: Notify,
}

impl Entry {
    pub(super) fn new(common: Common) -> Self {
        Self { common: Arc::new(common), front: OnceLock::new(), opened: Notify::new() }
    }

    /// While memory for connections is short, idle ones end early. Otherwise leaked ones would lock out workers and probes. While it
    /// is critical, so do those that do not read.
    pub(super) fn by_memory(&self, timers: &Timers) -> Timers {
        let Some(account) = self.service().map(|service| service.memory_account()) else {
            return *timers;
        };
        let limit = |usual: Duration, is_short| {
            if is_short { usual.min(Duration::from_secs(1)) } else { usual }
        };
        Timers {
            idle: limit(timers.idle, account.has_too_many_connections()),
            answer_idle: limit(timers.answer_idle, account.is_critical()),
            ..*timers
        }
    }

    /// The broker has started: requests go to it from now on.
    pub(super) fn open(&self, broker: Broker) {
        let service = Service::new(broker, self.common.service.clone());
        let front = Front {
            node: service.node_number().map(Into::into),
            webhooks: Budget::charged_to(service.memory_account(), Some(service.budget().max()), 0),
            forms: Budget::charged_to(service.memory_account(), Some(8 << 20), 0),
            service,
            common: Arc::clone(&self.common),
        };
        // Whoever could do it twice gives itself away with the first time.
        let _ = self.front.set(Arc::new(front));
        self.opened.notify_waiters();
    }

    pub(super) fn service(&self) -> Option<&Arc<Service>> {
        self.front.get().map(|front| &front.service)
    }

    /// Not while the broker starts: nobody can show a token yet.
    pub(super) fn needs_tokens(&self) -> bool {
        self.front.get().is_some_and(|front| front.service.needs_tokens())
    }

    /// The broker. While it starts it is waited for, so that whoever sees the process healthy can use it.
    pub(super) async fn started(&self) -> Result<&Arc<Front>, Problem> {
        let front = self.opened().await?;
        tokio::select! {
            biased;
            started = front.service.check_started() => started?,
            () = self.common.stopped() => return Err(Error::stopping().into()),
        }
        Ok(front)
    }

    async fn opened(&self) -> Result<&Arc<Front>, Problem> {
        // Before the look: what comes after it is not missed.
        let opened = self.opened.notified();
        if let Some(front) = self.front.get() {
            return Ok(front);
        }
        tokio::select! {
            biased;
            () = self.common.stopped() => return Err(Error::stopping().into()),
            _ = timeout(START, opened) => {}
        }
        self.front.get().ok_or_else(|| Error::starting().into())
    }

    /// The same without a time limit. None if the server stops first.
    pub(super) async fn serving(&self) -> Option<&Arc<Front>> {
        let opened = self.opened.notified();
        if self.front.get().is_none() {
            tokio::select! { biased; () = opened => {}, () = self.common.stopped() => {} }
        }
        self.front.get()
    }

    /// Answers a request. Dropping the future ends what only its client wanted.
    pub(super) async fn respond(
        self: Arc<Self>,
        peer: Arc<Peer>,
        link: Arc<Link>,
        request: Request<Incoming>,
    ) -> Response<AnswerBody> {
        let multiplexed = request.version() >= Version::HTTP_2;
        let running = peer.request(multiplexed);
        let id = self.common.request_id();
        let (parts, body) = request.into_parts();
        let mut body = Sent::new(Either::Left(body));
        let result = {
            let work = pin!(
                AssertUnwindSafe(self.work(&peer, &link, &parts, &mut body, &id)).catch_unwind()
            );
            match self.service() {
                Some(service) => service.memory_account().in_turns(Step::Serve, work).await,
                None => work.await,
            }
        };
        let result = result.unwrap_or_else(|_| {
            // Its message was told by the hook.
            let message = "internal error; the request may have taken effect";
            Err(Problem::new(Code::Internal, message))
        });
        let result = match (result, self.service()) {
            (Ok(answer), Some(service)) if parts.method.is_safe() => service
                .charge_response(answer.body)
                .map(|body| Answer { body, ..answer })
                .map_err(Problem::from),
            (result, _) => result,
        };
        let slow = matches!(&result, Err(problem) if problem.code == Code::BodyTooSlow);
        let orderly = matches!(&result, Err(problem) if problem.orderly);
        let mut answer = result.unwrap_or_else(|problem| failed(&problem, &id));
        if answer.status.is_server_error() && !orderly {
            tracing::warn!(
                request = id,
                status = answer.status.as_u16(),
                path = parts.uri.path(),
                "a request failed"
            );
        }
        let kept =
            !slow && body::drain(&mut body, &parts.headers, multiplexed, &self.common.timers).await;
        if !kept && !multiplexed {
            answer = answer.with(CONNECTION, "close");
            peer.linger();
        } else if self.common.is_draining.load(Relaxed) && !multiplexed {
            // A request on a kept connection could cross its close, and a proxy does not repeat a POST.
            answer.headers.entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
        // HTTP/2 forbids spaces before a value.
        if !multiplexed && parts.uri.path() == "/healthz" {
            answer = answer.with(DIRECT, "  yes");
        }
        // Only these can be pages. Publishes and acks do without the bytes.
        if parts.method.is_safe() || pages::is_page(parts.uri.path()) {
            answer.headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        }
        if let Some(node) = self.front.get().and_then(|front| front.node.clone()) {
            answer.headers.insert(NODE, node);
        }
        finished(answer, &id, parts.method == Method::HEAD, &peer, running)
    }

    pub(super) async fn work(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        link: &Arc<Link>,
        parts: &Parts,
        body: &mut RequestBody,
        id: &str,
    ) -> Result<Answer, Problem> {
        let path = parts.uri.path();
        if let Some(intended) = parts.headers.get(INTENDED_PATH) {
            path::check_intended(path, intended.as_bytes())?;
        }
        let found = route::find(&parts.method, path);
        let asked = host::asked(parts)?;
        // Health checks come by any name, and by none.
        if !matches!(&found, Found::Route(route, _) if route.endpoint.is_probed())
            && !asked.as_ref().is_some_and(|asked| link.answers_to(asked.host()))
        {
            self.common.hosts.check(asked.as_ref()).inspect_err(|problem| {
                handlers::webhook::note_wrong_host(
                    self.front.get().map(Arc::as_ref),
                    &found,
                    problem,
                );
            })?;
        }
        let (route, named) = match found {
            Found::Route(route, named) => (route, named),
            Found::OtherMethods(allow) => {
                let upper = parts.method.as_str().to_ascii_uppercase();
                let known = upper != parts.method.as_str() && allow.split(", ").any(|m| m == upper);
                let hint = if known { "; write it in capital letters" } else { "" };
                let message = format!("this path takes {allow}{hint}");
                let mut problem = Problem::new(Code::MethodNotAllowed, message);
                let allow = HeaderValue::from_str(&allow).map(|allow| (ALLOW, allow));
                problem.headers.get_or_insert_default().extend(allow);
                return Err(problem);
            }
            Found::Nothing if self.common.pages.is_some() && pages::is_page(path) => {
                host::check_origin(&parts.method, &parts.headers, asked.as_ref())?;
                return pages::respond(self, peer, link, parts, body, id).await;
            }
            Found::Nothing => {
                if let Some(route) = management::find(&parts.method, path) {
                    host::check_origin(&parts.method, &parts.headers, asked.as_ref())?;
                    let front = self.started().await?;
                    return Box::pin(management::answer(front, link, parts, route, id)).await;
                }
                let message = format!("there is nothing at this path; {}", path::hint(path));
                return Err(Problem::new(Code::NotFound, message));
            }
        };
        let role = route.endpoint.role;
        // A browser lets any page read a WebSocket (RFC 6455, 10.2), so it needs the check of a change.
        let method = if role == Role::Socket { &Method::POST } else { &parts.method };
        host::check_origin(method, &parts.headers, asked.as_ref())?;
        let queue = named.queue.map(path::queue_name).transpose()?;
        let message = named.id.map(path::message).transpose()?;
        // Health checks tell how it is now.
        if route.endpoint.is_probed() {
            if role == Role::Index && self.common.pages.is_some() && pages::are_wanted(parts) {
                return Ok(pages::redirect(parts));
            }
            if let Some(front) = self.front.get().filter(|_| role == Role::Ready) {
                front.service.check_readiness_probe()?;
            }
            return handlers::probe(route, &self.common, self.front.get().is_some());
        }
        let front = match self.front.get() {
            Some(front) if front.can_answer(role, parts) => front,
            // A proxy without health checks can then try the next node at once.
            _ if self.common.has_other_nodes && parts.headers.contains_key("x-forwarded-for") => {
                return Err(Error::starting().into());
            }
            _ => Box::pin(self.started()).await?,
        };
        if let Some(queue) = queue.as_ref().filter(|_| role == Role::Webhook) {
            return Box::pin(handlers::webhook::take((front, peer, link), queue, parts, body))
                .await;
        }
        let caller = &front.login_at(link, parts, asked.as_ref()).await?;
        let operation = route.endpoint.operation;
        link.seat.leave_as(caller, operation == Operation::Publish)?;
        // Before a body is read.
        caller.check(operation, queue.as_ref())?;
        let throttle = named.throttle.map(|name| path::name("throttle", name)).transpose()?;
        let token = named.token;
        let fields = &handlers::query(route, parts.uri.query().unwrap_or_default())?;
        let call = Call {
            front,
            peer,
            link,
            caller,
            parts,
            body,
            route,
            fields,
            queue,
            message,
            token,
            throttle,
            schedule: named.schedule,
            id,
        };
        if front.node.is_none() {
            return handlers::handle(call).await;
        }
        Box::pin(in_cluster(call)).await
    }
}

async fn in_cluster(call: Call<'_>) -> Result<Answer, Problem> {
    let caller = call.caller;
    let mut given = handlers::handle(call).await;
    if let Some(node) = caller.forwarded_to() {
        match &mut given {
            Ok(answer) => answer.headers.insert(OWNER, node.into()),
            Err(problem) => problem.headers.get_or_insert_default().insert(OWNER, node.into()),
        };
    }
    given
}

/// The answer to what was not done.
pub(super) fn failed(problem: &Problem, id: &str) -> Answer {
    let answer = Answer::json(problem.code.status(), &problem.body(id));
    with_hints(answer, problem)
}

/// Headers that say what a problem's body says.
pub(super) fn with_hints(mut answer: Answer, problem: &Problem) -> Answer {
    answer.headers.extend(problem.headers.as_deref().cloned().unwrap_or_default());
    if problem.code == Code::Unauthorized {
        answer = answer.with(WWW_AUTHENTICATE, "Bearer realm=\"plimsoll\"");
    }
    let not_served = Code::Fault(FaultKind::NotServed);
    let unavailable = (problem.code.status() == 503 && problem.code != not_served).then_some(1);
    match problem.refusal.map(Refusal::seconds).or(problem.retry_after).or(unavailable) {
        Some(seconds) => answer.with(RETRY_AFTER, &seconds.to_string()),
        None => answer,
    }
}

/// What every answer has.
pub(super) fn finished(
    answer: Answer,
    id: &str,
    head: bool,
    peer: &Arc<Peer>,
    running: Running,
) -> Response<AnswerBody> {
    let mut answer = answer.with(REQUEST_ID, id);
    match answer.rest {
        None if answer.status.is_informational() => None,
        None => answer.headers.insert(CONTENT_LENGTH, answer.body.len().into()),
        Some(_) => answer.headers.insert(BUFFERING, HeaderValue::from_static("no")),
    };
    answer.headers.insert(NO_SNIFF, HeaderValue::from_static("nosniff"));
    answer.headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    let body = if head { Bytes::new() } else { answer.body };
    let first = Part::new(body, answer.hand_off, answer.hold, peer);
    let mut response = Response::new(AnswerBody::new(first, answer.rest, running));
    *response.status_mut() = answer.status;
    *response.headers_mut() = answer.headers;
    response
}
