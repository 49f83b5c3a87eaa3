//! Space that a few messages hold: they are copied to the shard's side log, and the files that they stood in go.
//!
//! A log's files go from the oldest on, so one message that nobody finishes would keep all that came after it. The copy is
//! durable before an event says where it is, and that event before the file goes: a crash leaves the one or the other. The
//! side log is kept small in the same way, by copying to its own end.

use super::defer::{keeping, read_waiting};
use super::{Done, Reclaimer, Sink};
use crate::api::{Band, HEADERS_MAX, QueueId};
use crate::bounds;
use crate::event::DeliveryId;
use crate::logs::{self, Log};
use crate::owner::shard::{Mode, Shard, append_copy, wrap_relocated};
use crate::reserve::{Account, Class};
use crate::state::{Kept, Queue};
use plimsoll::{Level, NewRecord, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often there is a look.
pub(super) const EVERY: Duration = Duration::from_millis(500);
/// The same after a message could not be read or copied, or while it keeps no whole file.
pub(super) const AGAIN: Duration = Duration::from_secs(30);
/// The most bytes that are copied in one turn, and the most of one append.
const TURN_BYTES: u64 = 8 << 20;
/// See [`TURN_BYTES`].
pub(super) const APPEND_BYTES: u64 = 1 << 20;
/// The most messages that one look counts. It is more than can be worth a copy in a file of the default size.
const LOOK_MAX: usize = 1 << 18;
/// The same while space runs short.
const TIMES_PRESSED: u64 = 2;
/// The most pages of dead messages that one turn opens, and for how long.
const PAGES_MAX: usize = 16;
const PAGE_KEPT: Duration = Duration::from_secs(3);
/// What a record takes beside its message.
const OVERHEAD: u64 = 128;

#[derive(Debug, Default)]
pub(super) struct Relocation {
    /// Logs whose first file is kept by messages below the cursor, with the first of these and since when it is: what is in
    /// flight only for a moment is not copied.
    stuck: BTreeMap<(QueueId, Band), Option<(Offset, Duration)>>,
    /// Those whose messages keep no whole file yet. An idle log gets more files when the journal's records are written to it.
    later: BTreeSet<(QueueId, Band)>,
    later_at: Duration,
    /// The next turn goes on behind this log, so that each has its turn.
    last: Option<(QueueId, Band)>,
    /// The log whose pages the last turn has opened.
    opened: Option<(QueueId, Band)>,
    pub(super) busy: bool,
    at: Duration,
    /// Before this all may be freed, once so many journal entries are durable.
    floor: Option<(Offset, u64)>,
}

impl Relocation {
    /// Messages were read that are to be deferred, or could not be.
    pub(super) const fn end_read(&mut self) {
        self.busy = false;
    }

    pub(super) fn note_stuck(&mut self, queue: QueueId, band: Band) {
        self.stuck.entry((queue, band)).or_default();
    }
}

/// What became of copies: of which queue, where each append begins, and of which messages.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    appends: Vec<(QueueId, Offset, Vec<DeliveryId>)>,
    error: Option<String>,
    /// The side log, opened again after it had failed.
    opened: Option<Log>,
}

impl Copied {
    pub(super) fn one(side: Log, append: (QueueId, Offset, Vec<DeliveryId>)) -> Self {
        Self { appends: vec![append], error: None, opened: Some(side) }
    }

    pub(super) fn none(side: Log) -> Self {
        Self { opened: Some(side), ..Self::default() }
    }

    fn failed(why: impl ToString) -> Self {
        Self { error: Some(why.to_string()), ..Self::default() }
    }
}

