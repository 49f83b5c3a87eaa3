//! Why the messages of a paced queue wait, and how many.

use crate::api::{Fault, NoMessages, QueueId, QueueThrottles, Seq};
use crate::event::{BucketId, Place};
use crate::owner::command::{ReplyTo, Select, Waiting};
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::{Shard, read_places, wanted};
use crate::schedule::Held;
use crate::throttle::{Refusal, bucket_id, key_of};
use std::cmp::Reverse;
use std::time::Duration;

/// How a queue stands.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// A bucket that all messages draw from has no room, or all need a lender that is away.
    pub(super) closed: Option<Refusal>,
    /// Why none of the messages that were looked at can go.
    why: Option<NoMessages>,
    /// When a bucket may have room.
    pub(super) room_at: Option<u64>,
    throttled: u64,
    is_partial: bool,
}

impl Deliveries {
    /// Finds out how a queue stands, and tells the grantor how many of its messages wait.
    pub(super) fn survey(&mut self, shard: &Shard<impl Sink>, queue: QueueId) -> Survey {
        let pacing = self.queues.get_mut(&queue).and_then(|of| of.pacing.as_deref_mut());
        let (Some(pacing), Some(state)) = (pacing, shard.state.queue(queue)) else {
            return Survey::default();
        };
        let (grantor, now, ready) =
            (&shard.shared.grantor, shard.time.boot_us(), state.counts().ready);
        let has_throttles = !pacing.rules.throttles.is_empty();
        let mut survey = Survey { is_partial: has_throttles && ready > 0, ..Survey::default() };
        let cut_off =
            || pacing.is_leased.then(|| grantor.ledger().cut_off(queue, &pacing.rules, now))?;
        if ready > 0
            && let Some(closed) =
                grantor.all_refused(queue, pacing.rules.common(), now).or_else(cut_off)
        {
            let (why, room_at) = (Some(NoMessages::Throttled), Some(closed.until));
            survey =
                Survey { closed: Some(closed), why, room_at, throttled: ready, is_partial: false };
        } else if let Some(scheduler) = &mut pacing.scheduler {
            let schedule = &mut scheduler.schedule;
            let is_stuck = !schedule.has_next(state, now) && scheduler.picks.is_empty();
            // The index may still hold messages that have left.
            survey.throttled = schedule.index.throttled().min(ready);
            survey.room_at = schedule.index.next_timer(now);
            survey.is_partial &= !(is_stuck && schedule.is_whole(state));
            let why = match survey.throttled {
                1.. => NoMessages::Throttled,
                0 if pacing.rules.per_key > 0 => NoMessages::KeyInFlightCap,
                0 => NoMessages::Ordered,
            };
            survey.why = (is_stuck && !schedule.index.is_empty()).then_some(why);
        }
        pacing.limited = pacing.limited.min(ready);
        for (id, _) in &pacing.rules.throttles {
            let mut held = pacing
                .scheduler
                .as_mut()
                .map(|of| of.schedule.index.report(*id))
                .unwrap_or_default();
            if survey.closed.is_some_and(|closed| closed.bucket.throttle == *id) {
                held = Held {
                    waiting: ready,
                    limited: ready - std::mem::replace(&mut pacing.limited, ready),
                };
            }
            grantor.ledger().report(queue, *id, held.waiting.min(ready), held.limited);
        }
        survey
    }

