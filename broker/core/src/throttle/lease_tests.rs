//! Two shards and their lenders, with messages that are late or lost, judged by the true times of all handoffs.

use super::ledger::Token;
use super::*;
use crate::api::{Limit, Missing, QueueId, Throttle};
use crate::event::{Draws, Stamp, ThrottleEvent};
use crate::name::QueueName;
use std::iter::once;

const NAME: &str = "t";
const LIMIT: Limit = Limit { count: 3, per_ms: 1_500 };
const STAMP: Stamp = Stamp { wall_ms: 0, boot: 0, boot_ms: 0 };

struct Node {
    shard: u8,
    ledger: Ledger,
    history: History,
    /// Drawn tokens, with the times of their draws.
    pending: Vec<(u64, Token)>,
    /// Its request, and the response if a lender has taken that.
    sent: Option<(Request, Option<Option<Response>>)>,
    /// What it has told the newest lender, and when.
    told: Option<(Counts, u64)>,
}

struct World {
    now: u64,
    nodes: [Node; 2],
    /// All but the last one are deposed, and do not know it.
    lenders: Vec<Lender>,
    handoffs: Vec<u64>,
}

impl Node {
    fn new(shard: u8) -> Self {
        let (key, when_key_missing) = (Vec::new(), Missing::default());
        let throttle = Throttle { name: NAME.into(), key, when_key_missing, limits: vec![LIMIT] };
        let (mut ledger, history) = (Ledger::new([0; 16], usize::MAX), History::default());
        ledger.share(NAME, 0);
        ledger.begin_leasing(shard, 1, &history, (0, &STAMP));
        ledger.declare(
            QueueId(shard.into()),
            &QueueName::new("q").unwrap(),
            merge(&[], once(&throttle)),
        );
        Self { shard, ledger, history, pending: Vec::new(), sent: None, told: None }
    }

    fn note(&mut self, at_us: u64, draws: Vec<Draws>) {
        let pending_since_us = self.pending.first().map_or(at_us + 1, |(at, _)| *at);
        self.history.apply(&ThrottleEvent::Drawn { boot: 0, at_us, pending_since_us, draws });
    }

    fn draw(&mut self, now: u64) {
        let (queue, bucket) = (QueueId(self.shard.into()), self.ledger.bucket_id(NAME, &[]));
        self.ledger.news(queue, true, now);
        let wanted = Wanted { messages: 9, receivable: 1 };
        let Ok(tokens) = self.ledger.draw(queue, once(bucket), wanted, now) else { return };
        let (throttle, keep_us) = (bucket.throttle, LIMIT.window_us());
        self.note(now, vec![Draws { throttle, keep_us, buckets: vec![bucket.hash] }]);
        self.pending.push((now, tokens[0]));
    }

    fn tell(&mut self, term: u64, now: u64) {
        let version = self.ledger.follow_lender(self.shard, term).unwrap();
        self.note(now, Vec::new());
        let mut counts =
            self.history.counts(self.ledger.id(NAME), 0, (now, handed_by(now)), &STAMP);
        counts.version = version;
        self.told = Some((counts, now));
    }
}

impl World {
    fn elect(&mut self) {
        let mut lender = Lender::new(self.lenders.len() as u64 + 1, self.nodes[0].ledger.emptied());
        lender.begin_gather(NAME, self.now);
        self.lenders.push(lender);
        self.nodes.iter_mut().for_each(|node| node.told = None);
    }

    /// Moves a node's request on by one step: out, through a lender, or back.
    fn exchange(&mut self, at: usize, to_deposed: bool, is_lost: bool) {
        let (node, now, newest) = (&mut self.nodes[at], self.now, self.lenders.len() - 1);
        node.sent = match node.sent.take() {
            None => node.ledger.lease_request(node.shard, now).ok().map(|request| (request, None)),
            Some((request, None)) if !is_lost => {
                let which = newest.saturating_sub(to_deposed.into());
                let lender = &mut self.lenders[which];
                let is_taken = which == newest || !request.declares();
                let response = is_taken.then(|| {
                    lender.declare(&request);
                    lender.lend(&request, now)
                });
                Some((request, Some(response.flatten())))
            }
            Some((request, response)) => {
                let response = response.flatten().filter(|_| !is_lost);
                node.ledger.lease_response(request, response.as_ref(), now);
                None
            }
        };
    }

    fn gather(&mut self, at: usize) {
        let (term, lender) = (self.lenders.len() as u64, self.lenders.last_mut().unwrap());
        if self.nodes[at].told.is_none() && !lender.is_gathered(NAME) {
            self.nodes[at].tell(term, self.now);
        }
        let is_in = |node: &Node| {
            node.told
                .as_ref()
                .is_some_and(|(of, _)| lender.has_declarations(node.shard, of.version))
        };
        if self.nodes.iter().all(is_in) {
            for (mut counts, told_at) in self.nodes.iter_mut().filter_map(|node| node.told.take()) {
                lender.ledger.absorb(NAME, &mut counts, told_at);
            }
            lender.end_gather(NAME);
        }
    }

