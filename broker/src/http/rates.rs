//! The headers that tell a tenant its budget.

use super::answer::Answer;
use super::error::Problem;
use super::options::RateHeaders;
use super::route::Field;
use crate::api::RateLimit;
use crate::rates::{Allowance, Budget, Payer};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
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
    let told = budget.allowances.iter().flatten();
    let told = told.filter(|one| one.of != RateLimit::Node || refused_by == Some(one.of));
    let told = told.map(|one| match budget.refused {
        Some((by, hint)) if by == one.of => Allowance { reset: hint, ..*one },
        _ => *one,
    });
    let rank = |one: &Allowance| {
        (refused_by != Some(one.of), one.of == RateLimit::BytesPerDay, one.remaining)
    };
    let Some(tightest) = told.clone().min_by_key(rank) else { return };
    let mut values = Values { text: Vec::with_capacity(384), ends: [0; FIELDS.len()] };
    if matches!(wanted, RateHeaders::Both | RateHeaders::X) {
        let reset = seconds(Duration::from_millis(budget.wall_ms) + tightest.reset);
        for (nth, number) in [tightest.limit, tightest.remaining, reset].into_iter().enumerate() {
            values.number("", number);
            values.end(nth);
        }
    }
    if matches!(wanted, RateHeaders::Both | RateHeaders::Ietf) {
        let tier = budget.tier.as_deref().unwrap_or_default();
        for (nth, one) in told.clone().enumerate() {
            values.name(nth, tier, one.of);
            values.number(";q=", one.limit);
            let is_bytes = one.of == RateLimit::BytesPerDay;
            let before = if is_bytes { ";qu=\"content-bytes\";w=" } else { ";w=" };
            values.number(before, seconds(one.window).max(1));
        }
        values.end(3);
        for (nth, one) in told.enumerate() {
            values.name(nth, tier, one.of);
            values.number(";r=", one.remaining);
            values.number(";t=", seconds(one.reset));
        }
        values.end(4);
    }
    values.put(into);
}

/// The values of all headers in one buffer, because each publish pays for them.
struct Values {
    text: Vec<u8>,
    /// Where the value of each of [`NAMES`] ends, or 0.
    ends: [usize; FIELDS.len()],
}

impl Values {
    fn number(&mut self, before: &str, number: u64) {
        self.text.extend_from_slice(before.as_bytes());
        self.text.extend_from_slice(itoa::Buffer::new().format(number.min(INTEGER_MAX)).as_bytes());
    }

    /// Begins the `nth` item of a list. No tier has a dot or a space in its name.
    fn name(&mut self, nth: usize, tier: &str, of: RateLimit) {
        let (name, end) = match of {
            RateLimit::PerSecond => (tier, "\""),
            RateLimit::MessagesPerDay => (tier, ".messages_per_day\""),
            RateLimit::BytesPerDay => (tier, ".bytes_per_day\""),
            RateLimit::Node => ("whole node", "\""),
        };
        for part in [if nth == 0 { "\"" } else { ", \"" }, name, end] {
            self.text.extend_from_slice(part.as_bytes());
        }
    }

    const fn end(&mut self, nth: usize) {
        self.ends[nth] = self.text.len();
    }

    fn put(self, into: &mut HeaderMap) {
        // Once, with room for those that every answer gets later.
        into.reserve(NAMES.len() + 5);
        let (text, mut from) = (Bytes::from(self.text), 0);
        for (name, to) in NAMES.iter().zip(self.ends).filter(|(_, to)| *to > 0) {
            if let Ok(value) = HeaderValue::from_maybe_shared(text.slice(from..to)) {
                into.insert(name, value);
            }
            from = to;
        }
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
