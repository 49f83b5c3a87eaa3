//! Schedules: each is asked of its queue's shard.

use super::{Broker, detached};
use crate::access::Principal;
use crate::api::{Fault, Published, ScheduleDefinition, ScheduleSelection};
use crate::audit::Action;
use crate::name::QueueName;
use crate::owner::{Command, ReplyTo, ScheduleCommand, Shown};
use crate::share::Who;
use crate::task::spawn_blocking;
use crate::timetable::Setter;

/// Checks a schedule as far as that can be done without a broker.
///
/// # Errors
/// It could never publish.
pub fn check_schedule(name: &QueueName, definition: &ScheduleDefinition) -> Result<(), Fault> {
    crate::timetable::check(name, definition, crate::api::PAYLOAD_CEILING, 0)
}

impl Broker {
    /// Asks for a change, and notes it in the audit log if `verb` has a word for it. Goes on when the caller leaves.
    async fn change_schedule<T: Send + 'static>(
        &self,
        (queue, name): (&QueueName, QueueName),
        command: impl FnOnce(QueueName, ReplyTo<T>) -> ScheduleCommand + Send + 'static,
        verb: impl FnOnce(&T) -> Option<&'static str> + Send + 'static,
    ) -> Result<T, Fault> {
        let (broker, queue) = (self.clone(), queue.clone());
        detached(async move {
            let command = |id, answer| Command::Schedule(id, command(name.clone(), answer));
            let done = broker.ask(&queue, command).await?;
            if let Some(verb) = verb(&done) {
                let said = format!("{verb} {:?}", name.as_str());
                broker.inner.audit.note(Action::Schedule, Some(queue.as_str()), &said);
            }
            Ok(done)
        })
        .await
    }

    /// Creates or replaces a schedule. Also says whether it is new.
    pub(crate) async fn set_schedule(
        &self,
        queue: &QueueName,
        name: QueueName,
        definition: ScheduleDefinition,
        (principal, payer): (&Principal, Option<Who>),
    ) -> Result<(Shown, bool), Fault> {
        let setter = Box::new(Setter {
            tenant: principal.tenant.clone(),
            payer: payer.filter(|of| of.tier.is_some() || self.limiter().is_on()),
            prefix: principal.grant.prefix.clone(),
            is_operator: principal.grant.has(crate::access::Right::Admin)
                && principal.tenant.is_none()
                && principal.grant.tier.is_none(),
        });
        let (max, now_ms, copy) = (self.bounds().payload_max, self.time().wall_ms(), name.clone());
        // To find that no date matches takes milliseconds: not on a thread that carries publishes.
        let check =
            move || crate::timetable::check(&copy, &definition, max, now_ms).map(|()| definition);
        let checked = spawn_blocking(check).await;
        let definition = checked.map_err(|why| Fault::Unavailable(why.to_string().into()))??;
        let new = Box::new(definition.clone());
        let set = |name, answer| ScheduleCommand::Set(name, new, setter, answer);
        let verb = move |(_, old): &(_, Option<_>)| (*old != Some(definition)).then_some("set");
        let (shown, old) = self.change_schedule((queue, name), set, verb).await?;
        Ok((shown, old.is_none()))
    }

    pub(crate) async fn schedule(
        &self,
        queue: &QueueName,
        name: QueueName,
        next: usize,
    ) -> Result<Option<Shown>, Fault> {
        self.look(queue, |id, to| Command::Schedule(id, ScheduleCommand::Show(name, next, to)))
            .await
    }

    pub(crate) async fn pause_schedule(
        &self,
        queue: &QueueName,
        name: QueueName,
        paused: bool,
    ) -> Result<Option<Shown>, Fault> {
        let pause = move |name, answer| ScheduleCommand::Pause(name, paused, answer);
        let verb = if paused { "pause" } else { "resume" };
        self.change_schedule((queue, name), pause, move |of| of.as_ref().map(|_| verb)).await
    }

    pub(crate) async fn delete_schedule(
        &self,
        queue: &QueueName,
        name: QueueName,
    ) -> Result<Option<Shown>, Fault> {
        let verb = |of: &Option<Shown>| of.as_ref().map(|_| "delete");
        self.change_schedule((queue, name), ScheduleCommand::Delete, verb).await
    }

    pub(crate) async fn run_schedule(
        &self,
        queue: &QueueName,
        name: QueueName,
        payer: Option<Who>,
    ) -> Result<Option<Published>, Fault> {
        let run = |name, answer| ScheduleCommand::Run(name, payer.map(Box::new), answer);
        self.change_schedule((queue, name), run, |stored| stored.as_ref().map(|_| "run")).await
    }

    /// Those of a queue, or of all queues of its shard.
    pub(crate) async fn schedules(
        &self,
        queue: &QueueName,
        selection: ScheduleSelection,
        of_shard: bool,
        viewer: Option<&str>,
    ) -> Result<Vec<Shown>, Fault> {
        let viewer = viewer.map(str::to_owned);
        let list =
            |id, to| Command::Schedule(id, ScheduleCommand::List(selection, of_shard, viewer, to));
        self.look(queue, list).await
    }

    /// One queue with this prefix for each shard that has any.
    pub(crate) fn queue_of_each_shard(&self, prefix: &str) -> Vec<QueueName> {
        let mut all = self.inner.registry.all();
        all.retain(|(name, _)| name.as_str().starts_with(prefix));
        let of_shard = |owner: &crate::owner::Handle| {
            let found = all.iter().find(|(_, of)| of.owner.commands.same_channel(&owner.commands));
            found.map(|(name, _)| name.clone())
        };
        self.inner.owners.all.iter().filter_map(of_shard).collect()
    }
}
