//! All throttles of a broker. Pure.

use super::account::{Account, Member, Memory};
use super::lessee::{Lease, Lessee};
use super::rules::bucket_id;
use super::sliced::SLICE;
use super::{ByHash, History, Restore, handed_by, merge};
use crate::api::{
    ActiveThrottle, BucketView, Fault, QueueId, THROTTLES_MAX, Throttle, ThrottleView,
};
use crate::event::{BucketId, Stamp};
use crate::name::QueueName;
use crate::share::{self, Tenancy};
use crate::tree::CollectTree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const NAMES_MAX: usize = 1_000;
/// The same with those that nobody declares any more, and whose buckets still count.
const ACCOUNTS_MAX: usize = 10 * NAMES_MAX;
const HOLDS_MAX: usize = 100_000;
/// Of more freed buckets a queue hears only that anything may have changed.
const FREED_MAX: usize = 1_024;

/// A bucket has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) bucket: BucketId,
    /// It has none before this time, unless [`News`] says so.
    pub(crate) until: u64,
    /// It may well have room: the lender is being asked.
    pub(crate) is_asked: bool,
    /// The lender is away. News tell when that ends, and `until` is only a guess.
    pub(crate) is_cut_off: bool,
}

impl Refusal {
    pub(super) const fn new(bucket: BucketId, until: u64) -> Self {
        Self { bucket, until, is_asked: false, is_cut_off: false }
    }
}

/// Why a message gets no tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// There is a [`Refusal`] for its buckets now.
    Refused,
    /// Its queue must first hear [`News`], which are about to come.
    Busy,
}

/// Tells how many tokens of shared buckets are worth asking for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// Ready messages with the same buckets.
    pub(crate) messages: u32,
    /// How many the queue's receivers can take.
    pub(crate) receivable: u32,
}

/// What a queue has not heard yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct News {
    /// Its throttles may have changed, and any bucket may have room.
    pub(crate) changed: bool,
    /// These buckets may have room earlier than a refusal said.
    pub(crate) freed: Vec<u64>,
}

impl News {
    pub(super) fn free(&mut self, hash: u64) {
        match self.freed.len() {
            FREED_MAX.. => self.changed = true,
            _ if self.freed.last() == Some(&hash) => {}
            _ => self.freed.push(hash),
        }
    }
}

/// A granted token.
#[derive(Clone, Copy, Debug)]
pub(super) struct Token {
    pub(super) bucket: BucketId,
    pub(super) source: Source,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// It is pending in the bucket with this hash: its own, or an overflow bucket.
    Local(u64),
    /// This shard has it from the lender.
    Leased(u8, Lease),
}

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    pub(super) throttles: Vec<u64>,
    pub(super) news: News,
    /// Up to this count, freed buckets are in its news.
    heard: u64,
    /// Somebody receives from it. Otherwise it is only looked at, and claims nothing.
    has_receivers: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    secret: [u8; 16],
    pub(super) accounts: ByHash<Account>,
    pub(super) queues: BTreeMap<QueueId, Subscriber>,
    /// The throttles that the lender counts, and since when this node knows that.
    pub(super) shared: ByHash<u64>,
    /// Of the shards that this node leads.
    pub(super) lessees: BTreeMap<u8, Lessee>,
    /// The next number of a lease. Versions of declarations count with it.
    pub(super) numbers: u64,
    /// How often a bucket was freed.
    freed: u64,
    pub(super) memory: Memory,
    /// The accounts that the present pass of [`Self::tidy`] has not finished.
    untidy: Vec<u64>,
    /// At least as many as there are.
    holds: usize,
    /// How often a hold was replaced by a shorter one.
    pub(crate) holds_shortened: u64,
    /// Its shards change their owners.
    pub(super) is_in_cluster: bool,
    pub(super) tenancy: Arc<Tenancy>,
}

impl Ledger {
    pub(super) fn new(secret: [u8; 16], bytes_max: usize) -> Self {
        let memory = Memory { used: 0, max: bytes_max, charge: None };
        Self { secret, memory, ..Self::default() }
    }

    pub(super) fn emptied(&self) -> Self {
        let (is_in_cluster, tenancy) = (self.is_in_cluster, Arc::clone(&self.tenancy));
        let mut empty = Self { is_in_cluster, tenancy, ..Self::new(self.secret, self.memory.max) };
        if let Some(charge) = &self.memory.charge {
            empty.charge_to(charge.account());
        }
        empty
    }

    pub(crate) fn charge_to(&mut self, account: &Arc<share::MemoryAccount>) {
        self.memory.charge = Some(account.charge(share::Use::Throttles, 0));
    }

