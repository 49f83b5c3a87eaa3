//! Counts the connections of all protocols.

use super::lobby::{Lobby, Seat};
use crate::share::{Charge, MemoryAccount, Use};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// About the memory of an idle connection over AMQP, and what HTTP and TLS add. `tools/labs/memorylab` checks the first two
/// against the heap. The figure for TLS is the size of one record.
const CONNECTION: u64 = 8 << 10;
const HTTP: u64 = 40 << 10;
const TLS: u64 = 16 << 10;

/// The open connections. They are counted before there is a broker, too.
#[derive(Debug)]
pub struct Connections {
    open: AtomicUsize,
    max: usize,
    /// With more connections than these, those beyond take no publishes.
    publishers_max: usize,
    lobby: Arc<Lobby>,
    memory: OnceLock<Arc<MemoryAccount>>,
}

/// Counts a connection, until it is dropped.
#[derive(Debug)]
pub struct Counted {
    connections: Arc<Connections>,
    memory: Option<Charge>,
}

impl Counted {
    /// Charges the memory of the protocols that the connection speaks.
    pub fn speaks(&mut self, is_http: bool, has_tls: bool) {
        if let Some(memory) = &mut self.memory {
            memory.set(CONNECTION + HTTP * u64::from(is_http) + TLS * u64::from(has_tls));
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.connections.open.fetch_sub(1, Relaxed);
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
            memory: OnceLock::new(),
        })
    }

    pub(super) fn charge_to(&self, account: &Arc<MemoryAccount>) {
        self.memory.get_or_init(|| Arc::clone(account));
    }

    /// None before there is a broker.
    pub fn memory_account(&self) -> Option<&Arc<MemoryAccount>> {
        self.memory.get()
    }

    /// Whether there is no memory for another connection over HTTP.
    pub fn lack_memory(&self) -> bool {
        self.memory.get().is_some_and(|account| !account.admits_connection(true))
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
        let memory = self.memory.get().map(|account| account.charge(Use::Connections, CONNECTION));
        (Counted { connections: Arc::clone(self), memory }, self.open.fetch_add(1, Relaxed) + 1)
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
