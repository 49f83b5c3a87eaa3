//! What only all nodes together know. Each is asked, and none is waited for long.

use super::amqp::AMQP_LOST;
use super::lately::{CONNECTIONS, RATE_LIMITED, Refusing};
use super::{Caller, Service};
use crate::activity::Figures;
use crate::api::{AttentionItem, ThrottleView};
use crate::broker::{Broker, CatchingUp, ClusterView};
use crate::rpc::{Lane, Packet, Peer};
use crate::task::{Boxed, boxed, spawn_blocking};
use crate::tree::CollectTree;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long other nodes are waited for. Their own surveys take half of that at most.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A survey is reused for this long for each queue beyond the first hundred.
const KEPT_FOR_A_QUEUE: Duration = Duration::from_micros(500);

/// The methods that are asked of every node. Each has no arguments, and replies with one part.
pub(super) const FIGURES: &str = "figures";
pub(super) const CATCHING_UP: &str = "catching-up";
pub(super) const CATCH_UP: &str = "catch-up";
pub(super) const ATTENTION: &str = "attention";
pub(super) const AMQP_CONNECTIONS: &str = "amqp-connections";
pub(super) const AMQP_CONSUMERS: &str = "amqp-consumers";
const REFUSALS: &str = "refusals";
const OUT_OF_SPACE: &str = "out-of-space";
pub(super) const THROTTLES: &str = "throttles";

/// The last survey of all nodes, and until when it is used.
pub(super) type LastSurvey = tokio::sync::Mutex<Option<(Arc<[Figures]>, Instant)>>;

/// The reply to [`ATTENTION`] or [`THROTTLES`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Lists {
    items: Vec<AttentionItem>,
    throttles: Vec<ThrottleView>,
}

fn read<T: DeserializeOwned + Default>((_, json): &(u32, Bytes)) -> T {
    serde_json::from_slice(json).unwrap_or_default()
}

/// Answers another node.
pub(super) async fn serve(caller: &Caller, method: &[u8]) -> io::Result<Packet> {
    match std::str::from_utf8(method).unwrap_or_default() {
        ATTENTION => {
            let items = caller.attention().await.map_err(io::Error::other)?;
            Ok(Packet::of(&Lists { items, ..Lists::default() }))
        }
        THROTTLES => {
            let throttles = caller.throttles().await.map_err(io::Error::other)?;
            Ok(Packet::of(&Lists { throttles, ..Lists::default() }))
        }
        method => caller.service.answer_peer(method).await,
    }
}

impl Service {
    /// What does not depend on who asks.
    pub(super) fn answer_peer<'a>(
        self: &'a Arc<Self>,
        method: &'a str,
    ) -> Boxed<'a, io::Result<Packet>> {
        boxed(async move {
            match (method, self.broker.cluster()) {
                (FIGURES, _) => {
                    let (all, service) = (self.broker.survey().await, Arc::clone(self));
                    let own = move || {
                        Packet::of(&Vec::from_iter(
                            all.iter().filter(|of| leads(&service.broker, of)),
                        ))
                    };
                    Ok(spawn_blocking(own).await?)
                }
                (REFUSALS, _) => Ok(Packet::of(&self.refusals())),
                (OUT_OF_SPACE, _) => Ok(Packet::of(&self.broker.shards_out_of_space())),
                (AMQP_CONNECTIONS, _) => Ok(Packet::of(&self.amqp_connections())),
                (AMQP_CONSUMERS, _) => Ok(Packet::of(&self.amqp_consumers())),
                (CATCHING_UP, Some(cluster)) => Ok(Packet::of(&cluster.catching_up().await)),
                (CATCH_UP, _) => {
                    self.broker.catch_up().await.map_err(io::Error::other)?;
                    self.broker.follow_live_changes().await;
                    Ok(Packet::of(&()))
                }
                _ => Err(io::Error::other("this node knows no such question")),
            }
        })
    }
}

pub(super) fn leads(broker: &Broker, queue: &Figures) -> bool {
    let found = broker.cluster().zip(broker.known_shard(&queue.summary.name));
    found.is_some_and(|(cluster, shard)| cluster.serves(shard))
}

