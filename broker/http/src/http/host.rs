//! Who was meant, and who asks: a page in a browser must not reach this server under a name of its own, nor change anything.

use super::error::{Code, Problem};
use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, Method, Version, request::Parts};
use std::net::{IpAddr, SocketAddr};

/// The names and addresses under which the server is reached.
#[derive(Clone, Debug)]
pub(super) struct Hosts {
    addresses: Vec<IpAddr>,
    names: Vec<String>,
}

pub(super) fn ip(host: &str) -> Option<IpAddr> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

fn name(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.trim_end_matches('.').eq_ignore_ascii_case("localhost")
        || ip(host).is_some_and(|ip| ip.is_loopback())
}

/// Exactly one value, as text; `Err` for several or none that can be read.
fn one<'a>(headers: &'a HeaderMap, name: &http::HeaderName) -> Result<Option<&'a str>, ()> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() { Err(()) } else { value.to_str().map(Some).map_err(drop) }
}

/// A configured host without its port. None for what no request can name.
fn configured(text: &str) -> Option<String> {
    // An address of IPv6 may come without its brackets.
    if ip(text).is_some() {
        return Some(text.to_owned());
    }
    let authority: Authority = text.parse().ok()?;
    let host = authority.host();
    let named = !host.is_empty() && !authority.as_str().contains(['@', '*']);
    named.then(|| host.to_owned())
}

impl Hosts {
    /// Those of a server that listens at `listen`, with those that were configured: names and addresses, with or without
    /// a port.
    pub(super) fn new(listen: SocketAddr, hosts: &[String]) -> Self {
        let mut all =
            Self { addresses: vec![listen.ip().to_canonical()], names: vec!["localhost".into()] };
        for text in hosts {
            let Some(host) = configured(text) else {
                tracing::warn!(
                    host = text,
                    "a configured host is ignored: it is not a name or an address, with or without a port"
                );
                continue;
            };
            match ip(&host) {
                Some(ip) => all.addresses.push(ip),
                None => all.names.push(name(&host)),
            }
        }
        all
    }

    fn knows(&self, host: &str) -> bool {
        match ip(host) {
            Some(ip) => ip.is_loopback() || self.addresses.contains(&ip),
            None => self.names.contains(&name(host)),
        }
    }

    /// Checks that this server was meant. Any port will do: there may be a forwarder in between.
    ///
    /// # Errors
    /// 421.
    pub(super) fn check(&self, asked: Option<&Authority>) -> Result<(), Problem> {
        let what = match asked.map(Authority::host) {
            Some(host) if self.knows(host) => return Ok(()),
            Some(host) => format!("this server does not answer to the host name {host:?}"),
            None => "Host is missing".to_owned(),
        };
        let known = "it answers to localhost, its address, the names in its certificate, and those in its setting hosts";
        Err(Problem::new(Code::Misdirected, format!("{what}; {known}")))
    }
}

/// Who was meant; none where `Host` is empty, and where the client speaks HTTP/1.0, which has no `Host`.
///
/// # Errors
/// 400.
pub(super) fn asked(parts: &Parts) -> Result<Option<Authority>, Problem> {
    let bad = |what| Problem::new(Code::BadHost, what);
    let said = one(&parts.headers, &HOST)
        .map_err(|()| bad("Host comes more than once, or cannot be read"))?;
    // RFC 9112, 3.2: a request of HTTP/1.1 needs `Host`, whatever its target says; it may be empty.
    if said.is_none() && parts.version == Version::HTTP_11 {
        return Err(bad("Host is missing"));
    }
    let said = said.filter(|said| !said.is_empty()).map(str::parse::<Authority>).transpose();
    let said = said.map_err(|_| bad("Host is not a host name or an address"))?;
    let asked = parts.uri.authority();
    // RFC 9113, 8.3.1: both must be the same. On HTTP/1 the target alone counts: RFC 9112, 3.2.2.
    if let (Some(said), Some(asked)) = (&said, asked)
        && parts.version >= Version::HTTP_2
        && said != asked
    {
        return Err(bad("Host differs from :authority"));
    }
    let authority = asked.cloned().or(said).filter(|authority| !authority.host().is_empty());
    if authority.as_ref().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err(bad("Host has a user name"));
    }
    Ok(authority)
}

