//! What the channels of one connection share, and what all connections do.

mod admit;
mod worker;

pub(crate) use admit::Arriving;

use crate::closes::{self, Refusals};
use crate::dead_letters::DeadLetters;
use crate::election::{Elections, Holders};
use crate::exception::{Exception, LOCKED, NOT_FOUND};
use crate::lifetime::Lifetimes;
use crate::output::Output;
use crate::queues::Queues;
use crate::wire::{self, Id};
use crate::workers::{Membership, Workers};
use parking_lot::Mutex;
use plimsoll_broker_core::name::{BadName, QueueName};
use plimsoll_broker_core::service::{AmqpConnection, Caller, Service};
use plimsoll_broker_core::share::{Oversize, Pool, Tenant, Use};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

/// After so long the client is told that it is blocked. A confirmed publish beyond a strict limit of its queue is nacked then.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);

/// For so long the publishes of a client that has left go on waiting like others. Hanging up must be no quick way past level hard.
const LEFT_WAIT: Duration = Duration::from_secs(10);

/// A connection may have so many channels, and a consumer on each, however short memory is.
pub(crate) const CHANNELS_MIN: usize = 4;

/// The list of connections names so many queues of each.
const QUEUES_SHOWN: usize = 20;

/// Reading stops while so many bytes of commands wait.
pub(crate) const WAITING_MAX: u32 = 1 << 20;

/// A connection reads so many pages of streams at a time, each of about 1 MiB at most.
pub(crate) const PAGES_MAX: usize = 4;

/// What all connections of this node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) queues: Arc<Queues>,
    pub(crate) dead_letters: Arc<DeadLetters>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) lifetimes: Arc<Lifetimes>,
    pub(crate) links: Arc<Links>,
    pub(crate) logins: AtomicU64,
    pub(crate) workers: Workers,
    pub(crate) refusals: Refusals,
    pub(crate) listens: bool,
    /// The broker is about to stop, and delivers no more.
    pub(crate) is_draining: AtomicBool,
    /// The memory of publishes in transactions.
    pub(crate) transactions: Arc<Pool>,
    /// The bodies that are being read, or wait for the next pool.
    pub(crate) arriving: Arc<Pool>,
    /// The bytes of publishes that are not stored yet. They may wait for hours, so they leave a part of the budget to jobs that publish over HTTP or another node.
    pub(crate) bodies: Arc<Pool>,
    /// The bytes of copies, for publishes that go to several queues.
    pub(crate) copies: Arc<Pool>,
    /// The bytes of workers' publishes and copies that have found no other memory.
    pub(crate) follow_ups: Arc<Pool>,
    /// See [`Link::admit_interleaved`]: one for publishers, and one for workers.
    turns: [Arc<Semaphore>; 2],
}

impl Shared {
    pub(crate) fn new(service: &Arc<Service>, listens: bool) -> Self {
        let (queues, links) = (Arc::new(Queues::new(service)), Arc::new(Links::default()));
        let dead_letters = Arc::new(DeadLetters::new(Arc::clone(&queues)));
        let (bytes, account) = (service.budget().max(), service.memory_account());
        let pool = |bytes, oversize| account.pool(Use::Publishes, bytes, oversize);
        Self {
            elections: Arc::new(Elections::new(Arc::clone(&queues), links.clone())),
            lifetimes: Arc::new(Lifetimes::new(Arc::clone(&queues), Arc::clone(&dead_letters))),
            queues,
            dead_letters,
            links,
            logins: Default::default(),
            workers: Default::default(),
            refusals: Default::default(),
            listens,
            turns: [(); 2].map(|()| Arc::new(Semaphore::new(1))),
            is_draining: Default::default(),
            // A tenant's share holds the largest message.
            transactions: pool((bytes / 2).max(48 << 20), Oversize::Admitted),
            arriving: pool(2 * bytes, Oversize::Admitted),
            bodies: Pool::new((bytes / 4 * 3).max(4 << 20)),
            copies: pool(bytes / 2, Oversize::Capped),
            follow_ups: account.pool(Use::Workers, bytes / 8, Oversize::Capped),
        }
    }
}

/// All connections, numbered by their logins.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<BTreeMap<u64, Weak<Link>>>);

impl Links {
    pub(crate) fn insert(&self, link: &Arc<Link>) {
        self.0.lock().insert(link.number, Arc::downgrade(link));
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        // The last owner of a link takes this lock.
        let links = Vec::from_iter(self.0.lock().values().cloned());
        links.iter().filter_map(Weak::upgrade).collect()
    }
}

