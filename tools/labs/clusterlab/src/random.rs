//! A random run: nodes join, leave and are drained, shards move, and everything breaks meanwhile. Then all heals, and must come to rest.

use crate::disks::{Disks, Harm};
use crate::world::{HOSTS_MAX, ROOMY, Weather, World};
use plimsoll_cluster::Tuning;
use plimsoll_cluster::disk::Disk;
use plimsoll_cluster::id::{NodeId, ShardId};
use plimsoll_cluster::levels::{Label, Level};
use plimsoll_cluster::member::Class;
use plimsoll_cluster::meta::{Command, Role};
use std::time::Duration;

/// The world after the run. A broken promise is a panic.
pub(crate) fn run(seed: u64, disks: Disks, is_verbose: bool) -> World {
    let mut chance = crate::chance::Chance(!seed);
    let tuning = Tuning {
        stale_after: Duration::from_secs(1),
        sync_after: Duration::from_secs(2),
        warm_after: Duration::from_secs(3),
        snapshot_bytes: chance.pick(&[200, 2_000, 20_000, 1 << 20]),
        cache_bytes: chance.pick(&[0, 0, 1_000, 1 << 20]),
        pending_bytes: chance.pick(&[2_000, 1 << 20, 1 << 20]),
    };
    let mut world = World::new(seed, disks, tuning);
    world.is_verbose = is_verbose;
    let (hosts, shards) = (chance.pick(&[2, 3, 3, 3, 4, 5, 5]), chance.pick(&[1, 1, 2, 3]));
    for _ in 0..hosts {
        let at = world.add_host(chance.pick(&["", "a", "b", "c"]));
        world.hosts[at].speed = chance.pick(&[1_000, 1_000, 1_100, 1_250]);
    }
    (0..shards).for_each(|shard| world.request(0, Command::AddShard(ShardId(shard), NodeId(1))));
    // In the other runs, things break while the cluster forms.
    if !chance.one_in(4) {
        world.settle();
    }
    let weather = Weather {
        frame_ms: chance.pick(&[2, 20, 120]),
        job_ms: chance.pick(&[3, 30, 150]),
        losses: chance.pick(&[0, 50, 8]),
        crashes: chance.pick(&[0, 400, 60]),
        fatal_votes: chance.pick(&[0, 12, 4]),
    };
    world.weather = weather;
    // Each run has its own mix, so that some have much of one kind.
    let [faults, orders] = [(); 2].map(|()| chance.pick(&[4, 12, 30]));
    for _ in 0..chance.pick(&[100, 250, 400]) {
        work(&mut world);
        if world.chance.one_in(faults) {
            break_something(&mut world);
        }
        if world.chance.one_in(orders) {
            operate(&mut world);
        }
        let time = world.chance.millis(0..120);
        world.run_for(time);
    }
    world.heal();
    end_draining(&mut world);
    world.settle_with(help);
    if world.running().count() >= 3 && chance.one_in(2) {
        harm_a_log(&mut world, weather);
    }
    if world.running().count() >= 3 && chance.one_in(3) {
        lose_a_machine(&mut world);
    }
    world
}

/// One machine comes back with less than it had, often while another one lags and a third is down.
fn harm_a_log(world: &mut World, weather: Weather) {
    let running: Vec<_> = world.running().collect();
    let [harmed, lagging, down] = [(); 3].map(|()| world.chance.pick(&running));
    let logs = world.hosts[harmed].drive.list().unwrap();
    // The lab's machine cannot fetch what an earlier part of a log has kept for it.
    let has_parts = |log: &&String| {
        logs.iter().any(|of| of.starts_with(&format!("{log}_"))) || log.contains('_')
    };
    let logs: Vec<_> =
        logs.iter().filter(|log| *log != "cluster/node" && !has_parts(log)).collect();
    let (log, harm) = (world.chance.pick(&logs), world.chance.pick(&Harm::ALL));
    world.isolate(lagging, true, true);
    let at_step = world.chance.below(30);
    for step in 0..90 {
        work(world);
        if step == at_step
            && world.hosts[harmed].is_up
            && world.hosts[harmed].drive.list().is_ok_and(|all| all.contains(log))
        {
            let [soon, late] = [1..500, 1..6_000].map(|range| world.chance.millis(range));
            world.crash_for(harmed, soon);
            world.crash_for(down, late);
            world.say(harmed, format_args!("{log}: {harm:?}"));
            world.hosts[harmed].drive.harm(log, harm, &mut world.chance);
            world.cut.clear();
            world.weather = weather;
        } else if step > at_step && world.chance.one_in(12) {
            break_something(world);
        }
        let time = world.chance.millis(0..120);
        world.run_for(time);
    }
    world.heal();
    world.settle_with(help);
}

/// One machine is lost with its disk, in the middle of work. It is removed, and perhaps replaced.
fn lose_a_machine(world: &mut World) {
    let lost = world.chance.pick(&world.running().collect::<Vec<_>>());
    let (node, at_step) = (world.member(lost).id(), world.chance.below(30));
    for step in 0..40 {
        work(world);
        let time = world.chance.millis(0..4);
        world.run_for(time);
        if step == at_step {
            world.lose(lost);
        }
    }
    if world.hosts.len() < HOSTS_MAX && world.chance.one_in(2) {
        world.add_host("");
    }
    let stays = |world: &World| {
        matches!(world.oracle.meta().unwrap().nodes[&node].role, Role::Active | Role::Draining)
    };
    for _ in 0..20 {
        if stays(world) {
            world.request(world.running().next().unwrap(), Command::SetRole(node, Role::Leaving));
            let _ = world.decision();
        }
    }
    world.settle_with(help);
}

