//! The ledger as all shards share it, and the tokens that it grants.

use super::ledger::{Denied, Ledger, Refusal, Token, Wanted};
use super::{History, Lender, Restore};
use crate::api::QueueId;
use crate::boot::{self, Time};
use crate::event::BucketId;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// No call waits for a disk. A delivery that draws from no bucket takes no lock.
#[derive(Debug)]
pub(crate) struct Grantor {
    ledger: Mutex<Ledger>,
    time: Time,
    /// Names the boot in events. If the machine does not tell, each start counts as another boot.
    pub(crate) boot: u64,
    is_used: AtomicBool,
    tidy_at: AtomicU64,
}

impl Grantor {
    pub(crate) fn new(
        secret: [u8; 16],
        bytes_max: usize,
        time: Time,
        is_in_cluster: bool,
    ) -> Arc<Self> {
        let boot = if time.boot() == boot::UNKNOWN { time.wall_ms() } else { time.boot() };
        let boot = boot::clock_id(boot);
        let mut ledger = Ledger::new(secret, bytes_max);
        ledger.is_in_cluster = is_in_cluster;
        let ledger = Mutex::new(ledger);
        Arc::new(Self { ledger, time, boot, is_used: false.into(), tidy_at: u64::MAX.into() })
    }

    /// [`Tokens`] must not be dropped while this is held.
    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        let ledger = self.ledger.lock();
        self.is_used.store(true, Ordering::Relaxed);
        ledger
    }

    pub(crate) fn set_tenancy(&self, tenancy: Arc<crate::share::Tenancy>) {
        self.ledger.lock().tenancy = tenancy;
    }

    /// Why a request would be refused. Takes no token.
    pub(crate) fn refusal(
        &self,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId> + Clone,
        now: u64,
    ) -> Option<Refusal> {
        buckets.clone().next()?;
        self.ledger().obstacle(queue, buckets, false, now)
    }

    /// Why no message can go, given the buckets that all of them draw from.
    pub(crate) fn all_refused(
        &self,
        queue: QueueId,
        common: impl Iterator<Item = BucketId> + Clone,
        now: u64,
    ) -> Option<Refusal> {
        common.clone().next()?;
        self.ledger().obstacle(queue, common, true, now)
    }

    /// A token of each bucket, or none of any.
    pub(crate) fn request(
        self: &Arc<Self>,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId> + Clone,
        wanted: Wanted,
        now: u64,
    ) -> Result<Tokens, Denied> {
        if buckets.clone().next().is_none() {
            return Ok(Tokens::default());
        }
        let tokens = self.ledger().draw(queue, buckets, wanted, now)?;
        let tokens = tokens.into_iter().map(|token| (0, token)).collect();
        Ok(Tokens(Some(Box::new(Granted { grantor: Arc::clone(self), tokens, watched: None }))))
    }

    /// See [`Ledger::share`].
    pub(crate) fn share(&self, name: &str) {
        let mut ledger = self.ledger();
        ledger.share(name, self.time.boot_us());
    }

    /// A lender for one term, with as much memory as this.
    pub(crate) fn lender(&self, term: u64) -> Lender {
        Lender::new(term, self.ledger().emptied())
    }

    /// See [`Ledger::restore`].
    pub(crate) fn restore(&self, history: &History) -> Restore {
        self.ledger().restore(history, self.boot, self.time.boot_us(), &self.time.stamp())
    }

    /// All shards are restored. Until now nothing could be evicted: the next one might have declared a longer window.
    pub(crate) fn begin_evicting(&self) {
        self.tidy_at.store(0, Ordering::Relaxed);
    }

    /// Evicts some empty buckets, if that is due. Says whether more are to be looked at.
    pub(crate) fn tidy(&self, now: u64) -> bool {
        let is_due =
            || self.is_used.load(Ordering::Relaxed) && now >= self.tidy_at.load(Ordering::Relaxed);
        if is_due() {
            let mut ledger = self.ledger();
            let bytes = ledger.tidy(now);
            self.is_used.store(bytes.is_some(), Ordering::Relaxed);
            self.tidy_at.store(now + ledger.tidy_pause(), Ordering::Relaxed);
        }
        is_due()
    }
}

/// Pending tokens. They travel with their deliveries, and give themselves back if they are dropped.
#[derive(Debug, Default)]
pub(crate) struct Tokens(Option<Box<Granted>>);

#[derive(Debug)]
struct Granted {
    grantor: Arc<Grantor>,
    /// Each with the number of its delivery in the batch, in that order.
    tokens: Vec<(usize, Token)>,
    watched: Option<Arc<()>>,
}

impl Tokens {
    /// Adds those of the `nth` delivery.
    pub(crate) fn add(&mut self, nth: usize, mut more: Self) {
        more.0.iter_mut().flat_map(|more| &mut more.tokens).for_each(|(of, _)| *of = nth);
        match (&mut self.0, more.0) {
            (Some(all), Some(mut more)) => all.tokens.append(&mut more.tokens),
            (None, more) => self.0 = more,
            (Some(_), None) => {}
        }
    }

    pub(crate) fn buckets(&self) -> impl Iterator<Item = BucketId> {
        self.0.iter().flat_map(|granted| &granted.tokens).map(|(_, token)| token.bucket)
    }

    /// A reference that lives while the tokens are pending; none if there are no tokens.
    pub(crate) fn watch(&mut self) -> Option<Weak<()>> {
        Some(Arc::downgrade(self.0.as_mut()?.watched.get_or_insert_default()))
    }

    /// Their deliveries must be handed over before this time.
    pub(crate) fn deadline(&self) -> u64 {
        let Some(Granted { grantor, tokens, .. }) = self.0.as_deref() else { return u64::MAX };
        let ledger = grantor.ledger();
        tokens.iter().map(|(_, token)| ledger.deadline(*token)).min().unwrap_or(u64::MAX)
    }

    /// Their deliveries are handed over now.
    pub(crate) fn spend(mut self) {
        self.spend_before(usize::MAX);
    }

    /// The deliveries before the `nth` are handed over now.
    pub(crate) fn spend_before(&mut self, nth: usize) {
        let Some(Granted { grantor, tokens, .. }) = self.0.as_deref_mut() else { return };
        let count = tokens.partition_point(|(of, _)| *of < nth);
        let mut ledger = grantor.ledger();
        let now = grantor.time.boot_us();
        tokens.drain(..count).for_each(|(_, token)| ledger.spend(token, now));
    }
}

impl Drop for Granted {
    fn drop(&mut self) {
        if !self.tokens.is_empty() && !planted!("token_kept") {
            let mut ledger = self.grantor.ledger();
            self.tokens.iter().for_each(|(_, token)| ledger.give_back(*token));
        }
    }
}
