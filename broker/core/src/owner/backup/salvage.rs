//! The queues of a shard that has no owner, and whose logs may have empty records in the place of lost ones. All calls block.

use super::save::{self, begin_cut, end_cut};
use crate::api::{QueueId, Seq};
use crate::catalogue::QueueMeta;
use crate::event::{Entry, Stamp};
use crate::owner::command::{Cut, Saved};
use crate::owner::load::LoadedShard;
use crate::owner::shard::{LaneLog, Runtime, relocation_event};
use crate::{backup, logs, message, outcome};
use plimsoll::{LogName, Offset, Record};
use plimsoll_cluster::mirror::{Log, SalvagedCopy};
use std::sync::Arc;

fn open(copy: &SalvagedCopy, name: &str) -> Option<Log> {
    copy.lead.open(&LogName::new(name).ok()?).ok()
}

fn records(copy: &SalvagedCopy, name: &str) -> impl Iterator<Item = Record> + use<> {
    let reader = open(copy, name).and_then(|log| log.read_from(log.head()).ok());
    let mut reader = reader.map(logs::Reader::Replicated);
    std::iter::from_fn(move || reader.as_mut()?.next().ok()?)
}

/// Rewrites a shard's events without the lost ones. Says whether any is lost since the last whole snapshot.
pub(crate) fn mend_events(copy: &SalvagedCopy, shard: u8) -> Result<bool, String> {
    let (name, mut entries) = (logs::events(shard), Vec::new());
    let (mut has_lost, mut is_snapshot_whole) = (true, false);
    for record in records(copy, &name) {
        if record.payload.is_empty() {
            (has_lost, is_snapshot_whole) = (true, false);
            continue;
        }
        let entry = Entry::decode(&record.payload).map_err(|why| format!("{name}: {why}"))?;
        match entry {
            Entry::SnapshotBegin { .. } => is_snapshot_whole = true,
            Entry::SnapshotEnd { .. } => has_lost &= !is_snapshot_whole,
            _ => {}
        }
        entries.push(entry);
    }
    // A lost event may have been the only one that named a message in the side log.
    let copies = records(copy, &logs::side(shard)).filter(|_| has_lost || copy.lacks_entries);
    entries.extend(copies.filter_map(|copy| relocation_event(&copy)).map(Entry::Event));
    let mut payloads = vec![Vec::new(); entries.len()];
    entries.iter().zip(&mut payloads).for_each(|(entry, out)| entry.encode(out));
    copy.put(&name, true, &payloads).map(|()| has_lost)
}

/// Makes each log as long as the events say that it was. A load refuses a whole queue for a shorter one.
pub(crate) fn pad_logs(copy: &SalvagedCopy, shard: u8, loaded: &LoadedShard) -> Result<(), String> {
    for (id, queue) in loaded.state().queues() {
        let bands = queue
            .bands()
            .map(|(band, _)| (logs::queue(loaded.log_owner(id), band), queue.taken_to(band)));
        let side = queue.side_last().map(|last| (logs::side(shard), last.plus(1)));
        for (name, end) in bands.chain(side) {
            let lost = open(copy, &name).map_or(0, |log| log.durable().0)..end.0;
            copy.put(&name, false, &Vec::from_iter(lost.map(|_| Vec::new())))?;
        }
    }
    Ok(())
}

/// The id after those in a log. A load asks only its last record, which may be lost.
fn next_seq(log: &LaneLog) -> Option<Seq> {
    let after = |from| {
        let mut reader = log.read_from(from).ok()?;
        let all = std::iter::from_fn(|| reader.next().ok()?);
        all.filter_map(|of| Some(Seq(message::decode_head(&of.headers).ok()?.seq.0 + 1))).max()
    };
    after(Offset(log.durable().0.checked_sub(1)?)).or_else(|| after(log.head()))
}

/// All queues of the shard.
pub(crate) fn salvage(
    loaded: LoadedShard,
    results: &[outcome::Entry],
    now: Stamp,
) -> Vec<(QueueId, Saved)> {
    let (contents, store) = loaded.into_contents();
    let cut = |(id, runtime): (&QueueId, &Runtime)| {
        let erased = [false, true].map(|is_of_traces| {
            let all = contents.state.erasures.iter();
            let own = all.filter(|one| (one.queue, one.is_of_traces) == (*id, is_of_traces));
            crate::state::Ids::new(own.map(|one| one.ids.clone()).collect())
        });
        let results = results.iter().filter(|entry| {
            entry.outcome.queue == *id
                && !erased[usize::from(entry.is_trace())].contains(entry.outcome.seq)
        });
        let results = results.cloned().collect();
        let cut = begin_cut((&contents.state, contents.state.queue(*id)?), runtime, results, now);
        let known = cut.unfinished.known.values().map(|of| Seq(of.seq.0 + 1));
        let stored = runtime.open_logs().into_iter().filter_map(|(_, log)| next_seq(&log));
        let next = known.chain(stored).fold(*contents.next_seq.get(id)?, Seq::max);
        let cut = Arc::new(end_cut(cut, (&contents.state, runtime), next));
        Some((*id, Saved { cut, logs: Some(save::logs(runtime, &contents.side_log, &store)) }))
    };
    let mut cuts: Vec<_> = contents.queues.iter().filter_map(cut).collect();
    cuts.sort_unstable_by_key(|(id, _)| *id);
    cuts
}

/// A queue of which only the settings are left.
pub(crate) fn lost(meta: &QueueMeta, why: String) -> (QueueId, Saved) {
    let record = backup::Queue {
        name: meta.name.clone(),
        settings: meta.settings.with_restoring(None),
        paused: false,
        held_until_ms: None,
        next_id: 1,
        bytes: 0,
        groups: Vec::new(),
        deleted: (0, 0),
    };
    let ((unfinished, at_ms, schedules, bands, side_floor, results), damage) =
        (Default::default(), Some(why));
    let cut = Cut {
        record,
        unfinished,
        pages: Vec::new(),
        at_ms,
        schedules,
        bands,
        side_floor,
        results,
        damage,
    };
    (meta.id, Saved { cut: Arc::new(cut), logs: None })
}
