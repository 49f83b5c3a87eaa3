//! A call on its way to the node that leads its queue. [`super::tries`] decides whether it is sent again.

use super::tries::Tries;
use super::{Caller, Error, ErrorKind, Operation, Service};
use crate::access::{Digest, Grant, network_of};
use crate::api::{Exemptions, Fault};
use crate::broker::{Cluster, Route};
use crate::name::QueueName;
use crate::rpc::{self, Failed, Lane, PACKET_MAX, Packet, Peer, Reply};
use crate::task::{Boxed, boxed};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Between two tries to reach a leader.
pub(super) const RETRY: Duration = Duration::from_millis(50);
/// How long a forwarded call waits for this node to serve its shard. The other node soon stops waiting for a former leader.
const REMOTE_WAIT: Duration = Duration::from_millis(250);
/// How much longer a former leader that still runs gets for a publish. Without its answer, a message without a key stays in doubt.
const LATE_ANSWER: Duration = Duration::from_millis(1_500);
pub(super) const REPLACED: &str = "it is no longer the leader";
/// Nodes of other versions refuse with these words too.
pub(super) const LACKS_OPERATION: &str = "it runs an earlier version, which lacks this operation";

/// What decides where a call is done.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    /// The leader of this queue's shard.
    Queue(&'a QueueName),
    /// The node that counts this throttle.
    Throttle(&'a QueueName),
}

/// What a call does, as far as forwarding depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Also a write that does no harm if it is done twice.
    Read,
    /// A read that may wait for long.
    Wait,
    Write,
    Settle,
    Publish,
    /// A write that may wait for long, and is undone if it is cancelled.
    Receive,
}

impl Effect {
    pub(super) const fn waits(self) -> bool {
        matches!(self, Self::Wait | Self::Receive)
    }

    const fn lane(self) -> Lane {
        match self {
            Self::Settle => Lane::Urgent,
            Self::Publish => Lane::Publish,
            Self::Read | Self::Wait | Self::Write | Self::Receive => Lane::Other,
        }
    }
}

/// Whose call a node forwards. The other node believes it, because it has shown the cluster's secret.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Identity<'a> {
    grant: Cow<'a, Grant>,
    token: Option<Digest>,
    network: IpAddr,
    is_page: bool,
    #[serde(default)]
    without_suggestions: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    is_own: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    is_moving: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    may_exceed: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    any_size: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    is_follow_up: bool,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    passes_depth: bool,
    /// The token is one of the catalogue, and not the admin token of that node.
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    is_stored: bool,
}

/// Adds the arguments of a call to its packet.
pub(super) type Arguments<'a> = &'a (dyn Fn(&mut Packet) + Sync);

/// The first reply to a forwarded call.
#[derive(Debug)]
pub(super) struct Forwarded {
    pub(super) packet: Packet,
    /// If more replies follow.
    pub(super) rest: Option<rpc::Call>,
    pub(super) shard: u8,
    pub(super) leader: Peer,
}

impl Forwarded {
    /// The first part of each reply.
    pub(super) fn result<T>(
        &mut self,
        take: fn(&mut Packet) -> io::Result<Result<T, Error>>,
    ) -> Result<T, Error> {
        take(&mut self.packet).map_err(|why| self.unreadable(&why))?
    }

    pub(super) fn unreadable(&self, why: &io::Error) -> Error {
        let said = format!("the answer of node {} cannot be read: {why}", self.leader.node);
        Fault::Unknown(said.into()).into()
    }
}

impl Service {
    /// A node whose disk hangs learns of no revocation, and still forwards.
    pub(super) async fn check_not_revoked(&self, of: &Identity<'_>) -> io::Result<()> {
        let is_gone = || of.is_stored && of.token.is_some_and(|of| !self.keyring.is_stored(&of));
        if is_gone() {
            self.catch_up().await.map_err(|error| io::Error::other(error.to_string()))?;
            if is_gone() {
                return Err(io::Error::other("the token is revoked"));
            }
        }
        Ok(())
    }

    /// The caller of a call that another node has forwarded.
    pub(super) fn vouched(self: &Arc<Self>, of: Identity<'_>) -> Caller {
        Caller {
            is_remote: true,
            is_own: of.is_own,
            exemptions: Exemptions {
                level_hard: of.is_moving && !of.is_follow_up,
                queue_length: of.may_exceed,
                payload_max: of.any_size,
                follow_up: of.is_follow_up,
                queue_depth: of.passes_depth,
            },
            is_dashboard: of.is_page,
            suggests_names: !of.without_suggestions,
            ..Caller::new(self, self.keyring.vouched(of.grant.into_owned(), of.token), of.network)
        }
    }
}

