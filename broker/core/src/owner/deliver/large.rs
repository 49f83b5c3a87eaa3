//! Reads the parts of large messages once they are leased, so that only those take memory that a receiver waits for.

use super::read::{end_unreadable, note_read};
use super::{Deliveries, Done, FollowUp, Sink};
use crate::api::{Fault, NoMessages, QueueId};
use crate::event::{DeliveredItem, DeliveryId};
use crate::owner::command::{Credit, Handoff, Received, ReplyTo, elsewhere};
use crate::owner::shard::{Loaded, Mode, ReadDone, Shard, Sources, Wanted, read_places, wanted};
use crate::share::Taken;
use crate::state::Standing;
use crate::task::on_other_thread;
use plimsoll::error::{ReadError, Stopped};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long a delivery waits for memory before it is undone.
const MEMORY_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum Unread {
    NoMemory,
    Lost(DeliveryId, Wanted),
    Failed(ReadError),
}

/// Deliveries that are to be undone, since one of them cannot be read.
#[derive(Debug)]
pub(crate) struct Incomplete {
    queue: QueueId,
    why: Unread,
    received: Received,
    answer: ReplyTo<Received>,
}

/// Gives what takes the place of `answer`. It passes the deliveries on when these of them are complete.
#[cold]
pub(super) fn complete_first(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    items: &[DeliveredItem],
    credit: Option<Arc<Credit>>,
    mut answer: ReplyTo<Received>,
) -> ReplyTo<Received> {
    let (early, leased) = oneshot::channel::<Result<Received, Fault>>();
    let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue)) else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return early;
    };
    let bytes = items.iter().map(|item| u64::from(item.bytes)).sum();
    let all = Vec::from_iter(items.iter().map(|of| (of.id, wanted(state, of.id.seq, of.id.place))));
    let (shared, tenant) = (Arc::clone(&shard.shared), shard.shared.tenant(queue));
    let reading = async move {
        let memory = timeout(MEMORY_WAIT, shared.large.for_deliveries.take(&tenant, bytes)).await;
        let memory = Arc::new(memory.map_err(|_| Unread::NoMemory)?);
        let thread = Arc::clone(&shared.blocking).acquire_owned().await;
        on_other_thread(move || {
            let _thread = thread;
            read(&sources, all, &memory)
        })
        .await
    };
    let store = shard.store.clone();
    let work = async move {
        // Leaving undoes the deliveries.
        let found = tokio::select! {
            biased;
            () = answer.closed() => return None,
            () = store.deposed() => {
                let _ = answer.send(Err(elsewhere()));
                return None;
            }
            found = reading => found,
        };
        let result = match (leased.await.ok()?, found) {
            (Ok(mut received), Ok(found)) => {
                for Loaded { mut message, .. } in found {
                    let old =
                        received.messages.iter_mut().find(|of| of.message.seq == message.seq)?;
                    crate::api::group::copy_headers(&old.message.content, &mut message.content);
                    old.message = message;
                }
                Ok(received)
            }
            (Ok(received), Err(why)) => {
                if let Some(credit) = credit {
                    credit.forget_last(received.messages.len() as u64);
                }
                return Some(Box::new(Incomplete { queue, why, received, answer }));
            }
            (Err(fault), _) => Err(fault),
        };
        let _ = answer.send(result);
        None
    };
    shard.spawn(async move { Done::Completed(work.await) });
    early
}

/// The records are read again, because their parts may have been relocated. Blocks.
fn read(
    sources: &Sources,
    all: Vec<(DeliveryId, Wanted)>,
    memory: &Arc<Taken>,
) -> Result<Vec<Loaded>, Unread> {
    let one = |(id, at)| {
        let ReadDone { mut found, error, .. } = read_places(sources, vec![at]);
        let closed = (!sources.has(&at)).then(|| Stopped::Closed.into());
        let whole = match found.pop() {
            Some(loaded) => sources.complete(loaded, Some(Arc::clone(memory))),
            None => error.or(closed).map_or(Ok(None), Err),
        };
        whole.map_err(Unread::Failed)?.ok_or(Unread::Lost(id, at))
    };
    all.into_iter().map(one).collect()
}

impl Deliveries {
    pub(super) fn give_up(&mut self, shard: &mut Shard<impl Sink>, of: Incomplete) -> FollowUp {
        let Incomplete { queue, why, received, answer } = of;
        let why = match why {
            Unread::NoMemory => Ok(NoMessages::NodeInFlightCap),
            Unread::Lost(id, at) => {
                let state = shard.state.queue(queue).filter(|_| shard.mode == Mode::Running);
                // Else it was relocated or purged meanwhile.
                if state.is_some_and(|of| at.stayed(of) && of.check(&id) == Standing::InFlight) {
                    tracing::error!(%queue, id = %id.seq, "parts of a large message are damaged or missing");
                    self.receivers(queue).into_iter().for_each(|of| of.give_credit_back(&[id]));
                    end_unreadable(shard, queue, vec![id]);
                }
                Ok(NoMessages::Empty)
            }
            Unread::Failed(error) => {
                let said = format!("a message cannot be read: {error}");
                note_read(shard, queue, Some(error));
                Err(Fault::Unavailable(said.into()))
            }
        };
        drop(received);
        let _ = answer.send(why.map(|why| Received {
            messages: Vec::new(),
            why: Some(why),
            ends_in: Some(Duration::ZERO),
            hand_off: Handoff::none(),
        }));
        FollowUp::Dispatch(queue)
    }
}