impl Holders for Links {
    fn held(&self, name: &QueueName) -> u64 {
        self.all().iter().filter_map(|link| link.owed.lock().get(name).copied()).sum()
    }
}

/// What the handshake has settled.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(crate) user: String,
    /// What the client calls itself.
    pub(crate) name: String,
    /// Stands before every name: the virtual host and a slash, or nothing.
    pub(crate) prefix: String,
    pub(crate) frame_max: usize,
    pub(crate) channel_max: u16,
    pub(crate) heartbeat: Option<Duration>,
    /// The client understands `connection.blocked`.
    pub(crate) takes_blocked: bool,
    /// The client understands `basic.cancel`.
    pub(crate) takes_cancel: bool,
    /// The client has the library that Celery uses.
    pub(crate) may_be_celery: bool,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) number: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) caller: Caller,
    pub(crate) tenant: Tenant,
    pub(crate) client: SocketAddr,
    pub(crate) terms: Terms,
    pub(crate) output: Output,
    /// It has one of the places that are kept for those who do not publish.
    pub(crate) is_reserved: bool,
    pub(crate) since_ms: u64,
    pub(crate) channels: Arc<AtomicU64>,
    /// How many channels were closed to hold their publisher off, and still have publishes or the client's reply to wait for.
    pub(crate) holding_off: tokio::sync::watch::Sender<usize>,
    pub(crate) worker: Membership,
    /// The name of the Celery worker that it belongs to.
    pub(crate) celery_name: OnceLock<String>,
    /// The first queues to which it has published.
    pub(crate) published_to: Mutex<Vec<QueueName>>,
    /// When the client left.
    pub(crate) left: OnceLock<Instant>,
    /// How many acks the client owes to each queue, on all channels.
    pub(crate) owed: Mutex<BTreeMap<QueueName, u64>>,
    /// What is left of [`WAITING_MAX`].
    pub(crate) waiting: Arc<Semaphore>,
    /// What is left of [`PAGES_MAX`].
    pub(crate) pages: Arc<Semaphore>,
    /// Its exclusive queues. One that has expired may have left its name to another connection.
    pub(crate) owned: Mutex<BTreeSet<QueueName>>,
    /// The broker has closed the connection.
    pub(crate) failed: Notify,
    /// How many [`Blocked`] there are, and the reason of the latest.
    pub(crate) blocks: Mutex<(usize, String)>,
}

/// While there is one, the client knows that its publishes wait.
#[derive(Debug)]
pub(crate) struct Blocked(Arc<Link>);

impl Link {
    /// The broker's name for a queue or an exchange of this virtual host.
    pub(crate) fn name(&self, name: &str) -> Result<QueueName, BadName> {
        QueueName::new(&if name.is_empty() {
            String::new()
        } else {
            format!("{}{name}", self.terms.prefix)
        })
    }

    pub(crate) fn owes_acks(&self) -> bool {
        !self.owed.lock().is_empty()
    }

    /// Waits until a channel holds its publisher off, or until none does.
    pub(crate) async fn until_holding_off(&self, wanted: bool) {
        let _ = self.holding_off.subscribe().wait_for(|count| (*count > 0) == wanted).await;
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.blocks.lock().0 > 0
    }

    /// Whether its publishes are about to be lost. A client that leaves without its confirm knows that it must publish again.
    pub(crate) fn is_last_chance(&self, has_confirms: bool) -> bool {
        *self.queues.stopping.borrow()
            || !has_confirms && self.left.get().is_some_and(|at| at.elapsed() >= LEFT_WAIT)
    }

    pub(crate) fn note_lost(&self, messages: usize) {
        if messages > 0 {
            self.queues.service.note_lost(messages as u64);
            tracing::error!(client = %self.client, messages, "unconfirmed publishes are lost: their AMQP connection ended while they had to wait");
        }
    }

    /// The queues whose acks cannot arrive, because the socket is no longer read or the client awaits a reply.
    pub(crate) fn blocked_acks(&self, awaits_reply: bool) -> Vec<QueueName> {
        let are_blocked = awaits_reply || self.waiting.available_permits() == 0;
        self.owed.lock().keys().take_while(|_| are_blocked).cloned().collect()
    }