impl Caller {
    pub(super) fn identity(&self) -> Identity<'_> {
        Identity {
            grant: Cow::Borrowed(self.grant()),
            token: self.principal.digest,
            network: network_of(self.address),
            is_page: self.is_dashboard,
            without_suggestions: !self.suggests_names,
            is_own: self.is_own,
            is_moving: self.exemptions.level_hard,
            may_exceed: self.exemptions.queue_length,
            any_size: self.exemptions.payload_max,
            is_follow_up: self.exemptions.follow_up && !self.exemptions.level_hard,
            passes_depth: self.exemptions.queue_depth,
            is_stored: self.principal.digest.is_some_and(|of| self.service.keyring.is_stored(&of)),
        }
    }

    /// The method, who asks, and for which name. The arguments follow.
    pub(super) fn packet(&self, method: &'static str, name: Option<&QueueName>) -> Packet {
        let mut packet = Packet::default();
        packet.push(method);
        packet.push_json(&(self.identity(), name));
        packet
    }

    /// Checks the right, and in a cluster waits until this node has a majority and has caught up with it.
    ///
    /// # Errors
    /// Those of [`Caller::check`], or there was no majority for seconds.
    pub async fn check_serving(&self, operation: Operation) -> Result<(), Error> {
        self.check(operation, None)?;
        let Some(cluster) = self.broker().cluster().filter(|of| of.route_now(None).is_none())
        else {
            return Ok(());
        };
        Box::pin(cluster.route(None, Cluster::deadline())).await?;
        // Catching up may have shown that its token is revoked.
        self.check_login()
    }

    /// Where a call goes, if that is known without waiting.
    pub(super) fn route_now(&self, target: Target<'_>) -> Option<Route> {
        match (self.broker().cluster(), target) {
            (None, _) => Some(Route::Here),
            (Some(cluster), Target::Queue(name)) => {
                cluster.route_now(Some(self.broker().known_shard(name)?))
            }
            (Some(_), Target::Throttle(_)) => None,
        }
    }

    pub(super) fn is_local(&self, target: Target<'_>) -> bool {
        self.route_now(target) == Some(Route::Here)
    }

    /// None for a name that does not exist.
    pub(super) async fn shard(
        &self,
        cluster: &Cluster,
        target: Target<'_>,
    ) -> Result<Option<u8>, Fault> {
        match target {
            Target::Queue(name) => self.broker().shard(name).await,
            Target::Throttle(name) => Ok(cluster.shard_of_throttle(name.as_str()).await),
        }
    }

    pub(super) fn note_forwarded(&self, node: u32) {
        self.service.forwarded.fetch_add(1, Relaxed);
        self.leader.store(node, Relaxed);
    }
}

impl Tries<'_> {
    /// Sends one try to its leader, and waits for a leader during a failover. None if this node is to do it.
    pub(super) fn forward<'a>(
        &'a mut self,
        method: &'static str,
        arguments: Arguments<'a>,
    ) -> Boxed<'a, Result<Option<Forwarded>, Error>> {
        boxed(async move {
            let Self { caller, target, effect, .. } = *self;
            let Some(cluster) = caller.broker().cluster() else { return Ok(None) };
            let (Target::Queue(name) | Target::Throttle(name)) = target;
            // These two wait by themselves, so their errors are final.
            let until = self.until.take();
            let shard = caller.shard(cluster, target).await?;
            let route = cluster.route(shard, until.unwrap_or_else(Cluster::deadline));
            let not_leader = || Error::new(ErrorKind::NotLeader, "the queue has another leader");
            let route = match caller.is_remote {
                true => timeout(REMOTE_WAIT, route).await.map_err(|_| not_leader())??,
                false => route.await?,
            };
            self.until = until;
            // Catching up may have shown that its token is revoked.
            caller.check_login()?;
            let (Route::There(leader), Some(shard)) = (route, shard) else { return Ok(None) };
            if caller.is_remote {
                return Err(not_leader());
            }
            let mut packet = caller.packet(method, Some(name));
            arguments(&mut packet);
            if packet.size() > PACKET_MAX {
                let said = format!("another node takes at most {PACKET_MAX} bytes in one call");
                return Err(Error::invalid(said));
            }
            let exchanged = tokio::select! {
                biased;
                exchanged = exchange(cluster, (shard, &leader), effect.lane(), packet) => exchanged,
                error = caller.ended(), if effect.waits() => return Err(error),
            };
            self.has_missed_leader = exchanged.is_err();
            match exchanged {
                Ok((packet, rest)) => {
                    caller.note_forwarded(leader.node);
                    Ok(Some(Forwarded { packet, rest, shard, leader }))
                }
                Err(Failed::Unanswered(why)) if !matches!(effect, Effect::Read | Effect::Wait) => {
                    Err(unanswered(leader.node, &why).into())
                }
                Err(Failed::NotDone(why) | Failed::Unanswered(why)) => {
                    self.until.take_if(|_| why == LACKS_OPERATION);
                    Err(not_taken(leader.node, &why).into())
                }
            }
        })
    }
}

pub(super) fn unanswered(node: u32, why: &str) -> Fault {
    Fault::Unknown(format!("node {node} got the request, and did not answer: {why}").into())
}

pub(super) fn not_taken(node: u32, why: &str) -> Fault {
    Fault::Unavailable(format!("node {node} does not take the request: {why}").into())
}

/// Waits for the first reply, as long as the node leads the shard.
async fn exchange(
    cluster: &Cluster,
    (shard, leader): (u8, &Peer),
    lane: Lane,
    packet: Packet,
) -> Result<(Packet, Option<rpc::Call>), Failed> {
    let mut replaced = pin!(cluster.replaced(shard, leader));
    let mut call = tokio::select! {
        biased;
        call = cluster.rpc.begin(leader, lane, packet) => call?,
        () = &mut replaced => return Err(Failed::NotDone(REPLACED.to_owned())),
    };
    let replaced = async {
        replaced.await;
        if lane == Lane::Publish && cluster.peers().contains(leader) {
            sleep(LATE_ANSWER).await;
        }
    };
    tokio::select! {
        biased;
        reply = call.next() => Ok(match reply? {
            Reply::Item(packet) => (packet, Some(call)),
            Reply::Last(packet) => (packet, None),
        }),
        () = replaced => Err(call.abandon(REPLACED)),
    }
}
