//! Queues with a `unique_key`: no two unfinished messages of a tenant have the same. Only a debounce allows a second beside one in
//! flight, and the scheduler holds it back.
//!
//! A key is a part of its message, so nothing more is stored, and a start reads the keys from the queue's logs. A replacement is stored
//! before the message that it replaces is deleted. If a crash comes between, that read finds both, and deletes the older one.

mod keys;
mod read;

pub(super) use keys::Key;
pub(super) use read::Found;

use super::capacity::Replaced;
use super::job::{Chunk, Job, Part};
use super::{Publishes, Sink, groups};
use crate::api::{
    Band, Fault, MessageState, NewMessage, Published, QueueId, Seq, TENANT_HEADER, WhenDuplicate,
};
use crate::event::{Event, Stamp};
use crate::message::{Life, check_within};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Loaded, Shard, until_ms};
use crate::state::groups::Claims;
use keys::{Holder, Keys, Look, Now};
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Unique {
    keys: Keys,
    /// The keys of each band are known up to here, and those in the side log.
    known: BTreeMap<Band, Offset>,
    known_relocated: Option<Offset>,
    /// Else that was read only for groups.
    has_key: bool,
    groups: groups::Upkeep,
    is_reading: bool,
    /// Why the last read failed, and when the next may begin.
    failed: Option<(Fault, Duration)>,
}

/// What its unique key means for a message that is published.
pub(super) enum Verdict {
    /// It is stored, perhaps in place of another.
    Store(Option<Key>),
    Repeat(Published),
    /// A redrive brings a repeat. Its source would delete it if it were confirmed.
    Taken,
    /// A message with the key is being stored.
    Waits(Key),
    /// The message that had the key has ended, by an event that is not durable yet.
    Ending,
}

fn key_in(shard: &Shard<impl Sink>, queue: QueueId, message: &NewMessage) -> Option<Key> {
    Key::of(&shard.layout.key, &shard.queues.get(&queue)?.meta.settings.unique_key, message)
}

fn now_of(shard: &Shard<impl Sink>, queue: QueueId) -> Option<Now<'_>> {
    let (pushed, durable) = (shard.journal.pushed(), shard.journal.durable());
    Some(Now { state: shard.state.queue(queue)?, pushed, durable })
}

/// For a queue that stores no tenants, because a tenant decides its message's lane.
pub(super) fn move_tenant_to_header(message: &mut NewMessage) -> Result<(), Fault> {
    let Some(tenant) = message.tenant.clone().filter(|_| message.dead_letter.is_none()) else {
        return Ok(());
    };
    message.headers.set(TENANT_HEADER, &tenant);
    check_within(message, usize::MAX)
}

/// Only the broker says whose a new message is. Tells whether any had that header.
pub(super) fn drop_claimed_tenants(messages: &mut [NewMessage]) -> bool {
    let is_new = |of: &&mut NewMessage| {
        of.dead_letter.is_none()
            && of.moved_from.is_none_or(|(from, _)| from == crate::timetable::ORIGIN)
    };
    let dropped = |message: &mut NewMessage| message.headers.remove(|name| name == TENANT_HEADER);
    messages.iter_mut().filter(is_new).filter_map(dropped).count() > 0
}

/// Deletes messages that newer ones have replaced.
fn withdraw(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    older: &[Holder],
) {
    for some in older.chunks(1_000) {
        let Some(state) = shard.state.queue(queue) else { return };
        let items = Vec::from_iter(
            some.iter().filter_map(|of| state.replaced(of.seq, of.place(), of.bytes)),
        );
        if !items.is_empty() {
            deliveries.forget_read(shard, queue, &items);
            let next_seq = shard.next_seq(queue);
            let event = Event::Withdrawn { queue, next_seq, to: None, items };
            shard.because("replaced by a newer message with its unique key", |shard| {
                shard.event(event, None)
            });
            shard.touch(queue);
        }
    }
}

impl Key {
    /// For waiting among idempotency keys. If one of those is the same, a publish only looks once more.
    pub(super) fn name(self) -> String {
        format!("{self:?}")
    }
}

