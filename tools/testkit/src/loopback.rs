//! Loopback addresses for a server that must find its port free when it starts again.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// The addresses `127.a.b.*`, which no other test uses until this is dropped, in any process.
#[derive(Debug)]
pub struct Network {
    prefix: [u8; 2],
    /// Only one socket on the machine can have this address.
    _claim: TcpListener,
}

impl Network {
    #[must_use]
    pub fn claim() -> Self {
        // A network that was just given up comes last: stray clients of its test may still call it.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let claim = |_| {
            let number = std::process::id().wrapping_mul(61) + NEXT.fetch_add(1, Ordering::Relaxed);
            let [.., a, b] = number.to_be_bytes();
            let prefix = [1 + a % 250, b];
            let claim = TcpListener::bind((Ipv4Addr::new(127, prefix[0], b, 254), 7270)).ok()?;
            Some(Self { prefix, _claim: claim })
        };
        (0..1_000).find_map(claim).expect("a free loopback network")
    }

    /// One of its addresses, from 1 to 253.
    #[must_use]
    pub fn host(&self, number: usize) -> Ipv4Addr {
        Ipv4Addr::new(127, self.prefix[0], self.prefix[1], number.try_into().unwrap())
    }
}
