//! What a log tells its readers: that there is more, and that records were dropped from its end.

use super::Shared;
use super::state::{State, Status};
use crate::error::{ReadError, Stopped};
use crate::types::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};

/// The lowest offset from which records were dropped since this was given out.
#[derive(Clone, Debug)]
pub(super) struct CutSince(Arc<AtomicU64>);

impl CutSince {
    #[inline]
    pub(super) fn get(&self) -> Option<Offset> {
        Some(Offset(self.0.load(Ordering::Acquire))).filter(|from| from.0 != u64::MAX)
    }
}

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// One for each reader that waits.
    wakers: BTreeMap<u64, Waker>,
    last_id: u64,
    /// Readers that began between the same two cuts share one.
    cuts: Vec<CutSince>,
    /// Recovery found records that nothing vouched for. A read-only log hides them, though they may have been confirmed.
    pub(super) had_unvouched: bool,
}

impl Readers {
    pub(super) fn watch_cuts(&mut self) -> CutSince {
        if let Some(last) = self.cuts.last().filter(|last| last.get().is_none()) {
            return last.clone();
        }
        let new = CutSince(Arc::new(u64::MAX.into()));
        self.cuts.push(new.clone());
        new
    }

    pub(super) fn cut(&mut self, from: Offset) {
        self.cuts.retain(|of| Arc::strong_count(&of.0) > 1);
        self.cuts.iter().for_each(|of| _ = of.0.fetch_min(from.0, Ordering::AcqRel));
    }
}

impl State {
    /// They are woken with the tickets.
    pub(super) fn wake_readers(&mut self) {
        if !self.readers.wakers.is_empty() {
            self.wakers.extend(std::mem::take(&mut self.readers.wakers).into_values());
        }
    }

    /// Fails if confirmed records may stand behind the durable end of a read-only log.
    pub(super) fn check_none_hidden(&self) -> Result<(), ReadError> {
        match &self.status {
            Status::Stopped(why @ Stopped::ReadOnly(_)) if self.readers.had_unvouched => {
                Err(why.clone().into())
            }
            _ => Ok(()),
        }
    }

    /// Whether a reader at `wanted` has something to read.
    pub(super) fn has_record(&self, wanted: Offset, cut: &CutSince) -> Result<bool, ReadError> {
        Shared::check_readable(self)?;
        match cut.get() {
            Some(from) if from < wanted => Err(ReadError::Dropped { wanted, from }),
            _ => Ok(self.confirmed() > wanted),
        }
    }
}

/// A reader that waits in a task. Dropping it takes its waker back.
pub(super) struct Waiting<'a> {
    log: &'a Shared,
    id: Option<u64>,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(log: &'a Shared) -> Self {
        Self { log, id: None }
    }

    pub(super) fn poll(
        &mut self,
        wanted: Offset,
        cut: &CutSince,
        waker: &Waker,
    ) -> Poll<Result<(), ReadError>> {
        let mut state = self.log.lock();
        match &state.status {
            _ if state.has_record(wanted, cut)? => return Poll::Ready(Ok(())),
            Status::Stopped(Stopped::Damaged(damage)) => {
                return Poll::Ready(Err(damage.clone().into()));
            }
            Status::Stopped(why) => return Poll::Ready(Err(why.clone().into())),
            _ if state.is_abandoned => return Poll::Ready(Err(Stopped::Closed.into())),
            _ => {}
        }
        state.readers.last_id += 1;
        let id = *self.id.get_or_insert(state.readers.last_id);
        let former = state.readers.wakers.insert(id, waker.clone());
        // Dropping a waker may drop a task, and its handles with it.
        drop(state);
        drop(former);
        Poll::Pending
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        drop(self.id.and_then(|id| self.log.lock().readers.wakers.remove(&id)));
    }
}

impl Shared {
    /// No handle is left that could append. Readers can still read to the end.
    pub(crate) fn abandon(&self) {
        let mut state = self.lock();
        state.is_abandoned = true;
        state.wake_readers();
        self.wake_all(state);
    }
}
