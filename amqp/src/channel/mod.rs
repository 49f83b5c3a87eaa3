//! One channel. Its commands run in order. An ack takes effect once the publishes before it are stored.

mod consume;
mod declare;
mod hold_off;
mod leases;
mod lines;
mod overflow;
mod publish;
mod settle;
mod source;
mod tail;
mod transaction;
mod work;

use crate::exception::{COMMAND_INVALID, Exception, PRECONDITION};
use crate::link::Link;
use crate::wire::{self, Id, Method, Outcome, Properties, Publish, Request, Tx, Writer};
use bytes::Bytes;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::Hold;
use plimsoll_broker_core::share::Taken;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep};

/// A failover is only a pause. What fails for now is tried again after so long, and for so long.
const RETRY: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The memory of a command, until it is done.
#[derive(Debug, Default)]
pub(crate) struct Held {
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
    pub(crate) _hold: Hold,
    pub(crate) _share: Option<Taken>,
}

#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) publish: Publish,
    pub(crate) properties: Properties,
    pub(crate) body: Bytes,
}

#[derive(Debug)]
pub(crate) enum Command {
    Request(Box<Request>, Held),
    Publish(Box<Content>, Held),
    /// A publish that was not read.
    Refuse(Exception, Id, Held),
    Settle {
        id: Id,
        tag: u64,
        multiple: bool,
        outcome: Outcome,
    },
    /// The client closes the channel. No command follows.
    Close,
}

impl Command {
    /// Whether it must see the channel's earlier publishes and acks.
    fn waits_for_writes(&self) -> bool {
        use Method::{DeclareQueue, DeleteQueue, Get, Purge};
        matches!(self, Self::Request(request, _)
            if matches!(request.method, DeclareQueue(_) | DeleteQueue { .. } | Purge { .. } | Get { .. }))
    }

    fn is_get(&self) -> bool {
        matches!(self, Self::Request(request, _) if matches!(request.method, Method::Get { .. }))
    }
}

/// Work that has ended.
enum Done {
    /// There is memory for the copies of a publish.
    Admitted(Box<publish::Routed>, Taken),
    Published(QueueName, Vec<overflow::PublishResult>),
    /// A full queue, and the queues whose room its consumers wait for.
    Awaits(QueueName, Vec<QueueName>),
    Fetched(u64, Option<source::Fetched>),
    /// The socket has taken the deliveries with these tags, which need no ack.
    Sent(Vec<u64>),
    /// With what is to be tried again.
    Settled(settle::Outbox),
    Tick,
    /// Whether all leases were renewed that were due at this time.
    Renewed(Instant, bool),
    Paused,
}

struct Channel {
    link: Arc<Link>,
    number: u16,
    waiting: VecDeque<Command>,
    work: work::Work,
    publishes: publish::Publishes,
    consumers: consume::Consumers,
    unacked: settle::Unacked,
    leases: leases::Leases,
    lines: lines::Lines,
    transaction: Option<Box<transaction::Transaction>>,
    /// Since when the first of those commands fails, and whether it waits for its next try.
    failing_since: Option<Instant>,
    is_paused: bool,
    /// So many of them came before this node last caught up with its cluster.
    caught_up_for: usize,
    /// What an empty queue name stands for.
    last_queue: String,
    /// The broker has closed it, and sends nothing more.
    has_failed: bool,
    /// It delivers no more.
    is_ending: bool,
    /// The broker has closed it too, but takes the publishes that were on their way.
    holds_off: bool,
}

