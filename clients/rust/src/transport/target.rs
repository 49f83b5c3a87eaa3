//! Posts to a server that is not a broker, with the connections and certificates of this crate.

use super::tls::{Connector, Proxy, Tls, TlsFiles};
use super::{Wire, chain, url};
use crate::error::{Advice, Error};
use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Many servers close an idle connection after 5 s, and a request that meets that close fails.
const IDLE: Duration = Duration::from_secs(4);

/// A URL that takes posts over HTTP/1.1. Its path and query may be secret, so nothing shows them.
pub struct Target {
    uri: Uri,
    /// For a proxy that reads the requests. Through a tunnel it would reach the target.
    proxy_login: Option<HeaderValue>,
    pool: legacy::Client<Connector, Full<Bytes>>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Target").field(&self.uri.authority()).finish()
    }
}

impl Target {
    /// `ca` names the certificates to trust in place of the system's. `proxy` is a URL, and its `Proxy-Authorization`.
    ///
    /// # Errors
    /// It is not the URL of a web server, or `ca` cannot be read.
    pub fn new(url: &str, ca: Option<PathBuf>, proxy: Option<Proxy>) -> Result<Self, Error> {
        let wrong = |why| Error::invalid(&format_args!("cannot post to this URL: {why}"));
        let uri = url::parse(url).map_err(wrong)?;
        if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err(wrong("give credentials as a header, not before the host".into()));
        }
        let files = TlsFiles { ca, identity: None };
        let tls = (uri.scheme_str() == Some("https")).then(|| Tls::new(&files)).transpose()?;
        let mut pool = legacy::Client::builder(TokioExecutor::new());
        pool.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE);
        let proxy_login = proxy.as_ref().filter(|_| tls.is_none()).and_then(|of| of.1.clone());
        Ok(Self {
            uri,
            proxy_login,
            pool: pool.build(Connector::new(tls, Wire::H1).through(proxy)),
        })
    }

    /// Posts once, and follows no redirect. The response has what came of its body within `patience`, at most `read_max` bytes.
    ///
    /// # Errors
    /// No status came in time. The server may have acted on the request, unless the advice is [`Advice::Retry`].
    pub async fn post(
        &self,
        (mut headers, body): (HeaderMap, Bytes),
        patience: Duration,
        read_max: usize,
    ) -> Result<Response<Bytes>, Error> {
        // hyper leaves it out for an empty body, which some servers refuse (RFC 9110, 8.6).
        headers.insert(CONTENT_LENGTH, body.len().into());
        headers.extend(self.proxy_login.clone().map(|login| (PROXY_AUTHORIZATION, login)));
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = headers;
        let (end, failed) = (Instant::now() + patience, |why| Error::new(Advice::Unknown, why));
        let response = timeout_at(end, self.pool.request(request)).await;
        let response = response.map_err(|_| failed(format!("no response in {patience:?}")))?;
        let response = response.map_err(|error| {
            Error::new(
                if error.is_connect() { Advice::Retry } else { Advice::Unknown },
                chain(&error),
            )
        })?;
        let (head, mut body) = response.into_parts();
        // The status stands, even if the body breaks off.
        let mut read = BytesMut::new();
        while read.len() < read_max
            && Instant::now() < end
            && let Ok(Some(Ok(frame))) = timeout_at(end, body.frame()).await
        {
            read.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        read.truncate(read_max);
        Ok(Response::from_parts(head, read.freeze()))
    }
}
