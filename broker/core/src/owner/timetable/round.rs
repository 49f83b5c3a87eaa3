//! The steps of one queue: mark, publish, read, note.

use super::{Asked, Busy, Sink, Timetables, next_time};
use crate::api::Band;
use crate::api::{Fault, NewMessage, PublishAnswer, Published, QueueId, SCHEDULE_HEADER, Seq};
use crate::bounds;
use crate::message;
use crate::name::QueueName;
use crate::owner::command::ReplyTo;
use crate::owner::deliver::Deliveries;
use crate::owner::publish::Publishes;
use crate::owner::shard::{LaneLog, Shard};
use crate::rates::Charge;
use crate::share::Who;
use crate::throttle::check_order;
use crate::timetable::{Change, Mark, ORIGIN, Progress, Run, Times};
use bytes::Bytes;
use plimsoll::error::ReadError;
use plimsoll::{NewRecord, Offset};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Between two tries of a schedule that cannot publish.
const RETRY: Duration = Duration::from_secs(5);
/// The same at least, for one that waits for its rate.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// Why a message is published.
pub(crate) enum Source {
    Due(QueueName, u64),
    Asked(ReplyTo<Option<Published>>),
}

/// The last message of each schedule, and its latest due time.
type Found = BTreeMap<QueueName, Progress>;

pub(crate) enum Done {
    /// The mark is durable, and the queue's script has seen the messages.
    Marked(Vec<Source>, Result<Vec<NewMessage>, Fault>),
    Published(Vec<Source>, Result<Vec<PublishAnswer>, Fault>),
    /// The logs were read from one mark to another.
    Read(Mark, Mark, Result<Found, Fault>),
}

fn mark_of(shard: &Shard<impl Sink>, queue: QueueId) -> Option<&Mark> {
    shard.state.timetable(queue)?.mark.as_ref()
}

fn set_mark(shard: &mut Shard<impl Sink>, queue: QueueId, mark: Option<Mark>) {
    if mark_of(shard, queue) != mark.as_ref() {
        shard.change_timetable(queue, Change::Mark(mark));
        shard.dirty.insert(queue);
    }
}

/// Where a queue's logs end. One that has failed may hold more than it shows, so it is opened again first.
fn ends(shard: &mut Shard<impl Sink>, queue: QueueId) -> Result<Mark, Fault> {
    let logs = shard.queues.get(&queue).into_iter().flat_map(|runtime| runtime.own_logs());
    for (band, why) in Vec::from_iter(logs.filter_map(|(band, log)| Some((band, log.stopped()?)))) {
        shard.reopen(queue, band, &why);
    }
    let ends = shard.queues.get(&queue).ok_or_else(|| shard.no_queue(queue))?.ends()?;
    Ok(ends.into_iter().map(|(band, end)| (band, end.0)).collect())
}

/// The messages of schedules between two marks. Blocks.
fn read(logs: &[(Band, LaneLog)], from: &Mark, to: &Mark) -> Result<Found, ReadError> {
    let mut found = Found::new();
    for (band, log) in logs {
        let offset = |mark: &Mark| mark.iter().find(|of| of.0 == *band).map_or(0, |of| of.1);
        let (from, to) = (Offset(offset(from)).max(log.head()), Offset(offset(to)));
        if from >= to {
            continue;
        }
        let run = |offset: Offset, published_ms, record: NewRecord<'_>| {
            let (_, Seq(due_ms)) =
                message::decode_origin(record.headers).filter(|of| of.0 == ORIGIN)?;
            let (head, stored) = message::decode(record.headers, Bytes::new(), 0).ok()?;
            let name = stored.content.headers.get(SCHEDULE_HEADER)?;
            let (due_ms, place) = ((due_ms > 0).then_some(due_ms), Some((*band, offset.0)));
            Some((QueueName::new(name).ok()?, Run { id: head.seq, due_ms, published_ms, place }))
        };
        let mut reader = log.read_past_gap(from)?;
        while reader.position() < to {
            let short = ReadError::Beyond { wanted: to, end: reader.position() };
            if let Some((name, run)) = reader.next_with(run)?.ok_or(short)? {
                found.entry(name).or_default().note(run);
            }
        }
    }
    Ok(found)
}

