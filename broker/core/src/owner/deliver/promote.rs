//! Messages whose turn has come: those whose delay is over, and those that take turns by key. Their records are read a little
//! before somebody wants them; from then on they are as messages that are ready again.

use super::damaged::end_damaged;
use super::keys::{Keys, Whose};
use super::read::{may_read, note_read, read_ahead};
use super::{Deliveries, Done, FollowUp, Sink};
use crate::api::{Band, QueueId, Seq, Turn};
use crate::bounds;
use crate::event::Place;
use crate::message::Properties;
use crate::owner::shard::{LaneLog, Mode, ReadDone, Shard, read_up_to, until_ms, wanted};
use crate::state::BandState;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::hash::{DefaultHasher, Hash, Hasher};

/// What was read.
#[derive(Debug)]
pub(crate) struct Promoted {
    read: ReadDone,
    keys: Vec<Looked>,
}

/// What a look for keys found: offsets with the hashes of their keys, and where it ended.
#[derive(Debug)]
struct Looked {
    band: Band,
    found: Vec<(Offset, Whose)>,
    next: Offset,
    error: Option<ReadError>,
}

impl Deliveries {
    /// Reads messages whose turn has come, unless enough of them are ready or that is under way. The next receiver wants so many.
    pub(super) fn promote(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, want: usize) {
        if shard.mode != Mode::Running || !may_read(shard, queue) {
            return;
        }
        let (Some(state), Some(runtime), Some(own)) =
            (shard.state.queue(queue), shard.queues.get(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        if own.receivers.promoting {
            return;
        }
        let (mut places, mut looks) = (Vec::new(), Vec::new());
        for band in runtime.lanes.keys() {
            let low =
                if band.turn() == Turn::Key { bounds::keyed_low() } else { bounds::due_low() };
            let enough = low.max(want.saturating_sub(1));
            if band.turn() == Turn::Arrival || state.redeliveries(*band).nth(enough).is_some() {
                continue;
            }
            if band.turn() == Turn::Due {
                places.extend(state.due(*band, bounds::ahead_messages()));
                continue;
            }
            let Some(range) = state.band(*band).filter(|range| range.fresh() > 0) else { continue };
            let taken = |offset| state.was_taken(Place { band: *band, offset });
            let keys = own.keys.entry(*band).or_default();
            let next = keys.round(bounds::keyed_messages(), taken);
            if next.is_empty() && keys.next >= range.end() {
                // Others were forgotten.
                *keys = Keys::default();
            }
            places.extend(next.into_iter().map(|offset| Place { band: *band, offset }));
            if keys.len() < bounds::keys_seen() && keys.next < range.end() {
                looks.push((*band, keys.next.max(range.cursor())));
            }
        }
        if (!places.is_empty() || !looks.is_empty()) && shard.room_for_entries(queue, 1) > 0 {
            self.read_promoted(shard, queue, places, looks);
        }
    }

    /// The same for the oldest messages of a band, whosoever turn it is: they are to make room.
    pub(crate) fn read_oldest(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, band: Band) {
        let Some(state) = shard.state.queue(queue) else { return };
        match band.turn() {
            Turn::Arrival => read_ahead(shard, queue, band),
            Turn::Key | Turn::Due => {
                let oldest = state.oldest_ready(band, bounds::ahead_messages());
                self.read_promoted(shard, queue, oldest, Vec::new());
            }
        }
    }

    fn read_promoted(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        places: Vec<Place>,
        mut looks: Vec<(Band, Offset)>,
    ) {
        let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue)) else {
            return;
        };
        // Its number is in its record.
        let places = places.into_iter().map(|place| wanted(state, Seq(0), place));
        let places: Vec<_> = places.filter(|one| sources.has(one)).collect();
        looks.retain(|(band, _)| sources.log(*band).is_some());
        let Some(own) = self.queues.get_mut(&queue) else { return };
        if own.receivers.promoting || (places.is_empty() && looks.is_empty()) {
            return;
        }
        own.receivers.promoting = true;
        let work = shard.read(move || {
            let look = |(band, from)| Some(find_keys(band, sources.log(band)?, from));
            let keys = looks.into_iter().filter_map(look).collect();
            Promoted { read: read_up_to(&sources, &places), keys }
        });
        shard.spawn(async move { Done::Promoted(queue, work.await.map(Box::new)) });
    }

