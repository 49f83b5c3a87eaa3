//! Moments. Pages show and take them in UTC, since the server does not know the viewer's zone.

use maud::{Markup, html};
use std::time::{SystemTime, UNIX_EPOCH};

/// Days from 1 March of the year 0 to 1 January 1970. A year that begins in March ends with its leap day.
const EPOCH_DAYS: u64 = 719_468;
/// Days in 400 years.
const ERA_DAYS: u64 = 146_097;

#[allow(clippy::disallowed_methods, reason = "not the engine: pages compare the API's moments")]
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// `2026-03-01 14:05:09`.
pub(crate) fn utc(ms: u64) -> String {
    let (days, s) = (ms / 86_400_000 + EPOCH_DAYS, ms / 1000 % 86_400);
    let of_era = days % ERA_DAYS;
    let years = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * years + years / 4 - years / 100);
    let from_march = (5 * of_year + 2) / 153;
    let (month, day) = ((from_march + 2) % 12 + 1, of_year - (153 * from_march + 2) / 5 + 1);
    let year = days / ERA_DAYS * 400 + years + u64::from(month <= 2);
    format!("{year}-{month:02}-{day:02} {:02}:{:02}:{:02}", s / 3_600, s / 60 % 60, s % 60)
}

/// Reads what a `datetime-local` field sends: `2026-03-01T14:05`, with or without seconds.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let mut text = text.replace('T', " ");
    if text.len() == 16 {
        text.push_str(":00");
    }
    let parts = text.split(['-', ' ', ':']).map(|part| part.parse::<u16>().ok().map(u64::from));
    let parts: Vec<u64> = parts.collect::<Option<_>>()?;
    let &[year @ 1970..=9999, month, day, hour, minute, second] = parts.as_slice() else {
        return None;
    };
    let year = year - u64::from(month <= 2);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day;
    let days =
        (365 * year + year / 4 - year / 100 + year / 400 + of_year).checked_sub(EPOCH_DAYS + 1)?;
    let ms = (days * 86_400 + hour * 3_600 + minute * 60 + second) * 1000;
    // 30 February does not come back as it went in.
    (utc(ms) == text).then_some(ms)
}

pub(crate) fn moment(ms: u64) -> Markup {
    let text = utc(ms);
    html! { time datetime={ (text) "Z" } { (text) } }
}

/// `in 5 min`, or `2 h ago`.
pub(crate) fn relative(ms: u64, now_ms: u64) -> String {
    let time = crate::format::duration(ms.abs_diff(now_ms));
    if ms > now_ms { format!("in {time}") } else { format!("{time} ago") }
}
