//! Which node serves a queue.

mod absence;
mod restart;
mod stalls;

use super::Cluster;
use crate::api::{Fault, Feature, outdated_cluster};
use crate::broker::catalogue::{WAIT, no_majority};
use crate::broker::{Broker, Inner};
use crate::logs::{self, SHARDS};
use crate::name::QueueName;
use crate::rpc::Peer;
use crate::task::{Boxed, boxed};
use crate::tree::CollectTree;
use plimsoll_cluster::TICK;
use plimsoll_cluster::id::{GroupId, NodeId, ShardId};
use plimsoll_cluster::levels::{Level, Trouble};
use plimsoll_cluster::member::{Member, View};
use plimsoll_cluster::mirror::Replica;
use restart::Phase;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// An owner that is replaced may still answer what it has. It gets so long for that.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// A connection counts as broken after so long. By then the meta group's leader would miss a node that is down.
const BROKEN_AFTER: Duration = Duration::from_secs(4);

/// A node that has stood still for so long catches up before it serves: the others soon stop waiting for it.
const PAUSED_AFTER: Duration = Duration::from_secs(2);

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Here,
    There(Peer),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shard {
    /// None if this node leads it, or none does.
    leader: Option<Peer>,
    is_led: bool,
    /// A copy is at soft or worse.
    is_short: bool,
}

/// What this node has heard lately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Heard {
    has_majority: bool,
    /// The cluster lacks [`Feature::Queues`].
    is_outdated: bool,
    nodes: u64,
    alive: Vec<Peer>,
    /// All other nodes, and whether neither this one nor the meta group's leader hears them.
    others: Vec<(u32, bool)>,
    shards: [Shard; SHARDS as usize],
}

#[derive(Debug, Default)]
pub(super) struct Routes {
    heard: Heard,
    /// Since when those nodes are silent.
    silent: BTreeMap<u32, Instant>,
    /// It has had a majority since it last caught up with the catalogue.
    is_current: bool,
    /// It has caught up once. Until then its catalogue may be of any age.
    was_current: bool,
    phase: Phase,
    /// When each shard last got or lost a leader, or this node its majority.
    changed: [Option<Instant>; SHARDS as usize],
    /// When the routes were last compared with the cluster.
    checked: Option<Instant>,
    /// When this node last noticed that it had stood still.
    resumed: Option<Instant>,
    /// Why it will never serve again.
    pub(super) broken: Option<Fault>,
    /// Why it is cut off from a node that runs.
    cut: Option<String>,
    /// The shards that have a leader, and cannot commit.
    stalled: Vec<u32>,
    /// Whose owners run here.
    pub(super) served: [bool; SHARDS as usize],
}

impl Routes {
    pub(super) const fn serves(&self) -> bool {
        self.is_current && self.broken.is_none()
    }

    fn has_new_leader(&self, shard: usize) -> bool {
        self.changed[shard].is_some_and(|at| at.elapsed() < WAIT)
    }

    /// It has had no leader for longer than a failover takes.
    fn is_down(&self, group: GroupId) -> bool {
        let shard = (0..SHARDS).position(|shard| group == GroupId::Shard(ShardId(shard.into())));
        shard.is_some_and(|shard| !self.heard.shards[shard].is_led && !self.has_new_leader(shard))
    }

    fn has_paused(&self) -> bool {
        self.checked.is_some_and(|at| at.elapsed() > PAUSED_AFTER)
    }

    fn of(&self, shard: Option<u8>) -> Option<Route> {
        let route = match shard.map(usize::from) {
            Some(_) if self.heard.is_outdated => None,
            Some(shard) if !self.served[shard] => {
                self.heard.shards[shard].leader.clone().map(Route::There)
            }
            _ => Some(Route::Here),
        };
        route.filter(|_| self.serves() && !self.has_paused())
    }
}

