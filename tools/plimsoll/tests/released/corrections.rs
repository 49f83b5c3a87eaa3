//! What a later version took away on purpose, and why: the one list of it. Adding needs no entry.
//!
//! # Input that was accepted and is refused now
//!
//! The stored interface does not show these, so they have no line in the lists below.
//!
//! | input | reason | instead |
//! |---|---|---|
//! | `in_flight_max = 0` in the settings file | it reads like "no limit", and nobody could receive anything | leave it out, or pause the queues |
//! | a duration such as `--ttl 5M` | it meant five months, and looks like five minutes | `5m`, or a number of days |
//! | `X-Idempotency-Key` and similar headers | they were ignored, so a retry stored the message twice | `Idempotency-Key` |
//! | a misspelt `Plimsoll-` header | it was ignored, so a delay or a time to live had no effect | the name that the error suggests |
//! | fields in the body of `pause`, and of other routes that take none | they were ignored, though the request succeeded | no body, or `{}` |
//! | `append`, `truncate` or `delete` of a broker's log, and `repair --yes` on a cluster's node | messages were lost, or the broker no longer started | `--force` |

/// A line as the failing test prints it, and the reason: what was wrong, and what its users do now.
type Corrected = (&'static str, &'static str);

/// Of routes, parameters, fields and error codes, by release.
pub(crate) const ROUTES: &[(&str, &[Corrected])] =
    &[("06809b9", FIRST_ROUTES), ("2173a34", SECOND_ROUTES)];

const FIRST_ROUTES: &[Corrected] = &[
    ("GET /api/v1/queue: 200.queues[].messages: \"ready\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue: 200.queues[].messages: \"in_flight\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue: 200.queues[].messages: \"delayed\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue: 200.queues[].messages: \"redelivered\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue: 200.queues[].messages: \"dead\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.messages: \"ready\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.messages: \"in_flight\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.messages: \"delayed\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.messages: \"redelivered\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.messages: \"dead\" may be missing now", UNKNOWN),
    ("DELETE /api/v1/queue/{queue}: 200.messages: \"ready\" may be missing now", UNKNOWN),
    ("DELETE /api/v1/queue/{queue}: 200.messages: \"in_flight\" may be missing now", UNKNOWN),
    ("DELETE /api/v1/queue/{queue}: 200.messages: \"delayed\" may be missing now", UNKNOWN),
    ("DELETE /api/v1/queue/{queue}: 200.messages: \"redelivered\" may be missing now", UNKNOWN),
    ("DELETE /api/v1/queue/{queue}: 200.messages: \"dead\" may be missing now", UNKNOWN),
    ("PATCH /api/v1/limits: body.disk.soft.share: the default was \"10%\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.soft.floor: the default was \"4GiB\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.hard.share: the default was \"5%\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.hard.floor: the default was \"2GiB\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.reserve.share: the default was \"1%\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.reserve.floor: the default was \"512MiB\"", PATCHED),
    ("PATCH /api/v1/limits: body.disk.clear: the default was \"1%\"", PATCHED),
    ("PATCH /api/v1/limits: body.inodes.soft: the default was \"10%\"", PATCHED),
    ("PATCH /api/v1/limits: body.inodes.hard: the default was \"5%\"", PATCHED),
    ("PATCH /api/v1/limits: body.inodes.reserve: the default was \"1%\"", PATCHED),
    ("PATCH /api/v1/limits: body.memory.soft: the default was \"80%\"", PATCHED),
    ("PATCH /api/v1/limits: body.memory.hard: the default was \"90%\"", PATCHED),
    ("PATCH /api/v1/limits: body.memory.clear: the default was \"5%\"", PATCHED),
    ("PATCH /api/v1/limits: body.memory.hold: the default was \"10s\"", PATCHED),
    ("PATCH /api/v1/limits: body.slow.max_delay: the default was \"50ms\"", PATCHED),
    ("PATCH /api/v1/limits: body.retry.first: the default was \"1s\"", PATCHED),
    ("PATCH /api/v1/limits: body.retry.max: the default was \"30s\"", PATCHED),
    ("PATCH /api/v1/limits: body.pool.budget: the default was \"2%\"", PATCHED),
    ("PATCH /api/v1/limits: body.pool.budget_cap: the default was \"1GiB\"", PATCHED),
    ("PATCH /api/v1/limits: body.pool.kept_back: the default was \"16MiB\"", PATCHED),
    ("PATCH /api/v1/limits: body.pool.kept_back_share: the default was \"5%\"", PATCHED),
    (
        "POST /api/v1/queue/{queue}/messages: header content-type: is gone",
        "OpenAPI has generators ignore it as a parameter; the media types of the body say it",
    ),
];

/// Of those that the second release added.
const SECOND_ROUTES: &[Corrected] = &[
    ("POST /api/v1/queue/{queue}/redrive: 200: \"stay\" may be missing now", OMITTED),
    ("POST /api/v1/queue/{queue}/redrive: 200: \"more\" may be missing now", OMITTED),
];

/// What the newest release had, and each earlier one that knew the field.
pub(crate) const NEWEST_ROUTES: &[Corrected] = &[
    ("PUT /api/v1/queue/{queue}: body.retry_delay_ms: the default was 0", BACK_OFF),
    ("PUT /api/v1/queue/{queue}: body.max_dead: the default was 10000", KEEPS_DEAD),
    ("PUT /api/v1/queue/{queue}: body.webhook.per_second: the default was 100", BURSTS),
    ("PATCH /api/v1/queue/{queue}: body.webhook.per_second: the default was 100", BURSTS),
    ("GET /api/v1/queue/{queue}: 200: \"depth\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200: \"bytes\" may be missing now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.depth: may be \"null\" now", UNKNOWN),
    ("GET /api/v1/queue/{queue}: 200.bytes: may be \"null\" now", UNKNOWN),
];

const BACK_OFF: &str = "the shortest outage used all attempts; 0 can still be set";
const KEEPS_DEAD: &str = "it deleted jobs that never succeeded; 10,000 can still be set";
const BURSTS: &str = "it refused webhooks that their sender never repeats; 100 can still be set";
const OMITTED: &str =
    "it was always left out when empty or false; only the document said otherwise";
const PATCHED: &str = "clients made from the document sent all defaults to change one limit; what is done without it is the same";
const UNKNOWN: &str =
    "0 was told of a queue that cannot be read; clients of the release take what is missing for 0";

/// Of the command's words and options.
pub(crate) const COMMAND: &[Corrected] = &[
    ("plimsoll cluster join --threads, by default 1", THREADS),
    ("plimsoll serve --threads, by default 1", THREADS),
    ("plimsoll settings --threads, by default 1", THREADS),
];

const THREADS: &str = "one thread left large machines idle; below 8 cores it is still 1, and --threads 1 gives that everywhere";

/// Of metrics and their labels.
pub(crate) const METRICS: &[Corrected] = &[];

/// Of public Rust names; `names.rs` says how.
pub(crate) const NAMES: &[Corrected] = &[];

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
