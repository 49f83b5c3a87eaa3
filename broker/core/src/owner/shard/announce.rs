//! Tells listeners, and the list of finished messages, what happens. Nothing is told before it is durable.

use super::{Mode, Shard, Sink};
use crate::api::{DeadReason, QueueId, Seq};
use crate::event::{DeliveryId, End, Event};
use crate::feed::{Feed, Kind};
use crate::message::Excerpt;
use crate::name::QueueName;
use crate::outcome::{Entry, Notice, Outcome, Replicated, Role};
use crate::state::balance::Cause;
use serde::Serialize;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::Arc;

/// Memory for so many notices stays allocated. A purge may need much more for a moment.
const NOTICES_KEPT: usize = 4_096;

/// Notices whose events are not durable yet.
#[derive(Debug, Default)]
pub(super) struct Announcer {
    /// Each is true when so many journal entries are durable.
    pending: VecDeque<(u64, Notice)>,
    /// The result of the ack that is being settled.
    result: Option<Arc<str>>,
    /// The stack trace of the failure that is being settled.
    trace: Option<Arc<str>>,
    /// Why the broker itself ends messages.
    why: Option<&'static str>,
}

impl Announcer {
    pub(super) fn forget_errors(&mut self, is_gone: impl Fn(QueueId, Seq) -> bool) {
        for (_, Notice { outcome, .. }) in &mut self.pending {
            outcome.error.take_if(|_| is_gone(outcome.queue, outcome.seq));
        }
    }
}

#[derive(Serialize)]
struct Fields<'a> {
    id: String,
    attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

fn send(feed: &Feed, name: &QueueName, of: &Outcome) {
    feed.send(of.kind, of.at_ms, Some(name.as_str()), |_| Fields {
        id: of.seq.to_string(),
        attempts: of.attempts,
        consumer: of.consumer.as_ref().map(|name| name.as_str()),
        reason: of.reason.map(DeadReason::name),
        error: of.error.as_deref(),
    });
}

/// The kind of notice that each message of an event gets, why it died, and its error.
fn meaning(event: &Event) -> Option<(Kind, Option<DeadReason>, Option<&str>)> {
    Some(match event {
        Event::Delivered { .. } => (Kind::Delivered, None, None),
        Event::Ended { end, note, .. } => match end {
            End::Acked => (Kind::Acked, None, None),
            End::Nacked => (Kind::Nacked, None, note.error.as_deref()),
            End::Dead(reason) => (Kind::Dead, Some(*reason), note.error.as_deref()),
            End::Undone => return None,
        },
        Event::Returned { error, .. } => (Kind::Nacked, None, error.as_deref()),
        Event::Removed { keep: true, reason, .. } => (Kind::Dead, Some(*reason), None),
        Event::Removed { reason: DeadReason::Expired, .. } => (Kind::Expired, None, None),
        Event::Removed { .. } => (Kind::Dropped, None, None),
        Event::Withdrawn { to: None, .. } => (Kind::Cancelled, None, None),
        _ => return None,
    })
}

fn is_purge(event: &Event) -> bool {
    matches!(event, Event::Removed { reason, .. } if Cause::of_removal(*reason) == Cause::Purged)
}

pub(super) fn each_delivery(event: &Event, mut with: impl FnMut(&DeliveryId)) {
    match event {
        Event::Ended { items, .. }
        | Event::Redriven { items, .. }
        | Event::SetAside { items, .. }
        | Event::Moving { items, .. }
        | Event::Moved { items, .. } => items.iter().for_each(with),
        Event::Returned { items, .. } => items.iter().for_each(|(id, _)| with(id)),
        Event::Delivered { items, .. }
        | Event::Removed { items, .. }
        | Event::Withdrawn { items, .. } => items.iter().for_each(|item| with(&item.id)),
        _ => {}
    }
}

impl<D: Sink> Shard<D> {
    /// The messages that `settle` ends get this result or this stack trace.
    pub(crate) fn with_notes<T>(
        &mut self,
        result: Option<Arc<str>>,
        trace: Option<Arc<str>>,
        settle: impl FnOnce(&mut Self) -> T,
    ) -> T {
        (self.announcer.result, self.announcer.trace) = (result, trace);
        let done = settle(self);
        (self.announcer.result, self.announcer.trace) = (None, None);
        done
    }

    /// The messages that `end` finishes get this as the error of their outcomes.
    pub(crate) fn because(&mut self, why: &'static str, end: impl FnOnce(&mut Self)) {
        self.announcer.why = Some(why);
        end(self);
        self.announcer.why = None;
    }

