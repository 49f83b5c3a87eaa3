//! What the headers of a response say about a rate limit. Pure: time is handed in.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// For a refusal or a budget without a usable time.
const UNTOLD: Duration = Duration::from_secs(1);
/// What GitHub demands after a secondary rate limit.
const SECONDARY: Duration = Duration::from_secs(60);
/// After so long one call finds out whether the limit still holds.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// No quota lasts longer: such a time is a mistake, and not worth a day.
const ABSURD: Duration = Duration::from_secs(366 * 24 * 3600);
/// A reset above this is a Unix time; it was reached in 2001.
const UNIX_SECONDS: f64 = 1e9;
const UNIX_MILLIS: f64 = 1e12;
/// The header with the calls that remain, and those with the time of the reset, the most exact first.
const BUDGET_HEADERS: [(&str, &[&str]); 4] = [
    ("x-ratelimit-remaining", &["x-ratelimit-reset-after", "x-ratelimit-reset"]),
    ("ratelimit-remaining", &["ratelimit-reset"]),
    ("x-ratelimit-remaining-requests", &["x-ratelimit-reset-requests"]),
    ("x-ratelimit-remaining-tokens", &["x-ratelimit-reset-tokens"]),
];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Hints {
    /// No call for so long.
    pub(super) pause: Option<Duration>,
    /// The first pause after a refusal that names no time.
    pub(super) backoff: Option<Duration>,
    pub(super) is_failure: bool,
    pub(super) budgets: Vec<Allowed>,
}

/// So many more calls within this time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Allowed {
    pub(super) calls: u64,
    pub(super) lasts: Duration,
}

/// The values of the headers that matter, by their names in lower case. Each may come several times.
struct Fields(BTreeMap<String, Vec<String>>);

impl Hints {
    pub(super) fn read<N: AsRef<str>, V: AsRef<[u8]>>(
        status: u16,
        headers: impl IntoIterator<Item = (N, V)>,
        now: SystemTime,
    ) -> Self {
        let fields = Fields::of(headers);
        // The API's dates come from its own clock, however far that is from ours.
        let now = fields.get("date").iter().find_map(|text| date(text)).unwrap_or(now);
        let mut budgets = Vec::new();
        // What a cache has kept says nothing about the budget now.
        if numbers(fields.get("age")).all(|age| age == 0.0) {
            budgets.extend(fields.ietf_budgets());
            budgets.extend(fields.draft_7_budget(now));
            budgets.extend(BUDGET_HEADERS.iter().filter_map(|of| fields.budget(of.0, of.1, now)));
        }
        let is_failure = status >= 400;
        // On a success or a redirect it says when to ask for that one result.
        let pause = fields.retry_after(now).filter(|_| is_failure);
        let is_secondary = !budgets.is_empty() || !fields.get("x-github-request-id").is_empty();
        let mut empty = budgets.iter_mut().filter(|budget| budget.calls == 0);
        let mut backoff = None;
        match (pause, status) {
            // `Retry-After` takes precedence: a reset may be the time until the whole budget is back.
            (Some(pause), _) => empty.for_each(|budget| budget.lasts = budget.lasts.min(pause)),
            _ if empty.next().is_some() => {}
            (None, 403 | 429) if is_secondary => backoff = Some(SECONDARY),
            (None, 429) => backoff = Some(UNTOLD),
            _ => {}
        }
        Self { pause, backoff, is_failure, budgets }
    }
}

impl Fields {
    fn of<N: AsRef<str>, V: AsRef<[u8]>>(headers: impl IntoIterator<Item = (N, V)>) -> Self {
        let mut fields = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in headers {
            let name = name.as_ref().to_ascii_lowercase();
            let others = ["age", "date", "retry-after", "x-github-request-id"];
            if name.contains("ratelimit") || others.contains(&name.as_str()) {
                let value = String::from_utf8_lossy(value.as_ref()).trim().to_owned();
                fields.entry(name).or_default().push(value);
            }
        }
        Self(fields)
    }

    fn get(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    fn retry_after(&self, now: SystemTime) -> Option<Duration> {
        let wait = |text: &String| match number(text) {
            Some(number) => seconds(number),
            None => until(date(text)?, now),
        };
        self.get("retry-after").iter().filter_map(wait).max()
    }

    fn budget(&self, remaining: &str, resets: &[&str], now: SystemTime) -> Option<Allowed> {
        let calls = numbers(self.get(remaining)).map(whole).min()?;
        let longest = |name: &&str| values(self.get(name)).filter_map(|of| reset(of, now)).max();
        let lasts = resets.iter().find_map(longest).unwrap_or(UNTOLD);
        // Tokens are not calls, but without any there is no call.
        (calls == 0 || !remaining.ends_with("tokens")).then_some(Allowed { calls, lasts })
    }

    /// `RateLimit: limit=100, remaining=50, reset=5`.
    fn draft_7_budget(&self, now: SystemTime) -> Option<Allowed> {
        let get = |key| items(self.get("ratelimit")).find_map(|item| item.name.strip_prefix(key));
        let lasts = get("reset=").and_then(|text| reset(text, now)).unwrap_or(UNTOLD);
        Some(Allowed { calls: whole(number(get("remaining=")?)?), lasts })
    }

    fn ietf_budgets(&self) -> Vec<Allowed> {
        let policies: BTreeMap<_, _> =
            items(self.get("ratelimit-policy")).map(|of| (of.name, of)).collect();
        let budget = |item: Item<'_>| {
            let policy = policies.get(item.name);
            if policy.and_then(|policy| policy.get("qu")).is_some_and(|unit| unit != "requests") {
                return None;
            }
            let calls = whole(number(item.get("r").or_else(|| item.get("a"))?)?);
            let time = |text: Option<&str>| seconds(number(text?)?);
            let lasts = match item.get("t").or_else(|| item.get("w")) {
                None => time(policy.and_then(|policy| policy.get("w"))),
                told => time(told),
            };
            Some(Allowed { calls, lasts: lasts.unwrap_or(UNTOLD) })
        };
        items(self.get("ratelimit")).filter_map(budget).collect()
    }
}

