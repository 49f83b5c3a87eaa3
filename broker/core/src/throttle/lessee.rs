//! A shard's side of shared throttles: it asks the lender for tokens, keeps them in stock, and reports their handoffs. Pure.
//!
//! A *lease* is one token of each shared bucket of a message. It is good for [`HANDOFF_US`] after its request was sent. The lender
//! counts it as pending for as long after the request came, so a report that is lost costs rate, and breaks no limit.

use super::lease::{Ask, Request, Response, Version};
use super::{ByHash, Denied, HANDOFF_US, News, Refusal, Wanted};
use crate::api::QueueId;
use crate::event::BucketId;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

/// The most leases that one queue asks for at once.
const ASKED_MAX: u32 = 1_024;
/// Of more closed buckets a queue keeps none in mind, and asks again.
const CLOSED_MAX: usize = 1 << 16;
/// A stock that is not drawn from goes back after so long, because other shards may wait for it.
const SPARE_US: u64 = 20_000;
/// The time between two requests while the lender is away or gathers, while buckets are closed, and otherwise.
const RETRY_US: u64 = 50_000;
const WATCH_US: u64 = 100_000;
const IDLE_US: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    pub(super) number: u64,
    pub(super) deadline: u64,
}

impl Lease {
    /// Half of its time must be left for the commit and the handoff.
    const fn is_fresh(self, now: u64) -> bool {
        now + HANDOFF_US / 2 <= self.deadline
    }
}

#[derive(Debug)]
struct Drawn {
    queue: QueueId,
    buckets: Vec<BucketId>,
    deadline: u64,
    /// The term of its lender.
    from: u64,
}

/// What one queue has, and has asked for, by the buckets of its messages.
#[derive(Debug, Default)]
struct Stock {
    leases: BTreeMap<Vec<BucketId>, VecDeque<Lease>>,
    asked: BTreeMap<Vec<BucketId>, u32>,
    asked_in_all: u32,
    /// How many keys of its last asks were full. It asks for so many more, or each full key would cost a round trip.
    full_keys: u32,
    /// Until when the lender has refused buckets, and the latest of these times.
    closed: ByHash<u64>,
    closed_until: u64,
    /// None until the shard has looked at its new leases.
    used_at: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Lessee {
    shard: u8,
    pub(super) version: Version,
    /// What the lender has accepted.
    accepted: Option<Version>,
    /// The queues whose declarations have changed since the last request.
    pub(super) changed: BTreeSet<QueueId>,
    /// It ignores lenders of earlier terms.
    lender_term: u64,
    gathering: Vec<u64>,
    /// Since when its requests fail.
    failing_since: Option<u64>,
    sent_at: u64,
    is_sending: bool,
    /// It has refused a message because it was cut off, and owes news of the end of that.
    has_refused: Cell<bool>,
    stocks: BTreeMap<QueueId, Stock>,
    drawn: BTreeMap<u64, Drawn>,
    asks: Vec<Ask>,
    /// Leases, each with the time of its handoff.
    reports: Vec<(u64, Option<u64>)>,
    holds: BTreeMap<BucketId, u64>,
    waiting: BTreeMap<(QueueId, u64), (u64, u64)>,
    /// There is something to send.
    pub(super) wake: Arc<Notify>,
}

/// Where messages wait for a lease of these buckets. A bucket with a key holds up the fewest others.
fn line(buckets: &[BucketId]) -> Option<BucketId> {
    buckets.iter().find(|of| of.hash != of.throttle).or(buckets.first()).copied()
}

impl Lessee {
    pub(super) fn new(shard: u8, version: Version) -> Self {
        Self { shard, version, ..Self::default() }
    }

    /// The version that the lender has and the changes since, if those are all that it needs.
    pub(super) fn take_changes(&mut self) -> Option<(Version, BTreeSet<QueueId>)> {
        let changed = std::mem::take(&mut self.changed);
        Some((self.accepted?, changed))
    }

    /// Its declarations have changed.
    pub(super) fn set_version(&mut self, counter: u64) {
        self.version.1 = counter;
        self.wake.notify_one();
    }

    fn is_overdue(&self, now: u64) -> bool {
        self.is_sending && now > self.sent_at + HANDOFF_US / 4
    }

    /// The lender does not answer, or cannot grant this throttle yet.
    fn cut_off(&self, bucket: BucketId, now: u64) -> Option<Refusal> {
        let is_away = self.failing_since.is_some() || self.is_overdue(now);
        let is_cut_off = is_away || self.gathering.contains(&bucket.throttle);
        self.has_refused.set(self.has_refused.get() || is_away);
        is_cut_off.then_some(Refusal { is_cut_off, ..Refusal::new(bucket, now + HANDOFF_US) })
    }

