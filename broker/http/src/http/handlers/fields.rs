//! What holds for every request: its headers, and the body of a route that takes none.

use super::Call;
use crate::api::FaultKind;
use crate::http::body::Takes;
use crate::http::condition::if_match;
use crate::http::error::{Code, Problem};
use crate::http::route::{ROUTES, Role, Route};
use crate::http::wire::request;
use crate::json;
use crate::service::IfMatch;
use http::HeaderMap;
use serde_json::Value;

const OWN: &str = "plimsoll";
const KEY: &str = "idempotency-key";

/// Refuses headers that look like Plimsoll's and are none: passed over in silence, a delay or a key would be lost.
pub(super) fn check_names(headers: &HeaderMap, role: Role) -> Result<(), Problem> {
    let wants_key = role == Role::Publish && !headers.contains_key(KEY);
    for name in headers.keys().map(http::HeaderName::as_str) {
        // Other servers take `X-Idempotency-Key`, `Idempotence-Key` and more.
        if wants_key && name.contains("idempot") {
            let said = format!("there is no header {name}; did you mean Idempotency-Key?");
            return Err(Problem::invalid(said));
        }
        let bare = name.strip_prefix("x-").unwrap_or(name);
        let Some(rest) = bare.strip_prefix(OWN).filter(|rest| rest.starts_with(['-', '_'])) else {
            continue;
        };
        let fields = ROUTES.iter().flat_map(|route| route.headers).map(|field| field.name);
        let known: Vec<&str> = fields
            .filter(|known| known.get(..=OWN.len()).is_some_and(|own| own == "Plimsoll-"))
            .collect();
        if known.iter().any(|known| known.eq_ignore_ascii_case(name)) {
            continue;
        }
        // What all have in common would make any two of them alike.
        let meant = json::nearest(&rest[1..], known.iter().filter_map(|known| known.get(9..)));
        let hint = match meant {
            Some(near) => format!("did you mean Plimsoll-{near}?"),
            None => json::hint("", &known),
        };
        return Err(Problem::invalid(format!("there is no header {name}; {hint}")));
    }
    Ok(())
}

/// Reads the body of a route that takes none, and refuses what it asks for: passed over in silence, the request would do something else
/// than its sender wants.
pub(super) async fn check_no_body(call: &mut Call<'_>) -> Result<(), Problem> {
    match call.read(Takes::Json).await {
        Ok((sent, _)) => no_fields(call.route, &sent),
        Err(problem) if problem.code == Code::BodyTooLarge => Err(no_body()),
        Err(problem) => Err(problem),
    }
}

fn no_body() -> Problem {
    Problem::invalid("this route takes no body")
}

/// Clients that have nothing to send write `{}`, `[]` or `null`.
fn no_fields(route: &Route, sent: &[u8]) -> Result<(), Problem> {
    let sent = request::text(sent)?;
    if sent.iter().all(u8::is_ascii_whitespace) {
        return Ok(());
    }
    let sent = serde_json::from_slice(sent).map_err(|_| no_body())?;
    match sent {
        Value::Null => Ok(()),
        Value::Array(values) if values.is_empty() => Ok(()),
        Value::Object(fields) => {
            let Some(name) = fields.keys().next() else { return Ok(()) };
            let in_query = route.query.iter().any(|field| field.name == name);
            let hint = if in_query {
                "it belongs in the query"
            } else {
                "this route takes no fields in the body"
            };
            Err(Problem::invalid(format!("the body: unknown field `{name}`; {hint}")))
        }
        _ => Err(no_body()),
    }
}

/// Holds a change of what is in a queue to `If-Match`. What changes the settings does it by itself, at the moment of the change.
pub(super) async fn check_revision(call: &Call<'_>) -> Result<(), Problem> {
    if call.parts.method.is_safe() || call.route.endpoint.role == Role::Settings {
        return Ok(());
    }
    let Some(wanted) = if_match(&call.parts.headers)? else { return Ok(()) };
    let name = match (&call.queue, &wanted) {
        (Some(name), _) => name,
        (None, IfMatch::Any) => return Ok(()),
        (None, IfMatch::OneOf(_)) => {
            let said =
                "If-Match names a revision, but this route has none: use the queue's own route";
            return Err(Problem::new(Code::Fault(FaultKind::OtherRevision), said));
        }
    };
    Ok(call.caller.check_revision(name, wanted).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_without_a_body_takes_an_empty_one_and_names_a_field_that_it_does_not_know() {
        let said = |endpoint, sent: &[u8]| {
            let route = ROUTES.iter().find(|route| route.endpoint.name == endpoint).unwrap();
            no_fields(route, sent).map_err(|problem| problem.message.to_string())
        };
        for empty in ["", " \r\n", "{}", "[]", "null", "\u{feff}{ }"] {
            assert_eq!(said("Pause", empty.as_bytes()), Ok(()), "{empty}");
        }
        let wrong = |endpoint, sent: &str| said(endpoint, sent.as_bytes()).unwrap_err();
        let until = "the body: unknown field `until`; this route takes no fields in the body";
        assert_eq!(wrong("Pause", r#"{"until":5}"#), until);
        let limit = "the body: unknown field `limit`; it belongs in the query";
        assert_eq!(wrong("Queues", r#"{"limit":5}"#), limit);
        for other in ["until=5", "5", "[5]", "{", r#""x""#] {
            assert_eq!(wrong("Delete", other), "this route takes no body", "{other}");
        }
    }
}