/// Runs a channel until its commands have ended and all of them are done.
pub(crate) async fn run(link: Arc<Link>, number: u16, mut inbox: mpsc::Receiver<Command>) {
    link.queues.check_priorities().await;
    link.channels.fetch_add(1, Relaxed);
    let mut channel = Channel {
        link,
        number,
        waiting: VecDeque::new(),
        work: Default::default(),
        publishes: Default::default(),
        consumers: Default::default(),
        unacked: Default::default(),
        leases: Default::default(),
        lines: Default::default(),
        transaction: None,
        failing_since: None,
        is_paused: false,
        caught_up_for: 0,
        last_queue: String::new(),
        has_failed: false,
        is_ending: false,
        holds_off: false,
    };
    let (mut is_open, mut owes_reply) = (true, false);
    let work = channel.work.clone();
    while is_open || !channel.waiting.is_empty() || !channel.is_written() {
        tokio::select! {
            Some(done) = work.next() => work.beside(channel.done(done)).await,
            first = inbox.recv(), if is_open => {
                is_open = first.is_some();
                for command in first.into_iter().chain(std::iter::from_fn(|| inbox.try_recv().ok())) {
                    owes_reply |= matches!(command, Command::Close);
                    channel.take(command);
                }
                if !is_open {
                    work.beside(channel.end()).await;
                }
            }
            else => break,
        }
        work.beside(channel.advance()).await;
    }
    if owes_reply {
        channel.confirm_close();
    }
}

impl Channel {
    /// From now on its number may be another channel's.
    fn confirm_close(&mut self) {
        let id = wire::reply_to(wire::CHANNEL_CLOSE);
        self.link.output.send(|out| drop(wire::method(out, self.number, id)));
        self.has_failed = true;
    }

    fn is_written(&self) -> bool {
        self.publishes.is_idle() && self.unacked.is_idle() && !self.are_leaving()
    }

    /// A confirm, its close, its next command or the memory for its next publish waits for the earlier ones.
    fn client_awaits_publishes(&self) -> bool {
        self.is_ending
            || self.publishes.has_confirms()
            || self.waiting.front().is_some_and(|of| self.is_paused || of.waits_for_writes())
    }

    /// Returns where the frames end, if they are sent.
    fn send(&self, write: impl FnOnce(&mut Vec<u8>)) -> Option<u64> {
        (!self.has_failed && !self.holds_off).then(|| self.link.output.send(write))?
    }

    /// The same, with a body after those frames.
    fn send_content(&self, body: &Bytes, write: impl FnOnce(&mut Vec<u8>)) -> Option<u64> {
        let to = (self.number, self.link.terms.frame_max);
        (!self.has_failed && !self.holds_off)
            .then(|| self.link.output.send_content(to, body, write))?
    }

