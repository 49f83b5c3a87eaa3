//! The headers that tell a tenant its budget.

use super::answer::Answer;
use super::error::Problem;
use super::options::RateHeaders;
use super::route::Field;
use crate::api::RateLimit;
use crate::rates::{Allowance, Budget, Payer};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::fmt::Write;
use std::time::Duration;

/// The largest integer of a structured field (RFC 9651, 3.3.1).
const INTEGER_MAX: u64 = 999_999_999_999_999;

/// The headers of [`headers`], for the document.
#[cfg_attr(not(all(test, feature = "schema")), allow(dead_code, reason = "read for the document"))]
pub(super) const FIELDS: [Field; 5] = [
    Field { name: "X-RateLimit-Limit", meaning: "With rates: the burst or quota.", number: true },
    Field { name: "X-RateLimit-Remaining", meaning: "What is left of it.", number: true },
    Field {
        name: "X-RateLimit-Reset",
        meaning: "When all of it is back, or a refused request fits; Unix seconds.",
        number: true,
    },
    Field {
        name: "RateLimit-Policy",
        meaning: "With rates: each limit, as `\"free\";q=100;w=10`.",
        number: false,
    },
    Field {
        name: "RateLimit",
        meaning: "What is left of each, as `\"free\";r=0;t=12`.",
        number: false,
    },
];

fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

/// Both spellings of a budget. The IETF fields are those of draft-ietf-httpapi-ratelimit-headers-10.
fn headers(budget: &Budget, wanted: RateHeaders, into: &mut HeaderMap) {
    let refused_by = budget.refused.map(|(by, _)| by);
    // The node's budget is everybody's: it is told only to explain a refusal.
    let told = budget.allowances.iter();
    let told = told.filter(|one| one.of != RateLimit::Node || refused_by == Some(one.of));
    let told = told.map(|one| match budget.refused {
        Some((by, hint)) if by == one.of => Allowance { reset: hint, ..*one },
        _ => *one,
    });
    let rank = |one: &Allowance| {
        (refused_by != Some(one.of), one.of == RateLimit::BytesPerDay, one.remaining)
    };
    let Some(tightest) = told.clone().min_by_key(rank) else { return };
    if matches!(wanted, RateHeaders::Both | RateHeaders::X) {
        let reset = seconds(Duration::from_millis(budget.wall_ms) + tightest.reset);
        for (name, value) in [
            (const { HeaderName::from_static("x-ratelimit-limit") }, tightest.limit),
            (const { HeaderName::from_static("x-ratelimit-remaining") }, tightest.remaining),
            (const { HeaderName::from_static("x-ratelimit-reset") }, reset),
        ] {
            into.insert(name, value.into());
        }
    }
    if !matches!(wanted, RateHeaders::Both | RateHeaders::Ietf) {
        return;
    }
    let (mut policies, mut left) = (String::with_capacity(64), String::with_capacity(64));
    let tier = budget.tier.as_deref().unwrap_or_default();
    for one in told {
        // No tier has a dot or a space in its name.
        let (name, suffix, unit) = match one.of {
            RateLimit::PerSecond => (tier, "", ""),
            RateLimit::MessagesPerDay => (tier, ".messages_per_day", ""),
            RateLimit::BytesPerDay => (tier, ".bytes_per_day", ";qu=\"content-bytes\""),
            RateLimit::Node => ("whole node", "", ""),
        };
        let comma = if left.is_empty() { "" } else { ", " };
        let (q, w) = (one.limit.min(INTEGER_MAX), seconds(one.window).max(1));
        let (r, t) = (one.remaining.min(INTEGER_MAX), seconds(one.reset));
        // Writing to a string does not fail.
        let _ = write!(policies, "{comma}\"{name}{suffix}\";q={q}{unit};w={w}");
        let _ = write!(left, "{comma}\"{name}{suffix}\";r={r};t={t}");
    }
    for (name, value) in [
        (const { HeaderName::from_static("ratelimit-policy") }, policies),
        (const { HeaderName::from_static("ratelimit") }, left),
    ] {
        into.extend(HeaderValue::try_from(value).ok().map(|value| (name, value)));
    }
}

/// Adds the payer's budget to a success, and to a refusal by a rate. Other refusals have only `Retry-After`.
pub(super) fn tell(payer: &Payer, wanted: RateHeaders, given: &mut Result<Answer, Problem>) {
    let budget = payer.budget();
    match given {
        Ok(answer) if answer.status.is_success() || budget.refused.is_some() => {
            headers(&budget, wanted, &mut answer.headers);
        }
        Err(problem) if budget.refused.is_some() => {
            headers(&budget, wanted, problem.headers.get_or_insert_default());
        }
        _ => {}
    }
}
