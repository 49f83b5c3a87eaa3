//! Writing events, and what follows when the event log fails: memory is ahead of the disk then, until the shard is loaded again.

use super::journal::{After, JournalDone, Then};
use super::logs::FAILED_KEPT;
use super::{Mode, Shard, Sink};
use crate::api::{Fault, QueueId};
use crate::event::{Entry, Event};
use crate::owner::command::ReplyTo;
use crate::reserve;
use crate::state::{Frame, groups, held_keys};
use crate::timetable::Change;
use futures_util::FutureExt;
use std::time::Duration;

/// The shortest and the longest time between two loads of one shard.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Between two tries to write events while there is no space.
const RETRY: Duration = Duration::from_millis(200);

/// Trouble with the event log.
#[derive(Debug, Default)]
pub(super) struct Trouble {
    /// When events are tried again for which there was no space.
    retry_at: Option<Duration>,
    /// The pause that follows the last load.
    pause: Duration,
    /// Why the event log failed last, and until when that is told if nobody tries it again.
    failed: Option<(String, Duration)>,
}

impl<D: Sink> Shard<D> {
    /// Writes an event and applies it; `then` and listeners are told when it is durable.
    pub(crate) fn event(&mut self, event: Event, then: Option<Then>) {
        self.recall_pages_of(&event);
        let now = self.time.stamp();
        if matches!(event, Event::Withdrawn { .. } | Event::Removed { .. } | Event::Purged { .. })
            && let Some(ids) = self.state.queue(event.queue()).map(|state| state.deleted_by(&event))
        {
            self.erase_failures(event.queue(), &ids);
        }
        self.announce(&event, now.wall_ms);
        if !self.runs.is_empty() {
            self.runs.note(&event, now);
        }
        self.write_event(event, now.into(), then);
    }

    /// The same without a word to listeners.
    pub(crate) fn write_event(&mut self, event: Event, frame: Frame, then: Option<Then>) {
        let queue = event.queue();
        let before = self.strictly_stored(queue);
        self.state.apply(&event, &frame);
        if let Event::Throttle { change, .. } = &event {
            self.funds.uncounted += reserve::growth(change);
        }
        if self.funds.is_low {
            self.write_reduced(event, then);
        } else {
            self.journal.push(&Entry::Event(event), then);
        }
        if let Some(before) = before {
            self.note_freed(queue, before);
        }
    }

    fn write_reduced(&mut self, event: Event, then: Option<Then>) {
        self.funds.is_reduced = true;
        match (reserve::reduced(event), then, self.journal.next()) {
            (Some(event), then, _) => self.journal.push(&Entry::Event(event), then),
            (None, Some(then), at) => {
                self.journal.when_durable(Box::new(move |done| then(done.map(|()| at))))
            }
            (None, None, _) => {}
        }
    }

    /// Writes a change of a queue's schedules, and applies it.
    pub(crate) fn change_timetable(&mut self, queue: QueueId, change: Change) {
        self.journal.push(&change.entry(queue), None);
        // Nothing could rebuild a definition whose record is damaged. A cluster has its replicas.
        let is_definition = matches!(change, Change::Set(..) | Change::Delete(_));
        if is_definition && self.store.lead().is_none() && !self.funds.is_any_disk_full() {
            self.journal.push(&change.entry(queue), None);
        }
        self.state.change_timetable(queue, change);
    }

    /// The same for its groups.
    pub(crate) fn change_groups(&mut self, queue: QueueId, change: &groups::Change) {
        self.journal.push(&Entry::Newer { kind: groups::KIND, queue, rest: change.encode() }, None);
        self.state.change_groups(queue, change);
    }

    /// The same for its held keys.
    pub(crate) fn change_held_keys(&mut self, queue: QueueId, changes: &[held_keys::Change]) {
        let Some(mut state) = self.state.queue_mut(queue) else { return };
        for change in changes {
            let entry = Entry::Newer { kind: held_keys::KIND, queue, rest: change.encode() };
            self.journal.push(&entry, None);
            state.change_held_keys(change);
        }
        if !changes.is_empty() {
            self.dedup.hold(queue, state.held_keys().keys());
            drop(state);
            self.charge(queue);
            self.touched.insert(queue);
        }
    }

