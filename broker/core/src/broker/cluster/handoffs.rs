//! Handoffs that involve two nodes: one that forwards deliveries, or a leader and its successor.
//!
//! Whichever node knows that a delivery has reached no worker gives it back. Throttled deliveries and last attempts are only *offered* to
//! a forwarding node. It asks for permission before it passes them on, so the leader knows that a node that has not asked has not either.

use super::routes::Route;
use super::{Cluster, calls};
use crate::boot::Time;
use crate::broker::catalogue::WAIT;
use crate::broker::owners::ask;
use crate::logs::{self, SHARDS};
use crate::owner::{Command, Handoff, HandoffOutcome, Leased, Relay};
use crate::rpc::{Lane, Method, Packet, Peer, Responder};
use crate::task::{Boxed, boxed};
use crate::throttle::drift;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use plimsoll_cluster::TICK;
use plimsoll_cluster::mirror::Lead;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long a node tries to give deliveries back, and how long an offer waits for the next word.
const PATIENCE: Duration = Duration::from_secs(60);
/// How many permissions in a row may have ended before they arrive.
const TRIES: usize = 3;
/// How long a node that stops waits for its handoffs.
const STOP_MAX: Duration = Duration::from_secs(1);

/// What comes with deliveries for a forwarding node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) of: Leased,
    pub(crate) is_offer: bool,
}

/// How far a forwarding node is with an offer. Unless that is over, it asks for permission to go on.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Progress {
    of: Leased,
    handed: usize,
    is_over: bool,
}

#[derive(Debug)]
pub(super) struct Handoffs {
    offers: Mutex<BTreeMap<Leased, mpsc::UnboundedSender<(Progress, Responder)>>>,
    /// A handoff may be dropped on any thread, so its work goes to [`run`].
    work: mpsc::UnboundedSender<Boxed<'static, ()>>,
    /// Has a receiver for each piece of work.
    pending: watch::Sender<()>,
}

impl Handoffs {
    pub(super) fn new(work: mpsc::UnboundedSender<Boxed<'static, ()>>) -> Self {
        Self { offers: Mutex::default(), work, pending: watch::Sender::new(()) }
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let pending = self.pending.subscribe();
        let _ = self.work.send(boxed(work.map(|()| drop(pending))));
    }

    pub(super) async fn finish(&self) {
        let _ = timeout(STOP_MAX, self.pending.closed()).await;
    }
}

/// Does the work of all handoffs, and gives back the deliveries in replies whose callers have left.
pub(super) async fn run(
    cluster: Arc<Cluster>,
    mut work: mpsc::UnboundedReceiver<Boxed<'static, ()>>,
    mut unread: mpsc::UnboundedReceiver<(Peer, Packet)>,
) {
    /// The part of a receive's reply that matters here.
    #[derive(Deserialize)]
    struct Reply {
        handoff: Terms,
    }
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(more) = work.recv() => running.push(more),
            Some((leader, mut reply)) = unread.recv() => {
                if let Ok(Ok(Reply { handoff })) = reply.take_json::<Result<_, IgnoredAny>>() {
                    drop(cluster.relay(leader, handoff));
                }
            }
            Some(()) = running.next() => {}
            else => return,
        }
    }
}

/// The forwarding node's side.
#[derive(Debug)]
struct Forwarding {
    cluster: Arc<Cluster>,
    time: Time,
    leader: Peer,
    of: Leased,
    handed: usize,
    /// The boot time at which its permission ends. None if it needs none.
    until_us: Option<u64>,
    /// Gives the next such time, or fails.
    asking: Option<Boxed<'static, Result<Option<u64>, ()>>>,
}

impl Forwarding {
    fn progress(&self, is_over: bool) -> (Arc<Cluster>, Peer, Progress) {
        let progress = Progress { of: self.of.clone(), handed: self.handed, is_over };
        (Arc::clone(&self.cluster), self.leader.clone(), progress)
    }

    fn ask(&self) -> Boxed<'static, Result<Option<u64>, ()>> {
        let ((cluster, leader, progress), time) = (self.progress(false), self.time.clone());
        boxed(async move {
            for _ in 0..TRIES {
                // A permission counts from before it was asked for, so no two clocks are compared.
                let asked_at = time.boot_us();
                let left = cluster.call::<calls::Permit>(&leader, &progress).await;
                let left = left.filter(|left| *left != Some(0)).ok_or(())?;
                let until = left.map(|left| asked_at.saturating_add(left - drift(left)));
                if until.is_none_or(|until| time.boot_us() < until) {
                    return Ok(until);
                }
            }
            Err(())
        })
    }
}

impl Relay for Forwarding {
    fn poll_allowed(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        while self.until_us.is_some_and(|until| until <= self.time.boot_us()) {
            let asking = self.asking.take().unwrap_or_else(|| self.ask());
            let answer = ready!(self.asking.insert(asking).poll_unpin(context));
            self.asking = None;
            let Ok(until) = answer else { return Poll::Ready(false) };
            self.until_us = until;
        }
        Poll::Ready(true)
    }

    fn done_first(&mut self, count: usize) {
        self.handed = count.clamp(self.handed, self.of.items.len());
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        if self.until_us.is_some() {
            let (cluster, leader, progress) = self.progress(true);
            self.cluster.handoffs.spawn(async move {
                for _ in 0..TRIES {
                    if cluster.call::<calls::Permit>(&leader, &progress).await.is_some() {
                        return;
                    }
                }
            });
        }
        self.cluster.give_back(Leased { items: self.of.items.split_off(self.handed), ..self.of });
    }
}

