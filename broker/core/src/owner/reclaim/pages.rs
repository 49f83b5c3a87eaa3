//! Moves the entries of older dead messages out of memory, into [pages](crate::state::pages).

use super::relocate::{APPEND_BYTES, Copied, EVERY};
use super::{Done, Reclaimer, Sink};
use crate::api::QueueId;
use crate::bounds;
use crate::logs;
use crate::owner::shard::{Mode, NEVER_LARGE, Shard, append_copy, wrap_page};
use crate::state::pages::{self, Row};
use crate::state::{Dead, Queue};
use plimsoll::{NewRecord, Offset};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The most pages of one append.
const APPEND_PAGES: usize = 64;
/// The pause after an append that has failed.
const AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Paging {
    /// Queues that may have too many dead messages in memory.
    crowded: BTreeSet<QueueId>,
    /// Those of them that are to keep none, because the shard will soon forget their errors.
    flushed: BTreeSet<QueueId>,
    /// How many error texts the shard had kept when it last looked for those.
    errors: usize,
    /// The next turn goes on behind this one.
    last: Option<QueueId>,
    paused_until: Duration,
}

/// Pages that were appended, and the offset of the first.
#[derive(Debug)]
pub(crate) struct Written {
    queue: QueueId,
    pages: Vec<Vec<Row>>,
    first: Result<(Offset, Copied), String>,
}

/// How many pages a queue has too many in memory. It keeps fewer when memory runs short.
fn surplus(shard: &Shard<impl Sink>, queue: QueueId, keeps_none: bool) -> usize {
    let (dead, size) =
        (shard.state.queue(queue).map_or(0, Queue::dead_in_memory), bounds::page_messages());
    if dead < size || keeps_none {
        return dead / size;
    }
    dead.saturating_sub(shard.room_for_entries(queue, bounds::dead_in_memory())) / size
}

fn plan(shard: &Shard<impl Sink>, queue: QueueId, keeps_none: bool) -> Vec<Vec<Row>> {
    let Some(state) = shard.state.queue(queue) else { return Vec::new() };
    // The parts of a large message are freed once it has no entry.
    let has_parts = shard.state.with_parts.contains(&queue);
    let fits = |dead: &Dead| !has_parts || dead.bytes as usize <= NEVER_LARGE;
    let sizes = (surplus(shard, queue, keeps_none).min(APPEND_PAGES), bounds::page_messages());
    let pages = state.plan_pages(sizes, fits).into_iter();
    pages.map(|places| shard.state.rows(state, places.into_iter())).collect()
}

impl Paging {
    pub(super) fn note_changed(&mut self, shard: &Shard<impl Sink>, queues: &[QueueId]) {
        self.crowded.extend(queues.iter().filter(|queue| surplus(shard, **queue, false) > 0));
        if shard.state.errors_ever() > self.errors + shard.errors_max() / 4 {
            self.errors = shard.state.errors_ever();
            let all = shard.queues.keys().filter(|queue| surplus(shard, **queue, true) > 0);
            self.flushed.extend(all);
            self.crowded.extend(&self.flushed);
        }
    }
}

impl Reclaimer {
    /// Takes turns with relocations, so that the side log is not freed under it.
    pub(super) fn store_pages(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        let paging = &mut self.paging;
        if paging.crowded.is_empty()
            || self.side.busy
            || now < paging.paused_until
            || shard.stopping.is_some()
            || shard.state.has_newer()
            || shard.shared.registry.may_have_format_3()
        {
            return;
        }
        let mut queues = Vec::from_iter(paging.crowded.iter().copied());
        let served = queues.partition_point(|queue| Some(*queue) <= paging.last);
        queues.rotate_left(served);
        for queue in queues {
            let pages = plan(shard, queue, paging.flushed.contains(&queue));
            if !pages.is_empty() {
                (paging.last, self.side.busy) = (Some(queue), true);
                return append(shard, queue, pages);
            }
            paging.crowded.remove(&queue);
            paging.flushed.remove(&queue);
            if surplus(shard, queue, false) > 0 {
                // None of its dead messages can leave, and to find that out takes long.
                paging.paused_until = now + EVERY;
            }
        }
    }

    pub(super) fn pages_written(&mut self, shard: &mut Shard<impl Sink>, written: Written) {
        let Written { queue, pages, first } = written;
        let (first, copied) = match first {
            Ok(first) => first,
            Err(error) => {
                tracing::warn!(%queue, error, "older dead messages stay in memory for now");
                self.side.busy = false;
                self.paging.paused_until = shard.time.elapsed() + AGAIN;
                return;
            }
        };
        self.copied_to_side_log(shard, copied);
        for (nth, rows) in (0..).zip(pages) {
            let state = shard.state.queue(queue).filter(|_| shard.mode == Mode::Running);
            // If one of its messages has changed meanwhile, no event names the page.
            if let Some(change) = state.and_then(|state| state.plan_stored(first.plus(nth), rows)) {
                shard.change_pages(queue, &change);
            }
        }
        shard.state.forget_unused_errors();
    }
}

fn append(shard: &mut Shard<impl Sink>, queue: QueueId, mut pages: Vec<Vec<Row>>) {
    let (store, account) = (shard.store.clone(), Arc::clone(&shard.shared.account));
    let side = logs::side(shard.layout.shard);
    let work = shard.block(move || {
        let mut bytes = 0;
        let records = pages.iter().map(|rows| wrap_page(queue, &pages::encode(rows)));
        let records = Vec::from_iter(records.take_while(|record| {
            bytes += record.len() as u64;
            bytes <= APPEND_BYTES
        }));
        pages.truncate(records.len());
        let records = Vec::from_iter(records.iter().map(|record| NewRecord::new(record)));
        // This opens it again if it has failed.
        let side = store.open(&side, true).map_err(|error| error.to_string());
        let first =
            side.and_then(|side| Ok((append_copy(&account, &side, &records)?, Copied::none(side))));
        Written { queue, pages, first }
    });
    shard.spawn(async move {
        let failed = || Written { queue, pages: Vec::new(), first: Err("no thread".to_owned()) };
        Done::Pages(Box::new(work.await.unwrap_or_else(failed)))
    });
}