fn heard(view: &View, me: NodeId) -> Heard {
    let peer = |id: NodeId| {
        let address = view.nodes.get(&id).filter(|_| id != me)?.about.address.as_str().into();
        Some(Peer { node: id.0, address })
    };
    let level = |node| view.nodes.get(&node).and_then(|node| node.label).map(|label| label.level);
    let mut shards: [Shard; SHARDS as usize] = Default::default();
    for (id, shard) in (0..).zip(&mut shards) {
        let Some(group) = view.groups.get(&GroupId::Shard(ShardId(id))) else { continue };
        let is_short = group.copies.iter().any(|of| level(of.copy.node) > Some(Level::Ok));
        *shard = Shard { leader: peer(group.leader), is_led: true, is_short };
    }
    let alive = view.nodes.iter().filter(|(_, node)| node.label.is_some());
    let has_majority = view.groups.contains_key(&GroupId::Meta);
    let others = view.nodes.iter().filter(|(id, _)| **id != me).map(|(id, node)| {
        (id.0, has_majority && node.label.is_none() && answering(view).all(|of| of != *id))
    });
    Heard {
        has_majority,
        is_outdated: false,
        others: others.collect(),
        nodes: view.nodes.len() as u64,
        alive: alive.filter_map(|(id, _)| peer(*id)).collect(),
        shards,
    }
}

/// The nodes that the meta group's leader reaches.
fn answering(view: &View) -> impl Iterator<Item = NodeId> {
    let copies = view.groups.get(&GroupId::Meta).into_iter().flat_map(|group| &group.copies);
    let answering =
        copies.filter(|of| of.matched > 0 && matches!(of.trouble, None | Some(Trouble::Behind)));
    answering.map(|of| of.copy.node)
}

/// One of those that this node does not reach. `fails` tells that of a node at its address.
fn unreached(view: &View, fails: impl Fn(NodeId, &str) -> bool) -> Option<NodeId> {
    answering(view).find(|node| {
        view.nodes.get(node).is_some_and(|of| of.label.is_none() || fails(*node, &of.about.address))
    })
}

