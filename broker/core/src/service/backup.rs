//! Backups and restores. The node that is asked collects a backup from all nodes.

use super::caller::Local;
use super::{Caller, Error, IfMatch, Operation, methods};
use crate::api::Fault;
use crate::backup::{self, End, Failed, Hash, Record};
use crate::broker::backup::{Question, Reply, failed};
use crate::broker::{RestoreNeeds, RestorePart, restore};
use crate::rpc::{Lane, Method, Packet, Peer};
use crate::task::spawn_blocking;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often all nodes hear that a backup goes on.
const GO_ON_EVERY: Duration = Duration::from_secs(5);
/// How long a node may take for a question.
const ANSWER_MAX: Duration = Duration::from_secs(25);

/// A backup that is being read. Dropping it ends it.
#[derive(Debug)]
pub struct Backup {
    caller: Caller,
    id: String,
    /// None is this node.
    nodes: Vec<Option<Peer>>,
    /// Each node has two turns: one for its queues, and one for their messages.
    turn: usize,
    opening: Bytes,
    /// None after the last record.
    hash: Option<Hash>,
    end: End,
    go_on_at: Instant,
}

/// Answers another node.
pub(super) async fn serve(caller: &Caller, mut call: Packet) -> io::Result<Packet> {
    let (id, question) = methods::Backup::take_request(&mut call)?;
    caller.check(Operation::Administer, None).map_err(io::Error::other)?;
    let reply = caller.broker().ask_backup(&id, question).await;
    let mut packet = methods::Backup::reply(&reply);
    packet.push(reply.map(|reply| reply.records).unwrap_or_default());
    Ok(packet)
}

async fn ask(
    caller: &Caller,
    id: &str,
    node: Option<&Peer>,
    question: Question,
) -> Result<Reply, Failed> {
    let Some((peer, cluster)) = node.zip(caller.broker().cluster()) else {
        return caller.broker().ask_backup(id, question).await;
    };
    let mut packet = caller.packet(methods::Backup::NAME, None);
    methods::Backup::put_request(&mut packet, &(id.to_owned(), question));
    let lost = |why: &dyn std::fmt::Display| failed(format_args!("node {}: {why}", peer.node));
    let called = timeout(ANSWER_MAX, cluster.rpc.call(peer, Lane::Other, packet)).await;
    let mut packet = called.map_err(|_| lost(&"it does not answer"))?.map_err(|why| lost(&why))?;
    let reply = methods::Backup::take_reply(&mut packet).map_err(|why| lost(&why))?;
    Ok(Reply { records: packet.take().map_err(|why| lost(&why))?, ..reply? })
}

impl Backup {
    async fn ask_all(
        &self,
        nodes: &[Option<Peer>],
        question: &Question,
    ) -> Result<Vec<Reply>, Failed> {
        let all =
            nodes.iter().map(|node| ask(&self.caller, &self.id, node.as_ref(), question.clone()));
        join_all(all).await.into_iter().collect()
    }

    /// Pins all queues, also those that are declared meanwhile, and then cuts them.
    async fn begin(&mut self, prefix: &str, skips_damaged: bool) -> Result<(), Failed> {
        self.ask_all(&self.nodes[1..], &Question::Begin).await?;
        let (mut pinned, until) = (BTreeSet::new(), Instant::now() + 2 * GO_ON_EVERY);
        loop {
            let replies = self.ask_all(&self.nodes, &Question::Pin(prefix.to_owned())).await?;
            let before = pinned.len();
            pinned.extend(replies.into_iter().flat_map(|reply| reply.pinned));
            let (opening, queues) =
                self.caller.broker().backup_plan(prefix).await.map_err(failed)?;
            let Some((_, name)) = queues.iter().find(|(id, _)| !pinned.contains(*id)) else {
                self.opening = opening.into();
                break;
            };
            if Instant::now() >= until {
                return Err(failed(format_args!("queue {:?} has no leader", name.as_str())));
            } else if pinned.len() == before {
                sleep(super::forward::RETRY).await;
            }
        }
        self.ask_all(&self.nodes, &Question::Cut(skips_damaged)).await?;
        self.ask_all(&self.nodes, &Question::GoOn).await.map(drop)
    }

    /// The next records before the last one.
    async fn read(&mut self) -> Result<Bytes, Failed> {
        let mut records = std::mem::take(&mut self.opening);
        while records.is_empty() && self.turn < 2 * self.nodes.len() {
            if Instant::now() >= self.go_on_at {
                self.go_on_at = Instant::now() + GO_ON_EVERY;
                // A node that has sent all its records may fail.
                let left = self.turn.saturating_sub(self.nodes.len());
                self.ask_all(&self.nodes[left..], &Question::GoOn).await?;
            }
            let node = self.nodes[self.turn % self.nodes.len()].as_ref();
            let read = async { Ok(ask(&self.caller, &self.id, node, Question::Read).await) };
            let reply = self.caller.until_ended(read).await.map_err(failed)??;
            if let Some(End { counts, damaged, .. }) = reply.end {
                self.end.counts.extend(counts);
                self.end.damaged.extend(damaged);
            }
            self.turn += usize::from(reply.records.is_empty());
            records = reply.records;
        }
        Ok(records)
    }

