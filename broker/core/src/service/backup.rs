//! Backups and restores. The node that is asked collects a backup from all nodes.

mod collect;
mod nodes;

pub(super) use nodes::serve;

use super::caller::Local;
use super::{Caller, Error, IfMatch, Operation};
use crate::api::Fault;
use crate::backup::{self, Failed, Hash, Record};
use crate::broker::backup::failed;
use crate::broker::{RestoreNeeds, RestorePart, restore};
use crate::task::{boxed, spawn_blocking};
use bytes::Bytes;
use collect::Collector;

/// A backup that is being read. Dropping it ends it.
#[derive(Debug)]
pub struct Backup {
    caller: Caller,
    collector: Collector,
    /// What was read while the last bytes were hashed. Empty before the last record.
    ahead: Result<Bytes, Failed>,
    /// None after the last record.
    hash: Option<Hash>,
}

impl Backup {
    /// The next bytes of the file, or none after the last. A backup that fails ends with a record that says why.
    pub async fn next(&mut self) -> Option<Bytes> {
        let mut hash = self.hash.take()?;
        let read = match std::mem::replace(&mut self.ahead, Ok(Bytes::new())) {
            Ok(records) if !records.is_empty() => {
                let hashed = spawn_blocking(move || {
                    hash.add(&records);
                    (hash, records)
                });
                let read =
                    self.caller.until_ended(boxed(async { Ok(self.collector.read().await) }));
                self.ahead = read.await.unwrap_or_else(|why| Err(failed(why).try_anew()));
                let (hash, records) = hashed.await.ok()?;
                self.hash = Some(hash);
                return Some(records);
            }
            read => read,
        };
        // Before the last record, so that whoever has it can begin the next backup.
        let (end, mut last) = (boxed(self.collector.end()).await, Vec::new());
        if let Err(why) = read {
            tracing::warn!(why = why.message, "a backup has failed");
            let why =
                if why.reason == "disk" || why.has_passed() { why } else { failed(why.message) };
            backup::put(&mut last, &Record::Failed(why), &[]);
        } else {
            let messages = end.counts.values().map(|count| count.messages).sum();
            self.caller.actor().does(async { self.caller.broker().note_backup(messages) }).await;
            last = hash.seal(end);
        }
        Some(last.into())
    }
}

fn unavailable(failed: Failed) -> Error {
    Fault::Unavailable(failed.message.into()).into()
}

/// All of these need the right `admin`, and fail as the [broker](crate::broker::Broker) does. `docs/reference/http/backup.md` has the
/// order of a restore's steps.
impl Caller {
    /// Begins a backup of the queues whose names have this prefix. One runs at a time.
    pub async fn backup(&self, prefix: &str, skips_damaged: bool) -> Result<Backup, Error> {
        self.check_serving(Operation::Administer).await?;
        self.broker().check_backup(prefix).await?;
        let begin =
            async { Collector::begin(self, prefix, skips_damaged).await.map_err(unavailable) };
        let (collector, opening) = self.until_ended(boxed(begin)).await?;
        Ok(Backup {
            caller: self.clone(),
            collector,
            ahead: Ok(opening),
            hash: Some(Hash::default()),
        })
    }

    /// Checks that the queues among these records can be restored, and changes nothing. Says whether only the last step is left of an
    /// earlier try.
    pub async fn check_restore(
        &self,
        part: RestorePart,
        needs: RestoreNeeds,
    ) -> Result<bool, Error> {
        self.check_serving(Operation::Administer).await?;
        let first = backup::split(&part.records).map_err(Error::invalid)?;
        if let Some(Record::Admin(admin)) = first.and_then(|frame| frame.record) {
            self.announce_prefixes(admin.tokens.into_iter().map(|of| of.grant.prefix).collect())
                .await;
        }
        Ok(self.broker().check_restore(&part.backup, needs, &part.records).await?)
    }

    /// Stores records of one queue. Its own record declares it, in `shard` if one is named. It is safe to repeat.
    pub async fn restore(&self, part: RestorePart, shard: Option<u8>) -> Result<(), Error> {
        self.check_serving(Operation::Administer).await?;
        let first = backup::split(&part.records).map_err(Error::invalid)?;
        let name = match first.and_then(|frame| frame.record) {
            Some(Record::Queue(queue)) => {
                self.actor().does(self.broker().begin_restore(&part.backup, &queue, shard)).await?;
                queue.name
            }
            Some(Record::Message(message)) => message.queue,
            Some(Record::Unfinished(message)) => message.queue,
            Some(Record::Result(outcome) | Record::Trace(outcome)) => outcome.queue,
            Some(Record::Schedule(saved)) => saved.queue,
            _ => return Err(Error::invalid("the body must begin with the record of a queue")),
        };
        self.restore_part(&name, part).await
    }

    /// Lets the queues of a restore be served. Says whether the broker has the tokens, limits and rates among these records.
    pub async fn finish_restore(&self, part: RestorePart) -> Result<bool, Error> {
        self.check_serving(Operation::Administer).await?;
        let admin =
            restore::records(&part.records)?.into_iter().find_map(|(record, _)| match record {
                Record::Admin(admin) => Some(admin),
                _ => None,
            });
        let has_admin = self.actor().does(self.broker().finish_restore(part.backup, admin)).await?;
        self.service.amqp().into_iter().for_each(super::Amqp::adopt_queues);
        self.let_peers_catch_up().await;
        Ok(has_admin)
    }

    /// Deletes the queues with this prefix that a restore has left unfinished, and says how many.
    pub async fn abort_restore(&self, prefix: &str) -> Result<u64, Error> {
        self.check_serving(Operation::Administer).await?;
        let mut queues = self.broker().unrestored().await?;
        queues.retain(|(name, _)| name.as_str().starts_with(prefix));
        for (name, revision) in &queues {
            self.delete(name, Some(IfMatch::OneOf(vec![revision.to_string()]))).await?;
        }
        Ok(queues.len() as u64)
    }
}

impl Local<'_> {
    pub(super) async fn restore_part(&self, part: RestorePart) -> Result<(), Error> {
        Ok(self.broker.restore_part(self.name, part).await?)
    }
}
