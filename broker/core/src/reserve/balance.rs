//! What the reserve must hold, and what it can pay for. Pure; all figures are bytes.

use super::Class;
use crate::api::Fault;
use crate::share::{JobRoom, StateBytes};
use plimsoll::{Level, LimitReason, Limited, Reserve, WriteClass};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Files that only acks, purges and deletions may take.
const LAST_FILES: u64 = 2;
/// Files of a shard in use beside its snapshots: some events, partly filled files, and its high-water marks.
const SHARD_FILES: u64 = 5;
/// The fewest files that no shard claims.
const SHARED_FILES: u64 = 4;
/// The end of an event log's last file is kept for acks and purges too.
const LAST_BYTES: u64 = 16 << 10;
/// Every leader in a cluster decides by its own reserve, and all replicas pay.
const LEADERS: u64 = 3;
/// A replica at level reserve keeps copies of large messages in memory and in its Raft log. It takes them up to so many unwritten bytes.
const UNWRITTEN_MAX: u64 = 48 << 20;

/// What a shard would write on a full disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Needs {
    /// Its smallest snapshot now.
    pub(crate) now: u64,
    /// The same once workers have given its backlog back; 0 if it holds nothing.
    pub(crate) later: u64,
    /// What a snapshot with all details takes beyond that.
    pub(crate) details: u64,
    /// The pages of dead messages, if workers reject its backlog.
    pub(crate) pages: u64,
    /// The snapshot that is under way.
    pub(crate) writing: u64,
    /// The files of its event log that will return to the reserve.
    pub(crate) taken: u64,
    pub(crate) memory: StateBytes,
}

/// A shard's part of the reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    /// Two snapshots, and the events between them.
    total: u64,
    /// What it has not taken of that.
    unspent: u64,
    /// With less than this, its next snapshot may not fit.
    least: u64,
    writing: u64,
    /// Every replica must also have memory for the shard's state.
    pub(crate) memory: StateBytes,
}

/// What a node tells the leaders of its shards: the bytes that its reserve can pay for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Shares {
    pub(super) is_low: bool,
    pub(super) is_full: bool,
    copies: u64,
    new_work: u64,
    /// Bytes of its Raft entries that are not in their logs yet.
    #[serde(default)]
    pub(crate) unwritten: u64,
    /// Its disk is at level soft or worse.
    #[serde(default)]
    pub(super) is_short: bool,
    /// None at level reserve: a shard then refuses publishes by itself, or goes on without that node.
    #[serde(default)]
    pub(super) job_room: Option<JobRoom>,
}

impl Shares {
    /// The bytes of large messages that may be copied.
    pub(super) fn for_parts(self, memory_limit: u64) -> u64 {
        let most =
            if memory_limit == 0 { UNWRITTEN_MAX } else { UNWRITTEN_MAX.min(memory_limit / 6) };
        self.copies.min(most.saturating_sub(self.unwritten))
    }

    pub(crate) fn least(self, other: Self) -> Self {
        Self {
            is_low: self.is_low || other.is_low,
            is_full: self.is_full || other.is_full,
            copies: self.copies.min(other.copies),
            new_work: self.new_work.min(other.new_work),
            unwritten: self.unwritten.max(other.unwritten),
            is_short: self.is_short || other.is_short,
            job_room: self.job_room.into_iter().chain(other.job_room).reduce(JobRoom::least),
        }
    }

    pub(super) fn take(&mut self, class: Class, bytes: u64) -> Result<(), Fault> {
        let share = match class {
            Class::FreesSpace | Class::Bookkeeping => return Ok(()),
            Class::Copy => &mut self.copies,
            Class::NewWork => &mut self.new_work,
        };
        *share = share.checked_sub(bytes).ok_or_else(|| refusal("a replica's"))?;
        Ok(())
    }
}

fn refusal(whose: &str) -> Fault {
    let why = format!("{whose} disk is full, and the rest of the reserve is kept for workers");
    Limited::new(
        LimitReason::Disk,
        WriteClass::Coordination,
        Level::Reserve,
        Duration::from_secs(5),
        why,
    )
    .into()
}

/// The reserve beside the sum of all claims.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Balance {
    reserve: Reserve,
    is_replicated: bool,
    all: Claim,
}

