//! Random commands against the model: each event goes through its bytes, snapshots are written piece by piece between other
//! events, and the shard is loaded again from its log at any time.

use super::bench::audit;
use super::commands::{Command, commands};
use super::model::{Is, Message, Model, index};
use crate::api::{Band, QueueId, QueueSettings, Seq, Settled, Verb};
use crate::event::{DeadReason, DeliveredItem, DeliveryId, End, Entry, Event, Note, Place, Stamp};
use crate::name::ConsumerName;
use crate::state::{Frame, Replay, Shard, Stays};
use plimsoll::Offset;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeSet, VecDeque};

const QUEUES: usize = 2;

struct World {
    shard: Shard,
    frame: Frame,
    models: Vec<Model>,
    receipts: Vec<Vec<DeliveryId>>,
    exhausted: Vec<Vec<DeliveryId>>,
    /// The log's records.
    log: Vec<Vec<u8>>,
    /// Pieces of a snapshot that are not written yet, and where the written ones begin.
    pieces: VecDeque<Entry>,
    begin: usize,
}

fn id_of(queue: usize) -> QueueId {
    QueueId(queue as u64 * 8 + 3)
}

fn settings(model: &Model) -> QueueSettings {
    QueueSettings { max_attempts: model.max_attempts, ..QueueSettings::default() }
}

impl World {
    fn new() -> Self {
        let model = Model { max_attempts: 2, ..Model::default() };
        let mut shard = Shard::new();
        (0..QUEUES).for_each(|queue| shard.add(id_of(queue), &settings(&model)));
        Self {
            shard,
            frame: Frame { boot: 1, now_ms: 1_000, wall_ms: 1_001_000 },
            models: vec![model; QUEUES],
            receipts: vec![Vec::new(); QUEUES],
            exhausted: vec![Vec::new(); QUEUES],
            log: Vec::new(),
            pieces: VecDeque::new(),
            begin: 0,
        }
    }

    fn write(&mut self, entry: &Entry) {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        assert_eq!(Entry::decode(&bytes).as_ref(), Ok(entry));
        self.log.push(bytes);
    }

    fn apply(&mut self, event: Event) {
        self.shard.apply(&event, &self.frame);
        self.write(&Entry::Event(event));
    }

    fn at(&self) -> Stamp {
        self.frame.stamp()
    }

    fn next_seq(&self, queue: usize) -> Seq {
        self.shard.queue(id_of(queue)).unwrap().next_seq()
    }

    fn pick(&self, queue: usize, receipt: &Index) -> Option<DeliveryId> {
        let receipts = &self.receipts[queue];
        (!receipts.is_empty()).then(|| receipts[receipt.index(receipts.len())])
    }

    fn confirm(&mut self, queue: usize, band: Band) {
        let model = &self.models[queue];
        let (end, total) = (Offset(model.end(band)), model.total(band));
        let next = Seq(end.0 * 10 + 10);
        self.shard.queue_mut(id_of(queue)).unwrap().confirmed(band, end, total, next);
    }

