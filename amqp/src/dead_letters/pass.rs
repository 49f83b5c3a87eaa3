//! Passes over the dead messages of a queue. A letter that cannot move is remembered, so that later passes need not read it.

use super::DeadLetters;
use crate::arguments::Asked;
use crate::exception::{is_disk_full, is_passing};
use crate::letter::{Letter, letter};
use crate::queues::{Queues, Site, Target};
use futures_util::future::BoxFuture;
use plimsoll_broker_core::api::{DeadMessage, DeadReason, Fault, Letters, NewMessage, Seq};
use plimsoll_broker_core::broker::Exchange;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// How often all dead messages are listed, and a page of those without a route is tried again. If one of them moves, all are.
const ALL_EVERY: Duration = Duration::from_secs(60);
/// The least time between two tries at a queue that refuses for now.
const AGAIN: Duration = Duration::from_secs(1);
const PAGE: usize = 256;
const PAGE_BYTES: u64 = 1 << 20;
/// What a letter takes in memory for each queue that it goes to.
const TARGET_BYTES: u64 = 128;

#[derive(Debug, Default)]
struct Progress {
    /// A message may be redriven, and die again.
    died_ms: u64,
    /// The queues that have its copy, in order.
    stored: Vec<QueueName>,
    /// Those that refuse it for now.
    waits_for: Vec<QueueName>,
    /// The account that could not pay for a copy.
    unpaid_by: Option<Arc<str>>,
    /// It has no route, or a queue refuses it for good.
    is_stuck: bool,
}

#[derive(Debug, Default)]
struct Unmoved {
    letters: BTreeMap<u64, Progress>,
    /// Where the next page of retries begins.
    retry_from: u64,
    /// Why the last one was stuck.
    why: Option<String>,
}

impl Unmoved {
    fn of(&mut self, seq: Seq) -> &mut Progress {
        self.letters.entry(seq.0).or_default()
    }

    fn stick(&mut self, seq: Seq, why: String) {
        (self.of(seq).is_stuck, self.why) = (true, Some(why));
    }

    /// Forgets the letters in a range that an operator has redriven or deleted.
    fn keep_only(&mut self, range: std::ops::RangeInclusive<u64>, page: &[DeadMessage]) {
        let is_gone = |seq: &u64, of: &mut Progress| {
            !page
                .binary_search_by_key(seq, |dead| dead.seq.0)
                .is_ok_and(|at| page[at].died_ms == of.died_ms)
        };
        self.letters.extract_if(range, is_gone).for_each(drop);
    }
}

/// The passes of one queue.
#[derive(Debug)]
pub(super) struct Passes {
    /// Weak, because the broker keeps this.
    server: Weak<DeadLetters>,
    name: QueueName,
    /// The one under way, or the last.
    pass: Pass,
    /// Where the next one begins, if one is needed.
    next: Option<u64>,
    begun: Instant,
    /// None begins before this, after letters had to wait.
    retry_at: Instant,
    /// When the next one looks at all.
    all_at: Instant,
    /// Why the last one has left letters behind.
    why: Option<String>,
}

#[derive(Debug, Default)]
struct Pass {
    /// Where its next page begins, and the size of that. None when it has ended.
    page: Option<(u64, usize)>,
    unmoved: Unmoved,
    /// So many more stuck letters are tried.
    retries: usize,
    /// The queues that have refused for now. They get no more letters in this pass, which keeps their order.
    refusing: BTreeSet<QueueName>,
    /// The same for accounts that cannot pay for now.
    spent: BTreeSet<Arc<str>>,
    /// The first letter that waits for one of them, and why.
    waits: Option<(u64, String)>,
}

impl Exchange for Passes {
    fn take(&mut self, died: Option<Seq>) -> BoxFuture<'_, (Letters, Option<String>)> {
        self.ask_for(died.map(|seq| seq.0));
        Box::pin(async { (self.step().await, self.why.clone()) })
    }
}

impl Passes {
    pub(super) fn new(server: Weak<DeadLetters>, name: QueueName) -> Self {
        let (pass, now) = (Pass::default(), Instant::now());
        Self { server, name, pass, next: None, begun: now, retry_at: now, all_at: now, why: None }
    }

    fn ask_for(&mut self, from: Option<u64>) {
        self.next = self.next.into_iter().chain(from).min();
    }

