//! The headers that tell a tenant its budget.

use super::answer::Answer;
use super::error::Problem;
use super::options::RateHeaders;
use super::route::{Field, field, number};
use super::watch::Peer;
use crate::api::RateLimit;
use crate::service::{Allowance, RateBudget};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;

/// The largest integer of a structured field (RFC 9651, 3.3.1).
const INTEGER_MAX: u64 = 999_999_999_999_999;

static NAMES: [HeaderName; 5] = [
    HeaderName::from_static("x-ratelimit-limit"),
    HeaderName::from_static("x-ratelimit-remaining"),
    HeaderName::from_static("x-ratelimit-reset"),
    HeaderName::from_static("ratelimit-policy"),
    HeaderName::from_static("ratelimit"),
];

/// The same for the document.
#[cfg_attr(not(all(test, feature = "schema")), allow(dead_code, reason = "read for the document"))]
pub(super) const FIELDS: [Field; 5] = [
    number("X-RateLimit-Limit", "With rates: the burst or quota."),
    number("X-RateLimit-Remaining", "What is left of it."),
    number("X-RateLimit-Reset", "When all of it is back, or a refused request fits; Unix seconds."),
    field("RateLimit-Policy", "With rates: each limit, as `\"free\";q=100;w=10`."),
    field(
        "RateLimit",
        "What is left of each, and the seconds until there is more, as `\"free\";r=0;t=12`.",
    ),
];

fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

/// Both spellings of a budget. The IETF fields are those of draft-ietf-httpapi-ratelimit-headers-10.
fn headers(budget: &RateBudget, wanted: RateHeaders, last: &mut Last, into: &mut HeaderMap) {
    let refused_by = budget.refused.map(|(by, _)| by);
    // The node's budget is everybody's: it is told only to explain a refusal.
    let told = budget.allowances.iter().flatten();
    let told = told.filter(|one| one.of != RateLimit::Node || refused_by == Some(one.of));
    let told = told.map(|one| match budget.refused {
        Some((by, hint)) if by == one.of => Allowance { reset: hint, more: hint, ..*one },
        _ => *one,
    });
    let rank = |one: &Allowance| {
        (refused_by != Some(one.of), one.of == RateLimit::BytesPerDay, one.remaining)
    };
    let Some(tightest) = told.clone().min_by_key(rank) else { return };
    if matches!(wanted, RateHeaders::Both | RateHeaders::X) {
        let reset = seconds(Duration::from_millis(budget.wall_ms) + tightest.reset);
        let numbers = [tightest.limit, tightest.remaining, reset];
        for ((name, last), number) in NAMES.iter().zip(&mut last.numbers).zip(numbers) {
            into.insert(name, again(last, number, || number.min(INTEGER_MAX).into()));
        }
    }
    if matches!(wanted, RateHeaders::Both | RateHeaders::Ietf) {
        let tier = budget.tier.as_deref().unwrap_or_default();
        let mut limits = [None; 4];
        for (limit, one) in limits.iter_mut().zip(told.clone()) {
            *limit = Some((one.of, one.limit, seconds(one.window).max(1)));
        }
        let policy = again(&mut last.policy, (budget.tier.clone(), limits), || {
            for (of, limit, window) in limits.into_iter().flatten() {
                last.list.item(tier, of);
                last.list.number(";q=", limit);
                let is_bytes = of == RateLimit::BytesPerDay;
                last.list.number(if is_bytes { ";qu=\"content-bytes\";w=" } else { ";w=" }, window);
            }
            last.list.take()
        });
        into.insert(&NAMES[3], policy);
        for one in told {
            last.list.item(tier, one.of);
            last.list.number(";r=", one.remaining);
            last.list.number(";t=", seconds(one.more));
        }
        into.insert(&NAMES[4], last.list.take());
    }
}

/// The values that a connection was last told. Most are the same for its next publish, and writing them is half of what a rate costs.
#[derive(Debug, Default)]
pub(super) struct Last {
    numbers: [Option<(u64, HeaderValue)>; 3],
    policy: Option<(Policy, HeaderValue)>,
    list: List,
}

/// A tier, and the size and window of each limit.
type Policy = (Option<Arc<str>>, [Option<(RateLimit, u64, u64)>; 4]);

/// The value that says `what`. It is written only if the last one said something else.
fn again<T: PartialEq>(
    last: &mut Option<(T, HeaderValue)>,
    what: T,
    write: impl FnOnce() -> HeaderValue,
) -> HeaderValue {
    match last {
        Some((said, value)) if *said == what => value.clone(),
        _ => last.insert((what, write())).1.clone(),
    }
}

/// A list of a structured field, while it is written.
#[derive(Debug, Default)]
struct List(Vec<u8>);

impl List {
    /// No tier has a dot or a space in its name.
    fn item(&mut self, tier: &str, of: RateLimit) {
        if !self.0.is_empty() {
            self.0.extend_from_slice(b", ");
        }
        self.0.push(b'"');
        self.0
            .extend_from_slice(if of == RateLimit::Node { "whole node" } else { tier }.as_bytes());
        match of {
            RateLimit::MessagesPerDay => self.0.extend_from_slice(b".messages_per_day"),
            RateLimit::BytesPerDay => self.0.extend_from_slice(b".bytes_per_day"),
            _ => {}
        }
        self.0.push(b'"');
    }

    #[inline]
    fn number(&mut self, before: &str, number: u64) {
        self.0.extend_from_slice(before.as_bytes());
        self.0.extend_from_slice(itoa::Buffer::new().format(number.min(INTEGER_MAX)).as_bytes());
    }

    fn take(&mut self) -> HeaderValue {
        let value = HeaderValue::from_bytes(&self.0).unwrap_or(HeaderValue::from_static(""));
        self.0.clear();
        value
    }
}

/// Adds a budget to a success, and to a refusal by a rate. Other refusals have only `Retry-After`.
pub(super) fn tell(
    budget: Option<RateBudget>,
    peer: &Peer,
    wanted: RateHeaders,
    given: &mut Result<Answer, Problem>,
) {
    let Some(budget) = budget else { return };
    let mut last = peer.rates.lock();
    let last = last.get_or_insert_default();
    match given {
        Ok(answer) if answer.status.is_success() || budget.refused.is_some() => {
            headers(&budget, wanted, last, &mut answer.headers);
        }
        Err(problem) if budget.refused.is_some() => {
            headers(&budget, wanted, last, problem.headers.get_or_insert_default());
        }
        _ => {}
    }
}
