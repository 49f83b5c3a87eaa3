//! What answers each route. Thin: the broker decides.

mod access;
mod cluster;
mod dead;
mod events;
mod fields;
mod gathered;
mod messages;
mod node;
mod outcome;
mod publish;
mod queue;
mod rates;
mod stream;
mod survey;
mod throttle;

use super::answer::Answer;
use super::backend::Backend;
use super::body::{self, RequestBody, Takes};
use super::common::Common;
use super::error::{Code, Problem};
use super::front::Front;
use super::link::Link;
use super::pages::FromPage;
use super::relay::{Caller, Relay};
use super::route::{Endpoint, Route};
use super::scope::{self, Scope};
use super::watch::Peer;
use super::wire::request;
use crate::access::Pass;
use crate::api::{FaultKind, Seq};
use crate::door::Hold;
use crate::json;
use crate::name::QueueName;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, IF_MATCH, TRANSFER_ENCODING};
use http::request::Parts;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use std::sync::Arc;

pub(super) use publish::{check_taken, takes};

/// All routes, fields and errors for programs.
const OPENAPI: &[u8] = include_bytes!("../../../openapi.json");

/// A request on its way.
pub(super) struct Call<'a, B> {
    pub(super) front: &'a Arc<Front<B>>,
    pub(super) peer: &'a Arc<Peer>,
    pub(super) link: &'a Link,
    pub(super) pass: &'a Arc<Pass>,
    pub(super) parts: &'a Parts,
    pub(super) body: &'a mut RequestBody,
    pub(super) route: &'static Route,
    pub(super) queue: Option<QueueName>,
    pub(super) message: Option<Seq>,
    /// The id of the token that the path names.
    pub(super) token: Option<&'a str>,
    /// The segment of the path that names a throttle.
    pub(super) throttle: Option<&'a str>,
    /// As `X-Request-Id` has it.
    pub(super) id: &'a str,
}

/// The fields of a query that a route knows, each once.
///
/// # Errors
/// 400 for any other.
fn query(route: &Route, text: &str) -> Result<Vec<(&'static str, String)>, Problem> {
    let mut fields: Vec<(&'static str, String)> = Vec::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(known) = route.query.iter().find(|field| field.name == name) else {
            let known: Vec<&str> = route.query.iter().map(|field| field.name).collect();
            let hint = match known.is_empty() && !route.body.is_empty() {
                true => "this route takes its fields in the body".to_owned(),
                false => json::hint(name, &known),
            };
            return Err(Problem::invalid(format!(
                "there is no field {name:?} of the query; {hint}"
            )));
        };
        // The key of a bucket has a value for each part.
        if route.endpoint != Endpoint::Bucket && fields.iter().any(|(had, _)| *had == known.name) {
            return Err(Problem::invalid(format!("{name} comes more than once in the query")));
        }
        let value = value.replace('+', " ");
        let value = percent_decode_str(&value).decode_utf8();
        let value = value.map_err(|_| Problem::invalid(format!("{name} is not valid UTF-8")))?;
        fields.push((known.name, value.into_owned()));
    }
    Ok(fields)
}

impl<B: Backend> Call<'_, B> {
    fn scope(&self) -> Scope<'_, B> {
        self.front.scope(self.pass)
    }

    pub(super) fn is_from_page(&self) -> bool {
        self.parts.extensions.get::<FromPage>().is_some()
            || (self.link.is_guest && Caller::of(self.parts).is_some_and(|caller| caller.is_page))
    }

    /// The ways to other nodes. A request that was passed on goes no further.
    fn relay(&self) -> Option<&Arc<Relay>> {
        self.front.relay.as_ref().filter(|_| !self.link.is_guest)
    }

    fn queue(&self) -> Result<&QueueName, Problem> {
        self.queue.as_ref().ok_or_else(|| Problem::new(Code::NotFound, "the path names no queue"))
    }

    fn message(&self) -> Result<Seq, Problem> {
        self.message.ok_or_else(|| Problem::new(Code::NotFound, "the path names no message"))
    }

    fn query(&self) -> Result<Vec<(&'static str, String)>, Problem> {
        query(self.route, self.parts.uri.query().unwrap_or_default())
    }

    /// A header's value by its name in lower case, if it comes once and is text.
    fn header(&self, name: &str) -> Result<Option<&str>, Problem> {
        // A request has few headers: to compare their names is quicker than to check and hash this one.
        let named = self.parts.headers.iter().filter(|(of, _)| of.as_str() == name);
        let mut values = named.map(|(_, value)| value);
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(Problem::invalid(format!("{name} comes more than once")));
        }
        let text = std::str::from_utf8(value.as_bytes());
        text.map(Some).map_err(|_| Problem::invalid(format!("{name} is not valid UTF-8")))
    }

    /// Checks what can be checked before a body is read.
    pub(super) fn check_body(&self) -> Result<(), Problem> {
        // The framing goes by the last coding alone; another before it would be stored as part of the payload.
        if let Some(coding) = self.header(TRANSFER_ENCODING.as_str())?
            && !coding.eq_ignore_ascii_case("chunked")
        {
            let message = format!("Transfer-Encoding {coding:?} is not supported");
            return Err(Problem::new(Code::Encoding, message));
        }
        match self.header(CONTENT_ENCODING.as_str())? {
            Some(encoding) if !["", "identity"].contains(&&*encoding.to_ascii_lowercase()) => {
                let message = format!("Content-Encoding {encoding:?} is not supported");
                Err(Problem::new(Code::Encoding, message))
            }
            _ => Ok(()),
        }
    }

    /// The body, all of it. Its memory is given back at once: JSON is small.
    async fn bytes(&mut self) -> Result<Bytes, Problem> {
        self.check_body()?;
        Ok(self.read(Takes::Json).await?.0)
    }

    /// Every body is read here, so that a slow one cannot carry a request past the end of its token.
    pub(super) async fn read(&mut self, takes: Takes) -> Result<(Bytes, Hold), Problem> {
        let Front { budget, common, .. } = &**self.front;
        let read = body::read(self.body, takes, budget, &common.timers).await?;
        self.pass.is_valid().then_some(read).ok_or_else(Problem::pass_ended)
    }

    async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Problem> {
        request::read(&self.bytes().await?)
    }

    async fn json_or_default<T: DeserializeOwned + Default>(&mut self) -> Result<T, Problem> {
        request::read_or_default(&self.bytes().await?)
    }
}

