//! What answers each route. Each parses, calls the service, and encodes.

mod access;
mod amqp;
mod backup;
mod binary;
mod cluster;
mod dead;
mod events;
mod fields;
mod gathered;
mod jobs;
mod messages;
mod node;
mod outcome;
mod publish;
mod queue;
mod rates;
mod schedules;
mod search;
mod stream;
mod survey;
mod throttle;
pub(super) mod webhook;

use super::answer::Answer;
use super::body::{self, RequestBody, Takes};
use super::common::Common;
use super::error::{Code, Problem};
use super::front::Front;
use super::link::Link;
use super::route::{Endpoint, Route};
use super::watch::Peer;
use super::wire::request;
use crate::api::{Fault, Seq};
use crate::json;
use crate::name::QueueName;
use crate::service::{Caller, Error, Hold, Operation};
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_ENCODING, IF_MATCH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Version};
use percent_encoding::percent_decode_str;
use plimsoll_broker_core::share::{Charge, Use};
use serde::de::DeserializeOwned;
use std::sync::Arc;

pub(super) use gathered::Asker;
pub(super) use publish::{check_taken, takes};

/// All routes, fields and errors for programs.
const OPENAPI: &[u8] = include_bytes!("../../../openapi.json");

type Given = Result<Answer, Problem>;

/// A request on its way.
pub(super) struct Call<'a> {
    pub(super) front: &'a Arc<Front>,
    pub(super) peer: &'a Arc<Peer>,
    pub(super) link: &'a Link,
    pub(super) caller: &'a Caller,
    pub(super) parts: &'a Parts,
    pub(super) body: &'a mut RequestBody,
    pub(super) route: &'static Route,
    pub(super) queue: Option<QueueName>,
    pub(super) message: Option<Seq>,
    /// The id of the token that the path names.
    pub(super) token: Option<&'a str>,
    pub(super) throttle: Option<QueueName>,
    /// The name of a schedule, still percent-encoded.
    pub(super) schedule: Option<&'a str>,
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

impl Call<'_> {
    pub(super) const fn asker(&self) -> Asker<'_> {
        Asker { front: self.front, caller: self.caller, parts: self.parts, id: self.id }
    }

    /// Charges a consumer that waits beside its connection's request. The refusal closes a connection of HTTP/1, which leaves that
    /// memory to probes and operators.
    fn admit_consumer(&self) -> Result<Charge, Problem> {
        const CONSUMER: u64 = 14 << 10;
        let account = self.front.service.memory_account();
        if account.admits_connection(false) {
            return Ok(account.charge(Use::Connections, CONSUMER));
        }
        let why = "the broker has no memory for another consumer; try again later";
        let problem = Problem::from(Fault::Unavailable(why.into()));
        let close = HeaderMap::from_iter([(CONNECTION, HeaderValue::from_static("close"))]);
        let headers = (self.parts.version < Version::HTTP_2).then(|| Box::new(close));
        // A line in the log for each would flood it.
        Err(Problem { headers, orderly: true, ..problem })
    }

    fn throttle(&self) -> Result<&QueueName, Problem> {
        let missing = || Problem::new(Code::NotFound, "the path names no throttle");
        self.throttle.as_ref().ok_or_else(missing)
    }

    fn queue(&self) -> Result<&QueueName, Problem> {
        self.queue.as_ref().ok_or_else(|| Problem::new(Code::NotFound, "the path names no queue"))
    }

    fn message(&self) -> Result<Seq, Problem> {
        self.message.ok_or_else(|| Problem::new(Code::NotFound, "the path names no message"))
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
        let (Front { service, common, .. }, caller) = (&**self.front, self.caller);
        let conceal = |error| caller.conceal(error);
        let read = body::read(
            self.body,
            takes,
            (service.budget(), caller.sharer(), &conceal),
            &common.timers,
        )
        .await?;
        Ok(caller.check_login().map(|()| read)?)
    }

    /// An answer with messages takes memory until its client has read it.
    async fn held(&self, answer: Answer) -> Given {
        Ok(Answer { hold: self.caller.hold_response(answer.body.len()).await?, ..answer })
    }

    /// The same for one that is yet to be encoded, and has so many bytes of large payloads.
    async fn encoded(
        &self,
        large: usize,
        encode: impl FnOnce() -> Answer + Send + 'static,
    ) -> Given {
        if large == 0 {
            return self.held(encode()).await;
        }
        let party = self.caller.party(self.queue.as_ref());
        let (answer, hold) =
            Box::pin(super::large::encode((self.front, &party), large, encode)).await?;
        Ok(Answer { hold, ..answer })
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

fn flag(fields: &[(&str, String)], name: &str) -> Result<bool, Problem> {
    let wrong = |_| Problem::invalid(format!("{name}: expected true or false"));
    field(fields, name).map_or(Ok(false), |text| text.parse().map_err(wrong))
}

/// The value of a field that is a whole number.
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
        Endpoint::Health => Ok(Answer::text(200, "ok\n")),
        _ if !has_started => Err(Error::starting().into()),
        Endpoint::Index => Ok(Answer::text(200, node::INDEX)),
        _ if common.is_stopping() => Err(Error::stopping().into()),
        _ => Ok(Answer::text(200, "ready\n")),
    }
}