    pub(crate) fn note_publish(&self, queue: &QueueName) {
        let mut known = self.published_to.lock();
        if known.len() < QUEUES_SHOWN && !known.contains(queue) {
            known.push(queue.clone());
        }
    }

    pub(crate) fn shown(&self) -> AmqpConnection {
        let (blocks, grant) = (self.blocks.lock(), self.caller.grant());
        let id = self.caller.token_number().map(|id| format!("{id:016x}"));
        AmqpConnection {
            token: grant.name.clone().or(id),
            prefix: grant.prefix.clone(),
            tenant: grant.tenant.clone(),
            consumes: self.worker.queues(QUEUES_SHOWN),
            publishes: self.published_to.lock().iter().map(QueueName::to_string).collect(),
            node: self.queues.node,
            client: self.client.to_string(),
            name: self.celery_name.get().unwrap_or(&self.terms.name).clone(),
            vhost: self.vhost().to_owned(),
            since_ms: self.since_ms,
            channels: self.channels.load(Relaxed),
            blocked: (blocks.0 > 0).then(|| blocks.1.clone()),
        }
    }

    /// Whether the queue of this name is one of its exclusive ones.
    pub(crate) fn owns(&self, name: &QueueName) -> bool {
        self.queues.owner(name) == Some(self.number)
    }

    pub(crate) fn delete_owned(&self) {
        let names = std::mem::take(&mut *self.owned.lock());
        names
            .into_iter()
            .filter(|name| self.owns(name))
            .for_each(|name| self.shared.lifetimes.release(name, Arc::downgrade(&self.channels)));
    }

    /// Takes an exclusive queue over that has outlasted its owner, so that a client which comes back is not locked out.
    pub(crate) fn inherit(&self, name: &QueueName) {
        if self.queues.inherit(name, self.number) {
            self.owned.lock().insert(name.clone());
        }
    }

    /// Also if another node has only just declared it.
    pub(crate) async fn exists(&self, name: &QueueName) -> Result<bool, Exception> {
        self.shared.lifetimes.finish_closing(name).await;
        if self.shared.lifetimes.exists(name, false).await? {
            return Ok(true);
        }
        self.queues.service.catch_up().await?;
        Ok(self.shared.lifetimes.exists(name, false).await?)
    }

    /// Also that no other connection owns it.
    pub(crate) async fn check_exists(&self, name: &QueueName) -> Result<(), Exception> {
        if !self.exists(name).await? {
            return Err(NOT_FOUND.because(format_args!("there is no queue {:?}", name.as_str())));
        }
        self.check_owner(name)
    }

    pub(crate) fn check_owner(&self, name: &QueueName) -> Result<(), Exception> {
        if self
            .queues
            .owner(name)
            .map_or_else(|| self.queues.is_owned_elsewhere(name), |owner| owner != self.number)
        {
            let name = name.as_str();
            return Err(
                LOCKED.because(format_args!("queue {name:?} is exclusive to another connection"))
            );
        }
        Ok(())
    }

    fn vhost(&self) -> &str {
        self.terms.prefix.strip_suffix('/').unwrap_or("/")
    }

    pub(crate) fn log_close(&self, channel: u16, why: &str) {
        closes::log(self.client, self.vhost(), channel, why);
    }

    /// Closes the connection.
    pub(crate) fn fail(&self, exception: &Exception, cause: Id) {
        let mut was_open = false;
        self.output.close(|out| {
            exception.write(out, 0, cause);
            was_open = true;
        });
        if was_open {
            self.log_close(0, &exception.text);
        }
        self.failed.notify_one();
    }

    pub(crate) fn block(self: &Arc<Self>, why: &str) -> Blocked {
        let mut blocks = self.blocks.lock();
        *blocks = (blocks.0 + 1, why.to_owned());
        if blocks.0 == 1 && self.terms.takes_blocked {
            self.output.send(|out| drop(wire::method(out, 0, wire::CONNECTION_BLOCKED).short(why)));
        }
        Blocked(Arc::clone(self))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.links.0.lock().remove(&self.number);
        self.shared.workers.leave(self.worker.identity, self.number);
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        let mut blocks = self.0.blocks.lock();
        blocks.0 -= 1;
        if blocks.0 == 0 && self.0.terms.takes_blocked {
            self.0.output.send(|out| drop(wire::method(out, 0, wire::CONNECTION_UNBLOCKED)));
        }
    }
}
