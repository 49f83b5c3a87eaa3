//! Where the broker is, and what a queue's path is.

use crate::error::{Advice, Error};
use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;

/// What stands in a path as it is (RFC 3986, unreserved).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The most addresses of a client.
pub(super) const ADDRESSES_MAX: usize = 64;
const QUEUES: &str = "/api/v1/queue/";

/// A URL of HTTP, with a host. The error does not repeat it.
pub(super) fn parse(url: &str) -> Result<Uri, String> {
    let uri: Uri = url.parse().map_err(|error| format!("{error}"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("expected one such as http://127.0.0.1:7272".into());
    }
    let authority = uri.authority().filter(|authority| !authority.host().is_empty());
    let authority = authority.ok_or("it has no host")?;
    // A port that cannot be read would silently be 80.
    let has_port = authority.as_str().rsplit('@').next() != Some(authority.host());
    if has_port && authority.port_u16().is_none() {
        return Err("its port is not a number from 1 to 65535".into());
    }
    Ok(uri)
}

/// What stands before `/api`, without a slash at the end.
fn base(url: &str) -> Result<String, String> {
    let uri = parse(url)?;
    match (uri.scheme_str(), uri.authority(), uri.query()) {
        (Some(scheme), Some(authority), None) if !authority.as_str().contains('@') => {
            Ok(format!("{scheme}://{authority}{}", uri.path().trim_end_matches('/')))
        }
        _ => Err("it has more than host, port and path".into()),
    }
}

/// The entries of a list. A lone URL may have commas in its path.
fn entries(urls: &str) -> Vec<&str> {
    let Some((first, rest)) = urls.split_once(',') else { return vec![urls] };
    let has_path = first.split_once("://").is_some_and(|(_, after)| after.contains('/'));
    let is_one = has_path && !rest.contains("://");
    if is_one { vec![urls] } else { urls.split(',').map(str::trim).collect() }
}

/// The bases of URLs that are separated by commas, and of `more` single ones.
pub(crate) fn bases(urls: &str, more: &[String]) -> Result<Vec<String>, Error> {
    let mut all = entries(urls);
    all.extend(more.iter().map(String::as_str));
    // A password may have commas, so it can be in any entry.
    let may_have_secret = all.iter().any(|url| url.contains(['@', '?']));
    let mut bases = Vec::new();
    for (url, number) in all.iter().zip(1..) {
        let shown = if may_have_secret { "this".to_owned() } else { format!("{url:?}") };
        let checked = match base(url) {
            Err(why) => {
                Err(Error::new(Advice::Fix, format!("{shown} is not the URL of a broker: {why}")))
            }
            Ok(base) if bases.contains(&base) => {
                Err(Error::invalid(&format_args!("{shown} is given twice")))
            }
            Ok(_) if number > ADDRESSES_MAX => Err(Error::invalid(&format_args!(
                "{shown} is beyond the limit of {ADDRESSES_MAX} addresses"
            ))),
            Ok(base) => Ok(base),
        };
        bases.push(checked.map_err(|error| match all.len() {
            1 => error,
            count => error.within(format_args!("address {number} of {count}")),
        })?);
    }
    Ok(bases)
}

/// The queue that a path names.
pub(super) fn queue_of(path: &str) -> Option<Cow<'_, str>> {
    percent_decode_str(path.strip_prefix(QUEUES)?.split(['/', '?']).next()?).decode_utf8().ok()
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
    Ok(format!("{QUEUES}{}", segment(name)))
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
            assert_eq!(bases(url, &[]).unwrap_err().advice(), Advice::Fix, "{url}");
        }
    }

    #[test]
    fn commas_part_addresses_but_not_the_path_of_a_lone_one() {
        let more = ["http://c/x,y".to_owned()];
        assert_eq!(
            bases("http://a:1/, https://b/p", &more).unwrap(),
            ["http://a:1", "https://b/p", "http://c/x,y"]
        );
        assert_eq!(bases("http://gate/a,b", &[]).unwrap(), ["http://gate/a,b"]);
        let many =
            |count| (1..=count).map(|n| format!("http://n{n}")).collect::<Vec<_>>().join(",");
        assert_eq!(bases(&many(64), &[]).unwrap().len(), 64);
        for (urls, says) in [
            ("http://a:1,b:2", r#"address 2 of 2: "b:2" is not the URL"#),
            ("http://me:pass,word@a", "address 1 of 2: this is not the URL"),
            ("http://a?token=secret", "this is not the URL"),
            ("http://a,,http://b", r#"address 2 of 3: "" is not the URL"#),
            ("http://a,http://a/", r#"address 2 of 2: "http://a/" is given twice"#),
            (&many(65), r#"address 65 of 65: "http://n65" is beyond the limit of 64"#),
        ] {
            let error = bases(urls, &[]).unwrap_err();
            assert!(
                error.advice() == Advice::Fix && error.to_string().starts_with(says),
                "{error}"
            );
        }
    }

    #[test]
    fn a_path_tells_its_queue() {
        for rest in ["", "/ack", "?a=b/c"] {
            assert_eq!(queue_of(&(queue_path("eu/ä?").unwrap() + rest)).unwrap(), "eu/ä?");
        }
        assert_eq!(queue_of("/api/v1/queue?limit=1"), None);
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