    fn run(&mut self, queue: usize, command: Command) {
        let id = id_of(queue);
        match command {
            Command::Publish { band, sizes, unreadable } => {
                let unreadable = unreadable.map(|at| at.index(sizes.len()));
                self.publish(queue, Band::new(band).unwrap(), &sizes, unreadable);
            }
            Command::Receive { max, consumer, lease } => self.receive(queue, max, consumer, lease),
            Command::Settle { verb, receipts, error } => self.settle(queue, verb, &receipts, error),
            Command::Handoff { receipt, lease } => {
                let Some(receipt) = self.pick(queue, &receipt) else { return };
                let until = self.frame.now_ms.saturating_add(lease);
                self.shard.queue_mut(id).unwrap().begin_lease(&receipt, until);
                let message = self.models[queue].at(receipt.place);
                if message.last() == receipt && matches!(message.is, Is::Leased { .. }) {
                    message.is = Is::Leased { until };
                }
            }
            Command::Undo { receipt } => {
                let Some(receipt) = self.pick(queue, &receipt) else { return };
                let (end, note) = (End::Undone, Note::default());
                self.apply(Event::Ended { queue: id, end, note, items: vec![receipt] });
                let message = self.models[queue].at(receipt.place);
                if message.last() == receipt && message.held() {
                    message.undo();
                    self.receipts[queue].retain(|other| *other != receipt);
                }
            }
            Command::Expire { after, max } => self.expire(queue, after, max),
            Command::Bury => {
                let items = std::mem::take(&mut self.exhausted[queue]);
                let note = self.note(None);
                let model = &mut self.models[queue];
                for id in &items {
                    let message = model.at(id.place);
                    if message.held() && message.last() == *id {
                        message.die(DeadReason::Attempts, note.at_ms);
                    }
                }
                let end = End::Dead(DeadReason::Attempts);
                self.apply(Event::Ended { queue: id, end, note, items });
            }
            Command::Unreadable => {
                let note = self.note(None);
                let model = &mut self.models[queue];
                let again =
                    model.next(1).first().filter(|next| next.again()).map(|next| next.place);
                let Some(place) = again else { return };
                let message = model.at(place);
                message.die(DeadReason::Unreadable, note.at_ms);
                let last = message.last();
                let items = vec![DeliveryId { attempt: last.attempt + 1, ..last }];
                let end = End::Dead(DeadReason::Unreadable);
                self.apply(Event::Ended { queue: id, end, note, items });
            }
            Command::Move { max } => self.move_dead(queue, max),
            Command::Moved { arrived } => self.moved(queue, arrived),
            Command::Withdraw { which, moves } => self.withdraw(queue, &which, moves),
            Command::Trim { max } => self.trim(queue, max),
            Command::Redrive { which } => self.redrive(queue, which),
            Command::Remove { max, keep } => self.remove(queue, max, keep),
            Command::Purge { dead } => self.purge(queue, dead),
            Command::Pause(paused) => {
                self.models[queue].paused = paused;
                self.apply(Event::Paused { queue: id, paused });
            }
            Command::MaxAttempts(max) => {
                self.models[queue].max_attempts = max;
                self.shard.add(id, &settings(&self.models[queue]));
            }
            Command::Snapshot => self.snapshot(),
            Command::WriteSnapshot => self.write_piece(),
            Command::Restart { other_boot, after } => self.restart(other_boot, after),
        }
    }

    fn publish(&mut self, queue: usize, band: Band, sizes: &[u32], unreadable: Option<usize>) {
        let model = &mut self.models[queue];
        if model.cursor(band) == model.end(band) {
            model.passed[index(band)] = 0;
        }
        for (nth, bytes) in sizes.iter().enumerate() {
            let place = Place { band, offset: Offset(model.end(band)) };
            model.messages.push(Message {
                place,
                bytes: *bytes,
                readable: unreadable != Some(nth),
                is: Is::Fresh,
                deliveries: Vec::new(),
                first_ms: 0,
                spent: 0,
                consumer: None,
                error: None,
                died_ms: 0,
                written: (0, 0, 0),
                since: 0,
                begun: None,
            });
        }
        self.confirm(queue, band);
    }

    fn receive(&mut self, queue: usize, max: usize, consumer: Option<&'static str>, lease: u64) {
        let at = self.at();
        let frame = self.frame;
        let model = &mut self.models[queue];
        let places: Vec<_> = model.next(max).iter().map(|next| next.place).collect();
        let mut items = Vec::new();
        for place in &places {
            let message = model.at(*place);
            // What cannot be read is passed by the owner that has read it, and by no event.
            if !message.readable {
                message.is = Is::Passed;
                model.passed[index(place.band)] += u64::from(message.bytes);
                continue;
            }
            message.deliver(frame, at.wall_ms, lease);
            message.consumer = consumer;
            items.push(DeliveredItem { id: message.last(), bytes: message.bytes });
        }
        self.receipts[queue].extend(items.iter().map(|item| item.id));
        self.apply(Event::Delivered {
            queue: id_of(queue),
            at,
            lease_ms: lease,
            consumer: consumer.map(|name| ConsumerName::new(name).unwrap()),
            next_seq: self.next_seq(queue),
            items,
        });
        for place in places.into_iter().filter(|place| !self.models[queue].at(*place).readable) {
            let gap = place.offset..place.offset.plus(1);
            self.shard.queue_mut(id_of(queue)).unwrap().pass_gap(place.band, gap);
        }
    }

