//! Scripted runs with the real times: what operators are promised when one thing goes wrong.

mod placement;
mod restarts;

use crate::chain::IS_HUGE;
use crate::disks::{Disks, Harm};
use crate::users::applied;
use crate::world::{ROOMY, World};
use plimsoll_cluster::disk::Disk;
use plimsoll_cluster::id::{GroupId, NodeId, ShardId};
use plimsoll_cluster::levels::{Label, Level, Limited, Standing, Trouble};
use plimsoll_cluster::member::{Class, Refusal, RequestError};
use plimsoll_cluster::meta::{Command, Refused, Role};
use plimsoll_cluster::{TICK, Tuning};
use std::collections::BTreeSet;
use std::time::Duration;

const SHARD: ShardId = ShardId(0);
const SECOND: Duration = Duration::from_secs(1);

/// A scene takes a seed. It may give the longest time for which a shard confirmed nothing.
pub(crate) type Scene = fn(u64) -> Option<Duration>;

pub(crate) const ALL: &[(&str, Scene)] = &[
    ("the leader is killed", |seed| takeover(seed, World::crash)),
    ("the leader is stopped", |seed| {
        takeover(seed, |world, at| world.hosts[at].paused = world.now + 9 * SECOND)
    }),
    ("the leader is cut off", |seed| takeover(seed, |world, at| world.isolate(at, true, true))),
    ("the leader cannot send", |seed| takeover(seed, |world, at| world.isolate(at, true, false))),
    ("the leader cannot receive", |seed| {
        takeover(seed, |world, at| world.isolate(at, false, true))
    }),
    ("the leader's disk hangs", |seed| {
        takeover(seed, |world, at| world.hosts[at].hangs = world.now + 9 * SECOND)
    }),
    ("the leader is drained", |seed| {
        takeover(seed, |world, at| set_role(world, at, Role::Draining))
    }),
    ("a drain spreads its shards", a_drain_spreads_its_shards),
    ("a crash spreads its shards", a_crash_spreads_its_shards),
    ("the leader leaves", |seed| takeover(seed, |world, at| set_role(world, at, Role::Leaving))),
    ("one of three is left", one_of_three),
    ("a request to a dead leader", a_request_to_a_dead_leader),
    ("a lost node is replaced", replacement),
    ("one disk fills up", one_disk_fills_up),
    ("most disks are nearly full", most_disks_are_nearly_full),
    ("a full node frees space", a_full_node_frees_space),
    ("a state outgrows snapshots", a_state_outgrows_snapshots),
    ("followers write slowly", followers_write_slowly),
    ("a new shard's node is lost", a_new_shards_node_is_lost),
    ("all machines sleep", all_sleep),
    ("a copy loses its log", a_copy_loses_its_log),
    ("a copy loses its newest file", a_copy_loses_its_newest_file),
    ("all disks are full", all_disks_are_full),
    ("a leader has missed a move", a_leader_has_missed_a_move),
    ("a lone voter keeps crashing", a_lone_voter_keeps_crashing),
    ("copies and leaders spread", spreading),
    ("a node is slow", placement::a_node_is_slow),
    ("all disks are slow", placement::all_disks_are_slow),
    ("two miss the meta leader", placement::two_miss_the_meta_leader),
    ("zones join in any order", placement::zones_join_in_any_order),
    ("a move is cancelled", placement::a_move_is_cancelled),
    ("a slow leader hands over", restarts::a_slow_leader_hands_over),
    ("a node catches up under load", restarts::a_node_catches_up_under_load),
    ("a full node cannot catch up", restarts::a_full_node_cannot_catch_up),
    ("a name leads to another node", |_| crate::stale_name::play()),
];

fn cluster(seed: u64, zones: &[&str], shards: u32) -> World {
    let tuning = Tuning { pending_bytes: 4 << 20, ..Tuning::default() };
    let mut world = World::new(seed, Disks::Memory, tuning);
    zones.iter().for_each(|zone| _ = world.add_host(zone));
    world.settle();
    (0..shards).for_each(|shard| world.request(0, Command::AddShard(ShardId(shard), NodeId(1))));
    world.settle();
    world
}

fn leader(world: &World, shard: ShardId) -> usize {
    world.leaders(shard).pop().expect("a shard has no leader")
}

fn set_role(world: &mut World, at: usize, role: Role) {
    world.request(at, Command::SetRole(world.member(at).id(), role));
}