    /// Traces have a log of their own, which is refused with publishes. So they never take the space that events need.
    fn keep_trace(&mut self, event: &Event) {
        let (Some(trace), queue) = (&self.announcer.trace, event.queue()) else { return };
        let (Some(state), Some((Kind::Nacked | Kind::Dead, _, error))) =
            (self.state.queue(queue), meaning(event))
        else {
            return;
        };
        let (now, error, mut entries) = (self.time.stamp(), error.map(Arc::from), Vec::new());
        each_delivery(event, |id| {
            let (attempts, holder, _) = state.last_attempt(id.place);
            let (seq, at_ms, consumer, error) =
                (id.seq, now.wall_ms, holder.cloned(), error.clone());
            let (kind, reason) = (Kind::Nacked, None);
            let outcome = Outcome { queue, seq, kind, at_ms, attempts, consumer, reason, error };
            entries.push(Entry::trace(outcome, Arc::clone(trace), now));
        });
        self.restore_results(entries);
    }

    /// Prepares the notices of the event that is written next. The state must not have it yet, as it knows who had each message.
    pub(super) fn announce(&mut self, event: &Event, at_ms: u64) {
        let before = self.announcer.pending.len();
        self.keep_trace(event);
        self.announce_dead(event);
        self.announce_news(event, at_ms);
        if !self.excerpts.is_empty() {
            for (_, of) in self.announcer.pending.range_mut(before..).filter(|of| of.1.is_final()) {
                of.excerpt = self.excerpts.remove(&(of.outcome.queue, of.outcome.seq));
                if of.outcome.kind == Kind::Cancelled || is_purge(event) {
                    of.excerpt = of.excerpt.as_deref().map(Excerpt::only_tenant).map(Arc::new);
                }
            }
        }
        if let Some(results) = &mut self.results {
            results.keep(self.announcer.pending.range_mut(before..).map(|(_, notice)| notice));
        }
    }

    /// Keeps outcomes of a backup, and traces.
    pub(crate) fn restore_results(&mut self, entries: Vec<Entry>) {
        let (traces, results): (Vec<_>, _) = entries.into_iter().partition(Entry::is_trace);
        for (entries, replicated, own) in [
            (results, &mut self.results, &self.shared.outcomes),
            (traces, &mut self.traces, &self.shared.traces),
        ] {
            match replicated {
                _ if entries.is_empty() => {}
                Some(replicated) => replicated.restore(entries),
                None => own.restore(None, entries),
            }
        }
    }

    /// Lets the results and traces of a cluster's shard be read, written and freed.
    pub(crate) fn advance_results(&mut self) {
        if self.results.is_none() || self.mode != Mode::Running {
            return;
        }
        let mut erasures = std::mem::take(&mut self.state.erasures);
        let is_finished = |queue, place: Option<_>| {
            self.state
                .queue(queue)
                .is_some_and(|of| place.is_none_or(|place| of.is_finished(place)))
        };
        let jobs = [&mut self.results, &mut self.traces]
            .map(|of| of.as_mut()?.advance(is_finished, &mut erasures));
        self.state.erasures = erasures;
        for job in jobs.into_iter().flatten() {
            let work = self.block(job);
            self.spawn(async move { work.await.unwrap_or_default() });
        }
    }

    fn announce_news(&mut self, event: &Event, at_ms: u64) {
        let Some((kind, reason, error)) = meaning(event) else { return };
        if !kind.finishes() && !self.shared.feed.wants(kind) {
            return;
        }
        let queue = event.queue();
        let (Some(state), Some(runtime)) = (self.state.queue(queue), self.queues.get(&queue))
        else {
            return;
        };
        let (entry, error) =
            (self.journal.pushed() + 1, error.or(self.announcer.why).map(Arc::from));
        let Announcer { pending, result, .. } = &mut self.announcer;
        each_delivery(event, |id| {
            let (attempts, holder, is_dead) = state.last_attempt(id.place);
            let (attempts, consumer) = match event {
                // A dead message that is deleted has finished before.
                Event::Removed { .. } if is_dead => return,
                Event::Removed { .. } | Event::Withdrawn { .. } => (attempts, None),
                Event::Delivered { consumer, .. } => (attempts + 1, consumer.clone()),
                _ => (attempts, holder.cloned()),
            };
            let (seq, error) = (id.seq, error.clone());
            let notice = Notice {
                role: Role::News,
                name: runtime.meta.name.clone(),
                outcome: Outcome { queue, seq, kind, at_ms, attempts, consumer, reason, error },
                place: id.place,
                retention_ms: runtime.meta.settings.result_retention_ms,
                result: result.take_if(|_| kind == Kind::Acked),
                excerpt: None,
            };
            pending.push_back((entry, notice));
        });
    }