    fn note(&self, error: Option<&str>) -> Note {
        Note { at_ms: self.at().wall_ms, error: error.map(Into::into) }
    }

    fn settle(
        &mut self,
        queue: usize,
        verb: Verb,
        receipts: &[Index],
        error: Option<&'static str>,
    ) {
        let ids: Vec<_> = receipts.iter().filter_map(|at| self.pick(queue, at)).collect();
        let batch = self.shard.queue(id_of(queue)).unwrap().settle_all(verb, &ids);
        let frame = self.frame;
        let note = self.note(error);
        let model = &mut self.models[queue];
        for (id, answer) in ids.iter().zip(batch.answers) {
            // One after the other, which is what the answers must look like.
            assert_eq!(answer, model.settle(verb, id), "{verb:?} of {id:?}");
            if !matches!(answer, Settled::Done | Settled::Late) {
                continue;
            }
            let max_attempts = model.max_attempts;
            let message = model.at(id.place);
            let last = message.counted() >= max_attempts;
            if matches!(verb, Verb::Nack | Verb::NackAfter(_) | Verb::Reject) {
                message.error = error.or(message.error);
            }
            match verb {
                Verb::Ack => message.is = Is::Acked,
                Verb::Reject => message.die(DeadReason::Rejected, note.at_ms),
                Verb::Nack | Verb::NackAfter(_) if last => {
                    message.die(DeadReason::Attempts, note.at_ms)
                }
                Verb::Nack => {
                    *message.deliveries.last_mut().unwrap() = true;
                    message.is = Is::Returned;
                }
                Verb::NackAfter(delay) => {
                    *message.deliveries.last_mut().unwrap() = true;
                    let due = frame.wall_ms + u64::try_from(delay.as_millis()).unwrap();
                    message.is = Is::Delayed { due };
                }
                Verb::Extend(lease) => {
                    message.lease(frame, u64::try_from(lease.as_millis()).unwrap())
                }
            }
        }
        for (end, items) in batch.ends {
            let note = match end {
                End::Dead(_) => note.clone(),
                End::Nacked => Note { at_ms: 0, ..note.clone() },
                End::Acked | End::Undone => Note::default(),
            };
            let event = match (verb, end) {
                (Verb::NackAfter(delay), End::Nacked) => {
                    let delay = u32::try_from(delay.as_millis()).unwrap();
                    let items = items.into_iter().map(|id| (id, delay)).collect();
                    let (at, error) = (self.at(), note.error);
                    Event::Returned { queue: id_of(queue), at, error, items }
                }
                _ => Event::Ended { queue: id_of(queue), end, note, items },
            };
            self.apply(event);
        }
        if let (Verb::Extend(lease), false) = (verb, batch.extended.is_empty()) {
            let lease_ms = u64::try_from(lease.as_millis()).unwrap();
            let (queue, at, items) = (id_of(queue), self.at(), batch.extended);
            self.apply(Event::Extended { queue, at, lease_ms, items });
        }
    }

    fn expire(&mut self, queue: usize, after: u64, max: usize) {
        self.frame.now_ms += after;
        self.frame.wall_ms += after;
        let now = self.frame.now_ms;
        let model = &mut self.models[queue];
        let mut due: Vec<_> = (model.messages.iter())
            .filter_map(|message| match message.is {
                Is::Leased { until } if until <= now => Some((until, message.last())),
                _ => None,
            })
            .collect();
        due.sort_by_key(|(until, id)| (*until, id.place));
        let (mut ready, mut exhausted) = (Vec::new(), Vec::new());
        for (_, id) in due.into_iter().take(max) {
            let last = model.at(id.place).counted() >= model.max_attempts;
            model.at(id.place).is = if last { Is::Exhausted } else { Is::Late { told: false } };
            if last { exhausted.push(id) } else { ready.push(id) }
        }
        let told = self.shard.queue_mut(id_of(queue)).unwrap().expire(now, max);
        assert_eq!((&told.ready, &told.exhausted), (&ready, &exhausted));
        self.exhausted[queue].extend(told.exhausted);
        self.wake(queue, max);
    }

