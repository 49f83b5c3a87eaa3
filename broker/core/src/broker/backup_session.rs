//! Pins, cuts and reads the queues that this node leads, for one backup.
//!
//! All queues of all nodes are pinned before any is cut. So the file has every message that was unfinished at one moment in between.
//! Transfers between queues wait from the first pin until after the last cut, so that no dead letter is saved twice.

use super::backup::{BRIEF, Question, Reply, failed, failed_in, shard_of, step};
use super::backup_file::{Export, put_deleted};
use super::{Broker, in_time};
use crate::api::{Fault, QueueId};
use crate::backup::{self, CHUNK, Failed};
use crate::bounds;
use crate::name::QueueName;
use crate::owner::{Bookmark, Command, Cut, Listed, Pins, Saved, elsewhere};
use crate::task::spawn_blocking;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

#[derive(Debug, Default)]
pub(super) struct Session {
    pins: Arc<Pins>,
    /// Until they are cut.
    pinned: BTreeMap<QueueId, (Arc<Listed>, Box<Cut>)>,
    transfers: Vec<OwnedMutexGuard<()>>,
    export: Export,
    /// Those that are read by bookmarks.
    cuts: BTreeMap<QueueId, Saved>,
    /// Cuts on their way from this node, and one on its way to it.
    outgoing: Bytes,
    incoming: Vec<u8>,
}

/// None if the queue was deleted.
fn unless_deleted<T>(
    broker: &Broker,
    (id, name): (QueueId, &QueueName),
    result: Result<T, Fault>,
) -> Result<Option<T>, Failed> {
    broker.inner.registry.by_id(id).map(|_| result.map_err(|why| failed_in(name, why))).transpose()
}

impl Session {
    pub(super) fn new(pins: Arc<Pins>) -> Self {
        Self { pins, ..Self::default() }
    }

    pub(super) async fn answer(
        &mut self,
        broker: &Broker,
        question: Question,
    ) -> Result<Reply, Failed> {
        let mut reply = Reply::default();
        match question {
            Question::Pin(prefix) => reply.pinned = self.pin(broker, &prefix).await?,
            Question::Cut(skips_damaged) => self.cut(broker, skips_damaged).await?,
            Question::GoOn => self.go_on(broker).await?,
            Question::Read => reply = self.read(broker).await?,
            Question::Cuts(from) => reply = self.send_cuts(broker, from).await?,
            Question::TakeCut(from, bytes) => {
                self.incoming.truncate(from);
                self.incoming.extend_from_slice(&bytes);
            }
            Question::ReadFrom(id, name, at, has_sent) => {
                if has_sent {
                    let bytes = take(&mut self.incoming);
                    let cut =
                        spawn_blocking(move || serde_json::from_slice::<Arc<Cut>>(&bytes)).await;
                    let cut = cut.map_err(failed)?.map_err(failed)?;
                    self.cuts.extend(
                        (cut.record.name == name).then_some((id, Saved { cut, logs: None })),
                    );
                }
                reply = self.read_from(broker, (id, name), at).await?;
            }
            Question::Begin | Question::End | Question::Keep(..) => {}
        }
        Ok(reply)
    }

    async fn pin(&mut self, broker: &Broker, prefix: &str) -> Result<Vec<QueueId>, Failed> {
        let (inner, cluster, mut new) = (&broker.inner, broker.cluster(), Vec::new());
        broker.catch_up().await.map_err(failed)?;
        let mut queues = inner.registry.all();
        queues.retain(|(name, listed)| {
            name.as_str().starts_with(prefix)
                && !self.pinned.contains_key(&listed.id)
                && cluster.is_none_or(|of| of.serves(shard_of(listed.id)))
        });
        for some in queues.chunks(bounds::backup_queues()) {
            let all =
                join_all(some.iter().map(|(_, listed)| pin(broker, &self.pins, listed))).await;
            for ((name, listed), one) in some.iter().zip(all) {
                if let Some((cut, transfers)) = unless_deleted(broker, (listed.id, name), one)? {
                    self.transfers.push(transfers);
                    self.pinned.insert(listed.id, (Arc::clone(listed), cut));
                    new.push(listed.id);
                }
            }
        }
        Ok(new)
    }

    async fn cut(&mut self, broker: &Broker, skips_damaged: bool) -> Result<(), Failed> {
        broker.catch_up().await.map_err(failed)?;
        let mut pinned = Vec::from_iter(take(&mut self.pinned).into_values());
        // A restore needs a topic before its subscriptions.
        pinned.sort_by_cached_key(|(_, cut)| {
            (cut.record.settings.subscription.is_some(), cut.record.name.clone())
        });
        while !pinned.is_empty() {
            let some = pinned.drain(..bounds::backup_queues().min(pinned.len()));
            for one in join_all(some.map(|(listed, begun)| cut(broker, listed, begun))).await {
                let Some((id, saved)) = one? else { continue };
                if let Some(why) = saved.cut.damage.as_ref().filter(|_| !skips_damaged) {
                    return Err(failed_in(&saved.cut.record.name, why).because(BRIEF));
                }
                self.export.cuts.push_back((id, saved));
            }
        }
        self.export.skips_damaged = skips_damaged;
        Ok(())
    }

