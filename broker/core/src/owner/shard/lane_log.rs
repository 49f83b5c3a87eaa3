//! A band as its readers see it: its own log, continued by what an earlier version has left in the shard's log.

use super::parts::PartsLog;
use crate::api::Band;
use crate::bounds;
use crate::event::{Entry, Place, YoungEntry};
use crate::logs::{Log, Reader};
use crate::message::{self, MessageHead};
use crate::young::{Slot, Young};
use parking_lot::{Mutex, MutexGuard};
use plimsoll::error::ReadError;
use plimsoll::{LogName, NewRecord, Offset, Record};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The owner changes it, and threads that read look into it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedUnmoved(Arc<Mutex<Young>>);

impl SharedUnmoved {
    pub(crate) fn new(unmoved: Young) -> Self {
        Self(Arc::new(Mutex::new(unmoved)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Young> {
        self.0.lock()
    }
}

/// See the top of the module. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LaneLog {
    pub(crate) own: Log,
    pub(crate) parts: Arc<PartsLog>,
    pub(crate) unmoved: SharedUnmoved,
    band: Band,
    shard: Log,
}

impl LaneLog {
    pub(crate) fn new(
        band: Band,
        (own, parts): (Log, Arc<PartsLog>),
        unmoved: SharedUnmoved,
        shard: Log,
    ) -> Self {
        unmoved.lock().forget_before(own.durable());
        Self { own, parts, unmoved, band, shard }
    }

    pub(crate) fn name(&self) -> &LogName {
        self.own.name()
    }

    pub(crate) fn head(&self) -> Offset {
        self.own.head()
    }

    /// All before this offset is durable, in one log or the other.
    pub(crate) fn durable(&self) -> Offset {
        self.unmoved_end().max(self.own.durable())
    }

    /// All before this offset is durable or staged.
    pub(crate) fn tail(&self) -> Offset {
        self.unmoved_end().max(self.own.tail())
    }

    fn unmoved_end(&self) -> Offset {
        self.unmoved.lock().end().unwrap_or_default()
    }

    /// Whether a message is on its way to the disk. It may be leased already, but cannot be read yet.
    pub(crate) fn is_staged(&self, offset: Offset) -> bool {
        offset >= self.durable() && offset < self.tail()
    }

    /// As [`Log::read_from`].
    pub(crate) fn read_from(&self, from: Offset) -> Result<LaneReader<'_>, ReadError> {
        let is_unmoved = from >= self.own.durable() && from <= self.tail().max(self.durable());
        let own = if is_unmoved { None } else { Some(self.own.read_from(from)?) };
        Ok(LaneReader { log: self, position: from, own, shard: None })
    }

    /// Reads from an offset on, or from behind the gap there that a repair has declared. The reader itself passes over later gaps.
    pub(crate) fn read_past_gap(&self, from: Offset) -> Result<LaneReader<'_>, ReadError> {
        match self.read_from(from) {
            Err(ReadError::Gone { next, .. }) if next > from => self.read_from(next),
            other => other,
        }
    }
}

/// Reads a band in order, also while its messages are moved.
#[derive(Debug)]
pub(crate) struct LaneReader<'a> {
    log: &'a LaneLog,
    position: Offset,
    own: Option<Reader>,
    /// Of the shard's log. It is quickest in the order of the entries.
    shard: Option<Reader>,
}

impl LaneReader<'_> {
    /// The offset of the next record.
    pub(crate) const fn position(&self) -> Offset {
        self.position
    }

    /// As [`Reader::next`].
    pub(crate) fn next(&mut self) -> Result<Option<Record>, ReadError> {
        self.next_with(|offset, millis, NewRecord { headers, payload }| Record {
            offset,
            millis,
            headers: headers.to_vec(),
            payload: payload.to_vec(),
        })
    }

    /// Shows `take` one record after the other, until it breaks or the end is reached. Quicker than [`Self::next_with`] for each.
    pub(crate) fn scan(
        &mut self,
        mut take: impl FnMut(Offset, u64, NewRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        if let Some(own) = &mut self.own {
            let broken = own.scan_with_time(&mut take);
            self.position = own.position();
            if broken?.is_some() {
                return Ok(());
            }
        }
        while self.next_with(&mut take)?.is_some_and(|flow| flow.is_continue()) {}
        Ok(())
    }

    /// The next record without a copy: `take` gets offset, time and content.
    pub(crate) fn next_with<T>(
        &mut self,
        mut take: impl FnMut(Offset, u64, NewRecord<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        loop {
            if let Some(own) = &mut self.own {
                let taken = own.next_with(&mut take)?;
                self.position = own.position();
                if taken.is_some() || self.position >= self.log.unmoved_end() {
                    return Ok(taken);
                }
            }
            let place = Place { band: self.log.band, offset: self.position };
            let slot = || self.log.unmoved.lock().get(place.offset);
            let Some(found) = slot() else {
                // It was moved, or this is the end.
                if self.own.is_some() && place.offset >= self.log.own.durable() {
                    return Ok(None);
                }
                match self.log.own.read_from(place.offset) {
                    Err(ReadError::Beyond { .. }) => return Ok(None),
                    own => self.own = Some(own?),
                }
                continue;
            };
            self.own = None;
            match self.read_unmoved(place, &found) {
                Ok(Record { offset, millis, headers, payload }) => {
                    self.position = offset.plus(1);
                    return Ok(Some(take(
                        offset,
                        millis,
                        NewRecord { headers: &headers, payload: &payload },
                    )));
                }
                // It was moved meanwhile, and its entry was freed.
                Err(_) if slot() != Some(found) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The message's record, as its band's log will have it. Blocks.
    fn read_unmoved(&mut self, place: Place, slot: &Slot) -> Result<Record, ReadError> {
        if slot.is_stub() {
            let head = MessageHead { seq: slot.seq(), band: place.band, total: slot.total };
            let (headers, payload) = (message::stub(&head), Vec::new());
            return Ok(Record { offset: place.offset, millis: slot.millis, headers, payload });
        }
        // Callers know only the band's offsets.
        let gone = || ReadError::Gone { wanted: place.offset, next: place.offset.plus(1) };
        match self.entry(slot.at) {
            Ok(Some(Entry::Young(YoungEntry::Publish { record, .. })))
                if record.offset == place.offset =>
            {
                Ok(record)
            }
            Ok(_) | Err(ReadError::Gone { .. }) => Err(gone()),
            Err(error) => Err(error),
        }
    }

    fn entry(&mut self, at: Offset) -> Result<Option<Entry>, ReadError> {
        let is_near = |reader: &Reader| {
            (reader.position()..reader.position().plus(bounds::skip_entries())).contains(&at)
        };
        let mut reader = match self.shard.take().filter(is_near) {
            Some(reader) => reader,
            None => self.log.shard.read_from(at)?,
        };
        let entry = reader.scan(|offset, found| match offset < at {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(Entry::decode(found.payload).ok()),
        })?;
        self.shard = Some(reader);
        Ok(entry.flatten())
    }
}