impl Unique {
    /// What makes room for a message whose verdict is to store it.
    pub(super) fn replaced(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        message: &NewMessage,
    ) -> Option<Replaced> {
        let now = now_of(shard, queue)?;
        let Look::Held(old) = self.keys.look(key_in(shard, queue, message)?, now) else {
            return None;
        };
        let bytes = now.state.leaving(old.seq, old.place(), old.bytes)?.bytes.into();
        let state = now.state.stands(old.seq, old.place(), &shard.frame())?.state;
        Some(Replaced { is_delayed: matches!(state, MessageState::Delayed { .. }), bytes })
    }

    pub(super) fn verdict(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        message: &NewMessage,
    ) -> Verdict {
        let (Some(key), Some(now)) = (key_in(shard, queue, message), now_of(shard, queue)) else {
            return Verdict::Store(None);
        };
        let old = match self.keys.look(key, now) {
            Look::Free => return Verdict::Store(Some(key)),
            Look::Ending => return Verdict::Ending,
            Look::Claimed => return Verdict::Waits(key),
            Look::Held(old) => old,
        };
        // A redriven letter is older than the message that it would replace.
        let is_redriven =
            message.moved_from.is_some_and(|(from, _)| from != crate::timetable::ORIGIN);
        let mode =
            if is_redriven { WhenDuplicate::Keep } else { now.state.settings().when_duplicate };
        let has_expired = || {
            let stands = now.state.stands(old.seq, old.place(), &shard.frame());
            old.until_ms <= shard.time.boot_ms() && stands.is_some_and(|of| of.expires())
        };
        let waits = now.state.leaving(old.seq, old.place(), old.bytes).is_some();
        match mode {
            WhenDuplicate::Debounce => Verdict::Store(Some(key)),
            _ if waits && (mode == WhenDuplicate::Replace || has_expired()) => {
                Verdict::Store(Some(key))
            }
            _ if is_redriven => Verdict::Taken,
            _ => Verdict::Repeat(Published {
                seq: old.seq,
                bytes: old.bytes.into(),
                duplicate: true,
            }),
        }
    }
}

impl Publishes {
    pub(super) fn unique(&mut self, queue: QueueId) -> Option<&mut Unique> {
        self.queues.get_mut(&queue)?.unique.as_deref_mut()
    }

