//! A directory's usage without a running broker: the event logs are replayed, and nothing is written.

use crate::storage::view;
use plimsoll::Offset;
use plimsoll::fs::OsFileSystem;
use plimsoll::inspect::{DiskUsage, LogReader, LogView};
use plimsoll_broker_core::api::{QueueSettings, Seq};
use plimsoll_broker_core::broker::{deduct_finished, without_base};
use plimsoll_broker_core::event::{Entry, YoungEntry};
use plimsoll_broker_core::logs::{self, SHARDS};
use plimsoll_broker_core::message::decode_head;
use plimsoll_broker_core::state::{Frame, Replay};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// As [`DiskUsage::read`], but a broker's finished messages count as waiting.
///
/// # Errors
/// A directory of the engine cannot be listed.
pub(super) fn read_disk_usage(dir: &Path, reserve: u64) -> io::Result<DiskUsage> {
    let usage = DiskUsage::read(&OsFileSystem, dir, reserve)?;
    let journal = view::Journal::read(dir).ok();
    let look = |name: &str| journal.as_ref()?.look(&dir.join("logs").join(name), true).ok();
    let needed = (0..SHARDS).filter_map(|shard| Some((shard, needed(shard, &usage, &look)?)));
    let needed = Vec::from_iter(needed);
    Ok(deduct_finished(usage, &needed))
}

/// `None` if one of the shard's logs cannot be read.
fn needed(shard: u8, usage: &DiskUsage, look: &dyn Fn(&str) -> Option<LogView>) -> Option<u64> {
    // Each lane's end, and all bytes that were ever published to the lane.
    let mut lanes = BTreeMap::new();
    let note = |known: &mut (Offset, u64), end, total| *known = (end, total).max(*known);
    let total = |headers: &[u8]| decode_head(headers).map_or(0, |head| head.total);
    let (event_log, mut events) = (logs::events(shard), None);
    for (stored, _) in &usage.logs {
        let (name, base) = without_base(stored);
        if name == event_log {
            events = events.max(Some((base, stored)));
        } else if let Some(lane) = logs::parse_queue(name)
            && logs::shard(lane.0, SHARDS) == shard
        {
            let view = look(stored).filter(|view| view.damage().is_none())?;
            let end = view.end();
            let last = Offset(end.0.saturating_sub(1)).max(view.head());
            let total = LogReader::in_view(view, last)
                .ok()?
                .next_with(|found| total(found.headers))
                .ok()?;
            note(
                lanes.entry(lane).or_insert((Offset::ZERO, 0)),
                end.plus(base),
                total.unwrap_or(0),
            );
        }
    }
    let (base, events) = events?;
    let view = look(events).filter(|view| view.damage().is_none())?;
    let head = view.head();
    // Neither the settings nor the time change which messages the events have finished.
    let queues = lanes.keys().map(|(queue, _)| (*queue, QueueSettings::default())).collect();
    let mut replay = Replay::new(queues, Frame { boot: 0, now_ms: 0, wall_ms: 0 });
    let mut records = LogReader::in_view(view, head).ok()?;
    while let Some(entry) = records.next_with(|found| Entry::decode(found.payload)).ok()? {
        let entry = entry.ok()?;
        if let Entry::Young(YoungEntry::Publish { queue, band, record }) = &entry
            && let Some(lane) = lanes.get_mut(&(*queue, *band))
        {
            note(lane, record.offset.plus(1), total(&record.headers));
        }
        replay.take(entry).ok()?;
    }
    let mut state =
        (replay.restored() || head.plus(base) == Offset::ZERO).then(|| replay.finish())?;
    for ((queue, band), (end, total)) in lanes {
        state.queue_mut(queue)?.confirmed(band, end, total, Seq(1));
    }
    Some(state.needed_bytes())
}
