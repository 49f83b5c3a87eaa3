//! One mirrored log as its leader uses it. Its calls are those of [`plimsoll::Log`].

use super::files::Local;
use super::lead::{Lead, Staged, Ticket, deposed};
use super::logs::{Held, Name};
use super::{Mirror, op};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::{AppendError, CommitError, ReadError, Stopped};
use plimsoll::format::record::record_len;
use plimsoll::types::SizeClass;
use plimsoll::{LogBytes, LogName, NewRecord, Offset, Record, SegmentView};
use std::sync::Arc;
use std::task::{Poll, Waker};

/// The most bytes of an append. It must fit an entry.
const APPEND_MAX: u64 = 12 << 20;

/// A log of a shard. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Log(Arc<Open>);

#[derive(Debug)]
struct Open {
    lead: Lead,
    mirror: Arc<Mirror>,
    name: LogName,
}

impl Log {
    pub(super) fn new(lead: Lead, mirror: Arc<Mirror>, name: LogName) -> Self {
        Self(Arc::new(Open { lead, mirror, name }))
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &LogName {
        &self.0.name
    }

    /// The term that it belongs to.
    #[must_use]
    pub fn lead(&self) -> &Lead {
        &self.0.lead
    }

    /// A log is empty until the entry that makes it is applied.
    fn look<T>(&self, look: impl FnOnce(&Held, Option<&Local>) -> T) -> T {
        let (state, name) = (self.0.mirror.state(), self.0.name.as_str());
        let held = state.logs.as_ref().and_then(|logs| logs.all.get(name));
        look(held.unwrap_or(&Held::default()), state.locals.get(name))
    }

    /// The first offset that it holds.
    #[must_use]
    pub fn head(&self) -> Offset {
        Offset(self.look(|held, _| held.floor))
    }

    /// All before this offset is committed, and can be read.
    #[must_use]
    pub fn durable(&self) -> Offset {
        Offset(self.look(|held, _| held.end))
    }

    /// The offset of the next record.
    #[must_use]
    pub fn tail(&self) -> Offset {
        let staged = self.0.lead.staged().ends.get(&self.0.name).copied();
        staged.map_or_else(|| self.durable(), Offset)
    }

    /// Its sizes on this node. Records in memory count as if they were written.
    #[must_use]
    pub fn bytes(&self) -> LogBytes {
        self.look(|held, local| {
            let own = local.map_or(LogBytes { held: 0, on_disk: 0 }, |local| local.log.bytes());
            let all = own.held + held.tail_bytes;
            LogBytes { held: all, on_disk: own.on_disk.max(all) }
        })
    }

    /// Its files on this node, oldest first. The first begins at the head.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentView> {
        self.look(|held, local| {
            let (base, mut all) = local.map_or((0, Vec::new()), |of| (of.base, of.log.segments()));
            all.iter_mut().for_each(|view| view.base = view.base.plus(base));
            all.retain(|view| view.base.0 <= held.end);
            all.drain(..all.partition_point(|view| view.base.0 <= held.floor).saturating_sub(1));
            match all.first_mut() {
                Some(first) => first.base = Offset(held.floor),
                None if held.end > 0 => all.push(SegmentView {
                    base: Offset(held.floor),
                    class: SizeClass::Tiny,
                    capacity: held.tail_bytes,
                }),
                None => {}
            }
            all
        })
    }

    /// About how many bytes each copy need not write, if all before `offset` is truncated soon.
    #[must_use]
    pub fn saved_by_truncating(&self, offset: Offset) -> u64 {
        self.look(|held, local| {
            let last = local.and_then(|of| of.log.segments().pop());
            // A new log reaches a smaller file only if far more is passed over until its end.
            let file = last.filter(|of| of.class == SizeClass::Main).map_or(0, |of| of.capacity);
            held.saved_by_truncating(offset.0, local.map_or(0..0, |of| of.base..of.end), file)
        })
    }

    /// Why it takes no appends.
    #[must_use]
    pub fn stopped(&self) -> Option<Stopped> {
        let staged = self.0.lead.staged();
        let deleted = || (!staged.ends.contains_key(&self.0.name)).then_some(Stopped::Deleted);
        staged.has_ended.then(deposed).or_else(deleted)
    }