/// The message of one run.
fn message_of(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    name: &QueueName,
    due_ms: Option<u64>,
) -> Result<Option<NewMessage>, Fault> {
    let (Some(schedule), Some(runtime)) =
        (shard.state.schedule(queue, name), shard.queues.get(&queue))
    else {
        return Ok(None);
    };
    let message = schedule.definition.message.of_run(name, due_ms)?;
    check_order(&runtime.meta.settings, &message)?;
    let moved_from = Some((ORIGIN, Seq(due_ms.unwrap_or(0))));
    Ok(Some(NewMessage { moved_from, tenant: schedule.tenant.clone(), ..message }))
}

/// The times that a schedule owes now. It notes those that it skips.
fn owed(shard: &mut Shard<impl Sink>, queue: QueueId, name: &QueueName) -> Result<Vec<u64>, Fault> {
    let Some(schedule) = shard.state.schedule(queue, name).filter(|of| !of.progress.paused) else {
        return Ok(Vec::new());
    };
    let (definition, progress, frame) = (&schedule.definition, schedule.progress, shard.frame());
    let mut due = Times::of(definition)?.due(definition.missed, progress.done_ms, frame.wall_ms);
    if definition.skip_if_unfinished {
        let waits = progress.last.is_some_and(|run| shard.state.is_unfinished(queue, &run, &frame));
        due.keep(usize::from(!waits));
    }
    if let Some(done_ms) = due.skipped {
        let progress = Progress { done_ms, skipped_ms: Some(done_ms), ..progress };
        let change = Change::Progress(name.clone(), progress);
        if shard.funds.balance.is_disk_full() {
            // After a crash the time counts as missed.
            shard.state.change_timetable(queue, change);
            shard.funds.is_reduced = true;
        } else {
            shard.change_timetable(queue, change);
        }
    }
    Ok(due.times)
}

/// The messages of a round, while they are gathered.
#[derive(Default)]
struct Round {
    sources: Vec<Source>,
    messages: Vec<NewMessage>,
    charges: Vec<Option<Charge>>,
    /// The accounts that can pay no more. Their other schedules are not worked out, so that they hold up no other tenant's.
    spent: BTreeMap<Arc<str>, Fault>,
}

impl Round {
    /// Adds a message if it is paid for. The caller adds its source.
    fn pay(
        &mut self,
        shard: &Shard<impl Sink>,
        who: impl FnOnce() -> Option<Who>,
        message: NewMessage,
    ) -> Result<(), Fault> {
        self.charges.push(shard.shared.limiter.charge(who, message.size())?);
        self.messages.push(message);
        Ok(())
    }

    /// Adds what a schedule owes, up to the first refusal. Says whether it owes anything.
    fn add_due(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        name: &QueueName,
    ) -> Result<bool, Fault> {
        let Some(schedule) = shard.state.schedule(queue, name) else { return Ok(false) };
        let payer = schedule.who();
        if let Some(fault) = payer.as_ref().and_then(|of| self.spent.get(&of.account))
            && next_time(schedule).is_some_and(|at| at <= shard.time.wall_ms())
        {
            return Err(fault.clone());
        }
        let times = owed(shard, queue, name)?;
        for at in &times {
            let Some(message) = message_of(shard, queue, name, Some(*at))? else { break };
            let who = || Some(shard.shared.registry.tenancy.current(payer.clone()?));
            let paid = self.pay(shard, who, message);
            if let Err(fault @ Fault::RateLimited(of)) = &paid {
                self.spent.insert(Arc::clone(&of.tenant), fault.clone());
            }
            paid?;
            self.sources.push(Source::Due(name.clone(), *at));
        }
        Ok(!times.is_empty())
    }
}

impl Busy {
    fn fail(&mut self, shard: &Shard<impl Sink>, source: Source, fault: &Fault) {
        let name = match source {
            Source::Due(name, _) => name,
            Source::Asked(answer) => return drop(answer.send(Err(fault.clone()))),
        };
        self.due.remove(&name);
        self.failed.insert(name, fault.clone());
        let wait = match fault {
            Fault::RateLimited(of) => of.retry_after.clamp(RETRY_MIN, RETRY),
            _ => RETRY,
        };
        self.retry_at.get_or_insert(shard.time.elapsed() + wait);
    }