/// The leader's side of an offer. Its tokens stay pending, and its leases do not run.
async fn keep(
    mut handoff: Handoff,
    mut asks: mpsc::UnboundedReceiver<(Progress, Responder)>,
    silence: impl Future<Output = ()>,
) {
    let mut permitted_until = None;
    let answer = async {
        while let Ok(Some((progress, responder))) = timeout(PATIENCE, asks.recv()).await {
            handoff.done_first(progress.handed);
            let left = tokio::select! {
                biased;
                () = async {}, if progress.is_over => Some(0),
                left = poll_fn(|context| handoff.poll_left_us(context)) => left,
                () = sleep(WAIT) => Some(0),
            };
            responder.finish(calls::Permit::reply(&left), None);
            let Some(left) = left else { return handoff.done() };
            // A node that asks has passed on no more than it says.
            permitted_until = (left > 0).then(|| Instant::now() + Duration::from_micros(left));
            if left == 0 {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = answer => {}
        () = silence => {}
    }
    drop(asks);
    // They may go out until then. If they do not, that node gives them back.
    if let Some(until) = permitted_until {
        sleep_until(until).await;
        handoff.done();
    }
}

impl Cluster {
    /// None without a reply.
    async fn call<M>(&self, peer: &Peer, request: &M::Request) -> Option<M::Reply>
    where
        M: Method<Request: Serialize + Sync, Reply: DeserializeOwned>,
    {
        let mut call = M::call();
        M::put_request(&mut call, request);
        let reply = timeout(WAIT, self.rpc.call(peer, Lane::Urgent, call)).await;
        M::take_reply(&mut reply.ok()?.ok()?).ok()
    }

    /// The handoff of deliveries that a leader has sent. None if the broker has ended.
    pub(crate) fn relay(self: &Arc<Self>, leader: Peer, terms: Terms) -> Option<Handoff> {
        Some(Handoff::forwarded(Forwarding {
            cluster: Arc::clone(self),
            time: self.inner.get()?.upgrade()?.time.clone(),
            leader,
            of: terms.of,
            handed: 0,
            until_us: terms.is_offer.then_some(0),
            asking: None,
        }))
    }

    /// Keeps a handoff until the forwarding node has ended it, or is silent.
    pub(crate) fn offer(
        self: &Arc<Self>,
        handoff: Handoff,
        silence: impl Future<Output = ()> + Send + 'static,
    ) {
        let Some(of) = handoff.leased().map(|(of, _)| of.clone()) else { return };
        let ((offer, asks), cluster) = (mpsc::unbounded_channel(), Arc::clone(self));
        self.handoffs.offers.lock().insert(of.clone(), offer);
        self.handoffs.spawn(async move {
            keep(handoff, asks, silence).await;
            cluster.handoffs.offers.lock().remove(&of);
        });
    }

    /// Gives back the deliveries of an ended term that reach nobody.
    pub(super) fn finish_handoffs(
        self: &Arc<Self>,
        lead: Lead,
        mut outcomes: mpsc::UnboundedReceiver<HandoffOutcome>,
    ) {
        let cluster = Arc::clone(self);
        self.handoffs.spawn(async move {
            while let Some(outcome) = outcomes.recv().await {
                match outcome {
                    HandoffOutcome::Undone(leased) => cluster.give_back(leased),
                    // Otherwise the next leader may have given their numbers to other deliveries.
                    HandoffOutcome::InDoubt(leased) if lead.has_committed_all().await => {
                        cluster.give_back(leased);
                    }
                    HandoffOutcome::InDoubt(_) | HandoffOutcome::Done { .. } => {}
                }
            }
        });
    }

    /// Has their shard's leader undo deliveries, also through a failover.
    fn give_back(self: &Arc<Self>, leased: Leased) {
        if leased.items.is_empty() || planted!("unsent_delivery_counts") {
            return;
        }
        let (cluster, shard) = (Arc::clone(self), logs::shard(leased.queue, SHARDS));
        self.handoffs.spawn(async move {
            let (until, mut pause) = (Instant::now() + PATIENCE, TICK / 10);
            while Instant::now() < until {
                let done = match cluster.route(Some(shard), until).await {
                    Ok(Route::Here) => cluster.undo(leased.clone()).await,
                    Ok(Route::There(leader)) => tokio::select! {
                        biased;
                        done = cluster.call::<calls::Undo>(&leader, &leased) => done,
                        () = cluster.replaced(shard, &leader) => None,
                    },
                    Err(_) => return,
                };
                if done.is_some() {
                    return;
                }
                sleep(pause).await;
                pause = (pause * 2).min(5 * TICK);
            }
        });
    }

    async fn undo(&self, leased: Leased) -> Option<()> {
        let inner = self.inner.get().and_then(Weak::upgrade)?;
        let owner = inner.owners.all.get(usize::from(logs::shard(leased.queue, SHARDS)))?;
        ask(owner, |answer| Command::undo(leased, answer)).await.ok()
    }
}

pub(super) fn serve_permit(cluster: &Cluster, mut call: Packet, responder: Responder) {
    match call.take().and_then(|_| calls::Permit::take_request(&mut call)) {
        Ok(progress) => match cluster.handoffs.offers.lock().get(&progress.of) {
            Some(offer) => drop(offer.send((progress, responder))),
            None => responder.finish(calls::Permit::reply(&Some(0)), None),
        },
        Err(why) => responder.refuse(why.to_string()),
    }
}

pub(super) async fn serve_undo(cluster: Arc<Cluster>, mut call: Packet, responder: Responder) {
    match call.take().and_then(|_| calls::Undo::take_request(&mut call)) {
        Ok(leased) => {
            if cluster.undo(leased).await.is_some() {
                responder.finish(calls::Undo::reply(&()), None);
            }
        }
        Err(why) => responder.refuse(why.to_string()),
    }
}
