//! Frees the journal's space: has old records written to their logs, moves those that cannot be, and gives up files.

use super::Shared;
use super::journal::{Entries, Journal, Member, Members, NewEntry};
use super::journaled::{Journaled, RETRY};
use super::stage::Caller;
use super::state::{State, Status};
use crate::error::{AppendError, DiskContext, DiskError, OpenError, Stopped};
use crate::format::journal::{END_FILE, Kind, OVERHEAD_MAX, Tag, encode_end};
use crate::format::name::parse_segment_file;
use crate::planted::{self, Fault};
use crate::recovery::journal::{JournalRecords, Position, Replay};
use crate::recovery::{self, sync_dirs};
use crate::segment::Reuse;
use crate::types::{Level, LogName, Offset, WriteClass};
use bytes::Bytes;
use std::io::{self, ErrorKind::NotFound};
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// No record waits longer than this for its log's file, which retention by age goes by.
const AGE_MAX: Duration = Duration::from_secs(60);
/// On a disk that is short of space, the journal gives up all its files when it was unused for so long.
const CLEAR_AFTER: Duration = Duration::from_secs(1);
/// Records that cannot be written out are copied to the journal's end if that frees so many times their size.
const MOVE_FREES: u64 = 4;

/// A log whose records keep entries of the journal.
struct Holder {
    name: LogName,
    open: Option<Arc<Shared>>,
    oldest: Position,
    /// The most that copies of its entries take.
    bytes: u64,
    is_stuck: bool,
    is_due: bool,
}

/// What one look at the journal has found, before its members are looked at.
#[derive(Clone, Copy)]
struct Look {
    now: Duration,
    end: Position,
    /// Behind the last durable entry.
    durable: u64,
    /// The number of the first entry that is still on the disk.
    head: u64,
    is_open: bool,
    /// All records are to be written out now.
    is_urgent: bool,
}

impl Members {
    /// The records of a log that is open with this state, or closed.
    fn records_of<'a>(
        &'a mut self,
        name: &LogName,
        state: Option<&'a mut State>,
    ) -> Option<&'a mut Journaled> {
        match (state, self.logs.get_mut(name)?) {
            (Some(state), _) => Some(&mut state.journaled),
            (None, Member::Closed(log)) => Some(log),
            (None, Member::Open(_)) => None,
        }
    }
}

impl Journal {
    pub(super) fn ask_for_upkeep(self: &Arc<Self>) {
        if !self.is_upkeep_asked.swap(true, Relaxed) {
            self.log.helper.keep_up_journal(Arc::clone(self));
        }
    }

    pub(super) fn open_members(&self) -> Vec<Arc<Shared>> {
        let open =
            |member: &Member| if let Member::Open(log) = member { log.upgrade() } else { None };
        self.members().logs.values().filter_map(open).collect()
    }

    /// Recovers the journal's files, at the start or while it is read-only.
    ///
    /// `read` gives the entries and the deleted logs, and says whether it has left out entries of logs that are missing.
    pub(crate) fn load(
        &self,
        noted_end: u64,
        read: impl FnOnce() -> Result<(Replay, Vec<(u64, u64)>, bool), OpenError>,
    ) -> Result<(), OpenError> {
        let _alone = self.upkeep.lock().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have been faster.
        if self.why_read_only().is_none() && self.log.peek().id.is_some() {
            return Ok(());
        }
        let sync_names = || sync_dirs(&*self.log.fs, [self.log.dir.as_path()]);
        // Recovery would take damage to the last commit for a torn write, and remove it.
        let check_end = |look: &mut recovery::Look| {
            if look.end().next.0 < noted_end {
                look.note_damage_at_end(format!(
                    "the entries end here, and {END_FILE} says {noted_end}"
                ));
            }
        };
        let (mut state, _) = self.log.recover(sync_names, check_end)?;
        if let Status::Stopped(Stopped::Damaged(damage)) = &state.status {
            tracing::error!(%damage, "the journal is damaged; its other entries are used");
        }
        let (replay, deleted, has_strays) = read()?;
        // It is cleared before its next entry, or a new log of such a name could get those records.
        if has_strays && let Status::Open = state.status {
            state.status =
                Status::Stopped(Stopped::Failed("it has entries of a log that is missing".into()));
        }
        let oldest =
            replay.logs.values().filter_map(|log| log.list.front().map(|record| record.at)).min();
        let (end, needed_from) = (replay.end, oldest.unwrap_or(replay.end));
        state.entries =
            Entries { last_label: replay.last_label, end, needed_from, ..Entries::default() };
        let now = self.log.clock.elapsed();
        let closed =
            |records: JournalRecords| Member::Closed(Journaled::recovered(records, now).into());
        let logs = replay.logs.into_iter().map(|(name, records)| (name, closed(records))).collect();
        let mut journal = self.log.lock();
        self.log.durable_seen.store(state.durable.0, Release);
        *journal = state;
        *self.members() = Members { logs, deleted: deleted.into_iter().collect(), kept_from: None };
        Ok(())
    }