/// The broker's rate for publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TokenBucket {
    pub(crate) left: u32,
    pub(crate) burst: u32,
    /// In which all of it comes back, rounded up.
    pub(crate) seconds: u32,
}

impl TokenBucket {
    /// The tightest one in `RateLimit` and `RateLimit-Policy`. A quota for a day is none: it does not refill evenly.
    pub(crate) fn read(limits: &str, policies: &str) -> Option<Self> {
        let (limits, policies) = ([limits.to_owned()], [policies.to_owned()]);
        let bucket = |limit: Item<'_>| {
            let policy = items(&policies).find(|of| of.name == limit.name)?;
            let [left, burst, seconds] =
                [limit.get("r"), policy.get("q"), policy.get("w")].map(|of| of?.parse().ok());
            Some(Self { left: left?, burst: burst?, seconds: seconds? })
        };
        items(&limits)
            .filter_map(bucket)
            .filter(|of| of.burst > 0 && (1..86_400).contains(&of.seconds))
            .min()
    }
}

/// A member of a list of RFC 9651, such as `"free";r=0;t=12`. It is read leniently: one wrong member spoils no other.
struct Item<'a> {
    name: &'a str,
    parameters: BTreeMap<&'a str, &'a str>,
}

impl<'a> Item<'a> {
    fn get(&self, key: &str) -> Option<&'a str> {
        self.parameters.get(key).copied()
    }
}

fn items(lines: &[String]) -> impl Iterator<Item = Item<'_>> {
    lines.iter().flat_map(|line| split(line, ',')).map(|member| {
        let mut parts = split(member, ';');
        let name = unquoted(parts.next().unwrap_or_default());
        let pairs = parts.filter_map(|part| part.split_once('='));
        Item { name, parameters: pairs.map(|(key, value)| (key.trim(), unquoted(value))).collect() }
    })
}

/// Splits at each `separator` that is not in quotes.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    text.split(move |char| {
        match char {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = is_quoted,
            '"' => is_quoted = !is_quoted,
            _ => return char == separator && !is_quoted,
        }
        false
    })
}

/// Escapes stay as they are: names are only compared with each other.
fn unquoted(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// A proxy may have joined several lines with commas.
fn values(lines: &[String]) -> impl Iterator<Item = &str> {
    lines.iter().flat_map(|line| line.split(','))
}

fn numbers(lines: &[String]) -> impl Iterator<Item = f64> {
    values(lines).filter_map(number)
}

/// Seconds from now, a Unix time in seconds or milliseconds, or a duration such as `6m0s`.
fn reset(text: &str, now: SystemTime) -> Option<Duration> {
    let unix = match number(text) {
        Some(number) if number > UNIX_MILLIS => number / 1e3,
        Some(number) if number > UNIX_SECONDS => number,
        Some(number) => return seconds(number),
        None => return seconds(with_units(text.trim())?),
    };
    until(UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(unix).ok()?)?, now)
}

/// In seconds.
fn with_units(mut text: &str) -> Option<f64> {
    let is_digit = |char: char| char.is_ascii_digit() || char == '.';
    let mut sum = 0.0;
    while !text.is_empty() {
        let (count, rest) = text.split_at(text.find(|char| !is_digit(char))?);
        let (unit, rest) = rest.split_at(rest.find(is_digit).unwrap_or(rest.len()));
        let unit = match unit {
            "h" => 3_600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        sum += number(count)? * unit;
        text = rest;
    }
    Some(sum)
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "a part of a call is none, and the cast saturates"
)]
fn whole(calls: f64) -> u64 {
    calls as u64
}

fn date(text: &str) -> Option<SystemTime> {
    httpdate::parse_http_date(text).ok()
}

fn seconds(number: f64) -> Option<Duration> {
    usable(Duration::try_from_secs_f64(number).ok()?)
}

fn until(then: SystemTime, now: SystemTime) -> Option<Duration> {
    usable(then.duration_since(now).ok()?)
}