/// Keeps the routes up to date.
pub(super) async fn watch(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    let listen = async {
        let look = |member: &Member<Replica>| {
            let view = member.view();
            let is_outdated = !Feature::Queues.is_in(member.meta().format);
            (
                Heard { is_outdated, ..heard(&view, member.id()) },
                super::status::concerns(member, &view),
                view,
                member.silences(),
                member.meta().format,
            )
        };
        let mut whole_at = Instant::now();
        let mut stalls = stalls::Stalls::default();
        let mut absence = absence::Absence::default();
        let mut logged = std::collections::BTreeSet::new();
        while let Some((heard, (mut concerns, out_of_sync), view, silences, format)) =
            cluster.running.look(look).await
        {
            if inner.options.node.compress && Feature::Compression.is_in(format) {
                inner.nodes.iter().for_each(plimsoll::Node::start_compressing);
            }
            let is_away = absence.update(&silences, inner.time.elapsed());
            inner.registry.awaits_node.store(is_away && !planted!("death_before_undo"), Relaxed);
            for node in out_of_sync.difference(&logged) {
                tracing::warn!("copies on node {node} are out of sync");
            }
            logged = out_of_sync;
            let unreached = unreached(&view, |node, address| {
                cluster.running.fails_to_reach(node, address)
                    || planted!("address_taken_for_node")
                        && cluster.running.failure(address).is_some()
            });
            let unreached = unreached.filter(|_| !planted!("broken_link_ignored"));
            whole_at = if unreached.is_some() { whole_at } else { Instant::now() };
            let cut = unreached.filter(|_| whole_at.elapsed() >= BROKEN_AFTER);
            let cut = cut.map(|node| {
                format!("node {} does not reach {node}, though other nodes do", cluster.node())
            });
            cluster
                .routes
                .send_if_modified(|routes| std::mem::replace(&mut routes.cut, cut.clone()) != cut);
            let is_alive = |node| view.nodes.get(&node).is_some_and(|of| of.label.is_some());
            let stalled = stalls.update(&view.groups, is_alive, inner.time.elapsed());
            concerns.extend(stalls::attention(&stalled));
            cluster.routes.send_if_modified(|routes| {
                let has_paused = routes.has_paused();
                routes.is_current &= !has_paused;
                routes.resumed = has_paused.then(Instant::now).or(routes.resumed);
                // These two change no route, so they wake nobody.
                (routes.stalled, routes.checked) = (stalled, Some(Instant::now()));
                has_paused
            });
            cluster.note(concerns, cut.clone(), inner.time.wall_ms());
            if cluster.routes.borrow().heard != heard {
                inner
                    .settings
                    .limiter
                    .share_among(heard.alive.len() as u64 + 1, heard.nodes.max(1));
                cluster.routes.send_modify(|routes| {
                    routes.is_current &= heard.has_majority;
                    let since =
                        |node| routes.silent.get(&node).copied().unwrap_or_else(Instant::now);
                    let silent = heard.others.iter().filter(|(_, is_silent)| *is_silent);
                    routes.silent = silent.map(|(node, _)| (*node, since(*node))).collect_tree();
                    let shards = routes.heard.shards.iter().zip(&heard.shards);
                    for ((old, new), changed) in shards.zip(&mut routes.changed) {
                        if (&old.leader, old.is_led, routes.heard.has_majority)
                            != (&new.leader, new.is_led, heard.has_majority)
                        {
                            *changed = Some(Instant::now());
                        }
                    }
                    routes.heard = heard;
                });
            }
            // A node that is cut off only from the meta group's leader still has the majority of its shards, and would keep them.
            // Both ends of a broken connection give theirs to a node that all can reach.
            let phase =
                Some(cluster.routes.borrow().phase).filter(|phase| *phase == Phase::Stopping);
            let trouble = cluster.why_no_queues().map(|why| why.to_string()).or(cut);
            cluster
                .mirrors
                .set_trouble(trouble.as_deref().or(phase.and_then(Phase::why_not_ready)));
            cluster.follow_catch_up().await;
            sleep(TICK / 2).await;
        }
    };
    // A node that was away may know tokens that were revoked meanwhile.
    let catch_up = async {
        let mut routes = cluster.routes.subscribe();
        while routes.wait_for(|of| of.heard.has_majority && !of.is_current).await.is_ok() {
            if inner.catalogue.current().await.is_ok() {
                cluster.follow_settings(&inner).await;
                cluster.routes.send_modify(|routes| {
                    (routes.is_current, routes.was_current) = (routes.heard.has_majority, true);
                });
            } else {
                sleep(TICK).await;
            }
        }
    };
    tokio::select! {
        () = listen => {}
        () = catch_up => {}
    }
    cluster.routes.send_modify(|routes| routes.is_current = false);
}

impl Cluster {
    async fn follow_catch_up(&self) {
        // Only a current meta group lists all of this node's replicas.
        let is_due = |routes: &Routes| routes.phase == Phase::CatchingUp && routes.serves();
        if is_due(&self.routes.borrow())
            && let Some(replicas) = self.running.look(Member::catch_up).await
        {
            self.routes.send_modify(|routes| {
                let is_down =
                    |group: &GroupId| routes.is_down(*group) || planted!("ready_before_caught_up");
                routes.phase = routes.phase.after(&replicas, is_down);
            });
        }
    }

    /// From now on this node is not ready, and no leader hands a shard to it. It still serves.
    pub(super) fn announce_stop(&self) {
        self.routes.send_modify(|routes| routes.phase = Phase::Stopping);
    }

    /// Why the next node of a rolling restart must not stop yet.
    pub(crate) fn restarting(&self) -> Option<Fault> {
        self.routes.borrow().phase.why_not_ready().map(|why| Fault::Unavailable(why.into()))
    }

    /// Whether a shard has got or lost a leader in the last seconds.
    pub(crate) fn has_new_leader(&self, shard: u8) -> bool {
        self.routes.borrow().has_new_leader(shard.into())
    }

    /// Until when a request that comes at this moment waits for its route.
    pub(crate) fn deadline() -> Instant {
        Instant::now() + WAIT
    }

