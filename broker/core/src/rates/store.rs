//! Daily quotas to the disk and back: once a minute, and at a stop. The records are in `broker/FORMAT.md`.

use super::Limiter;
use super::ledger::Ledger;
use super::quota::{BYTES, Count, MESSAGES, SLOT};
use crate::logs::QUOTAS;
use crate::logs::background::{Failed, Task, new_failure, read_back, reopen};
use crate::task::spawn_blocking;
use plimsoll::{Log, NewRecord, Node, WriteClass};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

const EVERY: Duration = Duration::from_secs(60);
/// How long the end of a broker waits for the last write.
const STOP_MAX: Duration = Duration::from_secs(2);
/// Records of one append.
const BATCH: usize = 200;
/// The most counts of one record.
const COUNTS: usize = 32;
/// All accounts are written again when the log has so many records for each.
const RECORDS_AN_ACCOUNT: usize = 128;
/// A slot beyond the year 10,000 is no time, and would overflow.
const SLOT_MAX: u64 = 253_402_300_800_000_000 / SLOT;

/// A part of one account.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    v: u8,
    tenant: Arc<str>,
    /// The one that its last token named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tier: Option<Arc<str>>,
    /// Version 1: what this node has counted without tallies, each as slot, messages and bytes. A later record replaces those it names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    slots: Vec<(u64, u64, u64)>,
    /// Version 2: all other counts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    counts: Vec<Count>,
}

#[derive(Debug, Default)]
struct StoredAccount {
    tier: Option<Arc<str>>,
    slots: BTreeMap<u64, [u64; 2]>,
    counts: Vec<Count>,
}

/// What the log holds.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    accounts: BTreeMap<Arc<str>, StoredAccount>,
    records: usize,
}

impl Stored {
    /// A log that cannot be read keeps no broker from starting. Blocks.
    pub(crate) fn read(node: &Node) -> Self {
        let mut stored = Self::default();
        if let Err(error) = read_back(node, QUOTAS, Log::head, |of| stored.take(&of.payload)) {
            tracing::error!(%error, "daily quotas cannot be read; what was used may be forgotten");
        }
        stored
    }

    /// What is not a record is skipped.
    pub(super) fn take(&mut self, payload: &[u8]) {
        self.records += 1;
        let record = serde_json::from_slice(payload);
        let Ok(Record { v: 1 | 2, tenant, tier, slots, counts }) = record else { return };
        let known = self.accounts.entry(tenant).or_default();
        known.tier = tier;
        known
            .slots
            .extend(slots.into_iter().map(|(slot, messages, bytes)| (slot, [messages, bytes])));
        known.counts.extend(counts);
    }

    /// Fills a ledger, and says when the newest slot began.
    pub(super) fn restore(&self, ledger: &mut Ledger) -> u64 {
        let (mut newest, by) = (0, (ledger.source.0, 0));
        ledger.stored = ledger.changes.next();
        for (tenant, StoredAccount { tier, slots, counts }) in &self.accounts {
            let account = ledger.accounts.entry(Arc::clone(tenant)).or_default();
            account.token_tier.clone_from(tier);
            let own = slots.iter().map(|(&slot, &taken)| Count { slot, by, taken, back: [0; 2] });
            for count in own.chain(counts.iter().copied()).filter(|of| of.slot <= SLOT_MAX) {
                account.quota.merge(count, ledger.stored);
                newest = newest.max(count.slot);
            }
        }
        newest * SLOT
    }
}

impl Ledger {
    /// The records for what has changed since the last call, or for `all`.
    pub(super) fn take_records(&mut self, all: bool) -> Vec<Vec<u8>> {
        let stored = std::mem::replace(&mut self.stored, self.changes.version);
        let mut records = Vec::new();
        for (name, account) in &self.accounts {
            let changed = account.quota.changed_after(if all { 0 } else { stored });
            let (own, counts): (Vec<_>, Vec<_>) =
                changed.partition(|of| of.by == (self.source.0, 0));
            let mut write = |v, slots, counts| {
                let (tenant, tier) = (Arc::clone(name), account.token_tier.clone());
                records.extend(serde_json::to_vec(&Record { v, tenant, tier, slots, counts }));
            };
            if !own.is_empty() {
                let slots = own.iter().map(|of| (of.slot, of.used(MESSAGES), of.used(BYTES)));
                write(1, slots.collect(), Vec::new());
            }
            counts.chunks(COUNTS).for_each(|some| write(2, Vec::new(), some.to_vec()));
        }
        records
    }
}

/// The task that tidies the ledger and writes the quotas. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Keeping(Task);

impl Keeping {
    pub(crate) fn start(limiter: Arc<Limiter>, node: Node, stored: &Stored) -> Self {
        Self(Task::start(|stop| run(limiter, node, stored.records, stop)))
    }

    /// Writes what is not written yet, if the disk lets it.
    pub(crate) async fn stop(&self) {
        if self.0.stop(STOP_MAX).await.is_some() {
            tracing::warn!("the disk hangs: the last minute of the daily quotas is lost");
        }
    }
}

async fn run(limiter: Arc<Limiter>, node: Node, mut count: usize, mut stop: oneshot::Receiver<()>) {
    let (mut log, mut has_failed) = (None, false);
    loop {
        let stops = tokio::select! { () = sleep(EVERY) => false, _ = &mut stop => true };
        let (records, is_all) = {
            let (mut ledger, now) = limiter.ledger();
            ledger.tidy(now);
            let is_all = has_failed || count > RECORDS_AN_ACCOUNT * ledger.accounts.len().max(8);
            (ledger.take_records(is_all), is_all)
        };
        if !records.is_empty() {
            count = records.len() + if is_all { 0 } else { count };
            let (node, had) = (node.clone(), log.take());
            let write = move || append(&node, had, &records, is_all);
            let Ok(result) = spawn_blocking(write).await else { return };
            if let Some(why) = new_failure(&mut has_failed, &result) {
                tracing::info!(%why, "daily quotas cannot be written; they wait in memory");
            }
            log = result.ok();
        }
        if stops {
            return;
        }
    }
}

/// If the records are of all accounts, those before them are freed. Blocks.
fn append(node: &Node, log: Option<Log>, records: &[Vec<u8>], is_all: bool) -> Result<Log, Failed> {
    let log = reopen(node, QUOTAS, log)?;
    let before = log.durable();
    for some in records.chunks(BATCH) {
        let some: Vec<_> = some.iter().map(|record| NewRecord::new(record)).collect();
        log.publish(WriteClass::Publish, &some)?;
    }
    if is_all {
        log.truncate_before(before)?;
    }
    Ok(log)
}
