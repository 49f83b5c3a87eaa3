//! What the clients of a broker know of their messages, and what a crash may have made of them.

use plimsoll_broker_core::api::Fault;
use std::collections::{BTreeMap, btree_map::Entry};

/// How a message stands, as its clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stands {
    /// Delivered to the next who asks.
    Ready,
    /// In flight; its receipt is known.
    Held,
    /// It comes back by itself: it waits for a retry, or is in flight to nobody.
    Later,
    Dead,
    /// Finished, or not stored yet.
    Gone,
}

/// A change that was asked for and not answered.
#[derive(Clone, Copy, Debug)]
struct Open {
    to: Stands,
    /// Of a request that is done as a whole or not at all, its number.
    whole: Option<usize>,
}

#[derive(Clone, Debug)]
struct Known {
    queue: String,
    /// Its number, once that was told.
    seq: Option<u64>,
    receipt: Option<String>,
    stands: Stands,
    open: Option<Open>,
    /// Its queue was to be deleted: one of the same name counts anew.
    deleted: bool,
}

/// All messages, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Book {
    messages: BTreeMap<String, Known>,
    requests: usize,
    faults: Vec<String>,
}

impl Book {
    /// Messages are about to be published.
    pub(crate) fn begin(&mut self, queue: &str, names: &[String]) {
        for name in names {
            let new = Known {
                queue: queue.to_owned(),
                seq: None,
                receipt: None,
                stands: Stands::Gone,
                open: None,
                deleted: false,
            };
            assert!(self.messages.insert(name.clone(), new).is_none(), "{name} is there already");
        }
    }

    /// A request is about to be made that changes these messages, all of them or none.
    pub(crate) fn ask(&mut self, change: &[(String, Stands)]) {
        self.requests += 1;
        self.open(change, Some(self.requests));
    }

    /// The same, and each of them may be changed without the others.
    pub(crate) fn ask_each(&mut self, change: &[(String, Stands)]) {
        self.open(change, None);
    }

    fn open(&mut self, change: &[(String, Stands)], whole: Option<usize>) {
        for (name, to) in change {
            self.known(name).open = Some(Open { to: *to, whole });
        }
    }

    /// What was asked for these messages is answered. After *unknown* a change stays open.
    pub(crate) fn answered<T>(&mut self, names: &[String], answer: &Result<T, Fault>) {
        if matches!(answer, Err(Fault::Unknown(_))) {
            return;
        }
        for name in names {
            let known = self.known(name);
            if let Some(open) = known.open.take().filter(|_| answer.is_ok()) {
                known.stands = open.to;
            }
        }
    }

    /// Messages change by themselves, as their queue declares.
    pub(crate) fn becomes(&mut self, names: &[String], stands: Stands) {
        for name in names {
            self.known(name).stands = stands;
        }
    }

    /// Dead messages go to another queue, where they get other numbers.
    pub(crate) fn moves(&mut self, names: &[String], to: &str) {
        for name in names {
            let known = self.known(name);
            (known.queue, known.stands) = (to.to_owned(), Stands::Ready);
            (known.seq, known.receipt) = (None, None);
        }
    }

    pub(crate) fn is_deleted(&mut self, names: &[String]) {
        names.iter().for_each(|name| self.known(name).deleted = true);
    }

    /// A message was stored with this number, or delivered with it.
    pub(crate) fn number(&mut self, name: &str, queue: &str, seq: u64) {
        let Entry::Occupied(mut known) = self.messages.entry(name.to_owned()) else {
            return self.fault(format!("nobody published {name}"));
        };
        let known = known.get_mut();
        let before = known.seq.replace(seq);
        if known.queue != queue || before.is_some_and(|before| before != seq) {
            let (was, before) = (known.queue.clone(), before);
            self.fault(format!("{name} is {seq} in {queue}, and was {before:?} in {was}"));
        }
    }

    /// A message was delivered to a consumer that goes on living.
    pub(crate) fn held(&mut self, name: &str, receipt: &str) {
        let known = self.known(name);
        (known.stands, known.open) = (Stands::Held, None);
        known.receipt = Some(receipt.to_owned());
    }

    pub(crate) fn fault(&mut self, said: String) {
        self.faults.push(said);
    }

    fn known(&mut self, name: &str) -> &mut Known {
        self.messages.get_mut(name).unwrap_or_else(|| panic!("nobody published {name}"))
    }

    /// The messages of a queue that stand so.
    pub(crate) fn of(&self, queue: &str, stands: &[Stands]) -> Vec<String> {
        let of = self.messages.iter().filter(|(_, known)| known.queue == queue);
        of.filter(|(_, known)| stands.contains(&known.stands))
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(crate) fn seq(&self, name: &str) -> Option<plimsoll_broker_core::api::Seq> {
        self.messages.get(name)?.seq.map(plimsoll_broker_core::api::Seq)
    }

    pub(crate) fn receipt(&self, name: &str) -> Option<String> {
        self.messages.get(name)?.receipt.clone()
    }

    /// All receipts, with their messages and queues.
    pub(crate) fn receipts(&self) -> Vec<(String, String, String)> {
        let all = self.messages.iter();
        let all = all.filter_map(|(name, known)| {
            Some((name.clone(), known.queue.clone(), known.receipt.clone()?))
        });
        all.collect()
    }

    /// The most messages of a queue that can stand so.
    pub(crate) fn most(&self, queue: &str, stands: Stands) -> u64 {
        self.of(queue, &[stands]).len() as u64 + self.perhaps(queue, stands)
    }

    /// How many messages of a queue perhaps stand so, as was asked and not answered.
    pub(crate) fn perhaps(&self, queue: &str, stands: Stands) -> u64 {
        let of = self.messages.values().filter(|known| known.queue == queue);
        of.filter(|known| known.open.is_some_and(|open| open.to == stands)).count() as u64
    }

    /// The highest number that a queue has given out.
    pub(crate) fn last_number(&self, queue: &str) -> u64 {
        let of = self.messages.values().filter(|known| known.queue == queue && !known.deleted);
        of.filter_map(|known| known.seq).max().unwrap_or(0)
    }

    /// Holds what was found against what is known, and says what is wrong.
    pub(crate) fn judge(&self, found: &BTreeMap<String, Stands>) -> Vec<String> {
        let mut wrong = self.faults.clone();
        let mut done: BTreeMap<usize, bool> = BTreeMap::new();
        for (name, known) in &self.messages {
            let now = found.get(name).copied().unwrap_or(Stands::Gone);
            let changed = known.open.filter(|open| open.to == now);
            if now != known.stands && changed.is_none() {
                wrong.push(format!("{name} is {now:?}, known is {known:?}"));
            }
            // What it was before and what it was to be may be the same.
            let Some(Open { to, whole: Some(request) }) = known.open else { continue };
            if to != known.stands
                && *done.entry(request).or_insert(changed.is_some()) != changed.is_some()
            {
                wrong.push(format!("{name} is {now:?}: a request was done in part, {known:?}"));
            }
        }
        wrong
    }
}
