//! Publishes of followers and members, which *join* their groups once they are stored. `state::groups` decides.
//!
//! If a crash comes before they have joined, the read of the queue's unique keys finds them.

use super::capacity::{Capacity, MARGIN};
use super::job::{Chunk, Job, Part};
use super::prefix_bytes::is_moving;
use super::{Publishes, Sink, Stop, full_fault};
use crate::api::group::{
    COUNTS, COUNTS_ROOM, DEADLINE_MS, Role, drop_claimed_return, has_role, is_role, rejoin,
    tenant_of,
};
use crate::api::{Fault, HEADERS_MAX, NewMessage, QueueId, Seq, Turn};
use crate::bounds;
use crate::event::{DeliveredItem, DeliveryId, Event, Place};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Loaded, Mode, Runtime, Shard, Wanted, wanted};
use crate::state::Queue;
use crate::state::groups::{Claims, Joiner, Room, Verdict};
use crate::throttle::key_of;
use std::collections::BTreeMap;
use std::time::Duration;

/// Publishes wait for a claim under this name, which no idempotency key has.
pub(super) const CLAIMED: &str = "";
const FORGET_EVERY: Duration = Duration::from_secs(60);

/// Checks the followers and members of a new publish. Gives those that are refused.
#[cold]
pub(super) fn prepare(
    runtime: &Runtime,
    state: &Queue,
    messages: &mut [NewMessage],
) -> Vec<(usize, Fault)> {
    let all = messages.iter_mut().enumerate().filter(|(_, message)| has_role(message));
    all.filter_map(|(at, message)| Some((at, prepare_one(runtime, state, message).err()?)))
        .collect()
}

fn prepare_one(runtime: &Runtime, state: &Queue, message: &mut NewMessage) -> Result<(), Fault> {
    if message.dead_letter.is_none() && is_moving(message) {
        let size_if_away = |id| state.size_if_away(id).filter(|_| runtime.meta.settings.groups);
        rejoin(message, runtime.meta.id, |member| state.misses_member(member), size_if_away);
        return Ok(());
    }
    drop_claimed_return(message);
    // Any other copy belongs to no group. AMQP makes its dead letters itself.
    let is_amqp = message.headers.has_envelope();
    if message.dead_letter.is_some() || message.moved_from.is_some() || is_amqp {
        message.headers.remove(is_role);
        return Ok(());
    } else if !runtime.has_groups {
        return Err(Fault::GroupsOff);
    }
    let (role, unique) = (Role::of(message, 0)?, &runtime.meta.settings.unique_key);
    if !unique.is_empty() && key_of(message, unique).is_some() {
        let why = "a message of a group cannot have a unique key: the broker could drop the message as a duplicate, and its group would keep waiting";
        return Err(Fault::Invalid(why.into()));
    }
    message.headers.remove(|name| name == COUNTS);
    if role.follower.is_some() && message.headers_size() + COUNTS_ROOM > HEADERS_MAX {
        let why = format!(
            "the headers of a group's last step must leave {COUNTS_ROOM} bytes free for the group's counts"
        );
        return Err(Fault::Invalid(why.into()));
    }
    if role.follower.is_some() && message.delay_ms == 0 {
        message.delay_ms = DEADLINE_MS;
    }
    // Its index alone says whether it is a repeat.
    message.key.take_if(|_| role.member.is_some());
    Ok(())
}

/// The followers and members that are gathered for one append.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    claims: Claims,
    /// By tenant.
    room: BTreeMap<u64, Room>,
    has_follower: bool,
}

impl Gathered {
    pub(super) fn verdict(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        message: &NewMessage,
    ) -> Verdict {
        let wall_ms = shard.time.wall_ms();
        let role = Role::of(message, wall_ms).unwrap_or_default();
        let Some(state) = shard.state.queue(queue).filter(|_| !role.is_none()) else {
            return Verdict::Store;
        };
        let tenant = tenant_of(message);
        match state.group_verdict(&role, tenant, wall_ms) {
            _ if self.claims.has(&role) => return Verdict::Claimed,
            Verdict::Store => {}
            // A redrive has brought it back, and only once.
            _ if message.moved_from.is_some() => {}
            Verdict::Repeat(_) if let Some(change) = state.plan_sharing(&role, wall_ms) => {
                shard.state.trim_groups(&shard.shared.registry.tenancy, wall_ms);
                shard.change_groups(queue, &change);
                return Verdict::Ending;
            }
            other => return other,
        }
        if let Some(new) = role.follower {
            if role.member.is_none()
                && shard.queues.get(&queue).is_some_and(|of| !of.meta.settings.groups)
            {
                return Verdict::Refuse(Fault::GroupsOff);
            }
            let tenancy = &shard.shared.registry.tenancy;
            let room = |nesting| shard.state.room_for_groups(tenancy, queue, tenant, nesting);
            let may_pass = || room(state.nesting(&role)).take(new.size).is_ok();
            match self.room.entry(tenant).or_insert_with(|| room(0)).take(new.size) {
                Ok(()) => self.has_follower = true,
                // The next append counts again.
                Err(_) if self.has_follower => return Verdict::Claimed,
                Err(_) if may_pass() => self.has_follower = true,
                Err((limit, (there, max))) => {
                    let stop = Stop::Full { limit, there: there as u64, max: max as u64 };
                    return Verdict::Refuse(full_fault(shard, queue, stop));
                }
            }
        }
        self.claims.add(&role);
        Verdict::Store
    }
}

