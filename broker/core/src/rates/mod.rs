//! How fast tenants may publish: token buckets and daily quotas, for every protocol. `docs/reference/rates.md` is the manual.
//!
//! The [`Limiter`] is one lock around a pure ledger. Without rates a publish does not take it.

mod account;
mod bucket;
mod charge;
mod ledger;
mod quota;
mod report;
mod store;
mod tally;
mod tenants;
#[cfg(test)]
mod tests;

pub use account::Allowance;
pub(crate) use account::Usage;
pub(crate) use charge::Charge;
pub(crate) use ledger::{Surface, Taken, Who};
pub(crate) use report::{FILL_BOUNDS, OTHER, Report};
pub(crate) use store::{Keeping, Stored};
pub(crate) use tally::{Cursor, Heard, Tally};
pub use tenants::{Tenant, Tenants};

use crate::api::{AttentionItem, Fault, PublishAnswer, RateLimit, Rates};
use crate::audit::{Action, Audit};
use crate::boot::Time;
use ledger::Ledger;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A tally waits so long for more changes, unless one is urgent.
pub(crate) const TALLY_EVERY: Duration = Duration::from_millis(100);

/// See the top of the file.
#[derive(Debug)]
pub(crate) struct Limiter {
    is_on: AtomicBool,
    /// How often the rates have changed, and how the present ones contradict each other.
    changed: Mutex<(u64, Vec<AttentionItem>)>,
    ledger: Mutex<Ledger>,
    /// The rates as they were set, and the nodes that are alive and that there are. Without tallies the ledger has this node's share.
    whole: Mutex<(Arc<Rates>, (u64, u64))>,
    /// The ledger's version after the last change that other nodes should hear of at once.
    urgent: watch::Sender<u64>,
    time: Time,
    /// The ledger's time and the boot time at the start. Setting the wall clock later changes nothing.
    start: (u64, u64),
    audit: Audit,
}

impl Limiter {
    /// It has no limits until they are [`set`](Self::set). `node` is 0 without a cluster.
    pub(crate) fn new(stored: &Stored, node: u32, time: Time, audit: Audit) -> Arc<Self> {
        let mut ledger = Ledger { source: (node, 0), ..Ledger::default() };
        // The wall clock may have been set back since the quotas were stored.
        let now = stored.restore(&mut ledger).max(time.wall_ms().saturating_mul(1_000));
        let start = (now, time.boot_us());
        let whole = Mutex::new((Arc::default(), (1, 1)));
        let (is_on, urgent) = Default::default();
        Arc::new(Self {
            is_on,
            changed: Mutex::default(),
            ledger: ledger.into(),
            whole,
            urgent,
            time,
            start,
            audit,
        })
    }

