//! Excerpts of unfinished messages, in queues that keep outcomes: an outcome takes its message's along, so that a search finds it.
//!
//! One is made when a message is in memory anyway. An ack whose excerpt is missing, as after a restart, waits for a read.

use super::{Loaded, Mode, Shard, Sink, Sources, Wanted, read_places, wanted};
use crate::api::{Fault, QueueId, Seq, StoredMessage, Verb};
use crate::message::Excerpt;
use crate::owner::command::Command;
use crate::tree::CollectTree;
use std::collections::BTreeMap;
use std::sync::Arc;

/// About how many a shard holds, of at most 1 KiB each.
const EXCERPTS_MAX: usize = 4_096;

pub(crate) type Excerpts = BTreeMap<(QueueId, Seq), Arc<Excerpt>>;

/// An ack, and the excerpts that it has waited for.
pub(crate) struct ReadExcerpts(Command, Excerpts);

impl<D: Sink> Shard<D> {
    pub(crate) fn keeps_outcomes(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|of| of.meta.settings.result_retention_ms > 0)
    }

    /// These messages may finish soon.
    pub(crate) fn note_excerpts<'a>(
        &mut self,
        queue: QueueId,
        messages: impl IntoIterator<Item = &'a StoredMessage>,
    ) {
        if self.keeps_outcomes(queue) {
            self.add_excerpts(messages.into_iter().map(|of| excerpt(queue, of)).collect_tree());
        }
    }

    pub(crate) fn add_excerpts(&mut self, new: Excerpts) {
        while self.excerpts.len() > EXCERPTS_MAX {
            self.excerpts.pop_first();
        }
        self.excerpts.extend(new);
    }

    /// Gives the command back, unless it is an ack that has to wait.
    pub(crate) fn read_excerpts_first(&mut self, command: Command) -> Option<Command>
    where
        D: From<Box<ReadExcerpts>>,
    {
        let &Command::Settle(queue, Verb::Ack, ref receipts, ..) = &command else {
            return Some(command);
        };
        let state = self.keeps_outcomes(queue).then(|| self.state.queue(queue));
        let Some(state) = state.flatten() else { return Some(command) };
        let ids = receipts.iter().filter_map(|receipt| self.shared.receipts.read(queue, receipt));
        let lacking = ids.filter(|id| !self.excerpts.contains_key(&(queue, id.seq)));
        let lacking = lacking.filter(|id| state.known(id).is_some());
        let lacking = Vec::from_iter(lacking.map(|id| wanted(state, id.seq, id.place)));
        let sources = (!lacking.is_empty()).then(|| self.sources(queue));
        let Some(sources) = sources.flatten() else { return Some(command) };
        // What cannot be read is acknowledged all the same.
        let work = self.block(move || read_excerpts(&sources, &lacking));
        self.spawn(async move { Box::new(ReadExcerpts(command, work.await.unwrap_or_default())) });
        None
    }

    /// Gives the ack back, if it can still be done.
    pub(crate) fn excerpts_read(
        &mut self,
        ReadExcerpts(ack, read): ReadExcerpts,
    ) -> Option<Command> {
        if self.mode != Mode::Running {
            ack.refuse(&Fault::Unavailable("the shard is being loaded; nothing was done".into()));
            return None;
        }
        self.excerpts.extend(read);
        Some(ack)
    }
}

/// Reads few messages at a time, as each is read whole. Blocks.
pub(crate) fn read_excerpts(sources: &Sources, messages: &[Wanted]) -> Excerpts {
    let found = messages.chunks(16).flat_map(|some| read_places(sources, some.to_vec()).found);
    found.map(|Loaded { message, .. }| excerpt(sources.queue, &message)).collect_tree()
}

fn excerpt(queue: QueueId, of: &StoredMessage) -> ((QueueId, Seq), Arc<Excerpt>) {
    ((queue, of.seq), Arc::new(Excerpt::of(&of.content)))
}
