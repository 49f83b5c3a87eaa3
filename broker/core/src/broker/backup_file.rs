//! Puts the catalogue and the cuts of queues into the order of a backup's file.

use super::backup::failed_in;
use crate::api::QueueId;
use crate::backup::{self, CHUNK, Count, Deleted, End, Failed, Head, Record};
use crate::bounds;
use crate::catalogue::Catalogue;
use crate::name::QueueName;
use crate::owner::{Bookmark, Saved};
use std::collections::VecDeque;

/// What a file has before its queues. One with a prefix has nothing of the whole broker.
pub(super) fn opening(catalogue: &Catalogue, created_ms: u64, prefix: &str) -> Vec<u8> {
    let admin = catalogue.admin();
    let admin = prefix.is_empty().then(|| backup::Admin {
        tokens: admin.tokens.values().cloned().collect(),
        needs_tokens: admin.needs_tokens,
        limits: admin.limits.clone(),
        rates: admin.rates.clone(),
    });
    let head = Head::new(created_ms, catalogue.format().broker.to_string());
    let (mut out, changes) = (backup::opening(head, admin), catalogue.topology().durable_changes());
    // So many fit into one request of a restore.
    for some in Vec::from_iter(changes.filter(|of| of.is_within(prefix))).chunks(50) {
        backup::put(&mut out, &backup::Record::Routing(some.iter().cloned().collect()), &[]);
    }
    out
}

/// Ends the records of a queue that was deleted. Its damage does not matter.
pub(super) fn put_deleted(out: &mut Vec<u8>, queue: QueueName, at: &mut Bookmark) {
    backup::put(out, &Record::Deleted(Deleted { queue }), &[]);
    (at.damage, at.is_at_end) = (None, true);
}

/// Enters a queue that has been read into the last record.
pub(crate) fn close(end: &mut End, queue: &QueueName, at: Bookmark) {
    end.counts.extend((at.count != Count::default()).then(|| (queue.clone(), at.count)));
    let more = (at.more_damage > 0).then(|| format!(" (and {} more)", at.more_damage));
    end.damaged.extend(at.damage.map(|why| (queue.clone(), why + &more.unwrap_or_default())));
}

/// The records of some queues, in the order of a file.
#[derive(Debug, Default)]
pub(super) struct Export {
    pub(super) cuts: VecDeque<(QueueId, Saved)>,
    /// In the first of them.
    pub(super) at: Bookmark,
    pub(super) skips_damaged: bool,
    pub(super) end: End,
    /// How many of the queues' own records are written.
    declared: usize,
    pub(super) has_declared: bool,
}

impl Export {
    /// The next records. None between the queues and their messages, and at the end. Blocks.
    pub(super) fn read(
        &mut self,
        exists: impl Fn(QueueId) -> bool,
        finished: impl Fn(QueueId),
    ) -> Result<Vec<u8>, Failed> {
        let mut out = Vec::with_capacity(CHUNK + CHUNK / 8);
        if !self.has_declared {
            for (_, Saved { cut, .. }) in
                self.cuts.range(self.declared..).take(bounds::backup_queues())
            {
                backup::put(&mut out, &Record::Queue(Box::new(cut.record.clone())), &[]);
                self.end
                    .damaged
                    .extend(cut.damage.clone().map(|why| (cut.record.name.clone(), why)));
                self.declared += 1;
            }
            self.has_declared = out.is_empty();
            return Ok(out);
        }
        while out.len() < CHUNK
            && let Some((id, Saved { cut, logs })) = self.cuts.front()
        {
            let (queue, at) = (&cut.record.name, &mut self.at);
            let read = logs.as_ref().map(|logs| logs.read(cut, at, &mut out));
            if !exists(*id) {
                put_deleted(&mut out, queue.clone(), at);
            } else if let Some(Err(why)) = read {
                return Err(failed_in(queue, why));
            } else if let Some(why) = at.damage.as_ref().filter(|_| !self.skips_damaged) {
                return Err(failed_in(queue, why));
            }
            if at.is_at_end || logs.is_none() {
                close(&mut self.end, queue, std::mem::take(at));
                finished(*id);
                self.cuts.pop_front();
            }
        }
        Ok(out)
    }
}