    /// Why a receiver that may have messages gets none, and when that may end.
    pub(crate) fn held_back(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<(NoMessages, Option<Duration>)> {
        let Survey { why, room_at, .. } = self.survey(shard, queue);
        Some((
            why?,
            room_at.map(|at| Duration::from_micros(at.saturating_sub(shard.time.boot_us()))),
        ))
    }

    /// The same without the time, and how many messages wait for throttles. Starts no scheduler that only receivers need.
    pub(crate) fn held_back_at_a_glance(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> (Option<NoMessages>, u64) {
        let Some(state) = shard.state.queue(queue).filter(|of| of.counts().ready > 0) else {
            return (None, 0);
        };
        if state.has_throttles() && self.waiting_receivers(queue) == 0 {
            self.pace(shard, queue);
        }
        let Survey { why, throttled, .. } = self.survey(shard, queue);
        (why, throttled)
    }

    pub(crate) fn throttles_view(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> QueueThrottles {
        self.pace(shard, queue);
        let Survey { throttled, is_partial, .. } = self.survey(shard, queue);
        let mut view = QueueThrottles { throttled, is_partial, ..QueueThrottles::default() };
        if let Some((scheduler, state)) = self.scheduler(shard, queue) {
            view.unclassified = scheduler.schedule.index.unclassified().min(state.counts().ready);
            view.index_bytes = scheduler.schedule.index.bytes();
        }
        let Some(state) = shard.state.queue(queue) else { return view };
        if state.held_ms(|| shard.time.stamp()) > 0 {
            (view.throttled, view.is_partial) = (state.counts().ready, false);
        }
        if state.has_throttles() {
            view.throttles = shard.shared.grantor.ledger().of_queue(queue);
        }
        view
    }

    /// The buckets that are asked for, each with the number of its throttle. The index has only hashes, so a message stands for
    /// each key that is not known.
    fn select(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        select: &Select,
    ) -> Vec<(usize, Waiting, Option<Place>)> {
        let (survey, secret, mut found) = (self.survey(shard, queue), shard.layout.key, Vec::new());
        let Some(pacing) = self.pacing(queue) else { return found };
        for (nth, (id, throttle)) in pacing.rules.throttles.iter().enumerate() {
            let mut add = |hash, key: &[String], messages, place| {
                let is_named = !matches!(select, Select::All(_));
                let throttle = if is_named { throttle.name.clone() } else { String::new() };
                found.push((nth, Waiting { throttle, hash, key: key.to_vec(), messages }, place));
            };
            match (select, pacing.scheduler.as_mut().map(|of| &mut of.schedule.index)) {
                (Select::All(name) | Select::Hashes(name, _) | Select::Key(name, _), _)
                    if *name != throttle.name => {}
                _ if survey.closed.is_some_and(|of| of.bucket.throttle == *id)
                    && (throttle.key.is_empty() || matches!(select, Select::Oldest)) =>
                {
                    add(*id, &[], survey.throttled, None)
                }
                (_, None) => {}
                (Select::Key(name, key), Some(index)) => {
                    let values: Vec<_> = key.iter().map(String::as_str).collect();
                    let bucket = bucket_id(&secret, name, &values);
                    add(bucket.hash, key, index.waiting_at(bucket), None);
                }
                (Select::All(_), Some(index)) => {
                    let all = index.waiting_for(*id).into_iter();
                    all.for_each(|(hash, messages)| add(hash, &[], messages, None));
                }
                (Select::Hashes(_, hashes), Some(index)) => {
                    for &hash in hashes {
                        if let Some(first) = index.first_at(hash) {
                            add(
                                hash,
                                &[],
                                index.waiting_at(BucketId { throttle: *id, hash }),
                                Some(first),
                            );
                        }
                    }
                }
                (Select::Oldest, Some(index)) => {
                    let all = index.waiting_for(*id);
                    let firsts =
                        all.iter().filter_map(|(hash, _)| Some((*hash, index.first_at(*hash)?)));
                    if let Some((hash, first)) =
                        firsts.min_by_key(|(_, of)| (Reverse(of.band), of.offset))
                    {
                        add(hash, &[], index.waiting_in_all(*id), Some(first));
                    }
                }
            }
        }
        found
    }

    pub(crate) fn show_waiting(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        select: &Select,
        answer: ReplyTo<Vec<Waiting>>,
    ) {
        self.pace(shard, queue);
        let found = self.select(shard, queue, select);
        let rules = self.pacing(queue).filter(|_| !found.is_empty()).map(|of| of.rules.clone());
        let (Some(rules), Some(state), Some(sources)) =
            (rules, shard.state.queue(queue), shard.sources(queue))
        else {
            return drop(answer.send(Ok(Vec::new())));
        };
        let found: Vec<_> = found
            .into_iter()
            .map(|(nth, of, first)| (nth, of, first.map(|place| wanted(state, Seq(0), place))))
            .collect();
        let work = shard.block(move || {
            let named = found.into_iter().filter_map(|(nth, mut waiting, first)| {
                if let Some(first) = first {
                    let loaded = read_places(&sources, vec![first]).found.pop()?;
                    let key = key_of(&loaded.message.content, &rules.throttles[nth].1.key);
                    waiting.key = key.into_iter().flatten().map(str::to_owned).collect();
                }
                Some(waiting)
            });
            named.collect()
        });
        shard.spawn(async move {
            let _ = answer.send(
                work.await.ok_or_else(|| Fault::Unavailable("the messages cannot be read".into())),
            );
        });
    }
}
