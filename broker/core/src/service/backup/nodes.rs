//! The calls of one backup to the nodes, and its heartbeat.

use crate::api::QueueId;
use crate::backup::Failed;
use crate::broker::backup::{Question, Reply, failed};
use crate::rpc::{Lane, Method, Packet, Peer};
use crate::service::{Caller, Operation, methods};
use crate::task::boxed;
use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// A node that has restarted must hear of the backup before it can be elected.
const BEAT_EVERY: Duration = Duration::from_millis(250);
/// How long a node may take for a question, and for one that needs no disk.
const ANSWER_MAX: Duration = Duration::from_secs(25);
const BEAT_MAX: Duration = Duration::from_secs(2);

/// None is this one.
pub(super) type Node = Option<Peer>;

/// Answers another node.
pub(in crate::service) async fn serve(caller: &Caller, mut call: Packet) -> io::Result<Packet> {
    let (id, mut question) = methods::Backup::take_request(&mut call)?;
    caller.check(Operation::Administer, None).map_err(io::Error::other)?;
    if let Question::TakeCut(_, bytes) = &mut question {
        *bytes = call.take()?;
    }
    let reply = caller.broker().ask_backup(&id, question).await;
    let mut packet = methods::Backup::reply(&reply);
    packet.push(reply.map(|reply| reply.records).unwrap_or_default());
    Ok(packet)
}

/// What the heartbeat tells.
#[derive(Debug, Default)]
pub(super) struct Beat {
    /// The queues that are still needed, and the last one that ever was.
    pub(super) needed: BTreeSet<QueueId>,
    pub(super) last: Option<QueueId>,
    /// Nodes of version 0.2 that have records left.
    pub(super) earlier: Vec<Node>,
    /// When the backup ends unless it is read.
    pub(super) until: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) caller: Caller,
    id: String,
    pub(super) beat: Mutex<Beat>,
}

impl Nodes {
    pub(super) fn new(caller: &Caller) -> Arc<Self> {
        let id = caller.broker().new_backup_id();
        Arc::new(Self { caller: caller.clone(), id, beat: Mutex::default() })
    }

    fn alive(&self) -> Vec<Node> {
        let peers = self.caller.broker().cluster().into_iter().flat_map(|cluster| cluster.peers());
        [None].into_iter().chain(peers.map(Some)).collect()
    }

    pub(super) async fn ask(&self, node: &Node, question: Question) -> Result<Reply, Failed> {
        let Some((peer, cluster)) = node.as_ref().zip(self.caller.broker().cluster()) else {
            return self.caller.broker().ask_backup(&self.id, question).await;
        };
        let (mut packet, request) =
            (self.caller.packet(methods::Backup::NAME, None), (self.id.clone(), question));
        methods::Backup::put_request(&mut packet, &request);
        if let Question::TakeCut(_, bytes) = request.1 {
            packet.push(bytes);
        }
        let lost = |why: &dyn std::fmt::Display| failed(format_args!("node {}: {why}", peer.node));
        let called = timeout(ANSWER_MAX, cluster.rpc.call(peer, Lane::Other, packet)).await;
        let mut packet =
            called.map_err(|_| lost(&"it does not answer"))?.map_err(|why| lost(&why))?;
        let reply = methods::Backup::take_reply(&mut packet).map_err(|why| lost(&why))?;
        Ok(Reply { records: packet.take().map_err(|why| lost(&why))?, ..reply? })
    }

    pub(super) async fn ask_all(
        &self,
        nodes: &[Node],
        question: Question,
    ) -> Result<Vec<Reply>, Failed> {
        try_join_all(nodes.iter().map(|node| self.ask(node, question.clone()))).await
    }

    /// A node that does not hear it ends the backup by itself.
    pub(super) async fn end(&self) {
        let all = self.alive();
        let _ = timeout(BEAT_MAX, join_all(all.iter().map(|of| self.ask(of, Question::End)))).await;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.beat.lock().until.is_some_and(|until| until <= Instant::now())
    }

    /// Tells all nodes what to keep, again and again. No node waits for another.
    pub(super) async fn keep(self: Arc<Self>) {
        let mut calls = JoinSet::new();
        while !self.is_idle() {
            for node in self.alive() {
                let (nodes, beat) = (Arc::clone(&self), self.beat.lock());
                let question = match beat.earlier.contains(&node) {
                    true => Question::GoOn,
                    false => Question::Keep(beat.last.unwrap_or(QueueId(0)), beat.needed.clone()),
                };
                calls.spawn(boxed(async move {
                    drop(timeout(BEAT_MAX, nodes.ask(&node, question)).await)
                }));
            }
            sleep(BEAT_EVERY).await;
            while calls.try_join_next().is_some() {}
        }
        self.end().await;
    }
}
