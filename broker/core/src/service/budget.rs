//! Memory for bodies: taken before a byte is read, given back when the request is done with it.
//!
//! What consumers have not taken yet of their answers has a share of its own, as large as that of publishes.
//!
//! Publishes are refused where it is used up. Everything else waits for its own, smaller share, which only bodies that are
//! bounded in size and time can hold: an acknowledgement is never refused because publishers fill the memory.

use super::Error;
use super::intake::Ticket;
use super::large::{Reservation, keeping};
use crate::share::{Pool, Taken, Tenant};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What one permit stands for: a semaphore counts in 32 bits.
const UNIT: u64 = 1024;
const PUBLISH_MIN: u64 = 8 << 20;
const PUBLISH_MAX: u64 = 1 << 30;
const OTHERS_MIN: u64 = 1 << 20;

/// Memory for what clients send, and for what they have not read yet.
#[derive(Debug)]
pub struct Budget {
    publish: Share,
    others: Share,
    answers: Share,
    /// How many publishes it has refused.
    pub(super) refused: AtomicU64,
}

#[derive(Debug)]
struct Share {
    free: Arc<Semaphore>,
    max: u32,
    /// The bytes that tenants hold.
    tenants: Arc<Pool>,
}

/// Bytes that are taken; dropping it gives them back.
#[derive(Debug, Default)]
pub struct Hold(Option<OwnedSemaphorePermit>, Option<Ticket>, Option<Arc<Shared>>);

/// What the parts of a hold keep together.
#[derive(Debug)]
enum Shared {
    OfTenant { _share: Taken },
    Large { _memory: Reservation },
}

#[doc(hidden)]
impl From<Reservation> for Hold {
    fn from(memory: Reservation) -> Self {
        Self(None, None, Some(Arc::new(Shared::Large { _memory: memory })))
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

impl Share {
    fn new(bytes: u64) -> Self {
        let max = u32::try_from(bytes / UNIT).unwrap_or(u32::MAX >> 4).max(1);
        let tenants = Pool::exact(u64::from(max) * UNIT);
        Self { free: Arc::new(Semaphore::new(max as usize)), max, tenants }
    }

    /// Never more than there is at all: a single body may take everything, and none waits for ever.
    fn units(&self, bytes: u64) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.max)
    }

    fn bytes_free(&self) -> u64 {
        self.free.available_permits() as u64 * UNIT
    }
}

impl Hold {
    /// Takes so many bytes out of it, or all that are left.
    pub fn split(&mut self, bytes: u64) -> Self {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(self.units());
        Self(self.0.as_mut().and_then(|held| held.split(units as usize)), None, self.2.clone())
    }

    pub(super) fn is_large(&self) -> bool {
        matches!(self.2.as_deref(), Some(Shared::Large { .. }))
    }

    /// The same bytes. If they are a large body, they keep its memory too.
    #[doc(hidden)]
    #[must_use]
    pub fn share_with(&self, bytes: bytes::Bytes) -> bytes::Bytes {
        if self.is_large() { keeping(bytes, self.2.clone()) } else { bytes }
    }

    /// The bytes count for their queue as long as they are held.
    pub(super) fn attach(&mut self, ticket: Option<Ticket>) {
        self.1 = ticket;
    }

    fn add(&mut self, more: OwnedSemaphorePermit) {
        match &mut self.0 {
            Some(held) => held.merge(more),
            None => self.0 = Some(more),
        }
    }

    fn units(&self) -> u32 {
        self.0.as_ref().map_or(0, |held| u32::try_from(held.num_permits()).unwrap_or(u32::MAX))
    }
}

impl Budget {
    /// A budget of `bytes` for publishes, or a tenth of the memory limit, within bounds.
    pub fn new(bytes: Option<u64>, memory_limit: u64) -> Self {
        let bytes = bytes.unwrap_or((memory_limit / 10).clamp(PUBLISH_MIN, PUBLISH_MAX));
        Self {
            publish: Share::new(bytes),
            others: Share::new((bytes / 4).max(OTHERS_MIN)),
            answers: Share::new(bytes),
            refused: 0.into(),
        }
    }

    fn share(&self, part: BudgetPart) -> &Share {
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
    pub async fn cover(&self, part: BudgetPart, hold: &mut Hold, bytes: u64) -> Result<(), Error> {
        self.cover_for(&None, part, hold, bytes).await
    }

    /// The same within a tenant's share.
    #[doc(hidden)]
    pub async fn cover_for(
        &self,
        tenant: &Tenant,
        part: BudgetPart,
        hold: &mut Hold,
        bytes: u64,
    ) -> Result<(), Error> {
        let share = self.share(part);
        let missing = share.units(bytes).saturating_sub(hold.units());
        if missing == 0 {
            return Ok(());
        }
        if tenant.is_some() {
            let all = u64::from(share.units(bytes)) * UNIT;
            hold.2 = None;
            let taken = match share.tenants.try_take(tenant, all) {
                Some(taken) => taken,
                None if part == BudgetPart::Publish => {
                    return Err(self.refuse(share.tenants.room(tenant), bytes));
                }
                None => Box::pin(share.tenants.take(tenant, all)).await,
            };
            hold.2 = Some(Arc::new(Shared::OfTenant { _share: taken }));
        }
        let free = Arc::clone(&share.free);
        let more = match part {
            BudgetPart::Publish => free.try_acquire_many_owned(missing).ok(),
            // What is held while more is waited for is bounded: a body of these is at most a quarter of the share.
            BudgetPart::Others | BudgetPart::Answers => free.acquire_many_owned(missing).await.ok(),
        };
        hold.add(more.ok_or_else(|| self.refuse(self.free(), bytes))?);
        Ok(())
    }

    pub(super) fn refuse(&self, free: u64, bytes: u64) -> Error {
        self.refused.fetch_add(1, Relaxed);
        Error::no_memory(free, bytes)
    }

    /// The tenants' shares of the memory for publishes, for a protocol whose publishes wait for them.
    #[doc(hidden)]
    pub fn publishers(&self) -> Arc<Pool> {
        Arc::clone(&self.publish.tenants)
    }

    /// Bytes that a publish can take now.
    pub fn free(&self) -> u64 {
        self.publish.bytes_free()
    }

    /// Bytes of the whole share of publishes.
    pub fn max(&self) -> u64 {
        u64::from(self.publish.max) * UNIT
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
