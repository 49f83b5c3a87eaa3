//! What the broker did.

use super::Text;
use crate::broker::Broker;

pub(super) fn write(text: &mut Text, broker: &Broker) {
    let stats = broker.stats();
    for (name, help, value) in [
        ("messages_published_total", "Confirmed publishes.", stats.published),
        (
            "publishes_duplicate_total",
            "Publishes that were already stored under the same key.",
            stats.duplicates,
        ),
        ("messages_delivered_total", "Deliveries.", stats.delivered),
        ("deliveries_undone_total", "Deliveries that never reached their consumer.", stats.undone),
        ("messages_acked_total", "Acknowledged messages.", stats.acked),
        (
            "leases_expired_total",
            "Leases that ended before their message was settled.",
            stats.expired,
        ),
        ("messages_expired_total", "Messages that expired.", stats.outlived),
        ("messages_dead_total", "Messages that died.", stats.dead),
        ("messages_dropped_total", "Messages dropped to make room for newer ones.", stats.dropped),
        (
            "messages_dead_trimmed_total",
            "Dead messages deleted because there were more than max_dead.",
            stats.dead_trimmed,
        ),
        (
            "idempotency_keys_dropped_total",
            "Idempotency keys forgotten early for lack of room.",
            stats.marks_dropped,
        ),
        (
            "shard_reloads_total",
            "Shards loaded again because their event log failed.",
            stats.reloads,
        ),
        (
            "prefetch_reductions_total",
            "How often adaptive_prefetch reduced what a consumer may have in flight.",
            stats.prefetch_reductions,
        ),
        (
            "messages_given_up_total",
            "Messages that died, except by expiry in a delay queue of AMQP.",
            stats.given_up,
        ),
        ("shard_snapshots_total", "Snapshots that shards began to write.", stats.snapshots),
        ("script_runs_total", "Messages that an on_enqueue script got.", stats.script_runs),
        (
            "script_failures_total",
            "Messages that an on_enqueue script failed on.",
            stats.script_failures,
        ),
    ] {
        text.single(name, "counter", help, value);
    }
    let help = "Progress values that were too large, or found no room.";
    text.single("progress_dropped_total", "counter", help, broker.progress_dropped());
    let help = "Failed attempts: deliveries that were given back with a nack.";
    text.single("deliveries_nacked_total", "counter", help, stats.nacked);
    text.single("messages_in_flight", "gauge", "Messages in flight.", stats.in_flight);
    text.single("idempotency_keys", "gauge", "Idempotency keys remembered.", stats.marks);
    text.single("queues", "gauge", "Queues.", stats.queues);
    let name = "backup_last_success_timestamp_seconds";
    text.family(
        name,
        "gauge",
        "When this node last sent a whole backup, if it has since its start.",
    );
    broker.last_backup_ms().into_iter().for_each(|at| text.sample(name, &[], at / 1_000));
}