/// How many of the messages that keep a log's first files are worth a copy: so many that the files that go are `times` as
/// large as what is copied. None if it is not worth it. `files` are bases and sizes; the last one takes appends and stays.
/// `kept` must have all of them: files behind its end count as free.
pub(super) fn worth(
    files: &[(Offset, u64)],
    end: Offset,
    kept: impl Iterator<Item = Kept>,
    times: u64,
) -> usize {
    let whole = files.windows(2).map(|pair| (pair[1].0, pair[0].1));
    let whole: Vec<_> = whole.take_while(|(next, _)| *next <= end).collect();
    let all: u64 = whole.iter().map(|(_, bytes)| bytes).sum();
    let mut whole = whole.into_iter().peekable();
    let (mut count, mut cost, mut freed, mut best) = (0, 0_u64, 0, 0);
    for one in kept {
        while let Some((_, bytes)) = whole.next_if(|(next, _)| *next <= one.at) {
            // What is before the first message goes without a copy.
            freed += if count > 0 { bytes } else { 0 };
        }
        if freed > 0 && cost * times <= freed {
            best = count;
        }
        if whole.peek().is_none() || cost * times > all || count == LOOK_MAX {
            return best;
        }
        cost += u64::from(one.bytes) + OVERHEAD;
        count += 1;
    }
    freed += whole.map(|(_, bytes)| bytes).sum::<u64>();
    if count > 0 && cost * times <= freed { count } else { best }
}

pub(super) fn files(log: &Log) -> Vec<(Offset, u64)> {
    log.segments().iter().map(|view| (view.base, view.capacity)).collect()
}

/// The same as if the last file were sealed and shortened, as it may be on another replica.
fn as_sealed(log: &Log) -> Vec<(Offset, u64)> {
    let (mut files, bytes) = (files(log), log.bytes());
    if let Some((_, last)) = files.last_mut() {
        *last = last.saturating_sub(bytes.on_disk.saturating_sub(bytes.held));
    }
    files.push((log.durable(), 0));
    files
}

pub(super) fn times(level: Level) -> u64 {
    if level > Level::Ok { TIMES_PRESSED } else { bounds::relocation_gain() }
}

/// Of a large message only the record is copied here, which seldom has more than its start and usual headers.
fn as_record(shard: &Shard<impl Sink>, one: Kept) -> Kept {
    let is_large = one.bytes as usize > shard.shared.large.inline_max() + HEADERS_MAX;
    if is_large && one.page.is_none() { Kept { bytes: 4 << 10, ..one } } else { one }
}

/// Up to where copies can free a queue's files, and how many queues must make copies for that.
fn copied_to(shard: &Shard<impl Sink>, queue: QueueId, state: &Queue, band: Band) -> (Offset, u64) {
    let Some(topic) = shard.queues.get(&queue).and_then(|runtime| runtime.topic) else {
        return (state.taken_to(band), 1);
    };
    let end = shard.state.queue(topic).map_or(Offset::ZERO, |topic| topic.cursor(band));
    let holders = shard.subscriptions(topic).filter(|(_, other)| other.floor(band) < end);
    (
        if planted!("subscription_keeps_files") { Offset::ZERO } else { end },
        holders.count().max(1) as u64,
    )
}

/// A part of them would free no file.
fn can_copy<'a>(shard: &Shard<impl Sink>, items: impl Iterator<Item = &'a Kept>) -> bool {
    let bytes = items.map(|one| u64::from(one.bytes) + OVERHEAD).sum();
    shard.funds.balance.allows(Class::Copy, bytes, shard.side_log.room())
}

/// Half of the queue's room stays for its publishes.
fn can_defer(shard: &Shard<impl Sink>, queue: QueueId, count: usize) -> bool {
    let bytes = shard.queues.get(&queue).map_or(0, |runtime| runtime.memory.queues)
        + 2 * crate::state::memory::ENTRY * count as u64;
    shard.room_for_state(queue, bytes, false) == bytes
}

/// As many as one turn copies.
fn turn(kept: impl Iterator<Item = Kept>, count: usize) -> Vec<Kept> {
    let mut bytes = 0;
    let fits = |one: &Kept| {
        bytes += u64::from(one.bytes) + OVERHEAD;
        bytes <= TURN_BYTES
    };
    kept.take(count).take_while(|one| one.page.is_none()).take_while(fits).collect()
}

/// The pages among these, if one comes first. Their messages can be copied only once they have entries.
fn pages_in_the_way(kept: impl Iterator<Item = (QueueId, Kept)>) -> Vec<(QueueId, Offset)> {
    let mut pages = kept.map(|(queue, one)| Some((queue, one.page?))).peekable();
    let is_first = pages.peek().is_some_and(Option::is_some);
    pages.flatten().take(if is_first { PAGES_MAX } else { 0 }).collect()
}