/// Whether a page of this origin came from this host. An origin leaves the usual port out, and forwarders add it to `Host`.
///
/// If the browser vouches for it, the origin may be hidden by a referrer policy, and `Host` may have lost its port, as in nginx's `$host`.
fn is_same(origin: &str, host: &Authority, is_vouched: bool) -> bool {
    let split = origin.split_once("://");
    let Some((scheme, rest)) = split.filter(|(_, rest)| !rest.contains(['/', '@'])) else {
        return is_vouched && origin == "null";
    };
    let usual = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return false,
    };
    let Ok(origin) = rest.parse::<Authority>() else { return false };
    let port = |of: &Authority| of.port_u16().unwrap_or(usual);
    origin.host().eq_ignore_ascii_case(host.host())
        && (port(&origin) == port(host) || is_vouched && host.port().is_none())
}

/// Lets no other page's script change anything. `authority` is who was meant.
///
/// # Errors
/// 403.
pub(super) fn check_origin(
    method: &Method,
    headers: &HeaderMap,
    authority: Option<&Authority>,
) -> Result<(), Problem> {
    if method.is_safe() {
        return Ok(());
    }
    let foreign = |what: &str| {
        Err(Problem::new(
            Code::ForeignOrigin,
            format!("{what}: only this server's own pages may do that"),
        ))
    };
    if headers.get_all("sec-fetch-site").iter().any(|site| site == "cross-site") {
        return foreign("a page of another site asks for a change");
    }
    // No page can set this header.
    let is_vouched = headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin");
    let own = |origin: &str| authority.is_some_and(|host| is_same(origin, host, is_vouched));
    match one(headers, &ORIGIN) {
        Ok(None) => Ok(()),
        Ok(Some(origin)) if own(origin) => Ok(()),
        Ok(Some(_)) | Err(()) => foreign("a page of another origin asks for a change"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn parts(version: Version, uri: &str, hosts: &[&str]) -> Parts {
        let mut request = Request::builder().version(version).uri(uri);
        for host in hosts {
            request = request.header(HOST, *host);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_names_of_this_server_are_answered() {
        let hosts = Hosts::new("127.0.0.1:7272".parse().unwrap(), &["Queue.Example".into()]);
        let status = |version, uri: &str, names: &[&str]| {
            let checked = asked(&parts(version, uri, names));
            let checked = checked.and_then(|asked| hosts.check(asked.as_ref()));
            checked.map_or_else(|no| no.code.status(), |()| 200)
        };
        let with = |name: &str| status(Version::HTTP_11, "/", &[name]);
        for name in [
            "localhost",
            "LocalHost:7272",
            "localhost.",
            "127.0.0.1:7272",
            "127.1.2.3",
            "[::1]:80",
            "queue.example:443",
        ] {
            assert_eq!(with(name), 200, "{name}");
        }
        for name in ["", "evil.example", "localhost.evil.example", "10.0.0.1", "[::2]", "0.0.0.0"] {
            assert_eq!(with(name), 421, "{name}");
        }
        for name in ["user@localhost", "a b", "local host", "localhost/x"] {
            assert_eq!(with(name), 400, "{name}");
        }
        assert_eq!(status(Version::HTTP_11, "/", &[]), 400);
        assert_eq!(status(Version::HTTP_10, "/", &[]), 421);
        assert_eq!(status(Version::HTTP_11, "/", &["localhost", "localhost"]), 400);
        assert_eq!(status(Version::HTTP_11, "http://localhost/", &[]), 400);
        // The target counts, not the header.
        assert_eq!(status(Version::HTTP_11, "http://evil.example/", &["localhost"]), 421);
        assert_eq!(status(Version::HTTP_11, "http://localhost/", &["evil.example"]), 200);
        assert_eq!(status(Version::HTTP_11, "http://user@localhost/", &["localhost"]), 400);
        assert_eq!(status(Version::HTTP_2, "http://localhost/", &["evil.example"]), 400);
        assert_eq!(status(Version::HTTP_2, "http://localhost:1/", &[]), 200);
        assert_eq!(status(Version::HTTP_2, "http://evil.example/", &[]), 421);
    }

    #[test]
    fn a_configured_host_is_a_name_or_an_address_with_or_without_a_port() {
        let configured = [
            "queue.example:8080",
            "192.0.2.7",
            "192.0.2.8:80",
            "2001:db8::1",
            "[2001:db8::2]",
            "[2001:db8::3]:80",
            // Ignored, with a warning.
            "http://url.example/",
            "*.example",
            "user@mail.example",
            "",
            "a b",
        ];
        let hosts = Hosts::new("127.0.0.1:7272".parse().unwrap(), &configured.map(str::to_owned));
        for host in [
            "queue.example",
            "queue.example:1",
            "192.0.2.7:9",
            "192.0.2.8",
            "[2001:db8::1]",
            "[2001:db8::2]:7",
            "[2001:DB8:0::3]",
            "[::ffff:192.0.2.7]",
        ] {
            assert!(hosts.check(Some(&host.parse().unwrap())).is_ok(), "{host}");
        }
        for host in ["url.example", "x.example", "mail.example", "192.0.2.9", "[2001:db8::4]"] {
            assert!(hosts.check(Some(&host.parse().unwrap())).is_err(), "{host}");
        }
    }

    #[test]
    fn an_origin_leaves_the_usual_port_out() {
        let same = |origin, host: &str| is_same(origin, &host.parse().unwrap(), false);
        for (origin, host) in [
            ("http://q.example", "q.example"),
            ("http://q.example", "Q.example:80"),
            ("https://q.example", "q.example:443"),
            ("https://q.example", "q.example"),
            ("http://q.example:80", "q.example"),
            ("http://[::1]:7272", "[::1]:7272"),
        ] {
            assert!(same(origin, host), "{origin} {host}");
        }
        for (origin, host) in [
            ("http://q.example", "q.example:443"),
            ("https://q.example", "q.example:80"),
            ("http://q.example:3000", "q.example"),
            ("ftp://q.example", "q.example"),
            ("http://q.example/", "q.example"),
            ("http://x@q.example", "q.example"),
            ("http://", "q.example"),
        ] {
            assert!(!same(origin, host), "{origin} {host}");
        }
    }

    #[test]
    fn a_browser_can_vouch_for_a_hidden_origin_or_a_lost_port() {
        for (origin, host, site, passes) in [
            ("https://q.example:8443", "q.example", "same-origin", true),
            ("null", "q.example", "same-origin", true),
            ("https://q.example:8443", "q.example", "same-site", false),
            ("null", "q.example", "same-site", false),
            ("https://q.example:8443", "q.example:7272", "same-origin", false),
            ("https://other.example", "q.example", "same-origin", false),
        ] {
            let request = Request::builder().header(ORIGIN, origin).header("sec-fetch-site", site);
            let checked = check_origin(
                &Method::POST,
                request.headers_ref().unwrap(),
                Some(&host.parse().unwrap()),
            );
            assert_eq!(checked.is_ok(), passes, "{origin} {host} {site}");
        }
    }

    #[test]
    fn a_foreign_page_changes_nothing() {
        let authority: Authority = "localhost:7272".parse().unwrap();
        let check = |method: Method, name: &'static str, value: &str| {
            let headers = HeaderMap::from_iter([(
                http::HeaderName::from_static(name),
                http::HeaderValue::from_str(value).unwrap(),
            )]);
            check_origin(&method, &headers, Some(&authority)).is_ok()
        };
        for origin in ["http://localhost:7272", "https://LOCALHOST:7272"] {
            assert!(check(Method::POST, "origin", origin), "{origin}");
        }
        for origin in [
            "null",
            "http://localhost:3000",
            "http://localhost",
            "http://evil.example",
            "",
            "localhost:7272",
        ] {
            assert!(!check(Method::POST, "origin", origin), "{origin}");
            assert!(!check(Method::DELETE, "origin", origin), "{origin}");
            assert!(check(Method::GET, "origin", origin), "{origin}");
        }
        assert!(!check(Method::PUT, "sec-fetch-site", "cross-site"));
        assert!(check(Method::PUT, "sec-fetch-site", "same-origin"));
        assert!(check(Method::PUT, "sec-fetch-site", "none"));
    }
}