    /// Why recovery could not make its files durable. Until it can, nobody knows which entries count.
    pub(crate) fn why_read_only(&self) -> Option<Arc<str>> {
        match &self.log.peek().status {
            Status::Stopped(Stopped::ReadOnly(why)) => Some(Arc::clone(why)),
            _ => None,
        }
    }

    /// The offset of the first record that it has for a closed log with this tag, or with any, if records are missing between the
    /// `end` of the log's files and that one.
    pub(super) fn first_beyond(
        &self,
        name: &LogName,
        tag: Option<Tag>,
        end: Offset,
    ) -> Option<Offset> {
        match self.members().logs.get(name)? {
            Member::Closed(log)
                if !log.is_empty() && tag.is_none_or(|tag| tag == log.records.tag) =>
            {
                log.records.lacks_before(end).then_some(log.records.first)
            }
            _ => None,
        }
    }

    /// Whether it has this record of a closed log.
    pub(super) fn has(&self, name: &LogName, offset: Offset) -> bool {
        matches!(self.members().logs.get(name), Some(Member::Closed(log)) if log.records.get(offset).is_some())
    }

    /// Runs `delete`, which moves a closed log to the trash. If the log has entries, it gets the number there that makes them void.
    /// After a failure, `is_gone` says whether the log has left its place.
    pub(crate) fn deleting(
        &self,
        name: &LogName,
        delete: impl FnOnce(Option<u64>) -> Result<(), DiskError>,
        is_gone: impl FnOnce() -> bool,
    ) -> Result<(), DiskError> {
        if !self.members().logs.contains_key(name) {
            return delete(None);
        }
        // None of its entries is copied or freed meanwhile.
        let _alone = self.upkeep.lock().unwrap_or_else(PoisonError::into_inner);
        let number = self
            .members()
            .records_of(name, None)
            .map(|log| log.records.tag.in_trash(name.as_str()));
        self.members().deleted.extend(number.zip(Some(u64::MAX)));
        let deleted = delete(number);
        let (has_left, mut members) = (deleted.is_ok() || is_gone(), self.members());
        number.inspect(|number| _ = members.deleted.remove(number));
        if has_left && let Some(Member::Closed(log)) = members.logs.remove(name) {
            members.deleted.extend(number.zip(log.records.newest));
            let oldest = log.oldest().filter(|_| deleted.is_err());
            members.kept_from = members.kept_from.into_iter().chain(oldest).min();
        }
        deleted
    }

    pub(crate) fn device(&self) -> u64 {
        self.log.device
    }

    /// Whether the directory with this number must stay in the trash.
    pub(crate) fn needs_in_trash(&self, number: u64) -> bool {
        self.members().deleted.contains_key(&number)
    }

    /// The disk has so many bytes left before it is short of space.
    pub(crate) fn set_headroom(&self, bytes: u64) {
        self.without_file_max.store(bytes / 2 / self.log.sizes.tiny, Relaxed);
    }

    /// A closed log could not be opened to write its records out, or has not taken them.
    pub(crate) fn retry_later(&self, name: &LogName) {
        if let Some(Member::Closed(log)) = self.members().logs.get_mut(name) {
            log.retry_at = (!log.is_empty()).then(|| self.log.clock.elapsed() + RETRY);
        }
    }

