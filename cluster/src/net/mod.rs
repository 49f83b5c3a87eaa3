//! A member on real sockets, disks and clocks, within a runtime of tokio.

mod dial;
mod drive;
mod greeting;
mod jobs;
mod links;
mod parts;
mod seat;
mod secret;

pub use links::{Guest, Purpose, Visit};
pub use parts::{receive, send};
pub use secret::Secret;

use crate::buffers::Buffers;
use crate::disk::{Disk, DiskFault};
use crate::group::Machine;
use crate::id::{CopyId, Key, NodeId, Position, ShardId};
use crate::identity::{Identity, JoinError, Seat};
use crate::member::{Class, Member, Refusal, RequestError, Start};
use crate::meta::{About, Command};
use crate::tuning::Tuning;
use bytes::Bytes;
use dial::Dialer;
use drive::{Call, Driver};
use greeting::{Greeter, Wanted};
use links::{Failures, Links};
use plimsoll::Node;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::fs::{FileSystem, OsFileSystem};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

/// How a node takes part.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its address as `host:port`, and its zone.
    pub about: About,
    /// The cluster's secret.
    pub secret: Secret,
    /// Addresses of members. A new node joins through them, and a member looks there for nodes that have moved.
    pub join: Vec<String>,
    /// Whether a new node may found a cluster: alone if `join` is empty, or with the other new nodes if all have the same list, with
    /// their own addresses in it.
    pub bootstrap: bool,
    /// For how long a new node tries to join.
    pub join_timeout: Duration,
    /// Times and sizes.
    pub tuning: Tuning,
}

/// Why a node does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// Its disk failed, or the cluster does not take it.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// An address is not one.
    #[error("{0:?} is not an address that other nodes can reach; write it as host:port")]
    Address(String),
    /// Nobody has welcomed it in time; what is known of each address.
    #[error("cannot join the cluster: {0}")]
    Unanswered(String),
}

/// Why an entry is not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was done.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It may or may not take effect.
    #[error("this node lost the lead before the entry was confirmed; it may still take effect")]
    Unknown,
}

/// A running member. Cheap to clone. It ends with its last handle.
#[derive(Debug)]
pub struct Running<M> {
    seat: Seat,
    dialer: Dialer,
    failures: Failures,
    revision: watch::Receiver<u64>,
    calls: mpsc::Sender<Call<M>>,
    /// Closed when all has ended.
    runs: watch::Receiver<()>,
}

impl<M> Clone for Running<M> {
    fn clone(&self) -> Self {
        Self {
            seat: self.seat,
            dialer: self.dialer.clone(),
            failures: self.failures.clone(),
            revision: self.revision.clone(),
            calls: self.calls.clone(),
            runs: self.runs.clone(),
        }
    }
}

async fn on_disk<T: Send + 'static>(
    engine: &Node,
    work: impl FnOnce(&Node) -> Result<T, JoinError> + Send + 'static,
) -> Result<T, JoinError> {
    let engine = engine.clone();
    let done = tokio::task::spawn_blocking(move || work(&engine)).await;
    done.map_err(|error| DiskFault::Failed(error.to_string()))?
}

fn random<const N: usize>() -> Result<[u8; N], JoinError> {
    let mut bytes = [0; N];
    OsFileSystem.random(&mut bytes).map_err(|error| DiskFault::Failed(error.to_string()))?;
    Ok(bytes)
}

