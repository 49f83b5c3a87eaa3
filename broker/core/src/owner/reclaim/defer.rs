//! Messages with a long delay, in files whose others are gone: they get an entry of their own, so that they can be copied to the
//! side log as those that were given back are.

use super::{Done, Reclaimer, Sink};
use crate::api::{Band, QueueId, Seq};
use crate::boot::Time;
use crate::bounds;
use crate::event::{DeliveredItem, DeliveryId, Event, Place, pack_delay};
use crate::logs::Log;
use crate::message::Life;
use crate::owner::deliver::{self, Deliveries};
use crate::owner::publish::Publishes;
use crate::owner::shard::{Mode, Runtime, Shard, message_of};
use crate::state::{Kept, Queue};
use plimsoll::Offset;
use plimsoll::error::ReadError;

/// What was read: each message, and how many milliseconds it still waits.
#[derive(Debug, Default)]
pub(crate) struct ToDefer {
    found: Vec<(DeliveredItem, u32)>,
    error: Option<String>,
}

/// What keeps a band's files, the oldest first: entries, closed pages, and messages that wait and have none, of whose size and
/// number nothing is known but the average.
pub(super) fn keeping(state: &Queue, band: Band) -> impl Iterator<Item = Kept> {
    let size = state.band(band).map_or(0, |of| of.fresh_bytes() / of.fresh().max(1));
    let bytes = u32::try_from(size).unwrap_or(u32::MAX);
    // In order of arrival, what was never delivered is behind all that was.
    let most = if state.is_in_order(band) { 0 } else { usize::MAX };
    let waiting = state.untaken(band).take(most).map(move |at| {
        let id = DeliveryId { seq: Seq(0), place: Place { band, offset: at }, attempt: 0 };
        Kept { id, at, bytes, page: None }
    });
    let pages = state.pages().keeping(Some(band));
    let closed = pages.filter(|one| one.page.is_some_and(|at| !state.pages().is_open(at)));
    merged(merged(state.kept(band), closed), waiting)
}

fn merged(
    first: impl Iterator<Item = Kept>,
    second: impl Iterator<Item = Kept>,
) -> impl Iterator<Item = Kept> {
    let (mut first, mut second) = (first.peekable(), second.peekable());
    std::iter::from_fn(move || match (first.peek(), second.peek()) {
        (Some(one), Some(other)) if one.at < other.at => first.next(),
        (_, Some(_)) => second.next(),
        (_, None) => first.next(),
    })
}

impl Reclaimer {
    /// Takes what still waits out of its band's range. The next look copies it.
    pub(super) fn deferred(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        queue: QueueId,
        waiting: ToDefer,
    ) {
        // With entries the others would pass the message that could not be read.
        let has_hole =
            waiting.error.is_some() && shard.queues.get(&queue).is_some_and(Runtime::is_ordered);
        self.side.end_read();
        if let Some(error) = waiting.error {
            tracing::warn!(log = %shard.side_log.name(), error, "messages that keep old files alive cannot be read");
        }
        let Some(state) = shard.state.queue(queue).filter(|_| shard.mode == Mode::Running) else {
            return;
        };
        let waits = |(item, _): &(DeliveredItem, u32)| !state.was_taken(item.id.place);
        let items: Vec<_> = waiting.found.into_iter().filter(waits).collect();
        if items.is_empty()
            || has_hole
            || state.would_skip(items.iter().map(|(item, _)| item.id.place))
        {
            return;
        }
        let next_seq = shard.next_seq(queue);
        let at = shard.time.stamp();
        shard.event(Event::PutOff { queue, at, next_seq, items }, None);
        shard.dirty.insert(queue);
        shard.touched.insert(queue);
        if deliveries.is_scheduled(queue) {
            // Those without a delay must be ready before later ones of their keys pass them.
            let next = deliver::wake(shard, queue, bounds::deferred_messages());
            publishes.follow_up(shard, deliveries, next);
        }
    }
}

/// Reads messages of a band that are to be deferred.
pub(super) fn read_waiting(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    band: Band,
    log: Log,
    places: Vec<Offset>,
) {
    let time = shard.time.clone();
    let work = shard.block(move || {
        let read = places.into_iter().map(|offset| look(&log, Place { band, offset }, &time));
        let mut waiting = ToDefer::default();
        for one in read {
            match one {
                Ok(one) => waiting.found.extend(one),
                Err(error) => waiting.error = Some(error.to_string()),
            }
        }
        waiting
    });
    shard.spawn(async move { Done::Deferred(queue, work.await.unwrap_or_default()) });
}

/// One message, if it is there and is one. Blocks.
fn look(log: &Log, place: Place, time: &Time) -> Result<Option<(DeliveredItem, u32)>, ReadError> {
    let Some(record) = log.read_from(place.offset)?.next()? else { return Ok(None) };
    let delay = Life::delay(&record.headers, record.millis);
    let (Ok(loaded), Ok(delay)) = (message_of(place.band, record), delay) else { return Ok(None) };
    let left_ms = pack_delay(delay.left_ms(&time.stamp()));
    Ok((loaded.place == place).then(|| (loaded.item(), left_ms)))
}