    /// Ends delays that are over, the first ones first.
    fn wake(&mut self, queue: usize, max: usize) {
        let wall = self.frame.wall_ms;
        let model = &mut self.models[queue];
        let mut due: Vec<_> = (model.messages.iter())
            .filter_map(|message| match message.is {
                Is::Delayed { due } if due <= wall => Some((due, message.place)),
                _ => None,
            })
            .collect();
        due.sort();
        due.truncate(max);
        due.iter().for_each(|(_, place)| model.at(*place).is = Is::Returned);
        let now = self.frame.now_ms;
        assert_eq!(self.shard.queue_mut(id_of(queue)).unwrap().wake(now, max), due.len());
    }

    /// What comes next leaves without a delivery, up to what cannot be read.
    fn remove(&mut self, queue: usize, max: usize, keep: bool) {
        let (reason, at_ms) = (DeadReason::Expired, self.frame.wall_ms);
        let model = &mut self.models[queue];
        let next = model.next(max).into_iter().take_while(|message| message.readable);
        let places: Vec<_> = next.map(|message| message.place).collect();
        let mut items = Vec::new();
        for place in places {
            let message = model.at(place);
            items.push(DeliveredItem { id: message.last(), bytes: message.bytes });
            match (keep, message.attempts()) {
                (true, _) => message.die(reason, at_ms),
                (false, 0) => message.is = Is::Purged,
                (false, _) => message.is = Is::DeadPurged(reason),
            }
        }
        let (queue, next_seq) = (id_of(queue), self.next_seq(queue));
        self.apply(Event::Removed { queue, at_ms, reason, keep, next_seq, items });
    }

    /// All dead messages, or some: what is named may be dead or not, and named twice.
    fn redrive(&mut self, queue: usize, which: Option<Vec<Index>>) {
        let moving = self.models[queue].moving.clone();
        let messages = &mut self.models[queue].messages;
        let chosen = which.map(|which| {
            let some = which.iter().filter(|_| !messages.is_empty());
            some.map(|at| messages[at.index(messages.len())].last().seq).collect::<BTreeSet<Seq>>()
        });
        let id = id_of(queue);
        let (events, count) =
            self.shard.queue(id).unwrap().plan_redrive(id, chosen.as_ref(), |_| true);
        let mut redriven = 0;
        for message in messages {
            let is_chosen = chosen.as_ref().is_none_or(|ids| ids.contains(&message.last().seq));
            let stays = !moving.contains(&message.place);
            if is_chosen && stays && matches!(message.is, Is::Dead(_)) {
                message.redrive();
                redriven += 1;
            }
        }
        assert_eq!(count, redriven);
        events.into_iter().for_each(|event| self.apply(event));
    }

    /// The first dead messages that can be read are on their way, unless others are.
    fn move_dead(&mut self, queue: usize, max: usize) {
        let (id, model) = (id_of(queue), &mut self.models[queue]);
        if !model.moving.is_empty() {
            return;
        }
        let movable = |message: &&Message| matches!(message.is, Is::Dead(reason) if reason != DeadReason::Unreadable);
        let mut dead: Vec<_> = model.messages.iter().filter(movable).map(Message::last).collect();
        dead.sort_by_key(|id| id.seq);
        dead.truncate(max);
        model.moving = dead.iter().map(|id| id.place).collect();
        let items: Vec<_> =
            self.shard.queue(id).unwrap().movable().take(max).map(|(id, _)| id).collect();
        assert_eq!(items, dead);
        if !items.is_empty() {
            let ends = vec![(Band::DEFAULT, Offset(5))];
            self.apply(Event::Moving { queue: id, to: QueueId(99), ends, items });
        }
    }

    /// So many of them have arrived; they may have been purged meanwhile.
    fn moved(&mut self, queue: usize, arrived: usize) {
        let id = id_of(queue);
        let Some(moving) = self.shard.queue(id).unwrap().transfer() else { return };
        let items: Vec<_> = moving.items.iter().take(arrived).copied().collect();
        let model = &mut self.models[queue];
        for id in &items {
            let message = model.at(id.place);
            match message.is {
                Is::Dead(reason) => message.is = Is::DeadPurged(reason),
                Is::Leaving => message.is = Is::Purged,
                _ => {}
            }
        }
        for place in std::mem::take(&mut model.moving) {
            if model.at(place).is == Is::Leaving {
                model.at(place).come_back();
            }
        }
        self.apply(Event::Moved { queue: id, items });
    }

