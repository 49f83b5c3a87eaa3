//! What a shard does by time alone does not grow with its queues and consumers. The work is counted in readings of the clock.

use broker_tests::common::{ask, declare, disk, name, on_disk};
use broker_tests::scene::Scene;
use broker_tests::still::StillClock;
use futures_util::FutureExt;
use plimsoll::clock::Clock;
use plimsoll_broker_core::api::Fault;
use plimsoll_broker_core::broker::{Broker, Received};
use plimsoll_broker_core::name::QueueName;
use serde_json::json;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;
use tokio::task::JoinHandle;

const QUEUES: usize = 600;
const WAIT: Duration = Duration::from_secs(20);
const TICK: Duration = Duration::from_millis(25);

thread_local! {
    /// The shard runs on the test's thread, and the engine on others.
    static READINGS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Debug)]
struct CountingClock(Arc<StillClock>);

impl Clock for CountingClock {
    fn elapsed(&self) -> Duration {
        READINGS.set(READINGS.get() + 1);
        self.0.elapsed()
    }

    fn unix_millis(&self) -> u64 {
        self.0.unix_millis()
    }

    fn sleep(&self, time: Duration) {
        self.0.sleep(time);
    }
}

/// One shard, with a waiting receive in each queue.
struct Idle {
    broker: Broker,
    clock: Arc<StillClock>,
    queues: Vec<QueueName>,
    receives: Vec<JoinHandle<Result<Received, Fault>>>,
}

impl Idle {
    async fn start() -> Self {
        let (mut options, clock) = (on_disk(&disk(1)), Arc::new(StillClock::new(1 << 40)));
        options.clock = Some(Arc::new(CountingClock(Arc::clone(&clock))));
        options.shards_used = 1;
        let broker = Broker::start(options).await.unwrap();
        let queues = Vec::from_iter((0..QUEUES).map(|nth| name(&format!("jobs-{nth}"))));
        let mut receives = Vec::new();
        for queue in &queues {
            declare(&broker, queue).await;
            let (own, own_queue) = (broker.clone(), queue.clone());
            receives.push(tokio::spawn(async move { own.receive(&own_queue, ask(1, WAIT)).await }));
            while broker.show(queue).await.unwrap().waiting == 0 {}
        }
        let idle = Self { broker, clock, queues, receives };
        for _ in 0..20 {
            idle.tick_after(TICK).await;
        }
        idle
    }

    /// At most one tick, because the clock stands. It follows the first command.
    async fn tick_after(&self, time: Duration) {
        self.clock.advance(time);
        for _ in 0..2 {
            self.broker.show(&self.queues[0]).await.unwrap();
        }
    }

    async fn waiting(&self) -> usize {
        let mut count = 0;
        for queue in &self.queues {
            count += self.broker.show(queue).await.unwrap().waiting as usize;
        }
        count
    }
}

#[tokio::test]
async fn waiting_receives_cost_nothing_until_they_end() {
    let idle = Idle::start().await;
    READINGS.set(0);
    for _ in 0..5 {
        idle.tick_after(Duration::from_secs(1)).await;
    }
    assert!(READINGS.get() < QUEUES, "{} readings", READINGS.get());
    idle.receives[0].abort();
    until("one has left", async || idle.waiting().await == QUEUES - 1).await;
    idle.broker.stop().await;
}

#[tokio::test]
async fn a_tick_looks_at_some_queues_and_the_next_ones_at_the_others() {
    let idle = Idle::start().await;
    idle.tick_after(WAIT).await;
    let waiting = idle.waiting().await;
    assert!((QUEUES / 2..QUEUES).contains(&waiting), "{waiting} still wait");
    for _ in 0..4 {
        idle.tick_after(TICK).await;
    }
    assert_eq!(idle.waiting().await, 0);
    idle.broker.stop().await;
}

#[tokio::test]
async fn receives_that_have_left_take_no_place_of_a_new_one() {
    let scene = Scene::with(json!({}), |_| ()).await;
    let receive = || tokio::task::unconstrained(scene.broker.receive(&scene.queue, ask(1, WAIT)));
    let mut all = Vec::from_iter((0..10_000).map(|_| Box::pin(receive())));
    for some in all.chunks_mut(500) {
        assert!(some.iter_mut().all(|receive| receive.now_or_never().is_none()));
        scene.broker.show(&scene.queue).await.unwrap();
    }
    assert!(receive().await.is_err(), "the queue has as many as it takes");
    drop(all);
    assert!(scene.broker.receive(&scene.queue, ask(1, Duration::ZERO)).await.is_ok());
    scene.broker.stop().await;
}
