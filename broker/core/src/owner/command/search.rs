//! The windows in which a queue is searched, and what its owner knows of one waiting message.

use crate::api::{FoundMessage, FoundState, StoredMessage, Waits};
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

impl Wish {
    /// Adds what a message's record says to what is known of its state.
    pub(crate) fn hit(
        &self,
        mut found: FoundMessage,
        stored: &StoredMessage,
        payload: &[u8],
    ) -> FoundMessage {
        (found.id, found.published_ms) = (stored.seq.to_string(), Some(stored.published_ms));
        if let Some(letter) =
            stored.content.dead_letter.as_ref().filter(|_| found.state != FoundState::Dead)
        {
            found.died_in = Some(letter.name.to_string());
            found.reason = Some(letter.reason.name().to_owned());
            found.error = found.error.or_else(|| letter.error.as_deref().map(String::from));
        }
        let mut hit = found;
        if self.shows_content {
            self.matcher.show_message(&mut hit, &stored.content, payload);
        }
        hit
    }
}

/// What was read of a window.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    pub(crate) found: Vec<(Place, FoundMessage)>,
    /// A message was left out because it has the text only inside something longer.
    pub(crate) more_inside: bool,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) unreadable: u64,
    /// Where it was left, if that was before its end.
    pub(crate) left_at: Option<Place>,
}

/// What stands between a ready message and its delivery, apart from what holds up its whole queue.
#[derive(Debug)]
pub(crate) struct Position {
    /// Its throttles, each with the key of its bucket. Another node may count them.
    pub(crate) buckets: Vec<(String, Vec<String>)>,
    /// Other messages with its key hold it back.
    pub(crate) behind_key: Option<Waits>,
    pub(crate) in_line: Waits,
}
