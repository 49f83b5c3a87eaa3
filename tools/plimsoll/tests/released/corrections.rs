//! What this version has deliberately removed from the interface of the last release, and why. An addition needs no entry.

/// A line as the failing test prints it, and the reason: what was wrong, and what its users do now.
pub(crate) type Corrected = (&'static str, &'static str);

/// Of routes, parameters, fields and error codes.
pub(crate) const ROUTES: &[Corrected] = &[
    ("PUT /api/v1/queue/{queue}: body.retry_delay_ms: the default was 0", BACK_OFF),
    ("PUT /api/v1/queue/{queue}: body.max_dead: the default was 10000", KEEPS_DEAD),
    ("PUT /api/v1/queue/{queue}: body.webhook.per_second: the default was 100", BURSTS),
    ("PATCH /api/v1/queue/{queue}: body.webhook.per_second: the default was 100", BURSTS),
    ("GET /api/v1/queue/{queue}: 200: \"depth\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200: \"bytes\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.depth: may be \"null\" now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.bytes: may be \"null\" now", UNKNOWN),
    (
        "GET /api/v1/queue/{queue}/search: 200.more_inside: \"null\" is gone",
        "only a leader of 0.3.0 gave it",
    ),
];

const BACK_OFF: &str = "the shortest outage used all attempts; 0 can still be set";
const KEEPS_DEAD: &str = "it deleted jobs that never succeeded; 10,000 can still be set";
const BURSTS: &str = "it refused webhooks that their sender never repeats; 100 can still be set";
const UNKNOWN: &str =
    "0 was told of a queue that cannot be read; clients of the release take what is missing for 0";

/// Schemas that have another name now, and aliases. The changelog has the step.
pub(crate) const SCHEMAS: &[&str] =
    &["Settled2", "QueueLineOfSettled2", "QueueLineOfSettled", "Counts"];

/// Of the command's words and options.
pub(crate) const COMMAND: &[Corrected] = &[];

/// Of metrics and their labels.
pub(crate) const METRICS: &[Corrected] = &[
    ("plimsoll_shard_log_finished_total", JOURNAL),
    ("plimsoll_shard_log_finished_total counter", JOURNAL),
    ("plimsoll_shard_log_moved_total", JOURNAL),
    ("plimsoll_shard_log_moved_total counter", JOURNAL),
    ("plimsoll_shard_log_published_total", JOURNAL),
    ("plimsoll_shard_log_published_total counter", JOURNAL),
];

const JOURNAL: &str = "the engine's journal replaces the shard log; see plimsoll_journal_bytes";

/// Requires that nothing was lost but what is listed, and that the list has nothing that is there again.
#[track_caller]
pub(crate) fn hold(lost: &[String], corrected: &[Corrected]) {
    let new: Vec<&String> =
        lost.iter().filter(|lost| corrected.iter().all(|(line, _)| line != lost)).collect();
    assert!(new.is_empty(), "released, and no longer so:\n{new:#?}");
    let stale: Vec<&&str> = corrected
        .iter()
        .map(|(line, _)| line)
        .filter(|line| lost.iter().all(|l| l != *line))
        .collect();
    assert!(stale.is_empty(), "listed in corrections.rs, and not lost:\n{stale:#?}");
}