    /// The time is read under the lock, so that the ledger never sees it go back.
    fn ledger(&self) -> (MutexGuard<'_, Ledger>, u64) {
        let ledger = self.ledger.lock();
        (ledger, self.start.0 + self.time.boot_us().saturating_sub(self.start.1))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// A change copies them only while somebody holds this.
    pub(crate) fn rates(&self) -> Arc<Rates> {
        Arc::clone(&self.whole.lock().0)
    }

    /// Sets a [part](Rates::part) of the rates. It must be checked.
    pub(crate) fn set(&self, tenants: Option<&[&str]>, rates: Rates) {
        let mut whole = self.whole.lock();
        let (share, differs) = (rates.share(whole.1), whole.0.part(tenants) != rates);
        self.ledger().0.change_part(tenants, share);
        self.is_on.store(!rates.tiers.is_empty() || rates.node.per_second > 0, Ordering::Relaxed);
        if differs {
            let mut changed = self.changed.lock();
            let contradictions = rates.contradictions();
            contradictions.iter().for_each(|sentence| tracing::warn!("{sentence}"));
            let items = contradictions.into_iter();
            let items = items.map(|of| AttentionItem::of_settings(self.time.wall_ms(), of));
            *changed = (changed.0 + 1, items.collect());
        }
        Arc::make_mut(&mut whole.0).set_part(tenants, rates);
    }

    /// Rises with each change of the rates.
    pub(crate) fn revision(&self) -> u64 {
        self.changed.lock().0
    }

    /// This node is one of so many that are alive, and of so many in all. That matters only until there are tallies.
    pub(crate) fn share_among(&self, alive: u64, all: u64) {
        let mut whole = self.whole.lock();
        let (mut ledger, _) = self.ledger();
        if !ledger.has_tallies() && std::mem::replace(&mut whole.1, (alive, all)) != (alive, all) {
            ledger.change(whole.0.share(whole.1));
        }
    }

    /// All nodes of the cluster read tallies, so this one has the whole rates from now on.
    pub(crate) fn begin_tallies(&self) {
        let mut whole = self.whole.lock();
        let (mut ledger, _) = self.ledger();
        whole.1 = (1, 1);
        ledger.change(Rates::clone(&whole.0));
        ledger.begin_tallies(self.time.wall_ms().max(1));
    }

    /// What another node has not heard, when that is due. None before [`begin_tallies`](Self::begin_tallies).
    pub(crate) async fn tally(&self, cursor: Cursor) -> Option<Tally> {
        let cursor = cursor.in_start(self.ledger().0.source.1);
        if cursor.known > 0 && !cursor.is_cut() {
            let mut urgent = self.urgent.subscribe();
            let urgent = urgent.wait_for(|version| *version > cursor.known);
            let _ = tokio::time::timeout(TALLY_EVERY, urgent).await;
        }
        let (ledger, now) = self.ledger();
        ledger.tally(now, cursor)
    }

    pub(crate) fn hear(&self, node: u32, heard: &mut Heard, tally: Tally) {
        let (mut ledger, now) = self.ledger();
        ledger.hear(now, node, heard, tally);
    }

    /// A publisher without a token.
    pub(crate) fn anonymous(&self, address: IpAddr) -> Who {
        Who { account: self.ledger().0.account_of_address(address), tier: None }
    }

    pub(crate) fn report(&self) -> Report {
        let (mut ledger, now) = self.ledger();
        ledger.report(now)
    }

    pub(crate) fn tenants(&self, text: &str, limit: usize) -> Tenants {
        let (mut ledger, now) = self.ledger();
        ledger.tenants(now, self.time.wall_ms(), text, limit)
    }

    pub(crate) fn attention(&self) -> Vec<AttentionItem> {
        let (ledger, now) = self.ledger();
        [ledger.attention(now, self.time.wall_ms()), self.changed.lock().1.clone()].concat()
    }
}

/// Reads any bytes as a record of quotas, a cursor and a tally, for fuzzing.
pub(crate) fn parse(bytes: &[u8]) {
    let (mut ledger, mut stored) = (Ledger::default(), Stored::default());
    let tier = crate::api::Tier { per_second: 9, burst: 9, messages_per_day: 9, bytes_per_day: 9 };
    (ledger.rates.tiers, ledger.rates.default_tier) =
        ([("t".into(), tier)].into(), Some("t".into()));
    stored.take(bytes);
    let now = stored.restore(&mut ledger);
    ledger.begin_tallies(1);
    if let Ok(tally) = serde_json::from_slice(bytes) {
        ledger.hear(now, 2, &mut Heard::default(), tally);
    }
    ledger.tally(now, serde_json::from_slice(bytes).unwrap_or_default());
    ledger.report(now);
    ledger.take_records(true);
}

/// Who pays for one request.
#[derive(Debug)]
pub(crate) struct Payer {
    limiter: Arc<Limiter>,
    who: Who,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The limit that has refused the request or a part of it, with its longest hint.
    refused: Option<(RateLimit, Duration)>,
    /// What was left after its last publish, unless some was given back. So a usual publish looks at the ledger only once: after a
    /// sync, that is out of the processor's caches.
    left: Option<Budget>,
}

/// What a payer has left.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Budget {
    /// Its tier.
    pub tier: Option<Arc<str>>,
    /// Of each limit that applies, the node's too.
    pub allowances: [Option<Allowance>; 4],
    /// The limit that has refused this request or a part of it, with its longest hint.
    pub refused: Option<(RateLimit, Duration)>,
    /// When this was so, Unix milliseconds.
    pub wall_ms: u64,
}

