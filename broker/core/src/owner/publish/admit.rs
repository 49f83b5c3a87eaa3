//! Publishes: replay, admission, limits, claim, append, confirm, in this order, for a chunk of a publish at a time.

use super::capacity::{Capacity, Stop};
use super::job::{Chunk, Job, Part, Pick};
use super::large::first_unwritten;
use super::overflow::go_on_when_durable;
use super::shares::Sender;
use super::stored::Append;
use super::unique::{drop_claimed_tenants, move_tenant_to_header};
use super::upcoming::{Upcoming, look_ahead};
use super::{Done, Publishes, Sink, follow_ups, groups, topic};
use crate::api::group::{has_role, is_named_job};
use crate::api::{Band, Exemptions, Fault, Full, NewMessage, PublishAnswer, QueueId, Seq};
use crate::feed::Kind;
use crate::logs::Log;
use crate::message::{self, MessageHead, Reference};
use crate::owner::command::{Held, ReplyTo};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{
    Amount, Lane, LaneState, Mode, NEVER_LARGE, Runtime, Shard, append_fault,
};
use crate::throttle::check_order;
use crate::tree::CollectTree;
use plimsoll::error::AppendError;
use plimsoll::permit::{Decision, Permit, PermitError};
use plimsoll::{Offset, WriteClass};
use smallvec::SmallVec;
use std::time::Duration;

/// Room for the headers of a record with an idempotency key, so that they are encoded without growing.
const USUAL_HEADERS: usize = 80;
/// Between two tries of a burst that receivers take as fast as it is stored.
const BURST_PAUSE: Duration = Duration::from_millis(1);
/// The hint of a queue that is full: fixed, not computed from how fast it drains.
const FULL_HINT: Duration = Duration::from_secs(5);

/// What admission says of the messages that are next.
enum Admitted {
    /// They may be appended to these logs.
    Lanes(Vec<(Band, Log, Permit)>),
    /// The log of the job's band must be waited for.
    NoLog,
    Delay(Duration),
    Refuse(Fault),
}

impl Publishes {
    /// Takes a new publish.
    pub(crate) fn accept(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        (mut messages, mut hashes, exemptions): (Vec<NewMessage>, Vec<u64>, Exemptions),
        held: Held,
        answer: ReplyTo<Vec<PublishAnswer>>,
    ) {
        let may_have_format_3 = shard.shared.registry.may_have_format_3();
        messages.iter_mut().for_each(|message| message.store_envelope(may_have_format_3));
        let runtime = shard.queues.get(&queue);
        if let Some(Runtime { meta, .. }) =
            runtime.filter(|runtime| !runtime.meta.settings.is_queue())
        {
            // They cover a fairness key, which may be dropped.
            if messages.iter().any(|message| message.fairness_key.is_some()) {
                hashes.clear();
            }
            let prepare = |message| topic::prepare(&shard.shared, &meta.settings, message);
            if let Err(fault) = messages.iter_mut().try_for_each(prepare) {
                return drop(answer.send(Err(fault)));
            }
        }
        if runtime.is_some_and(|of| !of.meta.settings.unique_key.is_empty())
            && drop_claimed_tenants(&mut messages)
        {
            hashes.clear();
        }
        let mut refused = Vec::new();
        if let Some(runtime) = runtime
            && messages.iter().any(has_role)
            && let Some(state) = shard.state.queue(queue)
        {
            hashes.clear();
            refused = groups::prepare(runtime, state, &mut messages);
        }
        // All messages of an ordering key or a topic must go to one log, whoever publishes them.
        if runtime.is_some_and(|runtime| {
            !runtime.meta.settings.tenant_fairness || runtime.is_ordered() || runtime.is_topic()
        }) {
            let is_unique = runtime.is_some_and(|of| !of.meta.settings.unique_key.is_empty());
            if is_unique && messages.iter().any(|of| of.tenant.is_some()) {
                // They must cover the new header, as those do that a start computes.
                hashes.clear();
                if let Err(fault) = messages.iter_mut().try_for_each(move_tenant_to_header) {
                    return drop(answer.send(Err(fault)));
                }
            }
            for message in &mut messages {
                message.attributes.keep_tenant(message.tenant.take().as_deref());
            }
        }
        if let Some(header) = runtime.and_then(|of| of.meta.settings.delay_header.as_deref()) {
            let wall_ms = shard.time.wall_ms();
            let is_new = |of: &&mut NewMessage| {
                of.delay_ms == 0 && of.dead_letter.is_none() && of.moved_from.is_none()
            };
            for one in messages.iter_mut().filter(is_new) {
                match message::delay_until(one, header, wall_ms) {
                    Ok(delay_ms) => one.delay_ms = delay_ms,
                    Err(fault) => return drop(answer.send(Err(fault))),
                }
            }
        }
        if let Some(ordered) = runtime.filter(|of| of.is_ordered()) {
            // Many clients of AMQP give each message a priority, and a quorum queue takes it unasked.
            for one in &mut messages {
                if one.priority != Band::DEFAULT
                    && one.headers.has_envelope()
                    && check_order(&ordered.meta.settings, one).is_err()
                {
                    one.priority = Band::DEFAULT;
                }
            }
        }
        let check =
            |of: &Runtime| messages.iter().try_for_each(|one| check_order(&of.meta.settings, one));
        let class = if exemptions.level_hard { WriteClass::Replicate } else { WriteClass::Publish };
        match runtime.map_or(Ok(()), check) {
            Ok(()) => {
                let digests = shard.dedup.digests();
                let hash = |message: &NewMessage| Some(digests.key(queue, message.key.as_ref()?));
                let mut job = Job {
                    hashes,
                    key_hashes: messages.iter().map(hash).collect(),
                    class,
                    may_exceed: exemptions.queue_length,
                    is_follow_up: exemptions.follow_up && !exemptions.level_hard,
                    passes_depth: exemptions.queue_depth,
                    ..Job::new(queue, messages, held, answer)
                };
                for (at, fault) in refused {
                    job.answers[at] = Some(Err(fault));
                }
                self.publish(shard, deliveries, job);
            }
            Err(fault) => drop(answer.send(Err(fault))),
        }
    }

