//! Puts the path below which a proxy serves the broker in front of a response's addresses.
//!
//! This happens last, so that viewers behind different proxies still share what was rendered.

use crate::response::HTML;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION, SET_COOKIE};
use http::{HeaderMap, HeaderValue, Response};

/// Any sender is believed, because a page cannot make a browser send this header to another site. It can name no host, and no markup.
pub(crate) fn asked(headers: &HeaderMap) -> Option<&str> {
    let prefix = headers.get("x-forwarded-prefix")?.to_str().ok()?.trim_end_matches('/');
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && segment.bytes().all(is_plain);
    (prefix.len() <= 256 && prefix.strip_prefix('/')?.split('/').all(is_segment)).then_some(prefix)
}

pub(crate) fn add(prefix: &str, mut response: Response<Bytes>) -> Response<Bytes> {
    let moved = |text: &str, before: &str| {
        text.replacen(&format!("{before}/ui"), &format!("{before}{prefix}/ui"), 1)
    };
    for (name, value) in response.headers_mut() {
        let before = match *name {
            LOCATION => "",
            SET_COOKIE => "; Path=",
            _ => continue,
        };
        if let Some(new) =
            value.to_str().ok().and_then(|old| HeaderValue::try_from(moved(old, before)).ok())
        {
            *value = new;
        }
    }
    if response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == HTML) {
        let mut page = String::from_utf8_lossy(response.body()).into_owned();
        // Users' text cannot look like this: its quotation marks are escaped, and no attribute's value is followed by a slash.
        for name in ["href", "src", "action", "data-refresh"] {
            page = page.replace(&format!(" {name}=\"/ui/"), &format!(" {name}=\"{prefix}/ui/"));
        }
        *response.body_mut() = page.into();
    }
    response
}
