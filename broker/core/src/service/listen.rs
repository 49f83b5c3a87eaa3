//! Events as they happen.

use super::{Caller, Error, ErrorKind, EventKind, Operation};
use crate::api::Fault;
use crate::feed::{BACKLOG_MAX, Filter, LISTENERS_MAX, Subscription};
use crate::share::{self, Taken};
use std::sync::Arc;
use std::time::Duration;

/// After so long without an event a protocol sends something, so that proxies keep the connection and a dead one is noticed.
const QUIET: Duration = Duration::from_secs(20);

/// Gets the events of this node.
#[derive(Debug)]
pub struct Listener {
    caller: Caller,
    events: Subscription,
    _place: Taken,
}

/// Why a listener gets no more events.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum ListenerEnd {
    /// Its token was revoked or has expired.
    #[error("the token or session has ended")]
    LoginEnded,
    /// The service stops.
    #[error("the broker is stopping")]
    Stopping,
    /// It did not read.
    #[error("too slow: {BACKLOG_MAX} terminal events were waiting")]
    TooSlow,
}

impl Caller {
    /// Listens to these kinds of events, of the queues whose names begin with `prefix`.
    ///
    /// # Errors
    /// As [`Caller::check_serving`], or too many listen already.
    pub async fn listen(&self, kinds: &[EventKind], prefix: &str) -> Result<Listener, Error> {
        self.check_serving(Operation::Monitor).await?;
        let filter = Filter {
            kinds: kinds.iter().fold(0, |all, kind| all | kind.bit()),
            asked: prefix.to_owned(),
            covered: self.grant().prefix.clone(),
            tenancy: self.grant().confined_to().map(|_| Arc::clone(self.broker().tenancy())),
        };
        let events = self.broker().feed().subscribe(filter).ok_or_else(|| {
            let said = format!("{LISTENERS_MAX} clients listen to events already");
            self.conceal(Fault::Unavailable(said.into()).into())
        })?;
        let place = self.service.listeners.try_take(self.sharer(), 1).ok_or_else(|| {
            let fault = Fault::Unavailable(share::spent("the listeners to events").into());
            Error { is_orderly: true, ..fault.into() }
        })?;
        Ok(Listener { caller: self.clone(), events, _place: place })
    }
}

impl Listener {
    /// Waits for events, each as JSON. Gives none after a quiet time. Safe to cancel.
    ///
    /// # Errors
    /// Why no more will come.
    pub async fn next(&self) -> Result<Vec<String>, ListenerEnd> {
        let time = self.caller.broker().time();
        tokio::select! {
            biased;
            error = self.caller.ended() => Err(match error.kind {
                ErrorKind::Unauthorized => ListenerEnd::LoginEnded,
                _ => ListenerEnd::Stopping,
            }),
            events = self.events.next(|| time.wall_ms()) => events.ok_or(ListenerEnd::TooSlow),
            () = tokio::time::sleep(QUIET) => Ok(Vec::new()),
        }
    }
}
