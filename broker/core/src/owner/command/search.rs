//! The windows in which a queue is searched.

use crate::api::{FoundMessage, FoundState};
use crate::event::Place;
use crate::message::Matcher;
use plimsoll::error::ReadError;
use std::fmt;

/// Blocks, and needs no owner.
type Read = Box<dyn FnOnce(&Wish) -> Result<Scanned, ReadError> + Send>;

/// Some messages of one lane, in the states that they had when the owner was asked.
pub(crate) struct Window {
    pub(crate) messages: u64,
    /// Where the next window begins.
    pub(crate) end: Place,
    pub(crate) read: Read,
}

impl fmt::Debug for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Window").field("end", &self.end).finish_non_exhaustive()
    }
}

/// What the windows of one step have in common.
#[derive(Debug)]
pub(crate) struct Wish {
    pub(crate) matcher: Matcher,
    pub(crate) state: Option<FoundState>,
    /// A window is left when so many are found in it.
    pub(crate) most: usize,
    pub(crate) shows_content: bool,
}

/// What was read of a window.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    pub(crate) found: Vec<(Place, FoundMessage)>,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) unreadable: u64,
    /// Where it was left, if that was before its end.
    pub(crate) left_at: Option<Place>,
}
