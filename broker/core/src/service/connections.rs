//! Counts the connections of all protocols.

use super::lobby::{Lobby, Seat};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::oneshot;

/// The open connections. They are counted before there is a broker, too.
#[derive(Debug)]
pub struct Connections {
    open: AtomicUsize,
    max: usize,
    /// With more connections than these, those beyond take no publishes.
    publishers_max: usize,
    lobby: Arc<Lobby>,
}

/// Counts a connection, until it is dropped.
#[derive(Debug)]
pub struct Counted(Arc<Connections>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Relaxed);
    }
}

impl Connections {
    /// At most `max`, of which `reserved` take everything except publishes.
    #[must_use]
    pub fn new(max: usize, reserved: usize) -> Arc<Self> {
        let publishers_max = max.saturating_sub(reserved);
        Arc::new(Self {
            open: 0.into(),
            max,
            publishers_max,
            lobby: Lobby::new(max, publishers_max),
        })
    }

    /// How many there are now.
    pub fn open(&self) -> usize {
        self.open.load(Relaxed)
    }

    /// How many there may be.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// More are open than may publish. A connection that came then publishes again when there are fewer.
    pub fn are_many(&self) -> bool {
        self.open() > self.publishers_max
    }

    /// So many more connections would take publishes.
    pub(super) fn left_for_publishers(&self) -> usize {
        self.publishers_max.saturating_sub(self.open())
    }

    /// One more connection, with how many there are now.
    pub fn count(self: &Arc<Self>) -> (Counted, usize) {
        (Counted(Arc::clone(self)), self.open.fetch_add(1, Relaxed) + 1)
    }

    /// Lists a connection as not logged in. It must close if the receiver gets a value.
    pub fn enter(&self, address: IpAddr) -> (Seat, oneshot::Receiver<()>) {
        self.lobby.enter(address)
    }

    /// Tells a connection that is not logged in to close, and returns whether there was one.
    pub fn make_room(&self) -> bool {
        self.lobby.make_room()
    }
}
