//! Messages that a redrive moves to another queue: dead letters on their way back, and dead messages. What is done here is one step
//! of `broker::transfer::back`, as in `transfer`.

use super::Sink;
use super::by_id::{Ranges, ranges, search};
use crate::api::{Fault, QueueId, Seq};
use crate::bounds;
use crate::event::{DeliveredItem, DeliveryId, Event, Place, Stamp};
use crate::name::QueueName;
use crate::owner::command::{Ends, Movable, Page, ReplyTo, Which};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{
    Completer, Loaded, ReadDone, Shard, Sources, Wanted, read_places, wanted,
};
use crate::state::{Departure, Queue};

/// The most bytes that are read for that.
const READ_BYTES: usize = 16 << 20;

/// A message to be looked at.
#[derive(Debug)]
struct Candidate {
    /// 0 if only its record says it.
    seq: Seq,
    place: Option<Place>,
    look: Look,
    /// Of its group, if it is a follower.
    counts: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Look {
    At(Wanted, Departure),
    /// It was never delivered: where it is only the logs say.
    For(Seq),
    /// It cannot move.
    Never,
}

impl Candidate {
    fn of(state: &Queue, seq: Option<Seq>, place: Place) -> Self {
        let at = wanted(state, seq.unwrap_or(Seq(0)), place);
        let departure = state.departure(seq, place);
        let look = departure.map_or(Look::Never, |departure| Look::At(at, departure));
        Self { seq: at.seq, place: Some(place), look, counts: state.final_counts(at.seq) }
    }
}

impl Which {
    /// The candidates, and whether there are more behind them.
    fn candidates(&self, state: &Queue) -> (Vec<Candidate>, bool) {
        let candidates: Vec<_> = match self {
            Self::Letters(after) => {
                let places =
                    state.perhaps_letters(*after, bounds::redrive_candidates()).into_iter();
                places.map(|(place, seq)| Candidate::of(state, seq, place)).collect()
            }
            Self::Dead(after) => {
                let dead = state.dead(*after).take(bounds::redrive_candidates());
                dead.map(|dead| Candidate::of(state, Some(dead.seq), dead.place)).collect()
            }
            Self::These(seqs, dead) => {
                let one = |seq: &Seq| match state.find(*seq) {
                    None => {
                        Candidate { seq: *seq, place: None, look: Look::For(*seq), counts: None }
                    }
                    Some(place) => {
                        let one = Candidate::of(state, Some(*seq), place);
                        let stays = matches!(one.look, Look::At(_, of) if of.is_dead && !dead);
                        Candidate { look: if stays { Look::Never } else { one.look }, ..one }
                    }
                };
                return (seqs.iter().map(one).collect(), false);
            }
        };
        let more = candidates.len() == bounds::redrive_candidates();
        (candidates, more)
    }

    /// What is left when so many candidates, at least one, were looked at.
    fn behind(&self, candidates: &[Candidate], done: usize) -> Option<Self> {
        let last = candidates.get(done.checked_sub(1)?)?;
        match self {
            Self::Letters(_) => Some(Self::Letters(last.place)),
            Self::Dead(_) => Some(Self::Dead(Some(last.seq))),
            Self::These(_, dead) => {
                let rest: Vec<_> = candidates.iter().skip(done).map(|one| one.seq).collect();
                (!rest.is_empty()).then_some(Self::These(rest, *dead))
            }
        }
    }
}

/// Looks for messages that can move, and reads them.
pub(super) fn look_for_movable(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    which: Which,
    answer: ReplyTo<Page>,
) {
    let (Some(state), Some(runtime), Some(sources)) =
        (shard.state.queue(queue), shard.queues.get(&queue), shard.sources(queue))
    else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return;
    };
    if runtime.lacks_a_log() {
        let why = format!("a log of queue {:?} is not open", runtime.meta.name.as_str());
        let _ = answer.send(Err(Fault::Unavailable(why.into())));
        return;
    }
    let (candidates, more) = which.candidates(state);
    let (ranges, now) = (ranges(state), shard.time.stamp());
    let (completer, name) = (shard.completer(), runtime.meta.name.clone());
    let work = shard.block(move || {
        let (found, done) = read(&name, &sources, &completer, &ranges, &candidates, &now)?;
        let next = which.behind(&candidates, done);
        Ok(Page { found, next: next.filter(|_| more || done < candidates.len()) })
    });
    shard.spawn(async move {
        let page = work.await.unwrap_or_else(|| Err("no thread has read them".to_owned()));
        let said =
            |why: String| Fault::Unavailable(format!("messages cannot be read: {why}").into());
        let _ = answer.send(page.map_err(said));
    });
}

