//! The balances of a single broker's queues, as a start would find them.

use super::{damaged, read_catalogue, replay};
use crate::output::numbers::count;
use crate::storage::view::{self, Store};
use plimsoll::Offset;
use plimsoll_broker_core::api::{Balance, Band, QueueId, QueueSettings, Seq};
use plimsoll_broker_core::catalogue::Catalogue;
use plimsoll_broker_core::logs;
use plimsoll_broker_core::state::Queue;
use plimsoll_broker_core::young::YoungReplay;
use plimsoll_log::storage::broker::{self, QueueBalance};
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// What the headers of a lane's log say.
struct Lane {
    band: Band,
    end: Offset,
    /// What is freed, and what a repair has declared lost.
    gaps: Vec<Range<Offset>>,
}

/// Leaves out the queues whose logs cannot be read: other checks tell of those.
pub(super) fn read(data: &Path) -> Vec<QueueBalance> {
    let names = Store::open_any_layout(data).and_then(|store| store.names());
    let (Ok(names), false) = (names, broker::is_of_cluster(data)) else { return Vec::new() };
    let Ok(journal) = view::Journal::read(data) else { return Vec::new() };
    let dir = data.join("logs");
    // Only the first data directory has it.
    let catalogue = read_catalogue(&dir).ok();
    let shards = catalogue.as_ref().map_or(logs::SHARDS, |catalogue| catalogue.format().shards);
    let mut by_shard = BTreeMap::<u8, BTreeMap<QueueId, Vec<Option<Lane>>>>::new();
    // Before the events: a running broker frees a file only after the events that allow it.
    for name in &names {
        let Some((id, band)) = logs::parse_queue(name.as_str()) else { continue };
        if catalogue.as_ref().is_none_or(|catalogue| catalogue.get_id(id).is_some()) {
            let lanes = by_shard.entry(logs::shard(id, shards)).or_default().entry(id).or_default();
            lanes.push(read_lane(&journal, &dir.join(name.as_str()), band));
        }
    }
    let subscriptions = catalogue.as_ref().map(subscriptions).unwrap_or_default();
    let mut balances = BTreeMap::new();
    for (shard, queues) in by_shard {
        let subscribers = queues.keys().flat_map(|id| subscriptions.get(id)).flatten();
        let ids = queues.keys().chain(subscribers).map(|id| (*id, QueueSettings::default()));
        let ids = ids.collect();
        let Ok((replay, mut young)) = replay(&dir, &logs::events(shard), ids) else { continue };
        let mut state = replay.finish();
        for (id, lanes) in queues {
            let lanes: Option<Vec<Lane>> = lanes.into_iter().collect();
            let Some(mut lanes) = lanes else { continue };
            // A subscription has no log of its own, and reads the topic's.
            for &id in [&id].into_iter().chain(subscriptions.get(&id).into_iter().flatten()) {
                let Some(mut queue) = state.queue_mut(id) else { continue };
                lanes.iter_mut().for_each(|lane| add_lane(&mut queue, id, lane, &mut young));
                let meta = catalogue.as_ref().and_then(|catalogue| catalogue.get_id(id));
                let name = meta.map(|meta| meta.name.as_str());
                balances.insert((name, id), describe(&dir, id, name, queue.balance()));
            }
        }
    }
    balances.into_values().collect()
}

/// The subscriptions of each topic.
fn subscriptions(catalogue: &Catalogue) -> BTreeMap<QueueId, Vec<QueueId>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for queue in catalogue.iter() {
        if let Some(topic) = queue.settings.subscribed_to().and_then(|name| catalogue.get(name)) {
            all.entry(topic.id).or_default().push(queue.id);
        }
    }
    all
}

fn read_lane(journal: &view::Journal, log: &Path, band: Band) -> Option<Lane> {
    let view = journal.look(log, true).ok().filter(|view| view.damage().is_none())?;
    let declared = view.found().segments.iter().map(|file| file.previous_end..file.base);
    let gaps = std::iter::once(Offset::ZERO..view.head()).chain(declared).collect();
    Some(Lane { band, end: view.tail(), gaps })
}

/// Also moves the lane's end behind the messages that are only in the event log.
fn add_lane(queue: &mut Queue, id: QueueId, lane: &mut Lane, young: &mut YoungReplay) {
    let (band, taken_to) = (lane.band, queue.taken_to(lane.band));
    lane.end = young.finish(id, band, Some(lane.end), taken_to).end().unwrap_or(lane.end);
    // A running broker may have delivered more since the log was read.
    queue.confirmed(band, lane.end.max(taken_to), 0, Seq(1));
    lane.gaps.iter().for_each(|gap| queue.pass_gap(band, gap.clone()));
}

fn describe(dir: &Path, id: QueueId, name: Option<&str>, balance: Balance) -> QueueBalance {
    let shown = name.map_or(format!("queue {id}"), |name| format!("queue {name:?}"));
    let finding = (balance.missing != 0).then(|| {
        let missing = count(balance.missing.unsigned_abs(), "confirmed message");
        let detail =
            format!("the balance of {shown} lacks {missing}: run `plimsoll queue reconcile`");
        damaged(dir.join(format!("{}{id}", logs::QUEUES)), detail)
    });
    QueueBalance {
        line: format!("{shown}: {}", crate::balance::line(&json!(balance))),
        json: json!({ "queue": name, "id": id.to_string(), "balance": balance }),
        finding,
    }
}
