//! From what recovery found to a log that works.

use super::gather::Gather;
use super::recent::{Recent, RecentBudget};
use super::seek::Summary;
use super::state::{Active, Segment, State, Status};
use super::{
    BufferPool, CommitCounts, Committing, Compression, Helper, Indexes, Journal, Log, LogOptions,
    Shared,
};
use crate::clock::Clock;
use crate::error::{DiskError, OpenError, Stopped};
use crate::format::checkpoint::Checkpoint;
use crate::format::journal::Tag;
use crate::format::name::LogName;
use crate::format::{BLOCK_LEN, CHECKPOINT_POSITION, Key, RECORDS_POSITION, index};
use crate::fs::{FileSystem, Lock};
use crate::permit::Gate;
use crate::recovery::{
    self, Context, NotSynced, RecoverError, Recovered, RecoveryReport, SegmentInfo, Tail,
};
use crate::segment::usage::record_bytes;
use crate::segment::{Files, SegmentSource, dictionary, examine};
use crate::types::{LogId, Offset, WriteClass};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// What a node gives a log.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) name: LogName,
    pub(crate) dir: PathBuf,
    pub(crate) fs: Arc<dyn FileSystem>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) source: Arc<dyn SegmentSource>,
    pub(crate) files: Arc<Files>,
    pub(crate) buffers: Arc<BufferPool>,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) helper: Arc<dyn Helper>,
    pub(crate) gate: Arc<dyn Gate>,
    pub(crate) record_max: u64,
    pub(crate) gather: bool,
    pub(crate) direct: bool,
    pub(crate) counts: Arc<CommitCounts>,
    pub(crate) damage_stats: Arc<Mutex<super::DamageStats>>,
    pub(crate) committing: Arc<Committing>,
    pub(crate) compression: Arc<Compression>,
    pub(crate) recent: Arc<RecentBudget>,
    pub(crate) journal: Option<Arc<Journal>>,
    /// The data directory's lock: held until the log can write no more, also when the node is gone before.
    pub(crate) lock: Arc<dyn Lock>,
}

/// Makes a directory and its name durable, for a write of some class.
pub(crate) struct MakeDir(pub(crate) Box<dyn Fn(WriteClass) -> Result<(), DiskError> + Send>);

impl Shared {
    /// Recovers the log in `parts.dir`; `sync_names` makes the names in it and above it durable.
    pub(crate) fn open(
        parts: Parts,
        sync_names: impl FnOnce() -> Result<(), NotSynced>,
        options: LogOptions,
    ) -> Result<Log, OpenError> {
        // Before recovery, which gives the file its length again. It also tells why a log cannot be looked at.
        if options.refuse_cut
            && let Ok(look) = recovery::look(&*parts.fs, &parts.dir)
            && let Some(error) = cut_file(&look)
        {
            return Err(error);
        }
        let gate = Arc::clone(&parts.gate);
        let mut shared = Self::new(parts, options.small);
        let mut shortened = None;
        let (mut state, report) = shared.recover(sync_names, |look| {
            shortened = cut_file(look).map(Box::new);
            shared.check_end(look);
            shared.check_known_end(look, options.known_end);
        })?;
        (shared.shortened, shared.compresses) = (shortened, options.compress.into());
        shared.durable_seen = state.durable.0.into();
        let shared = Arc::new(shared);
        // The journal's upkeep can find the log from here on, and waits for this lock.
        let mut locked = shared.peek();
        std::mem::swap(&mut *locked, &mut state);
        shared.take_from_journal(&mut locked);
        drop(locked);
        // Files that the journal has made needless. The worker tries again, and reports a failure.
        let _ = shared.give_up_retired();
        shared.helper.look_after(&shared.name);
        Ok(Log { shared, gate, report: Arc::new(report), guard: None })
    }

    /// The log of a journal, without records. It touches the disk only when it is recovered or appended to.
    pub(crate) fn of_journal(parts: Parts, make_dir: Option<MakeDir>) -> Arc<Self> {
        Arc::new(Self { is_journal: true, make_dir: make_dir.into(), ..Self::new(parts, true) })
    }