/// Proposes to all shards a hundred times a second. Gives the longest time for which one of them confirmed nothing.
fn load(world: &mut World, class: Class, time: Duration) -> Duration {
    let (begun, mut longest) = (world.now, Duration::ZERO);
    while world.now < begun + time {
        for shard in world.shards() {
            let _ = world.propose(shard, class, 0);
            longest = longest.max(world.now - world.users.confirmed_at[&shard].max(begun));
        }
        world.run_for(TICK / 10);
    }
    longest
}

fn takeover(seed: u64, fault: fn(&mut World, usize)) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let (first, time) = (leader(&world, SHARD), world.chance.millis(0..1_000));
    load(&mut world, Class::Publish, time);
    fault(&mut world, first);
    let longest = load(&mut world, Class::Publish, 5 * SECOND);
    let leaders = world.leaders(SHARD);
    assert!(leaders.len() == 1 && leaders != [first], "nobody has taken over after 5 s");
    world.heal();
    world.settle();
    Some(longest)
}

fn one_of_three(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let last = leader(&world, SHARD);
    world.run_for(SECOND);
    let confirmed = world.oracle.confirmations();
    (0..3).filter(|at| *at != last).for_each(|at| world.crash(at));
    load(&mut world, Class::Acknowledge, 4 * SECOND);
    assert_eq!(world.oracle.confirmations(), confirmed, "one copy of three confirms");
    assert_eq!(world.propose(SHARD, Class::Acknowledge, 0), Err(Refusal::NotLeader));
    world.put(last, "a");
    assert_eq!(world.decision(), Err(RequestError::Unavailable));
    let view = world.member(last).view();
    assert_eq!(view.nodes.values().filter(|node| node.label.is_none()).count(), 2);
    assert!(view.groups.is_empty() && world.member(last).leader(SHARD).is_none());
    world.heal();
    world.settle();
    None
}

fn a_request_to_a_dead_leader(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 0);
    world.run_for(SECOND);
    let dead = world.host_of(world.member(0).view().groups[&GroupId::Meta].leader);
    let (asks, terms) = ((dead + 1) % 3, world.oracle.terms());
    world.crash(dead);
    world.put(asks, "a");
    while world.oracle.terms() == terms {
        world.run_for(TICK);
    }
    world.run_for(SECOND);
    assert_eq!(world.users.last_decision, Some(Err(RequestError::Unknown)));
    None
}

fn replacement(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 4);
    world.put(0, "queue");
    let revision = world.decision().unwrap();
    let lost = world.member(0).id();
    world.lose(0);
    world.run_for(4 * SECOND);
    // Either order works.
    let mut steps: [&dyn Fn(&mut World); 2] = [&|world| _ = world.add_host(""), &|world| {
        world.request(1, Command::SetRole(lost, Role::Leaving))
    }];
    steps.rotate_left(seed as usize % 2);
    let longest = steps.map(|step| {
        step(&mut world);
        load(&mut world, Class::Publish, 4 * SECOND)
    });
    world.settle();
    assert_eq!(world.member(3).meta().values["queue"].revision, revision);
    // The new node counts.
    world.crash(1);
    assert!(
        load(&mut world, Class::Publish, 6 * SECOND) < 5 * SECOND,
        "two of three do not confirm"
    );
    longest.into_iter().max()
}

/// What `viewer` knows of a machine's copy.
fn standing(world: &World, viewer: usize, shard: ShardId, of: usize) -> Standing {
    let (view, node) = (world.member(viewer).view(), world.hosts[of].id());
    let copies = &view.groups[&GroupId::Shard(shard)].copies;
    *copies.iter().find(|standing| Some(standing.copy.node) == node).unwrap()
}