    /// Goes on with a publish, behind those that wait for a log of its queue.
    pub(super) fn publish(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        mut job: Job,
    ) {
        if shard.mode != Mode::Running {
            // Until the shard is loaded again.
            return self.woken.push(job);
        }
        let owes = std::mem::take(&mut job.owes);
        let Some(publishing) = self.queues.get_mut(&job.queue) else {
            let fault = shard.no_queue(job.queue);
            return job.refuse(&fault);
        };
        if owes {
            let queue = job.queue;
            publishing.owed.push(job);
            return self.await_room(shard, deliveries, queue);
        }
        if let Some(fault) = job.stop.take() {
            return job.refuse(&fault);
        }
        if job.is_answered() {
            return job.finish();
        }
        // In order of arrival while a log is waited for.
        if let Some(job) = publishing.line_up(job) {
            self.advance(shard, deliveries, job);
        }
    }

    /// Lets publishes go on that waited for their queue's log.
    pub(crate) fn advance_waiting(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) {
        let mut before = usize::MAX;
        while shard.mode == Mode::Running {
            let Some(publishing) = self.queues.get_mut(&queue) else { return };
            // The first one waits again.
            if std::mem::replace(&mut before, publishing.waiting.len()) <= before {
                return;
            }
            let Some(band) = publishing.waiting.front().map(|job| job.band) else { return };
            let lane = shard.lane(queue, band);
            let stands =
                lane.is_some_and(|lane| lane.busy || matches!(lane.log, LaneState::Opening));
            if stands || deliveries.is_sweeping(queue) {
                return;
            }
            let Some(job) = publishing.waiting.pop_front() else { return };
            self.advance(shard, deliveries, job);
        }
    }