    fn new(parts: Parts, is_small: bool) -> Self {
        let mut state = State::new(VecDeque::new(), Offset::ZERO, 0, Status::Open);
        state.lock = Some(parts.lock);
        Self {
            record_max: parts.record_max,
            sizes: parts.source.sizes(),
            device: parts.gate.device(),
            name: parts.name,
            dir: parts.dir,
            fs: parts.fs,
            clock: parts.clock,
            source: parts.source,
            files: parts.files,
            buffers: parts.buffers,
            indexes: parts.indexes,
            helper: parts.helper,
            is_small: is_small.into(),
            compresses: true.into(),
            compression: parts.compression,
            shortened: None,
            pausing: Mutex::default(),
            gather_enabled: parts.gather,
            direct: AtomicBool::new(parts.direct),
            counts: parts.counts,
            damage_stats: parts.damage_stats,
            committing: parts.committing,
            recent: Recent::new(parts.recent),
            journal: parts.journal,
            is_journal: false,
            make_dir: Mutex::default(),
            state: Mutex::new(state),
            rolling: Mutex::default(),
            truncating: Mutex::default(),
            told_retired: AtomicBool::new(false),
            is_at_rest: AtomicBool::new(false),
            committed: Default::default(),
            durable_seen: AtomicU64::new(0),
            room: Condvar::new(),
            readable: Condvar::new(),
        }
    }

    /// Gives the state that the log's files have. `show` sees them before anything is changed.
    pub(super) fn recover(
        &self,
        sync_names: impl FnOnce() -> Result<(), NotSynced>,
        show: impl FnOnce(&mut recovery::Look),
    ) -> Result<(State, RecoveryReport), OpenError> {
        let context = Context { fs: &*self.fs, source: &*self.source, clock: &*self.clock };
        let recovered = match recovery::recover_and_show(&context, &self.dir, sync_names, show) {
            Err(RecoverError::Folder { .. }) => {
                let reason = "it is a folder of other logs".to_owned();
                return Err(OpenError::NameTaken { name: self.name.clone(), reason });
            }
            other => other?,
        };
        let report = recovered.report.clone();
        tracing::debug!(log = %self.name, ?report, "recovered");
        Ok((state(self, recovered), report))
    }

    /// A record in the journal shows that all before it were durable. If the files end earlier, that end is no torn write.
    fn check_end(&self, look: &mut recovery::Look) {
        let (end, tag) = (look.end(), look.id.map(Tag::of));
        let first = self
            .journal
            .as_ref()
            .and_then(|journal| journal.first_beyond(&self.name, tag, end.next));
        if let Some(first) = first {
            look.note_damage_at_end(format!(
                "the records end here, and the journal goes on at {first}"
            ));
        }
    }

    /// Without a record at the end, files are missing or old. The caller can tell that by itself.
    fn check_known_end(&self, look: &mut recovery::Look, known: Offset) {
        let end = look.end();
        let is_lacking = end.next < known
            && !self.journal.as_ref().is_some_and(|journal| journal.has(&self.name, end.next));
        let Some((last, id)) = look.segments.last().zip(look.id).filter(|_| is_lacking) else {
            return;
        };
        let (frame, place) = (
            (Key::new(id, last.generation, last.base), last.generation),
            (end.position, end.next.0 - last.base.0),
        );
        let found = self.fs.open_read(&last.path).and_then(|file| {
            examine(|at, into| file.read_at(at, into), frame, place, last.capacity)
        });
        if matches!(found, Ok(Some(_))) {
            look.note_damage_at_end(format!(
                "the records end here, and were durable up to {known}"
            ));
        }
    }

    /// Applies options to a log that is open already.
    pub(crate) fn apply(&self, options: &LogOptions) -> Result<(), OpenError> {
        if let Some(error) = self.shortened.as_deref().filter(|_| options.refuse_cut) {
            return Err(error.clone());
        }
        self.is_small.fetch_or(options.small, Relaxed);
        self.compresses.fetch_and(options.compress, Relaxed);
        Ok(())
    }
}

fn cut_file(look: &recovery::Look) -> Option<OpenError> {
    let (SegmentInfo { path, capacity, .. }, len) = (look.segments.last()?, look.tail?.len);
    (len < *capacity).then(|| OpenError::Cut { path: path.clone(), len, capacity: *capacity })
}

fn state(shared: &Shared, recovered: Recovered) -> State {
    let (end, next, millis, status) = match recovered.tail {
        Tail::Empty => (0, Offset::ZERO, 0, Status::Open),
        Tail::Open { position, next, millis } => (position, next, millis, Status::Open),
        Tail::ReadOnly { position, next, reason } => {
            (position, next, 0, Status::Stopped(Stopped::ReadOnly(reason)))
        }
        Tail::Damaged { position, next, damage } => {
            (position, next, 0, Status::Stopped(Stopped::Damaged(damage)))
        }
    };
    let id = recovered.id;
    let last = recovered.segments.len().saturating_sub(1);
    let segments = recovered.segments.into_iter().enumerate().filter_map(|(at, info)| {
        Some(Arc::new(segment(shared, id?, info, (at == last).then_some(end))))
    });
    let mut state = State::new(segments.collect(), next, millis, status);
    state.id = id;
    state.readers.had_unvouched = recovered.report.records_past_vouched > 0;
    state.lock = shared.peek().lock.clone();
    state.last_append = shared.clock.elapsed();
    if let Status::Open = state.status {
        state.active = state.segments.back().cloned().map(|last| resume(shared, last));
    }
    state
}