    /// The same for throttles that all messages draw from, once no message has a lease.
    pub(super) fn all_cut_off(
        &self,
        queue: QueueId,
        mut throttles: impl Iterator<Item = u64>,
        now: u64,
    ) -> Option<Refusal> {
        let refusal =
            throttles.find_map(|id| self.cut_off(BucketId { throttle: id, hash: id }, now))?;
        let mut leases =
            self.stocks.get(&queue).into_iter().flat_map(|of| of.leases.values()).flatten();
        (!leases.any(|lease| lease.is_fresh(now))).then_some(refusal)
    }

    /// Why it is of no use to ask for these buckets.
    fn closed(&self, queue: QueueId, buckets: &[BucketId], now: u64) -> Option<Refusal> {
        buckets.iter().find_map(|&bucket| {
            if let Some(refusal) = self.cut_off(bucket, now) {
                return Some(refusal);
            }
            let until = *self.stocks.get(&queue)?.closed.get(&bucket.hash)?;
            (until > now).then_some(Refusal::new(bucket, until))
        })
    }

    /// The same for buckets that all messages draw from, once no message has a lease.
    pub(super) fn all_closed(&self, queue: QueueId, all: &[BucketId], now: u64) -> Option<Refusal> {
        let has_leases = self.stocks.get(&queue).is_some_and(|of| !of.leases.is_empty());
        self.closed(queue, all, now).filter(|_| !has_leases)
    }

    /// Why a message must wait. None if it has a lease, or may ask for one.
    pub(super) fn refusal(&self, queue: QueueId, of: &[BucketId], now: u64) -> Option<Refusal> {
        let stock = self.stocks.get(&queue);
        let mut leases = stock.and_then(|stock| stock.leases.get(of)).into_iter().flatten();
        if leases.any(|lease| lease.is_fresh(now)) {
            return None;
        }
        self.closed(queue, of, now).or_else(|| {
            stock?.asked.get(of)?;
            Some(Refusal { is_asked: true, ..Refusal::new(line(of)?, now + HANDOFF_US) })
        })
    }

    pub(super) fn is_asking(&self, queue: QueueId) -> bool {
        self.stocks.get(&queue).is_some_and(|stock| stock.asked_in_all > 0)
    }

    /// Takes a lease from the stock, and asks for as many more as are wanted. They are numbered from `numbers` on.
    pub(super) fn draw(
        &mut self,
        queue: QueueId,
        buckets: Vec<BucketId>,
        wanted: Wanted,
        numbers: &mut u64,
        now: u64,
    ) -> Result<Lease, Denied> {
        let is_open = self.closed(queue, &buckets, now).is_none();
        let stock = self.stocks.entry(queue).or_default();
        let (mut lease, mut has) = (None, stock.asked.get(&buckets).copied().unwrap_or(0));
        if let Some(leases) = stock.leases.get_mut(&buckets) {
            let fresh = leases.iter().position(|lease| lease.is_fresh(now));
            lease = fresh.and_then(|at| leases.remove(at));
            has += leases.iter().map(|lease| u32::from(lease.is_fresh(now))).sum::<u32>();
            if leases.is_empty() {
                stock.leases.remove(&buckets);
            }
        }
        // Spare leases save the next receive a round trip. Near the limit they would be missed elsewhere.
        let has_spares = now > stock.closed_until + IDLE_US;
        let most = (wanted.receivable.clamp(1, ASKED_MAX / 2)) << u32::from(has_spares);
        let more = wanted.messages.clamp(1, most + 1) - u32::from(lease.is_some());
        let in_all = (most + stock.full_keys).min(most.max(ASKED_MAX / 2));
        let count =
            more.saturating_sub(has).min(most).min(in_all.saturating_sub(stock.asked_in_all));
        if is_open && count > 0 {
            *stock.asked.entry(buckets.clone()).or_default() += count;
            stock.asked_in_all += count;
            self.asks.push(Ask { queue, buckets: buckets.clone(), first: *numbers, count });
            *numbers += u64::from(count);
            self.wake.notify_one();
        }
        let Some(lease) = lease else {
            return Err(if is_open && count + has == 0 { Denied::Busy } else { Denied::Refused });
        };
        stock.used_at = Some(now);
        let drawn = Drawn { queue, buckets, deadline: lease.deadline, from: self.lender_term };
        self.drawn.insert(lease.number, drawn);
        Ok(lease)
    }