fn one_disk_fills_up(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 5], 1);
    world.request(0, Command::AddShard(ShardId(1), NodeId(5)));
    world.settle();
    let hosts = |world: &World, shard| -> BTreeSet<_> {
        world.member(0).meta().shards[&shard]
            .copies
            .iter()
            .map(|of| world.host_of(of.node))
            .collect()
    };
    // In some runs it leads.
    let (ours, others) = (hosts(&world, SHARD), hosts(&world, ShardId(1)));
    let small = world.chance.pick(&ours.difference(&others).copied().collect::<Vec<_>>());
    let (viewer, node) = (*others.difference(&ours).next().unwrap(), world.member(small).id());
    let mut hard_for = Duration::ZERO;
    let mut stay_at = |world: &mut World, level, seconds| {
        for _ in 0..seconds {
            hard_for = if level < Level::Hard { Duration::ZERO } else { hard_for + SECOND };
            let room = if level < Level::Hard { ROOMY.room } else { 0 };
            world.hosts[small].label = Label { level, hard_for, room, ..ROOMY };
            assert!(load(world, Class::Acknowledge, SECOND) < SECOND / 2, "acks wait");
            let other =
                world.member(leader(world, ShardId(1))).admit(ShardId(1), Class::Publish, 1);
            assert!(
                matches!(other, Ok(None) | Err(Refusal::Busy)),
                "a shard without a copy there is limited"
            );
        }
        let Standing { trouble, is_in_sync, .. } = standing(world, viewer, SHARD, small);
        (world.member(leader(world, SHARD)).admit(SHARD, Class::Publish, 1), trouble, is_in_sync)
    };
    let (full, refused) = (Some(Trouble::Full), Err(Limited::Disk(node).into()));
    let slowed = stay_at(&mut world, Level::Soft(400), 1);
    assert!(slowed == (Ok(Some(400)), None, true), "a copy at soft does not slow its shard");
    assert!(
        stay_at(&mut world, Level::Hard, 28) == (refused, full, true),
        "a full copy does not refuse"
    );
    assert!(
        stay_at(&mut world, Level::Hard, 3) == (Ok(None), full, false),
        "a full copy refuses for good"
    );
    _ = stay_at(&mut world, Level::Reserve, 1);
    let matched = standing(&world, viewer, SHARD, small).matched;
    _ = stay_at(&mut world, Level::Reserve, 2);
    assert!(
        standing(&world, viewer, SHARD, small).matched == matched,
        "a copy catches up at reserve"
    );
    // Acks need it if the third copy fails.
    let third = *ours.iter().find(|at| ![small, leader(&world, SHARD)].contains(at)).unwrap();
    world.crash(third);
    let longest = load(&mut world, Class::Acknowledge, 6 * SECOND);
    assert!(longest < 5 * SECOND, "acks wait for a copy at reserve");
    world.start(third);
    world.run_for(4 * SECOND);
    _ = stay_at(&mut world, Level::Reserve, 1);
    assert!(
        stay_at(&mut world, Level::Ok, 28) == (Ok(None), None, false),
        "a copy is back too early"
    );
    assert!(
        stay_at(&mut world, Level::Ok, 4) == (Ok(None), None, true),
        "a copy does not come back"
    );
    world.settle();
    Some(longest)
}

fn most_disks_are_nearly_full(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let first = leader(&world, SHARD);
    let burst = |world: &mut World| {
        world.run_for(SECOND);
        (0..20).filter(|_| world.propose(SHARD, Class::Publish, 10_000).is_ok()).count()
    };
    world.hosts[(first + 1) % 3].label.room = 55_000;
    assert_eq!(burst(&mut world), 20, "one copy with little room limits its shard");
    world.hosts[(first + 2) % 3].label.room = 35_000;
    assert!(burst(&mut world) == 5, "more is admitted than a majority has room for");
    assert_eq!(world.propose(SHARD, Class::Publish, 10_000), Err(Limited::Room.into()));
    assert_eq!(world.propose(SHARD, Class::Acknowledge, 10_000), Ok(()));
    world.settle();
    None
}

/// The log of a machine's first copy of a shard.
fn shard_log(world: &World, at: usize) -> Option<String> {
    world.hosts[at].drive.list().unwrap().into_iter().find(|log| log.contains("shard"))
}

fn a_full_node_frees_space(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 4], 1);
    let full = world.host_of(NodeId(3));
    let log = shard_log(&world, full).unwrap();
    load(&mut world, Class::Publish, 10 * SECOND);
    world.hosts[full].label = Label { level: Level::Hard, room: 0, ..ROOMY };
    // Several snapshots, since this disk frees only some of what it may.
    load(&mut world, Class::Acknowledge, 70 * SECOND);
    assert!(world.hosts[full].drive.open(&log).unwrap().start > 1_000, "acks free no space");
    world.hosts[full].label.level = Level::Reserve;
    world.run_for(SECOND);
    set_role(&mut world, full, Role::Draining);
    world.wait("a node at reserve deletes no copy", 10 * SECOND, |world| {
        shard_log(world, full).is_none()
    });
    None
}

