//! Memory for bodies: taken before a byte is read, given back when the request is done with it.
//!
//! What consumers have not taken yet of their answers has a share of its own, as large as that of publishes.
//!
//! Publishes are refused where it is used up. Everything else waits for its own, smaller share, which only bodies that are
//! bounded in size and time can hold: an acknowledgement is never refused because publishers fill the memory.

use super::Error;
use super::intake::Ticket;
use super::large::Reservation;
use crate::share::{MemoryAccount, Oversize, Pool, Taken, Tenant, Use};
use crate::task::guarded_bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A body counts in steps of this size, which covers what a small request takes beside its body.
const UNIT: u64 = 1024;
const PUBLISH_MIN: u64 = 8 << 20;
const PUBLISH_MAX: u64 = 1 << 30;
const OTHERS_MIN: u64 = 1 << 20;

/// Memory for what clients send, and for what they have not read yet.
#[derive(Debug)]
pub struct Budget {
    publish: Arc<Pool>,
    others: Arc<Pool>,
    answers: Arc<Pool>,
    /// How many publishes it has refused.
    pub(super) refused: AtomicU64,
}

/// Bytes that are taken; dropping it gives them back.
#[derive(Debug, Default)]
pub struct Hold(Option<Taken>, Option<Ticket>, Option<Arc<Reservation>>);

impl From<Reservation> for Hold {
    fn from(memory: Reservation) -> Self {
        Self(None, None, Some(Arc::new(memory)))
    }
}

/// Whose share a body takes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetPart {
    /// Refused when there is none.
    Publish,
    /// Waits.
    Others,
    /// Messages on their way to consumers; waits.
    Answers,
}

impl Hold {
    /// Takes so many bytes out of it, or all that are left.
    pub fn split(&mut self, bytes: u64) -> Self {
        Self(self.0.as_mut().map(|held| held.split(whole(bytes))), None, self.2.clone())
    }

    pub(super) fn is_large(&self) -> bool {
        self.2.is_some()
    }

    /// The same bytes. If they are a large body, they keep its memory too.
    #[must_use]
    pub fn share_with(&self, bytes: bytes::Bytes) -> bytes::Bytes {
        if self.is_large() { guarded_bytes(bytes, self.2.clone()) } else { bytes }
    }

    /// The bytes count for their queue as long as they are held.
    pub(super) fn attach(&mut self, ticket: Option<Ticket>) {
        self.1 = ticket;
    }
}

const fn whole(bytes: u64) -> u64 {
    bytes.div_ceil(UNIT).saturating_mul(UNIT)
}

impl Budget {
    /// A budget of `bytes` for publishes, or a tenth of the memory limit, within bounds.
    pub fn new(bytes: Option<u64>, memory_limit: u64) -> Self {
        Self::charged_to(&Arc::default(), bytes, memory_limit)
    }

    /// The same, within an account.
    pub fn charged_to(account: &Arc<MemoryAccount>, bytes: Option<u64>, memory_limit: u64) -> Self {
        let bytes = bytes.unwrap_or((memory_limit / 10).clamp(PUBLISH_MIN, PUBLISH_MAX));
        let pool = |purpose, bytes: u64| {
            account.pool(purpose, (bytes / UNIT).max(1) * UNIT, Oversize::Waits)
        };
        Self {
            publish: pool(Use::Publishes, bytes),
            others: pool(Use::Workers, (bytes / 4).max(OTHERS_MIN)),
            answers: pool(Use::Deliveries, bytes),
            refused: 0.into(),
        }
    }

    const fn pool(&self, part: BudgetPart) -> &Arc<Pool> {
        match part {
            BudgetPart::Publish => &self.publish,
            BudgetPart::Others => &self.others,
            BudgetPart::Answers => &self.answers,
        }
    }

    /// Makes `hold` cover `bytes` in all. Other bodies than publishes wait for that.
    ///
    /// # Errors
    /// There is none left for a publish.
    #[cfg(test)]
    pub(crate) async fn cover(
        &self,
        part: BudgetPart,
        hold: &mut Hold,
        bytes: u64,
    ) -> Result<(), Error> {
        self.cover_for(&None, part, hold, bytes).await
    }

    /// The same within a tenant's share.
    pub async fn cover_for(
        &self,
        tenant: &Tenant,
        part: BudgetPart,
        hold: &mut Hold,
        bytes: u64,
    ) -> Result<(), Error> {
        let pool = self.pool(part);
        hold.0.take_if(|held| !held.is_from(pool));
        let held = hold.0.get_or_insert_with(|| pool.nothing(tenant));
        let all = whole(bytes).min(pool.total());
        let missing = all.saturating_sub(held.amount());
        if missing == 0 || pool.try_add(held, missing) {
            return Ok(());
        } else if part == BudgetPart::Publish {
            return Err(self.refuse(pool.spare(tenant), bytes));
        }
        // Two bodies that each held a part could wait for each other.
        hold.0 = None;
        hold.0 = Some(pool.take(tenant, all).await);
        Ok(())
    }

    pub(super) fn refuse(&self, free: u64, bytes: u64) -> Error {
        self.refused.fetch_add(1, Relaxed);
        Error::no_memory(free, bytes)
    }

    /// Bytes that a publish can take now.
    pub fn free(&self) -> u64 {
        self.publish.room(&None)
    }

    /// Bytes of the whole share of publishes.
    pub fn max(&self) -> u64 {
        self.publish.total()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_publish_is_refused_where_the_budget_is_used_up_and_an_ack_is_not() {
        let budget = Budget::new(Some(64 << 10), 0);
        let (mut first, mut second, mut ack) = Default::default();
        assert!(budget.cover(BudgetPart::Publish, &mut first, 60 << 10).await.is_ok());
        assert!(budget.cover(BudgetPart::Publish, &mut second, 5 << 10).await.is_err());
        assert_eq!(budget.free(), 4 << 10);
        // Nothing is held by who was refused.
        assert!(budget.cover(BudgetPart::Publish, &mut second, 4 << 10).await.is_ok());
        assert!(budget.cover(BudgetPart::Others, &mut ack, 256 << 10).await.is_ok());
        drop((first, second));
        assert_eq!(budget.free(), budget.max());
    }

    #[tokio::test]
    async fn steps_add_up_to_the_whole_and_not_to_more() {
        let budget = Budget::new(Some(64 << 10), 0);
        let mut hold = Hold::default();
        for bytes in [1, 1024, 1025, 10 << 10, 10 << 10] {
            assert!(budget.cover(BudgetPart::Publish, &mut hold, bytes).await.is_ok());
        }
        assert_eq!(budget.free(), 54 << 10);
    }

    #[tokio::test]
    async fn other_bodies_wait_for_each_other() {
        let budget = Budget::new(Some(0), 0);
        let (mut first, mut second) = Default::default();
        assert!(budget.cover(BudgetPart::Others, &mut first, 1 << 20).await.is_ok());
        let waits = budget.cover(BudgetPart::Others, &mut second, 1);
        assert!(timeout(Duration::from_millis(20), waits).await.is_err());
        drop(first);
        assert!(budget.cover(BudgetPart::Others, &mut second, 1).await.is_ok());
    }

    #[test]
    fn it_is_a_tenth_of_memory_within_bounds() {
        for (limit, bytes) in [(0, 8 << 20), (256 << 20, 26_843_136), (1 << 40, 1 << 30)] {
            assert_eq!(Budget::new(None, limit).max(), bytes, "{limit}");
        }
    }
}