    /// Does with a publish what can be done now.
    fn advance(&mut self, shard: &mut Shard<impl Sink>, deliveries: &mut Deliveries, mut job: Job) {
        // Each turn answers messages, or leaves.
        loop {
            let queue = job.queue;
            let is_topic = match shard.queues.get(&queue) {
                None => return job.refuse(&shard.no_queue(queue)),
                Some(runtime) if runtime.is_closing() => {
                    return job.refuse(&Fault::Unavailable("the queue is being deleted".into()));
                }
                Some(runtime) => runtime.is_topic(),
            };
            match self.knows_unique(shard, queue) {
                Ok(true) => {}
                Ok(false) => return self.wait_first(job),
                Err(fault) => return job.refuse(&fault),
            }
            let mut picks = match look_ahead(shard, &mut job, self.unique(queue)) {
                Upcoming::New(picks) => picks,
                Upcoming::End => return job.finish(),
                Upcoming::Waits(key) => {
                    self.key_waiters.wait(queue, key, job);
                    return;
                }
                // After a crash it would live, and be there twice.
                Upcoming::Dying => {
                    job.events = shard.journal.pushed();
                    return go_on_when_durable(shard, job);
                }
            };
            if let Some(stop) = self.stop_by_prefix(shard, &job, &mut picks) {
                shard.stats.queue_full += 1;
                return job.refuse(&full_fault(shard, queue, stop));
            }
            if let Err(fault) = super::memory::admit(shard, &job, &mut picks) {
                return job.refuse(&fault);
            }
            if let Err(fault) = super::dead::admit(shard, &job) {
                return job.refuse(&fault);
            }
            if is_topic && let Err(fault) = topic::admit(shard, &job) {
                return job.refuse(&fault);
            }
            let uses_job_room =
                job.is_follow_up && follow_ups::choose_class(shard, &mut job, &mut picks);
            let lanes = match admitted(shard, &mut job, &mut picks) {
                Admitted::Lanes(lanes) => lanes,
                Admitted::NoLog => return self.wait_for_log(shard, job),
                Admitted::Delay(wait) => return delay(shard, job, wait),
                Admitted::Refuse(fault) => return job.refuse(&fault),
            };
            let first = picks.first().map_or(0, |(index, _)| *index);
            let stop = self.let_in(shard, deliveries, &job, &mut picks);
            if picks.is_empty() {
                // No other message is to blame, nor to suffer.
                if let Some(stop @ Stop::TooLarge { .. }) = stop {
                    job.answers[first] = Some(Err(full_fault(shard, queue, stop)));
                    continue;
                }
                if matches!(stop, Some(Stop::Full { limit: "max_ready" | "max_ready_bytes", .. }))
                    && deliveries.keep_up(shard, queue)
                {
                    return delay(shard, job, BURST_PAUSE);
                }
                // What has expired makes room first, and what is being acknowledged. A sender may turn out to have a share.
                let has_sender = Sender::of(&job.messages[first]).is_some();
                if deliveries.sweep_expired(shard, queue)
                    || (has_sender && self.is_reading_tenants(queue))
                {
                    return self.wait_first(job);
                }
                if shard.is_freeing(queue) {
                    return go_on_when_durable(shard, job);
                }
                return job.refuse(&self.refuse_full(shard, queue, stop));
            }
            let sizes = picks.iter().map(|(index, _)| job.messages[*index].size());
            let more = Amount { messages: picks.len() as u64, bytes: sizes.sum() };
            if let Some(fault) = self.cannot_make_room(shard, deliveries, queue, more) {
                return job.refuse(&fault);
            }
            if more.bytes > NEVER_LARGE as u64
                && let Some(pick) = first_unwritten(shard, &mut job, &picks)
            {
                return self.write_parts(shard, job, pick);
            }
            if lanes.iter().any(|(band, ..)| shard.unmoved.holds_up((queue, *band))) {
                return self.wait_first(job);
            }
            if uses_job_room {
                self.count_follow_ups(shard, &job, &picks);
            }
            match self.stage(shard, deliveries, job, lanes, &picks) {
                Some(back) => job = back,
                None => return,
            }
        }
    }

    /// Lets a publish wait before all others of its queue.
    pub(super) fn wait_first(&mut self, job: Job) {
        if let Some(publishing) = self.queues.get_mut(&job.queue) {
            publishing.waiting.push_front(job);
        }
    }

    fn wait_for_log(&mut self, shard: &mut Shard<impl Sink>, job: Job) {
        let (queue, band) = (job.queue, job.band);
        self.wait_first(job);
        shard.create_log(queue, band);
    }