/// Goes on in the last file, and keeps what its sparse index has for the next checkpoint.
fn resume(shared: &Shared, segment: Arc<Segment>) -> Active {
    let (mut active, mut block) = (Active::new(segment), [0; BLOCK_LEN]);
    if active.staged > active.index_from
        && let Ok(file) = shared.fs.open_read(&active.segment.path)
        && file.read_at(CHECKPOINT_POSITION, &mut block).is_ok()
        && Checkpoint::parse(&block).is_some_and(|found| found.belongs_to(&active.segment.header()))
    {
        let end = active.staged;
        let kept = index::entries(&block).take_while(|place| place.position < end);
        kept.for_each(|place| active.add_to_index(place));
    }
    active
}

/// `end` is known of the last one only.
fn segment(shared: &Shared, log: LogId, info: SegmentInfo, end: Option<u64>) -> Segment {
    let mut summary = Summary::default();
    let (len, lacks_blocks) = match end {
        Some(end) => {
            let key = Key::new(log, info.generation, info.base);
            let is_usable = shared.fs.open_read(&info.path).and_then(|file| {
                let read_at = |at, into: &mut [u8]| file.read_at(at, into);
                if end > RECORDS_POSITION
                    && let Some(found) = dictionary::read(&read_at, key)?
                {
                    summary.dictionary = Some(found);
                    summary.saved =
                        record_bytes(&*shared.fs, &info.path, None).map_or(0, |(_, saved)| saved);
                }
                Ok(file.owns_blocks())
            });
            // A second dictionary would overwrite one that could not be read.
            (info.capacity, !is_usable.unwrap_or(false))
        }
        None => (
            shared.fs.metadata(&info.path).map_or(u64::MAX, |file| file.len).min(info.capacity),
            false,
        ),
    };
    summary.may_have_room = end.is_none() && len == info.capacity;
    Segment {
        id: shared.files.new_id(),
        path: info.path,
        log,
        base: info.base,
        previous_end: info.previous_end,
        previous_millis: info.previous_millis,
        generation: info.generation,
        class: info.class,
        capacity: info.capacity,
        len: len.into(),
        lacks_blocks,
        origin: info.origin,
        created_millis: info.created_millis,
        failed: AtomicBool::new(info.failed),
        committed: AtomicBool::new(true),
        durable: AtomicU64::new(end.unwrap_or(len.max(RECORDS_POSITION))),
        written: AtomicU64::new(0),
        bookmark: Default::default(),
        cached: Default::default(),
        summary: summary.into(),
    }
}

impl State {
    fn new(segments: VecDeque<Arc<Segment>>, next: Offset, millis: u64, status: Status) -> Self {
        Self {
            status,
            closing: None,
            is_paused: false,
            is_abandoned: false,
            readers: Default::default(),
            id: None,
            lock: None,
            segments,
            retired: VecDeque::new(),
            pinned: Vec::new(),
            truncated: Offset::ZERO,
            next,
            durable: next,
            millis,
            durable_millis: millis,
            active: None,
            chunks: VecDeque::new(),
            in_flight: 0,
            reserved: VecDeque::new(),
            opening: None,
            wanted: None,
            retained_bytes: None,
            main_slot: None,
            last_class: WriteClass::Publish,
            was_cut: false,
            shrink_at: Duration::ZERO,
            taken: 0,
            prepares: 0,
            prepare_error: None,
            to_heal: None,
            heal_error: None,
            followers: 0,
            epoch: Arc::default(),
            leader: false,
            leader_waits: false,
            next_seq: 0,
            waiting: [0; 2],
            tasks: [0; 2],
            released: [0; 2],
            gather: Gather::default(),
            want_room: 0,
            sync_time: Duration::ZERO,
            commit_size: Default::default(),
            healed_since_commit: false,
            commit_scheduled: false,
            prepare_scheduled: false,
            last_append: Duration::ZERO,
            wakers: Vec::new(),
            journaled: Default::default(),
            entries: Default::default(),
            compressor: Default::default(),
        }
    }
}

impl From<RecoverError> for OpenError {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Io { operation, path, source, .. } => {
                DiskError::of(operation, &path, source).into()
            }
            RecoverError::Link { ref path }
            | RecoverError::Folder { ref path }
            | RecoverError::Foreign { ref path }
            | RecoverError::Gone { ref path }
            | RecoverError::Newer { ref path, .. } => {
                let (path, whole) = (path.clone(), error.to_string());
                let prefix = format!("{}: ", path.display());
                let reason = whole.strip_prefix(&prefix).unwrap_or(&whole).to_owned();
                Self::Foreign { path, reason }
            }
        }
    }
}