    /// Some are cancelled, or on their way to another queue, wherever they stand.
    fn withdraw(&mut self, queue: usize, which: &[Index], moves: bool) {
        let (id, next_seq) = (id_of(queue), self.next_seq(queue));
        let model = &mut self.models[queue];
        if moves && !model.moving.is_empty() {
            return;
        }
        let some = which.iter().filter(|_| !model.messages.is_empty());
        let chosen: BTreeSet<_> = some.map(|at| at.index(model.messages.len())).collect();
        let mut items = Vec::new();
        for at in chosen {
            let message = &mut model.messages[at];
            let (last, bytes) = (message.last(), message.bytes);
            let state = self.shard.queue(id).unwrap();
            let tracked = !matches!(message.is, Is::Fresh);
            assert!(!tracked || state.find(last.seq).is_none_or(|found| found == message.place));
            let found = state.withdrawable(last.seq, message.place, bytes);
            let want = match message.is {
                _ if model.moving.contains(&message.place) && message.is != Is::Purged => {
                    match message.is {
                        Is::Dead(_) | Is::Leaving => Err(Stays::InTransfer),
                        _ => Err(Stays::Gone),
                    }
                }
                Is::Leased { .. } | Is::Exhausted => Err(Stays::InFlight),
                Is::Passed | Is::Acked | Is::Purged | Is::DeadPurged(_) => Err(Stays::Gone),
                _ => Ok(DeliveredItem { id: last, bytes }),
            };
            assert_eq!(found, want, "{message:?}");
            // The record of one that was never delivered is read for this.
            let Some(item) = found.ok().filter(|_| message.readable) else { continue };
            items.push(item);
            match (message.is, moves) {
                (Is::Dead(reason), false) => message.is = Is::DeadPurged(reason),
                (_, false) => message.is = Is::Purged,
                (Is::Dead(_), true) => {}
                (_, true) => message.leave(),
            }
            if moves {
                model.moving.push(message.place);
            }
        }
        let to = moves.then(|| (QueueId(99), vec![(Band::DEFAULT, Offset(5))]));
        if !items.is_empty() {
            self.apply(Event::Withdrawn { queue: id, next_seq, to, items });
        }
    }

    /// The queue may have so many dead messages for a moment.
    fn trim(&mut self, queue: usize, max: u64) {
        let (id, at_ms) = (id_of(queue), self.at().wall_ms);
        let settings = settings(&self.models[queue]);
        self.shard.add(id, &QueueSettings { max_dead: max, ..settings.clone() });
        let (events, count) = self.shard.queue(id).unwrap().plan_trim(id, at_ms);
        events.into_iter().for_each(|event| self.apply(event));
        self.shard.add(id, &settings);
        let dead = self.models[queue].messages.iter_mut();
        let mut dead: Vec<_> = dead.filter(|message| matches!(message.is, Is::Dead(_))).collect();
        dead.sort_by_key(|message| (message.died_ms, message.place));
        let over =
            if max == 0 { 0 } else { dead.len().saturating_sub(usize::try_from(max).unwrap()) };
        assert_eq!(count, over as u64);
        for message in dead.into_iter().take(over) {
            if let Is::Dead(reason) = message.is {
                message.is = Is::DeadPurged(reason);
            }
        }
    }

    fn purge(&mut self, queue: usize, dead: bool) {
        let id = id_of(queue);
        for event in self.shard.queue(id).unwrap().plan_purge(id, dead) {
            self.apply(event);
        }
        let model = &mut self.models[queue];
        for band in model.bands() {
            model.durable[index(band)] = model.end(band);
            model.passed[index(band)] = 0;
        }
        for message in &mut model.messages {
            message.is = match message.is {
                Is::Fresh => Is::Passed,
                Is::Late { .. } | Is::Returned | Is::Delayed { .. } | Is::Untouched => Is::Purged,
                Is::Dead(reason) if dead => Is::DeadPurged(reason),
                other => other,
            };
        }
    }

