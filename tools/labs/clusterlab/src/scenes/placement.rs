//! Where leaders and copies go.

use super::{SECOND, SHARD, cluster, load, set_role};
use crate::world::World;
use plimsoll_cluster::id::{GroupId, NodeId};
use plimsoll_cluster::member::Class;
use plimsoll_cluster::meta::{Command, Role};
use std::time::Duration;

/// Whether the founder leads any group.
fn leads(world: &World) -> bool {
    world.member(1).view().groups.values().any(|group| group.leader == NodeId(1))
}

pub(super) fn a_node_is_slow(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 3);
    for probation in [60, 120] {
        world.hosts[0].slowness = world.chance.millis(100..1_500);
        load(&mut world, Class::Publish, 10 * SECOND);
        assert!(!leads(&world), "a slow node leads");
        let terms = world.oracle.terms();
        world.run_for(90 * SECOND);
        assert_eq!(world.member(1).slowness(NodeId(1)), Some("writes"), "idle passes for well");
        world.heal();
        world.run_for(probation * SECOND);
        assert_eq!(world.member(1).slowness(NodeId(1)), None, "an idle node stays slow");
        assert_eq!(world.oracle.terms(), terms, "leaders flap");
        world.run_for(20 * SECOND);
        assert!(leads(&world), "a node that is well again gets no shard");
    }
    None
}

/// Two of the five are idle.
pub(super) fn all_disks_are_slow(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 5], 1);
    let terms = world.oracle.terms();
    for host in &mut world.hosts {
        host.slowness = world.chance.millis(300..700);
    }
    load(&mut world, Class::Publish, 20 * SECOND);
    assert!((1..=5).all(|node| world.member(0).slowness(NodeId(node)).is_none()));
    assert_eq!(world.oracle.terms(), terms, "leaders move for nothing");
    None
}

/// The leader keeps its majority, and those two still hear it.
pub(super) fn two_miss_the_meta_leader(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 5], 1);
    world.cut.extend([(1, 0), (2, 0)]);
    world.run_for(7 * SECOND);
    let term = |world: &World| world.member(3).view().groups[&GroupId::Meta].committed.term;
    let before = term(&world);
    for at in 0..5 {
        world.request(at, Command::Barrier);
        assert!(world.decision().is_ok(), "a node cannot reach the meta group");
    }
    world.run_for(10 * SECOND);
    assert_eq!(term(&world), before, "the meta group's leader flaps");
    None
}

pub(super) fn zones_join_in_any_order(seed: u64) -> Option<Duration> {
    for zones in ["a a b c", "a a b b c", "a a a b c", "a a a b b c c"] {
        let zones = Vec::from_iter(zones.split(' '));
        let mut world = cluster(seed, &zones[..3], 4);
        for zone in &zones[3..] {
            world.add_host(zone);
            world.run_for(5 * SECOND);
        }
        world.settle();
        for group in world.member(0).view().groups.values() {
            let voters = group.copies.iter().filter(|of| of.is_voter);
            let used = Vec::from_iter(voters.map(|of| zones[world.host_of(of.copy.node)]));
            let is_minority = |zone| 2 * used.iter().filter(|of| *of == zone).count() < used.len();
            assert!(used.iter().all(is_minority), "of {zones:?}, a group has {used:?}");
        }
    }
    None
}

/// By moving the copy back, and by draining the node that does not take it.
pub(super) fn a_move_is_cancelled(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 4], 1);
    let placement = |world: &World| world.member(0).meta().shards[&SHARD].clone();
    let (before, target) = (placement(&world).copies, world.host_of(NodeId(4)));
    let order = |world: &mut World, from, to| {
        for command in world.member(0).plan_move(SHARD, NodeId(from), NodeId(to)).unwrap() {
            world.request(0, command);
            world.decision().unwrap();
        }
    };
    for drains in [false, true] {
        world.hosts[target].hangs = world.now + 10 * SECOND;
        order(&mut world, 1, 4);
        load(&mut world, Class::Publish, SECOND);
        if drains {
            set_role(&mut world, target, Role::Draining)
        } else {
            order(&mut world, 4, 1)
        }
        load(&mut world, Class::Publish, 2 * SECOND);
        let now = placement(&world);
        assert!(now.copies == before && now.reached == now.epoch, "the move goes on: {now:?}");
        world.settle();
    }
    // Both ends of a move are down, and its target is removed.
    set_role(&mut world, target, Role::Active);
    world.settle();
    // The meta group must keep its majority.
    let meta = &world.member(0).view().groups[&GroupId::Meta].copies;
    let source = if meta.iter().any(|of| of.copy.node.0 == 3 && !of.is_voter) { 3 } else { 2 };
    world.crash(target);
    order(&mut world, source, 4);
    world.run_for(5 * SECOND);
    world.crash(world.host_of(NodeId(source)));
    world.run_for(5 * SECOND);
    world.request(0, Command::SetRole(NodeId(4), Role::Leaving));
    world.wait("the move waits for a node that leaves", 20 * SECOND, |world| {
        let now = placement(world);
        now.copies == before && now.reached == now.epoch
    });
    None
}