impl Balance {
    pub(super) fn new<'a>(
        reserve: Reserve,
        is_replicated: bool,
        claims: impl Iterator<Item = &'a Claim>,
        catalogue: u64,
    ) -> Self {
        let empty = Self { reserve, is_replicated, all: Claim::default() };
        let (last, catalogue) = (empty.files(LAST_FILES), empty.cost(catalogue));
        let own =
            Claim { total: last + catalogue, unspent: last + catalogue, least: last, ..empty.all };
        let all = claims.fold(own, |sum, one| Claim {
            total: sum.total + one.total,
            unspent: sum.unspent + one.unspent,
            least: sum.least + one.least,
            writing: sum.writing + one.writing,
            ..sum
        });
        Self { all, ..empty }
    }

    /// What records take in small files, with headers and unused ends. A replica writes them to its Raft log too.
    const fn cost(&self, bytes: u64) -> u64 {
        bytes * if self.is_replicated { 7 } else { 3 } / 2
    }

    /// The inverse of [`Self::cost`].
    const fn buys(&self, space: u64) -> u64 {
        space / self.cost(2) * 2
    }

    const fn files(&self, count: u64) -> u64 {
        count * self.reserve.file_size * if self.is_replicated { 2 } else { 1 }
    }

    pub(crate) const fn file_size(&self) -> u64 {
        self.reserve.file_size
    }

    /// The part that pays for details, copies and new work.
    fn shared(&self) -> u64 {
        (self.reserve.minimum / 2).max(self.files(SHARED_FILES))
    }

    pub(super) fn target(&self) -> u64 {
        (self.all.total + self.shared()).next_multiple_of(self.file_size().max(1))
    }

    pub(crate) fn claim(&self, needs: &Needs) -> Claim {
        let files = if needs.later > 0 { self.files(SHARD_FILES) } else { 0 };
        let cycle = self.cost(2 * needs.later + needs.later / 2) + files;
        let (details, writing) = (self.cost(needs.details), self.cost(needs.writing));
        let next = self.cost(needs.later).max(writing) + files / 2;
        Claim {
            // Pages are copies, so their room is left unclaimed.
            total: cycle + details + self.cost(needs.pages),
            unspent: cycle.saturating_sub(needs.taken).max(next)
                + if self.is_disk_full() { 0 } else { details },
            least: self.cost(needs.now + needs.now / 8) + files / 2,
            writing,
            memory: needs.memory,
        }
    }

    /// Whether writes take reserved files, or soon will. Without a reserve there is nothing to decide.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.reserve.target > 0 && self.reserve.disk_free < self.shared()
    }

    /// Whether the reserve holds what all shards claim.
    pub(crate) const fn covers_claims(&self) -> bool {
        self.reserve.held >= self.all.unspent || self.reserve.target == 0
    }

    /// What nobody claims.
    pub(crate) const fn unclaimed(&self) -> u64 {
        let left = self.reserve.held.saturating_sub(self.all.unspent);
        if self.is_replicated { left / LEADERS } else { left }
    }

    const fn available(&self) -> u64 {
        self.reserve.disk_free.saturating_add(self.reserve.held + self.reserve.substitutes)
    }

    pub(crate) const fn is_any_writing(&self) -> bool {
        self.all.writing > 0
    }

    /// Whether the state must stop growing, or a snapshot may not fit. `room` is what a log has left in its last file.
    pub(crate) fn is_low(&self, room: u64) -> bool {
        self.is_disk_full() && self.available() + room < self.all.least
    }

    /// Whether only the last part is left. Gives the space that must be freed then.
    pub(crate) fn used_up(&self, room: u64) -> Option<u64> {
        let is_used_up =
            self.is_disk_full() && self.available() <= self.files(LAST_FILES) && room < LAST_BYTES;
        is_used_up.then(|| self.space_needed())
    }

    /// With so much space, every shard can write its snapshot.
    pub(crate) fn space_needed(&self) -> u64 {
        self.all.least + self.shared()
    }

    /// So many bytes of events make a snapshot due on a full disk.
    pub(crate) fn events_max(&self, needs: &Needs, room: u64) -> u64 {
        self.file_size().max(if self.is_low(room) { 0 } else { needs.later / 2 })
    }

    /// The largest snapshot that a shard may begin now, whatever it holds.
    pub(crate) fn snapshot_max(&self, needs: &Needs) -> u64 {
        let paid = needs.later.max(self.file_size() / 2) + self.buys(self.unclaimed());
        match (self.is_disk_full(), self.covers_claims()) {
            _ if self.reserve.target == 0 => u64::MAX,
            (false, true) => paid + needs.details,
            (false, false) => self.buys(self.files(SHARED_FILES)),
            (true, true) => paid,
            (true, false) => 0,
        }
    }

    /// The same while another replica's disk is full. Of its reserve, only the claim and the shared part are known.
    pub(crate) fn snapshot_max_of_follower(&self, needs: &Needs) -> u64 {
        needs.later + self.buys(self.shared() / LEADERS / 2)
    }

    /// The largest snapshot that the reserve may grow for.
    pub(crate) fn growth_max(&self) -> u64 {
        if self.is_disk_full() { 0 } else { self.buys(self.reserve.disk_free / 4) }
    }

    /// Whether a snapshot that cannot be smaller fits. Half of one would take the room of the purge that makes it smaller.
    pub(crate) fn fits_smallest(&self, bytes: u64, room: u64) -> bool {
        let last = if bytes > self.file_size() / 2 { self.files(LAST_FILES) } else { 0 };
        bytes
            <= self
                .buys(self.available().saturating_sub(self.all.writing + last))
                .saturating_add(self.buys(room))
    }

    /// The space that a write may take.
    fn share(&self, class: Class, room: u64) -> u64 {
        let unclaimed = self.unclaimed();
        let share = match class {
            _ if self.reserve.target == 0 => u64::MAX,
            Class::FreesSpace => u64::MAX,
            Class::Copy if self.is_replicated => unclaimed,
            Class::Copy => unclaimed + self.reserve.substitutes + room,
            Class::Bookkeeping => unclaimed + room,
            Class::NewWork if planted!("new_work_takes_reserve") => u64::MAX,
            // It will be in snapshots too, and must leave some for copies.
            Class::NewWork if self.is_replicated => {
                unclaimed.saturating_sub(self.shared() / 4 / LEADERS) / 3
            }
            Class::NewWork => unclaimed.saturating_sub(self.shared() / 4) / 3,
        };
        share.saturating_add(self.reserve.disk_free)
    }

    pub(super) fn shares(&self, is_short: bool, job_room: Option<JobRoom>) -> Shares {
        let [copies, new_work] =
            [Class::Copy, Class::NewWork].map(|class| self.buys(self.share(class, 0)));
        Shares {
            is_low: self.is_low(0),
            is_full: self.is_disk_full(),
            copies,
            new_work,
            unwritten: 0,
            is_short,
            job_room,
        }
    }

    /// Whether a write may begin.
    pub(crate) fn allows(&self, class: Class, bytes: u64, room: u64) -> bool {
        self.cost(bytes) <= self.share(class, room)
    }

    /// The same, with what the client is told.
    pub(crate) fn admit(&self, class: Class, bytes: u64, room: u64) -> Result<(), Fault> {
        self.allows(class, bytes, room).then_some(()).ok_or_else(|| refusal("the"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: u64 = 64 << 10;

    /// One shard on a full disk, with a reserve that lacks so much.
    fn balance(needs: &Needs, missing: u64) -> Balance {
        let mut reserve = Reserve::default();
        (reserve.file_size, reserve.minimum, reserve.target) = (FILE, 50 * FILE, 50 * FILE);
        let claim = Balance::new(reserve, false, [].iter(), 0).claim(needs);
        reserve.target = Balance::new(reserve, false, [claim].iter(), 0).target();
        reserve.held = reserve.target.saturating_sub(missing);
        Balance::new(reserve, false, [claim].iter(), 0)
    }

    #[test]
    fn as_the_reserve_runs_out_new_work_stops_first_and_deliveries_last() {
        for size in [100, 1 << 20, 50 << 20] {
            let needs = Needs { now: size, later: size, ..Needs::default() };
            let first = |stops: &dyn Fn(Balance) -> bool| {
                (0..10_000).find(|files| stops(balance(&needs, files * FILE))).unwrap()
            };
            let order = [
                0,
                first(&|of| !of.allows(Class::NewWork, 100, 0)),
                first(&|of| !of.allows(Class::Copy, 100, 0)),
                first(&|of| of.is_low(0)),
                first(&|of| of.used_up(0).is_some()),
            ];
            assert!(order.is_sorted_by(|one, next| one < next), "{size}: {order:?}");
            assert!(order[3] < first(&|of| !of.fits_smallest(size, 0)));
        }
    }

    #[test]
    fn a_snapshot_fits_behind_the_largest_one_and_its_events() {
        for later in [100, 1 << 20, 50 << 20] {
            let needs = Needs { now: 50, later, ..Needs::default() };
            let whole = balance(&needs, 0);
            let taken = whole.cost(whole.snapshot_max(&needs) + whole.events_max(&needs, 0));
            assert!(
                balance(&Needs { now: later, taken, ..needs }, taken).fits_smallest(later, 0),
                "{later}"
            );
        }
    }
}
