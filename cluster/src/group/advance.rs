//! Does what `raft` has ready: stages records, applies entries, and holds messages back until what they claim is durable.

use super::{Applied, Group, Machine, Waiting, convert};
use crate::disk::Work;
use crate::planted::{self, Fault};
use crate::store::{Ballot, weight};
use crate::wire::{Body, Entry, Message, SNAPSHOT_MAX, Snapshot};
use crate::witness::Taking;
use raft::eraftpb as pb;

/// Bytes of entries after which a snapshot is due while only acks come, which are small.
const SNAPSHOT_SOON: u64 = 64 << 10;

/// For a copy that is catching up, a leader keeps the entries since so many snapshots.
const SNAPSHOTS_KEPT: usize = 16;

/// A log goes on in a new part when no data has come for so many ticks. Publishes end soon on a full disk, so one part is usually enough.
const QUIET_TICKS: u32 = 3;

/// After so many ticks without an entry, a snapshot is due soon. Damage to the entries before it then does no harm.
const RESTING_TICKS: u32 = 10;

/// What a group asks for.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) messages: Vec<Message>,
    pub(crate) work: Vec<Work>,
}

impl Group {
    /// `is_short` says that this node is at soft or worse.
    ///
    /// # Errors
    /// A committed entry or a snapshot cannot be applied.
    pub(crate) fn advance(
        &mut self,
        machine: &mut dyn Machine,
        is_short: bool,
    ) -> Result<Output, String> {
        let mut out = Output::default();
        loop {
            self.release(&mut out);
            if std::mem::take(&mut self.has_proposed) && self.is_leader() {
                self.raw.raft.bcast_append();
            }
            self.transfer_when_applied();
            if !self.raw.has_ready() {
                break;
            }
            self.take_ready(machine, &mut out)?;
        }
        self.compact(machine, is_short && !planted::is(Fault::NoSnapshotWhenShort));
        let (applied, max) = (self.applied.at.index, self.tuning.cache_bytes);
        self.store_mut().evict(applied, max);
        for index in self.raw.store().wanted.take() {
            if let Some(work) = self.store().read(index).filter(|_| self.reading.insert(index)) {
                out.work.push(work);
            }
        }
        out.work.extend(std::iter::from_fn(|| self.store_mut().writer.work()));
        Ok(out)
    }