    /// Begins a pass, if one is due.
    fn begin(&mut self, now: Instant) {
        let is_all = now >= self.all_at;
        if is_all {
            (self.next, self.all_at) = (Some(0), now + ALL_EVERY);
        }
        let Some(from) = self.next.take() else { return };
        let unmoved = std::mem::take(&mut self.pass.unmoved);
        // One letter shows whether a queue still refuses.
        let has_waited =
            unmoved.letters.get(&from).is_some_and(|first| !first.waits_for.is_empty());
        let page = Some((from, if has_waited { 1 } else { PAGE }));
        self.pass =
            Pass { page, unmoved, retries: if is_all { PAGE } else { 0 }, ..Pass::default() };
        self.begun = now;
    }

    async fn step(&mut self) -> Letters {
        let (server, now) = (self.server.upgrade(), Instant::now());
        let is_serving = |server: &Arc<DeadLetters>| !*server.queues.stopping.borrow();
        let Some(server) = server.filter(is_serving).filter(|_| now >= self.retry_at) else {
            return Letters::Waiting;
        };
        if self.pass.page.is_none() {
            self.begin(now);
        }
        let Some((from, max)) = self.pass.page.take() else { return Letters::Moved };
        let _page = server.pages.acquire().await;
        let moved = self.pass.move_page(&server.queues, &self.name, from, max).await;
        if let Ok(Some(last)) = moved {
            self.pass.page = Some((last.0 + 1, PAGE));
            return Letters::Moving;
        }
        let Pass { unmoved, waits, retries, .. } = &mut self.pass;
        let (waits_from, why) = waits.take().unzip();
        if let Err(error) = &moved {
            tracing::debug!(queue = %self.name, %error, "dead letters cannot be moved yet");
        } else {
            unmoved.retry_from = if *retries > 0 { 0 } else { unmoved.retry_from };
            self.why = why.or_else(|| unmoved.why.clone().filter(|_| !unmoved.letters.is_empty()));
        }
        let Some(again) = waits_from.or(moved.is_err().then_some(from)) else {
            return Letters::Moving;
        };
        self.ask_for(Some(again));
        self.retry_at = Instant::now() + (5 * self.begun.elapsed()).clamp(AGAIN, 5 * AGAIN);
        Letters::Waiting
    }
}

impl Pass {
    /// Returns the last message that it has looked at, if there are more.
    async fn move_page(
        &mut self,
        queues: &Queues,
        name: &QueueName,
        from: u64,
        max: usize,
    ) -> Result<Option<Seq>, Error> {
        let Some(flags) = queues.flags(name) else { return Ok(None) };
        if !queues.service.leads(name) {
            return Err(Fault::Unavailable("another node leads the queue".into()).into());
        }
        let (page, _) =
            queues.own.dead(name, None, from.checked_sub(1).map(Seq), max).await?.result?;
        self.unmoved.keep_only(from..=page.next.map_or(u64::MAX, |last| last.0), &page.dead);
        let (mut last, mut read, mut bytes, mut is_current) = (page.next, Vec::new(), 0, false);
        for dead in &page.dead {
            if !self.wants(dead.seq) {
                continue;
            } else if !std::mem::replace(&mut is_current, true) {
                queues.service.catch_up().await?;
            }
            let content = match queues.own.message(name, dead.seq).await {
                Ok(view) => Ok(view.message.content),
                Err(error) if is_passing(&error) && dead.reason != DeadReason::Unreadable => {
                    if !queues.service.leads(name) {
                        return Err(error);
                    }
                    // One damaged letter holds up no other.
                    self.waits.get_or_insert_with(|| (dead.seq.0, error.to_string()));
                    continue;
                }
                Err(error) => Err(format!("a dead message cannot be read: {error}")),
            };
            let progress = self.unmoved.of(dead.seq);
            (progress.died_ms, progress.waits_for, progress.unpaid_by) =
                (dead.died_ms, Vec::new(), None);
            let was_stuck = std::mem::take(&mut progress.is_stuck);
            match content.and_then(|content| letter(queues, name, &flags, dead, content)) {
                Ok(letter) => {
                    bytes += letter.message.size() + TARGET_BYTES * letter.targets.len() as u64;
                    read.push((dead.seq, letter, was_stuck));
                }
                Err(why) => self.unmoved.stick(dead.seq, why),
            }
            if bytes > PAGE_BYTES {
                last = Some(dead.seq);
                break;
            }
        }
        let moved = self.store(queues, &read).await;
        if !moved.is_empty() {
            queues.own.remove_moved(name, moved.clone()).await?;
            moved.iter().for_each(|seq| drop(self.unmoved.letters.remove(&seq.0)));
        }
        Ok(last)
    }

