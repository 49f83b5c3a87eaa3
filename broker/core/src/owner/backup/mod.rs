//! Backups: a queue is saved while it works, and restored before it does.

mod restore;
mod salvage;
mod save;
mod topic;

pub(super) use restore::{Done, done, store};
pub(crate) use salvage::{lost, mend_events, pad_logs, salvage};
pub(super) use save::{cut, open, pin};

use super::deliver;

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: deliver::Sink + From<Box<Done>> {}

impl<D: deliver::Sink + From<Box<Done>>> Sink for D {}