/// The value of a field of the query.
fn field<'a>(fields: &'a [(&str, String)], name: &str) -> Option<&'a str> {
    fields.iter().find(|(had, _)| *had == name).map(|(_, value)| value.as_str())
}

/// The same of a whole number.
fn whole(fields: &[(&str, String)], name: &str) -> Result<Option<u64>, Problem> {
    field(fields, name).map(|text| Ok(number(name, text, 0, usize::MAX)? as u64)).transpose()
}

/// The most entries of one page of a list: `limit`, or 100.
fn limit(fields: &[(&str, String)]) -> Result<usize, Problem> {
    field(fields, "limit").map_or(Ok(100), |text| number("limit", text, 1, 1_000))
}

fn number(name: &str, text: &str, min: usize, max: usize) -> Result<usize, Problem> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| {
        let allowed = match max {
            usize::MAX => "expected a whole number".to_owned(),
            _ => format!("{min} to {max} are allowed"),
        };
        Problem::invalid(format!("{name} is {text:?}; {allowed}"))
    })
}

/// Answers load balancers. They have no token, and ask in ways of their own, such as `/readyz?verbose`.
pub(super) fn probe(route: &Route, common: &Common, has_started: bool) -> Result<Answer, Problem> {
    match route.endpoint {
        Endpoint::Health => Ok(node::health()),
        _ if !has_started => Err(Problem::starting()),
        Endpoint::Index => Ok(node::index()),
        _ if common.is_stopping() => Err(Problem::stopping()),
        _ => Ok(Answer::text(200, "ready\n")),
    }
}

/// Answers a request.
pub(super) async fn handle<B: Backend>(call: Call<'_, B>) -> Result<Answer, Problem> {
    let scope = call.front.scope(call.pass);
    answer(call).await.map_err(|problem| match problem.code {
        Code::Fault(FaultKind::NoQueue) => queue::with_near(&scope, problem),
        _ => scope::conceal(scope.grant, problem),
    })
}

