//! Which address a request goes to, and when a node counts as hung. Pure: time is handed in.

use super::url::ADDRESSES_MAX;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;
use tokio::time::Instant;

/// How long an address is avoided after a failure, and how often one is probed that no request waits for.
const AVOIDED: Duration = Duration::from_secs(2);
/// How long a node may be silent while a request waits, before it is probed.
const SILENT: Duration = Duration::from_secs(1);
/// A node hangs if it is still silent after so many probes, [`STEP`] apart. They are counted and not timed, so that a pause of this
/// process is not held against the node.
const PROBES: u8 = 3;
const STEP: Duration = Duration::from_millis(500);
/// The queues of one generation of [`Owners`].
const GENERATION: usize = 32 << 10;

/// Some of the addresses.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Set(u64);

const _: () = assert!(ADDRESSES_MAX <= u64::BITS as usize);

impl Set {
    pub(super) fn add(&mut self, at: usize) {
        self.0 |= 1 << at;
    }

    pub(super) fn has(self, at: usize) -> bool {
        self.0 & (1 << at) != 0
    }
}

/// What is known of an address.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    node: Option<u64>,
    heard: Option<Instant>,
    /// It has failed since it was last heard.
    is_down: bool,
    avoided_until: Option<Instant>,
    probed: Option<Instant>,
}

impl Known {
    fn is_avoided(&self, now: Instant) -> bool {
        self.avoided_until.is_some_and(|until| now < until)
    }

    fn is_usable(&self, now: Instant) -> bool {
        !self.is_down && !self.is_avoided(now)
    }

    fn answers(&self) -> bool {
        self.heard.is_some() && !self.is_down
    }

    /// Whether a probe is due; it then counts as sent.
    fn takes_probe(&mut self, every: Duration, now: Instant) -> bool {
        let is_due = self.probed.is_none_or(|last| now >= last + every);
        if is_due {
            self.probed = Some(now);
        }
        is_due
    }
}

/// The owners of the queues that were used last. A hash stands for a name of any length: a collision only costs a hop.
#[derive(Debug, Default)]
struct Owners {
    young: HashMap<u64, u64>,
    old: HashMap<u64, u64>,
}

impl Owners {
    fn key(queue: &str) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one(queue)
    }

    fn get(&self, queue: &str) -> Option<u64> {
        let key = Self::key(queue);
        self.young.get(&key).or_else(|| self.old.get(&key)).copied()
    }

    fn set(&mut self, queue: &str, node: u64) {
        self.young.insert(Self::key(queue), node);
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
    }
}

/// How long one request has heard nothing of its node.
#[derive(Debug)]
pub(super) struct Silence {
    since: Instant,
    probes: u8,
    /// When to [look](Routes::look) again.
    pub(super) next: Instant,
}

