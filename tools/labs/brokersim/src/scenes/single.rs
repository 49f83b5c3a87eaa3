//! Scenes that only a single broker plays.

use super::storm::hold_full;
use super::witness::leave;
use crate::clients::queues::note_return;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::os;
use crate::wait::{self, until};
use fastrand::Rng;
use std::time::Duration;

/// Each with a free space at which a simulated disk has it.
const LEVELS: [(&str, u64); 4] =
    [("soft", 20 << 20), ("hard", 8 << 20), ("reserve", 2 << 20), ("reserve", 0)];
const HOUR: u64 = 3_600;

/// The broker is stopped, killed or loses power again and again, and is back at once.
pub(super) async fn restarts(node: &Node, chance: &mut Rng) {
    for _ in 0..chance.u8(3..12) {
        wait::millis(chance.u64(..2_000)).await;
        leave(node, chance).await;
        node.start();
    }
}

/// The disk goes from level to level, and the broker restarts at some.
pub(super) async fn levels(node: &Node, chance: &mut Rng) {
    for _ in 0..chance.u8(1..=3) {
        wait::millis(chance.u64(..2_000)).await;
        let (level, left) = *chance.choice(&LEVELS).unwrap();
        hold_full(&[node], left, async {
            until("the broker shows the disk's level", 30, async || node.is_at(level).await).await;
            wait::millis(chance.u64(..3_000)).await;
            if chance.bool() {
                leave(node, chance).await;
                node.start();
                wait::millis(chance.u64(..2_000)).await;
            }
        })
        .await;
    }
}

/// The machine is suspended for days, or its broker is down for so long.
pub(super) async fn days(node: &Node, chance: &mut Rng) {
    for _ in 0..chance.u8(1..=3) {
        wait::millis(chance.u64(..3_000)).await;
        let is_down = chance.bool();
        if is_down {
            leave(node, chance).await;
        }
        let hours = chance.u64(1..10 * 24);
        say!("{hours} hours pass");
        os::with(|os| os.suspend(Duration::from_secs(hours * HOUR)));
        if is_down {
            node.start();
        } else {
            note_return();
        }
    }
    wait::millis(chance.u64(..3_000)).await;
}

/// The broker runs without requests, for longer than its default time limits.
pub(super) async fn idle(cluster: &Cluster, chance: &mut Rng) {
    wait::millis(chance.u64(..5_000)).await;
    cluster.is_idle.set(true);
    wait::millis(chance.u64(5..=10) * 60_000 + 10_000).await;
    cluster.is_idle.set(false);
    wait::millis(chance.u64(..3_000)).await;
}
