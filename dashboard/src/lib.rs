//! The pages of the Plimsoll broker, made from the answers of its HTTP API.
//!
//! A page is a client of that API, with the credentials of its viewer. So the API alone enforces
//! rights and prefixes. Pages look at rights only to leave out what would be refused.
//!
//! This crate is internal: any release may change it.

mod actions;
mod assets;
mod cache;
mod chart;
mod client;
mod format;
mod gauge;
mod health;
mod layout;
mod notice;
mod pages;
mod params;
mod prefix;
mod response;
mod route;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod view;

use bytes::Bytes;
use std::pin::Pin;
use std::sync::Arc;

/// A response that is still to come.
pub type Reply = Pin<Box<dyn Future<Output = http::Response<Bytes>> + Send>>;

/// The broker's HTTP API, as one viewer reaches it.
///
/// It adds the viewer's credentials to each request. An `Authorization` header of the request wins.
pub type Api = Arc<dyn Fn(http::Request<Bytes>) -> Reply + Send + Sync>;

/// The dashboard of one broker. Clones share what was rendered lately.
#[derive(Clone, Debug, Default)]
pub struct Dashboard {
    cache: Arc<cache::Cache>,
}

impl Dashboard {
    /// Responds to a request whose path is `/ui` or begins with `/ui/`.
    ///
    /// The caller has checked `Host` and `Origin`, and adds the content security policy. The reply
    /// needs a Tokio runtime with timers.
    pub fn respond(&self, request: http::Request<Bytes>, api: Api) -> Reply {
        let cache = Arc::clone(&self.cache);
        Box::pin(async move {
            let response = route::respond(&cache, &request, client::Client::new(api)).await;
            match prefix::asked(request.headers()) {
                Some(prefix) => prefix::add(prefix, response),
                None => response,
            }
        })
    }
}
