//! What APIs say with a code in the body, and not with the status. Pure.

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

pub(super) fn is_limit(body: &Value) -> bool {
    let code = |at| body.pointer(at)?.as_str()?.rsplit('#').next();
    let is_of_meta = body["error"]["type"] == "OAuthException"
        && matches!(body["error"]["code"].as_u64(), Some(4 | 17 | 32 | 613 | 80_000..=80_014));
    let is_listed = LIMITS.iter().any(|(at, codes)| code(at).is_some_and(|of| codes.contains(&of)));
    // With data, a GraphQL request has run at least in part.
    (is_of_meta || is_listed) && body["data"].is_null()
}

/// The older APIs of AWS, such as that of SES, answer in XML.
pub(super) fn is_limit_in_xml(body: &[u8]) -> bool {
    memchr::memmem::find(body, b"<Code>Throttling</Code>").is_some()
}

pub(super) fn is_github(headers: &http::HeaderMap) -> bool {
    headers.contains_key("x-github-request-id")
}

/// GitHub's 403 for a secondary rate limit differs from that for a missing right only in its link. None without a link.
pub(super) fn links_to_limit(body: &Value) -> Option<bool> {
    Some(body["documentation_url"].as_str()?.contains("rate-limit"))
}

/// Slack refuses a token with the status 200.
pub(super) fn refuses_token(body: &Value) -> bool {
    let codes =
        ["not_authed", "invalid_auth", "token_expired", "token_revoked", "account_inactive"];
    body["ok"] == false && body["error"].as_str().is_some_and(|code| codes.contains(&code))
}