    /// Tells `raft` what is durable, and lets the messages go that waited for it.
    fn release(&mut self, out: &mut Output) {
        let durable = self.store().writer.durable();
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| waiting.end <= durable) {
            self.raw.on_persist_ready(waiting.ready);
            out.messages.extend(waiting.messages);
        }
        // A snapshot is applied before it is durable, and `raft` must not hear of that earlier.
        let (log, applied) = (&self.raw.raft.raft_log, self.applied.at.index);
        if log.applied < applied && applied <= log.persisted {
            self.raw.advance_apply_to(applied);
        }
    }

    fn ours(&self, messages: Vec<pb::Message>) -> Vec<Message> {
        let latest = self.store().snapshot();
        messages.into_iter().filter_map(|message| convert::from_message(message, latest)).collect()
    }

    fn take_ready(&mut self, machine: &mut dyn Machine, out: &mut Output) -> Result<(), String> {
        let mut ready = self.raw.ready();
        let mut at_once = self.ours(ready.take_messages());
        let mut messages = self.ours(ready.take_persisted_messages());
        // It claims nothing of the log. Behind a long write, it would make the leader think that it is alone.
        if !planted::is(Fault::HeartbeatAnswerWaits) {
            at_once.extend(
                messages.extract_if(.., |message| matches!(message.body, Body::Heard { .. })),
            );
        }
        let ballot = Ballot { term: self.term(), vote: convert::copy(self.raw.raft.vote) };
        if ballot != self.store().ballot() {
            self.store_mut().set_ballot(ballot);
            self.ballot_end = self.store().writer.end();
        }
        if !ready.snapshot().is_empty() {
            self.install(machine)?;
        }
        let commit = self.committed();
        for entry in ready.take_entries() {
            self.store_mut().put(convert::from_entry(entry), commit);
        }
        // A leader sends while it writes. But a lone voter leads before its term is durable. After a crash it would lead in the
        // same term again, and give its learners other entries with the same positions.
        let writer = &self.store().writer;
        if writer.durable() < self.ballot_end
            && !planted::is(Fault::LeaderSendsBeforeItsTermIsWritten)
        {
            messages.append(&mut at_once);
        }
        if planted::is(Fault::AnswerBeforeSync) {
            at_once.append(&mut messages);
        }
        out.messages.append(&mut at_once);
        self.waiting.push_back(Waiting { end: writer.end(), ready: ready.number(), messages });
        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        committed.into_iter().try_for_each(|entry| self.apply(&convert::from_entry(entry), machine))
    }

    fn install(&mut self, machine: &mut dyn Machine) -> Result<(), String> {
        let (snapshot, taking) = self.received.take().ok_or("a snapshot is missing")?;
        let needed = match taking {
            Taking::FreesEntries => machine.restore(snapshot.at, &snapshot.state).map(|()| None),
            Taking::KeepsEntries => machine.restore_keeping(snapshot.at, &snapshot.state),
        }?;
        if needed > Some(self.kept_to) {
            self.keep_apart();
        }
        (self.applied, self.unsaved) = (Applied { at: snapshot.at, bytes: 0 }, None);
        self.raw.mut_store().members = snapshot.members.clone();
        self.store_mut()
            .install(snapshot, needed.is_some() && !planted::is(Fault::SnapshotFreesKeptEntries));
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, machine: &mut dyn Machine) -> Result<(), String> {
        if entry.at.term == self.proposed.0 {
            self.proposed.1 = self.proposed.1.saturating_sub(weight(&entry.data));
        }
        let Some(members) = self.applied.apply(entry, machine)? else { return Ok(()) };
        for change in convert::changes(self.members(), &members) {
            let changed = self.raw.apply_conf_change(&change);
            changed.map_err(|why| format!("a membership change cannot be applied: {why}"))?;
        }
        self.raw.mut_store().members = members;
        self.changed();
        Ok(())
    }

    /// Writes a snapshot once it is due and saved. Entries since the one before it stay for copies that may lack them, unless this is a
    /// follower that is short of space.
    fn compact(&mut self, machine: &dyn Machine, is_short: bool) {
        if self.unsaved.is_none() {
            self.unsaved = self.due_snapshot(machine, is_short);
        }
        if self.unsaved.is_none() {
            return;
        }
        let is_saved = machine.is_saved() || planted::is(Fault::SnapshotWrittenBeforeData);
        let may_be_written = is_saved || (is_short && self.keep_needed(machine));
        let Some(snapshot) = self.unsaved.take_if(|_| may_be_written) else { return };
        // Whoever asked meanwhile asks again if this one does not do.
        self.raw.store().wants_snapshot.take();
        let needless = match self.is_leader() {
            true => self.members().all().map(|copy| self.matched(copy)).min(),
            false => is_short.then_some(snapshot.at.index),
        };
        let last = self.store().snapshot().map_or(0, |last| last.at.index);
        self.earlier.push_back(last);
        self.earlier.drain(..self.earlier.len().saturating_sub(SNAPSHOTS_KEPT));
        let is_awaited = self.is_leader()
            && !is_short
            && self.heard.keys().any(|copy| self.matched(*copy) < last);
        let oldest = self.earlier.front().copied().filter(|_| is_awaited).unwrap_or(last);
        let mut free_to = needless.unwrap_or(0).max(oldest);
        if self.is_resting() && !is_short {
            free_to = free_to.min(self.store().index_before(self.tuning.snapshot_bytes));
        }
        self.store_mut().compact(snapshot, free_to, !is_saved);
    }

    /// Sets the entries apart whose data the machine has no room for. Says whether its snapshot needs nothing else.
    fn keep_needed(&mut self, machine: &dyn Machine) -> bool {
        let needed = machine.needs_entries();
        let Some(index) = needed.filter(|_| !planted::is(Fault::UnwrittenDataBlocksSnapshots))
        else {
            return false;
        };
        if index != self.needed.0 {
            self.needed = (index, 0);
        }
        if index > self.kept_to && self.needed.1 >= QUIET_TICKS {
            self.keep_apart();
        }
        index <= self.kept_to
    }

    const fn is_resting(&self) -> bool {
        self.unchanged_ticks >= RESTING_TICKS
    }

    fn keep_apart(&mut self) {
        let applied = self.applied.at.index;
        self.store_mut().keep_apart(applied);
        self.kept_to = applied;
    }

    fn due_snapshot(&mut self, machine: &dyn Machine, is_short: bool) -> Option<Snapshot> {
        let is_wanted = self.raw.store().wants_snapshot.take() && !self.is_too_large;
        let last = self.store().snapshot()?;
        let usual = self.tuning.snapshot_bytes;
        let is_soon = is_short || self.is_too_large || self.is_resting();
        let after = if is_soon { usual.min(SNAPSHOT_SOON) } else { usual };
        let is_due = self.applied.bytes
            >= if self.is_too_large { after } else { after.max(last.state.len() as u64) };
        if last.at == self.applied.at || !(is_due || is_wanted) {
            return None;
        }
        let (members, state) = (self.members().clone(), machine.snapshot());
        (self.applied.bytes, self.is_too_large) = (0, state.len() > SNAPSHOT_MAX);
        (!self.is_too_large).then_some(Snapshot { at: self.applied.at, members, state })
    }
}