    /// Does all that is due. Gives the closed logs that should be opened to write their records out. Blocks on the disk.
    pub(crate) fn keep_up(self: &Arc<Self>) -> Vec<LogName> {
        self.is_upkeep_asked.store(false, Relaxed);
        let _alone = self.upkeep.lock().unwrap_or_else(PoisonError::into_inner);
        if self.why_read_only().is_some() {
            return Vec::new();
        }
        drop(self.log.heal_again(self.log.lock()));
        if let Err(error) = self.note_end() {
            tracing::debug!(%error, "the journal's end cannot be noted");
        }
        let look = self.look();
        let Some(mut holders) = self.holders(&look) else { return Vec::new() };
        self.move_stuck(&look, &mut holders);
        let is_stuck =
            holders.first().is_some_and(|holder| holder.is_stuck || holder.open.is_none());
        self.is_stuck.store(is_stuck, Relaxed);
        if let Err(error) = self.free(&look, &holders, false) {
            tracing::debug!(%error, "files of the journal cannot be removed yet");
        }
        self.note_room();
        holders.retain(|holder| holder.is_due);
        holders
            .iter()
            .flat_map(|holder| &holder.open)
            .for_each(|log| log.schedule_write_out(&mut log.lock()));
        holders
            .into_iter()
            .filter(|holder| holder.open.is_none())
            .map(|holder| holder.name)
            .collect()
    }

    /// Writes down how far the durable entries reach. An older number is true as well, so this needs no sync.
    fn note_end(&self) -> io::Result<()> {
        let journal = self.log.peek();
        let (end, is_open) = (journal.durable.0, matches!(journal.status, Status::Open));
        drop(journal);
        if is_open && end > self.noted_end.load(Relaxed) {
            let (fs, path) = (&self.log.fs, self.log.dir.with_file_name(END_FILE));
            let file = match fs.open_write(&path) {
                Err(error) if error.kind() == NotFound => fs.create(&path),
                opened => opened,
            };
            file?.write_at(0, &encode_end(end))?;
            self.noted_end.store(end, Relaxed);
        }
        Ok(())
    }

    /// Must be durable before the journal begins again at 0.
    fn forget_end(&self) -> Result<(), DiskError> {
        let (fs, path) = (&self.log.fs, self.log.dir.with_file_name(END_FILE));
        self.noted_end.store(0, Relaxed);
        match fs.remove_file(&path) {
            Err(error) if error.kind() == NotFound => {}
            removed => removed.disk("remove", &path)?,
        }
        if planted::is(Fault::JournalEndRemovedWithoutSync) {
            return Ok(());
        }
        let data = path.parent().unwrap_or(&path);
        fs.sync_dir(data).disk("sync", data)
    }

    /// Lets ordinary appends use it, if it has room for them.
    pub(crate) fn note_room(&self) {
        let (is_short, mut journal) = (self.log.level() > Level::Ok, self.log.lock());
        let has_room =
            matches!(journal.status, Status::Open) && journal.entries.held() < self.budget;
        self.has_room.store(has_room && !is_short, Relaxed);
        // The next append asks for a file again.
        journal.prepare_error = None;
    }

    /// After all logs are closed. Gives up its files, unless a log still needs them.
    pub(crate) fn close(self: &Arc<Self>) -> Result<(), DiskError> {
        let _alone = self.upkeep.lock().unwrap_or_else(PoisonError::into_inner);
        let look = self.look();
        let holders = self.holders(&look).filter(|_| self.why_read_only().is_none());
        let freed = holders.map_or(Ok(()), |holders| self.free(&look, &holders, true));
        self.log.close(Stopped::Closed).and(freed)
    }

    fn look(&self) -> Look {
        let (now, is_short) = (self.log.clock.elapsed(), self.log.level() > Level::Ok);
        let journal = self.log.peek();
        let (Entries { first_number, end, .. }, is_open) =
            (&journal.entries, matches!(journal.status, Status::Open));
        // The files of a damaged journal are not all known.
        let head = journal.retired.front().map_or(journal.head(), |file| file.base).0;
        let head = first_number + if is_open { head } else { 0 };
        let durable = first_number + journal.durable.0;
        Look { now, end: *end, durable, head, is_open, is_urgent: is_short || !is_open }
    }

