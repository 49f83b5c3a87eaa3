//! Calls of the broker's API.

use crate::Api;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use plimsoll_broker::http::responses::ProblemBody;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// A hanging disk holds a read for 30 s. That is when the rest of the page is needed most.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why something cannot be shown or done.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: &str) -> Self {
        Self { status, message: message.to_owned() }
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn no_page() -> Self {
        Self::new(StatusCode::NOT_FOUND, "There is no page at this address.")
    }
}

/// What the API said.
pub(crate) type Answer<T> = Result<T, Problem>;

#[derive(Clone)]
pub(crate) struct Client {
    api: Api,
    bearer: Option<HeaderValue>,
}

impl Client {
    pub(crate) fn new(api: Api) -> Self {
        Self { api, bearer: None }
    }

    /// A client that shows this token in place of the viewer's credentials.
    pub(crate) fn with_token(&self, token: &str) -> Result<Self, Problem> {
        let mut bearer = HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|_| Problem::invalid("This is not a token."))?;
        bearer.set_sensitive(true);
        Ok(Self { api: self.api.clone(), bearer: Some(bearer) })
    }

    /// Reads a route. Like all paths here, `path` is what follows `/api/v1`.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Answer<T> {
        self.get_within(READ_TIMEOUT, path).await
    }

    /// The same with a time limit of the caller's.
    pub(crate) async fn get_within<T: DeserializeOwned>(
        &self,
        limit: Duration,
        path: &str,
    ) -> Answer<T> {
        let call = self.call(Method::GET, path, None);
        let late = |_| Problem::new(StatusCode::GATEWAY_TIMEOUT, "The broker took too long.");
        parse(tokio::time::timeout(limit, call).await.map_err(late)??.body())
    }

    /// Calls a route that changes something, and returns the body of its response.
    pub(crate) async fn change(&self, method: Method, path: &str, body: &Value) -> Answer<Bytes> {
        let body = (!body.is_null()).then(|| ("application/json", body.to_string()));
        Ok(self.call(method, path, body).await?.into_body())
    }

    /// Calls a route with a body and its type. A response that is no success is a problem.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, String)>,
    ) -> Result<Response<Bytes>, Problem> {
        let mut request = Request::builder().method(method).uri(format!("/api/v1{path}"));
        if let Some(bearer) = &self.bearer {
            request = request.header(AUTHORIZATION, bearer);
        }
        let request = match body {
            Some((kind, body)) => request.header(CONTENT_TYPE, kind).body(body.into()),
            None => request.body(Bytes::new()),
        };
        let request = request.map_err(|_| Problem::invalid("The address is too long."))?;
        let response = (self.api)(request).await;
        if response.status().is_success() {
            return Ok(response);
        }
        let Ok(ProblemBody { code, message, .. }) = parse(response.body()) else {
            return Err(Problem::new(response.status(), "The broker gave no reason."));
        };
        // After too many failures the broker says 429 where it means 401.
        let is_login = code == "TOO_MANY_FAILED_LOGINS";
        let status = if is_login { StatusCode::UNAUTHORIZED } else { response.status() };
        Err(Problem { status, message })
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Answer<T> {
    serde_json::from_slice(body).map_err(|error| Problem {
        status: StatusCode::BAD_GATEWAY,
        message: format!("The broker's answer cannot be read: {error}"),
    })
}
