//! What an owner is asked about schedules.

use super::ReplyTo;
use crate::api::{Fault, Published, ScheduleDefinition, ScheduleSelection, ScheduleView};
use crate::name::QueueName;
use crate::share::Who;
use crate::timetable::Setter;
use std::sync::Arc;

/// A schedule, why it cannot publish, and its tenant. What of that may be told depends on who asks.
pub(crate) type Shown = (ScheduleView, Option<Fault>, Option<Arc<str>>);

/// Those with a name are answered with none if there is no such schedule.
#[derive(Debug)]
pub(crate) enum ScheduleCommand {
    /// Also answered with the definition that it had.
    Set(QueueName, Box<ScheduleDefinition>, Box<Setter>, ReplyTo<Replaced>),
    /// With so many next times.
    Show(QueueName, usize, ReplyTo<Option<Shown>>),
    Pause(QueueName, bool, ReplyTo<Option<Shown>>),
    Delete(QueueName, ReplyTo<Option<Shown>>),
    /// With who pays for it.
    Run(QueueName, Option<Box<Who>>, ReplyTo<Option<Published>>),
    /// With `true`, of all queues of the shard. With the tenant that the asker is confined to.
    List(ScheduleSelection, bool, Option<String>, ReplyTo<Vec<Shown>>),
}

pub(crate) type Replaced = (Shown, Option<ScheduleDefinition>);

impl ScheduleCommand {
    pub(in crate::owner) fn refuse(self, fault: Fault) {
        match self {
            Self::Set(.., answer) => drop(answer.send(Err(fault))),
            Self::Show(.., answer) | Self::Pause(.., answer) | Self::Delete(_, answer) => {
                drop(answer.send(Err(fault)))
            }
            Self::Run(.., answer) => drop(answer.send(Err(fault))),
            Self::List(.., answer) => drop(answer.send(Err(fault))),
        }
    }
}
