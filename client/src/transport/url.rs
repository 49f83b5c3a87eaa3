//! Where the broker is, and what a queue's path is.

use crate::error::{Advice, Error};
use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// What stands in a path as it is (RFC 3986, unreserved).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

fn wrong(url: &str, why: &str) -> Error {
    Error::new(Advice::Fix, format!("{url:?} is not the URL of a broker: {why}"))
}

/// What stands before `/api`, without a slash at the end.
pub(super) fn base(url: &str) -> Result<String, Error> {
    let uri: Uri = url.parse().map_err(|error| wrong(url, &format!("{error}")))?;
    let Some(scheme @ ("http" | "https")) = uri.scheme_str() else {
        return Err(wrong(url, "expected one such as http://127.0.0.1:7272"));
    };
    let authority = uri.authority().filter(|authority| !authority.host().is_empty());
    let authority = authority.ok_or_else(|| wrong(url, "it has no host"))?;
    if authority.as_str().contains('@') || uri.query().is_some() {
        return Err(wrong(url, "it has more than host, port and path"));
    }
    // A port that cannot be read would silently be 80.
    if authority.as_str() != authority.host() && authority.port_u16().is_none() {
        return Err(wrong(url, "its port is not a number from 1 to 65535"));
    }
    Ok(format!("{scheme}://{authority}{}", uri.path().trim_end_matches('/')))
}

/// A name as one segment of a path or a value of a query.
pub(crate) fn segment(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Refuses a name of a queue that would lead to another path.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name == "." || name == ".." {
        return Err(Error::new(Advice::Fix, format!("{name:?} cannot be the name of a queue")));
    }
    Ok(())
}

/// The path of a queue.
pub(crate) fn queue_path(name: &str) -> Result<String, Error> {
    check_name(name)?;
    Ok(format!("/api/v1/queue/{}", segment(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_is_what_stands_before_the_api() {
        for (url, expected) in [
            ("http://127.0.0.1:7272", "http://127.0.0.1:7272"),
            ("http://localhost:7272/", "http://localhost:7272"),
            ("https://a/", "https://a"),
            ("http://[::1]:7272", "http://[::1]:7272"),
            ("http://gate/plimsoll/", "http://gate/plimsoll"),
        ] {
            assert_eq!(base(url).unwrap(), expected);
        }
        for url in [
            "",
            "127.0.0.1:7272",
            "localhost",
            "ftp://a",
            "http://a?b",
            "http://u@a",
            "http://a:99999",
            "http://a:",
            "http://[::1]:x",
        ] {
            assert_eq!(base(url).unwrap_err().advice(), Advice::Fix, "{url}");
        }
    }

    #[test]
    fn a_name_is_one_segment_whatever_it_has() {
        assert_eq!(queue_path("eu/orders 1%").unwrap(), "/api/v1/queue/eu%2Forders%201%25");
        assert_eq!(queue_path("a-b_c.d~").unwrap(), "/api/v1/queue/a-b_c.d~");
        assert_eq!(queue_path("ä").unwrap(), "/api/v1/queue/%C3%A4");
        for name in ["", ".", ".."] {
            assert!(queue_path(name).is_err(), "{name:?}");
        }
    }
}
