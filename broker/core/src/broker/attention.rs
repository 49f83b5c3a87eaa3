//! What an operator should know now: disks and memory that run short, queues in trouble or that cannot be declared, dead letters that
//! cannot move, dead messages that pile up or went.

use super::Broker;
use crate::api::{AttentionItem, FullQueue};
use crate::audit::{Trimmed, counted};
use crate::name::QueueName;
use crate::owner::{Blocked, DamagedMessages};
use crate::script::Failing;
use plimsoll::{Attention, DamageStats, Level, LimitReason, Node};

/// A repair stays in the list for a week.
const REPAIR_TOLD_MS: u64 = 7 * 86_400_000;

#[doc(hidden)]
impl Broker {
    /// What an operator should know now, disks and memory first. Reads memory only.
    #[must_use]
    pub fn attention(&self) -> Vec<AttentionItem> {
        // Memory is one for all directories, and each node tells of it.
        let mut storage: Vec<Attention> = Vec::new();
        for item in self.nodes().iter().flat_map(Node::attention) {
            let again = |had: &Attention| {
                item.device.is_none() && had.device.is_none() && had.reason == item.reason
            };
            if !storage.iter().any(again) {
                storage.push(item);
            }
        }
        let now = self.inner.time.elapsed();
        let catalogue =
            self.inner.catalogue.stuck.catalogue(now).map(|stuck| self.of_catalogue(stuck));
        let mut troubled = self.troubled();
        for (queue, since_ms) in self.inner.catalogue.stuck.declared(now) {
            let known = troubled.iter().any(|(name, _, _)| *name == queue);
            if !known && self.inner.registry.find(&queue).is_ok() {
                let why = "the event log of its shard cannot be written";
                troubled.push((queue, why.to_owned(), since_ms));
            }
        }
        let troubled = troubled.into_iter().map(of_trouble);
        let full = self.full().into_iter().map(of_full);
        let letters = self.waiting_letters().into_iter().map(of_letters);
        let trimmed = self.inner.audit.trimmed().into_iter().map(of_trimmed);
        let scripts = self.inner.registry.failing_scripts(self.inner.time.wall_ms());
        let storage = storage.into_iter().map(of_storage).chain(catalogue).chain(troubled);
        storage
            .chain(self.cluster_attention())
            .chain(self.unbalanced().into_iter().map(of_unbalanced))
            .chain(self.inner.registry.with_damaged().into_iter().map(of_damaged))
            .chain(
                self.nodes().iter().filter_map(|node| of_repairs(node, self.inner.time.wall_ms())),
            )
            .chain(full)
            .chain(self.throttles_attention())
            .chain(letters)
            .chain(self.inner.registry.with_many_dead().into_iter().map(of_many_dead))
            .chain(trimmed)
            .chain(scripts.into_iter().map(of_script))
            .chain(self.cluster().into_iter().flat_map(|cluster| cluster.following.attention()))
            .chain(self.inner.settings.attention())
            .chain(self.inner.catalogue.keyring.attention())
            .collect()
    }

    /// The shards that this node leads, and that deliver nothing for lack of space.
    pub(crate) fn shards_out_of_space(&self) -> Vec<u8> {
        let all = self.inner.registry.blocked_shards().into_iter();
        all.filter(|(_, cause)| *cause == Blocked::NoSpace).map(|(shard, _)| shard).collect()
    }

    /// One of those that deliver nothing for any cause in their disk, and that cause in words without a path.
    pub(crate) fn blocked_shard(&self) -> Option<(u8, &'static str)> {
        let (shard, cause) = self.inner.registry.blocked_shards().pop()?;
        let why = match cause {
            Blocked::NoSpace => "for lack of space: free some, or purge or delete a queue",
            Blocked::ReadOnly => "because its file system is read-only",
            Blocked::Failing => {
                "because its event log cannot be written: the broker's log says why"
            }
        };
        Some((shard, why))
    }

    fn of_catalogue(&self, (since_ms, why): (u64, String)) -> AttentionItem {
        // The first one holds it.
        let disks = self.nodes().first().map(|node| node.pressure().disks).unwrap_or_default();
        let device = disks.iter().flat_map(|disk| &disk.dirs).next();
        let device = device.map(|dir| dir.display().to_string());
        let detail = format!("no queue can be declared, changed or deleted: {why}");
        AttentionItem { device, ..AttentionItem::new("storage", "hard", since_ms, detail) }
    }
}