    pub(super) fn id(&self, name: &str) -> u64 {
        bucket_id(&self.secret, name, &[]).throttle
    }

    /// Checks a session's set against the other sessions of its queue (`here`), and against other queues.
    pub(crate) fn check(
        &self,
        queue: QueueId,
        name: &QueueName,
        here: &[ActiveThrottle],
        set: &[Throttle],
    ) -> Result<(), Fault> {
        let mut new_names = 0;
        for asked in set {
            let account = self.accounts.get(&self.id(&asked.name)).filter(|of| of.active.is_some());
            let same = here.iter().find(|of| of.throttle.name == asked.name).map(|of| &of.throttle);
            let others = account.iter().flat_map(|of| of.declared_by_others(queue));
            merge::check(asked, others.chain(same), || {
                let members =
                    account.iter().flat_map(|of| &of.members).filter(|(id, _)| **id != queue);
                members
                    .map(|(_, of)| &of.name)
                    .chain(same.map(|_| name))
                    .map(|of| of.as_str().to_owned())
                    .collect()
            })?;
            if self.accounts.len() >= ACCOUNTS_MAX
                && !self.accounts.contains_key(&self.id(&asked.name))
            {
                let why = format!("{ACCOUNTS_MAX} throttles have deliveries in their windows");
                return Err(Fault::ThrottlesFull(why.into()));
            }
            new_names += usize::from(account.is_none());
            let names = || self.accounts.values().filter(|of| of.active.is_some()).count();
            if account.is_none() && names() + new_names > NAMES_MAX {
                return Err(Fault::ThrottlesFull(
                    format!("a broker has at most {NAMES_MAX} throttles").into(),
                ));
            }
            let wanted = (&*asked.name, new_names);
            if account.is_none() {
                self.check_share(wanted, (names(), NAMES_MAX), "throttles", |of| {
                    of.active.is_some().into()
                })?;
            }
            if !self.accounts.contains_key(&self.id(&asked.name)) {
                self.check_share(
                    wanted,
                    (self.accounts.len(), ACCOUNTS_MAX),
                    "throttles with deliveries",
                    |_| 1,
                )?;
            }
        }
        Ok(())
    }

    /// Refuses what a throttle wants of a bound, if its tenant has its share.
    fn check_share(
        &self,
        wanted: (&str, usize),
        bound: (usize, usize),
        what: &str,
        used: fn(&Account) -> usize,
    ) -> Result<(), Fault> {
        if self.tenancy.fits(wanted, bound, self.accounts.values().map(|of| (&*of.name, used(of))))
        {
            return Ok(());
        }
        Err(Fault::ThrottlesFull(share::spent(format_args!("the {} {what}", bound.1)).into()))
    }

    /// Finds the throttles whose tenants have their share of the memory.
    fn share_memory(&mut self) {
        let (bound, mut used) = ((self.memory.used, self.memory.bound()), BTreeMap::new());
        let is_short = !share::fits(1, bound, || bound.0);
        let tenant =
            |of: &Account| is_short.then(|| self.tenancy.prefix_of(&of.name))?.map(str::to_owned);
        for (tenant, bytes) in self.accounts.values().filter_map(|of| Some((tenant(of)?, of.bytes)))
        {
            *used.entry(tenant).or_insert(0) += bytes;
        }
        for account in self.accounts.values_mut() {
            let own = tenant(account).and_then(|of| used.get(&of));
            account.is_over_share = own.is_some_and(|own| !share::fits(1, bound, || *own));
        }
    }

    /// Checks the throttles of a queue's settings against its sessions, and against other queues.
    pub(crate) fn check_settings(
        &self,
        queue: QueueId,
        name: &QueueName,
        set: &[Throttle],
    ) -> Result<(), Fault> {
        let mut here = self.of_queue(queue);
        here.retain(|of| of.sessions > 0);
        let others = here.iter().filter(|of| set.iter().all(|new| new.name != of.throttle.name));
        if others.count() + set.len() > THROTTLES_MAX {
            let why = format!(
                "a queue has at most {THROTTLES_MAX} throttles, including those that its workers declare"
            );
            return Err(Fault::ThrottlesFull(why.into()));
        }
        self.check(queue, name, &here, set)
    }