    /// What this node reads from its connections now may have waited there for seconds.
    pub(crate) fn has_just_paused(&self) -> bool {
        let routes = self.routes.borrow();
        routes.has_paused()
            || !routes.is_current && routes.resumed.is_some_and(|at| at.elapsed() < TICK)
    }

    pub(super) fn stalled(&self) -> Vec<u32> {
        self.routes.borrow().stalled.clone()
    }

    /// A shard that this node leads, and that cannot commit.
    pub(crate) fn own_stalled(&self) -> Option<u8> {
        self.stalled().into_iter().flat_map(u8::try_from).find(|shard| self.serves(*shard))
    }

    /// Why this node takes no requests.
    pub(crate) fn trouble(&self) -> Option<Fault> {
        let routes = self.routes.borrow();
        (!routes.serves()).then(|| routes.broken.clone().unwrap_or_else(no_majority))
    }

    /// The same, or why it takes none for queues.
    pub(super) fn why_no_queues(&self) -> Option<Fault> {
        self.trouble().or_else(|| self.routes.borrow().heard.is_outdated.then(outdated_cluster))
    }

    /// The same, or why other nodes would serve more.
    pub(crate) fn unready(&self) -> Option<Fault> {
        self.why_no_queues().or_else(|| {
            let routes = self.routes.borrow();
            let cut =
                routes.cut.as_deref().filter(|_| routes.heard.shards.iter().any(|of| !of.is_led));
            cut.map(|why| Fault::Unavailable(why.into()))
        })
    }

    /// Where a request for a shard goes, or one for none, if that is known now.
    pub(crate) fn route_now(&self, shard: Option<u8>) -> Option<Route> {
        self.routes.borrow().of(shard)
    }

    /// The same, but it waits for a failover, and for a majority.
    pub(crate) async fn route(&self, shard: Option<u8>, until: Instant) -> Result<Route, Fault> {
        if let Some(route) = self.route_now(shard) {
            return Ok(route);
        }
        let mut routes = self.routes.subscribe();
        let is_decided = |routes: &Routes| routes.of(shard).is_some() || routes.broken.is_some();
        let found = timeout_at(until, routes.wait_for(is_decided)).await;
        let found = found.ok().and_then(|routes| routes.ok()?.of(shard));
        found.ok_or_else(|| {
            let why = format!(
                "shard {} has no leader; a majority of its replicas must be up",
                shard.unwrap_or(0)
            );
            self.why_no_queues().unwrap_or_else(|| Fault::Unavailable(why.into()))
        })
    }

    /// Waits until a node can no longer be expected to answer for a shard.
    pub(crate) async fn replaced(&self, shard: u8, peer: &Peer) {
        let is_other =
            |routes: &Routes| routes.heard.shards[usize::from(shard)].leader.as_ref() != Some(peer);
        let _ = self.routes.subscribe().wait_for(is_other).await;
        sleep(LAST_WORDS).await;
    }

    /// The other nodes that are alive.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.routes.borrow().heard.alive.clone()
    }

    /// All other nodes, each with how long it has been silent, if it is.
    pub(crate) fn others(&self) -> Vec<(u32, Option<Duration>)> {
        let routes = self.routes.borrow();
        let silence = |node| routes.silent.get(node).map(Instant::elapsed);
        routes.heard.others.iter().map(|(node, _)| (*node, silence(node))).collect()
    }

    /// Waits until another node is silent, or in the cluster no more.
    pub(crate) async fn silenced(&self, node: u32) {
        let is_gone = |of: &Routes| of.serves() && !of.heard.others.contains(&(node, false));
        let _ = self.routes.subscribe().wait_for(is_gone).await;
    }

    pub(crate) fn served(&self) -> Vec<u8> {
        (0..SHARDS).filter(|shard| self.serves(*shard)).collect()
    }

    pub(crate) fn serves(&self, shard: u8) -> bool {
        self.routes.borrow().served[usize::from(shard)]
    }

    /// A copy of this shard is at soft or worse.
    pub(in crate::broker) fn is_short(&self, shard: u8) -> bool {
        self.routes.borrow().heard.shards[usize::from(shard)].is_short
    }

    /// See [`Heard::choices`].
    pub(in crate::broker) fn choices(&self) -> Vec<(u8, u8)> {
        self.routes.borrow().heard.choices()
    }
}