fn of_storage(of: Attention) -> AttentionItem {
    let item = AttentionItem::new(of.reason.name(), of.level.name(), of.since_millis, of.detail);
    AttentionItem { device: of.device.map(|dir| dir.display().to_string()), ..item }
}

fn of_queue(
    reason: &'static str,
    level: &'static str,
    queue: &QueueName,
    since_ms: u64,
    detail: String,
) -> AttentionItem {
    let queue = Some(queue.as_str().to_owned());
    AttentionItem { reason, level, device: None, queue, since_ms, detail }
}

fn of_trouble((queue, why, since_ms): (QueueName, String, u64)) -> AttentionItem {
    let detail = format!("queue {:?} cannot be read or written: {why}", queue.as_str());
    of_queue("storage", Level::Hard.name(), &queue, since_ms, detail)
}

fn of_unbalanced((queue, missing, since_ms): (QueueName, i64, u64)) -> AttentionItem {
    let detail = format!(
        "the balance of queue {:?} lacks {}; the queue keeps its files until you run `plimsoll queue reconcile`",
        queue.as_str(),
        counted(missing.unsigned_abs(), "confirmed message")
    );
    of_queue("balance", Level::Hard.name(), &queue, since_ms, detail)
}

fn of_damaged((queue, damaged): (QueueName, DamagedMessages)) -> AttentionItem {
    let DamagedMessages { first, since_ms, count, is_ordered } = damaged;
    let (level, waits) = match is_ordered {
        true => (Level::Hard, ", and later messages that may have its ordering key wait"),
        false => (Level::Soft, ""),
    };
    let detail = format!(
        "queue {:?} has {}; message {first} is dead{waits} until you delete it with `plimsoll queue cancel`",
        queue.as_str(),
        counted(count, "damaged message")
    );
    of_queue("damaged", level.name(), &queue, since_ms, detail)
}

fn of_repairs(node: &Node, now_ms: u64) -> Option<AttentionItem> {
    let DamageStats { restored, lost, repaired_millis, .. } = node.damage_stats();
    if restored + lost == 0 || now_ms > repaired_millis + REPAIR_TOLD_MS {
        return None;
    }
    let detail = format!(
        "{} since the start: {restored} restored, {lost} lost; the broker's log names each. Check the disk and the memory",
        counted(restored + lost, "damaged record")
    );
    let device = node.pressure().disks.into_iter().flat_map(|disk| disk.dirs).next();
    let item = AttentionItem::new("damaged", Level::Soft.name(), repaired_millis, detail);
    Some(AttentionItem { device: device.map(|dir| dir.display().to_string()), ..item })
}

fn of_full(FullQueue { name, since_ms, limit, max }: FullQueue) -> AttentionItem {
    let detail = format!("publishes are refused: the queue has reached {limit}, which is {max}");
    of_queue(LimitReason::QueueFull.name(), Level::Hard.name(), &name, since_ms, detail)
}

fn of_letters((queue, why, since_ms): (QueueName, String, u64)) -> AttentionItem {
    let detail = format!("dead letters of queue {:?} wait: {why}", queue.as_str());
    of_queue("dead_letter_queue", Level::Soft.name(), &queue, since_ms, detail)
}

fn of_many_dead((queue, dead, since_ms): (QueueName, u64, u64)) -> AttentionItem {
    let detail = format!(
        "queue {:?} keeps {}; redrive or purge them, or set max_dead",
        queue.as_str(),
        counted(dead, "dead message")
    );
    of_queue("many_dead", Level::Soft.name(), &queue, since_ms, detail)
}

fn of_script((queue, failing): (QueueName, Failing)) -> AttentionItem {
    let (name, messages) = (queue.as_str(), counted(failing.count, "message"));
    let detail =
        format!("on_enqueue of queue {name:?} failed on {messages}: {}", failing.last_error);
    of_queue("script", "ok", &queue, failing.since_ms, detail)
}

fn of_trimmed((queue, trimmed): (String, Trimmed)) -> AttentionItem {
    let Trimmed { since_ms, count, max } = trimmed;
    let detail = format!(
        "{} deleted from queue {queue:?}, as it keeps at most {max} (max_dead)",
        counted(count, "dead message")
    );
    let (reason, level) = ("dead_trimmed", "ok");
    AttentionItem { reason, level, device: None, queue: Some(queue), since_ms, detail }
}
