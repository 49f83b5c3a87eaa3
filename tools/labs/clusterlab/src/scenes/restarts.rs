//! The steps of a planned restart: a handover, and catching up.

use super::{SECOND, SHARD, cluster, leader, load};
use crate::users::applied;
use crate::world::{ROOMY, World};
use plimsoll_cluster::TICK;
use plimsoll_cluster::id::GroupId;
use plimsoll_cluster::levels::{Label, Level};
use plimsoll_cluster::member::{CatchUp, Class};
use std::time::Duration;

fn applied_index(world: &World, at: usize) -> u64 {
    applied(&world.member(at).view(), SHARD).map_or(0, |(position, _)| position.index)
}

fn catch_up(world: &World, at: usize) -> CatchUp {
    world.member(at).catch_up()[&GroupId::Shard(SHARD)]
}

pub(super) fn a_slow_leader_hands_over(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let first = leader(&world, SHARD);
    let (mut last, until) = (applied_index(&world, first), world.now + SECOND);
    world.hosts[first].slowness = TICK;
    world.hosts[first].member.as_mut().unwrap().resign();
    while world.member(first).term(SHARD).is_some() {
        assert!(world.now < until, "a handover takes more than a second");
        last += u64::from(world.propose(SHARD, Class::Publish, 0).is_ok());
        world.run_for(TICK / 100);
    }
    assert!(applied_index(&world, first) >= last, "a handover leaves entries in doubt");
    None
}

/// Each job of a disk takes 10 ms, and writes 1 MiB at most.
pub(super) fn a_node_catches_up_under_load(seed: u64) -> Option<Duration> {
    const MIB: u32 = 24;
    let (mut world, job) = (cluster(seed, &[""; 3], 1), TICK / 10);
    let first = leader(&world, SHARD);
    let (away, other) = ((first + 1) % 3, (first + 2) % 3);
    for is_loaded in [false, true] {
        world.crash(away);
        let before = applied_index(&world, first);
        for _ in 0..MIB * 16 {
            assert_eq!(world.propose(SHARD, Class::Publish, 65_000), Ok(()));
            world.run_for(job);
        }
        let (missed, until) = (applied_index(&world, first), world.now + 5 * SECOND);
        world.weather.job_ms = 1;
        world.hosts.iter_mut().for_each(|host| host.slowness = job);
        world.start(away);
        let mut writing = Duration::ZERO;
        while catch_up(&world, away) != CatchUp::Done {
            assert!(world.now < until, "a copy never catches up");
            if is_loaded {
                let _ = world.propose(SHARD, Class::Publish, 0);
            }
            world.run_for(job);
            writing += job * u32::from((before + 1..missed).contains(&applied_index(&world, away)));
        }
        assert!(applied_index(&world, away) >= missed, "a copy is done before it has caught up");
        assert!(writing < 2 * MIB * job, "catching up leaves the disk idle: {writing:?}");
    }
    world.crash(other);
    let longest = load(&mut world, Class::Publish, SECOND);
    assert!(longest < 2 * TICK, "a shard waits for a copy that was done");
    Some(longest)
}

pub(super) fn a_full_node_cannot_catch_up(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let away = (leader(&world, SHARD) + 1) % 3;
    let full = Label { level: Level::Reserve, hard_for: 60 * SECOND, room: 0, ..ROOMY };
    world.hosts[away].label = full;
    load(&mut world, Class::Acknowledge, SECOND);
    world.crash(away);
    world.start(away);
    load(&mut world, Class::Acknowledge, 2 * SECOND);
    assert_eq!(catch_up(&world, away), CatchUp::NoRoom);
    world.heal();
    world.settle();
    None
}