pub(super) fn are_on(shard: &Shard<impl Sink>, queue: QueueId) -> bool {
    shard.queues.get(&queue).is_some_and(|of| of.has_groups)
}

fn role(message: &NewMessage) -> Role {
    Role::of(message, 0).unwrap_or_default()
}

/// Whether a message passes its queue's limits: see `Queue::is_admitted`.
fn is_admitted(shard: &Shard<impl Sink>, job: &Job, message: &NewMessage) -> bool {
    let role = role(message);
    job.passes_depth && !role.is_none()
        || shard.state.queue(job.queue).is_some_and(|state| state.is_admitted(&role))
}

/// Corrects how many picks fit into the queue. A new group needs room for a ready message, and then all its members pass.
#[cold]
pub(super) fn fit(
    shard: &Shard<impl Sink>,
    (job, picks): (&Job, &[(usize, u64)]),
    capacity: &Capacity<'_>,
    (fit, stop): (usize, Option<Stop>),
) -> (usize, Option<Stop>) {
    let messages = picks.iter().map(|(index, _)| &job.messages[*index]);
    let is_new_group = |message: &NewMessage| {
        role(message).follower.is_some_and(|group| group.size > 0)
            && !is_admitted(shard, job, message)
    };
    if let (0, full) = capacity.fits(Turn::Arrival, [0])
        && let Some(at) = messages.clone().take(fit).position(is_new_group)
    {
        return (at, full);
    } else if fit >= picks.len() || capacity.stuck {
        return (fit, stop);
    }
    let passes = |message: &&NewMessage| {
        message.size() <= capacity.largest() && is_admitted(shard, job, message)
    };
    (fit.max(messages.take_while(passes).count()), stop)
}

/// How many picks may exceed `broker.prefix_bytes`, which is exceeded by `excess` already. Jobs and followers can fill that limit, and
/// only members let them leave. So followers get less of the margin.
#[cold]
pub(super) fn pass_prefix(
    shard: &Shard<impl Sink>,
    (job, picks): (&Job, &[(usize, u64)]),
    mut excess: u64,
) -> usize {
    let Some(state) = shard.state.queue(job.queue).filter(|_| are_on(shard, job.queue)) else {
        return 0;
    };
    let passes = |message: &&NewMessage| {
        let (before, role) = (excess, role(message));
        excess += message.size();
        let fits = match role.follower {
            Some(_) => excess < MARGIN.bytes / 4 * (state.nesting(&role) as u64 + 1),
            None => before < MARGIN.bytes,
        };
        fits && is_admitted(shard, job, message)
    };
    picks.iter().map(|(index, _)| &job.messages[*index]).take_while(passes).count()
}

/// While a group is open, only an ordinary publish makes a queue drop its oldest: those would be the jobs and members themselves.
#[cold]
pub(super) fn drops_nothing(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    coming: Option<&Chunk>,
) -> bool {
    let has_passed = |chunk: &Chunk| {
        let mut all = chunk.parts.iter().flat_map(|part| part.placed(&chunk.job.messages));
        all.all(|(.., message)| is_admitted(shard, &chunk.job, message))
    };
    shard.state.queue(queue).is_some_and(|state| state.open_groups() > 0)
        && coming.is_none_or(has_passed)
}

pub(super) fn joiner(
    item: DeliveredItem,
    message: &NewMessage,
    published_ms: u64,
) -> Option<Joiner> {
    Role::of(message, published_ms)
        .ok()
        .filter(|of| !of.is_none())
        .map(|role| Joiner { item, role })
}