    pub(super) fn promoted(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        read: Option<Promoted>,
    ) -> FollowUp {
        read.iter().for_each(|promoted| end_damaged(shard, queue, &promoted.read.damaged));
        let (Some(runtime), Some(own)) = (shard.queues.get(&queue), self.queues.get_mut(&queue))
        else {
            return FollowUp::Nothing;
        };
        own.receivers.promoting = false;
        // A shard that is loaded again reads them again.
        let Some(Promoted { read, keys }) = read.filter(|_| shard.mode == Mode::Running) else {
            return FollowUp::Nothing;
        };
        if let Some(mut state) = shard.state.queue_mut(queue) {
            read.pass_gaps(&mut state);
        }
        let ReadDone { mut found, lost, mut error, .. } = read;
        if error.is_some() && runtime.is_ordered() {
            // With entries they would pass the message that could not be read.
            found.clear();
        }
        for keys in keys {
            let Some(state) = shard.state.queue(queue) else { return FollowUp::Nothing };
            if !runtime.lanes.contains_key(&keys.band) {
                continue;
            }
            let turns = own.keys.entry(keys.band).or_default();
            // Behind that stands what is not confirmed yet.
            let end = state.band(keys.band).map_or(Offset(0), BandState::end);
            for (offset, key) in keys.found.into_iter().take_while(|(offset, _)| *offset < end) {
                if !state.was_taken(Place { band: keys.band, offset }) {
                    turns.add(key, offset);
                }
            }
            turns.next = keys.next.min(end);
            error = error.or(keys.error);
        }
        if let Some(mut state) = shard.state.queue_mut(queue) {
            for loaded in found {
                let bytes = u32::try_from(loaded.bytes()).unwrap_or(u32::MAX);
                let until = until_ms(loaded.life.as_ref(), &shard.time);
                if state.promote(loaded.message.seq, loaded.place, bytes, until) {
                    own.receivers.redeliveries.insert(loaded.message.seq, loaded);
                }
            }
            // A damaged record must not stand before all others for ever.
            lost.iter().for_each(|one| state.pass(one.place));
        }
        note_read(shard, queue, error);
        shard.touch(queue);
        FollowUp::AfterRead(queue)
    }
}

/// Looks a log through for the keys of its messages. Blocks.
fn find_keys(band: Band, log: &LaneLog, from: Offset) -> Looked {
    let mut looked = Looked { band, found: Vec::new(), next: from, error: None };
    let mut bytes = 0;
    let hash = |headers: &[u8]| {
        let of = Properties::of(headers).ok();
        let (tenant, mut hasher) = (of.and_then(Properties::tenant), DefaultHasher::new());
        tenant.hash(&mut hasher);
        let tenant = tenant.map(|_| hasher.finish());
        of.and_then(Properties::fairness_key).hash(&mut hasher);
        (tenant.unwrap_or(hasher.finish()), hasher.finish())
    };
    let result = (|| -> Result<(), ReadError> {
        let mut reader = log.read_past_gap(from)?;
        while looked.found.len() < bounds::keys_seen() && bytes < bounds::look_bytes() {
            let Some(offset) = reader.next_with(|offset, _, record| {
                bytes += record.headers.len() + record.payload.len();
                looked.found.push((offset, hash(record.headers)));
                offset
            })?
            else {
                break;
            };
            looked.next = offset.plus(1);
        }
        Ok(())
    })();
    looked.error = result.err();
    looked
}
