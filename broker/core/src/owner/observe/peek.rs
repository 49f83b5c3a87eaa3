//! Shows a queue's next messages without delivering them.

use super::Sink;
use crate::api::{Fault, QueueId, RECEIVE_BYTES_MAX, StoredMessage};
use crate::owner::command::ReplyTo;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Loaded, ReadDone, Runtime, Shard, read_places, read_range, wanted};
use crate::state::Next;

/// The most messages and bytes that one step of a peek reads.
const STEP_MESSAGES: usize = 128;
const STEP_BYTES: usize = 1 << 20;

/// Reads the messages that a peek shows. Answers from a blocking thread.
pub(crate) fn peek(
    shard: &mut Shard<impl Sink>,
    deliveries: &Deliveries,
    queue: QueueId,
    (max, most): (usize, Option<usize>),
    answer: ReplyTo<Vec<StoredMessage>>,
) {
    let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue)) else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return;
    };
    let mut steps = state.plan_exact(max, STEP_MESSAGES);
    if deliveries.is_scheduled(queue) {
        state.add_unread(&mut steps, max);
    }
    let steps: Vec<_> = steps
        .into_iter()
        .map(|step| match step {
            Next::Again(ready) => (step, Some(wanted(state, ready.id.seq, ready.id.place))),
            Next::Fresh { .. } => (step, None),
        })
        .collect();
    let now = shard.time.stamp();
    let unknown = shard.queues.get(&queue).and_then(Runtime::unknown);
    let completer = shard.completer();
    let work = shard.read(move || {
        let mut messages = Vec::new();
        let mut bytes = 0;
        for (step, wanted) in steps {
            let read = match step {
                Next::Again(_) => wanted.map(|one| read_places(&sources, vec![one])),
                Next::Fresh { band, from, .. } => sources
                    .log(band)
                    .map(|log| read_range(queue, log, band, from, (STEP_MESSAGES, STEP_BYTES))),
            };
            let Some(ReadDone { found, error, .. }) = read else { continue };
            let shown = |one: &Loaded| !one.is_over(&now) && step.holds(one.place);
            for loaded in found.into_iter().filter(shown) {
                let fits = messages.is_empty() || bytes + loaded.bytes() <= RECEIVE_BYTES_MAX;
                if messages.len() == max || !fits {
                    return Ok(messages);
                }
                bytes += loaded.bytes();
                let unread =
                    |why| Fault::Unavailable(format!("a message cannot be read: {why}").into());
                let whole = completer.complete_up_to(&sources, loaded, most).map_err(unread)?;
                messages.extend(whole.map(|of| of.message));
            }
            if let Some(error) = error.filter(|_| messages.is_empty()) {
                // Nothing to see is not nothing there.
                return Err(Fault::Unavailable(
                    format!("a message cannot be read: {error}").into(),
                ));
            }
        }
        match unknown.filter(|_| messages.is_empty()) {
            Some(fault) => Err(fault),
            None => Ok(messages),
        }
    });
    shard.spawn(async move {
        let found = work
            .await
            .unwrap_or_else(|| Err(Fault::Unavailable("the messages cannot be read".into())));
        let _ = answer.send(found);
    });
}
