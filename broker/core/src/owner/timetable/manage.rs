//! Sets, shows, pauses and deletes schedules.

use super::{Asked, Sink, Timetables};
use crate::api::{
    Fault, QueueId, SCHEDULES_MAX, ScheduleDefinition, ScheduleRun, ScheduleSelection, ScheduleView,
};
use crate::name::QueueName;
use crate::owner::command::{Replaced, ScheduleCommand, Shown};
use crate::owner::shard::Shard;
use crate::reserve::Class;
use crate::share::{self, Who};
use crate::throttle::check_order;
use crate::timetable::{Change, Progress, Run, Schedule, Setter, Times, Timetable, size};
use std::ops::Bound;

/// The most bytes of all schedules of a shard. They are in memory, and in each snapshot.
const SHARD_BYTES: usize = 16 << 20;
/// The most runs on request that wait in one queue.
const ASKED_MAX: usize = 1_000;
/// So many next times are in the response to a change.
const NEXT: usize = 5;

fn check_room(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    name: &QueueName,
    definition: &ScheduleDefinition,
    Setter { tenant, prefix, .. }: &Setter,
) -> Result<(), Fault> {
    let old = shard.state.schedule(queue, name).map(|of| size(name, &of.definition));
    let count = shard.state.timetable(queue).map_or(0, |of| of.schedules.len());
    let more = size(name, definition).saturating_sub(old.unwrap_or(0));
    let bytes = shard.state.schedule_bytes;
    let own_count = || {
        tenant
            .as_ref()
            .zip(shard.state.timetable(queue))
            .map_or(0, |(tenant, of)| of.used_by(tenant).0)
    };
    let is_covered =
        |id| shard.queues.get(&id).is_some_and(|of| of.meta.name.as_str().starts_with(prefix));
    let own = |(id, of): (QueueId, &Timetable)| match tenant {
        Some(tenant) => of.used_by(tenant).1,
        None if is_covered(id) => of.bytes,
        None => 0,
    };
    let own_bytes = || shard.state.timetables().map(own).sum();
    let why = if old.is_none() && count >= SCHEDULES_MAX {
        format!("a queue has at most {SCHEDULES_MAX} schedules")
    } else if more > 0 && bytes + more > SHARD_BYTES {
        format!("the schedules of a shard take at most {} MiB", SHARD_BYTES >> 20)
    } else if !share::fits(old.is_none().into(), (count, SCHEDULES_MAX), own_count) {
        share::spent("the schedules of this queue")
    } else if (tenant.is_some() || !prefix.is_empty())
        && !share::fits(more, (bytes, SHARD_BYTES), own_bytes)
    {
        share::spent("the space for the schedules of this shard")
    } else {
        return Ok(());
    };
    Err(Fault::Invalid(why.into()))
}

fn has_room(asked: &[Asked], payer: Option<&Who>) -> bool {
    let own = || asked.iter().filter(|of| of.1.as_deref() == payer).count();
    share::fits(1, (asked.len(), ASKED_MAX), own)
}

impl Timetables {
    pub(crate) fn command(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        command: ScheduleCommand,
    ) {
        if !shard.queues.contains_key(&queue) {
            return command.refuse(shard.no_queue(queue));
        }
        match command {
            ScheduleCommand::Set(name, definition, setter, answer) => {
                let set = self.set(shard, queue, &name, *definition, *setter);
                shard.answer_when_durable(answer, set);
            }
            ScheduleCommand::Show(name, next, answer) => {
                drop(answer.send(Ok(self.show(shard, queue, &name, next))))
            }
            ScheduleCommand::Pause(name, paused, answer) => {
                let progress = shard.state.schedule(queue, &name).map(|of| of.progress);
                let now_ms = shard.time.wall_ms();
                let changes = |of: &Progress| of.paused != paused || !paused && of.is_ahead(now_ms);
                if let Some(mut progress) = progress.filter(changes) {
                    progress.paused = paused;
                    if !paused {
                        progress.go_on_from(now_ms);
                    }
                    self.change(shard, queue, &name, Change::Progress(name.clone(), progress));
                }
                let shown = self.show(shard, queue, &name, NEXT);
                shard.answer_when_durable(answer, Ok(shown));
            }
            ScheduleCommand::Delete(name, answer) => {
                let shown = self.show(shard, queue, &name, 0);
                if shown.is_some() {
                    self.change(shard, queue, &name, Change::Delete(name.clone()));
                }
                shard.answer_when_durable(answer, Ok(shown));
            }
            ScheduleCommand::Run(name, payer, answer) => {
                if shard.state.schedule(queue, &name).is_none() {
                    return drop(answer.send(Ok(None)));
                }
                let asked = &mut self.busy.entry(queue).or_default().asked;
                if !has_room(asked, payer.as_deref()) {
                    let why = format!("{} runs of the queue's schedules wait already", asked.len());
                    return drop(answer.send(Err(Fault::Unavailable(why.into()))));
                }
                asked.push((name, payer, answer));
                self.advance(shard, queue);
            }
            ScheduleCommand::List(selection, of_all, viewer, answer) => {
                let only = (!of_all).then_some(queue);
                drop(answer.send(Ok(self.list(shard, only, viewer.as_deref(), &selection))))
            }
        }
        self.set_timer(shard);
    }