    /// Claims the keys of a chunk. The messages that it replaces are not delivered meanwhile.
    pub(super) fn claim_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        chunk: &Chunk,
    ) -> Option<()> {
        let queue = chunk.queue();
        let (unique, now) = (self.unique(queue)?, now_of(shard, queue)?);
        let picks = chunk.parts.iter().flat_map(|part| &part.picks);
        let keys = picks.filter_map(|pick| key_in(shard, queue, &chunk.job.messages[pick.index]));
        let replaced: Vec<_> = keys.filter_map(|key| unique.keys.claim(key, now)).collect();
        let held = &mut shard.queues.get_mut(&queue)?.held_back.replaced;
        held.extend(replaced.iter().map(Holder::place));
        for part in &chunk.parts {
            groups::claim(shard, (&chunk.job, part), Claims::add);
        }
        Some(())
    }

    /// Deletes what the next durable chunk replaces, so that no other message gives way to it.
    pub(super) fn replace_for_landed(
        &self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) -> Option<()> {
        let publishing = self.queues.get(&queue)?;
        let (unique, chunk) = (publishing.unique.as_ref()?, publishing.landed.front()?);
        let picks = chunk.parts.iter().flat_map(|part| &part.picks);
        let keys = picks.filter_map(|pick| key_in(shard, queue, &chunk.job.messages[pick.index]));
        let now = now_of(shard, queue)?;
        let older = Vec::from_iter(keys.filter_map(|key| unique.keys.replaced_by(key, now)));
        withdraw(shard, deliveries, queue, &older);
        Some(())
    }

    fn end_claim(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        message: &NewMessage,
    ) -> Option<Key> {
        let key = key_in(shard, queue, message)?;
        if let Some(old) = self.unique(queue)?.keys.release(key) {
            shard.queues.get_mut(&queue)?.held_back.replaced.remove(&old.place());
        }
        if self.key_waiters.has_waiting() {
            self.woken.extend(self.key_waiters.take(queue, key.name()));
        }
        Some(key)
    }

    /// An append has failed. If it is not known what it stored, its log is opened again, and what that shows is read.
    pub(super) fn release_unique(&mut self, shard: &mut Shard<impl Sink>, job: &Job, part: &Part) {
        if self.unique(job.queue).is_none() {
            return;
        }
        for pick in &part.picks {
            self.end_claim(shard, job.queue, &job.messages[pick.index]);
        }
        self.end_group_claims(shard, (job, part), false);
        let lane = shard.lane(job.queue, part.band);
        if let Some(why) = lane.and_then(|lane| lane.own()?.stopped()) {
            shard.reopen(job.queue, part.band, &why);
        }
    }

    /// Messages that were published `at` are stored, and have their keys now. Says whether any has joined a group.
    pub(super) fn stored_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        (job, part): (&Job, &Part),
        at: Stamp,
    ) -> bool {
        let Some(unique) = self.unique(job.queue) else { return false };
        let known = unique.known.entry(part.band).or_default();
        if *known == part.first {
            *known = part.first.plus(part.picks.len() as u64);
        }
        let mut found = Vec::new();
        for (place, seq, message) in part.placed(&job.messages) {
            let key = self.end_claim(shard, job.queue, message);
            let loaded = || Loaded::published(place, seq, message, at, 0);
            found.extend(key.map(|key| Keyed::new(key, &loaded())));
        }
        self.add_unique(shard, deliveries, job.queue, found);
        self.end_group_claims(shard, (job, part), true)
    }

    /// Takes note of stored messages, and deletes those that they replace.
    fn add_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        found: Vec<Keyed>,
    ) -> Option<()> {
        let (unique, now) = (self.unique(queue)?, now_of(shard, queue)?);
        let older = found.into_iter().filter_map(|Keyed { key, holder, life }| {
            let until_ms = until_ms(life.as_ref(), &shard.time);
            unique.keys.add(key, Holder { until_ms, ..holder }, now)
        });
        let older = Vec::from_iter(older);
        withdraw(shard, deliveries, queue, &older);
        Some(())
    }

    /// These dead messages have entries again, and a redrive needs their keys.
    pub(crate) fn note_keys_of_dead(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        dead: &[Loaded],
    ) {
        let keyed =
            |one: &Loaded| Some(Keyed::new(key_in(shard, queue, &one.message.content)?, one));
        let found = dead.iter().filter_map(keyed).collect();
        self.add_unique(shard, deliveries, queue, found);
    }

    /// Comes before any delivery, so that an older message is never retried after the newer one, not even after a crash.
    pub(crate) fn drop_superseded(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) {
        if let (Some(unique), Some(state)) = (self.unique(queue), shard.state.queue(queue)) {
            let older = unique.keys.take_superseded(state);
            withdraw(shard, deliveries, queue, &older);
        }
    }

    /// Which of these dead messages, or of all, a redrive may take, and how many it may not. None if the queue has no unique key.
    pub(crate) fn redrivable(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        ids: Option<&BTreeSet<Seq>>,
    ) -> Option<(BTreeSet<Seq>, u64)> {
        let (unique, now) = (self.unique(queue)?, now_of(shard, queue)?);
        let dead = now.state.dead(None).filter(|of| ids.is_none_or(|ids| ids.contains(&of.seq)));
        let dead = Vec::from_iter(dead.map(|of| (of.seq, of.place)));
        let chosen = unique.keys.revive(dead.iter().copied(), now);
        let taken = dead.len() - chosen.len();
        Some((chosen, taken as u64))
    }

    /// Frees the keys of a queue that is empty.
    pub(crate) fn forget_unique(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        if let (Some(unique), Some(now)) = (self.unique(queue), now_of(shard, queue)) {
            unique.keys.shrink(now);
        }
    }
}

/// A stored message with a key.
#[derive(Debug)]
struct Keyed {
    key: Key,
    holder: Holder,
    life: Option<Life>,
}

impl Keyed {
    fn new(key: Key, of: &Loaded) -> Self {
        let (seq, bytes) = (of.message.seq, u32::try_from(of.bytes()).unwrap_or(u32::MAX));
        let holder =
            Holder { seq, band: of.place.band, offset: of.place.offset, bytes, until_ms: 0 };
        Self { key, holder, life: of.life }
    }
}
