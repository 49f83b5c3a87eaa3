//! The health checks that tools of RabbitMQ ask for. They name no queue and no path, so any token may.

use super::{Caller, Error, Operation, Service};
use crate::broker::{ClusterView, ShardStatus};
use crate::tls::Certificate;
use plimsoll::Level;
use std::sync::Arc;

/// That of a listener, and its certificate.
pub type Port = (u16, Option<Arc<Certificate>>);

/// What must hold, beside that the node is ready.
#[derive(Clone, Copy, Debug)]
pub enum HealthCheck<'a> {
    Ready,
    /// This node takes publishes.
    LocalAlarms,
    /// So do the others.
    Alarms,
    Leaders,
    /// Each majority would outlast this node.
    Dispensable,
    Connections,
    /// They last for so many milliseconds.
    Certificates(&'a [Port], u64),
}

fn is_indispensable(view: &ClusterView) -> bool {
    let Some(this) = view.node else { return false };
    let is_needed = |voters: Vec<(u32, bool)>| {
        let others = voters.iter().filter(|(node, is_sound)| *node != this && *is_sound).count();
        voters.iter().any(|(node, _)| *node == this) && others <= voters.len() / 2
    };
    let is_up = |node| view.nodes.iter().any(|of| of.node == node && of.level.is_some());
    let meta =
        view.meta.iter().map(|of| of.voters.iter().map(|node| (*node, is_up(*node))).collect());
    let voters = |shard: &ShardStatus| {
        Vec::from_iter(
            shard.copies.iter().filter(|of| of.voter).map(|of| (of.node, of.trouble.is_none())),
        )
    };
    view.shards.iter().map(voters).chain(meta).any(is_needed)
}

impl Service {
    /// Only the first call counts.
    pub fn set_amqp_ports(&self, ports: Vec<Port>) {
        let _ = self.amqp_ports.set(ports);
    }

    #[must_use]
    pub fn amqp_ports(&self) -> &[Port] {
        self.amqp_ports.get().map(Vec::as_slice).unwrap_or_default()
    }
}

impl Caller {
    /// Why a check fails, if it does.
    pub async fn health(&self, check: HealthCheck<'_>) -> Result<Option<String>, Error> {
        self.check(Operation::Identify, None)?;
        let (service, broker) = (&self.service, self.broker());
        if let Err(why) = service.check_readiness_probe() {
            return Ok(Some(why.to_string()));
        }
        let is_pressed = broker.nodes().iter().any(|of| of.pressure().level >= Level::Hard);
        let (fails, why) = match check {
            HealthCheck::LocalAlarms | HealthCheck::Alarms if is_pressed => {
                (true, "this node refuses publishes for lack of space or memory")
            }
            HealthCheck::Ready | HealthCheck::LocalAlarms => return Ok(None),
            HealthCheck::Alarms => {
                let nodes = broker.cluster_view().await.nodes;
                let fails =
                    nodes.iter().any(|of| matches!(of.level.as_deref(), Some("hard" | "reserve")));
                (fails, "a node lacks space or memory")
            }
            HealthCheck::Leaders => {
                let shards = broker.cluster_view().await.shards;
                (shards.iter().any(|of| of.owner.is_none()), "a shard has no leader")
            }
            HealthCheck::Dispensable => {
                (is_indispensable(&self.cluster_view().await), "a majority depends on this node")
            }
            HealthCheck::Connections => {
                let all = service.connections();
                (all.open() >= all.max(), "this node takes no more connections")
            }
            HealthCheck::Certificates(ports, ms) => {
                let mut all = ports.iter().filter_map(|(_, tls)| tls.as_ref());
                let end = service.wall_ms().saturating_add(ms);
                (all.any(|of| of.expires_ms() < end), "a certificate expires in that time")
            }
        };
        Ok(fails.then(|| why.to_owned()))
    }
}