/// What a route does. There is no default, so that a new route does not compile without its line.
pub(super) const fn operation(endpoint: Endpoint) -> Operation {
    use {Endpoint as E, Operation as O};
    match endpoint {
        E::Index | E::Health | E::Ready | E::OpenApi => O::Identify,
        E::Session | E::LogIn | E::LogOut | E::Budget | E::Connection => O::Identify,
        E::Queues | E::Show | E::Explain | E::QueueHistory => O::ShowQueues,
        E::Finished | E::Events | E::EventSocket | E::Metrics => O::Monitor,
        E::Jobs | E::JobHistory | E::Workers => O::Monitor,
        E::Consumers | E::Attention | E::Audit => O::Monitor,
        E::Node | E::Limits | E::History | E::Rates | E::Tenants | E::Cluster => O::ShowNode,
        E::Dead | E::DeadGroups | E::Search => O::ListDead,
        E::Throttles | E::Throttle | E::Bucket => O::ShowThrottles,
        E::Hold => O::HoldBucket,
        E::Publish | E::PublishToQueues | E::Webhook => O::Publish,
        E::Outcome => O::Outcome,
        E::Peek | E::PeekDead | E::Message | E::Receive | E::Stream | E::EndStream => O::Consume,
        E::Ack | E::AckInQueues | E::Nack | E::Reject | E::Extend => O::Consume,
        E::DeclareThrottles | E::Trace => O::Consume,
        E::Declare => O::Declare,
        E::Change | E::Delete | E::Purge | E::Reconcile | E::Redrive => O::ManageQueue,
        E::Pause | E::Resume => O::ManageQueue,
        E::Cancel | E::RunNow => O::Manage,
        E::Schedules | E::QueueSchedules | E::Schedule => O::ShowQueues,
        E::SetSchedule | E::DeleteSchedule | E::RunSchedule => O::Manage,
        E::AmqpConnections => O::ShowNode,
        E::Routing => O::ShowThrottles,
        E::AddRouting | E::RemoveRouting => O::Administer,
        E::PauseSchedule | E::ResumeSchedule => O::Manage,
        E::Drain | E::Activate | E::Leave | E::MoveCopy | E::Settings => O::Administer,
        E::SetLimits | E::SetRates | E::Tokens | E::CreateToken | E::RevokeToken => O::Administer,
        E::Backup | E::CheckRestore | E::Restore | E::FinishRestore | E::AbortRestore => {
            O::Administer
        }
    }
}