    /// Leaves what the queue's own limits let in, and says what stops the next one.
    fn let_in(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &Deliveries,
        job: &Job,
        picks: &mut Vec<(usize, u64)>,
    ) -> Option<Stop> {
        let within_share = self.within_share(shard, job, picks).unwrap_or(0);
        let Some(capacity) = self.capacity(shard, job.queue).map(|capacity| Capacity {
            within_share,
            wanted: if capacity.settings.limits_ready() {
                deliveries.wanted(shard, job.queue)
            } else {
                0
            },
            may_exceed: job.may_exceed,
            passes_depth: job.passes_depth,
            ..capacity
        }) else {
            picks.clear();
            return None;
        };
        let messages = picks.iter().map(|(index, _)| &job.messages[*index]);
        let (mut fit, mut stop) =
            capacity.fit(messages.clone().map(|one| (one.band().turn(), one.size(), None)));
        if stop.is_some()
            && let Some(unique) = self.unique(job.queue)
        {
            (fit, stop) = capacity.fit(messages.map(|one| {
                (one.band().turn(), one.size(), unique.replaced(shard, job.queue, one))
            }));
        }
        if groups::are_on(shard, job.queue) {
            (fit, stop) = groups::fit(shard, (job, picks), &capacity, (fit, stop));
        }
        // The next turn meets the limit at once, and refuses the rest.
        picks.truncate(fit);
        stop
    }

    fn refuse_full(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        stop: Option<Stop>,
    ) -> Fault {
        let Some(stop) = stop else { return shard.no_queue(queue) };
        let since = shard.time.wall_ms();
        if let (Stop::Full { limit, max, .. }, Some(runtime), Some(publishing)) =
            (stop, shard.queues.get(&queue), self.queues.get_mut(&queue))
        {
            shard.stats.queue_full += 1;
            if publishing.full.replace(limit) != Some(limit) {
                shard.shared.registry.report_full(queue, Some((since, limit, max)));
                let fields = |_| serde_json::json!({ "limit": limit, "max": max });
                shard.shared.feed.send(
                    Kind::QueueFull,
                    since,
                    Some(runtime.meta.name.as_str()),
                    fields,
                );
            }
        }
        full_fault(shard, queue, stop)
    }

    /// Reports that a queue has shrunk, and has room again if it was full.
    pub(crate) fn report_eased(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        let Some(publishing) = self.queues.get(&queue) else { return };
        let full = publishing.full;
        if publishing.growth.is_some() {
            self.follow_growth(shard, queue);
        }
        if full.is_some_and(|limit| {
            self.capacity(shard, queue).is_some_and(|capacity| capacity.is_eased(limit))
        }) {
            shard.shared.registry.report_full(queue, None);
            self.queues.entry(queue).and_modify(|publishing| publishing.full = None);
        }
    }