    /// Replaces what a queue's settings and sessions declare.
    pub(crate) fn declare(&mut self, queue: QueueId, name: &QueueName, all: Vec<ActiveThrottle>) {
        let ids: Vec<_> = all.iter().map(|of| self.id(&of.throttle.name)).collect();
        self.catch_up(queue);
        let Subscriber { throttles: old, mut news, has_receivers, .. } =
            self.queues.remove(&queue).unwrap_or_default();
        for id in &old {
            self.accounts.entry(*id).or_default().leave(queue);
        }
        for (id, declared) in ids.iter().zip(all) {
            let member = Member { name: name.clone(), declared, waiting: 0 };
            self.accounts.entry(*id).or_default().join(queue, member);
        }
        if !ids.is_empty() {
            news.changed |= ids != old;
            let (throttles, heard) = (ids.clone(), self.freed);
            self.queues.insert(queue, Subscriber { throttles, news, heard, has_receivers });
        }
        if old.iter().chain(&ids).any(|id| self.is_shared(*id)) {
            self.numbers += 1;
            let version = self.numbers;
            if let Some(lessee) = self.lessee(queue) {
                lessee.changed.insert(queue);
                lessee.set_version(version);
            }
        }
        for id in old.into_iter().chain(ids) {
            if self.accounts.get_mut(&id).is_some_and(|of| of.merge_members(self.is_in_cluster)) {
                self.tell(id, |news| news.changed = true);
            }
        }
    }

    pub(super) fn tell(&mut self, throttle: u64, note: impl Fn(&mut News)) {
        for queue in self.accounts.get(&throttle).iter().flat_map(|of| of.members.keys()) {
            if let Some(subscriber) = self.queues.get_mut(queue) {
                note(&mut subscriber.news);
            }
        }
    }

    /// It is noted once, because thousands of idle queues may have the throttle.
    fn tell_freed(&mut self, bucket: BucketId) {
        let Some(Account { freed, .. }) = self.accounts.get_mut(&bucket.throttle) else { return };
        if freed.back().is_some_and(|(_, hash)| *hash == bucket.hash) {
            freed.pop_back();
        } else if freed.len() > FREED_MAX {
            // A queue that has missed this one still finds more than its news can hold.
            freed.pop_front();
        }
        self.freed += 1;
        freed.push_back((self.freed, bucket.hash));
    }

    /// Brings a queue's news up to date.
    fn catch_up(&mut self, queue: QueueId) -> Option<&mut Subscriber> {
        let subscriber = self.queues.get_mut(&queue)?;
        let heard = std::mem::replace(&mut subscriber.heard, self.freed);
        let throttles = subscriber.throttles.iter().filter(|_| heard < self.freed);
        for Account { freed, .. } in throttles.filter_map(|id| self.accounts.get(id)) {
            let first = freed.partition_point(|(count, _)| *count <= heard);
            if freed.len() - first > FREED_MAX {
                subscriber.news.changed = true;
            } else {
                freed.range(first..).for_each(|(_, hash)| subscriber.news.free(*hash));
            }
        }
        Some(subscriber)
    }

    pub(crate) fn news(&mut self, queue: QueueId, has_receivers: bool, now: u64) -> News {
        self.lessee(queue).into_iter().for_each(|lessee| lessee.seen(queue, now));
        let Some(subscriber) = self.catch_up(queue) else { return News::default() };
        subscriber.has_receivers = has_receivers;
        std::mem::take(&mut subscriber.news)
    }

    /// Only that part of the news.
    pub(crate) fn freed(&mut self, queue: QueueId) -> Vec<u64> {
        self.catch_up(queue).map(|of| std::mem::take(&mut of.news.freed)).unwrap_or_default()
    }

    /// What is in effect for a queue, by name, with its own sessions.
    pub(crate) fn of_queue(&self, queue: QueueId) -> Vec<ActiveThrottle> {
        let ids = self.queues.get(&queue).into_iter().flat_map(|of| &of.throttles);
        let active = |id| {
            let account = self.accounts.get(id)?;
            let own = &account.members.get(&queue)?.declared;
            // Keys differ only if a crash has brought back a session that had just ended.
            let throttle =
                Throttle { key: own.throttle.key.clone(), ..account.active.clone()?.throttle };
            Some(ActiveThrottle { throttle, sessions: own.sessions })
        };
        ids.filter_map(active).collect()
    }

    /// How many tokens a bucket has that is not known to be closed. Only the lender knows that of a shared one, so it is at least 1.
    pub(crate) fn room(&self, bucket: BucketId, now: u64) -> u64 {
        let account = self.accounts.get(&bucket.throttle);
        account.map_or(u64::MAX, |account| account.room(bucket.hash, now).max(1))
    }

    /// The first of these buckets that has no token for the queue.
    pub(super) fn refusal(
        &mut self,
        queue: QueueId,
        mut buckets: impl Iterator<Item = BucketId>,
        now: u64,
    ) -> Option<Refusal> {
        let wants = self.queues.get(&queue).is_some_and(|of| of.has_receivers);
        buckets.find_map(|bucket| {
            let until =
                self.accounts.get_mut(&bucket.throttle)?.refuses(bucket.hash, queue, wants, now)?;
            Some(Refusal::new(bucket, until))
        })
    }