    /// The shard has looked at a queue's stock.
    pub(super) fn seen(&mut self, queue: QueueId, now: u64) {
        self.stocks.entry(queue).and_modify(|stock| _ = stock.used_at.get_or_insert(now));
    }

    pub(super) fn deadline(&self, number: u64) -> Option<u64> {
        self.drawn.get(&number).map(|drawn| drawn.deadline)
    }

    pub(super) fn spend(&mut self, number: u64, now: u64) {
        if self.drawn.remove(&number).is_some() {
            self.reports.push((number, Some(now)));
            self.wake.notify_one();
        }
    }

    /// A drawn lease was not used. Says who may use it now.
    pub(super) fn put_back(&mut self, number: u64) -> Option<(QueueId, BucketId)> {
        let Drawn { queue, buckets, deadline, from } = self.drawn.remove(&number)?;
        let line = line(&buckets).filter(|_| from == self.lender_term)?;
        let leases = self.stocks.entry(queue).or_default().leases.entry(buckets).or_default();
        leases.push_front(Lease { number, deadline });
        self.wake.notify_one();
        Some((queue, line))
    }

    pub(super) fn hold(&mut self, bucket: BucketId, until: u64) {
        self.holds.insert(bucket, until);
        self.wake.notify_one();
    }

    pub(super) fn report(&mut self, queue: QueueId, throttle: u64, waiting: u64, limited: u64) {
        let known = self.waiting.entry((queue, throttle)).or_default();
        *known = (waiting, known.1 + limited);
    }

    /// From now on it uses nothing of earlier lenders. False if this one is such a one.
    pub(super) fn follow(&mut self, term: u64) -> bool {
        if term > self.lender_term {
            (self.lender_term, self.accepted) = (term, None);
            if !planted!("gather_keeps_stock") {
                self.stocks.values_mut().for_each(|stock| stock.leases.clear());
            }
            self.wake.notify_one();
        }
        term == self.lender_term || planted!("earlier_lender_trusted")
    }

    /// Reports the leases that nobody needs, or that are too old, and forgets what is over.
    fn tidy(&mut self, now: u64) {
        self.stocks.retain(|_, stock| {
            let is_spare = stock.used_at.is_some_and(|at| now >= at + SPARE_US);
            stock.leases.retain(|_, leases| {
                let stays = |lease: &Lease| !is_spare && lease.is_fresh(now);
                self.reports
                    .extend(leases.iter().filter(|of| !stays(of)).map(|of| (of.number, None)));
                leases.retain(|of| {
                    stays(of) || (planted!("return_still_usable") && of.is_fresh(now))
                });
                !leases.is_empty()
            });
            !stock.leases.is_empty()
                || stock.asked_in_all > 0
                || now <= stock.closed_until + IDLE_US
        });
    }

    /// The next request, without its declarations, and whether it needs them. Otherwise when to look again, if ever.
    pub(super) fn request(
        &mut self,
        declares: bool,
        now: u64,
    ) -> Result<(Request, bool), Option<u64>> {
        self.tidy(now);
        let is_new = self.accepted != Some(self.version);
        let has_news = !(self.asks.is_empty() && self.reports.is_empty() && self.holds.is_empty());
        let watches =
            !self.drawn.is_empty() || self.stocks.values().any(|of| of.closed_until > now);
        let pause = match () {
            () if self.failing_since.is_some() => RETRY_US,
            () if is_new || has_news => 0,
            () if !self.gathering.is_empty() => RETRY_US,
            () if watches => WATCH_US,
            () if declares => IDLE_US,
            () => return Err(None),
        };
        if now < self.sent_at + pause {
            let has_leases = self.stocks.values().any(|stock| !stock.leases.is_empty());
            let look_at = if has_leases { now + SPARE_US / 2 } else { u64::MAX };
            return Err(Some(look_at.min(self.sent_at + pause)));
        }
        (self.sent_at, self.is_sending) = (now, true);
        let is_due = |of: &Drawn| {
            of.from == self.lender_term && (now..now + HANDOFF_US / 2).contains(&of.deadline)
        };
        let renewals = self.drawn.iter().filter(|(_, of)| is_due(of)).map(|(number, _)| *number);
        let reports =
            self.reports.drain(..).map(|(of, at)| (of, at.map(|at| now.saturating_sub(at))));
        let holds = std::mem::take(&mut self.holds).into_iter();
        let request = Request {
            shard: self.shard,
            version: self.version,
            declarations: None,
            changes: None,
            asks: std::mem::take(&mut self.asks),
            reports: reports.collect(),
            renewals: renewals.collect(),
            holds: holds.map(|(bucket, until)| (bucket, until.saturating_sub(now))).collect(),
            waiting: std::mem::take(&mut self.waiting).into_iter().collect(),
        };
        Ok((request, is_new))
    }