    /// Claims, and appends: once for each log, in the order of the job. Gives the job back if it must be looked at again.
    fn stage(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        mut job: Job,
        lanes: Vec<(Band, Log, Permit)>,
        picks: &[(usize, u64)],
    ) -> Option<Job> {
        let queue = job.queue;
        let mut next = shard.next_seq(queue);
        let longest = shard.queues.get(&queue).map_or(0, |of| of.meta.settings.message_ttl_ms);
        let at = shard.time.stamp();
        let mut parts: Vec<Part> = Vec::with_capacity(lanes.len());
        for (band, ..) in &lanes {
            let total = shard.lane(queue, *band).map_or(0, |lane| lane.total);
            let picks = Vec::with_capacity(picks.len() / lanes.len());
            parts.push(Part { band: *band, picks, total, first: Offset(0) });
        }
        for &(index, content_hash) in picks {
            let message = &mut job.messages[index];
            let band = message.band();
            let Some(part) = parts.iter_mut().find(|part| part.band == band) else { continue };
            if longest > 0 {
                message.ttl_ms = Some(message.ttl_ms.map_or(longest, |own| own.min(longest)));
            }
            part.total += message.size();
            let head = MessageHead { seq: next, band, total: part.total };
            let mut headers = Vec::with_capacity(USUAL_HEADERS);
            let reference = if let Some(of) = job.written.iter().find(|of| of.index == index) {
                message::encode_large_headers(&head, message, &mut headers);
                Some(of.parts.encode(&message.payload).into())
            } else {
                message::encode_headers(&head, message, &mut headers);
                None
            };
            // The log reads the clock again, and a job's groups are named after its time.
            if message.ttl_ms.is_some() || message.delay_ms > 0 || is_named_job(message) {
                message::put_stamp(&at, &mut headers);
            }
            message::put_moved_from(message, &mut headers);
            message::put_attributes(&message.attributes, &mut headers);
            message::put_tenant(message.tenant.as_deref(), &mut headers);
            part.picks.push(Pick { index, seq: next, headers, reference, content_hash });
            next = Seq(next.0 + 1);
        }
        let mut chunk =
            Chunk { job, parts: Vec::with_capacity(parts.len()), at, is_offered: false };
        let mut appends = Vec::with_capacity(parts.len());
        let parts = parts.into_iter().zip(lanes).filter(|(part, _)| !part.picks.is_empty());
        for (part, (band, log, permit)) in parts {
            if deliveries.is_awaited(shard, queue) && deliveries.leases_staged(shard, queue) {
                log.expect_dependent_commit();
            }
            match log.try_append(&permit, &part.records(&chunk.job.messages)) {
                Ok(ticket) => appends.push(Append::Staged(ticket)),
                Err(AppendError::Busy) => appends.push(Append::Waits(log, permit)),
                // What has no append yet is looked at again when the others are over.
                Err(_) if !appends.is_empty() => break,
                // It waited too long for its turn: what was admitted then is not good for now.
                Err(AppendError::Permit(PermitError::Expired | PermitError::TooSmall { .. })) => {
                    return Some(chunk.job);
                }
                Err(AppendError::Permit(PermitError::TooEarly { wait })) => {
                    chunk.job.permits.insert(band, permit);
                    delay(shard, chunk.job, wait);
                    return None;
                }
                Err(error) => {
                    let fault = append_fault(error);
                    if let Fault::Unavailable(why) = &fault {
                        shard.log_failed(queue, band, why.to_string());
                    }
                    chunk.job.refuse(&fault);
                    return None;
                }
            }
            chunk.parts.push(part);
        }
        self.claimed(shard, &chunk, next);
        chunk.is_offered = self.offer(shard, deliveries, &chunk, &appends);
        self.append(shard, chunk, appends);
        None
    }