/// Ends a drain whose request took effect late, and stops removed nodes that know no remaining one. Nobody can tell them.
fn help(world: &mut World) -> bool {
    let Some(meta) = world.oracle.meta().cloned() else { return false };
    let has_left = |node: &NodeId| meta.nodes.get(node).is_some_and(|of| of.role == Role::Left);
    let is_orphan = |at: &usize| {
        let known = &world.member(*at).meta().nodes;
        !known.is_empty() && known.keys().all(has_left)
    };
    let orphans: Vec<_> = world.running().filter(is_orphan).collect();
    orphans.iter().for_each(|at| world.lose(*at));
    end_draining(world);
    !orphans.is_empty() || meta.nodes.values().any(|node| node.role == Role::Draining)
}

fn work(world: &mut World) {
    let shards = world.shards();
    if shards.is_empty() {
        return;
    }
    let shard = world.chance.pick(&shards);
    let class = world.chance.pick(&[Class::Publish, Class::Acknowledge]);
    for _ in 0..world.chance.pick(&[1, 1, 1, 4]) {
        let more = if world.chance.one_in(200) { world.chance.pick(&[40_000, 400_000]) } else { 0 };
        let _ = world.propose(shard, class, more);
    }
}

fn break_something(world: &mut World) {
    let (hosts, shards) = (world.hosts.len(), world.shards());
    let leader = shards.first().and_then(|shard| world.leaders(*shard).pop());
    let at = leader.filter(|_| world.chance.one_in(2)).unwrap_or_else(|| world.chance.below(hosts));
    let (kind, time) = (world.chance.below(18), world.chance.millis(1..3_500));
    world.say(at, format_args!("fault {kind}, {time:?}"));
    let host = &mut world.hosts[at];
    match kind {
        0 | 1 => world.crash_for(at, time),
        2 => world.crash_for(at, time / 100),
        3 if world.chance.one_in(3) => (0..hosts).for_each(|at| world.crash_for(at, time / 10)),
        4 => host.paused = host.paused.max(world.now + time),
        5 => host.hangs = world.now + time,
        6 => host.drive.fail_once(&mut world.chance),
        7 => {
            let level = world.chance.pick(&[Level::Soft(500), Level::Hard, Level::Reserve]);
            host.label =
                Label { level, room: if level < Level::Hard { 1 << 20 } else { 0 }, ..ROOMY };
            host.drive.set_full(level == Level::Reserve && world.chance.one_in(2));
        }
        8 => {
            world.cut.clear();
            world.isolate(at, true, true);
        }
        9 => {
            let is_outgoing = world.chance.one_in(2);
            world.isolate(at, is_outgoing, !is_outgoing);
        }
        10 => {
            let sides = world.chance.next();
            let pairs = (0..hosts).flat_map(|a| (0..hosts).map(move |b| (a, b)));
            world.cut = pairs.filter(|(a, b)| (sides >> a ^ sides >> b) & 1 == 1).collect();
        }
        11 => _ = world.cut.insert((at, world.chance.below(hosts))),
        12 => world.lagging = Some(at).filter(|_| world.lagging.is_none()),
        13 => {
            let count = world.chance.pick(&[2, hosts]);
            for host in world.hosts.iter_mut().take(count) {
                host.label = Label { level: Level::Reserve, room: 0, ..ROOMY };
            }
        }
        _ => {
            world.cut.clear();
            for host in &mut world.hosts {
                host.label = ROOMY;
                host.drive.set_full(false);
            }
        }
    }
}

fn operate(world: &mut World) {
    let running: Vec<_> = world.running().collect();
    if running.is_empty() {
        return;
    }
    let at = world.chance.pick(&running);
    let shard = ShardId(world.chance.below(world.shards().len()) as u32);
    let [from, to] = [(); 2].map(|()| NodeId(1 + world.chance.below(world.hosts.len()) as u32));
    let command = match world.chance.below(16) {
        0..4 => Command::Move { shard, from, to },
        4 | 5 => {
            // Any set of nodes, even while a move is under way.
            let known = world.member(at).meta().shards.get(&shard);
            let epoch = known.map_or(0, |placement| placement.epoch);
            let third = NodeId(1 + world.chance.below(world.hosts.len()) as u32);
            Command::Place { shard, epoch, nodes: [from, to, third].into() }
        }
        6 => Command::SetRole(from, Role::Draining),
        7 | 8 => Command::SetRole(from, Role::Active),
        9 => Command::SetRole(from, Role::Leaving),
        10 if world.hosts.len() < HOSTS_MAX => {
            world.add_host("");
            return;
        }
        11 if world.shards().len() < 4 => Command::AddShard(ShardId(shard.0 + from.0 % 2), to),
        _ => {
            let name = world.chance.pick(&["a", "b"]);
            return world.put(at, name);
        }
    };
    world.request(at, command);
}

/// A node that leaves needs an active one for its copies.
fn end_draining(world: &mut World) {
    // Until no request is under way any more.
    world.run_for(Duration::from_millis(3_500));
    for _ in 0..30 {
        let Some(meta) = world.oracle.meta() else { return };
        let draining = meta.nodes.iter().filter(|(_, node)| node.role == Role::Draining);
        let draining: Vec<_> = draining.map(|(id, _)| *id).collect();
        let (Some(at), false) = (world.running().next(), draining.is_empty()) else { return };
        draining.into_iter().for_each(|id| world.request(at, Command::SetRole(id, Role::Active)));
        world.run_for(Duration::from_secs(1));
    }
}