    /// Whether a dead message is worth reading.
    fn wants(&mut self, Seq(seq): Seq) -> bool {
        match self.unmoved.letters.get(&seq) {
            Some(Progress { unpaid_by: Some(payer), .. }) if self.spent.contains(payer) => false,
            Some(of) if !of.waits_for.is_empty() => {
                of.waits_for.iter().any(|queue| !self.refusing.contains(queue))
            }
            Some(of) if of.is_stuck => {
                let is_tried = self.retries > 0 && seq >= self.unmoved.retry_from;
                if is_tried {
                    (self.retries, self.unmoved.retry_from) = (self.retries - 1, seq + 1);
                }
                is_tried
            }
            _ => true,
        }
    }

    /// Each letter comes with whether it was stuck. Returns those of which all copies are stored.
    async fn store(&mut self, queues: &Queues, letters: &[(Seq, Letter, bool)]) -> Vec<Seq> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        let mut charges = Vec::new();
        for (seq, Letter { message, targets, is_forbidden, payer }, _) in letters {
            if *is_forbidden {
                self.unmoved.stick(*seq, "their target is outside the prefix of the token that published them or declared the queue".to_owned());
            }
            let stored = self.unmoved.of(*seq).stored.clone();
            let mut is_first = stored.is_empty();
            for target in targets.iter().filter(|of| stored.binary_search(&of.queue).is_err()) {
                if let Some(payer) = payer
                    && matches!(queues.site(&target.queue), Site::Stored)
                    && !std::mem::take(&mut is_first)
                {
                    match queues.service.charge(payer, message.size()) {
                        Ok(charge) => charges.extend(charge.map(|of| (*seq, &target.queue, of))),
                        Err(error) => {
                            self.unpaid(*seq, &target.queue, payer, &error);
                            break;
                        }
                    }
                }
                copies.entry(&target.queue).or_default().push((*seq, target, message));
            }
        }
        for (queue, copies) in copies {
            self.store_in(queues, queue, &copies).await;
        }
        for (seq, queue, charge) in charges {
            if self.unmoved.of(seq).stored.binary_search(queue).is_ok() {
                charge.keep();
            }
        }
        let mut moved = Vec::new();
        for (seq, _, was_stuck) in letters {
            let progress = self.unmoved.of(*seq);
            if !progress.is_stuck {
                moved.extend(progress.waits_for.is_empty().then_some(seq));
                self.retries = if *was_stuck { usize::MAX } else { self.retries };
            }
        }
        moved
    }

    fn unpaid(&mut self, seq: Seq, queue: &QueueName, payer: &Arc<str>, error: &Error) {
        let why =
            "their copies for further queues would exceed their tenant's rate or quota".to_owned();
        if !is_passing(error) {
            return self.unmoved.stick(seq, why);
        }
        let progress = self.unmoved.of(seq);
        progress.waits_for.push(queue.clone());
        progress.unpaid_by = Some(Arc::clone(payer));
        self.spent.insert(Arc::clone(payer));
        self.waits.take_if(|(first, _)| *first > seq.0);
        self.waits.get_or_insert((seq.0, why));
    }

    async fn store_in(
        &mut self,
        queues: &Queues,
        queue: &QueueName,
        copies: &[(Seq, &Target, &NewMessage)],
    ) {
        if self.refusing.contains(queue) {
            return copies
                .iter()
                .for_each(|(seq, ..)| self.unmoved.of(*seq).waits_for.push(queue.clone()));
        }
        let messages = || copies.iter().map(|(_, target, message)| target.copy(message)).collect();
        let mut results = queues.store(&queues.own, queue, messages()).await;
        if results.iter().all(|of| of.as_ref().is_err_and(is_disk_full)) {
            results = queues.store(&queues.own.moving(), queue, messages()).await;
        }
        let refused =
            |why: &dyn std::fmt::Display| format!("queue {:?} refuses them: {why}", queue.as_str());
        let max_bytes =
            || queues.flags(queue).and_then(|flags| Asked(&flags).max_bytes()).unwrap_or(0);
        for (&(seq, _, message), mut result) in copies.iter().zip(results) {
            if matches!(result, Ok(false)) && !(1..message.size()).contains(&max_bytes()) {
                result = Err(Fault::Unavailable("it is full".into()).into());
            }
            let Progress { stored, waits_for, .. } = self.unmoved.of(seq);
            match result {
                Ok(true) => stored.insert(stored.partition_point(|of| of < queue), queue.clone()),
                Ok(false) => self
                    .unmoved
                    .stick(seq, refused(&"a dead letter is larger than the queue's size limit")),
                Err(error) if is_passing(&error) => {
                    waits_for.push(queue.clone());
                    self.refusing.insert(queue.clone());
                    self.waits.take_if(|(first, _)| *first > seq.0);
                    self.waits.get_or_insert_with(|| (seq.0, refused(&error)));
                }
                Err(error) => self.unmoved.stick(seq, refused(&error)),
            }
        }
    }
}
