//! A shard's part in the [account of the reserve](crate::reserve).

use super::{Shard, Sink};
use crate::api::Fault;
use crate::reserve::{Balance, Class, Needs};
use crate::state::Queue;
use plimsoll::types::SizeClass;
use std::time::Duration;

/// The pause between two counts of the state, for each queue.
const COUNT_PAUSE: Duration = Duration::from_micros(100);
/// New work is claimed so soon, even if the shard is otherwise idle.
const CLAIM_WITHIN: Duration = Duration::from_millis(25);
/// On a full disk the balance is read again after so many bytes of events.
const CHECK_BYTES: u64 = 8 << 10;

/// Why a shard refuses workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    NoSpace,
    ReadOnly,
    Failing,
}

impl Blocked {
    /// The engine tells only in words why a log has stopped.
    pub(crate) fn if_read_only(why: &str) -> Option<Self> {
        const EROFS: i32 = 30;
        why.contains(&std::io::Error::from_raw_os_error(EROFS).to_string())
            .then_some(Self::ReadOnly)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Funds {
    pub(crate) needs: Needs,
    pub(crate) balance: Balance,
    /// Bytes of the smallest snapshot that the state's counts do not show.
    pub(crate) uncounted: u64,
    /// See [`Balance::is_low`] and [`Balance::used_up`].
    pub(crate) is_low: bool,
    pub(crate) used_up: Option<u64>,
    /// This disk has room, and that of a replica which gets the events has none.
    pub(crate) is_follower_full: bool,
    /// Memory has details that were left out of the log.
    pub(crate) is_reduced: bool,
    /// Commands wait until files are freed.
    pub(crate) is_paused: bool,
    /// With so many bytes of events in the journal, the next tick is due at once.
    pub(crate) check_at: Option<u64>,
    count_at: Duration,
}

impl Funds {
    pub(crate) fn is_any_disk_full(&self) -> bool {
        self.is_follower_full || self.balance.is_disk_full()
    }
}

impl<D: Sink> Shard<D> {
    /// Takes the real size of the smallest snapshot.
    pub(crate) fn measured(&mut self, bytes: u64) {
        self.funds.uncounted = bytes.saturating_sub(self.state.snapshot_size().0);
        self.funds.count_at = Duration::ZERO;
        self.update_claim();
    }

    fn count_state(&mut self, now: Duration) {
        let ((counted, more), funds) = (self.state.snapshot_size(), &mut self.funds);
        funds.count_at = now + COUNT_PAUSE * u32::try_from(self.queues.len()).unwrap_or(u32::MAX);
        funds.needs.now = counted + funds.uncounted;
        funds.needs.later = if counted > 0 { funds.needs.now + more } else { 0 };
        funds.needs.pages = self.state.page_bytes();
        // The details of a message go with it, and take less than this many times its entry.
        funds.needs.details = funds.needs.details.min(40 * funds.needs.now);
    }

    /// Tells the account what this shard needs, and reads the balance.
    pub(crate) fn update_claim(&mut self) {
        let now = self.time.elapsed();
        if now >= self.funds.count_at {
            self.count_state(now);
        }
        let (files, room, funds) =
            (self.journal.log().segments(), self.journal.log().room(), &mut self.funds);
        funds.needs.taken = files
            .iter()
            .filter(|file| {
                file.class == SizeClass::Tiny && file.capacity >= funds.balance.file_size()
            })
            .map(|file| file.capacity)
            .sum();
        funds.needs.memory = self.memory.bytes();
        let account = &self.shared.account;
        funds.balance = account.set_claim(self.layout.shard, account.balance().claim(&funds.needs));
        (funds.is_low, funds.used_up) = (funds.balance.is_low(room), funds.balance.used_up(room));
        funds.is_follower_full =
            !funds.balance.is_disk_full() && self.journal.log().has_full_follower();
        funds.is_low |= funds.is_follower_full && account.is_peer_low();
        funds.check_at = funds.is_any_disk_full().then(|| self.journal.event_bytes() + CHECK_BYTES);
        let history = &mut self.state.history;
        if !funds.is_any_disk_full() {
            history.is_merged = false;
        } else if funds.is_low && !history.is_merged {
            // That may be enough to go on.
            (history.is_merged, funds.count_at) = (true, Duration::ZERO);
            self.update_claim();
        }
    }

    /// Refuses a request whose events the reserve cannot pay for.
    pub(crate) fn admit(&mut self, class: Class, bytes: u64) -> Result<(), Fault> {
        self.next_tick = self.next_tick.min(self.time.elapsed() + CLAIM_WITHIN);
        if self.funds.balance.is_disk_full() {
            // One turn may take many requests, before any of them is written.
            self.funds.count_at = Duration::ZERO;
            self.update_claim();
        }
        if self.journal.log().has_full_follower() {
            self.shared.account.admit_for_follower(class, bytes)?;
        }
        match class {
            // The shard's claim pays for it.
            Class::Bookkeeping if self.funds.used_up.is_none() => Ok(()),
            _ => self.shared.account.balance().admit(class, bytes, 0),
        }
    }

    /// Why queues hold ready messages back, if that is for their disk.
    pub(crate) fn blocked(&self) -> Option<Blocked> {
        let waits =
            |queue: &Queue| queue.counts().ready > 0 && queue.deliveries_without_growth() == 0;
        let is_low = || self.funds.is_low && self.state.queues().any(|(_, queue)| waits(queue));
        let cause = self.cannot_write().map(|(cause, _)| cause);
        cause.or_else(|| is_low().then_some(Blocked::NoSpace))
    }

    /// Why no delivery can be written.
    pub(crate) fn cannot_write(&self) -> Option<(Blocked, String)> {
        let Funds { balance, used_up, .. } = &self.funds;
        let waits = self.journal.waits().map(|why| &**why);
        // A commit can fail for lack of space too, if its file's name needs a block.
        let failed = || self.last_failure(self.time.elapsed()).filter(|_| balance.is_disk_full());
        let why = waits.or_else(failed);
        let failing = self.journal.is_failing().then_some(Blocked::Failing);
        if let Some(cause) = why.and_then(Blocked::if_read_only).or(failing) {
            return Some((cause, why?.to_owned()));
        } else if !balance.is_disk_full() {
            return Some((Blocked::NoSpace, why?.to_owned()));
        }
        let why = used_up.map(|_| "the disk is full and the reserve is used up").or(why)?;
        let needed = balance.space_needed();
        Some((Blocked::NoSpace, format!("{why}; purge or delete a queue, or free {needed} bytes")))
    }
}