    /// The logs that need entries, oldest first. Forgets those of which no entry is left. `None` if a log was just closed.
    fn holders(&self, look: &Look) -> Option<Vec<Holder>> {
        let holder =
            |name: &LogName, open: Option<&Arc<Shared>>, log: &Journaled, is_idle: bool| {
                let oldest = log.oldest()?;
                let is_old = look.end.bytes.saturating_sub(oldest.bytes) >= self.budget / 2
                    || look.now >= log.since + AGE_MAX;
                let is_due = (look.is_urgent || is_old || is_idle)
                    && log.retry_at.is_none_or(|at| at <= look.now);
                let bytes = log.bytes
                    + log.records.list.len() as u64
                        * (OVERHEAD_MAX / 4 + 2 * name.as_str().len() as u64);
                Some(Holder {
                    name: name.clone(),
                    open: open.cloned(),
                    oldest,
                    bytes,
                    is_stuck: log.retry_at.is_some(),
                    is_due,
                })
            };
        let is_gone = |log: &Journaled| {
            log.is_empty() && !log.is_in_doubt && log.records.newest < Some(look.head)
        };
        let (mut holders, mut open) = (Vec::new(), Vec::new());
        let mut members = self.members();
        members
            .deleted
            .retain(|_, newest| *newest >= look.head || planted::is(Fault::DeletedLogReplayed));
        members.logs.retain(|name, member| match member {
            Member::Open(log) => {
                open.push(log.upgrade());
                true
            }
            Member::Closed(log) => {
                log.is_in_doubt &= !look.is_open;
                holders.extend(holder(name, None, log, look.now >= log.since + self.idle));
                !is_gone(log)
            }
        });
        drop(members);
        for log in open {
            let log = log?;
            let mut state = log.peek();
            state.lock.as_ref()?;
            log.forget_failed(&mut state);
            let is_idle = look.now >= state.last_append + self.idle;
            holders.extend(holder(&log.name, Some(&log), &state.journaled, is_idle));
            if is_gone(&state.journaled) {
                state.journaled.records.newest = None;
                self.members().logs.remove(&log.name);
            }
        }
        holders.sort_by_key(|holder| holder.oldest);
        Some(holders)
    }

    /// Copies the oldest records to the journal's end, if they cannot be written out and keep much else.
    fn move_stuck(self: &Arc<Self>, look: &Look, holders: &mut [Holder]) {
        let stuck = holders.iter().take_while(|holder| holder.is_stuck).count();
        let Some(oldest) = holders[..stuck].first().map(|holder| holder.oldest) else { return };
        let freed = holders
            .get(stuck)
            .map_or(look.end, |holder| holder.oldest)
            .bytes
            .saturating_sub(oldest.bytes);
        let bytes: u64 = holders[..stuck].iter().map(|holder| holder.bytes).sum();
        let file = if look.is_urgent { self.log.sizes.tiny } else { self.budget / 4 };
        if !look.is_open || freed < file.max(MOVE_FREES * bytes) {
            return;
        }
        for holder in &mut holders[..stuck] {
            match self.move_records(holder) {
                Ok(moved) => holder.oldest = moved.unwrap_or(holder.oldest),
                Err(error) => {
                    tracing::debug!(log = %holder.name, %error, "records cannot be moved within the journal")
                }
            }
        }
        holders.sort_by_key(|holder| holder.oldest);
    }

    /// Gives where the log's oldest entry is now. `None` if the log is busy, or was opened or closed meanwhile.
    fn move_records(self: &Arc<Self>, holder: &Holder) -> Result<Option<Position>, AppendError> {
        let (name, class) = (&holder.name, WriteClass::Recovery);
        let (staged, entries) = loop {
            // Under the log's lock, so that its entries stay in the order of their offsets.
            let mut state = holder.open.as_ref().map(|log| log.peek());
            let (mut journal, mut members) = (self.log.lock(), self.members());
            let log = members.records_of(name, state.as_deref_mut());
            let is_at_rest = |log: &&mut Journaled| log.pending.is_none() && !log.is_skipping;
            let Some(log) = log.filter(is_at_rest).filter(|log| !log.is_empty()) else {
                return Ok(None);
            };
            // They must not keep the memory of their old neighbours either.
            for body in log.records.list.iter_mut().flat_map(|record| &mut record.body) {
                *body = Bytes::copy_from_slice(body);
            }
            let mut entries =
                Vec::from_iter(log.records.from(Offset::ZERO).map(|(offset, record)| {
                    let kind = if record.body.is_some() { Kind::Record } else { Kind::Lost };
                    NewEntry {
                        kind,
                        name,
                        tag: log.records.tag,
                        offset,
                        record: record.clone(),
                        compresses: false,
                    }
                }));
            if let Some(head) = log.records.head_beyond(Offset::ZERO)
                && !planted::is(Fault::HeadNotMoved)
            {
                entries.extend(NewEntry::marks(Kind::Head, name, log.records.tag, head));
            }
            match self.stage(&mut journal, &mut entries, class, None)? {
                Ok(staged) => {
                    log.records.newest = Some(journal.entries.end.number - 1);
                    break (staged, entries);
                }
                Err(need) => {
                    drop((members, state));
                    drop(self.log.wait_for(journal, need, class, Caller::Blocks)?);
                }
            }
        };
        staged.wait_durable().map_err(|error| self.log.commit_error(error))?;
        let (mut state, mut members) = (holder.open.as_ref().map(|log| log.peek()), self.members());
        let Some(log) = members.records_of(name, state.as_deref_mut()) else { return Ok(None) };
        for (record, offset) in log.records.list.iter_mut().zip(log.records.first.0..) {
            let copy = offset
                .checked_sub(entries[0].offset.0)
                .and_then(|nth| entries.get(usize::try_from(nth).ok()?));
            // After a cut, a newer record may have the offset of a copy.
            record.at = copy.map_or(record.at, |copy| copy.record.at.max(record.at));
        }
        Ok(log.oldest())
    }