impl Caller {
    /// The replies of the other nodes that are alive, each with its number.
    fn ask_peers(&self, method: &'static str) -> BoxFuture<'_, Vec<(u32, Bytes)>> {
        Box::pin(async move {
            let Some(cluster) = self.broker().cluster() else { return Vec::new() };
            let ask = |peer: Peer| async move {
                if cluster.is_legacy(&peer).await {
                    return Some((peer.node, self.ask_legacy(cluster, &peer, method).await?));
                }
                let reply = cluster.rpc.call(&peer, Lane::Other, self.packet(method, None)).await;
                Some((peer.node, reply.ok()?.take().ok()?))
            };
            let all =
                join_all(cluster.peers().into_iter().map(|peer| timeout(WAIT_MAX, ask(peer))));
            all.await.into_iter().flatten().flatten().collect()
        })
    }

    pub(super) async fn peers_say<T: DeserializeOwned + Default>(
        &self,
        method: &'static str,
    ) -> Vec<T> {
        self.ask_peers(method).await.iter().map(read).collect()
    }

    /// So a client that goes to another node next finds there what it has just changed.
    pub(super) async fn let_peers_catch_up(&self) {
        self.ask_peers(CATCH_UP).await;
    }

    async fn peers_lists(&self, method: &'static str) -> Vec<Lists> {
        match self.is_remote {
            true => Vec::new(),
            false => self.peers_say(method).await,
        }
    }

    /// Only what is about their queues and their publishers.
    pub(super) async fn peers_attention(&self) -> Vec<AttentionItem> {
        let all = self.peers_lists(ATTENTION).await.into_iter().flat_map(|of| of.items);
        all.filter(|item| {
            item.queue.is_some() || [CONNECTIONS, RATE_LIMITED, AMQP_LOST].contains(&item.reason)
        })
        .collect()
    }

    /// Those of all nodes: any of them may refuse a publish before the queue's leader hears of it.
    pub(super) fn refusals(&self) -> Boxed<'_, Vec<Refusing>> {
        boxed(async move {
            let (others, mut all) = (self.ask_peers(REFUSALS).await, self.service.refusals());
            all.extend(others.iter().flat_map(read::<Vec<Refusing>>));
            all
        })
    }

    pub(super) async fn peers_throttles(&self) -> Vec<ThrottleView> {
        self.peers_lists(THROTTLES).await.into_iter().flat_map(|of| of.throttles).collect()
    }

    /// All queues by name, each as its leader sees it.
    pub(super) fn survey_all(&self) -> Boxed<'_, Arc<[Figures]>> {
        boxed(async move {
            if self.broker().cluster().is_none() {
                return self.broker().survey().await;
            }
            let (asked, mut last) = (Instant::now(), self.service.last_survey.lock().await);
            if let Some((all, _)) = last.as_ref().filter(|(_, until)| asked < *until) {
                return Arc::clone(all);
            }
            let (begun, service) = (Instant::now(), Arc::clone(&self.service));
            let (own, others) = tokio::join!(self.broker().survey(), self.ask_peers(FIGURES));
            let merge = move || {
                let told = others.iter().flat_map(read::<Vec<Figures>>);
                let mut told: BTreeMap<_, _> =
                    told.map(|of| (of.summary.name.clone(), of)).collect_tree();
                let best = |own: &Figures| match told.remove(&own.summary.name) {
                    _ if leads(&service.broker, own) => own.clone(),
                    Some(told) => told,
                    None => own.clone().in_trouble("its owner does not answer"),
                };
                own.iter().map(best).collect()
            };
            let all: Arc<[Figures]> = spawn_blocking(merge).await.unwrap_or_default();
            let counted = u32::try_from(all.len().saturating_sub(100)).unwrap_or(u32::MAX);
            *last = Some((Arc::clone(&all), begun + KEPT_FOR_A_QUEUE * counted));
            all
        })
    }

    /// The cluster, with what each node says of its replicas.
    pub(super) async fn cluster_view(&self) -> ClusterView {
        let Some(cluster) = self.broker().cluster() else { return ClusterView::default() };
        let (mut view, own, others, full) = tokio::join!(
            self.broker().cluster_view(),
            cluster.catching_up(),
            self.ask_peers(CATCHING_UP),
            self.ask_peers(OUT_OF_SPACE)
        );
        let full = full.iter().flat_map(read::<Vec<u8>>).chain(self.broker().shards_out_of_space());
        for shard in full {
            view.mark_unserved(shard.into(), "its owner delivers nothing for lack of space");
        }
        // Heartbeats show that only after three seconds, and an operator may stop the next node by then.
        view.mark_silent(|node| node != cluster.node() && others.iter().all(|of| of.0 != node));
        let others = others.iter().map(|of| (of.0, read::<Vec<(u32, CatchingUp)>>(of)));
        for (node, all) in others.chain([(cluster.node(), own)]) {
            for (shard, news) in all {
                let shards = view.shards.iter_mut().filter(|of| of.shard == shard);
                let copies = shards.flat_map(|of| &mut of.copies).filter(|copy| copy.node == node);
                copies.for_each(|copy| copy.catching_up = Some(news.clone()));
            }
        }
        view
    }
}