    /// Claims what is on its way, so that nobody else stores the same or takes its place.
    fn claimed(&mut self, shard: &mut Shard<impl Sink>, chunk: &Chunk, next: Seq) {
        let queue = chunk.queue();
        shard.next_seq.insert(queue, next);
        self.claim_unique(shard, chunk);
        for pick in chunk.parts.iter().flat_map(|part| &part.picks) {
            if let Some(key) = chunk.job.key(pick.index, shard.dedup.digests()) {
                shard.dedup.claim(queue, key);
            }
        }
        let (Some(runtime), Some(publishing)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        publishing.stage(chunk);
        for part in &chunk.parts {
            if let Some(lane) = runtime.lanes.get_mut(&part.band) {
                lane.flying += 1;
                lane.total = part.total;
            }
        }
    }
}

/// The logs of the messages that are next, each with the right to append to it once. Where only some can be written, those are
/// picked that stand before the first that cannot.
fn admitted(
    shard: &mut Shard<impl Sink>,
    job: &mut Job,
    picks: &mut Vec<(usize, u64)>,
) -> Admitted {
    // A full follower would pay for them from its reserve.
    if job.class != WriteClass::Publish && shard.journal.log().has_full_follower() {
        job.class = WriteClass::Publish;
    }
    let mut lanes = SmallVec::<[(Band, Log, u64); 1]>::new();
    for at in 0..picks.len() {
        let message = &job.messages[picks[at].0];
        let (band, mut bytes) = (message.band(), message.size() + encoding_max(message));
        // Parts are admitted as they are written.
        if message.payload.len() > NEVER_LARGE && shard.shared.needs_parts(message) {
            bytes -= (message.payload.len() - Reference::ENCODED_MAX) as u64;
        }
        if let Some((.., sum)) = lanes.iter_mut().find(|(of, ..)| *of == band) {
            *sum += bytes;
            continue;
        }
        match log_for(shard, job.queue, band, job.class) {
            Some(Ok(log)) => lanes.push((band, log, bytes)),
            Some(Err(fault)) if at == 0 => return Admitted::Refuse(fault),
            Some(Err(_)) => {
                picks.truncate(at);
                break;
            }
            None => {
                job.band = band;
                return Admitted::NoLog;
            }
        }
    }
    let mut permits = std::mem::take(&mut job.permits);
    let (mut admitted, mut longest) = (Vec::with_capacity(lanes.len()), Duration::ZERO);
    for (band, log, bytes) in lanes {
        let permit = permits.remove(&band).filter(|permit| permit.bytes() >= bytes);
        let decision = permit.map_or_else(|| log.admit(job.class, bytes), Decision::Admit);
        let permit = match decision {
            Decision::Admit(permit) => permit,
            Decision::Delay { wait, permit } => {
                longest = longest.max(wait);
                permit
            }
            Decision::Refuse(limited) if admitted.is_empty() => {
                return Admitted::Refuse(refusal(limited));
            }
            Decision::Refuse(_) => {
                let is_of = |(index, _): &(usize, u64)| job.messages[*index].band() == band;
                picks.truncate(picks.iter().position(is_of).unwrap_or(picks.len()));
                break;
            }
        };
        admitted.push((band, log, permit));
    }
    if longest.is_zero() {
        return Admitted::Lanes(admitted);
    }
    job.permits = admitted.into_iter().map(|(band, _, permit)| (band, permit)).collect_tree();
    Admitted::Delay(longest)
}

/// To its client, a message that replaces another is a publish too.
fn refusal(mut limited: plimsoll::Limited) -> Fault {
    limited.class = WriteClass::Publish;
    limited.into()
}

/// The log of the band, if it is there and takes appends now. `None` if it must be waited for.
fn log_for(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    band: Band,
    class: WriteClass,
) -> Option<Result<Log, Fault>> {
    let Some(runtime) = shard.queues.get_mut(&queue) else {
        return Some(Err(shard.no_queue(queue)));
    };
    // A log that this replica cannot read may have the key, and the highest number.
    if let Some(fault) = shard.store.lead().and_then(|_| runtime.unknown()) {
        return Some(Err(fault));
    }
    match runtime.lanes.get(&band) {
        Some(lane) if lane.busy => None,
        Some(Lane { log: LaneState::Open(log), .. }) => match log.own.stopped() {
            Some(why) => {
                // What has failed can be opened again; damage cannot.
                shard.reopen(queue, band, &why);
                Some(Err(Fault::Unavailable(why.to_string().into())))
            }
            None => Some(Ok(log.own.clone())),
        },
        Some(Lane { log: LaneState::Opening | LaneState::Shared(_), .. }) => None,
        None if runtime.is_refused() => {
            let why = runtime.unreadable.as_ref().map_or("", |(why, _)| why.as_str());
            Some(Err(runtime.refusal(why)))
        }
        None => {
            // A directory needs space too, where none is left for publishes.
            if let Decision::Refuse(limited) = shard.journal.log().admit(class, 1) {
                return Some(Err(refusal(limited)));
            }
            None
        }
    }
}

pub(crate) fn full_fault(shard: &Shard<impl Sink>, queue: QueueId, stop: Stop) -> Fault {
    let Some(runtime) = shard.queues.get(&queue) else { return shard.no_queue(queue) };
    let queue = runtime.meta.name.clone();
    match stop {
        Stop::TooLarge { len, max } if max == runtime.meta.settings.max_bytes => {
            Fault::LargerThanQueue { queue, len, max }
        }
        Stop::TooLarge { len, max } => Fault::LargerThanReady { queue, len, max },
        Stop::Full { limit, there, max } => {
            let retry_after = FULL_HINT;
            Fault::Full(Box::new(Full { queue, limit, depth: there, max, retry_after }))
        }
    }
}

pub(super) fn delay(shard: &mut Shard<impl Sink>, job: Job, wait: Duration) {
    shard.spawn(async move {
        tokio::time::sleep(wait).await;
        Done::Delayed(Box::new(job))
    });
}

/// The most bytes that a message takes beside those of its size.
pub(super) fn encoding_max(message: &NewMessage) -> u64 {
    let letter = if message.dead_letter.is_some() { 600 } else { 0 };
    let tenant = message.owner().map_or(0, |name| name.len() + 18);
    160 + (8 * message.headers.most_pairs() + tenant) as u64 + letter
}
