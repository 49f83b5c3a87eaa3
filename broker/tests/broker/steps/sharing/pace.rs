//! When moves pause for publishes.

use broker_tests::checks::sharing::{Machine, SOON};
use broker_tests::common::{name, publish};
use broker_tests::still::StillClock;
use plimsoll::clock::Clock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(6);
const TICK: Duration = Duration::from_millis(25);

/// Counts the pauses of moves, and lets their time pass.
#[derive(Debug)]
struct PauseClock(StillClock, AtomicU32);

impl Clock for PauseClock {
    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    fn unix_millis(&self) -> u64 {
        self.0.unix_millis()
    }

    fn sleep(&self, time: Duration) {
        if time != PAUSE {
            return self.0.sleep(time);
        }
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.advance(time);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_of_a_shard_at_rest_pause_in_their_first_round_only() {
    // Three rounds of at most 8 MiB.
    const MESSAGES: u64 = 600;
    let clock = Arc::new(PauseClock(StillClock::new(1_800_000_000_000), AtomicU32::new(0)));
    let (_machine, broker) = Machine::new(|options| {
        options.clock = Some(Arc::<PauseClock>::clone(&clock));
        options.node.limits.slow.max_delay = Duration::ZERO;
        options.node.segment_size = 32 << 20;
    })
    .await;
    let payload = "x".repeat(32_000);
    for _ in 0..MESSAGES {
        publish(&broker, &name("jobs"), &payload).await;
    }
    let moved = || broker.stats().shard_log_moved;
    assert_eq!(moved(), 0);
    clock.0.0.set_wall(clock.unix_millis() + 5 * 60 * 1_000);
    clock.0.advance(TICK);
    let all_move = async {
        while moved() < MESSAGES {
            // During the first round only its pauses pass. Later ticks write to the shard's log how far it is moved.
            if moved() > 0 {
                clock.0.advance(TICK);
            }
            broker.show(&name("mail")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(SOON, all_move).await.unwrap();
    assert_eq!(clock.1.load(Ordering::Relaxed), 8, "pauses of 6 ms, until 48 ms have passed");
}