/// Copies of these are about to be published to another queue, but not of those that were delivered or have left since they
/// were read. Answers which, when that is durable.
pub(super) fn depart(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    to: QueueId,
    ends: Ends,
    items: &[DeliveredItem],
    answer: ReplyTo<Vec<DeliveryId>>,
) {
    let Some(state) = shard.state.queue(queue) else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return;
    };
    if state.transfer().is_some() {
        let why = "other messages of this queue are still moving";
        let _ = answer.send(Err(Fault::Unavailable(why.into())));
        return;
    }
    let still =
        |item: &DeliveredItem| state.withdrawable(item.id.seq, item.id.place, item.bytes).ok();
    let items: Vec<_> = items.iter().filter_map(still).collect();
    if items.is_empty() {
        let _ = answer.send(Ok(Vec::new()));
        return;
    }
    let ids = items.iter().map(|item| item.id).collect();
    deliveries.forget_read(shard, queue, &items);
    let next_seq = shard.next_seq(queue);
    let event = Event::Withdrawn { queue, next_seq, to: Some((to, ends)), items };
    shard.event_with_answer(event, answer, ids);
    shard.touch(queue);
}

/// Reads candidates until as many are found as move at once, and says how many it has looked at. Blocks.
fn read(
    name: &QueueName,
    sources: &Sources,
    completer: &Completer,
    ranges: &Ranges,
    candidates: &[Candidate],
    now: &Stamp,
) -> Result<(Vec<Movable>, usize), String> {
    let (mut found, mut bytes, mut all) = (Vec::new(), 0, 0);
    for (at, one) in candidates.iter().enumerate() {
        if found.len() >= bounds::redrive_messages()
            || bytes >= bounds::transfer_bytes()
            || all >= READ_BYTES
        {
            return Ok((found, at));
        }
        let (loaded, departure) = match one.look {
            Look::Never => continue,
            Look::At(at, departure) => {
                let ReadDone { found, error, .. } = read_places(sources, vec![at]);
                if let Some(error) = error {
                    return Err(error.to_string());
                }
                (found.into_iter().next(), departure)
            }
            Look::For(seq) => {
                let found = search(sources, ranges, seq).map_err(|error| error.to_string())?;
                (found, Departure::FRESH)
            }
        };
        let Some(loaded) = loaded else { continue };
        let size = loaded.bytes();
        all += size;
        // A large one moves alone.
        if size > bounds::transfer_bytes() && !found.is_empty() {
            return Ok((found, at));
        }
        let Some(loaded) = completer.complete(sources, loaded)? else { continue };
        if let Some(movable) = movable((sources, name), loaded, one.counts.clone(), departure, now)
        {
            bytes += size;
            found.push(movable);
        }
    }
    Ok((found, candidates.len()))
}

/// A message as it moves; `None` of one that has not died anywhere, or whose time to live is over.
fn movable(
    (sources, name): (&Sources, &QueueName),
    mut loaded: Loaded,
    counts: Option<String>,
    departure: Departure,
    now: &Stamp,
) -> Option<Movable> {
    if departure.expires && loaded.is_over(now) {
        return None;
    }
    let item = loaded.item();
    let letter = loaded.message.content.dead_letter.take();
    crate::api::group::prepare_move(
        &mut loaded.message,
        name,
        sources.has_groups,
        counts,
        letter.as_deref(),
    );
    let (seq, mut copy) = (loaded.message.seq, loaded.message.content);
    let died_in = if departure.is_dead { None } else { Some(letter?.name) };
    // It starts anew: its key was for its first publisher, and its times are over.
    (copy.key, copy.ttl_ms, copy.delay_ms) = (None, None, 0);
    copy.moved_from = Some((sources.queue, seq));
    copy.tenant = copy.attributes.take_tenant().map(Into::into).or(copy.tenant);
    Some(Movable { item, copy, died_in, in_flight: departure.is_in_flight })
}
