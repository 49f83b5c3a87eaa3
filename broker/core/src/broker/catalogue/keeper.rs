//! Writes the catalogue's records to its log, or to the journal of its cluster.

use super::{Agreed, Unchanged};
use crate::api::Fault;
use crate::catalogue::{Catalogue, Record};
use crate::logs::{CATALOGUE, open_whole};
use crate::reserve::{Account, Class};
use crate::task::{Boxed, boxed, spawn_blocking};
use plimsoll::error::{Outcome, Stopped};
use plimsoll::{Log, NewRecord, Node, Offset, WriteClass};
use std::sync::Arc;

/// Records of a compaction that are appended at once, and their bytes.
const COMPACTION_PART: usize = 1_000;
const COMPACTION_PART_BYTES: usize = 800_000;

/// The catalogue with its log.
#[derive(Debug)]
pub(in crate::broker) struct Keeper {
    pub(in crate::broker) catalogue: Catalogue,
    pub(in crate::broker) log: Log,
    pub(in crate::broker) node: Node,
    /// Records since the last compaction.
    pub(in crate::broker) since: u64,
    /// The log holds a change that is not in the catalogue: only a start reads it.
    pub(in crate::broker) is_behind: bool,
    /// The log ends with the mark of a cluster.
    pub(in crate::broker) is_marked: bool,
    /// In a cluster, records go there and not to the log.
    pub(in crate::broker) agreed: Option<Agreed>,
    /// That of its data directory, once the shards are loaded.
    pub(in crate::broker) account: Option<Arc<Account>>,
}

impl Keeper {
    pub(in crate::broker) const fn new(
        catalogue: Catalogue,
        log: Log,
        node: Node,
        since: u64,
    ) -> Self {
        Self {
            catalogue,
            log,
            node,
            since,
            is_behind: false,
            is_marked: false,
            agreed: None,
            account: None,
        }
    }

    /// Refuses what the reserve cannot pay for.
    pub(in crate::broker) fn admit(&self, class: Class, bytes: usize) -> Result<(), Fault> {
        let Some(account) = &self.account else { return Ok(()) };
        account.set_catalogue(self.catalogue.records());
        account.admit_record(
            class,
            bytes as u64,
            if self.agreed.is_some() { 0 } else { self.log.room() },
        )
    }

    /// Writes a record and applies it.
    pub(in crate::broker) fn write<'a>(
        &'a mut self,
        record: &'a Record,
    ) -> Boxed<'a, Result<(), Unchanged>> {
        boxed(async move {
            match &mut self.agreed {
                Some(agreed) => match agreed.append(vec![record.encode()], false).await {
                    // Few large records can fill the journal before a compaction is due.
                    Err(Unchanged::Failed(Fault::Invalid(_))) if self.since > 0 => {
                        self.compact().await;
                        return Box::pin(self.write(record)).await;
                    }
                    appended => appended?,
                },
                None => drop(self.append(vec![record.encode()]).await?),
            }
            let applied = self.catalogue.apply(record);
            applied.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
            self.since += record.weight();
            if self.catalogue.wants_compaction(self.since) {
                self.compact().await;
            }
            Ok(())
        })
    }

    async fn append(&mut self, records: Vec<Vec<u8>>) -> Result<Offset, Fault> {
        // Closed is what a failed one is after it could not be opened again.
        if let Some(Stopped::Failed(_) | Stopped::Closed) = self.log.stopped() {
            self.reopen().await?;
        }
        let log = self.log.clone();
        let written = spawn_blocking(move || {
            let records: Vec<_> = records.iter().map(|record| NewRecord::new(record)).collect();
            log.publish(WriteClass::Coordination, &records)
        });
        let written = written.await.map_err(|error| Fault::Unknown(error.to_string().into()))?;
        match written {
            Ok(done) => Ok(done.first),
            Err(error) => Err(match error.outcome() {
                Outcome::NotWritten => {
                    Fault::Unavailable(format!("the catalogue cannot be written: {error}").into())
                }
                Outcome::Unknown => Fault::Unknown(error.to_string().into()),
            }),
        }
    }

    /// Opens the log again that has failed, so that a disk that failed for a while needs no restart.
    async fn reopen(&mut self) -> Result<(), Fault> {
        let node = self.node.clone();
        let opened = spawn_blocking(move || open_whole(&node, CATALOGUE, true));
        let opened = opened.await.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
        let log = opened.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
        // All that was confirmed is in the catalogue.
        if log.tail() != self.log.durable() {
            // A record whose outcome was not known is there.
            self.is_behind = true;
            let why = "the catalogue holds a change that was not confirmed: restart the broker";
            return Err(Fault::Unavailable(why.into()));
        }
        self.log = log;
        Ok(())
    }

    /// Writes what stands for all before it, and frees that. A failure costs nothing but space.
    async fn compact(&mut self) {
        self.since = 0;
        step!("catalogue_compact", return);
        let mut records = Vec::new();
        for record in self.catalogue.compaction() {
            match record {
                Record::Carried(change) if self.agreed.is_none() => {
                    records
                        .extend(change.split().into_iter().map(|of| Record::Carried(of).encode()));
                }
                record => records.push(record.encode()),
            }
        }
        if self.admit(Class::Bookkeeping, records.iter().map(Vec::len).sum()).is_err() {
            return;
        }
        if let Some(agreed) = &mut self.agreed {
            if let Err(error) = agreed.append(records, true).await.map_err(Unchanged::fault) {
                tracing::warn!(%error, "the catalogue cannot be compacted");
            }
            return;
        }
        let mut begin = None;
        // A part at a time: the log takes no more at once. Nothing else is written between, as this holds the catalogue.
        while !records.is_empty() {
            let mut bytes = 0;
            let part = records.iter().take(COMPACTION_PART).take_while(|record| {
                bytes += record.len();
                bytes <= COMPACTION_PART_BYTES
            });
            let len = part.count().max(1);
            let rest = records.split_off(len);
            match self.append(std::mem::replace(&mut records, rest)).await {
                Ok(first) => begin = begin.or(Some(first)),
                Err(error) => {
                    tracing::warn!(%error, "the catalogue cannot be compacted");
                    return;
                }
            }
        }
        let Some(first) = begin else { return };
        step!("catalogue_free", return);
        let log = self.log.clone();
        let freed = spawn_blocking(move || log.truncate_before(first)).await;
        if let Ok(Err(error)) = freed {
            tracing::warn!(%error, "old records of the catalogue cannot be deleted");
        }
    }
}
