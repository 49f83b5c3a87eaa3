//! Holds connections until they show a valid token, and closes them when places run short.
//!
//! A limit for each address would also refuse the workers that share an address with a broken one, behind a NAT or a proxy.

use super::{Caller, Error};
use crate::access::{StrangerId, Strangers};
use crate::api::Fault;
use crate::share::{self, Pool, Taken};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Once};
use tokio::sync::oneshot;

/// So many stay in any case, so that new workers have time for their first request.
const SPARED_MAX: usize = 64;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Lobby {
    strangers: Mutex<Strangers<oneshot::Sender<()>>>,
    spared: usize,
    /// For connections that have logged in.
    places: Arc<Pool>,
    /// A few more, so that a tenant's publishers cannot lock out its own consumers.
    kept: Arc<Pool>,
}

/// A connection's place in the lobby.
#[derive(Debug)]
pub struct Seat {
    lobby: Arc<Lobby>,
    id: StrangerId,
    left: Once,
    place: Mutex<Option<Taken>>,
}

impl Lobby {
    pub(super) fn new(connections_max: usize, publishers_max: usize) -> Arc<Self> {
        let spared = (connections_max / 8).min(SPARED_MAX);
        let kept = (connections_max - publishers_max).min(publishers_max / 8);
        let [places, kept] = [publishers_max, kept].map(|of| Pool::new(of as u64));
        Arc::new(Self { strangers: Strangers::new().into(), spared, places, kept })
    }

    /// Adds a connection. It must close if the receiver gets a value.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> (Seat, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let id = self.strangers.lock().add(address, evict);
        (Seat { lobby: Arc::clone(self), id, left: Once::new(), place: Mutex::default() }, evicted)
    }

    /// Tells a connection to close, and returns whether there was one.
    pub(super) fn make_room(&self) -> bool {
        self.strangers.lock().evict(self.spared).is_some_and(|evict| evict.send(()).is_ok())
    }
}

impl Seat {
    /// [Leaves](Self::leave), unless the caller's tenant has its share of the connections. A proxy's counts for the last tenant on it.
    pub fn leave_as(&self, caller: &Caller, is_publish: bool) -> Result<(), Error> {
        let tenant = caller.sharer();
        if tenant.is_none() && self.left.is_completed() {
            return Ok(());
        }
        let (mut place, Lobby { places, kept, .. }) = (self.place.lock(), &*self.lobby);
        if !place.as_ref().is_some_and(|of| of.is_of(tenant)) {
            let taken = places
                .try_take(tenant, 1)
                .or_else(|| (!is_publish && tenant.is_some()).then(|| kept.try_take(tenant, 1))?);
            if taken.is_none() && tenant.is_some() {
                let fault = Fault::Unavailable(share::spent("http.connections").into());
                return Err(Error { is_orderly: true, ..fault.into() });
            }
            *place = taken;
            self.leave();
        }
        Ok(())
    }

    /// The connection has logged in. Only the first call takes a lock.
    pub fn leave(&self) {
        self.left.call_once(|| drop(self.lobby.strangers.lock().remove(self.id)));
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.leave();
    }
}