impl Reclaimer {
    /// Copies what is in the way, if that is worth it, and frees what was copied before and is finished.
    pub(super) fn relocate(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        if self.side.busy || now < self.side.at || shard.state.has_newer() {
            return;
        }
        self.side.at = now + EVERY;
        if self.free_side_log(shard) {
            return;
        }
        let pressure = shard.shared.node.pressure();
        let times = times(pressure.level);
        if self.tidy_side_log(shard, times) {
            return;
        }
        if now >= self.side.later_at {
            self.side.later_at = now + AGAIN;
            for (queue, band) in std::mem::take(&mut self.side.later) {
                self.side.note_stuck(queue, band);
            }
        }
        let is_peer_short = shard.shared.account.is_peer_short();
        let mut logs = Vec::from_iter(self.side.stuck.keys().copied());
        let looked_at = logs.partition_point(|log| Some(*log) <= self.side.last);
        logs.rotate_left(looked_at);
        let (mut counted, opened) = (0, self.side.opened.take());
        for (queue, band) in logs {
            if counted == bounds::relocated_logs() {
                break;
            }
            let before = self.side.last.replace((queue, band));
            let seen = self.side.stuck.remove(&(queue, band)).flatten();
            let (Some(state), Some(log)) = (
                shard.state.queue(queue),
                shard
                    .queues
                    .get(&queue)
                    .and_then(|runtime| Some(&runtime.lanes.get(&band)?.open()?.own)),
            ) else {
                continue;
            };
            let Some(first) = keeping(state, band).next().map(|one| one.at) else { continue };
            let files = if is_peer_short { as_sealed(log) } else { files(log) };
            let (end, holders) = copied_to(shard, queue, state, band);
            if files.get(1).is_none_or(|(next, _)| *next > end) {
                self.side.later.insert((queue, band));
                continue;
            }
            let since = seen.filter(|(at, _)| *at == first).map_or(now, |(_, since)| since);
            self.side.stuck.insert((queue, band), Some((first, since)));
            if now < since + EVERY {
                continue;
            }
            counted += 1;
            // What is not worth it now may be when there is less space.
            let records = || keeping(state, band).map(|one| as_record(shard, one));
            let count = worth(&files, end, records(), times * holders);
            let pages = pages_in_the_way(records().take(count).map(|one| (queue, one)));
            if !pages.is_empty() {
                pages.into_iter().for_each(|page| shard.want_page(page, PAGE_KEPT));
                // It has the next turn too. After those of many other logs, its pages would be closed again.
                if opened != Some((queue, band)) {
                    (self.side.last, self.side.opened) = (before, Some((queue, band)));
                    break;
                }
            } else if count > 0 {
                let (items, log) = (turn(records(), count), log.clone());
                let waiting = items.iter().filter(|one| !state.was_taken(one.id.place));
                let waiting: Vec<_> = waiting
                    .map(|one| one.at)
                    .take(bounds::deferred_messages().min(shard.memory.account().part(1 << 16)))
                    .collect();
                if !can_copy(shard, items.iter()) {
                    continue;
                } else if waiting.is_empty() {
                    let items = items.into_iter().map(|one| (queue, one));
                    self.copy_to_side_log(shard, log, items.collect(), false);
                } else if !can_defer(shard, queue, waiting.len()) {
                    // Each would get an entry in memory.
                    continue;
                } else {
                    self.side.busy = true;
                    read_waiting(shard, queue, band, log, waiting);
                }
                if pressure.level > Level::Ok || is_peer_short {
                    // Hundreds of queues may wait for their turn.
                    self.side.at = now;
                }
                break;
            }
        }
    }