    fn change(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        name: &QueueName,
        change: Change,
    ) {
        shard.change_timetable(queue, change);
        shard.touched.insert(queue);
        self.busy.entry(queue).and_modify(|busy| drop(busy.failed.remove(name)));
        self.place(shard, queue, name);
    }

    fn set(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        name: &QueueName,
        definition: ScheduleDefinition,
        setter: Setter,
    ) -> Result<Replaced, Fault> {
        check_room(shard, queue, name, &definition, &setter)?;
        let runtime = shard.queues.get(&queue).ok_or_else(|| shard.no_queue(queue))?;
        let message = definition.message.of_run(name, Some(0))?;
        check_order(&runtime.meta.settings, &message)?;
        runtime.meta.settings.check_publish(&message)?;
        if runtime.is_topic() && definition.skip_if_unfinished {
            return Err(Fault::Invalid(
                "skip_if_unfinished: no message of a topic is ever finished".into(),
            ));
        }
        let old = shard.state.schedule(queue, name).cloned();
        let mut progress = old.as_ref().map(|of| of.progress).unwrap_or_default();
        let times = |of: &ScheduleDefinition| (of.cron.clone(), of.time_zone.clone(), of.every_ms);
        // Programs set their schedules at each start. That must not skip what is due.
        if old.as_ref().is_none_or(|old| times(&old.definition) != times(&definition)) {
            progress.go_on_from(shard.time.wall_ms());
        }
        let (tenant, payer) =
            match old.as_ref().filter(|of| setter.is_operator && of.who().is_some()) {
                Some(old) => (old.tenant.clone(), old.payer.clone()),
                None => (setter.tenant, setter.payer),
            };
        let new = Schedule { definition, tenant, payer, progress };
        if old.as_ref() != Some(&new) {
            let size =
                |schedule: &Schedule| crate::timetable::size(name, &schedule.definition) as u64;
            shard.admit_schedule(queue, size(&new).saturating_sub(old.as_ref().map_or(0, size)))?;
            let change = Change::Set(name.clone(), Box::new(new));
            shard.admit(Class::of_schedule(&change), change.encode().len() as u64)?;
            self.change(shard, queue, name, change);
        }
        let shown = self.show(shard, queue, name, NEXT).ok_or_else(|| shard.no_queue(queue))?;
        Ok((shown, old.map(|of| of.definition)))
    }

    fn show(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        name: &QueueName,
        next: usize,
    ) -> Option<Shown> {
        let mut shown = self.summary(shard, queue, name, next)?;
        shown.0.message = Some(shard.state.schedule(queue, name)?.definition.message.clone());
        Some(shown)
    }

    fn summary(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        name: &QueueName,
        next: usize,
    ) -> Option<Shown> {
        let Schedule { definition, progress, tenant, .. } = shard.state.schedule(queue, name)?;
        let times = Times::of(definition).ok().filter(|_| !progress.paused);
        let times = times.iter().flat_map(|of| of.all_after(progress.done_ms));
        let run = |run: Run| ScheduleRun {
            id: run.id.to_string(),
            due_ms: run.due_ms,
            published_ms: run.published_ms,
            unfinished: shard.state.is_unfinished(queue, &run, &shard.frame()),
        };
        let view = ScheduleView {
            queue: shard.queues.get(&queue)?.meta.name.to_string(),
            name: name.to_string(),
            cron: definition.cron.clone(),
            time_zone: definition.time_zone.clone(),
            every_ms: definition.every_ms,
            missed: definition.missed,
            skip_if_unfinished: definition.skip_if_unfinished,
            message: None,
            paused: progress.paused,
            next_ms: times.take(next).collect(),
            last: progress.last.map(run),
            skipped_ms: progress.skipped_ms,
            error: None,
        };
        let failed = || self.busy.get(&queue)?.failed.get(name).cloned();
        Some((view, progress.stopped(shard.time.wall_ms()).or_else(failed), tenant.clone()))
    }

    fn list(
        &self,
        shard: &Shard<impl Sink>,
        only: Option<QueueId>,
        viewer: Option<&str>,
        ScheduleSelection { prefix, after, limit }: &ScheduleSelection,
    ) -> Vec<Shown> {
        let all = shard.state.timetables().filter(|(id, _)| only.is_none_or(|only| only == *id));
        let all = all.filter_map(|(id, of)| Some((&shard.queues.get(&id)?.meta.name, id, of)));
        let mut all = Vec::from_iter(all.filter(|(queue, ..)| {
            queue.as_str().starts_with(prefix) && after.as_ref().is_none_or(|of| of.0 <= **queue)
        }));
        all.sort_unstable_by_key(|(queue, ..)| *queue);
        let names = all.into_iter().flat_map(|(queue, id, timetable)| {
            let after = after.as_ref().filter(|of| of.0 == *queue);
            let from = after.map_or(Bound::Unbounded, |of| Bound::Excluded(&of.1));
            let rest = timetable.schedules.range::<QueueName, _>((from, Bound::Unbounded));
            let tenancy = &shard.shared.registry.tenancy;
            rest.filter(move |(_, one)| {
                tenancy.shows(viewer, queue.as_str(), one.tenant.as_deref())
            })
            .map(move |(name, _)| (id, name))
        });
        names.take(*limit).filter_map(|(id, name)| self.summary(shard, id, name, 1)).collect()
    }
}
