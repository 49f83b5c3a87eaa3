//! What answers each route. Each parses, calls the service, and encodes.

pub(super) mod access;
pub(super) mod amqp;
pub(super) mod backup;
pub(super) mod binary;
pub(super) mod cluster;
pub(super) mod dead;
pub(super) mod events;
mod fields;
pub(super) mod gathered;
pub(super) mod jobs;
pub(super) mod messages;
pub(super) mod node;
pub(super) mod outcome;
pub(super) mod publish;
pub(super) mod queue;
pub(super) mod rates;
pub(super) mod schedules;
pub(super) mod search;
pub(super) mod stream;
pub(super) mod survey;
pub(super) mod throttle;
pub(super) mod topics;
pub(super) mod webhook;

use super::answer::Answer;
use super::body::{self, RequestBody, Takes};
use super::common::Common;
use super::error::{Code, Problem};
use super::front::Front;
use super::link::Link;
use super::route::{Role, Route};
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

use gathered::Asker;

pub(super) type Given = Result<Answer, Problem>;

/// A request on its way.
pub(super) struct Call<'a> {
    pub(super) front: &'a Arc<Front>,
    pub(super) peer: &'a Arc<Peer>,
    pub(super) link: &'a Link,
    pub(super) caller: &'a Caller,
    pub(super) parts: &'a Parts,
    pub(super) body: &'a mut RequestBody,
    pub(super) route: &'static Route,
    /// Those of the query.
    pub(super) fields: &'a [(&'static str, String)],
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
pub(super) fn query(route: &Route, text: &str) -> Result<Vec<(&'static str, String)>, Problem> {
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
        if route.endpoint.role != Role::Bucket && fields.iter().any(|(had, _)| *had == known.name) {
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
    const fn asker(&self) -> Asker<'_> {
        Asker { front: self.front, caller: self.caller, id: self.id }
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
        let (bytes, _hold) = self.read(Takes::Json).await?;
        // What workers send is parsed without a tree.
        if self.route.endpoint.operation != Operation::Consume {
            self.front.service.check_json(&bytes)?;
        }
        Ok(bytes)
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
    field(fields, name).map_or(Ok(false), |text| {
        text.parse()
            .map_err(|_| Problem::invalid(format!("{name} is {text:?}; expected true or false")))
    })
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
    match route.endpoint.role {
        Role::Health => Ok(Answer::text(200, "ok\n")),
        _ if !has_started => Err(Error::starting().into()),
        Role::Index => Ok(Answer::text(200, node::INDEX)),
        _ if common.is_stopping() => Err(Error::stopping().into()),
        _ => Ok(Answer::text(200, "ready\n")),
    }
}

/// Answers a request.
pub(super) async fn handle(mut call: Call<'_>) -> Given {
    fields::check_names(&call.parts.headers, call.route.endpoint.role)?;
    if call.route.body.is_empty() {
        Box::pin(fields::check_no_body(&mut call)).await?;
    }
    if call.parts.headers.contains_key(IF_MATCH) {
        Box::pin(fields::check_revision(&call)).await?;
    }
    (call.route.endpoint.handler)(&mut call).await
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::http::route::ROUTES;

    #[test]
    fn a_query_has_known_fields_and_each_once() {
        let route = ROUTES.iter().find(|route| route.endpoint.name == "Queues").unwrap();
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
