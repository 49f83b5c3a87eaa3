//! Builds responses.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use maud::Markup;

pub(crate) const HTML: &str = "text/html; charset=utf-8";

pub(crate) fn typed(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

pub(crate) fn html(status: StatusCode, page: Markup) -> Response<Bytes> {
    typed(status, HTML, page.into_string().into())
}

pub(crate) fn redirect(to: &str) -> Response<Bytes> {
    let mut response = typed(StatusCode::SEE_OTHER, HTML, Bytes::new());
    let to = HeaderValue::try_from(to).unwrap_or(HeaderValue::from_static("/ui/"));
    response.headers_mut().insert(LOCATION, to);
    response
}

/// Passes on the cookies that the API has set.
pub(crate) fn with_cookies(mut response: Response<Bytes>, from: &HeaderMap) -> Response<Bytes> {
    for cookie in from.get_all(SET_COOKIE) {
        response.headers_mut().append(SET_COOKIE, cookie.clone());
    }
    response
}