    fn stage<'a>(
        &self,
        first: Option<Offset>,
        records: impl ExactSizeIterator<Item = (u64, NewRecord<'a>)> + Clone,
        check_room: impl FnOnce(&mut Staged) -> Result<(), AppendError>,
    ) -> Result<Ticket, AppendError> {
        let Open { lead, mirror, name } = &*self.0;
        // Every copy's engine must take them later.
        let (max, mut bytes) = (mirror.layout.record_max, 0);
        for (index, (_, NewRecord { headers, payload })) in records.clone().enumerate() {
            let len = record_len(headers.len(), payload.len());
            if headers.len() > usize::from(u16::MAX) {
                return Err(AppendError::HeadersTooLarge { index, len: headers.len() });
            } else if len > max {
                return Err(AppendError::RecordTooLarge { index, len, max });
            }
            bytes += len;
        }
        match bytes {
            0 => return Err(AppendError::Empty),
            1..=APPEND_MAX => {}
            len => return Err(AppendError::BatchTooLarge { len, max: APPEND_MAX }),
        }
        let mut staged = lead.staged();
        check_room(&mut staged)?;
        let end = staged.ends.get_mut(name).ok_or(Stopped::Deleted)?;
        let (next, count) = (*end, records.len() as u64);
        if let Some(expected) = first.filter(|first| first.0 != next) {
            return Err(AppendError::WrongOffset { expected, next: Offset(next) });
        }
        *end += count;
        let batch = lead.stage(&mut staged, |out| {
            // Growing would copy the parts of a large message again.
            out.reserve(usize::try_from(bytes).unwrap_or(0) + 14 + name.as_str().len());
            op::put_append(out, name, next, records);
        });
        Ok(lead.ticket(batch, next, count))
    }

