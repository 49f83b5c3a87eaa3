//! Disks and memory.

use super::Text;
use crate::broker::Broker;
use crate::service::Service;
use plimsoll::pressure::DiskReading;
use plimsoll::{DamageStats, LimitReason, WriteClass};

pub(super) fn write(text: &mut Text, service: &Service) {
    let Service { broker, refused, budget, .. } = service;
    let pressures: Vec<_> = broker.nodes().iter().map(plimsoll::Node::pressure).collect();
    let disks = || pressures.iter().flat_map(|pressure| &pressure.disks);
    let mut of_disks = |name: &str, help: &str, value: &dyn Fn(&DiskReading) -> u64| {
        text.family(name, "gauge", help);
        for disk in disks() {
            let dir = disk.dirs.first().map_or_else(String::new, |dir| dir.display().to_string());
            text.sample(name, &[("dir", &dir)], value(disk));
        }
    };
    let help = "0 ok, 1 soft (publishes slowed), 2 hard (publishes refused), 3 reserve.";
    of_disks("disk_level", help, &|disk| disk.level as u64);
    of_disks("disk_total_bytes", "Size of the device.", &|disk| disk.total);
    of_disks("disk_free_bytes", "Free bytes, with spares that can be released.", &|disk| disk.free);
    of_disks("disk_spare_bytes", "Spares that can be released.", &|disk| disk.reclaimable);
    of_disks("disk_soft_bytes", "Publishes are slowed below this.", &|disk| disk.thresholds.soft);
    of_disks("disk_hard_bytes", "Publishes are refused below this.", &|disk| disk.thresholds.hard);
    of_disks("disk_reserve_bytes", "Catch-up is refused below this.", &|disk| {
        disk.thresholds.reserve
    });
    let reserves = service.reserves();
    let reserve = |disk: &DiskReading| {
        let found = disks().zip(&reserves).find(|(of, _)| of.dirs == disk.dirs);
        found.map(|(_, reserve)| *reserve).unwrap_or_default()
    };
    let help = "Set aside so that workers can go on when the disk is full.";
    of_disks("reserve_held_bytes", help, &|disk| reserve(disk).held);
    of_disks("reserve_target_bytes", "What should be set aside.", &|disk| reserve(disk).target);
    if let Some(pressure) = pressures.first() {
        let memory = &pressure.memory;
        text.single(
            "memory_level",
            "gauge",
            "The level of the memory, as in plimsoll_disk_level.",
            memory.level as u8,
        );
        text.single(
            "memory_used_bytes",
            "gauge",
            "Memory in use that cannot be reclaimed.",
            memory.used,
        );
        text.single("memory_limit_bytes", "gauge", "The memory limit that applies.", memory.limit);
    }
    let journaled: u64 = broker.nodes().iter().map(|node| node.stats().journal_bytes).sum();
    let help = "What the journal holds, and the logs' own files may not have yet.";
    text.single("journal_bytes", "gauge", help, journaled);
    damage(text, broker);
    delays(text, broker);
    let name = "publishes_refused_total";
    text.family(name, "counter", "Refused publishes: each message once.");
    let dirs = disks().filter_map(|disk| disk.dirs.first());
    for ((dir, reason), count) in refused.counts(budget, dirs.map(|dir| dir.display().to_string()))
    {
        let dir = dir.as_deref().map(|dir| ("dir", dir));
        let labels: Vec<_> = dir.into_iter().chain([("reason", reason)]).collect();
        text.sample(name, &labels, count);
    }
}

pub(super) async fn write_usage(text: &mut Text, broker: &Broker) {
    let name = "data_dir_bytes";
    text.family(name, "gauge", "What a data directory takes on its disk, by use.");
    for (node, measured) in broker.nodes().iter().zip(broker.disk_usage().await) {
        let Some((usage, _)) = measured else { continue };
        let dir = node.pressure().disks.into_iter().flat_map(|disk| disk.dirs).next();
        let dir = dir.unwrap_or_default().display().to_string();
        for (part, bytes) in usage.parts() {
            text.sample(name, &[("dir", &dir), ("part", part)], bytes);
        }
    }
}

fn damage(text: &mut Text, broker: &Broker) {
    let mut of_nodes = |name: &str, kind: &str, help: &str, value: fn(DamageStats) -> u64| {
        text.family(name, kind, help);
        for node in broker.nodes() {
            let dir = node.pressure().disks.into_iter().flat_map(|disk| disk.dirs).next();
            text.sample(
                name,
                &[("dir", &dir.unwrap_or_default().display().to_string())],
                value(node.damage_stats()),
            );
        }
    };
    of_nodes(
        "records_restored_total",
        "counter",
        "Damaged records that are whole again.",
        |stats| stats.restored,
    );
    of_nodes("records_lost_total", "counter", "Damaged records without a good copy.", |stats| {
        stats.lost
    });
    of_nodes("scrub_findings_total", "counter", "How often the scrub has met damage.", |stats| {
        stats.scrub_findings
    });
    of_nodes("scrub_bytes_total", "counter", "What the scrub has read.", |stats| {
        stats.scrubbed_bytes
    });
    of_nodes("scrub_bytes_left", "gauge", "About what is left of its present pass.", |stats| {
        stats.scrub_bytes_left
    });
    of_nodes("scrub_passes_total", "counter", "How often it has read all logs.", |stats| {
        stats.scrub_passes
    });
}

fn delays(text: &mut Text, broker: &Broker) {
    let name = "publishes_delayed_total";
    let help =
        "Writes that waited for space or memory: publishes, dead letters that move, audit entries.";
    text.family(name, "counter", help);
    for stats in broker.nodes().iter().map(plimsoll::Node::stats) {
        let dir = stats.pools.first().and_then(|pool| pool.dir.parent());
        let dir = dir.map(|dir| dir.display().to_string()).unwrap_or_default();
        let delayed = stats.admission.classes[WriteClass::Publish as usize].delayed;
        for (reason, count) in LimitReason::ALL.into_iter().zip(delayed) {
            if reason != LimitReason::QueueFull {
                text.sample(name, &[("dir", &dir), ("reason", reason.name())], count);
            }
        }
    }
}