    /// The next bytes of the file, or none after the last. A backup that fails ends with a record that says why.
    pub async fn next(&mut self) -> Option<Bytes> {
        let mut hash = self.hash.take()?;
        let read = self.read().await;
        if let Some(records) = read.as_ref().ok().filter(|records| !records.is_empty()) {
            let copy = records.clone();
            let add = spawn_blocking(move || {
                hash.add(&copy);
                hash
            });
            self.hash = Some(add.await.ok()?);
            return Some(records.clone());
        }
        // Before the last record, so that whoever has it can begin the next backup.
        let _ = timeout(GO_ON_EVERY, self.ask_all(&self.nodes, &Question::End)).await;
        self.nodes.clear();
        let mut last = Vec::new();
        if let Err(failed) = read {
            tracing::warn!(why = failed.message, "a backup has failed");
            backup::put(&mut last, &Record::Failed(failed), &[]);
        } else {
            let messages = self.end.counts.values().map(|count| count.messages).sum();
            self.caller.actor().does(async { self.caller.broker().note_backup(messages) }).await;
            last = hash.seal(std::mem::take(&mut self.end));
        }
        Some(last.into())
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        for node in self.nodes.drain(..) {
            let (caller, id) = (self.caller.clone(), self.id.clone());
            runtime.spawn(async move { ask(&caller, &id, node.as_ref(), Question::End).await });
        }
    }
}

fn unavailable(failed: Failed) -> Error {
    Fault::Unavailable(failed.message.into()).into()
}

/// All of these need the right `admin`, and fail as the [broker](crate::broker::Broker) does. `docs/reference/http/backup.md` has the
/// order of a restore's steps.
impl Caller {
    async fn check_backup(&self) -> Result<(), Error> {
        self.check_serving(Operation::Administer).await?;
        if !self.broker().is_upgraded().await {
            return Err(Error::invalid("backups and restores need all nodes upgraded"));
        }
        Ok(())
    }

    /// Begins a backup of the queues whose names have this prefix. One runs at a time.
    pub async fn backup(&self, prefix: &str, skips_damaged: bool) -> Result<Backup, Error> {
        self.check_backup().await?;
        let broker = self.broker();
        let id = format!("{}-{}", broker.node_number().unwrap_or(0), broker.time().wall_ms());
        broker.ask_backup(&id, Question::Begin).await.map_err(unavailable)?;
        let peers = broker.cluster().into_iter().flat_map(|cluster| cluster.peers());
        let mut backup = Backup {
            caller: self.clone(),
            id,
            nodes: [None].into_iter().chain(peers.map(Some)).collect(),
            turn: 0,
            opening: Bytes::new(),
            hash: Some(Hash::default()),
            end: End::default(),
            go_on_at: Instant::now(),
        };
        Box::pin(backup.begin(prefix, skips_damaged)).await.map_err(unavailable)?;
        Ok(backup)
    }

    /// Checks that the queues among these records can be restored, and changes nothing. Says whether only the last step is left of an
    /// earlier try.
    pub async fn check_restore(
        &self,
        part: RestorePart,
        needs: RestoreNeeds,
    ) -> Result<bool, Error> {
        self.check_backup().await?;
        Ok(self.broker().check_restore(&part.backup, needs, &part.records).await?)
    }

    /// Stores records of one queue. Its own record declares it, in `shard` if one is named. It is safe to repeat.
    pub async fn restore(&self, part: RestorePart, shard: Option<u8>) -> Result<(), Error> {
        self.check_backup().await?;
        let first = backup::split(&part.records).map_err(Error::invalid)?;
        let name = match first.and_then(|frame| frame.record) {
            Some(Record::Queue(queue)) => {
                self.actor().does(self.broker().begin_restore(&part.backup, &queue, shard)).await?;
                queue.name
            }
            Some(Record::Message(message)) => message.queue,
            Some(Record::Result(outcome) | Record::Trace(outcome)) => outcome.queue,
            Some(Record::Schedule(saved)) => saved.queue,
            _ => return Err(Error::invalid("the body begins with no record of a queue")),
        };
        self.restore_part(&name, part).await
    }

    /// Lets the queues of a restore be served. Says whether the broker has the tokens, limits and rates among these records.
    pub async fn finish_restore(&self, part: RestorePart) -> Result<bool, Error> {
        self.check_backup().await?;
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
        self.check_backup().await?;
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