impl Silence {
    pub(super) fn since(since: Instant) -> Self {
        Self { since, probes: 0, next: since + SILENT }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Look {
    Wait,
    Probe,
    Hung,
}

#[derive(Debug)]
pub(super) struct Routes {
    known: Vec<Known>,
    /// Takes what has no usable owner, until it fails.
    usual: usize,
    owners: Owners,
}

impl Routes {
    pub(super) fn new(count: usize) -> Self {
        Self { known: vec![Known::default(); count], usual: 0, owners: Owners::default() }
    }

    /// The best address that was not `tried`; none if all were.
    pub(super) fn choose(
        &mut self,
        queue: Option<&str>,
        tried: Set,
        now: Instant,
    ) -> Option<usize> {
        let (known, count) = (&self.known, self.known.len());
        let left =
            (self.usual..self.usual + count).map(|at| at % count).filter(|at| !tried.has(*at));
        let mut usable = left.clone().filter(|at| known[*at].is_usable(now));
        if let Some(owner) = queue.and_then(|queue| self.owners.get(queue))
            && let Some(at) = usable.clone().find(|at| known[*at].node == Some(owner))
        {
            return Some(at);
        }
        self.usual = usable.next().or_else(|| left.min_by_key(|at| known[*at].avoided_until))?;
        Some(self.usual)
    }

    /// Whether it has answered, and not failed since.
    pub(super) fn answers(&self, at: usize) -> bool {
        self.known[at].answers()
    }

    /// Whether any address has named its node.
    pub(super) fn is_cluster(&self) -> bool {
        self.known.iter().any(|of| of.node.is_some())
    }

    /// Whether there is an owner, and no address that answers is known to be it.
    pub(super) fn misses(&self, owner: Option<u64>) -> bool {
        owner.is_some() && !self.known.iter().any(|of| of.node == owner && !of.is_down)
    }

    /// Anything came from it.
    pub(super) fn heard(&mut self, at: usize, now: Instant) {
        (self.known[at].heard, self.known[at].is_down) = (Some(now), false);
    }

    /// A response of this node came from it.
    pub(super) fn met(&mut self, at: usize, node: Option<u64>, now: Instant) {
        self.heard(at, now);
        // The error page of a proxy names no node.
        self.known[at].node = node.or(self.known[at].node);
    }

    /// It could not be reached, broke a connection or timed out.
    pub(super) fn failed(&mut self, at: usize, now: Instant) {
        (self.known[at].is_down, self.known[at].avoided_until) = (true, Some(now + AVOIDED));
    }

    /// Learns from a response, or from one queue's line of it. Returns the addresses to probe, to find the `owner` that it names.
    pub(super) fn answered(
        &mut self,
        at: usize,
        queue: Option<&str>,
        status: u16,
        owner: Option<u64>,
        now: Instant,
    ) -> Set {
        let mut probes = Set::default();
        if status == 503 {
            self.known[at].avoided_until = Some(now + AVOIDED);
        }
        // After a 5xx the owner may be gone. And any node may refuse a request without passing it on.
        let Some(queue) = queue.filter(|_| status < 500) else { return probes };
        if let Some(node) = owner.or(self.known[at].node.filter(|_| status < 300)) {
            self.owners.set(queue, node);
        }
        if !self.misses(owner) {
            return probes;
        }
        // Probes look for it, so that no request is the one to find that it still hangs.
        for (at, known) in self.known.iter_mut().enumerate() {
            let may_be_it = known.node.is_none() || known.is_down;
            if may_be_it && !known.is_avoided(now) && known.takes_probe(AVOIDED, now) {
                probes.add(at);
            }
        }
        probes
    }

    /// What a request does that still waits at [`Silence::next`]. All requests to an address share its probes.
    pub(super) fn look(&mut self, at: usize, silence: &mut Silence, now: Instant) -> Look {
        let known = &mut self.known[at];
        if let Some(heard) = known.heard.filter(|heard| *heard > silence.since) {
            *silence = Silence::since(heard);
        }
        if now < silence.next {
            return Look::Wait;
        }
        if silence.probes == PROBES {
            return Look::Hung;
        }
        (silence.probes, silence.next) = (silence.probes + 1, now + STEP);
        if known.takes_probe(STEP, now) { Look::Probe } else { Look::Wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owners_of_the_latest_queues_are_kept() {
        let mut owners = Owners::default();
        for number in 0..3 * GENERATION {
            owners.set(&number.to_string(), 1);
            assert!(owners.young.len() + owners.old.len() <= 2 * GENERATION);
        }
        assert_eq!((owners.get("0"), owners.get(&(2 * GENERATION).to_string())), (None, Some(1)));
    }

    #[test]
    fn if_all_have_failed_the_one_that_failed_first_is_tried() {
        let (mut routes, now, mut tried) = (Routes::new(3), Instant::now(), Set::default());
        for (at, steps) in [(1, 0), (0, 1), (2, 2)] {
            routes.failed(at, now + STEP * steps);
        }
        for expected in [1, 0, 2] {
            assert_eq!(routes.choose(None, tried, now + STEP * 2), Some(expected));
            tried.add(expected);
        }
        assert_eq!(routes.choose(None, tried, now + STEP * 2), None);
    }

    #[test]
    fn a_pause_of_this_process_does_not_make_a_node_hung() {
        let (mut routes, begun) = (Routes::new(2), Instant::now());
        let mut silence = Silence::since(begun);
        assert_eq!(routes.look(0, &mut silence, begun + SILENT), Look::Probe);
        assert_eq!(routes.look(0, &mut silence, begun + SILENT * 60), Look::Probe);
    }
}