    /// Nothing can be done in the queue for now.
    fn fail_all(&mut self, shard: &mut Shard<impl Sink>, fault: &Fault) {
        let due = std::mem::take(&mut self.due).into_iter().map(|name| Source::Due(name, 0));
        let asked = std::mem::take(&mut self.asked).into_iter().map(|(.., to)| Source::Asked(to));
        due.chain(asked).for_each(|source| self.fail(shard, source, fault));
        self.retry_at.get_or_insert(shard.time.elapsed() + RETRY);
        self.answer(shard);
    }

    fn answer(&mut self, shard: &mut Shard<impl Sink>) {
        for (stored, answer) in self.ran.drain(..) {
            shard.answer_when_durable(answer, Ok(Some(stored)));
        }
    }
}

impl Timetables {
    /// Begins the next step of a queue, unless one is under way or it waits to try again.
    pub(super) fn advance(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let Some(busy) = self.busy.get_mut(&queue).filter(|of| !of.is_working) else { return };
        if busy.retry_at.take_if(|at| *at <= shard.time.elapsed()).is_some() {
            busy.due.extend(busy.failed.keys().cloned());
        }
        let waits = busy.retry_at.is_some() && busy.due.is_empty() && busy.asked.is_empty();
        let runtime = shard.queues.get(&queue);
        if runtime.is_none_or(|of| of.is_restoring() || of.newer.is_some()) {
            self.busy.remove(&queue);
        } else if !waits && shard.stopping.is_none() {
            self.look(shard, queue);
        }
    }

    /// Reads what follows the mark, if there is one. Only then is it known what is due.
    fn look(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let Some(busy) = self.busy.get_mut(&queue) else { return };
        let to = match ends(shard, queue) {
            Ok(ends) => ends,
            Err(fault) => return busy.fail_all(shard, &fault),
        };
        let Some(from) = mark_of(shard, queue).filter(|from| **from != to).cloned() else {
            return self.begin(shard, queue, to);
        };
        let logs = shard.queues.get(&queue).map(|of| of.open_logs()).unwrap_or_default();
        let marks = (from.clone(), to.clone());
        let work =
            shard.block(move || read(&logs, &marks.0, &marks.1).map_err(|why| why.to_string()));
        busy.is_working = true;
        self.work.push(Box::pin(async move {
            let found = work.await.unwrap_or_else(|| Err("no thread has read the log".to_owned()));
            (queue, Done::Read(from, to, found.map_err(|why| Fault::Unavailable(why.into()))))
        }));
    }