async fn answer<B: Backend>(mut call: Call<'_, B>) -> Result<Answer, Problem> {
    let fields = call.query()?;
    fields::check_names(&call.parts.headers, call.route.endpoint)?;
    if call.route.body.is_empty() {
        Box::pin(fields::check_no_body(&mut call)).await?;
    }
    if call.parts.headers.contains_key(IF_MATCH) {
        Box::pin(fields::check_revision(&call)).await?;
    }
    // Boxed, or each request would carry the largest future of all routes, and copy it several times.
    match call.route.endpoint {
        Endpoint::Index | Endpoint::Health | Endpoint::Ready => {
            probe(call.route, &call.front.common, true)
        }
        Endpoint::Metrics => Ok(Box::pin(node::metrics(&call, &fields)).await),
        Endpoint::OpenApi => Ok(Answer::typed("application/json", Bytes::from_static(OPENAPI))),
        Endpoint::Queues if survey::is_asked_for(&fields) => {
            Box::pin(survey::list(&call, &fields)).await
        }
        Endpoint::Queues => Box::pin(queue::list(&call, &fields)).await,
        Endpoint::QueueHistory => Box::pin(survey::history(&call, &fields)).await,
        Endpoint::History => node::history(&call, &fields),
        Endpoint::Outcome => Box::pin(outcome::show(&call, &fields)).await,
        Endpoint::Finished => outcome::list(&call, &fields),
        Endpoint::Events => events::stream(&call, &fields),
        Endpoint::EventSocket => events::socket(&call, &fields),
        Endpoint::Declare => Box::pin(queue::declare(call)).await,
        Endpoint::Change => Box::pin(queue::change(call)).await,
        Endpoint::Show => Box::pin(queue::show(&call)).await,
        Endpoint::Delete => Box::pin(queue::delete(&call)).await,
        Endpoint::Publish | Endpoint::PublishToQueues => Box::pin(publish::publish(call)).await,
        Endpoint::Peek => Box::pin(rates::page(&call, messages::peek(&call, &fields))).await,
        Endpoint::Message => Box::pin(messages::show(&call)).await,
        Endpoint::Cancel => Box::pin(messages::cancel(&call)).await,
        Endpoint::Receive => Box::pin(messages::receive(call)).await,
        Endpoint::Ack => Box::pin(messages::ack(call)).await,
        Endpoint::AckInQueues => Box::pin(gathered::ack(call)).await,
        Endpoint::Stream => Box::pin(stream::open(call)).await,
        Endpoint::EndStream => Box::pin(stream::end(call)).await,
        Endpoint::Nack => Box::pin(messages::nack(call)).await,
        Endpoint::Reject => Box::pin(messages::reject(call)).await,
        Endpoint::Extend => Box::pin(messages::extend(call)).await,
        Endpoint::Dead => Box::pin(rates::page(&call, dead::list(&call, &fields))).await,
        Endpoint::PeekDead => Box::pin(rates::page(&call, dead::peek(&call, &fields))).await,
        Endpoint::Redrive => Box::pin(dead::redrive(call)).await,
        Endpoint::Purge => Box::pin(queue::purge(call)).await,
        Endpoint::Pause => Box::pin(queue::pause(&call, true)).await,
        Endpoint::Resume => Box::pin(queue::pause(&call, false)).await,
        Endpoint::Explain => Box::pin(queue::explain(&call)).await,
        Endpoint::Consumers => Box::pin(queue::consumers(&call)).await,
        Endpoint::DeclareThrottles => Box::pin(throttle::declare(call)).await,
        Endpoint::Throttles => throttle::list(&call),
        Endpoint::Throttle => Box::pin(throttle::show(&call, &fields)).await,
        Endpoint::Bucket => Box::pin(throttle::bucket(&call, &fields)).await,
        Endpoint::Hold => Box::pin(throttle::hold(call)).await,
        Endpoint::Node => Ok(node::show(call.front).await),
        Endpoint::Cluster => Box::pin(cluster::show(&call)).await,
        Endpoint::Drain | Endpoint::Activate | Endpoint::Leave | Endpoint::MoveCopy => {
            Box::pin(cluster::change(call)).await
        }
        Endpoint::Limits => Ok(super::limits::show(&call.front.backend)),
        Endpoint::SetLimits => Box::pin(node::set_limits(call, &fields)).await,
        Endpoint::Rates => rates::show(&call),
        Endpoint::SetRates => Box::pin(rates::change(call, &fields)).await,
        Endpoint::Budget => rates::budget(&call),
        Endpoint::Attention => Ok(node::attention(&call)),
        Endpoint::Audit => node::audit(&call, &fields),
        Endpoint::Settings => Ok(node::settings(call.front)),
        Endpoint::Tokens => Ok(access::list(&call)),
        Endpoint::CreateToken => Box::pin(access::create(call)).await,
        Endpoint::RevokeToken => Box::pin(access::revoke(&call)).await,
        Endpoint::Session => Ok(access::session(&call)),
        Endpoint::LogIn => access::log_in(&call),
        Endpoint::LogOut => Ok(access::log_out(&call)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::route::ROUTES;

    #[test]
    fn a_query_has_known_fields_and_each_once() {
        let route = ROUTES.iter().find(|route| route.endpoint == Endpoint::Queues).unwrap();
        let read = |text| query(route, text).map_err(|problem| problem.code.status());
        assert_eq!(read(""), Ok(vec![]));
        let both = vec![("after", "a b&c+".to_owned()), ("limit", "5".to_owned())];
        assert_eq!(read("after=a+b%26c%2B&limit=5"), Ok(both));
        for text in ["x=1", "limit=1&limit=2", "Limit=1", "after=%ff", "token=secret"] {
            assert_eq!(read(text), Err(400), "{text}");
        }
        assert_eq!(number("limit", "7", 1, 7).map_err(drop), Ok(7));
        for text in ["0", "8", "-1", "", "7x"] {
            assert!(number("limit", text, 1, 7).is_err(), "{text}");
        }
    }
}