fn a_state_outgrows_snapshots(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    world.hosts.iter_mut().for_each(|host| host.label.level = Level::Soft(0));
    for (is_huge, expected) in [(true, Err(Limited::State.into())), (false, Ok(()))] {
        IS_HUGE.set(is_huge);
        assert_eq!(world.propose(SHARD, Class::Acknowledge, 100_000), Ok(()));
        world.run_for(SECOND);
        assert_eq!(world.propose(SHARD, Class::Publish, 0), expected);
    }
    world.settle();
    None
}

fn followers_write_slowly(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let (first, terms) = (leader(&world, SHARD), world.oracle.terms());
    let (slow, other) = ((first + 1) % 3, (first + 2) % 3);
    world.hosts[slow].slowness = 19 * TICK;
    for _ in 0..300 {
        assert_eq!(world.propose(SHARD, Class::Acknowledge, 300_000), Ok(()));
        world.run_for(TICK);
        let held: u64 = world.member(slow).view().copies.values().map(|of| of.cached_bytes).sum();
        assert!(held < 8 << 20, "a slow follower fills its memory");
    }
    world.heal();
    for _ in 0..5 {
        world.run_for(41 * TICK);
        [slow, other].into_iter().for_each(|at| world.hosts[at].hangs = world.now + 18 * TICK);
        assert_eq!(
            world.propose(SHARD, Class::Acknowledge, 0),
            Ok(()),
            "slow writes depose a leader"
        );
    }
    assert!(world.oracle.terms() == terms, "slow writes depose a leader");
    world.heal();
    world.settle();
    None
}

fn a_new_shards_node_is_lost(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 0);
    let (lost, begin) = (world.member(2).id(), Command::AddShard(SHARD, NodeId(1)));
    world.request(2, Command::AddShard(SHARD, lost));
    while world.leaders(SHARD).is_empty() {
        world.run_for(TICK / 100);
    }
    world.isolate(2, true, true);
    assert_eq!(world.propose(SHARD, Class::Acknowledge, 0), Err(Refusal::Busy));
    world.lose(2);
    world.request(0, begin.clone());
    assert_eq!(world.decision(), Err(Refused::ShardExists(SHARD).into()));
    for command in [Command::SetRole(lost, Role::Leaving), begin] {
        world.request(0, command);
        world.decision().unwrap();
    }
    world.settle();
    None
}

fn all_sleep(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 2);
    let terms = world.oracle.terms();
    world.hosts.iter_mut().for_each(|host| host.paused = world.now + 20 * SECOND);
    world.run_for(25 * SECOND);
    assert!(world.oracle.terms() == terms, "a pause of all machines deposes leaders");
    None
}

fn a_copy_loses_its_log(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let first = leader(&world, SHARD);
    let (behind, wiped) = ((first + 1) % 3, (first + 2) % 3);
    world.isolate(behind, true, true);
    load(&mut world, Class::Publish, SECOND);
    let log = &shard_log(&world, wiped).unwrap();
    world.crash(first);
    world.crash(wiped);
    for log in [log, &log.replace("shard", "ends")] {
        world.hosts[wiped].drive.delete(log).unwrap();
    }
    world.hosts[wiped].drive.deleted.take();
    world.cut.clear();
    world.start(wiped);
    world.run_for(8 * SECOND);
    assert!(world.leaders(SHARD).is_empty(), "a copy leads that lacks confirmed entries");
    // The next leader fills it again.
    world.heal();
    world.settle();
    assert!(applied(&world.member(wiped).view(), SHARD).is_some());
    None
}

fn a_copy_loses_its_newest_file(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    let first = leader(&world, SHARD);
    let (behind, harmed) = ((first + 1) % 3, (first + 2) % 3);
    world.run_for(2 * SECOND);
    world.isolate(behind, true, true);
    load(&mut world, Class::Publish, SECOND * 3 / 2);
    let log = &shard_log(&world, harmed).unwrap();
    world.crash(first);
    world.crash(harmed);
    world.hosts[harmed].drive.harm(log, Harm::NewestFileRemoved, &mut world.chance);
    world.cut.clear();
    world.start(harmed);
    let has_no_leader = |world: &mut World| {
        world.run_for(8 * SECOND);
        assert!(world.leaders(SHARD).is_empty(), "a copy leads that lacks confirmed entries");
    };
    has_no_leader(&mut world);
    // The repair begins with an old snapshot, and its leader dies again.
    world.withholds_entries = true;
    world.start(first);
    world.wait("a repair does not begin", 20 * SECOND, |world| {
        applied(&world.member(harmed).view(), SHARD).is_some_and(|(at, _)| at.index > 0)
    });
    world.run_for(SECOND);
    world.crash(first);
    world.withholds_entries = false;
    has_no_leader(&mut world);
    world.heal();
    world.settle();
    None
}

