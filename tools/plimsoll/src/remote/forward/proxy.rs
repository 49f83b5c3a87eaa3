//! Which proxy the environment names for a URL.

use crate::output::{self, failure::Failure};
use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;

/// The proxy's URL, and the value of `Proxy-Authorization`. `Matcher::from_env` would silently go around a proxy that it cannot read.
pub(super) fn of(target: &str) -> Result<Option<(Uri, Option<HeaderValue>)>, Failure> {
    let Ok(target) = target.parse::<Uri>() else { return Ok(None) };
    let own = format!("{}_proxy", target.scheme_str().unwrap_or_default());
    let Some((name, url)) = variable(&own).or_else(|| variable("all_proxy")) else {
        return Ok(None);
    };
    let except = variable("no_proxy").unwrap_or_default().1;
    let through = |url: &str| Matcher::builder().all(url).no(&except).build().intercept(&target);
    // The matcher's `*` leaves out IP addresses.
    if except == "*" || through("http://any").is_none() {
        return Ok(None);
    }
    let is_usable = |uri: &Uri| {
        let has_port = uri.authority().is_some_and(|of| of.as_str() != of.host());
        uri.scheme_str() == Some("http")
            && has_port == uri.port().is_some()
            && !uri.to_string().contains('@')
    };
    let proxy = through(&url).filter(|of| is_usable(of.uri())).ok_or_else(|| {
        Failure::usage(format!(
            "{name}: expected http://HOST:PORT or http://USER:PASSWORD@HOST:PORT"
        ))
    })?;
    output::note(format_args!("posting through the proxy {} of {name}", proxy.uri()));
    Ok(Some((proxy.uri().clone(), proxy.basic_auth().cloned())))
}

/// Its name and value. Lower case comes first, as in curl.
fn variable(name: &str) -> Option<(String, String)> {
    [name.to_owned(), name.to_uppercase()].into_iter().find_map(|name| {
        let value = std::env::var_os(&name)?.to_string_lossy().trim().to_owned();
        (!value.is_empty()).then_some((name, value))
    })
}
