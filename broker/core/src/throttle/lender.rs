//! Counts the throttles that several shards of a cluster share, and leases their tokens. Pure.
//!
//! It stores nothing, and lives for one term. Before it grants a throttle, it *gathers* what each shard has delivered. A shard that
//! has answered uses nothing of earlier lenders any more. `docs/internals/scheduling.md` has the whole argument.

use super::lease::{Ask, Declarations, Request, Response, Version};
use super::ledger::{Ledger, Token};
use super::{handed_by, merge};
use crate::api::{Fault, QueueId, Throttle};
use crate::name::QueueName;
use crate::tree::CollectTree;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How long a declaration that was checked may take to come.
const CHECKED_US: u64 = 5_000_000;
/// The most leases of one ask.
const ASK_MAX: u32 = 1_024;

/// Shard, its leader's term, and number.
type LeaseId = (u8, u64, u64);

#[derive(Debug, Default)]
pub(crate) struct Lender {
    term: u64,
    pub(crate) ledger: Ledger,
    shards: BTreeMap<u8, (Version, Declarations)>,
    /// The throttles that it grants.
    gathered: BTreeSet<u64>,
    /// The others: since when it gathers them, and the shards that have not answered.
    pub(crate) gathering: BTreeMap<String, (u64, BTreeSet<u8>)>,
    /// The first declaration of a name, from its check until it comes. So a second one cannot pass with another key.
    checked: BTreeMap<String, (QueueName, Throttle, u64)>,
    /// Leases without a report, each with the time by which it is handed over or void.
    lent: BTreeMap<LeaseId, (Vec<Token>, u64)>,
    ends: VecDeque<(u64, LeaseId)>,
    tidy_at: u64,
}

impl Lender {
    pub(super) fn new(term: u64, ledger: Ledger) -> Self {
        Self { term, ledger, ..Self::default() }
    }

    pub(crate) fn is_gathered(&self, name: &str) -> bool {
        self.gathered.contains(&self.ledger.id(name))
    }

    /// False if that has begun before.
    pub(crate) fn begin_gather(&mut self, name: &str, now: u64) -> bool {
        let is_new = !self.is_gathered(name) && !self.gathering.contains_key(name);
        if is_new {
            self.gathering.insert(name.to_owned(), (now, BTreeSet::new()));
        }
        is_new
    }

    /// Its ledger has the counts and the declarations of all shards of the throttle.
    pub(crate) fn end_gather(&mut self, name: &str) {
        self.gathering.remove(name);
        let id = self.ledger.id(name);
        self.gathered.insert(id);
        self.ledger.accounts.entry(id).and_modify(|account| account.is_gathering = false);
    }

    /// Drops the counts that were gathered so far.
    pub(crate) fn restart_gather(&mut self, name: &str) {
        let id = self.ledger.id(name);
        if let Some(account) = self.ledger.accounts.get_mut(&id) {
            account.forget_counts(&mut self.ledger.memory);
        }
    }

    pub(crate) fn has_declarations(&self, shard: u8, least: Version) -> bool {
        self.shards.get(&shard).is_some_and(|(version, _)| *version >= least)
    }

    /// Checks a declaration against those of other queues. Gives what these declare together.
    pub(crate) fn check(
        &mut self,
        (queue, name): (QueueId, &QueueName),
        asked: &Throttle,
        now: u64,
    ) -> Result<Option<Throttle>, Fault> {
        self.ledger.check(queue, name, &[], std::slice::from_ref(asked))?;
        self.checked.retain(|_, (.., until)| *until > now);
        let merged = self.ledger.merged(&asked.name).cloned();
        if merged.is_none() {
            let first = || (name.clone(), asked.clone(), now + CHECKED_US);
            let (other, first, _) = self.checked.entry(asked.name.clone()).or_insert_with(first);
            if other != name {
                merge::check(asked, [&*first], || vec![other.as_str().to_owned()])?;
            }
        }
        Ok(merged)
    }

    /// Takes a request's declarations, unless it has later ones. Gives the names in them.
    pub(crate) fn declare(&mut self, request: &Request) -> BTreeSet<String> {
        let (version, old) = self.shards.entry(request.shard).or_default();
        let (new, ended) = match (&request.declarations, &request.changes) {
            (Some(new), _) if request.version >= *version => {
                (new, Vec::from_iter(old.keys().copied().filter(|of| !new.contains_key(of))))
            }
            (_, Some((since, new, ended))) if *since == *version => (new, ended.clone()),
            _ => return BTreeSet::new(),
        };
        for (queue, (name, _)) in ended.iter().filter_map(|queue| old.remove_entry(queue)) {
            self.ledger.declare(queue, &name, Vec::new());
        }
        for (queue, of) in new {
            if old.insert(*queue, of.clone()).as_ref() != Some(of) {
                self.ledger.declare(*queue, &of.0, of.1.clone());
            }
        }
        *version = request.version;
        let all = new.values().flat_map(|(_, all)| all);
        let names: BTreeSet<_> = all.map(|of| of.throttle.name.clone()).collect_tree();
        self.checked.retain(|name, _| !names.contains(name));
        names
    }

