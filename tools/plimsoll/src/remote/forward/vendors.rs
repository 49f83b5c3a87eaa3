//! What APIs say with a code in the body, and not with the status. Pure.

use http::{HeaderMap, Response};
use serde_json::Value;

/// Where an error has its code, and the codes of rate limits.
const LIMITS: [(&str, &[&str]); 6] = [
    // GraphQL at GitHub and at Shopify.
    ("/errors/0/type", &["RATE_LIMITED", "RATE_LIMIT"]),
    ("/errors/0/extensions/code", &["THROTTLED"]),
    // Google.
    ("/error/errors/0/reason", &["rateLimitExceeded", "userRateLimitExceeded"]),
    ("/error/errors/0/domain", &["usageLimits"]),
    // Salesforce.
    ("/0/errorCode", &["REQUEST_LIMIT_EXCEEDED"]),
    // AWS, which may put a namespace and `#` in front.
    (
        "/__type",
        &[
            "ThrottlingException",
            "ProvisionedThroughputExceededException",
            "RequestLimitExceeded",
            "RequestThrottled",
        ],
    ),
];

/// The standard status for what a response says.
pub(super) fn meaning(response: &Response<impl AsRef<[u8]>>) -> u16 {
    let (status, bytes) = (response.status().as_u16(), response.body().as_ref());
    let body: Value = serde_json::from_slice(bytes).unwrap_or_default();
    let meant = match status {
        _ if is_limit(&body) => Some(429),
        200..300 => slack(&body).or_else(|| graphql(&body)),
        // The older APIs of AWS, such as that of SES, answer in XML.
        400 if memchr::memmem::find(bytes, b"<Code>Throttling</Code>").is_some() => Some(429),
        403 if is_limit_of_github(response.headers(), &body) => Some(429),
        _ => meta(&body["error"]),
    };
    meant.unwrap_or(status)
}

fn is_limit(body: &Value) -> bool {
    let code = |at| body.pointer(at)?.as_str()?.rsplit('#').next();
    let is_listed =
        LIMITS.iter().any(|(at, codes)| code(at).is_some_and(|code| codes.contains(&code)));
    // With data, a GraphQL request has run at least in part.
    is_listed && body["data"].is_null()
}

pub(super) fn is_github(headers: &HeaderMap) -> bool {
    headers.contains_key("x-github-request-id")
}

/// The 403 for a secondary rate limit differs from that for a missing right only in its link.
fn is_limit_of_github(headers: &HeaderMap, body: &Value) -> bool {
    body["documentation_url"].as_str().map_or(is_github(headers), |url| url.contains("rate-limit"))
}

/// Slack sends its errors with the status 200. After some of them, a part of the call may have had its effect.
fn slack(body: &Value) -> Option<u16> {
    (body["ok"] == false).then(|| match body["error"].as_str().unwrap_or_default() {
        "ratelimited" | "rate_limited" => 429,
        "not_authed" | "invalid_auth" | "token_expired" | "token_revoked" | "account_inactive" => {
            401
        }
        "missing_scope" | "no_permission" | "access_denied" | "not_in_channel" => 403,
        "service_unavailable" => 503,
        _ => 500,
    })
}

/// A GraphQL response has only these fields, so another API's list of warnings is not mistaken for one.
fn graphql(body: &Value) -> Option<u16> {
    let mut fields = body.as_object()?.keys();
    let is_graphql = fields.all(|name| ["data", "errors", "extensions"].contains(&name.as_str()));
    (is_graphql && body["data"].is_null() && body["errors"][0]["message"].is_string())
        .then_some(500)
}

/// Meta sends most of its errors with the status 400.
fn meta(error: &Value) -> Option<u16> {
    let is_meta = error["type"] == "OAuthException" || error["fbtrace_id"].is_string();
    match error["code"].as_u64().filter(|_| is_meta)? {
        4 | 17 | 32 | 341 | 613 | 80_000..=80_014 | 130_429 | 131_048 | 131_056 => Some(429),
        102 | 190 => Some(401),
        3 | 10 | 200..=299 | 368 => Some(403),
        1 | 2 => Some(500),
        _ => None,
    }
}