    fn method(&self, id: Id, fields: impl FnOnce(Writer<'_>) -> Writer<'_>) {
        self.send(|out| drop(fields(wire::method(out, self.number, id))));
    }

    /// The protocol wants all commands dropped that follow an error.
    fn discard(&self, command: &Command) {
        if matches!(command, Command::Publish(..)) && !self.publishes.has_confirms() {
            self.link.queues.service.note_lost(1);
        }
    }

    fn take(&mut self, command: Command) {
        match command {
            Command::Close => {}
            _ if self.has_failed => self.discard(&command),
            Command::Request(..) if self.holds_off => {}
            Command::Settle { id, tag, multiple, outcome } => {
                if let Err(exception) = self.settle(tag, multiple, outcome) {
                    // In its turn, so that the publishes before it count. A commit after it must not take effect.
                    self.publishes.arrived += u64::from(self.transaction.is_some());
                    if !matches!(self.waiting.back(), Some(Command::Refuse(..))) {
                        self.waiting.push_back(Command::Refuse(exception, id, Held::default()));
                    }
                }
            }
            command => {
                if let Command::Request(request, _) = &command
                    && let Method::Tx(step) = request.method
                {
                    self.transact_acks(step);
                }
                self.publishes.arrived +=
                    u64::from(matches!(command, Command::Publish(..) | Command::Refuse(..)));
                self.waiting.push_back(command);
            }
        }
    }

    /// Runs the commands that can run, and starts the work that they need.
    async fn advance(&mut self) {
        loop {
            self.release_acks();
            if self.are_leaving() {
                Box::pin(self.part()).await;
            }
            if self.is_committing()
                && let Err(exception) = self.advance_commit()
            {
                Box::pin(self.fail(&exception, wire::COMMIT)).await;
            }
            if self.is_paused || self.is_committing() {
                break;
            }
            let is_written = self.is_written();
            // A broker that stops delivers nothing, and must not call a queue empty.
            let holds_gets = !self.is_ending && self.link.shared.is_draining.load(Relaxed);
            let must_wait = |next: &Command| {
                !is_written && next.waits_for_writes() || holds_gets && next.is_get()
            };
            let Some(command) = self.waiting.pop_front_if(|next| !must_wait(next)) else {
                break;
            };
            let (id, result) = match command {
                Command::Publish(content, held) => {
                    (wire::PUBLISH, self.publish(*content, held).await)
                }
                Command::Request(request, held) => {
                    self.send_acks();
                    (request.id, Box::pin(self.try_request(request, held)).await)
                }
                Command::Refuse(exception, id, _held) => (id, Err(exception)),
                Command::Settle { .. } | Command::Close => continue,
            };
            self.caught_up_for = self.caught_up_for.saturating_sub(1);
            if let Err(exception) = result {
                Box::pin(self.fail(&exception, id)).await;
            }
        }
        self.send_acks();
        self.start_publishes();
        self.hold_off_if_needed();
        self.start_settles();
        // Deliveries without acks would keep a commit waiting.
        if !self.is_committing() && !self.link.shared.is_draining.load(Relaxed) {
            self.start_fetches();
        }
    }

    /// In a cluster, one that fails for now goes back to the head of the line. Acks and deliveries go on meanwhile.
    async fn try_request(&mut self, request: Box<Request>, held: Held) -> Result<(), Exception> {
        let again = self.link.queues.node.map(|_| request.clone());
        let (result, since) =
            (self.request(*request).await, self.failing_since.take().unwrap_or_else(Instant::now));
        let has_time = since.elapsed() < RETRY_MAX && !*self.link.queues.stopping.borrow();
        let Some(again) =
            again.filter(|_| has_time && result.as_ref().is_err_and(|why| why.is_passing))
        else {
            return result;
        };
        (self.failing_since, self.is_paused) = (Some(since), true);
        self.waiting.push_front(Command::Request(again, held));
        self.work.push(Box::pin(async {
            sleep(RETRY).await;
            Done::Paused
        }));
        Ok(())
    }

    async fn request(
        &mut self,
        Request { id, mut method, no_wait }: Request,
    ) -> Result<(), Exception> {
        method.strip_line_ends();
        let reply = |channel: &Self, fields: &dyn Fn(Writer<'_>) -> Writer<'_>| {
            if !no_wait {
                channel.method(wire::reply_to(id), fields);
            }
            Ok(())
        };
        use Method::{Bind, DeclareExchange, DeclareQueue, DeleteExchange};
        if matches!(method, DeclareExchange(_) | DeleteExchange { .. } | DeclareQueue(_) | Bind(_))
        {
            // They write nothing if this node has the result already.
            self.link.queues.service.catch_up().await?;
        }
        match method {
            Method::DeclareExchange(declare) => self.declare_exchange(declare).await?,
            Method::DeleteExchange { name, if_unused } => {
                self.delete_exchange(&name, if_unused).await?
            }
            Method::Bind(bind) => self.bind(bind).await?,
            Method::DeclareQueue(declare) => {
                let (name, ready, consumers) = self.declare_queue(declare).await?;
                return reply(self, &|to| to.short(&name).u32(ready).u32(consumers));
            }
            Method::Purge { queue } => {
                let count = self.purge(&queue).await?;
                return reply(self, &|to| to.u32(count));
            }
            Method::DeleteQueue { queue, if_unused, if_empty } => {
                let count = self.delete_queue(&queue, if_unused, if_empty).await?;
                return reply(self, &|to| to.u32(count));
            }
            Method::Consume(_) | Method::Get { .. } if self.is_ending => return Ok(()),
            Method::Consume(consume) => {
                let tag = self.consume(consume).await?;
                return reply(self, &|to| to.short(&tag));
            }
            Method::Cancel { tag } => {
                self.cancel(&tag).await;
                self.part().await;
                while self.are_leaving()
                    && let Some(done) = self.work.next().await
                {
                    self.done(done).await;
                    self.part().await;
                }
                return reply(self, &|to| to.short(&tag));
            }
            Method::Get { queue, no_ack } => return self.get(&queue, no_ack).await,
            Method::Qos { count, global } => self.consumers.limit(count, global),
            Method::Recover => self.recover()?,
            Method::Tx(Tx::Commit) => return self.transact(Tx::Commit),
            Method::Tx(step) => self.transact(step)?,
            Method::Confirm if self.transaction.is_some() => {
                return Err(
                    PRECONDITION.because("a channel with transactions cannot have confirms")
                );
            }
            Method::Confirm => self.publishes.confirm(),
            Method::Flow => return reply(self, &|to| to.bit(true)),
            _ => return Err(COMMAND_INVALID.because("the method is not expected on this channel")),
        }
        reply(self, &|to| to)
    }

    async fn done(&mut self, done: Done) {
        let failure = match done {
            Done::Published(queue, results) => {
                self.published(&queue, results).err().map(|why| (why, wire::PUBLISH))
            }
            Done::Fetched(consumer, fetched) => {
                self.fetched(consumer, fetched).await.err().map(|why| (why, (0, 0)))
            }
            Done::Tick => {
                self.dismiss_stranded().await;
                self.renew().err().map(|why| (why, (0, 0)))
            }
            Done::Awaits(queue, others) => return self.lines.note_awaited(&queue, others),
            Done::Sent(tags) => return self.sent(&tags),
            Done::Settled(again) => return self.settled(again),
            Done::Renewed(begun, is_whole) => return self.renewed(begun, is_whole),
            Done::Admitted(routed, memory) => {
                self.is_paused = false;
                return self.distribute(*routed, Some(memory));
            }
            Done::Paused => return self.is_paused = false,
        };
        if let Some((exception, cause)) = failure {
            Box::pin(self.fail(&exception, cause)).await;
        }
    }

    /// Closes the channel or the connection. Publishes that it has taken are still stored.
    async fn fail(&mut self, exception: &Exception, cause: Id) {
        self.send_acks();
        if exception.ends_connection() {
            self.link.fail(exception, cause);
        } else if !self.is_ending {
            self.link.log_close(self.number, &exception.text);
            self.send(|out| exception.write(out, self.number, cause));
        }
        self.publishes.fail_rest();
        // Without confirms a client may leave before it reads why, so operators are told too.
        if cause == wire::PUBLISH && (self.is_ending || !self.publishes.has_confirms()) {
            self.link.queues.service.note_lost(1);
            tracing::warn!(client = %self.link.client, why = ?exception.text, "a publish over AMQP was refused");
        }
        std::mem::take(&mut self.waiting).iter().for_each(|command| self.discard(command));
        self.transaction.iter_mut().for_each(|of| **of = Default::default());
        self.has_failed = true;
        self.end().await;
    }

    /// Ends its consumers, and gives back what they hold.
    async fn end(&mut self) {
        self.is_ending = true;
        self.give_back();
        self.cancel_all().await;
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        // Queues in memory have no lease that would bring back what was acknowledged after a lost publish.
        self.publishes.lose(0);
        self.release_acks();
        self.link.channels.fetch_sub(1, Relaxed);
        if self.holds_off {
            self.link.holding_off.send_modify(|count| *count -= 1);
        }
        let waiting = self.waiting.iter().filter(|command| matches!(command, Command::Publish(..)));
        self.link.note_lost(waiting.count() + self.publishes.len());
    }
}