    /// A leader that was replaced before the last cut lacks what its successor has confirmed, and has not held its transfers.
    async fn go_on(&mut self, broker: &Broker) -> Result<(), Failed> {
        if take(&mut self.transfers).is_empty() {
            return Ok(());
        }
        let mut leads = BTreeMap::new();
        for (id, saved) in &self.export.cuts {
            let lead = saved.logs.as_ref().and_then(|logs| logs.store().lead());
            leads.extend(lead.map(|of| ((shard_of(*id), of.term()), of)));
        }
        for probe in Vec::from_iter(leads.into_values().map(|lead| lead.probe())) {
            let holds = async { probe.await.map_err(|_| elsewhere()) };
            in_time(broker.inner.options.answer_max, holds).await.map_err(failed)?;
        }
        Ok(())
    }

    fn advance(&self, id: QueueId, cut: &Cut, at: &Bookmark) {
        self.pins.lock().get(&id).into_iter().for_each(|pin| pin.advance(cut, at));
    }

    async fn read(&mut self, broker: &Broker) -> Result<Reply, Failed> {
        let (mut export, pins) = (take(&mut self.export), Arc::clone(&self.pins));
        let (registry, had_declared) = (Arc::clone(&broker.inner.registry), export.has_declared);
        let unpin = move |id| drop(pins.lock().remove(&id));
        let read = move || (export.read(|id| registry.by_id(id).is_some(), unpin), export);
        let (records, export) = spawn_blocking(read).await.map_err(failed)?;
        self.export = export;
        if let Some((id, saved)) = self.export.cuts.front() {
            self.advance(*id, &saved.cut, &self.export.at);
        }
        let records = Bytes::from(records?);
        let end = (had_declared && records.is_empty()).then(|| take(&mut self.export.end));
        Ok(Reply { records, end, ..Reply::default() })
    }

    async fn send_cuts(&mut self, broker: &Broker, from: usize) -> Result<Reply, Failed> {
        let Export { mut cuts, end, .. } = take(&mut self.export);
        if from == 0 {
            cuts.retain(|(_, saved)| !saved.cut.is_empty());
            self.cuts.extend(cuts.iter().cloned());
            let is_replicated = broker.cluster().is_some();
            let encode = move || {
                let mut out = Vec::new();
                for (id, Saved { cut, .. }) in cuts {
                    let json = is_replicated.then(|| serde_json::to_vec(&cut)).transpose()?;
                    backup::put_cut(&mut out, (id, &cut.record.name), &json.unwrap_or_default());
                }
                serde_json::Result::Ok(out)
            };
            self.outgoing = spawn_blocking(encode).await.map_err(failed)?.map_err(failed)?.into();
        }
        let records = self.outgoing.split_to(CHUNK.min(self.outgoing.len()));
        Ok(Reply { records, end: Some(end), ..Reply::default() })
    }

    async fn read_from(
        &mut self,
        broker: &Broker,
        (id, name): (QueueId, QueueName),
        mut at: Bookmark,
    ) -> Result<Reply, Failed> {
        let registry = &broker.inner.registry;
        if let Some(listed) = registry.by_id(id) {
            let Some(Saved { cut, logs }) = self.cuts.get(&id).cloned() else {
                return Ok(Reply::default());
            };
            // Only this question shows that the last reply has arrived.
            self.advance(id, &cut, &at);
            let logs = match logs.filter(|logs| !logs.store().is_deposed()) {
                Some(logs) => logs,
                None => step(broker, &listed, Command::open_logs)
                    .await
                    .map_err(|why| failed_in(&name, why))?,
            };
            let from = at.clone();
            let read = spawn_blocking(move || {
                let (mut out, mut to) = (Vec::with_capacity(CHUNK + CHUNK / 8), from.clone());
                logs.read(&cut, &mut to, &mut out)?;
                Ok((!logs.lacks(&cut, &from)).then_some((out, to)))
            });
            if let Some(read) = unless_deleted(broker, (id, &name), read.await.map_err(failed)?)? {
                let why =
                    "a leader did not know of the backup, and freed messages that the backup needs";
                let (out, to) = read.ok_or_else(|| failed_in(&name, why).try_anew())?;
                if to.is_at_end && to.damage.is_none() {
                    self.cuts.remove(&id);
                }
                return Ok(Reply { records: out.into(), bookmark: Some(to), ..Reply::default() });
            }
        }
        // A node that has just started may not know the queue yet.
        broker.catch_up().await.map_err(failed)?;
        if registry.by_id(id).is_some() {
            return Err(failed_in(&name, elsewhere()));
        }
        let mut out = Vec::new();
        put_deleted(&mut out, name, &mut at);
        Ok(Reply { records: out.into(), bookmark: Some(at), ..Reply::default() })
    }
}

async fn pin(
    broker: &Broker,
    pins: &Pins,
    queue: &Arc<Listed>,
) -> Result<(Box<Cut>, OwnedMutexGuard<()>), Fault> {
    let mover = broker.inner.transfers.mover(Arc::clone(queue));
    let transfers = in_time(broker.inner.options.answer_max, mover.hold()).await?;
    let pin = Arc::clone(pins.lock().entry(queue.id).or_default());
    Ok((step(broker, queue, |id, answer| Command::pin(id, pin, answer)).await?, transfers))
}

async fn cut(
    broker: &Broker,
    queue: Arc<Listed>,
    begun: Box<Cut>,
) -> Result<Option<(QueueId, Saved)>, Failed> {
    let name = begun.record.name.clone();
    let saved = step(broker, &queue, |id, answer| Command::cut(id, begun, answer)).await;
    unless_deleted(broker, (queue.id, &name), saved.map(|saved| (queue.id, saved)))
}
