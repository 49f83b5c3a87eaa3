//! Which commands may take the last part of the reserve.

use super::{Command, Deed, ScheduleCommand};
use crate::reserve::Class;

impl Command {
    /// One that writes nothing counts as freeing space.
    pub(crate) const fn class(&self) -> Class {
        match self {
            Self::Task(task) => task.class,
            Self::Redrive(..)
            | Self::One(_, _, Deed::RunNow(_))
            | Self::Schedule(_, ScheduleCommand::Pause(..) | ScheduleCommand::Run(..)) => {
                Class::Bookkeeping
            }
            // These are admitted where it is known what they write.
            Self::Publish(..)
            | Self::Receive(..)
            | Self::Transfer(..)
            | Self::Replay(..)
            | Self::Schedule(_, ScheduleCommand::Set(..)) => Class::FreesSpace,
            // A delivery ends only once, and no new ones begin.
            Self::Settle(..)
            | Self::Purge(..)
            | Self::PurgeDead(..)
            | Self::RemoveMoved(..)
            | Self::One(_, _, Deed::Cancel(..) | Deed::Look(..) | Deed::Locate(_))
            | Self::Schedule(_, ScheduleCommand::Delete(..) | ScheduleCommand::Show(..))
            | Self::Schedule(_, ScheduleCommand::List(..))
            | Self::Waiting(..)
            | Self::Search(..)
            | Self::Dead(..)
            | Self::PeekDead(..) => Class::FreesSpace,
        }
    }
}