impl Heard {
    /// All shards, each with how bad it is for a new queue. One for each node is enough, because queues of one shard share their syncs.
    /// The first is that of queue 1. The last is among them, because a founder hands its shards over from the first on.
    fn choices(&self) -> Vec<(u8, u8)> {
        let is_usual = |shard: u8| {
            let place = if shard == SHARDS - 1 { 2 } else { u64::from(shard) + 1 };
            shard == 1 || shard > 0 && place <= self.nodes
        };
        let all = (1..=SHARDS)
            .map(|nth| nth % SHARDS)
            .map(|shard| (shard, &self.shards[usize::from(shard)]));
        let usual = all.clone().filter(|(shard, of)| is_usual(*shard) && of.is_led);
        let mut owners: Vec<_> = usual.map(|(_, of)| &of.leader).collect();
        let mut choices = Vec::new();
        for (shard, Shard { leader, is_led, is_short }) in all {
            // A node that owns none of the usual ones would stay without work.
            let is_only_one = *is_led && !owners.contains(&leader);
            owners.extend(is_only_one.then_some(leader));
            let is_spare = !is_usual(shard) && !is_only_one;
            choices.push((
                shard,
                4 * u8::from(!is_led) + 2 * u8::from(*is_short) + u8::from(is_spare),
            ));
        }
        choices
    }
}

#[doc(hidden)]
impl Broker {
    /// Whether it knows all tokens, queues and settings that its cluster had when it started. A single broker always does.
    #[must_use]
    pub fn knows_catalogue(&self) -> bool {
        self.cluster().is_none_or(|cluster| cluster.routes.borrow().was_current)
    }

    /// The shard of a queue, as far as this node knows.
    pub(crate) fn known_shard(&self, name: &QueueName) -> Option<u8> {
        self.inner.registry.find(name).ok().map(|listed| logs::shard(listed.id, SHARDS))
    }

    /// The same, also if another node has only just declared it.
    pub(crate) async fn shard(&self, name: &QueueName) -> Result<Option<u8>, Fault> {
        if let Some(shard) = self.known_shard(name) {
            return Ok(Some(shard));
        }
        Box::pin(self.catch_up()).await?;
        Ok(self.known_shard(name))
    }

    pub(crate) fn leads(&self, name: &QueueName) -> bool {
        self.cluster().is_none_or(|of| self.known_shard(name).is_some_and(|shard| of.serves(shard)))
    }

    /// Applies all that was confirmed on any node.
    pub(crate) fn catch_up(&self) -> Boxed<'_, Result<(), Fault>> {
        let store = Arc::clone(&self.inner.catalogue);
        super::catalogue::in_task(boxed(async move { store.current().await.map(drop) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_queues_go_to_a_shard_of_each_node() {
        let best = |nodes, owners: [u32; 8]| {
            let peer = |node| (node != 1).then(|| Peer { node, address: "".into() });
            let shards =
                owners.map(|node| Shard { leader: peer(node), is_led: true, is_short: false });
            let choices = Heard { nodes, shards, ..Heard::default() }.choices();
            Vec::from_iter(
                choices.into_iter().filter(|(_, rank)| *rank == 0).map(|(shard, _)| shard),
            )
        };
        assert_eq!(best(1, [1; 8]), [1]);
        assert_eq!(best(3, [1; 8]), [1, 2, 7]);
        assert_eq!(best(3, [2, 3, 2, 3, 2, 1, 1, 1]), [1, 2, 7]);
        assert_eq!(best(3, [2, 3, 2, 3, 2, 1, 1, 3]), [1, 2, 5, 7]);
    }
}