    /// Gives up the files that no log needs. The last one stays on a healthy disk with room, unless the node `is_closing`.
    fn free(&self, look: &Look, holders: &[Holder], is_closing: bool) -> Result<(), DiskError> {
        let oldest = holders
            .first()
            .map(|holder| holder.oldest)
            .filter(|_| !planted::is(Fault::JournalFreedBeforeWriteOut));
        let oldest = oldest.into_iter().chain(self.members().kept_from).min();
        let mut journal = self.log.lock();
        // After a failure, entries that are not durable give their numbers to others.
        let end = Position { number: look.durable, ..look.end };
        let (needed, was) =
            (oldest.map_or(end, |oldest| oldest.min(end)), journal.entries.needed_from);
        journal.entries.needed_from =
            Position { number: needed.number.max(was.number), bytes: needed.bytes.max(was.bytes) };
        let has_files = !journal.segments.is_empty()
            || matches!(journal.status, Status::Stopped(_) | Status::Unhealed);
        let is_quiet = journal.entries.end == look.end
            && !journal.leader
            && journal.chunks.is_empty()
            && journal.lock.is_some();
        let is_unwanted = is_closing
            || !look.is_open
            || look.is_urgent && look.now >= journal.last_append + CLEAR_AFTER;
        if oldest.is_some() || !(has_files && is_quiet && is_unwanted) {
            let before = Offset(needed.number.saturating_sub(journal.entries.first_number));
            drop(journal);
            if look.is_open && has_files {
                let freed = self.log.truncate_before(before).map_err(io::Error::other);
                freed.disk("truncate", &self.log.dir)?;
            }
            return Ok(());
        }
        (journal.leader, journal.status) = (true, Status::Healing);
        drop(journal);
        let removed = self.remove_files();
        let mut journal = self.log.lock();
        journal.end_epoch_stopped(&Stopped::Closed);
        journal.status = match &removed {
            Ok(()) => {
                let end = journal.entries.end;
                journal.entries = Entries {
                    first_number: end.number,
                    end,
                    needed_from: end,
                    ..Entries::default()
                };
                (journal.next, journal.durable) = (Offset::ZERO, Offset::ZERO);
                (journal.to_heal, journal.heal_error, journal.healed_since_commit) =
                    (None, None, false);
                self.log.durable_seen.store(0, Release);
                self.members().deleted.clear();
                Status::Open
            }
            Err(error) => Status::Stopped(Stopped::Failed(error.to_string().into())),
        };
        journal.leader = false;
        self.log.announce(&mut journal);
        self.log.wake_all(journal);
        removed
    }

    /// Removes all its files, oldest first: a later one may say that the end of an earlier one does not count.
    fn remove_files(&self) -> Result<(), DiskError> {
        let Shared { fs, source, dir, files, .. } = &*self.log;
        let _no_new_file = self.log.rolling.lock().unwrap_or_else(PoisonError::into_inner);
        self.forget_end()?;
        self.log.give_back_reserved();
        let mut journal = self.log.lock();
        journal.active = None;
        let mut known = std::mem::take(&mut journal.retired);
        known.append(&mut journal.segments);
        drop(journal);
        known.iter().for_each(|file| files.forget(file.id));
        for entry in fs.list(dir).disk("list", dir)? {
            let Some(base) = parse_segment_file(&entry.name) else { continue };
            let is_good = known.iter().any(|file| file.base == base && !file.is_failed());
            self.log.give_up_file(
                &dir.join(entry.name),
                if is_good { Reuse::Allowed } else { Reuse::Never },
            )?;
        }
        // An earlier try may have ended before its syncs.
        [source.spares_dir(), dir]
            .into_iter()
            .try_for_each(|dir| fs.sync_dir(dir).disk("sync", dir))
    }
}