/// Zero is mostly a part of a second that was rounded down.
fn usable(time: Duration) -> Option<Duration> {
    (!time.is_zero() && time <= ABSURD).then(|| time.min(LONGEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause and the budgets, with times in milliseconds. It is 1,800,000,000: Fri, 15 Jan 2027 08:00:00 GMT.
    fn read(status: u16, headers: &str) -> (Option<u128>, Vec<(u64, u128)>) {
        let headers = headers.lines().map(|line| line.split_once(':').unwrap());
        let hints = Hints::read(status, headers, UNIX_EPOCH + Duration::from_secs(1_800_000_000));
        let budgets = hints.budgets.iter().map(|of| (of.calls, of.lasts.as_millis()));
        (hints.pause.or(hints.backoff).map(|pause| pause.as_millis()), budgets.collect())
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_counts_on_a_failure() {
        let date = "Retry-After: Fri, 15 Jan 2027 08:00:30 GMT";
        for (status, headers, pause) in [
            (429, "Retry-After: 30", Some(30_000)),
            (403, "RETRY-AFTER: 1.5", Some(1_500)),
            (503, date, Some(30_000)),
            (503, &format!("{date}\nDate: Fri, 15 Jan 2027 08:00:28 GMT"), Some(2_000)),
            (429, "Retry-After: 2592000", Some(86_400_000)),
            (429, "", Some(1_000)),
            (503, "", None),
            (202, "Retry-After: 30", None),
        ] {
            assert_eq!(read(status, headers), (pause, vec![]), "{status} {headers}");
        }
    }

    #[test]
    fn a_reset_is_read_in_all_its_forms() {
        for (reset, lasts) in [
            ("X-RateLimit-Reset: 12", 12_000),
            ("X-RateLimit-Reset: 0.25", 250),
            ("X-RateLimit-Reset: 1800000012", 12_000),
            ("X-RateLimit-Reset: 1800000012.5", 12_500),
            ("X-RateLimit-Reset: 1800000012500", 12_500),
            ("X-RateLimit-Reset: 1800000012\nDate: Fri, 15 Jan 2027 08:00:10 GMT", 2_000),
            ("X-RateLimit-Reset: 1800000012\nX-RateLimit-Reset-After: 3.5", 3_500),
            ("X-RateLimit-Reset: 1700000000", 1_000),
            ("", 1_000),
        ] {
            let headers = format!("x-ratelimit-remaining: 7.0\n{reset}");
            assert_eq!(read(200, &headers), (None, vec![(7, lasts)]), "{reset}");
        }
    }

    #[test]
    fn the_ietf_field_is_read_in_both_spellings() {
        let bytes = "RateLimit: \"a;b\";r=0;t=9, c;r=4;t=2\n\
            RateLimit-Policy: \"a;b\";q=9;qu=\"content-bytes\", \"c\";q=5;qu=\"requests\"";
        for (headers, budgets) in [
            (r#"RateLimit: "free";r=0;t=12"#, vec![(0, 12_000)]),
            (r#"RateLimit: "free"; a=3; w=12; pk=:YQ==:"#, vec![(3, 12_000)]),
            (r#"RateLimit: "a,\";r=0;t=9,\\";r=5;t=1, "b";r=2;t=6"#, vec![(5, 1_000), (2, 6_000)]),
            ("RateLimit: a;r=1;t=2\nRateLimit: b;r=x, c;r=3;t=4", vec![(1, 2_000), (3, 4_000)]),
            ("RateLimit: a;r=1\nRateLimit-Policy: a;q=9;w=60", vec![(1, 60_000)]),
            (bytes, vec![(4, 2_000)]),
        ] {
            assert_eq!(read(200, headers), (None, budgets), "{headers}");
        }
    }

    #[test]
    fn retry_after_takes_precedence_over_a_reset() {
        let headers = "Retry-After: 2\nRateLimit: a;r=0;t=60, b;r=9;t=90";
        assert_eq!(read(429, headers), (Some(2_000), vec![(0, 2_000), (9, 90_000)]));
    }

    #[test]
    fn nonsense_holds_for_a_second_at_most() {
        let far = "Fri, 31 Dec 9999 23:59:59 GMT";
        for odd in ["-1", "NaN", "inf", "1e308", "1e19", "9999999999", "", "\"", "é", far] {
            assert_eq!(read(429, &format!("Retry-After: {odd}")), (Some(1_000), vec![]), "{odd}");
            for headers in [
                format!("X-RateLimit-Remaining: 0\nX-RateLimit-Reset-After: {odd}"),
                format!("RateLimit: a;r=0;t={odd}"),
            ] {
                assert_eq!(read(200, &headers), (None, vec![(0, 1_000)]), "{headers}");
            }
            let (_, budgets) = read(200, &format!("X-RateLimit-Remaining: {odd}"));
            assert!(budgets.iter().all(|(calls, _)| *calls > 1 << 30), "{odd}");
        }
        for odd in ["-1", "NaN", "1e308", "1e21", "9999999999", "999999999"] {
            let headers = format!("X-RateLimit-Remaining: 0\nX-RateLimit-Reset: {odd}");
            assert_eq!(read(200, &headers), (None, vec![(0, 1_000)]), "{odd}");
        }
    }
}
