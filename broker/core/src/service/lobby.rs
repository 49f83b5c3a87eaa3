//! Holds connections until they show a valid token, and closes them when places run short.
//!
//! A limit for each address would also refuse the workers that share an address with a broken one, behind a NAT or a proxy.

use super::lock;
use crate::access::{StrangerId, Strangers};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Once};
use tokio::sync::oneshot;

/// So many stay in any case, so that new workers have time for their first request.
const SPARED_MAX: usize = 64;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Lobby {
    strangers: Mutex<Strangers<oneshot::Sender<()>>>,
    spared: usize,
}

/// A connection's place in the lobby.
#[derive(Debug)]
pub struct Seat {
    lobby: Arc<Lobby>,
    id: StrangerId,
    left: Once,
}

impl Lobby {
    pub(super) fn new(connections_max: usize) -> Arc<Self> {
        let spared = (connections_max / 8).min(SPARED_MAX);
        Arc::new(Self { strangers: Strangers::new().into(), spared })
    }

    /// Adds a connection. It must close if the receiver gets a value.
    pub(super) fn enter(self: &Arc<Self>, address: IpAddr) -> (Seat, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let id = lock(&self.strangers).add(address, evict);
        (Seat { lobby: Arc::clone(self), id, left: Once::new() }, evicted)
    }

    /// Tells a connection to close, and returns whether there was one.
    pub(super) fn make_room(&self) -> bool {
        lock(&self.strangers).evict(self.spared).is_some_and(|evict| evict.send(()).is_ok())
    }
}

impl Seat {
    /// The connection has logged in. Only the first call takes a lock.
    pub fn leave(&self) {
        self.left.call_once(|| drop(lock(&self.lobby.strangers).remove(self.id)));
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.leave();
    }
}