    fn snapshot(&mut self) {
        self.shard.stores_balances = true;
        let parts = self.shard.snapshot();
        let count = u32::try_from(parts.len()).unwrap();
        self.pieces = VecDeque::from([Entry::SnapshotBegin { parts: count }]);
        self.pieces.extend(parts.into_iter().map(Entry::SnapshotPart));
        self.pieces.push_back(Entry::SnapshotEnd { parts: count });
        for model in &mut self.models {
            for band in model.bands() {
                model.begun[index(band)] = model.cursor(band);
            }
            for message in &mut model.messages {
                let late = matches!(message.is, Is::Late { .. });
                let (was, since) = (message.written, message.since);
                let deliveries = message.deliveries.len();
                message.begun = Some((was, since, late, deliveries));
            }
        }
        // The begin stands where the state is as it says.
        self.begin = self.log.len();
        self.write_piece();
    }

    fn write_piece(&mut self) {
        let Some(piece) = self.pieces.pop_front() else { return };
        self.write(&piece);
        if !matches!(piece, Entry::SnapshotEnd { .. }) {
            return;
        }
        self.log.drain(..self.begin);
        self.begin = 0;
        let boot = self.frame.boot;
        for model in &mut self.models {
            for band in model.bands() {
                let slot = &mut model.durable[index(band)];
                *slot = (*slot).max(model.begun[index(band)]);
            }
            for message in &mut model.messages {
                let Some((was, since, late, deliveries)) = message.begun.take() else { continue };
                // Unless something newer is written of it.
                if message.written == was && message.deliveries.len() == deliveries {
                    message.written = (boot, since, was.2);
                    if late && matches!(message.is, Is::Late { .. }) {
                        message.is = Is::Late { told: true };
                    }
                }
            }
        }
    }

    fn restart(&mut self, other_boot: bool, after: u64) {
        let wall_ms = self.frame.wall_ms + after;
        self.frame = if other_boot {
            Frame { boot: self.frame.boot + 1, now_ms: after, wall_ms }
        } else {
            Frame { now_ms: self.frame.now_ms + after, wall_ms, ..self.frame }
        };
        let catalogue = self.models.iter().enumerate();
        let catalogue = catalogue.map(|(queue, model)| (id_of(queue), settings(model)));
        let mut replay = Replay::new(catalogue.collect(), self.frame);
        for bytes in &self.log {
            replay.take(Entry::decode(bytes).unwrap()).unwrap();
        }
        self.shard = replay.finish();
        self.pieces.clear();
        for queue in 0..QUEUES {
            self.exhausted[queue].clear();
            let frame = self.frame;
            let model = &mut self.models[queue];
            for message in &mut model.messages {
                message.begun = None;
                // What was passed over in memory only is tried again.
                let durable = model.durable[index(message.place.band)];
                if message.is == Is::Passed && message.place.offset.0 >= durable {
                    message.is = Is::Fresh;
                }
                message.restart(frame);
                // What came due meanwhile is ready.
                if matches!(message.is, Is::Delayed { due } if due <= frame.wall_ms) {
                    message.is = Is::Returned;
                }
            }
            for band in self.models[queue].bands() {
                self.models[queue].passed[index(band)] = 0;
                let consumed = self.models[queue].bytes_before(band);
                self.confirm(queue, band);
                self.shard.queue_mut(id_of(queue)).unwrap().correct(band, consumed);
            }
        }
    }

    fn check(&self) {
        audit(&self.shard);
        for (queue, model) in self.models.iter().enumerate() {
            model.compare_dead(&self.shard, id_of(queue));
            let state = self.shard.queue(id_of(queue)).unwrap();
            model.compare(state, &self.receipts[queue], &self.frame);
        }
        let in_flight: u64 = self.models.iter().map(|model| model.counts().in_flight).sum();
        assert_eq!(self.shard.in_flight(), in_flight);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::default())]

    #[test]
    fn a_message_that_is_back_from_a_move_stays_removed(which: Index) {
        let mut world = World::new();
        for command in [
            Command::Publish { band: 4, sizes: vec![1, 1], unreadable: None },
            Command::Withdraw { which: vec![which], moves: true },
            Command::Moved { arrived: 0 },
            Command::Remove { max: 1, keep: false },
            Command::Restart { other_boot: false, after: 0 },
        ] {
            world.run(0, command);
            world.check();
        }
    }

    #[test]
    fn q1_q4_q5_q6_the_state_is_that_of_a_plain_list_of_messages(
        commands in vec((0..QUEUES, commands()), 1..60),
    ) {
        let mut world = World::new();
        for (queue, command) in commands {
            world.run(queue, command);
            world.check();
        }
    }
}
