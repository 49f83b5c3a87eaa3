//! The broker lab's publishers, consumers and operators, which report to its checker.

use crate::cluster::client;
use crate::node::HTTP_PORT;
use crate::os::{self, BALANCER};
use crate::plan::Plan;
use crate::wait::{self, done, until};
use brokerlab::check::Breach;
use brokerlab::client::Wire;
use brokerlab::report::Report;
use brokerlab::scenario::{consumer, load::Load, operator::operator, profile::Profile, publisher};
use clap::ValueEnum;
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_local};

/// The most messages of a queue with a limit.
const DEPTH: u64 = 20;
const PUBLISHERS: u64 = 3;
const MESSAGES_EACH: u64 = 2_000;
pub(crate) const BACKLOG: &str = "backlog";

thread_local! {
    /// The confirmed and the delivered messages of the queues that are finished.
    pub(crate) static TOTALS: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    /// Those whose broker is a single one.
    static OF_SINGLE: RefCell<Vec<Arc<Load>>> = const { RefCell::new(Vec::new()) };
}

/// Tells the checkers of a single broker that it goes on after it was down or frozen.
pub(crate) fn note_return() {
    OF_SINGLE.with_borrow(|loads| loads.iter().for_each(|load| load.check().was_away()));
}

pub(super) fn add_to_totals(confirmed: u64, delivered: u64) {
    let before = TOTALS.get();
    TOTALS.set((before.0 + confirmed, before.1 + delivered));
}

/// Queues with their clients.
#[derive(Debug)]
pub(crate) struct Queues {
    pub(crate) load: Arc<Load>,
    publishers: RefCell<JoinSet<publisher::Met>>,
    /// Consumers and operators.
    others: RefCell<JoinSet<()>>,
}

fn wire(chance: &mut Rng) -> Wire {
    [Wire::H1, Wire::H2, Wire::Binary][chance.usize(..3)]
}

impl Queues {
    async fn declare(
        names: Vec<String>,
        profiles: Vec<Profile>,
        plan: &Plan,
        chance: &mut Rng,
    ) -> Self {
        let (address, run) = (os::address(BALANCER, HTTP_PORT).into(), chance.u32(..).into());
        let load = Load::with(address, run, names, profiles, PUBLISHERS, MESSAGES_EACH);
        if plan.single {
            OF_SINGLE.with_borrow_mut(|loads| loads.push(load.clone()));
            if plan.faults.contains(&crate::scenes::storm::Fault::Reset) {
                load.check().expect_resets();
            }
        } else {
            load.check().expect_cluster();
        }
        for (queue, name) in (0..).zip(&load.queues) {
            let profile = load.profile(queue);
            load.check().hold(queue, profile.rules(DEPTH, Some(0)));
            // A queue that names its dead-letter queue from the start gets the same shard.
            super::declare(name, profile.settings(DEPTH, None)).await;
            if profile.buries() {
                send_dead_letters(name, load.queue(0)).await;
            }
        }
        let watched = load.clone();
        spawn_local(async move {
            loop {
                wait::millis(100).await;
                judge(&watched);
            }
        });
        Self { load, publishers: RefCell::default(), others: RefCell::default() }
    }

    /// A few queues of the lab's profiles, under load until the run ends.
    pub(crate) async fn busy(plan: &Plan, chance: &mut Rng) -> Self {
        let mut profiles = chance.choose_multiple(Profile::value_variants().iter().copied(), 3);
        // One that loses messages in no other way, and one whose name passes from shard to shard.
        profiles.push(Profile::Plain);
        profiles.extend((chance.u8(..3) == 0).then_some(Profile::Reborn));
        let first = u8::from(profiles.iter().any(|profile| profile.buries()));
        profiles.splice(..0, (first > 0).then_some(Profile::Dead));
        say!("queues: {profiles:?}");
        let names = profiles.iter().enumerate().map(|(at, profile)| format!("{profile:?}-{at}"));
        let (count, names) = (profiles.len() as u8, names.collect());
        let mut queues = Self::declare(names, profiles, plan, chance).await;
        if !plan.keeps_times() {
            queues.load.check().excuse(Breach::Early);
            queues.load.check().excuse(Breach::Expired);
        }
        let size_max = [200, 2_000, 8_000][chance.usize(..3)];
        for index in 0..PUBLISHERS {
            let plan = publisher::Plan {
                queues: (first..count).collect(),
                sizes: 32..=size_max,
                keyed: if plan.keeps_keys() { 70 } else { 0 },
                pause: Duration::from_millis(chance.u64(300..1_500)),
                ..publisher_plan(index, MESSAGES_EACH, chance)
            };
            queues.publishers.get_mut().spawn(publisher::publisher(queues.load.clone(), plan));
        }
        for queue in 0..count {
            (0..chance.u8(1..=2)).for_each(|_| queues.consume(queue, true, chance));
            let settings = queues.load.profile(queue).settings(DEPTH, None);
            let operator = operator(queues.load.clone(), queue, settings, chance.u64(..));
            queues.others.get_mut().spawn(operator);
        }
        queues
    }