    /// A token of each bucket, or none of any.
    pub(super) fn request(
        &mut self,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId> + Clone,
        now: u64,
    ) -> Result<Vec<Token>, Refusal> {
        if let Some(refusal) = self.refusal(queue, buckets.clone(), now) {
            return Err(refusal);
        }
        Ok(self.take(queue, buckets, now))
    }

    /// The same for buckets that are known to have room.
    pub(super) fn take(
        &mut self,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId>,
        now: u64,
    ) -> Vec<Token> {
        let take = |bucket: BucketId| {
            let account = self.accounts.entry(bucket.throttle).or_default();
            let source = Source::Local(account.take(bucket.hash, queue, &mut self.memory, now));
            Token { bucket, source }
        };
        buckets.map(take).collect()
    }

    pub(super) fn spend(&mut self, token: Token, now: u64) {
        match token.source {
            Source::Local(hash) => {
                if let Some(account) = self.accounts.get_mut(&token.bucket.throttle) {
                    account.spend(hash, &mut self.memory, now);
                }
            }
            Source::Leased(shard, lease) => {
                self.lessees.entry(shard).and_modify(|lessee| lessee.spend(lease.number, now));
            }
        }
    }

    /// Nobody has said what became of a token that was lent until this time.
    pub(super) fn count_unreported(&mut self, token: Token, end: u64) {
        self.accounts.entry(token.bucket.throttle).and_modify(|of| of.tokens_unreported += 1);
        self.spend(token, end);
    }

    pub(super) fn give_back(&mut self, token: Token) {
        match token.source {
            Source::Local(hash) => {
                if let Some(account) = self.accounts.get_mut(&token.bucket.throttle) {
                    account.give_back(hash);
                    self.tell_freed(token.bucket);
                }
            }
            Source::Leased(shard, lease) => {
                let lessee = self.lessees.get_mut(&shard);
                if let Some((queue, line)) = lessee.and_then(|of| of.put_back(lease.number)) {
                    self.queues.entry(queue).and_modify(|of| of.news.free(line.hash));
                }
            }
        }
    }

    pub(crate) fn held_until(&self, bucket: BucketId) -> u64 {
        self.accounts.get(&bucket.throttle).map_or(0, |account| account.held_until(bucket.hash))
    }

    /// Replaces a bucket's hold.
    pub(crate) fn hold(&mut self, bucket: BucketId, until: u64) -> Result<(), Fault> {
        let before = self.held_until(bucket);
        if before == 0 && self.holds >= HOLDS_MAX {
            return Err(Fault::ThrottlesFull(
                format!("a broker has at most {HOLDS_MAX} holds").into(),
            ));
        }
        if let Some(account) = self.accounts.get(&bucket.throttle).filter(|_| before == 0) {
            self.check_share((&account.name, 1), (self.holds, HOLDS_MAX), "holds", |of| {
                of.holds.len()
            })?;
        }
        self.holds += usize::from(before == 0);
        self.holds_shortened += u64::from(until < before);
        self.accounts.entry(bucket.throttle).or_default().holds.insert(bucket.hash, until);
        // Also for a longer hold: who waits there learns until when.
        self.tell_freed(bucket);
        Ok(())
    }

    /// Begins to count what a shard has delivered and held before the start. In a cluster, where other shards are served meanwhile,
    /// [`Self::restore_more`] must finish that.
    pub(super) fn restore(
        &mut self,
        history: &History,
        boot: u64,
        now: u64,
        stamp: &Stamp,
    ) -> Restore {
        let handed_by = if self.is_in_cluster { handed_by(now) } else { now };
        let mut restore = history.restore(boot, now, handed_by);
        restore
            .throttles
            .retain(|id| !self.is_shared(*id) && !planted!("failover_forgets_windows"));
        while self.restore_more(history, &mut restore) && !self.is_in_cluster {}
        for (bucket, left_ms) in history.holds(stamp) {
            let until = self.held_until(bucket).max(now + left_ms * 1_000);
            self.accounts.entry(bucket.throttle).or_default().holds.insert(bucket.hash, until);
        }
        restore
    }

    /// Counts the next buckets. Says whether more are left.
    pub(crate) fn restore_more(&mut self, history: &History, restore: &mut Restore) -> bool {
        let mut visited = 0;
        while visited < SLICE / 2
            && let Some((throttle, part)) = history.next_part(restore)
        {
            let account = self.accounts.entry(throttle).or_default();
            for (hash, keep, steps) in part {
                visited += match steps.is_empty() {
                    true => 1,
                    false => account.restore(hash, keep, &steps, &mut self.memory, restore.now),
                };
            }
        }
        !restore.throttles.is_empty()
    }