/// Taken in advance. Dropping it gives all back.
#[derive(Debug)]
pub(crate) struct Reserved<'a> {
    payer: &'a Payer,
    taken: Taken,
    usage: Usage,
}

impl Reserved<'_> {
    pub(crate) fn keep(mut self) {
        self.usage = Usage::default();
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.payer.limiter.ledger().0.settle(&self.payer.who, &self.taken, self.usage);
    }
}

impl Payer {
    pub(crate) fn new(limiter: &Arc<Limiter>, who: Who) -> Self {
        Self { limiter: Arc::clone(limiter), who, seen: Mutex::default() }
    }

    pub(crate) fn tenant(&self) -> &str {
        &self.who.account
    }

    fn left(&self, ledger: &mut Ledger, now: u64) -> Budget {
        let (tier, allowances) = ledger.allowances(now, &self.who);
        Budget { tier, allowances, refused: None, wall_ms: self.limiter.time.wall_ms() }
    }

    /// Takes the cost of as many messages as fit, from the first one on.
    ///
    /// # Errors
    /// A message that is larger than a whole day's quota.
    pub(crate) fn take(&self, surface: Surface, wanted: &[Usage]) -> Result<Taken, Fault> {
        let (mut ledger, now) = self.limiter.ledger();
        let taken = ledger.take(now, &self.who, surface, wanted)?;
        let time = ledger.rates.demote_for;
        self.seen.lock().left = (surface == Surface::Publish).then(|| self.left(&mut ledger, now));
        if taken.is_urgent {
            self.limiter.urgent.send_replace(ledger.changes.version);
        }
        drop(ledger);
        if taken.has_demoted {
            let (name, time) = (&self.who.account, humantime::format_duration(time));
            let detail = format!("{name:?} stayed above its rate, and has half of it for {time}");
            tracing::warn!("{detail}");
            self.limiter.audit.note(Action::Demote, None, &detail);
        }
        if let Some(Fault::RateLimited(last)) = taken.refused.last() {
            let refused = &mut self.seen.lock().refused;
            if refused.is_none_or(|(_, hint)| hint < last.retry_after) {
                *refused = Some((last.by, last.retry_after));
            }
        }
        Ok(taken)
    }

    /// Whether a daily quota would refuse some of these.
    pub(crate) fn is_over_quota(&self, wanted: &[Usage]) -> bool {
        let all = wanted.iter().copied().fold(Usage::default(), Usage::plus);
        let (ledger, now) = self.limiter.ledger();
        ledger.is_over_quota(now, &self.who, all)
    }

    /// Takes an estimate, all or nothing.
    ///
    /// # Errors
    /// The refusal.
    pub(crate) fn reserve(&self, surface: Surface, usage: Usage) -> Result<Reserved<'_>, Fault> {
        let mut taken = self.take(surface, &[usage])?;
        match taken.refused.pop() {
            Some(fault) => Err(fault),
            None => Ok(Reserved { payer: self, taken, usage }),
        }
    }

    /// Gives back what was taken for messages that were refused later, or were stored before. One that may be stored is paid for.
    pub(crate) fn settle(
        &self,
        taken: &Taken,
        admitted: &[Usage],
        answers: &Result<Vec<PublishAnswer>, Fault>,
    ) {
        let mut back = Usage::default();
        for (at, usage) in admitted.iter().enumerate() {
            let answer = match answers {
                Ok(answers) => answers.get(at).map(Result::as_ref),
                Err(fault) => Some(Err(fault)),
            };
            back = back.plus(answer.map(|of| usage.refund(of)).unwrap_or_default());
        }
        if back != Usage::default() {
            self.limiter.ledger().0.settle(&self.who, taken, back);
            self.seen.lock().left = None;
        }
    }

    /// Something else has refused the request first, so the limits of this payer are not the reason.
    pub(crate) fn forget_refusal(&self) {
        self.seen.lock().refused = None;
    }

    /// For the end of a request.
    pub(crate) fn budget(&self) -> Budget {
        let Seen { refused, left, .. } = std::mem::take(&mut *self.seen.lock());
        let left = left.unwrap_or_else(|| {
            let (mut ledger, now) = self.limiter.ledger();
            self.left(&mut ledger, now)
        });
        Budget { refused, ..left }
    }
}