    pub(crate) fn answer_when_durable<T: Send + 'static>(
        &mut self,
        answer: ReplyTo<T>,
        result: Result<T, Fault>,
    ) {
        self.journal.when_durable(Box::new(|durable| drop(answer.send(durable.and(result)))));
    }

    /// Writes an event as [`Self::event`] does, and answers with `value` when it is durable.
    pub(crate) fn event_with_answer<T: Send + 'static>(
        &mut self,
        event: Event,
        answer: ReplyTo<T>,
        value: T,
    ) {
        self.event(event, Some(Box::new(|durable| drop(answer.send(durable.map(|_| value))))));
    }

    /// Writes what events are staged, unless there was no space a moment ago.
    pub(crate) fn drive_journal(&mut self) {
        let waits = self.trouble.retry_at.is_some_and(|at| self.time.elapsed() < at);
        if self.mode != Mode::Running || waits {
            return;
        }
        self.trouble.retry_at = None;
        if self.funds.check_at.is_some_and(|at| self.journal.event_bytes() >= at) {
            self.next_tick = Duration::ZERO;
        }
        let after = self.journal.drive(|flight| self.work.push(Box::pin(flight.map(D::from))));
        self.after_journal(after);
    }

    /// Answers what a batch of entries has made durable, or has failed to.
    pub(crate) fn journal_done(&mut self, done: JournalDone) {
        let durable = self.journal.durable();
        self.announce_durable(self.journal.durable_after(&done));
        let after =
            self.journal.handle(done, |flight| self.work.push(Box::pin(flight.map(D::from))));
        if self.journal.durable() > durable {
            self.wrote_entries();
        }
        self.after_journal(after);
    }

    /// Events wait for space.
    pub(crate) const fn awaits_space(&self) -> bool {
        self.trouble.retry_at.is_some()
    }

    /// How long after this load the next may begin. It doubles until an entry is durable.
    pub(crate) fn next_pause(&mut self) -> Duration {
        self.trouble.pause = (self.trouble.pause * 2).clamp(PAUSE.0, PAUSE.1);
        self.trouble.pause
    }

    /// Entries are durable again: the last failure is over, and the next is met without a pause.
    fn wrote_entries(&mut self) {
        if self.mode == Mode::Running {
            (self.trouble.pause, self.trouble.failed) = (Duration::ZERO, None);
        }
    }

    pub(crate) fn after_journal(&mut self, after: After) {
        match after {
            After::Nothing => {}
            After::Retry => self.trouble.retry_at = Some(self.time.elapsed() + RETRY),
            After::Lost(why) => {
                if self.store.is_deposed() {
                    self.mode = Mode::Draining;
                } else if self.mode == Mode::Running {
                    tracing::error!(shard = %self.layout, why, "the event log failed; loading the shard again");
                    self.mode = Mode::Draining;
                    self.stats.reloads += 1;
                    let until = self.time.elapsed() + FAILED_KEPT;
                    self.trouble.failed = Some((why.clone(), until));
                }
                self.journal.drop_pending(&why);
            }
        }
    }

    pub(super) fn last_failure(&self, now: Duration) -> Option<&str> {
        self.trouble.failed.as_ref().filter(|(_, until)| now < *until).map(|(why, _)| why.as_str())
    }

    /// Why no queue of the shard can deliver or acknowledge. A log that fails may open again, and fail with the next event: it is told
    /// until one is durable, or nobody has tried for long.
    pub(crate) fn events_trouble(&self, now: Duration) -> Option<String> {
        let why = self.cannot_write().map(|(_, why)| why);
        let why = why.or(self.last_failure(now).map(str::to_owned))?;
        Some(format!("the event log cannot be written: {why}"))
    }
}