/// Just after publishes, whose data no copy can save any more.
fn all_disks_are_full(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 1);
    load(&mut world, Class::Publish, SECOND);
    for host in &mut world.hosts {
        host.label = Label { level: Level::Reserve, room: 0, ..ROOMY };
        host.drive.leave_room(8_000);
    }
    let longest = load(&mut world, Class::Acknowledge, 100 * SECOND);
    assert!(longest < SECOND, "acks wait for room");
    (0..3).for_each(|at| world.crash_for(at, TICK));
    assert!(
        load(&mut world, Class::Acknowledge, 30 * SECOND) < 5 * SECOND,
        "acks wait after a restart"
    );
    world.heal();
    world.settle();
    Some(longest)
}

fn a_drain_spreads_its_shards(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 8);
    set_role(&mut world, 0, Role::Draining);
    world.run_for(3 * SECOND);
    let leads = |at| world.shards().iter().filter(|shard| leader(&world, **shard) == at).count();
    assert_eq!([0, 1, 2].map(leads), [0, 4, 4], "a drain gives one node more than its share");
    None
}

/// Each shard chooses by chance, so there are many.
fn a_crash_spreads_its_shards(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 3], 32);
    world.crash(0);
    world.run_for(5 * SECOND);
    let leads = |at| world.shards().iter().any(|shard| world.leaders(*shard) == [at]);
    assert!(leads(1) && leads(2), "one node takes all shards of a node that has crashed");
    None
}

fn a_leader_has_missed_a_move(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 4], 1);
    let (shard, [lagging, from, to]) = (SHARD, [2, 3, 4].map(NodeId));
    let lagging = world.host_of(lagging);
    world.lagging = Some(lagging);
    world.request(0, Command::Move { shard, from, to });
    world.decision().unwrap();
    world.run_for(3 * SECOND);
    while leader(&world, SHARD) != lagging {
        world.crash_for(leader(&world, SHARD), 3 * SECOND);
        world.run_for(8 * SECOND);
    }
    let members = applied(&world.member(lagging).view(), SHARD).unwrap().1.all().collect();
    assert!(world.member(0).meta().shards[&SHARD].copies == members, "a move is undone");
    world.heal();
    world.settle();
    None
}

/// Of two nodes, only one votes in the meta group. It leads as soon as it starts, before its disk has its term.
fn a_lone_voter_keeps_crashing(seed: u64) -> Option<Duration> {
    let mut world = cluster(seed, &[""; 2], 0);
    for _ in 0..30 {
        world.crash(0);
        world.hosts[0].hangs = Duration::ZERO;
        world.start(0);
        world.run_for(TICK / 2);
        world.hosts[0].hangs = world.now + 2 * SECOND;
        world.put(0, "a");
        world.run_for(SECOND);
    }
    world.crash(0);
    world.heal();
    world.settle();
    None
}

fn spreading(seed: u64) -> Option<Duration> {
    let zones = ["a", "a", "b", "b", "c"];
    let mut world = cluster(seed, &zones, 8);
    for placement in world.member(0).meta().shards.values() {
        let zones: BTreeSet<_> =
            placement.copies.iter().map(|of| zones[world.host_of(of.node)]).collect();
        assert_eq!(zones.len(), 3, "two copies are in one zone");
    }
    let leads = |world: &World, at| {
        world.shards().iter().filter(|shard| leader(world, **shard) == at).count()
    };
    world.run_for((58 * SECOND).saturating_sub(world.now));
    assert_eq!(leads(&world, 0), 8, "a node leads that has just started");
    let longest = load(&mut world, Class::Publish, 12 * SECOND);
    assert!((0..5).all(|at| leads(&world, at) <= 3), "leaders do not spread");
    let terms = world.oracle.terms();
    world.run_for(10 * SECOND);
    assert_eq!(world.oracle.terms(), terms, "leaders do not come to rest");
    Some(longest)
}