    /// Copies the messages that keep the side log's first files to its end.
    fn tidy_side_log(&mut self, shard: &mut Shard<impl Sink>, times: u64) -> bool {
        let files = files(&shard.side_log);
        if files.len() < 2 {
            return false;
        }
        let queues = shard.state.queues();
        let mut kept: Vec<_> = queues
            .flat_map(|(id, queue)| {
                // The messages of an open page have entries, so only its own record is left.
                let pages = queue.pages().keeping(None).map(|one| match one.page {
                    Some(at) if queue.pages().is_open(at) => Kept { at, bytes: 4 << 10, ..one },
                    _ => one,
                });
                queue.kept_relocated().chain(pages).map(move |one| (id, one))
            })
            .map(|(id, one)| (id, as_record(shard, one)))
            .collect();
        kept.sort_by_key(|(_, one)| one.at);
        let end = shard.side_log.durable();
        let count = worth(&files, end, kept.iter().map(|(_, one)| *one), times);
        for page in pages_in_the_way(kept.iter().copied().take(count)) {
            // A closed one is opened now, and recalled in a later turn.
            shard.recall_page(page);
            shard.want_page(page, PAGE_KEPT);
        }
        let most = turn(kept.iter().map(|(_, one)| *one), count).len();
        kept.truncate(most);
        if kept.is_empty() || !can_copy(shard, kept.iter().map(|(_, one)| one)) {
            return false;
        }
        self.copy_to_side_log(shard, shard.side_log.clone(), kept, true);
        true
    }

    fn copy_to_side_log(
        &mut self,
        shard: &mut Shard<impl Sink>,
        from: Log,
        items: Vec<(QueueId, Kept)>,
        again: bool,
    ) {
        self.side.busy = true;
        let (to, account) = (shard.side_log.clone(), Arc::clone(&shard.shared.account));
        let (store, number) = (shard.store.clone(), shard.layout.shard);
        let work = shard.block(move || {
            if to.stopped().is_none() {
                return copy(&account, &from, &to, &items, again);
            }
            // The next turn copies, if it can be opened.
            let opened = store.open(&logs::side(number), true);
            let error = opened.as_ref().err().map(ToString::to_string);
            Copied { opened: opened.ok(), error, ..Copied::default() }
        });
        shard.spawn(async move {
            let copied = work.await.unwrap_or_else(|| Copied::failed("no thread"));
            Done::Copied(Box::new(copied))
        });
    }

    pub(super) fn copied_to_side_log(&mut self, shard: &mut Shard<impl Sink>, copied: Copied) {
        self.side.busy = false;
        if shard.mode != Mode::Running {
            // The shard is loaded again, from what was durable; these copies are nobody's.
            return;
        }
        if let Some(log) = copied.opened {
            shard.side_log = log;
        }
        if let Some(error) = copied.error {
            tracing::warn!(shard = %shard.layout, error, "messages that keep old files alive cannot be copied");
            self.side.at = shard.time.elapsed() + AGAIN;
        }
        let at = shard.time.stamp();
        for (queue, first, items) in copied.appends {
            let Some(state) = shard.state.queue(queue) else { continue };
            for event in state.plan_relocation(queue, at, first, items) {
                shard.event(event, None);
            }
            shard.dirty.insert(queue);
            shard.touched.insert(queue);
        }
    }

    /// Frees the side log's files before the first message that is still needed, when that is durable.
    fn free_side_log(&mut self, shard: &mut Shard<impl Sink>) -> bool {
        let log = &shard.side_log;
        let segments = log.segments();
        let Some(second) = segments.get(1).map(|view| view.base) else { return false };
        match self.side.floor {
            Some((to, at)) if shard.journal.durable() >= at => {
                self.side.floor = None;
                self.side.busy = true;
                let log = log.clone();
                let work = shard.block(move || log.truncate_before(to));
                shard.spawn(async move {
                    let error = work.await.and_then(Result::err);
                    let done = error.map_or_else(Copied::default, Copied::failed);
                    Done::Copied(Box::new(done))
                });
                true
            }
            Some(_) => false,
            None => {
                let firsts = shard.state.queues().filter_map(|(_, queue)| queue.side_floor());
                let floor = firsts.min().unwrap_or(log.durable());
                let mut pins = shard.queues.keys().filter_map(|id| shard.shared.registry.pin(*id));
                if floor >= second
                    && let Some(pin) = pins.find(|pin| pin.side_floor() < floor)
                {
                    pin.note_kept_space();
                    return false;
                }
                self.side.floor = (floor >= second).then(|| (floor, shard.journal.pushed()));
                false
            }
        }
    }
}