    fn stage_new(
        &self,
        first: Option<Offset>,
        records: &[NewRecord<'_>],
        waker: Option<&Waker>,
    ) -> Result<Ticket, AppendError> {
        let now = SystemClock.unix_millis();
        let records = records.iter().map(|record| (now, *record));
        self.stage(first, records, |staged| Lead::check_room(staged, waker))
    }

    /// Stages records however much is not confirmed, so that they take effect before all that is staged later. The caller must bound
    /// their size. Never blocks.
    ///
    /// # Errors
    /// Nothing was written.
    pub fn append_now(&self, records: &[NewRecord<'_>]) -> Result<Ticket, AppendError> {
        let now = SystemClock.unix_millis();
        let is_leading =
            |staged: &mut Staged| (!staged.has_ended).then_some(()).ok_or_else(|| deposed().into());
        self.stage(None, records.iter().map(|record| (now, *record)), is_leading)
    }

    /// Stages records, if the first gets the offset `first` or none is named. Never blocks.
    ///
    /// # Errors
    /// Nothing was written. [`AppendError::Busy`] while much is not confirmed.
    pub fn try_append(
        &self,
        first: Option<Offset>,
        records: &[NewRecord<'_>],
    ) -> Result<Ticket, AppendError> {
        self.stage_new(first, records, None)
    }

    /// The same, but waits for room.
    ///
    /// # Errors
    /// Nothing was written.
    pub async fn append_async(
        &self,
        first: Option<Offset>,
        records: &[NewRecord<'_>],
    ) -> Result<Ticket, AppendError> {
        std::future::poll_fn(|context| {
            match self.stage_new(first, records, Some(context.waker())) {
                Err(AppendError::Busy) => Poll::Pending,
                staged => Poll::Ready(staged),
            }
        })
        .await
    }

    fn with_room(
        &self,
        stage: impl Fn() -> Result<Ticket, AppendError>,
    ) -> Result<Ticket, AppendError> {
        loop {
            match stage() {
                Err(AppendError::Busy) => self.0.lead.block_for_room(),
                staged => return staged,
            }
        }
    }

    /// The same, but blocks for room.
    ///
    /// # Errors
    /// Nothing was written.
    pub fn append(&self, records: &[NewRecord<'_>]) -> Result<Ticket, AppendError> {
        self.with_room(|| self.stage_new(None, records, None))
    }

    /// The same for consecutive records that keep their offsets and times.
    ///
    /// # Errors
    /// Nothing was written.
    pub fn append_copies(&self, records: &[Record]) -> Result<Ticket, AppendError> {
        let first = records.first().map(|record| record.offset);
        let all = records
            .iter()
            .map(|of| (of.millis, NewRecord { headers: &of.headers, payload: &of.payload }));
        self.with_room(|| self.stage(first, all.clone(), |staged| Lead::check_room(staged, None)))
    }

    /// Gives up all records before an offset. Each copy frees the files that hold no others. Blocks.
    ///
    /// # Errors
    /// The term has ended first.
    pub fn truncate_before(&self, offset: Offset) -> Result<(), CommitError> {
        let Open { lead, name, .. } = &*self.0;
        let before = offset.min(self.durable()).0;
        let mut staged = lead.staged();
        if !staged.ends.contains_key(name) {
            return Ok(());
        }
        let batch = lead.stage(&mut staged, |out| op::put_truncate(out, name, before));
        drop(staged);
        lead.ticket(batch, 0, 0).wait().map(drop)
    }

    /// A reader that begins at `offset`, which may be the end.
    ///
    /// # Errors
    /// As [`plimsoll::Log::read_from`].
    pub fn read_from(&self, offset: Offset) -> Result<Reader, ReadError> {
        if let Some(why) = self.stopped() {
            return Err(why.into());
        }
        Reader::new(&self.0.mirror, self.0.name.as_str().into(), offset.0)
    }

    /// As [`plimsoll::Log::offset_for_time`]. Blocks.
    ///
    /// # Errors
    /// Of reading a file.
    pub fn offset_for_time(&self, millis: u64) -> Result<Offset, ReadError> {
        let (floor, start, in_tail, local) = self.look(|held, local| {
            let start = held.tail_start();
            let older = held.tail_from(start).take_while(|record| record.millis < millis).count();
            (held.floor, start, start + older as u64, local.cloned())
        });
        let Some(local) = local.filter(|_| floor < start) else { return Ok(Offset(in_tail)) };
        let found = local.base + local.log.offset_for_time(millis)?.0;
        Ok(Offset(if found < start { found.max(floor) } else { in_tail }))
    }
}

/// Reads committed records in order: from the engine's log, and then from memory.
#[derive(Debug)]
pub struct Reader {
    mirror: Arc<Mirror>,
    name: Name,
    position: u64,
    source: Source,
}

/// Where a reader gets its next records.
#[derive(Debug)]
enum Source {
    /// With its base, and the offset up to which it is used.
    Engine(Box<plimsoll::Reader>, u64, u64),
    Memory(std::vec::IntoIter<op::Record>),
}

impl Reader {
    /// So many records are taken from memory under one lock.
    const AT_ONCE: usize = 32;

    pub(super) fn new(mirror: &Arc<Mirror>, name: Name, position: u64) -> Result<Self, ReadError> {
        let source = Source::Memory(Vec::new().into_iter());
        let mut reader = Self { mirror: mirror.clone(), name, position, source };
        reader.find()?;
        Ok(reader)
    }

    /// Finds the source of the next record, and says whether there is one.
    fn find(&mut self) -> Result<bool, ReadError> {
        let (state, wanted) = (self.mirror.state(), Offset(self.position));
        let held = state.logs.as_ref().and_then(|logs| logs.all.get(&self.name));
        let Some(held) = held else {
            return if self.position == 0 { Ok(false) } else { Err(Stopped::Deleted.into()) };
        };
        if self.position < held.floor {
            return Err(ReadError::Gone { wanted, next: Offset(held.floor) });
        } else if self.position > held.end {
            return Err(ReadError::Beyond { wanted, end: Offset(held.end) });
        } else if self.position == held.end || held.tail_from(self.position).next().is_some() {
            let records: Vec<_> =
                held.tail_from(self.position).take(Self::AT_ONCE).cloned().collect();
            self.source = Source::Memory(records.into_iter());
            return Ok(self.position < held.end);
        }
        let local = state
            .locals
            .get(&self.name)
            .filter(|of| (of.base..of.end).contains(&self.position) && !state.differs(&self.name));
        let lacks = || Stopped::ReadOnly(format!("this node lacks record {wanted}").into());
        let (Local { log, base, end }, tail_start) =
            (local.cloned().ok_or_else(lacks)?, held.tail_start());
        drop(state);
        let reader = log
            .read_from(Offset(self.position - base))
            .map_err(|why| self.mirror.unreadable(why, &self.name, base, self.position))?;
        self.source = Source::Engine(reader.into(), base, end.min(tail_start));
        Ok(true)
    }

    /// The offset of the next record.
    #[must_use]
    pub const fn position(&self) -> Offset {
        Offset(self.position)
    }

    /// Shows `take` the offset, time and content of the next record. None at the end. Blocks.
    ///
    /// # Errors
    /// As [`plimsoll::Reader::next`].
    pub fn next_with<T>(
        &mut self,
        take: impl FnOnce(Offset, u64, NewRecord<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        let has_next = match &self.source {
            Source::Engine(_, _, end) => self.position < *end,
            Source::Memory(records) => records.len() > 0,
        };
        if !has_next && !self.find()? {
            return Ok(None);
        }
        match &mut self.source {
            Source::Memory(records) => Ok(records.next().map(|record| {
                self.position += 1;
                take(Offset(self.position - 1), record.millis, record.content())
            })),
            Source::Engine(reader, base, _) => {
                let taken = reader.next_with(|found| {
                    let record = NewRecord { headers: found.headers, payload: found.payload };
                    take(found.offset.plus(*base), found.header.millis, record)
                });
                self.position = *base + reader.position().0;
                taken.map_err(|why| self.mirror.unreadable(why, &self.name, *base, self.position))
            }
        }
    }
}
