//! What snapshots and backups keep of groups.

use super::bench::{Bench, LOW, QUEUE, SIZE, id};
use super::replay::pieces;
use crate::api::group::{Definition, Keep};
use crate::event::{DeliveredItem, Event};
use crate::state::groups::{Change, Follower};

#[test]
fn the_follower_of_a_cancelled_parent_is_still_cancelled_after_a_snapshot_or_a_restore() {
    let mut bench = Bench::with(2);
    let (parent, follower) = (bench.take(1)[0], id(LOW, 1, 0));
    let keep = Keep::Parent(parent.seq);
    let group = Definition { name: [1, 2], tenant: 0, origin: 0, size: 3, check: 0, keep };
    let joined = Change::Follower(follower.seq, group, Follower::At(follower.place, SIZE));
    bench.shard.change_groups(QUEUE, &joined);
    bench.give_back(parent, 1_000);
    let (next_seq, items) =
        (bench.queue().next_seq(), vec![DeliveredItem { id: parent, bytes: SIZE }]);
    bench.apply(Event::Withdrawn { queue: QUEUE, next_seq, to: None, items });

    let mut restored = Bench::with(2);
    for saved in bench.queue().saved_groups(0) {
        restored.shard.change_groups(QUEUE, &Change::restored(&saved, 0).unwrap());
    }
    restored.shard.change_groups(QUEUE, &joined);
    bench.log = pieces(&bench.shard);
    bench.restart(bench.frame);
    for mut bench in [bench, restored] {
        assert_eq!(bench.queue_mut().members_to_cancel(9), Some(vec![follower.place]));
    }
}