    /// Counts leases without a report as used at the last possible moment, and forgets what counts no more.
    pub(crate) fn tidy(&mut self, now: u64) {
        while let Some((end, id)) = self.ends.pop_front_if(|(end, _)| *end <= now) {
            if self.lent.get(&id).is_some_and(|(_, renewed)| *renewed == end) {
                for token in self.lent.remove(&id).into_iter().flat_map(|(tokens, _)| tokens) {
                    match planted!("silence_is_return") {
                        true => self.ledger.give_back(token),
                        false => self.ledger.count_unreported(token, end),
                    }
                }
            }
        }
        if now >= self.tidy_at {
            self.ledger.tidy(now);
            self.tidy_at = now + self.ledger.tidy_pause();
        }
    }

    /// None if it lacks the request's declarations.
    pub(crate) fn lend(&mut self, request: &Request, now: u64) -> Option<Response> {
        self.tidy(now);
        let id = |number| (request.shard, request.version.0, number);
        for &(number, age) in &request.reports {
            for token in self.lent.remove(&id(number)).into_iter().flat_map(|(tokens, _)| tokens) {
                match age {
                    Some(age) => self.ledger.spend(token, now.saturating_sub(age)),
                    None => self.ledger.give_back(token),
                }
            }
        }
        self.shards.get(&request.shard).filter(|(version, _)| *version == request.version)?;
        for &(bucket, left) in &request.holds {
            let until = now + left.min(u64::MAX / 4);
            if until > self.ledger.held_until(bucket) {
                // With too many holds, only their own shards keep the further ones.
                let _ = self.ledger.hold(bucket, until);
            }
        }
        for &((queue, throttle), (waiting, limited)) in &request.waiting {
            self.ledger.report(queue, throttle, waiting, limited);
        }
        let mut response = self.news(request);
        let end = handed_by(now);
        for &number in &request.renewals {
            if let Some((_, renewed)) = self.lent.get_mut(&id(number)) {
                *renewed = end;
                self.ends.push_back((end, id(number)));
                response.renewed.push(number);
            } else if planted!("renew_unknown") {
                response.renewed.push(number);
            }
        }
        response.grants = request.asks.iter().map(|ask| self.grant(ask, id, now, end)).collect();
        Some(response)
    }

    /// What the request's shard has not heard yet.
    fn news(&mut self, request: &Request) -> Response {
        let mut response = Response { term: self.term, ..Response::default() };
        let (mut gathering, mut merged) = (BTreeSet::new(), BTreeMap::new());
        for queue in self.shards.get(&request.shard).into_iter().flat_map(|(_, all)| all.keys()) {
            let ids = self.ledger.queues.get(queue).into_iter().flat_map(|of| &of.throttles);
            gathering.extend(ids.filter(|id| !self.gathered.contains(id)));
            let news = self.ledger.news(*queue, true, 0);
            if news.changed || request.declares_for(*queue) {
                let all = self.ledger.of_queue(*queue).into_iter();
                merged.extend(all.map(|of| (of.throttle.name.clone(), of.throttle)));
            }
            if news.changed || !news.freed.is_empty() {
                response.news.push((*queue, news));
            }
        }
        response.gathering = gathering.into_iter().collect();
        Response { merged: merged.into_values().collect(), ..response }
    }

    fn grant(
        &mut self,
        ask: &Ask,
        id: impl Fn(u64) -> LeaseId,
        now: u64,
        end: u64,
    ) -> (u32, Option<(u64, u64)>) {
        // The shard may have ended a declaration since it asked.
        let declared = self.ledger.queues.get(&ask.queue).map_or(&[][..], |of| &of.throttles);
        let is_known = |id| self.gathered.contains(id) && declared.contains(id);
        if !ask.buckets.iter().all(|bucket| is_known(&bucket.throttle)) {
            return (0, None);
        }
        let count = ask.count.min(ASK_MAX);
        for granted in 0..count {
            match self.ledger.request(ask.queue, ask.buckets.iter().copied(), now) {
                Ok(mut tokens) => {
                    if planted!("lease_stamped_at_grant") {
                        tokens.drain(..).for_each(|token| self.ledger.spend(token, now));
                    }
                    let id = id(ask.first.wrapping_add(granted.into()));
                    self.lent.insert(id, (tokens, end));
                    self.ends.push_back((end, id));
                }
                Err(refusal) => return (granted, Some((refusal.bucket.hash, refusal.until - now))),
            }
        }
        (count, None)
    }
}