/// Copies records to the end of the side log, each with whose it is. Blocks.
fn copy(account: &Account, from: &Log, to: &Log, items: &[(QueueId, Kept)], again: bool) -> Copied {
    blocking_step!("relocate_copy", |why| Copied::failed(why.unwrap_or_default()));
    let mut copied = Copied::default();
    let mut at = 0;
    while at < items.len() && copied.error.is_none() {
        let (queue, _) = items[at];
        let mut records: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let mut ids = Vec::new();
        let mut bytes = 0;
        // One event is about one queue.
        while let Some((_, one)) =
            items.get(at).filter(|(of, _)| *of == queue && bytes < APPEND_BYTES)
        {
            let found = from.read_from(one.at).and_then(|mut reader| reader.next());
            match found {
                Ok(Some(record)) if record.offset == one.at => {
                    let payload = if again {
                        record.payload
                    } else {
                        wrap_relocated(queue, one.id.place, &record)
                    };
                    bytes += payload.len() as u64 + OVERHEAD;
                    records.push((record.headers, payload));
                    ids.push(one.id);
                }
                Ok(_) => {
                    copied.error =
                        Some(format!("{}, record {}: it is missing", from.name(), one.at))
                }
                Err(error) => {
                    copied.error = Some(format!("{}, record {}: {error}", from.name(), one.at))
                }
            }
            at += 1;
        }
        if records.is_empty() {
            continue;
        }
        let records: Vec<_> =
            records.iter().map(|(headers, payload)| NewRecord { headers, payload }).collect();
        match append_copy(account, to, &records) {
            Ok(first) => copied.appends.push((queue, first, ids)),
            Err(error) => copied.error = Some(error),
        }
    }
    blocking_step!("relocate_event", |why| Copied::failed(why.unwrap_or_default()));
    copied
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Seq;
    use crate::event::Place;

    /// Four files of 1,000 offsets and 100,000 bytes; the last takes appends.
    const FILES: [(Offset, u64); 4] = [
        (Offset(0), 100_000),
        (Offset(1_000), 100_000),
        (Offset(2_000), 100_000),
        (Offset(3_000), 100_000),
    ];

    fn kept(at: u64, bytes: u32) -> Kept {
        let place = Place { band: Band::DEFAULT, offset: Offset(at) };
        Kept {
            id: DeliveryId { seq: Seq(at), place, attempt: 1 },
            at: Offset(at),
            bytes,
            page: None,
        }
    }

    fn count(end: u64, messages: &[(u64, u32)]) -> usize {
        let messages = messages.iter().map(|(at, bytes)| kept(*at, *bytes));
        worth(&FILES, Offset(end), messages, 8)
    }

    #[test]
    fn one_small_message_is_worth_the_files_behind_it() {
        assert_eq!(count(3_500, &[(5, 100)]), 1);
        assert_eq!(count(3_500, &[(5, 100), (3_100, 50_000)]), 1, "that one is in no one's way");
        assert_eq!(count(999, &[(5, 100)]), 0, "its file is still read from");
        assert_eq!(count(3_500, &[(3_100, 10)]), 0);
        assert_eq!(count(3_500, &[]), 0);
    }

    #[test]
    fn what_is_copied_is_at_most_an_eighth_of_what_goes() {
        assert_eq!(count(3_500, &[(5, 50_000)]), 0);
        assert_eq!(count(3_500, &[(5, 37_000)]), 1);
        // The first two give two files back; with the large one it would not be worth it.
        assert_eq!(count(3_500, &[(5, 100), (900, 100), (2_500, 90_000)]), 2);
        // Files before the first message go by themselves: nothing is won by copying it.
        assert_eq!(count(3_500, &[(2_900, 20_000)]), 0);
        assert_eq!(count(3_500, &[(2_900, 12_000)]), 1);
    }

    #[test]
    fn a_look_that_ends_early_takes_no_further_file_for_free() {
        let files: Vec<_> = (0..100).map(|nth| (Offset(nth << 20), 160 << 20)).collect();
        assert_eq!(worth(&files, Offset(99 << 20), (0..).map(|at| kept(at, 32)), 8), 0);
    }
}