    /// Takes the response to its last request, or the lack of one. Gives news for queues, and whether all buckets may have changed.
    pub(super) fn answered(
        &mut self,
        request: Request,
        response: Option<&Response>,
        now: u64,
    ) -> (Vec<(QueueId, News)>, bool) {
        let was_cut_off = self.has_refused.take() || self.failing_since.is_some();
        self.is_sending = false;
        let response = response.filter(|of| of.grants.len() == request.asks.len());
        let Some(response) = response.filter(|of| self.follow(of.term)) else {
            return (Vec::new(), self.failed(request, now));
        };
        (self.accepted, self.failing_since) = (Some(request.version), None);
        let has_changed = was_cut_off || self.gathering != response.gathering;
        self.gathering.clone_from(&response.gathering);
        let deadline =
            HANDOFF_US + if planted!("deadline_from_arrival") { now } else { self.sent_at };
        for number in &response.renewed {
            self.drawn.entry(*number).and_modify(|drawn| drawn.deadline = deadline);
        }
        let mut news = response.news.clone();
        for (queue, News { changed, freed }) in &news {
            let Some(stock) = self.stocks.get_mut(queue) else { continue };
            freed.iter().for_each(|hash| _ = stock.closed.remove(hash));
            if *changed {
                stock.closed.clear();
                stock.closed_until = stock.closed_until.min(now);
            }
        }
        for ask in &request.asks {
            self.stocks.entry(ask.queue).and_modify(|stock| stock.full_keys = 0);
        }
        for (ask, &(granted, refused)) in request.asks.into_iter().zip(&response.grants) {
            let freed = line(&ask.buckets).map(|line| line.hash).into_iter().collect();
            news.push((ask.queue, News { changed: false, freed }));
            let stock = self.end_ask(&ask);
            if let Some((hash, wait)) = refused {
                let has_key = ask.buckets.iter().all(|of| of.throttle != hash);
                stock.full_keys += u32::from(granted == 0 && has_key);
                if stock.closed.len() >= CLOSED_MAX {
                    stock.closed.clear();
                }
                let until = now + wait.min(u64::MAX / 4);
                stock.closed.insert(hash, until);
                stock.closed_until = stock.closed_until.max(until);
            }
            if granted > 0 {
                let numbers = ask.first..ask.first + u64::from(granted.min(ask.count));
                let leases = stock.leases.entry(ask.buckets).or_default();
                leases.extend(numbers.map(|number| Lease { number, deadline }));
                stock.used_at = None;
            }
        }
        (news, has_changed)
    }

    fn end_ask(&mut self, ask: &Ask) -> &mut Stock {
        let stock = self.stocks.entry(ask.queue).or_default();
        stock.asked_in_all -= ask.count;
        match stock.asked.get_mut(&ask.buckets) {
            Some(asked) if *asked > ask.count => *asked -= ask.count,
            _ => drop(stock.asked.remove(&ask.buckets)),
        }
        stock
    }

    /// The lender may have taken the request, or not. Says whether the last one had succeeded.
    fn failed(&mut self, request: Request, now: u64) -> bool {
        let (is_first, sent_at) = (self.failing_since.is_none(), self.sent_at);
        for ask in std::mem::take(&mut self.asks).iter().chain(&request.asks) {
            self.end_ask(ask);
        }
        let asked = request.asks.iter().flat_map(|of| of.first..of.first + u64::from(of.count));
        self.reports.extend(asked.map(|number| (number, None)));
        let reports = request.reports.into_iter();
        self.reports.extend(reports.map(|(number, age)| (number, age.map(|age| sent_at - age))));
        // By now the lender has counted those leases as used.
        if now > *self.failing_since.get_or_insert(now) + 2 * HANDOFF_US {
            self.reports.clear();
        }
        for (bucket, left) in request.holds {
            self.holds.entry(bucket).or_insert(sent_at + left);
        }
        // The response may have had news.
        self.stocks.values_mut().for_each(|stock| stock.closed.clear());
        self.accepted = None;
        is_first
    }
}
