//! The options of `forward` that have a syntax of their own.

use crate::output::failure::Failure;
use crate::output::{duration, numbers};
use crate::storage::text;
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderName, HeaderValue};
use plimsoll_client::{Key, Throttle};
use std::ops::RangeInclusive;

/// Reads a status of failure, or a class such as `4xx`.
pub(super) fn statuses(text: &str) -> Result<RangeInclusive<u16>, String> {
    let text = text.trim().to_lowercase();
    match ["00", "99"].map(|digits| text.replace("xx", digits).parse()) {
        [Ok(420 | 429), _] => Err("this status is always a rate limit".to_owned()),
        [Ok(first @ 300..), Ok(last @ ..600)] => Ok(first..=last),
        _ => Err("expected a status from 300 to 599, or 3xx, 4xx or 5xx".to_owned()),
    }
}

/// Reads `NAME=COUNT/TIME`, with more limits and `by=HEADER` after commas. The broker checks the bounds.
pub(super) fn throttle(text: &str) -> Result<Throttle, String> {
    const FORM: &str = "expected NAME=COUNT/TIME, such as api=9/100ms or crm=100/1m,by=customer";
    let (name, parts) = text.split_once('=').ok_or(FORM)?;
    let mut throttle = Throttle::named(name);
    for part in parts.split(',') {
        if let Some(header) = part.strip_prefix("by=") {
            throttle.key.push(Key::header(header));
        } else {
            let (count, per) = part.split_once('/').ok_or(FORM)?;
            throttle = throttle.limit(numbers::whole(count)?, duration::parse(per)?);
        }
    }
    if throttle.limits.is_empty() { Err(FORM.to_owned()) } else { Ok(throttle) }
}

pub(super) fn header_name(text: &str) -> Result<HeaderName, String> {
    let name = HeaderName::try_from(text.trim());
    let name = name.map_err(|_| "expected a header's name, without spaces or a colon")?;
    if [CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING, UPGRADE].contains(&name) {
        return Err(format!("{name} belongs to the connection, and cannot be set"));
    }
    Ok(name)
}

/// Reads `NAME=VALUE` or `NAME=@FILE`. Not a parser for clap, whose errors would repeat a secret.
pub(super) fn header(text: &str) -> Result<(HeaderName, HeaderValue), Failure> {
    let wrong = |why: &str| Failure::usage(format!("--header: {why}"));
    let (name, value) = text.split_once('=').ok_or_else(|| wrong("expected NAME=VALUE"))?;
    let name = header_name(name).map_err(|why| wrong(&why))?;
    let value = match value.strip_prefix('@') {
        Some(path) => text::read("header", path.as_ref(), 1)?,
        None => value.to_owned(),
    };
    let value = HeaderValue::from_bytes(value.trim().as_bytes());
    let why = format!("the value of {name} has a line break or another control character");
    Ok((name, value.map_err(|_| wrong(&why))?))
}
