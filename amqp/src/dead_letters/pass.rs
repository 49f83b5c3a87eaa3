//! One pass over the dead messages of a queue. A letter that cannot move is remembered, so that later passes need not read it.

use crate::arguments::Asked;
use crate::exception::{is_disk_full, is_passing};
use crate::letter::{Letter, letter};
use crate::queues::{Queues, Site, Target};
use plimsoll_broker_core::api::{DeadMessage, DeadReason, Fault, NewMessage, Seq};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;

const PAGE: usize = 256;
const PAGE_BYTES: u64 = 1 << 20;
/// What a letter takes in memory for each queue that it goes to.
const TARGET_BYTES: u64 = 128;

#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    /// The first message to look at.
    pub(super) from: u64,
    /// Whether a page of those without a route is tried again. If one of them moves, all are.
    pub(super) retries: bool,
}

impl Work {
    pub(super) fn and(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), retries: self.retries || other.retries }
    }
}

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
pub(super) struct Unmoved {
    letters: BTreeMap<u64, Progress>,
    /// Where the next page of retries begins.
    retry_from: u64,
    /// Why the last one was stuck.
    why: Option<String>,
}

impl Unmoved {
    pub(super) fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }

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

struct Pass<'a> {
    queues: &'a Queues,
    unmoved: &'a mut Unmoved,
    /// So many more stuck letters are tried.
    retries: usize,
    /// The queues that have refused for now. They get no more letters in this pass, which keeps their order.
    refusing: BTreeSet<QueueName>,
    /// The same for accounts that cannot pay for now.
    spent: BTreeSet<Arc<str>>,
    /// The first letter that waits for one of them, and why.
    waits: Option<(u64, String)>,
}

/// Returns the first letter that waits for a queue.
pub(super) async fn run(
    queues: &Queues,
    pages: &Semaphore,
    name: &QueueName,
    Work { mut from, retries }: Work,
    unmoved: &mut Unmoved,
) -> Result<Option<u64>, Error> {
    // One letter shows whether a queue still refuses.
    let mut max = if unmoved.letters.get(&from).is_some_and(|of| !of.waits_for.is_empty()) {
        1
    } else {
        PAGE
    };
    let mut pass = Pass {
        queues,
        unmoved,
        retries: if retries { PAGE } else { 0 },
        refusing: BTreeSet::new(),
        spent: BTreeSet::new(),
        waits: None,
    };
    while let Some(flags) = queues.flags(name).filter(|_| queues.service.leads(name)) {
        let _page = pages.acquire().await;
        let (page, _) =
            queues.own.dead(name, None, from.checked_sub(1).map(Seq), max).await?.result?;
        pass.unmoved.keep_only(from..=page.next.map_or(u64::MAX, |last| last.0), &page.dead);
        let (mut last, mut read, mut bytes, mut is_current) = (page.next, Vec::new(), 0, false);
        for dead in &page.dead {
            if !pass.wants(dead.seq) {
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
                    pass.waits.get_or_insert_with(|| (dead.seq.0, error.to_string()));
                    continue;
                }
                Err(error) => Err(format!("a dead message cannot be read: {error}")),
            };
            let progress = pass.unmoved.of(dead.seq);
            (progress.died_ms, progress.waits_for, progress.unpaid_by) =
                (dead.died_ms, Vec::new(), None);
            let was_stuck = std::mem::take(&mut progress.is_stuck);
            match content.and_then(|content| letter(queues, name, &flags, dead, content)) {
                Ok(letter) => {
                    bytes += letter.message.size() + TARGET_BYTES * letter.targets.len() as u64;
                    read.push((dead.seq, letter, was_stuck));
                }
                Err(why) => pass.unmoved.stick(dead.seq, why),
            }
            if bytes > PAGE_BYTES {
                last = Some(dead.seq);
                break;
            }
        }
        let _moving = queues.service.lock_letters(name).await?;
        let moved = pass.store(&read).await;
        if !moved.is_empty() {
            queues.own.remove_moved(name, moved.clone()).await?;
            moved.iter().for_each(|seq| drop(pass.unmoved.letters.remove(&seq.0)));
        }
        let Some(last) = last else { break };
        (from, max) = (last.0 + 1, PAGE);
    }
    if pass.retries > 0 {
        pass.unmoved.retry_from = 0;
    }
    let (waits_from, why) = pass.waits.unzip();
    queues.service.note_letters_wait(
        name,
        why.or_else(|| unmoved.why.clone().filter(|_| !unmoved.is_empty())),
    );
    Ok(waits_from)
}

impl Pass<'_> {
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
    async fn store(&mut self, letters: &[(Seq, Letter, bool)]) -> Vec<Seq> {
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
                    && matches!(self.queues.site(&target.queue), Site::Stored)
                    && !std::mem::take(&mut is_first)
                {
                    match self.queues.service.charge(payer, message.size()) {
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
            self.store_in(queue, &copies).await;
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

    async fn store_in(&mut self, queue: &QueueName, copies: &[(Seq, &Target, &NewMessage)]) {
        if self.refusing.contains(queue) {
            return copies
                .iter()
                .for_each(|(seq, ..)| self.unmoved.of(*seq).waits_for.push(queue.clone()));
        }
        let (queues, messages) = (self.queues, || {
            copies.iter().map(|(_, target, message)| target.copy(message)).collect()
        });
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