    fn hand_over(&mut self, at: usize, is_taken: bool) {
        let node = &mut self.nodes[at];
        let Some((_, token)) = node.pending.pop() else { return };
        if is_taken && self.now < node.ledger.deadline(token) {
            node.ledger.spend(token, self.now);
            self.handoffs.push(self.now);
        } else {
            node.ledger.give_back(token);
        }
    }
}

/// Whether no window exceeds the limit, and deliveries go on after the faults.
fn holds(seed: u64) -> bool {
    let mut chance = fastrand::Rng::with_seed(seed);
    let nodes = [1, 2].map(Node::new);
    let mut world =
        World { now: 10 * HANDOFF_US, nodes, lenders: Vec::new(), handoffs: Vec::new() };
    world.elect();
    // Each run has its own mix, so that rare orders are common in some.
    let mut weight = |choices: &[u32]| *chance.choice(choices).unwrap();
    let (handoffs, losses) = (weight(&[1, 10, 100]), weight(&[0, 3, 30]));
    let (pauses, elections, stale) = (weight(&[1, 5, 20]), weight(&[0, 2, 10]), weight(&[0, 70]));
    for _ in 0..1_500 {
        let at = chance.usize(..2);
        let mut is = |percent| chance.u32(..100) < percent;
        world.now += match () {
            () if is(pauses) && is(20) => 600_000,
            () if is(30) => 15_000,
            () => 1,
        };
        if is(50) {
            world.nodes[at].draw(world.now);
        }
        if is(handoffs) {
            world.hand_over(at, is(90));
        }
        if is(70) {
            world.exchange(at, is(stale), is(losses));
        }
        if is(elections) && is(10) {
            world.elect();
        }
        if is(20) {
            world.gather(at);
        }
    }
    let before = world.handoffs.len();
    for step in 0..1_200 {
        world.now += 5_000;
        world.gather(step % 2);
        world.exchange(step % 2, false, false);
        world.nodes[step % 2].draw(world.now);
        world.hand_over(step % 2, true);
    }
    let mut windows = world.handoffs.windows(LIMIT.count as usize + 1);
    world.handoffs.len() >= before + 2 * LIMIT.count as usize
        && windows.all(|all| all[all.len() - 1] - all[0] > LIMIT.window_us())
}

#[test]
fn a_lender_that_has_the_rest_is_sent_only_the_queues_that_changed() {
    let (mut ledger, mut now) = (Node::new(1).ledger, 0);
    let [mut lender, mut next] = [1, 2].map(|term| Lender::new(term, ledger.emptied()));
    let (name, declared) = (QueueName::new("q").unwrap(), ledger.of_queue(QueueId(1)));
    // Gives how many queues were sent, and how many the lender then has.
    let mut change = |lender: &mut Lender, queue, throttles: usize| {
        now += 10_000_000;
        ledger.declare(QueueId(queue), &name, declared[..throttles].to_vec());
        let request = ledger.lease_request(1, now).unwrap();
        let sent = serde_json::to_string(&request).unwrap().matches("\"q\"").count();
        lender.declare(&request);
        let response = lender.lend(&request, now);
        ledger.lease_response(request, response.as_ref(), now);
        (sent, lender.ledger.queues.len())
    };
    assert_eq!(change(&mut lender, 9, 1), (2, 2));
    assert_eq!(change(&mut lender, 17, 1), (1, 3));
    assert_eq!(change(&mut lender, 25, 1), (1, 4));
    assert_eq!(change(&mut lender, 9, 0), (0, 3));
    assert_eq!(change(&mut next, 33, 1), (1, 0), "a new lender");
    assert_eq!(change(&mut next, 41, 1), (5, 5));
}

/// One test, because a mistake is switched on for the whole process.
#[test]
#[allow(clippy::disallowed_methods, reason = "the environment may ask for more runs")]
fn shared_throttles_keep_their_limit_unless_a_rule_is_left_out() {
    let runs = std::env::var("PLIMSOLL_LEASE_RUNS").map_or(200, |runs| runs.parse().unwrap());
    assert_eq!((0..runs).find(|seed| !holds(*seed)), None);
    #[cfg(all(feature = "failpoints", debug_assertions))]
    for mistake in [
        "late_handoff",
        "renew_unknown",
        "deadline_from_arrival",
        "lease_stamped_at_grant",
        "silence_is_return",
        "return_still_usable",
        "gather_keeps_stock",
        "earlier_lender_trusted",
        "gather_omits_pending",
    ] {
        fail::cfg(format!("planted_{mistake}"), "return").unwrap();
        let found = (0..5_000).find(|seed| !holds(*seed));
        fail::remove(format!("planted_{mistake}"));
        println!("{mistake}: {found:?}");
        assert!(found.is_some(), "{mistake} goes unnoticed");
    }
}
