//! Publishes of running jobs. They pass level hard while the [room for jobs](crate::share::JobRoom) lasts.

use super::job::Job;
use super::{Publishes, Sink};
use crate::api::QueueId;
use crate::owner::shard::Shard;
use crate::share::{Backlog, Disks, QueueGrowth, StoredBytes};
use plimsoll::WriteClass;
use std::sync::Arc;

fn backlog(shard: &Shard<impl Sink>, job: &Job) -> Backlog {
    let tenant = job.messages.first().and_then(|message| message.owner()).map(Arc::from);
    let tenant = tenant.or_else(|| shard.shared.tenant(job.queue));
    tenant.map_or(Backlog::Queue(job.queue.0), Backlog::Tenant)
}

fn sizes(job: &Job, picks: &[(usize, u64)]) -> impl Iterator<Item = u64> {
    picks.iter().map(|(index, _)| job.messages[*index].size() + StoredBytes::OVERHEAD)
}

/// Leaves the picks that fit into the room. If none does, they are admitted or refused as any publish is.
/// Says whether a disk is at level hard.
#[cold]
pub(super) fn choose_class(
    shard: &Shard<impl Sink>,
    job: &mut Job,
    picks: &mut Vec<(usize, u64)>,
) -> bool {
    let account = &shard.shared.account;
    let grown = account.growth.bytes(&backlog(shard, job));
    // The parts of a large message have taken their space already.
    let has_parts = |index| job.written.iter().any(|parts| parts.index == index);
    let written = picks.iter().take_while(|(index, _)| has_parts(*index)).count();
    let room = account.job_room();
    let fit = written + room.fits(grown, sizes(job, &picks[written..]));
    job.class = WriteClass::Publish;
    if fit > 0 && shard.journal.log().takes_follow_ups() && !planted!("follow_ups_refused") {
        job.class = WriteClass::Replicate;
        picks.truncate(fit);
    }
    room.is_hard
}

impl Publishes {
    /// With what is on its way to the disk, and with the dead messages.
    fn bytes_of(&self, shard: &Shard<impl Sink>, queue: QueueId) -> Option<u64> {
        let state = shard.state.queue(queue)?;
        let staged = self.queues.get(&queue)?.staged(shard.queues.get(&queue)?);
        let messages = state.counts().stored() + state.counts().dead + staged.messages;
        Some(state.bytes() + staged.bytes + messages * StoredBytes::OVERHEAD)
    }

    /// Counts follow-ups that are staged next, at level hard.
    #[cold]
    pub(super) fn count_follow_ups(
        &mut self,
        shard: &Shard<impl Sink>,
        job: &Job,
        picks: &[(usize, u64)],
    ) {
        let (account, bytes) = (&shard.shared.account, sizes(job, picks).sum());
        account.take_job_room(bytes);
        if let Some(stored) = self.bytes_of(shard, job.queue)
            && let Some(publishing) = self.queues.get_mut(&job.queue)
        {
            let new = || Box::new(QueueGrowth::new(Arc::clone(&account.growth), stored));
            publishing.growth.get_or_insert_with(new).add(backlog(shard, job), bytes);
        }
    }

    /// Subtracts what a queue has finished, or all its growth once the level has ended.
    #[cold]
    pub(super) fn follow_growth(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        let stored =
            self.bytes_of(shard, queue).filter(|_| shard.shared.account.job_room().is_hard);
        let Some(publishing) = self.queues.get_mut(&queue) else { return };
        match (stored, &mut publishing.growth) {
            (Some(stored), Some(growth)) => growth.follow(stored),
            (_, growth) => *growth = None,
        }
    }
}