    /// The same for what an event does with messages that are dead already.
    fn announce_dead(&mut self, event: &Event) {
        let role = match event {
            Event::Redriven { .. } => Role::Redriven,
            Event::Moved { .. } | Event::Removed { .. } => Role::DeadLeaves,
            _ => return,
        };
        let queue = event.queue();
        let (Some(state), Some(runtime)) = (self.state.queue(queue), self.queues.get(&queue))
        else {
            return;
        };
        let retention_ms = runtime.meta.settings.result_retention_ms;
        if role == Role::DeadLeaves && retention_ms == 0 {
            return;
        }
        // Neighbours often have one error, and a purge has a notice for each dead message.
        let mut error = None::<Arc<str>>;
        each_delivery(event, |id| {
            let first = state.dead(id.seq.0.checked_sub(1).map(Seq)).next();
            let Some(dead) = first.filter(|dead| dead.seq == id.seq) else { return };
            let text = self.state.error(&dead).filter(|_| !is_purge(event));
            if error.as_deref() != text {
                error = text.map(Arc::from);
            }
            let outcome = Outcome {
                queue,
                seq: id.seq,
                kind: Kind::Dead,
                at_ms: dead.died_ms,
                attempts: dead.attempts,
                consumer: None,
                reason: Some(dead.reason),
                error: error.clone(),
            };
            let name = runtime.meta.name.clone();
            let notice = Notice {
                role,
                name,
                outcome,
                place: id.place,
                retention_ms,
                result: None,
                excerpt: None,
            };
            self.announcer.pending.push_back((self.journal.pushed() + 1, notice));
        });
    }

    /// So many journal entries are durable. This comes before their answers, so that who has an answer finds the outcome.
    pub(super) fn announce_durable(&mut self, entries: u64) {
        let pending = &mut self.announcer.pending;
        let count = pending.partition_point(|(entry, _)| *entry <= entries);
        if count == 0 {
            return;
        }
        let notices = pending.drain(..count).map(|(_, notice)| notice);
        let notices = notices.inspect(|of| {
            if of.role == Role::News {
                send(&self.shared.feed, &of.name, &of.outcome);
                if of.outcome.kind == Kind::Dead {
                    self.shared.registry.note_death(&of.name, of.outcome.seq);
                }
            }
        });
        self.shared.outcomes.finish(notices.filter(|of| of.outcome.kind.finishes()));
        if pending.is_empty() {
            pending.shrink_to(NOTICES_KEPT);
        }
    }

    /// The shard was loaded again, and nobody knows which of the last events were written.
    pub(super) fn forget_notices(&mut self) {
        // The old one must be gone first.
        (self.announcer, self.results, self.traces) = Default::default();
        self.traces = Replicated::new(
            &self.shared.traces,
            self.layout.shard,
            &self.store,
            &self.shared.account,
        );
        self.results = Replicated::new(
            &self.shared.outcomes,
            self.layout.shard,
            &self.store,
            &self.shared.account,
        );
        self.queues.keys().for_each(|queue| self.shared.outcomes.wake_all(*queue));
    }

    /// Messages are durable: their numbers and sizes.
    pub(crate) fn announce_published(
        &self,
        queue: QueueId,
        at_ms: u64,
        messages: impl Iterator<Item = (Seq, u64)>,
    ) {
        #[derive(Serialize)]
        struct Published {
            id: String,
            bytes: u64,
        }
        let feed = &self.shared.feed;
        if feed.wants(Kind::Published)
            && let Some(runtime) = self.queues.get(&queue)
        {
            for (seq, bytes) in messages {
                let fields = |_| Published { id: seq.to_string(), bytes };
                feed.send(Kind::Published, at_ms, Some(runtime.meta.name.as_str()), fields);
            }
        }
    }

    /// What tells of a purge when it is durable. A purge has one event, however many messages go.
    pub(crate) fn announcing_purge(&self, queue: QueueId) -> impl FnOnce(u64) + Send + use<D> {
        let name = self.queues.get(&queue).map(|runtime| runtime.meta.name.clone());
        let (feed, outcomes) = (Arc::clone(&self.shared.feed), Arc::clone(&self.shared.outcomes));
        let at_ms = self.time.wall_ms();
        move |count| {
            let Some(name) = name else { return };
            feed.send(Kind::Purged, at_ms, Some(name.as_str()), |_| json!({ "count": count }));
            outcomes.wake_all(queue);
        }
    }
}