    /// A shard has another owner. If it comes back, its history is counted again.
    pub(crate) fn forget(&mut self, history: &History, is_its_queue: impl Fn(QueueId) -> bool) {
        if planted!("returning_shard_counts_twice") {
            return;
        }
        // Other shards of this node may need the holds of a shared throttle.
        let unused =
            |(id, of): &(&u64, &mut Account)| self.shared.contains_key(id) && of.members.is_empty();
        self.accounts
            .iter_mut()
            .filter(unused)
            .for_each(|(_, account)| account.forget(&mut self.memory));
        for throttle in history.throttles().into_iter().filter(|id| !self.shared.contains_key(id)) {
            // The name may have passed to another shard.
            let account = self.accounts.get_mut(&throttle);
            account
                .into_iter()
                .filter(|of| of.last_queue.is_none_or(&is_its_queue))
                .for_each(|account| account.forget(&mut self.memory));
        }
    }

    /// Goes on with a pass that forgets what counts no more. Gives the bytes of the rest, or none if nothing is left.
    pub(super) fn tidy(&mut self, now: u64) -> Option<usize> {
        if self.untidy.is_empty() {
            self.untidy.extend(self.accounts.keys());
            self.share_memory();
        }
        let mut left = SLICE;
        while left > 0
            && let Some(id) = self.untidy.last()
        {
            if self.accounts.get_mut(id).is_none_or(|of| of.tidy(now, &mut left, &mut self.memory))
            {
                self.untidy.pop();
            }
        }
        self.accounts.retain(|_, account| !account.is_unused());
        self.holds = self.accounts.values().map(|account| account.holds.len()).sum();
        self.memory.bound();
        (!self.accounts.is_empty()).then_some(self.memory.used)
    }

    /// The time until that is due again. Between two passes it is a second, and one more for each 16 MB.
    pub(super) const fn tidy_pause(&self) -> u64 {
        if self.untidy.is_empty() { 1_000_000 + self.memory.used as u64 / 16 } else { 0 }
    }

    /// A queue says how many of its messages wait for a throttle, and how many began to since its last report.
    pub(crate) fn report(&mut self, queue: QueueId, throttle: u64, waiting: u64, limited: u64) {
        if self.is_shared(throttle) {
            let lessee = self.lessee(queue);
            return lessee.into_iter().for_each(|of| of.report(queue, throttle, waiting, limited));
        }
        let Some(account) = self.accounts.get_mut(&throttle) else { return };
        account.limited += limited;
        account.members.entry(queue).and_modify(|member| member.waiting = waiting);
    }

    /// A declared throttle, as all its queues together have it.
    pub(crate) fn merged(&self, name: &str) -> Option<&Throttle> {
        Some(&self.accounts.get(&self.id(name))?.active.as_ref()?.throttle)
    }

    /// The same with its queues.
    pub(crate) fn find(&self, name: &str) -> Option<(Throttle, Vec<QueueName>)> {
        let account = self.accounts.get(&self.id(name))?;
        let queues = account.members.values().map(|member| member.name.clone());
        Some((account.active.clone()?.throttle, queues.collect()))
    }

    /// The names of the declared throttles that it counts, each with the time since which its keys share buckets, if they do.
    pub(crate) fn names(&self) -> BTreeMap<String, Option<u64>> {
        let name =
            |of: &Account| Some((of.active.as_ref()?.throttle.name.clone(), of.overflows_since));
        let counted = self.accounts.iter().filter(|(id, _)| !self.is_shared(**id));
        counted.filter_map(|(_, account)| name(account)).collect_tree()
    }

    pub(crate) fn view(&self, name: &str, now: u64) -> Option<ThrottleView> {
        self.accounts.get(&self.id(name))?.view(&self.memory, now)
    }

    pub(crate) fn bucket_id(&self, name: &str, key: &[String]) -> BucketId {
        bucket_id(&self.secret, name, &Vec::from_iter(key.iter().map(String::as_str)))
    }

    pub(crate) fn bucket(
        &self,
        name: &str,
        key: Vec<String>,
        waiting: u64,
        now: u64,
    ) -> BucketView {
        let id = self.bucket_id(name, &key);
        let view = self.accounts.get(&id.throttle).map(|of| of.bucket_view(id.hash, now));
        BucketView { key, waiting, ..view.unwrap_or_default() }
    }
}
