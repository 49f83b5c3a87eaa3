//! Health checks and the list of nodes.

use super::decoded;
use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::http::link::Link;
use crate::service::{Caller, HealthCheck, Port, Service};
use plimsoll::Level;
use serde_json::{Value, json};

pub(super) const fn protocol((_, tls): &Port) -> &'static str {
    if tls.is_some() { "amqp/ssl" } else { "amqp" }
}

pub(super) fn node_name(number: Option<u32>) -> String {
    format!("plimsoll@node{}", number.unwrap_or(1))
}

fn millis(count: &str, unit: &str) -> Option<u64> {
    let units = [("days", 1), ("weeks", 7), ("months", 30), ("years", 365)];
    let (_, days) = units.into_iter().find(|(name, _)| *name == unit)?;
    Some(count.parse::<u64>().ok()?.saturating_mul(days * 86_400_000))
}

fn verdict(trouble: Option<&str>) -> Answer {
    match trouble {
        None => Answer::json(200, &json!({ "status": "ok" })),
        Some(reason) => Answer::json(503, &json!({ "status": "failed", "reason": reason })),
    }
}

pub(super) async fn check(
    service: &Service,
    caller: &Caller,
    link: &Link,
    path: &str,
) -> Result<Answer, Problem> {
    let amqp = service.amqp_ports();
    let ports = [amqp, &[(link.listen.address.port(), link.listen.tls.clone())]].concat();
    let listens = |does: bool| Ok(verdict((!does).then_some("there is no such listener")));
    let speaks = |name: &str| match name {
        "amqp" | "amqp091" | "amqp0-9-1" => amqp.iter().any(|(_, tls)| tls.is_none()),
        "amqps" | "amqp/ssl" => amqp.iter().any(|(_, tls)| tls.is_some()),
        _ => name == if link.listen.tls.is_some() { "https" } else { "http" },
    };
    let check = match Vec::from_iter(path.trim_end_matches('/').split('/'))[..] {
        ["alarms"] => HealthCheck::Alarms,
        ["local-alarms"] => HealthCheck::LocalAlarms,
        ["is-in-service" | "virtual-hosts"] | ["metadata-store", "initialized", ..] => {
            HealthCheck::Ready
        }
        ["ready-to-serve-clients"] if amqp.is_empty() => return listens(false),
        ["ready-to-serve-clients" | "below-node-connection-limit"] => HealthCheck::Connections,
        ["node-is-quorum-critical" | "node-is-mirror-sync-critical"] => HealthCheck::Dispensable,
        ["quorum-queues-without-elected-leaders", ..] => HealthCheck::Leaders,
        ["port-listener", port] => return listens(ports.iter().any(|of| port.parse() == Ok(of.0))),
        ["protocol-listener", names] => {
            return listens(decoded(names).to_lowercase().split(',').all(speaks));
        }
        ["certificate-expiration", count, unit] => {
            let wrong = || Problem::invalid("expected a number, and days, weeks, months or years");
            HealthCheck::Certificates(&ports, millis(count, unit).ok_or_else(wrong)?)
        }
        _ => return Err(Problem::new(Code::NotFound, "there is no such health check")),
    };
    Ok(verdict(caller.health(check).await?.as_deref()))
}

/// All, or the one with this name. Tools make up `rabbit@HOST` for the node that they ask.
pub(super) async fn nodes(caller: &Caller, name: &str) -> Result<Value, Problem> {
    let (cluster, pressures) = (caller.cluster().await?, caller.node().await?.pressures);
    let shown = |number, is_running: bool, lacks_space: bool, lacks_memory: bool| {
        json!({
            "name": node_name(number),
            "type": "disc",
            "running": is_running,
            "disk_free_alarm": lacks_space,
            "mem_alarm": lacks_memory,
            "partitions": [],
        })
    };
    let lacks_space = pressures.iter().flat_map(|of| &of.disks).any(|of| of.level >= Level::Hard);
    let lacks_memory = pressures.iter().any(|of| of.memory.level >= Level::Hard);
    let others = cluster.nodes.iter().filter(|of| Some(of.node) != cluster.node).map(|of| {
        // Other nodes tell only the worse of their two levels.
        let has_alarm = matches!(of.level.as_deref(), Some("hard" | "reserve"));
        shown(Some(of.node), of.level.is_some(), has_alarm, has_alarm)
    });
    let mut all =
        std::iter::once(shown(cluster.node, true, lacks_space, lacks_memory)).chain(others);
    if name.is_empty() {
        return Ok(all.collect());
    }
    all.find(|of| name.starts_with("rabbit@") || of["name"] == name)
        .ok_or_else(|| Problem::new(Code::NotFound, format!("there is no node {name:?}")))
}
