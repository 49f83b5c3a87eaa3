//! The nodes of a run, or its single broker, and what an operator does with them.

use crate::node::{HTTP_PORT, Node, Settings};
use crate::os::{self, BALANCER, Cut};
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Wire};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

/// A client of one machine, or of [`BALANCER`].
pub(crate) fn client(machine: usize) -> Client {
    let mut client = Client::new(os::address(machine, HTTP_PORT).into(), Wire::H1);
    client.conn.patience = Duration::from_secs(40);
    client
}

/// Each of two machines loses the packets of the other.
pub(crate) fn both_ways(one: usize, other: usize) -> [Cut; 2] {
    [Cut::Packets(one, other), Cut::Packets(other, one)]
}

/// Cuts that last until this is dropped.
#[derive(Debug)]
pub(crate) struct Partition(Vec<Cut>);

impl Partition {
    pub(crate) fn new(cuts: impl IntoIterator<Item = Cut>) -> Self {
        let cuts = Vec::from_iter(cuts);
        say!("cut: {cuts:?}");
        os::with(|os| os.net.cuts.extend(&cuts));
        Self(cuts)
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        say!("healed: {:?}", self.0);
        for cut in &self.0 {
            os::with(|os| os.net.cuts.remove(os.net.cuts.iter().position(|of| of == cut).unwrap()));
        }
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The wall clocks differ, and are set.
    is_skewed: bool,
    /// Clients are to make no requests now.
    pub(crate) is_idle: Cell<bool>,
}

impl Cluster {
    pub(crate) async fn start(settings: Settings, is_skewed: bool, chance: &mut Rng) -> Self {
        let nodes = (1..=settings.nodes).map(|machine| Node::new(machine, settings, chance.fork()));
        let cluster = Self { nodes: nodes.collect(), is_skewed, is_idle: Cell::new(false) };
        for node in cluster.shuffled(chance) {
            cluster.set_clock(node, chance);
            node.start();
            wait::millis(chance.u64(..100)).await;
        }
        cluster.healthy().await;
        cluster
    }

    /// The broker, if it is a single one.
    pub(crate) fn single(&self) -> Option<&Node> {
        self.nodes.first().filter(|_| self.nodes.len() == 1)
    }

    pub(crate) fn shuffled(&self, chance: &mut Rng) -> Vec<&Node> {
        let mut nodes = Vec::from_iter(&self.nodes);
        chance.shuffle(&mut nodes);
        nodes
    }

    /// Less than the window of idempotency keys lies between any two clocks, as the manual demands.
    pub(crate) fn set_clock(&self, node: &Node, chance: &mut Rng) {
        if self.is_skewed {
            let ahead_ms = chance.i64(-45_000..45_000);
            say!("the wall clock of machine {} is set {ahead_ms} ms ahead", node.machine);
            os::with(|os| os.machines[node.machine].wall_ahead_ms = ahead_ms);
        }
    }

    /// Cuts some nodes off from the others.
    pub(crate) fn isolate(&self, some: &[&Node]) -> Partition {
        let others =
            self.nodes.iter().filter(|of| some.iter().all(|one| one.machine != of.machine));
        let cuts =
            others.flat_map(|of| some.iter().flat_map(|one| both_ways(one.machine, of.machine)));
        Partition::new(cuts)
    }

    /// Waits until every node is ready, and sees a leader and three whole replicas of each shard. Gives that view.
    /// A single broker must be ready and at level ok, and has no view.
    pub(crate) async fn healthy(&self) -> Value {
        let view = until("the cluster is healthy", 60, async || {
            let mut view = Value::Null;
            for node in &self.nodes {
                let mut client = client(node.machine);
                let why = |why| format!("machine {}: {why}", node.machine);
                if self.single().is_some() {
                    node.is_at("ok").await?;
                } else {
                    view = done(client.get("/api/v1/cluster").await).map_err(why)?;
                    check_view(&view, self.nodes.len()).map_err(why)?;
                }
                if !matches!(client.status("/readyz").await, Ok(200)) {
                    return Err(why("it is not ready".into()));
                }
            }
            Ok(view)
        });
        let view = view.await;
        say!("the {} is healthy", if self.single().is_some() { "broker" } else { "cluster" });
        view
    }

    /// The node that has this number in a view.
    pub(crate) fn numbered(&self, number: &Value) -> Option<&Node> {
        self.nodes.iter().find(|node| node.state().number.is_some_and(|own| *number == own))
    }

    /// Asks once for a change, through any node.
    pub(crate) async fn change(&self, verb: &str, body: Value) -> Result<(), String> {
        say!("{verb} {body}");
        match client(BALANCER).call(Method::POST, &format!("/api/v1/cluster/{verb}"), &body).await {
            Answer::Wrong(400, why) => Err(why),
            answer => done(answer).map(drop),
        }
    }

    /// Asks to move one replica of a shard to a node that has none, if there is such a node.
    pub(crate) async fn move_replica(&self, shard: usize, chance: &mut Rng) {
        let Ok(view) = done(client(BALANCER).get("/api/v1/cluster").await) else { return };
        let numbers = |list: &Value| Vec::from_iter(items(list).map(|of| of["node"].clone()));
        let (holders, mut others) =
            (numbers(&view["shards"][shard]["copies"]), numbers(&view["nodes"]));
        others.retain(|node| !holders.contains(node));
        if let Some((from, to)) = chance.choice(holders).zip(chance.choice(others)) {
            let _ = self.change("move", json!({ "shard": shard, "from": from, "to": to })).await;
        }
    }

    /// Starts an empty node in place of one that has ended, and removes the old one.
    pub(crate) async fn replace(&self, node: &Node) {
        say!("machine {} gets an empty disk", node.machine);
        node.disk.erase();
        let old = json!({ "node": node.state().number });
        node.state().may_fail = false;
        node.start();
        until("the old node is removed", 60, async || self.change("leave", old.clone()).await)
            .await;
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

fn check_view(view: &Value, nodes: usize) -> Result<(), String> {
    let is_whole = |copy: &Value| copy["voter"] == true && copy["trouble"].is_null();
    let is_served = |shard: &&Value| {
        let copies = items(&shard["copies"]);
        let has_three = copies.clone().count() == 3 && copies.clone().all(is_whole);
        has_three && !shard["owner"].is_null() && shard["moving"] == false
    };
    let levels = items(&view["nodes"]).map(|node| node["level"].as_str());
    if !view["trouble"].is_null() || !levels.eq(vec![Some("ok"); nodes]) {
        return Err(format!("{}, with {}", view["trouble"], view["nodes"]));
    }
    items(&view["shards"]).find(|shard| !is_served(shard)).map_or(Ok(()), |of| Err(of.to_string()))
}