/// Answers a request.
pub(super) async fn handle(mut call: Call<'_>) -> Given {
    let fields = query(call.route, call.parts.uri.query().unwrap_or_default())?;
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
        Endpoint::Metrics => Box::pin(node::metrics(&call, &fields)).await,
        Endpoint::OpenApi => Ok(Answer::typed("application/json", Bytes::from_static(OPENAPI))),
        Endpoint::Queues if survey::is_asked_for(&fields) => {
            Box::pin(survey::list(&call, &fields)).await
        }
        Endpoint::Queues => Box::pin(queue::list(&call, &fields)).await,
        Endpoint::QueueHistory => Box::pin(survey::history(&call, &fields)).await,
        Endpoint::History => node::history(&call, &fields),
        Endpoint::Outcome => Box::pin(outcome::show(&call, &fields)).await,
        Endpoint::Finished => Box::pin(outcome::list(&call, &fields)).await,
        Endpoint::Jobs => Box::pin(jobs::list(&call, &fields)).await,
        Endpoint::JobHistory => Box::pin(jobs::history(&call, &fields)).await,
        Endpoint::Workers => Box::pin(jobs::workers(&call, &fields)).await,
        Endpoint::Events => Box::pin(events::stream(&call, &fields)).await,
        Endpoint::EventSocket => Box::pin(events::socket(&call, &fields)).await,
        Endpoint::Declare => Box::pin(queue::declare(call)).await,
        Endpoint::Change => Box::pin(queue::change(call)).await,
        Endpoint::Show => Box::pin(queue::show(&call)).await,
        Endpoint::Delete => Box::pin(queue::delete(&call, &fields)).await,
        Endpoint::Publish | Endpoint::PublishToQueues => Box::pin(publish::publish(call)).await,
        Endpoint::Webhook => Err(Problem::new(Code::Internal, "a webhook has no login")),
        Endpoint::Peek => Box::pin(messages::peek(&call, &fields)).await,
        Endpoint::Message => Box::pin(messages::show(&call)).await,
        Endpoint::Cancel => Box::pin(messages::cancel(&call, &fields)).await,
        Endpoint::Receive => Box::pin(messages::receive(call)).await,
        Endpoint::Ack => Box::pin(messages::ack(call)).await,
        Endpoint::AckInQueues => Box::pin(gathered::ack(call)).await,
        Endpoint::Connection => binary::open(&call),
        Endpoint::Stream => Box::pin(stream::open(call)).await,
        Endpoint::EndStream => Box::pin(stream::end(call)).await,
        Endpoint::Nack => Box::pin(messages::nack(call)).await,
        Endpoint::Reject => Box::pin(messages::reject(call)).await,
        Endpoint::Extend => Box::pin(messages::extend(call)).await,
        Endpoint::Dead => Box::pin(dead::list(&call, &fields)).await,
        Endpoint::PeekDead => Box::pin(dead::peek(&call, &fields)).await,
        Endpoint::DeadGroups => Box::pin(search::dead_groups(&call)).await,
        Endpoint::Search => Box::pin(search::search(&call, &fields)).await,
        Endpoint::RunNow => Box::pin(search::run_now(&call)).await,
        Endpoint::Trace => Box::pin(search::trace(&call)).await,
        Endpoint::Redrive => Box::pin(dead::redrive(call)).await,
        Endpoint::Purge => Box::pin(queue::purge(call)).await,
        Endpoint::Reconcile => Box::pin(queue::reconcile(call)).await,
        Endpoint::Pause => Box::pin(queue::pause(&call, true)).await,
        Endpoint::Resume => Box::pin(queue::pause(&call, false)).await,
        Endpoint::Explain => Box::pin(queue::explain(&call)).await,
        Endpoint::Consumers => Box::pin(queue::consumers(&call)).await,
        Endpoint::DeclareThrottles => Box::pin(throttle::declare(call)).await,
        Endpoint::Throttles => Box::pin(throttle::list(&call)).await,
        Endpoint::Throttle => Box::pin(throttle::show(&call, &fields)).await,
        Endpoint::Bucket => Box::pin(throttle::bucket(&call, &fields)).await,
        Endpoint::Hold => Box::pin(throttle::hold(call)).await,
        Endpoint::Schedules | Endpoint::QueueSchedules => {
            Box::pin(schedules::list(&call, &fields)).await
        }
        Endpoint::Schedule
        | Endpoint::SetSchedule
        | Endpoint::DeleteSchedule
        | Endpoint::PauseSchedule
        | Endpoint::ResumeSchedule
        | Endpoint::RunSchedule => Box::pin(schedules::one(call, &fields)).await,
        Endpoint::AmqpConnections
        | Endpoint::Routing
        | Endpoint::AddRouting
        | Endpoint::RemoveRouting => Box::pin(amqp::handle(call, &fields)).await,
        Endpoint::Node => Box::pin(node::show(&call)).await,
        Endpoint::Cluster => Box::pin(cluster::show(&call)).await,
        Endpoint::Drain | Endpoint::Activate | Endpoint::Leave | Endpoint::MoveCopy => {
            Box::pin(cluster::change(call)).await
        }
        Endpoint::Backup => Box::pin(backup::save(&call, &fields)).await,
        Endpoint::CheckRestore | Endpoint::Restore | Endpoint::FinishRestore => {
            Box::pin(backup::restore(call, &fields)).await
        }
        Endpoint::AbortRestore => Box::pin(backup::abort(&call, &fields)).await,
        Endpoint::Limits => node::limits(&call),
        Endpoint::SetLimits => Box::pin(node::set_limits(call, &fields)).await,
        Endpoint::Rates => Box::pin(rates::show(&call)).await,
        Endpoint::SetRates => Box::pin(rates::change(call, &fields)).await,
        Endpoint::Tenants => Box::pin(rates::tenants(&call, &fields)).await,
        Endpoint::Budget => Box::pin(rates::budget(&call)).await,
        Endpoint::Attention => Box::pin(node::attention(&call)).await,
        Endpoint::Audit => node::audit(&call, &fields),
        Endpoint::Settings => node::settings(&call),
        Endpoint::Tokens => Box::pin(access::list(&call)).await,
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