    /// A queue whose messages wait for a later [`Queues::consume`], so that they must be read from files.
    pub(crate) async fn backlog(plan: &Plan, chance: &mut Rng) -> Self {
        let queues = Self::declare(vec![BACKLOG.into()], vec![Profile::Plain], plan, chance).await;
        publisher::publisher(queues.load.clone(), publisher_plan(0, 20, chance)).await;
        queues
    }

    /// Begins to publish more than a file holds to a backlog, and gives those messages. Each call needs another `publisher`.
    pub(crate) fn grow(&self, publisher: u64, chance: &mut Rng) -> std::ops::Range<u64> {
        let (first, count) = (self.load.check().slot(publisher, 0), 100);
        let plan =
            publisher::Plan { sizes: 3_000..=4_000, ..publisher_plan(publisher, count, chance) };
        self.publishers.borrow_mut().spawn(publisher::publisher(self.load.clone(), plan));
        first..first + count
    }

    pub(crate) fn consume(&self, queue: u8, mischief: bool, chance: &mut Rng) {
        let plan = consumer::Plan {
            queue,
            wire: wire(chance),
            name: chance.bool().then(|| format!("consumer-{}", chance.u16(..))),
            mischief,
            lease_ms: (1_000, 3_000),
            // Without streams the checker excuses no delivery out of turn.
            streamed: [0, 40][chance.usize(..2)],
            gathered: 30,
            max: 16,
            pause: Duration::from_millis(if mischief { chance.u64(100..600) } else { 20 }),
            seed: chance.u64(..),
        };
        self.others.borrow_mut().spawn(consumer::consumer(self.load.clone(), plan));
    }

    /// Ends the publishers. All that they stored must be delivered and finished.
    pub(crate) async fn finish(self) {
        let Self { load, publishers, others } = self;
        load.publishers_end();
        publishers.into_inner().join_all().await;
        // The checker names what is left.
        let _ = load.drained(Duration::from_secs(60)).await;
        let emptied =
            async || load.emptied(Duration::from_secs(60)).await.map_err(|of| of.to_string());
        until("the queues can be shown", 60, emptied).await;
        load.stop();
        // The responses to their last acks may still be on their way.
        others.into_inner().join_all().await;
        load.check().finish();
        judge(&load);
        let seen = load.standing().0;
        add_to_totals(seen.confirmed, seen.delivered);
    }
}

fn publisher_plan(index: u64, count: u64, chance: &mut Rng) -> publisher::Plan {
    publisher::Plan {
        index,
        count,
        wire: wire(chance),
        queues: vec![0],
        sizes: 200..=4_000,
        keyed: 0,
        batched: 30,
        lines: 8,
        gathered: 25,
        heed: Duration::from_millis(500),
        pause: Duration::ZERO,
        seed: chance.u64(..),
    }
}

pub(super) async fn send_dead_letters(from: &str, to: &str) {
    let (path, patch) = (format!("/api/v1/queue/{from}"), json!({ "dead_letter_queue": to }));
    let change = async || done(client(BALANCER).call(Method::PATCH, &path, &patch).await);
    until("a queue is changed", 30, change).await;
}

fn judge(load: &Load) {
    let check = load.check();
    if check.breaches() > 0 {
        let mut report = Report::new("the broker lab's checker");
        check.tell(&mut report);
        let report = report.to_string();
        let broken = report.lines().filter_map(|line| line.trim().strip_prefix("BROKEN: "));
        panic!("{}", Vec::from_iter(broken).join("\n"));
    }
}