    /// Begins a round. The progress accounts for all messages before `ends`.
    fn begin(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, ends: Mark) {
        let Some(mut busy) = self.busy.remove(&queue) else { return };
        // What was confirmed and is not in the logs had the unique key of an unfinished message.
        for (name, done_ms) in std::mem::take(&mut busy.confirmed) {
            let progress = shard.state.schedule(queue, &name).map(|of| of.progress);
            if let Some(progress) = progress.filter(|of| of.done_ms < done_ms) {
                let progress = Progress { done_ms, skipped_ms: Some(done_ms), ..progress };
                shard.change_timetable(queue, Change::Progress(name, progress));
            }
        }
        busy.answer(shard);
        let mut round = Round::default();
        let asked: Vec<Asked> = std::mem::take(&mut busy.asked);
        for (name, payer, answer) in asked.into_iter().filter(|(.., answer)| !answer.is_closed()) {
            match message_of(shard, queue, &name, None) {
                Ok(Some(message)) => match round.pay(shard, || payer.map(|of| *of), message) {
                    Ok(()) => round.sources.push(Source::Asked(answer)),
                    Err(fault) => drop(answer.send(Err(fault))),
                },
                other => drop(answer.send(other.map(|_| None))),
            }
        }
        // A run on request goes alone, so that a due time sees it as unfinished.
        for _ in 0..if round.sources.is_empty() { bounds::schedules_a_round() } else { 0 } {
            let Some(name) = busy.due.pop_first() else { break };
            match round.add_due(shard, queue, &name) {
                Ok(false) => {
                    busy.failed.remove(&name);
                    self.place(shard, queue, &name);
                }
                Ok(true) => {}
                Err(fault) => busy.fail(shard, Source::Due(name, 0), &fault),
            }
            if round.messages.len() >= bounds::schedules_a_round() {
                break;
            }
        }
        let Round { sources, mut messages, charges, .. } = round;
        busy.charges = charges;
        if messages.is_empty() && busy.due.is_empty() && busy.failed.is_empty() {
            return set_mark(shard, queue, None);
        }
        // It stays while a schedule fails: a write that has failed may still show up after a restart.
        set_mark(shard, queue, Some(ends));
        busy.is_working = true;
        self.busy.insert(queue, busy);
        let (tell, durable) = oneshot::channel();
        shard.answer_when_durable(tell, Ok(()));
        let (listed, time) = (shard.shared.registry.by_id(queue), shard.time.clone());
        let marked = async move {
            durable.await.unwrap_or_else(|_| Err(crate::owner::command::stopping()))?;
            if let Some(listed) = listed.filter(|_| !messages.is_empty()) {
                listed.classify(&mut messages, &time).await?;
            }
            Ok(messages)
        };
        self.work.push(Box::pin(async move { (queue, Done::Marked(sources, marked.await)) }));
    }

    pub(crate) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        (publishes, deliveries): (&mut Publishes, &mut Deliveries),
        (queue, done): (QueueId, Done),
    ) {
        let Some(busy) = self.busy.get_mut(&queue) else { return };
        busy.is_working = false;
        match done {
            Done::Marked(sources, Ok(_)) if sources.is_empty() => self.advance(shard, queue),
            Done::Marked(sources, Ok(messages)) => {
                let (tell, answers) = oneshot::channel();
                publishes.accept(
                    shard,
                    deliveries,
                    queue,
                    (messages, Vec::new(), Default::default()),
                    None,
                    tell,
                );
                busy.is_working = true;
                self.work.push(Box::pin(async move {
                    let lost = |_| Err(Fault::Unknown("the publish got no answer".into()));
                    (queue, Done::Published(sources, answers.await.unwrap_or_else(lost)))
                }));
            }
            Done::Marked(sources, Err(fault)) | Done::Published(sources, Err(fault)) => {
                busy.charges.drain(..).flatten().for_each(|of| of.settle(Err(&fault)));
                sources.into_iter().for_each(|source| busy.fail(shard, source, &fault));
                busy.retry_at.get_or_insert(shard.time.elapsed() + RETRY);
            }
            Done::Published(sources, Ok(answers)) => {
                for (charge, answer) in busy.charges.drain(..).zip(&answers) {
                    charge.into_iter().for_each(|of| of.settle(answer.as_ref()));
                }
                for (source, answer) in sources.into_iter().zip(answers) {
                    match (source, answer) {
                        (source, Err(fault)) => busy.fail(shard, source, &fault),
                        (Source::Asked(answer), Ok(stored)) => busy.ran.push((stored, answer)),
                        (Source::Due(name, due_ms), Ok(_)) => {
                            busy.confirmed.push((name.clone(), due_ms));
                            busy.failed.remove(&name);
                            busy.due.insert(name);
                        }
                    }
                }
                self.look(shard, queue);
            }
            // A reload has brought an earlier mark back.
            Done::Read(from, ..) if mark_of(shard, queue) != Some(&from) => self.look(shard, queue),
            Done::Read(.., Err(fault)) => busy.fail_all(shard, &fault),
            Done::Read(_, to, Ok(found)) => {
                for (name, found) in found {
                    let Some(schedule) = shard.state.schedule(queue, &name) else { continue };
                    let mut progress = schedule.progress;
                    progress.done_ms = progress.done_ms.max(found.done_ms);
                    found.last.into_iter().for_each(|run| progress.note(run));
                    shard.change_timetable(queue, Change::Progress(name, progress));
                }
                self.begin(shard, queue, to);
            }
        }
        self.set_timer(shard);
    }
}