fn check_address(address: &str) -> Result<(), StartError> {
    let is_usable = address.rsplit_once(':').is_some_and(|(host, port)| {
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let is_host = match address.parse::<std::net::SocketAddr>() {
            Ok(address) => !address.ip().is_unspecified(),
            Err(_) => !host.is_empty() && host.bytes().all(is_name),
        };
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if is_usable { Ok(()) } else { Err(StartError::Address(address.to_owned())) }
}

impl<M: Machine + Send + 'static> Running<M> {
    /// Founds a cluster, joins one, or goes on in the one that `engine` belongs to. `listener` is for other nodes only.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(
        engine: Node,
        listener: TcpListener,
        options: Options,
    ) -> Result<Self, StartError>
    where
        M: Default,
    {
        Ok(Self::start_with(engine, listener, options, |_, _| M::default()).await?.0)
    }

    /// The same, where `make` gives the machine of each copy. Also gives the connections that other nodes [open](Running::visit).
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_with(
        engine: Node,
        listener: TcpListener,
        options: Options,
        make: impl Fn(ShardId, CopyId) -> M + Send + 'static,
    ) -> Result<(Self, mpsc::Receiver<(Purpose, Guest)>), StartError> {
        options.join.iter().chain([&options.about.address]).try_for_each(|of| check_address(of))?;
        let key: Key = random()?;
        Command::Join(key, options.about.clone()).check().map_err(JoinError::from)?;
        let identity = on_disk(&engine, move |disk| Identity::open(disk, key)).await?;
        let runs = seat::begin_run(&engine).await?;
        let greeter = Greeter::new(options.about.address.clone(), identity.seat, runs);
        let dialer = Dialer::new(&options, greeter.clone());
        let buffers = Buffers::within(engine.pressure().memory.limit);
        let (mut links, mut arrived, guests) = Links::new(dialer.clone(), listener, buffers);
        let Identity { key, seat } =
            seat::take(identity, &engine, &options, (&dialer, &mut links), &mut arrived).await?;
        let seat = seat.ok_or_else(|| StartError::Unanswered(String::new()))?;
        {
            let mut known = greeter.known();
            (known.seat, known.caller) = (Some(seat), None);
        }
        let logs = on_disk(&engine, |disk| Ok(disk.list()?)).await?;
        let Options { about, join: contacts, tuning, .. } = options;
        let start =
            Start { key, seat, about, contacts, logs, seed: u64::from_le_bytes(random()?), tuning };
        let (member, (told, revision)) =
            (Member::new(start, SystemClock.elapsed(), make).within(buffers), watch::channel(0));
        let failures = links.failures.clone();
        let driver = Driver::new(member, engine.clone(), links, greeter.clone(), told);
        let (calls, called) = mpsc::channel(1_024);
        let ((life, runs), stop) = (watch::channel(()), calls.downgrade());
        tokio::spawn(async move {
            let (driving, driven) = oneshot::channel::<()>();
            let drive = async {
                driver.run(arrived, called).await;
                drop(driving);
            };
            let keep = async {
                seat::keep_runs(&greeter, engine, driven).await;
                if let Some(calls) = stop.upgrade() {
                    let _ = calls.send(Call::Stop).await;
                }
            };
            tokio::join!(drive, keep);
            drop(life);
        });
        Ok((Self { seat, dialer, failures, revision, calls, runs }, guests))
    }

    /// Its number.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.seat.node
    }

    /// The key of its cluster.
    #[must_use]
    pub const fn cluster(&self) -> Key {
        self.seat.cluster
    }

    /// The revision of the meta group, as this node applies it.
    #[must_use]
    pub fn revision(&self) -> watch::Receiver<u64> {
        self.revision.clone()
    }

    /// Opens a connection to the node with this address, for something other than frames.
    ///
    /// # Errors
    /// It cannot be reached within two seconds, has another secret, or is another node.
    pub async fn visit_node(
        &self,
        node: NodeId,
        address: &str,
        purpose: Purpose,
    ) -> std::io::Result<Visit> {
        links::visit(&self.dialer, address, Wanted::Node(node), purpose, self.seat.cluster).await
    }

    /// Why frames do not get to an address, if the last try has failed.
    #[must_use]
    pub fn failure(&self, address: &str) -> Option<String> {
        links::failure(&self.failures, address, None)
    }

    /// Whether that is so for the frames to one node.
    #[doc(hidden)]
    #[must_use]
    pub fn fails_to_reach(&self, node: NodeId, address: &str) -> bool {
        links::failure(&self.failures, address, Some(Wanted::Node(node))).is_some()
    }

    /// Why it has ended by itself: its directory is a copy or beyond repair, or it has founded a second cluster.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.dialer.greeter.known().refusal.clone()
    }

    /// Appends an entry to a shard that this node leads, and waits until a majority has it on disk. [`Member::admit`] tells
    /// beforehand whether a publish should be slowed.
    ///
    /// # Errors
    /// [`ProposeError`] says what is certain.
    pub async fn propose(
        &self,
        shard: ShardId,
        class: Class,
        data: Bytes,
    ) -> Result<Position, ProposeError> {
        let (proposer, answer) = oneshot::channel();
        let sent = self.calls.send(Call::Propose(shard, class, data, proposer)).await;
        sent.map_err(|_| Refusal::NotLeader)?;
        answer.await.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Changes what the cluster agrees on, and gives the new revision. Any node takes it.
    ///
    /// # Errors
    /// [`RequestError`] says what is certain.
    pub async fn request(&self, command: Command) -> Result<u64, RequestError> {
        let (requester, answer) = oneshot::channel();
        let sent = self.calls.send(Call::Request(command, requester)).await;
        sent.map_err(|_| RequestError::Unavailable)?;
        answer.await.unwrap_or(Err(RequestError::Unknown))
    }

    /// Reads from the member, as [`Member::view`] does. The member stands still meanwhile. None if it has ended.
    pub async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Member<M>) -> T + Send + 'static,
    ) -> Option<T> {
        self.act(|member| look(member)).await
    }

    pub(crate) async fn act<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Member<M>) -> T + Send + 'static,
    ) -> Option<T> {
        let (done, answer) = oneshot::channel();
        self.calls.send(Call::Act(Box::new(|member| _ = done.send(act(member))))).await.ok()?;
        answer.await.ok()
    }

    /// Hands over what it leads, for a second at most.
    pub async fn resign(&self) {
        for _ in 0..20 {
            if self.act(Member::resign).await != Some(true) {
                return;
            }
            tokio::time::sleep(crate::TICK / 2).await;
        }
    }

    /// Waits until it has given up its port and its engine: it was stopped or [refused](Running::refusal), or its node has left the cluster.
    pub async fn ended(&self) {
        let _ = self.runs.clone().changed().await;
    }

    /// Ends it as a crash would, and waits for that.
    pub async fn stop(&self) {
        let _ = self.calls.send(Call::Stop).await;
        self.ended().await;
    }
}
