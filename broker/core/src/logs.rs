//! The names of the broker's logs. They are made of numbers only, so that no name that a user gives reaches a path.

pub(crate) mod background;
mod copies;
mod damage;
mod directory;
pub mod ends;
mod log;
mod open;
mod reader;
pub(crate) mod upkeep;

pub use damage::is_lost;
pub(crate) use damage::replace;
pub use directory::Directory;
pub(crate) use log::{Log, Ticket};
pub(crate) use open::{NotWhole, Store, open_whole};
pub(crate) use reader::Reader;

use crate::api::{Band, QueueId};

/// How many shards a new data directory has.
pub const SHARDS: u8 = 8;

/// The log of queue declarations, in the first data directory.
pub const CATALOGUE: &str = "broker/catalogue";

/// The log whose one record says whose a data directory is.
pub const DIRECTORY: &str = "broker/directory";

/// The log of what was done to queues, in the first data directory.
pub(crate) const AUDIT: &str = "broker/audit";

/// The log of the outcomes and results that queues keep, in the first data directory.
pub(crate) const RESULTS: &str = "broker/results";

/// The log of stack traces, in the first data directory.
pub(crate) const TRACES: &str = "broker/traces";

/// The log of what tenants have used of their daily quotas, in the first data directory.
pub(crate) const QUOTAS: &str = "broker/quotas";

/// A log that only a node of a cluster has. The logs of its shards may lag behind those of their groups.
pub const CLUSTER_META: &str = "cluster/meta";

/// What the names of all queues' logs begin with.
pub const QUEUES: &str = "broker/queue/";
/// The same, of the logs that have the parts of large messages.
pub(crate) const PARTS: &str = "broker/parts/";
/// The same, of the logs of results that a cluster replicates.
pub(crate) const OUTCOMES: &str = "broker/outcomes/";
/// The same, of its logs of stack traces.
pub(crate) const FAILURES: &str = "broker/failures/";

/// The same, of the side logs.
const SIDE: &str = "broker/side/";
/// What the names of all event logs begin with.
pub const EVENTS: &str = "broker/events/";

/// What the names of all such logs begin with.
pub const ENDS: &str = "broker/ends/";

/// The event log of a shard.
#[must_use]
pub fn events(shard: u8) -> String {
    format!("broker/events/{shard:02}")
}

/// The log of a shard's carried idempotency keys.
#[must_use]
pub fn dedup(shard: u8) -> String {
    format!("broker/marks/{shard:02}")
}

/// The log of a shard's messages that were moved out of the way.
#[must_use]
pub fn side(shard: u8) -> String {
    format!("{SIDE}{shard:02}")
}

/// The log of what other shards of a cluster are sending to a shard.
pub(crate) fn arrivals(shard: u8) -> String {
    format!("broker/arrivals/{shard:02}")
}

/// The log of the outcomes and results that the queues of a cluster's shard keep. No log may lie below [`RESULTS`].
pub(crate) fn results(shard: u8) -> String {
    format!("{OUTCOMES}{shard:02}")
}

/// The log of the stack traces of a cluster's shard.
pub(crate) fn failures(shard: u8) -> String {
    format!("{FAILURES}{shard:02}")
}

/// The log of what a shard's other logs are known to hold.
#[must_use]
pub fn ends(shard: u8) -> String {
    format!("{ENDS}{shard:02}")
}

/// The log of one band of a queue.
#[must_use]
pub fn queue(queue: QueueId, band: Band) -> String {
    format!("{QUEUES}{queue}/{}", band.get())
}

/// Whose log this is, if it is a queue's: for finding what a deleted queue left.
#[must_use]
pub fn parse_queue(name: &str) -> Option<(QueueId, Band)> {
    let (id, band) = name.strip_prefix(QUEUES)?.split_once('/')?;
    let id = QueueId(u64::from_str_radix(id, 16).ok()?);
    let band = Band::stored(band.parse().ok()?)?;
    // One form only: a log of any other is not ours to free.
    (queue(id, band) == name).then_some((id, band))
}

/// What the names of a queue's logs of parts begin with.
pub(crate) fn parts_of(queue: QueueId) -> String {
    format!("{PARTS}{queue}/")
}

/// A volume of the parts of a band's large messages.
pub(crate) fn parts(queue: QueueId, band: Band, volume: u32) -> String {
    let first = format!("{}{}", parts_of(queue), band.get());
    if volume == 0 { first } else { format!("{first}-{volume}") }
}

/// Whose log this is, and which volume, if it has parts.
pub(crate) fn parse_parts(name: &str) -> Option<(QueueId, Band, u32)> {
    let rest = name.strip_prefix(PARTS)?;
    let (lane, volume) = rest.split_once('-').unwrap_or((rest, "0"));
    let ((queue, band), volume) = (parse_queue(&format!("{QUEUES}{lane}"))?, volume.parse().ok()?);
    (parts(queue, band, volume) == name).then_some((queue, band, volume))
}

/// The queue that a log is deleted with.
pub(crate) fn queue_of(name: &str) -> Option<QueueId> {
    parse_queue(name).map(|of| of.0).or_else(|| parse_parts(name).map(|of| of.0))
}

/// The shard of its data directory that a queue belongs to, of so many.
#[must_use]
#[allow(clippy::cast_possible_truncation, reason = "less than `shards`")]
pub const fn shard(queue: QueueId, shards: u8) -> u8 {
    (queue.0 % shards as u64) as u8
}

/// The shard whose owner writes this log, if one does.
pub(crate) fn shard_of(name: &str) -> Option<u8> {
    let is_own = |shard: &u8| {
        [events, dedup, side, ends, arrivals, results, failures].iter().any(|of| of(*shard) == name)
    };
    queue_of(name).map(|id| shard(id, SHARDS)).or_else(|| (0..SHARDS).find(is_own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_as_documented() {
        let band = Band::new(4).unwrap();
        assert_eq!(events(3), "broker/events/03");
        assert_eq!(dedup(7), "broker/marks/07");
        assert_eq!(side(0), "broker/side/00");
        assert_eq!(ends(5), "broker/ends/05");
        assert_eq!(queue(QueueId(0x1a), band), "broker/queue/000000000000001a/4");
    }

    #[test]
    fn a_queues_log_is_known_by_its_one_name() {
        for id in [QueueId(0), QueueId(1), QueueId(u64::MAX)] {
            for band in Band::all() {
                assert_eq!(parse_queue(&queue(id, band)), Some((id, band)));
            }
        }
        for other in [
            CATALOGUE,
            "broker/queue/1a/4",
            "broker/queue/000000000000001A/4",
            "broker/queue/000000000000001a/768",
            "broker/queue/000000000000001a/04",
            "broker/queue/+00000000000001a/4",
            "broker/queue/000000000000001a/4/5",
            "broker/queue/000000000000001a",
        ] {
            assert_eq!(parse_queue(other), None, "{other}");
        }
    }

    #[test]
    fn every_name_is_one_that_the_engine_takes() {
        let band = Band::DEFAULT;
        for name in [
            CATALOGUE.to_owned(),
            events(0),
            dedup(0),
            side(0),
            ends(0),
            queue(QueueId(u64::MAX), band),
        ] {
            plimsoll::LogName::new(&name).unwrap();
        }
    }
}