/// Begins or ends the claims of an append, and gives its followers and members.
pub(super) fn claim(
    shard: &mut Shard<impl Sink>,
    (job, part): (&Job, &Part),
    how: fn(&mut Claims, &Role),
) -> Vec<Joiner> {
    if !are_on(shard, job.queue) {
        return Vec::new();
    }
    let wall_ms = shard.time.wall_ms();
    let all = Vec::from_iter(part.placed(&job.messages).filter_map(|(place, seq, message)| {
        let bytes = u32::try_from(message.size()).unwrap_or(u32::MAX);
        joiner(DeliveredItem { id: DeliveryId { seq, place, attempt: 0 }, bytes }, message, wall_ms)
    }));
    if let Some(mut state) = shard.state.queue_mut(job.queue) {
        all.iter().for_each(|of| how(state.group_claims(), &of.role));
    }
    all
}

/// Writes where these are, unless that is known. Gives the members whose groups are not known.
pub(super) fn join(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    mut all: Vec<Joiner>,
) -> Vec<Joiner> {
    let Some(state) = shard.state.queue(queue) else { return Vec::new() };
    let changes = all.iter().flat_map(|one| [state.plan_replacing(one), state.plan_follower(one)]);
    for change in Vec::from_iter(changes.flatten()) {
        shard.change_groups(queue, &change);
    }
    for change in shard.state.queue(queue).map(|of| of.plan_members(&mut all)).unwrap_or_default() {
        shard.change_groups(queue, &change);
    }
    all
}

impl Publishes {
    /// An append is over. Says whether its publisher must wait for events: a member that ended before it had joined would never count.
    pub(super) fn end_group_claims(
        &mut self,
        shard: &mut Shard<impl Sink>,
        of: (&Job, &Part),
        is_stored: bool,
    ) -> bool {
        let (queue, all) = (of.0.queue, claim(shard, of, Claims::remove));
        if all.is_empty() {
            return false;
        }
        self.woken.extend(self.key_waiters.take(queue, CLAIMED.to_owned()));
        if all.iter().any(|of| of.role.follower.is_some()) {
            shard.state.trim_groups(&shard.shared.registry.tenancy, shard.time.wall_ms());
        }
        let joins = is_stored && shard.mode == Mode::Running;
        if joins {
            join(shard, queue, all);
        }
        joins
    }
}

/// Makes the members and followers ready that wait no longer, and says whether there were any.
pub(super) fn release(shard: &mut Shard<impl Sink>, queue: QueueId) -> bool {
    let Some(mut state) = shard.state.queue_mut(queue) else { return false };
    let (has_followers, mended) = state.release_followers();
    let (redrives, _) = state.plan_redrive(queue, Some(&mended), |_| true);
    let has_any = state.release_members() || has_followers || !redrives.is_empty();
    drop(state);
    for event in redrives {
        shard.event(event, None);
    }
    if has_any {
        shard.touch(queue);
    }
    has_any
}

/// What is done for a queue's groups between its reads.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// Members that were read before their followers.
    pub(super) early: Vec<Joiner>,
    forget_at: Duration,
}

impl Upkeep {
    /// All messages of the queue have been read. Gives the members that are cancelled next, since that takes their ids and sizes.
    pub(super) fn advance(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<Vec<Wanted>> {
        if !self.early.is_empty() {
            join(shard, queue, std::mem::take(&mut self.early));
        }
        release(shard, queue);
        let (now, mut state) = (shard.time.elapsed(), shard.state.queue_mut(queue)?);
        state.note_durable(shard.journal.pushed(), shard.journal.durable());
        if now >= self.forget_at {
            self.forget_at = now + FORGET_EVERY;
            state.forget_names(shard.time.wall_ms());
        }
        let places: Vec<Place> = state.members_to_cancel(bounds::cancelled_a_turn())?;
        Some(places.into_iter().map(|place| wanted(&state, Seq(0), place)).collect())
    }
}

/// Those members were read, or are lost.
pub(super) fn cancel(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    (found, lost): (&[Loaded], &[Wanted]),
) {
    let Some(mut state) = shard.state.queue_mut(queue) else { return };
    for one in lost {
        if one.stayed(&state) {
            state.give_up_member(one.place);
        }
    }
    let items = found.iter().map(Loaded::item);
    let items =
        Vec::from_iter(items.filter_map(|of| state.leaving(of.id.seq, of.id.place, of.bytes)));
    drop(state);
    if !items.is_empty() {
        deliveries.forget_read(shard, queue, &items);
        shard.note_excerpts(queue, found.iter().map(|of| &of.message));
        let event = Event::Withdrawn { queue, next_seq: shard.next_seq(queue), to: None, items };
        shard.because("its group was cancelled", |shard| shard.event(event, None));
        shard.touch(queue);
    }
}
