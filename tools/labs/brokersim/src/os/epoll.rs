//! `epoll(7)` and `eventfd(2)`, as mio uses them: edge-triggered, and with each descriptor in one epoll.

use super::Os;
use super::threads::Wait;
use libc::epoll_event;
use std::collections::BTreeMap;

/// Simulated descriptors begin far beyond real ones, so a call that is not replaced fails with `EBADF`. Numbers are never used again.
pub(super) const FIRST_DESCRIPTOR: i32 = 1 << 29;
pub(super) const FIRST_SOCKET: i32 = 1 << 30;

#[derive(Debug, Default)]
pub(super) struct Epolls {
    opened: i32,
    /// For each descriptor its epoll, the events that it is watched for, and its token.
    watches: BTreeMap<i32, (i32, u32, u64)>,
    /// For each epoll the descriptors that have changed.
    changed: BTreeMap<i32, Vec<i32>>,
}

impl Os {
    /// An epoll or an eventfd. Neither needs more state than its number.
    pub(super) fn open_descriptor(&mut self) -> i32 {
        self.epolls.opened += 1;
        FIRST_DESCRIPTOR + self.epolls.opened
    }

    pub(super) fn watch(&mut self, epoll: i32, fd: i32, event: epoll_event) {
        self.epolls.watches.insert(fd, (epoll, event.events, event.u64));
        if fd >= FIRST_SOCKET {
            self.notify(fd);
        }
    }

    pub(super) fn unwatch(&mut self, fd: i32) {
        self.epolls.watches.remove(&fd);
    }

    pub(super) fn notify(&mut self, fd: i32) {
        let Some(&(epoll, ..)) = self.epolls.watches.get(&fd) else { return };
        let changed = self.epolls.changed.entry(epoll).or_default();
        if !changed.contains(&fd) {
            changed.push(fd);
            self.wake(Wait::Epoll(epoll), 1);
        }
    }

    pub(super) fn take_events(&mut self, epoll: i32, most: usize) -> Vec<epoll_event> {
        let changed = self.epolls.changed.entry(epoll).or_default();
        let taken = Vec::from_iter(changed.drain(..most.min(changed.len())));
        let event = |fd| {
            let (_, wanted, token) = *self.epolls.watches.get(&fd)?;
            let events = if fd >= FIRST_SOCKET { self.net.events(fd) } else { libc::EPOLLIN };
            let events = events as u32 & (wanted | (libc::EPOLLERR | libc::EPOLLHUP) as u32);
            (events != 0).then_some(epoll_event { events, u64: token })
        };
        taken.into_iter().filter_map(event).collect()
    }
}
