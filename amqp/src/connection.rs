//! One connection: reads its frames, and hands whole commands to a task for each channel.

use crate::channel::{self, Command, Content, Held};
use crate::envelope::Envelope;
use crate::exception::{
    CHANNEL_ERROR, COMMAND_INVALID, Exception, FRAME_ERROR, NOT_IMPLEMENTED, PRECONDITION,
    RESOURCE_ERROR, UNEXPECTED_FRAME,
};
use crate::handshake::{self, Accepted};
use crate::input::{Input, Io, SMALL_BODY};
use crate::link::{Arriving, CHANNELS_MIN, Link, PAGES_MAX, PATIENCE, Shared, WAITING_MAX};
use crate::output::Output;
use crate::wire::{self, Frame, Id, Kind, Method, Properties, Publish, Request};
use crate::workers::Membership;
use bytes::Bytes;
use futures_util::FutureExt;
use plimsoll_broker_core::api::PAYLOAD_MAX;
use plimsoll_broker_core::service::{BudgetPart, Error, ErrorKind, Hold, Purpose, Upload};
use plimsoll_broker_core::share::{Step, Use};
use plimsoll_broker_core::tls::Certificate;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::{AsyncReadExt, ReadHalf};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// RabbitMQ waits for two to three.
const MISSED_MAX: u32 = 3;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a client has to answer the close of its connection.
const LINGER: Duration = Duration::from_secs(2);
/// How long the publishes of a client that has left are still tried.
const ORPHANED_MAX: Duration = Duration::from_secs(60);
/// Within this time after reading goes on, the broker has read what had piled up, and knows whether the client is still there.
const CATCH_UP: Duration = Duration::from_secs(10);
/// What a command counts as beside its bytes.
const COMMAND_SIZE: usize = 256;
/// The most bytes of messages that have begun on the channels and are not complete, beside large bodies.
const INCOMPLETE_MAX: usize = 8 << 20;
/// About the memory of an idle channel.
const CHANNEL: u64 = 10 << 10;
/// Reading also stops while the client has not read so many bytes.
const UNREAD_MAX: u64 = 8 << 20;

/// What a channel's next frame must be.
#[derive(Debug, Default)]
enum Expected {
    #[default]
    Method,
    Header(Publish),
    Body(Box<(Publish, Properties)>, Vec<u8>, Size),
    /// So many more bytes of a message that was refused.
    Refused(u64),
}

/// Of a message, as its content header says.
#[derive(Clone, Copy, Debug)]
struct Size {
    body: usize,
    /// Its properties, and its body unless that is large.
    all: usize,
}

/// Why no more is read.
enum End {
    Gone,
    /// The client has asked to close.
    Asked,
    Failed(Exception, Id),
}

impl<T: Into<Exception>> From<T> for End {
    fn from(why: T) -> Self {
        Self::Failed(why.into(), (0, 0))
    }
}

type Channels = BTreeMap<u16, (mpsc::Sender<Command>, Expected)>;

fn check_pace(uploads: &mut BTreeMap<u16, Upload>, channels: &Channels) -> Result<(), End> {
    for (channel, upload) in uploads {
        if let Some((_, Expected::Body(_, body, _))) = channels.get(channel)
            && upload.must_yield(body.len())
        {
            let why = "a large message arrives too slowly, and other publishers wait for the memory that it holds";
            return Err(RESOURCE_ERROR.because(why).into());
        }
    }
    Ok(())
}

struct Connection {
    link: Arc<Link>,
    from: ReadHalf<Io>,
    input: Input,
    channels: Channels,
    tasks: JoinSet<()>,
    incomplete: usize,
    /// The memory of the incomplete messages, by channel.
    arriving: BTreeMap<u16, Arriving>,
    /// The large bodies that are arriving, by channel.
    uploads: BTreeMap<u16, Upload>,
    /// A whole publish is read, and has not reached its channel.
    holds_publish: bool,
    /// When reading last went on after a long pause.
    resumed: Option<Instant>,
}

pub(crate) async fn serve(
    stream: TcpStream,
    tls: Option<Arc<Certificate>>,
    accepted: Accepted,
    shared: Arc<Shared>,
) {
    let queues = Arc::clone(&shared.queues);
    let mut input = Input::default();
    let (seat, evicted) = queues.service.connections().enter(accepted.client.ip());
    let refuse = |why: &str| shared.refusals.log(accepted.client, why);
    let mut open = Box::pin(async {
        let mut io: Io = match tls {
            Some(tls) => {
                let secured = tls.acceptor_without_alpn().accept(stream).await;
                Box::new(secured.map_err(|why| refuse(&format!("TLS failed: {why}"))).ok()?)
            }
            None => Box::new(stream),
        };
        let opened = handshake::run(&mut io, &mut input, &shared, &accepted, &seat).await?;
        Some((io, opened))
    });
    let opened = tokio::select! {
        opened = timeout(HANDSHAKE_MAX, queues.service.memory_account().in_turns(Step::Read, open.as_mut())) => opened.map_err(|_| refuse("no login within 10 s")).ok().flatten(),
        Ok(()) = evicted => { refuse("the client has not logged in, and another connection needs its place"); None }
        () = queues.stopped() => None,
    };
    drop(open);
    let Some((io, (caller, terms))) = opened else { return };
    let link = Arc::new(Link {
        worker: Membership::new(&caller, accepted.client.ip()),
        tenant: caller.sharer().clone(),
        number: shared.logins.fetch_add(1, Relaxed),
        since_ms: queues.service.wall_ms(),
        channels: Default::default(),
        output: Output::new(queues.service.memory_account()),
        shared,
        queues,
        caller,
        client: accepted.client,
        terms,

        is_reserved: accepted.is_reserved,
        owned: Default::default(),
        failed: Default::default(),
        blocks: Default::default(),
        holding_off: Default::default(),
        celery_name: Default::default(),
        published_to: Default::default(),
        left: Default::default(),
        owed: Default::default(),
        waiting: Arc::new(Semaphore::new(WAITING_MAX as usize)),
        pages: Arc::new(Semaphore::new(PAGES_MAX)),
    });
    link.shared.links.insert(&link);
    let (from, to) = tokio::io::split(io);
    let mut connection = Connection {
        link: Arc::clone(&link),
        from,
        input,
        channels: BTreeMap::new(),
        tasks: JoinSet::new(),
        incomplete: 0,
        arriving: BTreeMap::new(),
        uploads: BTreeMap::new(),
        holds_publish: false,
        resumed: None,
    };
    {
        let quiet = link.terms.heartbeat.map_or(Duration::MAX, |every| every / 2);
        // After a failed write, what the client has sent can still be read.
        let write = async {
            let large = link.queues.service.large_memory();
            let reserve =
                |bytes| large.try_take(Purpose::Response, Some(&link.caller.party(None)), bytes);
            if let Err(error) = link.output.run(to, quiet, &reserve).await
                && error.kind() == io::ErrorKind::OutOfMemory
            {
                link.log_close(0, &error.to_string());
            }
            link.output.close(|_| ());
            let left = link.left.get_or_init(Instant::now);
            // More publishes may be unread behind those that wait. A consumer's deliveries must go back at once, though.
            while link.is_blocked()
                && !link.owes_acks()
                && !link.worker.has_consumed()
                && !*link.queues.stopping.borrow()
                && left.elapsed() < ORPHANED_MAX
            {
                sleep(PATIENCE).await;
            }
            sleep(LINGER).await;
        };
        tokio::select! {
            () = write => {}
            () = connection.run() => {}
        }
    }
    link.output.close(|_| ());
    link.left.get_or_init(Instant::now);
    link.note_lost((connection.holds_publish || connection.was_cut_off()).into());
    connection.release();
    let Connection { mut tasks, from, .. } = connection;
    drop(from);
    let _ = timeout(ORPHANED_MAX, async { while tasks.join_next().await.is_some() {} }).await;
    // A channel that was still at work may have declared another.
    tasks.shutdown().await;
    link.delete_owned();
    // It counts as long as it holds memory.
    drop(accepted.counted);
}

/// Waits until the broker ends a connection. None if the client has been told.
async fn ended(link: &Link) -> Option<End> {
    let error = tokio::select! {
        biased;
        () = link.failed.notified() => return None,
        () = link.queues.stopped() => Error::stopping(),
        error = link.caller.ended() => error,
    };
    let has_commands = link.is_blocked() || link.waiting.available_permits() < WAITING_MAX as usize;
    if error.kind == ErrorKind::Unauthorized || !has_commands {
        return Some(error.into());
    }
    // At a stop, reading goes on for the publishes that were sent behind those that wait.
    link.fail(&error.into(), (0, 0));
    sleep(LINGER).await;
    Some(End::Gone)
}

impl Connection {
    /// Ends when the socket may be closed.
    async fn run(&mut self) {
        let link = Arc::clone(&self.link);
        let end = tokio::select! {
            biased;
            end = ended(&link) => end,
            Err(end) = self.read() => Some(end),
        };
        self.release();
        match end {
            Some(End::Gone) => return,
            Some(End::Asked) => {
                // The reply says that all earlier publishes and acks are stored.
                let stored = async { while self.tasks.join_next().await.is_some() {} };
                tokio::select! {
                    () = stored => {}
                    _ = self.from.read_u8() => return,
                }
                link.output.close(|out| {
                    drop(wire::method(out, 0, wire::reply_to(wire::CONNECTION_CLOSE)))
                });
            }
            Some(End::Failed(exception, cause)) => link.fail(&exception, cause),
            None => {}
        }
        let _ = timeout(LINGER, self.linger()).await;
    }

    /// Whether the connection broke while it was not read. The client's system then drops what it has not sent, and tells nobody.
    fn was_cut_off(&self) -> bool {
        let is_broken =
            self.input.has_failed || self.incomplete > 0 || !self.input.bytes.is_empty();
        is_broken && self.resumed.is_some_and(|at| at.elapsed() < CATCH_UP)
    }

    /// Drops what comes, until the client confirms the close or leaves.
    async fn linger(&mut self) -> io::Result<()> {
        loop {
            match Frame::take(&mut self.input.bytes, self.link.terms.frame_max) {
                Ok(Some(Frame { kind: Kind::Method, channel: 0, payload })) => {
                    if Request::parse(payload).is_ok_and(|of| matches!(of.method, Method::CloseOk))
                    {
                        return Ok(());
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) => self.input.fill(&mut self.from).await?,
                Err(_) => self.input.bytes.clear(),
            }
        }
    }

    /// Ends the channels and the exclusive queues.
    fn release(&mut self) {
        self.channels.clear();
        self.uploads.clear();
        self.arriving.clear();
        self.link.delete_owned();
    }

    async fn read(&mut self) -> Result<(), End> {
        let heartbeat = self.link.terms.heartbeat.unwrap_or(Duration::MAX);
        loop {
            let frame = Frame::take(&mut self.input.bytes, self.link.terms.frame_max);
            let frame = frame.map_err(|why| FRAME_ERROR.because(why.0))?;
            let missing = |channel| match self.channels.get(&channel) {
                Some((_, Expected::Body(_, body, size))) => size.body - body.len(),
                _ => 0,
            };
            if let Some(frame) = frame.or_else(|| Frame::take_part(&mut self.input.bytes, missing))
            {
                let mut taking = Box::pin(self.take(frame));
                if let Some(taken) = taking.as_mut().now_or_never() {
                    taken?;
                    continue;
                }
                let begun = Instant::now();
                taking.await?;
                if begun.elapsed() >= PATIENCE {
                    self.resumed = Some(Instant::now());
                }
                continue;
            }
            // The rest of a message comes in one read, also after a short one.
            self.input.last_read = self.input.last_read.max(self.incomplete);
            let mut filled = pin!(async {
                if self.uploads.is_empty() {
                    self.link.output.drained(UNREAD_MAX).await;
                    return self.input.fill(&mut self.from).await.map_err(|_| End::Gone);
                }
                loop {
                    check_pace(&mut self.uploads, &self.channels)?;
                    let filled = async {
                        self.link.output.drained(UNREAD_MAX).await;
                        self.input.fill(&mut self.from).await
                    };
                    if let Ok(filled) = Box::pin(timeout(Upload::TICK, filled)).await {
                        return filled.map_err(|_| End::Gone);
                    }
                }
            });
            // Counted one by one, so that a stall of the broker counts as one at most.
            let mut missed = 0;
            loop {
                missed += 1;
                match timeout(heartbeat, &mut filled).await {
                    Ok(Ok(())) => break,
                    Ok(Err(end)) => return Err(end),
                    // Some clients send none while they wait for a confirm.
                    Err(_) if self.link.is_blocked() && !self.link.owes_acks() => missed = 0,
                    Err(_) if missed < MISSED_MAX => {}
                    Err(_) => {
                        self.link.log_close(
                            0,
                            &format!("the client has missed {missed} heartbeats of {heartbeat:?}"),
                        );
                        return Err(End::Gone);
                    }
                }
            }
            self.link.queues.service.memory_account().turn(Step::Read).await;
        }
    }

    async fn take(&mut self, Frame { kind, channel, payload }: Frame) -> Result<(), End> {
        let expected = self.channels.get_mut(&channel).map(|(_, of)| std::mem::take(of));
        let next = match (kind, expected) {
            (Kind::Heartbeat, None) if channel == 0 => return Ok(()),
            (Kind::Method, None | Some(Expected::Method)) => {
                return self.method(channel, payload).await;
            }
            (Kind::Header, Some(Expected::Header(publish)))
                if payload.starts_with(&wire::PUBLISH.0.to_be_bytes()) =>
            {
                self.header(channel, publish, payload).await?
            }
            (Kind::Body, Some(Expected::Body(head, mut body, size)))
                if body.len() + payload.len() <= size.body =>
            {
                body.extend_from_slice(&payload);
                Expected::Body(head, body, size)
            }
            (Kind::Body, Some(Expected::Refused(left))) => {
                Expected::Refused(left.saturating_sub(payload.len() as u64))
            }
            _ => {
                return Err(UNEXPECTED_FRAME
                    .because(format_args!("channel {channel} expects another frame"))
                    .into());
            }
        };
        match next {
            Expected::Body(head, body, size) if body.len() == size.body => {
                self.incomplete -= size.all;
                let ((publish, properties), upload) = (*head, self.uploads.remove(&channel));
                let len = size.all + upload.as_ref().map_or(0, |_| size.body);
                self.holds_publish = true;
                let mut held = self.hold(len, upload.is_none()).await;
                self.arriving.remove(&channel);
                if let Some(upload) = upload {
                    held._hold = upload.memory.into();
                }
                let content = Content { publish, properties, body: body.into() };
                self.pass(channel, Command::Publish(Box::new(content), held)).await;
                self.holds_publish = false;
            }
            Expected::Refused(0) => {}
            next => self.expect(channel, next),
        }
        Ok(())
    }

    fn expect(&mut self, channel: u16, next: Expected) {
        if let Some((_, expected)) = self.channels.get_mut(&channel) {
            *expected = next;
        }
    }

    async fn header(
        &mut self,
        channel: u16,
        publish: Publish,
        payload: Bytes,
    ) -> Result<Expected, End> {
        let (len, max) = (payload.len(), self.link.queues.service.amqp_payload_max());
        let (size, properties) = wire::content_header(payload)?;
        let Some(body) = usize::try_from(size).ok().filter(|size| *size <= max) else {
            let why = format!("the message has {size} bytes, and broker.amqp_payload_max is {max}");
            return Box::pin(self.refuse(channel, PRECONDITION.because(why), size)).await;
        };
        let all = if body > PAYLOAD_MAX {
            let (exchange, key) = (publish.exchange.clone(), publish.key.clone());
            let envelope = Box::new(Envelope { exchange, key, properties: properties.clone() });
            let admitted =
                Box::pin(self.link.admit_large(&envelope, body, !self.uploads.is_empty())).await;
            match admitted {
                Ok(upload) => drop(self.uploads.insert(channel, upload)),
                Err(why) => return Box::pin(self.refuse(channel, why, size)).await,
            }
            len
        } else {
            body + len
        };
        if self.incomplete + all > SMALL_BODY && (self.incomplete > 0 || !self.link.is_worker()) {
            self.holds_publish = true;
            let memory = match self.incomplete {
                0 => Box::pin(self.link.admit_body(all as u64)).await,
                _ => {
                    Box::pin(self.link.admit_interleaved(
                        all as u64,
                        self.arriving.values().find_map(Arriving::turn),
                    ))
                    .await
                }
            };
            self.arriving.insert(channel, memory);
            self.holds_publish = false;
        }
        self.incomplete += all;
        if self.incomplete > INCOMPLETE_MAX {
            return Err(RESOURCE_ERROR
                .because("the channels have more than 8 MiB of incomplete messages")
                .into());
        }
        let size = Size { body, all };
        Ok(Expected::Body(Box::new((publish, properties)), Vec::with_capacity(body), size))
    }

    /// Refuses a publish, and skips its body.
    async fn refuse(&mut self, channel: u16, why: Exception, size: u64) -> Result<Expected, End> {
        if why.ends_connection() {
            return Err(End::Failed(why, wire::PUBLISH));
        }
        let held = self.hold(0, false).await;
        self.pass(channel, Command::Refuse(why, wire::PUBLISH, held)).await;
        Ok(Expected::Refused(size))
    }

    async fn method(&mut self, channel: u16, payload: Bytes) -> Result<(), End> {
        let (len, is_open) = (payload.len(), self.channels.contains_key(&channel));
        let request = Request::parse(payload)?;
        let (id, max) = (request.id, self.link.terms.channel_max);
        let fail = |exception| Err(End::Failed(exception, id));
        match request.method {
            Method::Unsupported(why) => return fail(NOT_IMPLEMENTED.because(why)),
            Method::Ignored => {}
            Method::Close if channel == 0 => return Err(End::Asked),
            Method::CloseOk if *self.link.queues.stopping.borrow() => return Err(End::Gone),
            _ if channel == 0 || id.0 == 10 => {
                return fail(COMMAND_INVALID.because("the method is not expected on this channel"));
            }
            Method::OpenChannel if is_open || channel > max => {
                return fail(
                    CHANNEL_ERROR
                        .because(format_args!("channel {channel} is open already, or above {max}")),
                );
            }
            Method::OpenChannel => {
                let account = self.link.queues.service.memory_account();
                if self.channels.len() >= CHANNELS_MIN && !account.admits_connection(false) {
                    return fail(
                        RESOURCE_ERROR.because("the broker has no memory for another channel"),
                    );
                }
                let memory = account.charge(Use::Connections, CHANNEL);
                while self.tasks.try_join_next().is_some() {}
                let (commands, inbox) = mpsc::channel(256);
                let link = Arc::clone(&self.link);
                // Allocated here, so that the heap has it when the next channel asks.
                let mut run = Box::pin(channel::run(Arc::clone(&link), channel, inbox));
                self.tasks.spawn(async move {
                    link.until_holding_off(false).await;
                    link.output
                        .send(|out| drop(wire::method(out, channel, wire::reply_to(id)).long(b"")));
                    memory.account().in_turns(Step::Serve, run.as_mut()).await;
                    drop(memory);
                });
                self.channels.insert(channel, (commands, Expected::Method));
            }
            // Also after both sides have closed it at once.
            Method::CloseChannelOk => drop(self.channels.remove(&channel)),
            _ if !is_open => {
                return fail(CHANNEL_ERROR.because(format_args!("channel {channel} is not open")));
            }
            Method::CloseChannel => {
                self.pass(channel, Command::Close).await;
                self.channels.remove(&channel);
            }
            Method::Publish(publish) => self.expect(channel, Expected::Header(publish)),
            // It needs no room, because its channel holds its delivery anyway.
            Method::Settle { tag, multiple, outcome } => {
                self.pass(channel, Command::Settle { id, tag, multiple, outcome }).await;
            }
            _ => {
                let held = self.hold(len, false).await;
                self.pass(channel, Command::Request(Box::new(request), held)).await;
            }
        }
        Ok(())
    }

    /// Waits for room for a command. A publish also takes from the memory that all protocols share.
    async fn hold(&mut self, len: usize, is_publish: bool) -> Held {
        let size = u32::try_from(len + COMMAND_SIZE).unwrap_or(u32::MAX).min(WAITING_MAX);
        let link = &self.link;
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&link.waiting).acquire_many_owned(size) => permit.ok(),
            // The client must get rid of all that it has sent, before it sees the close.
            () = link.until_holding_off(true), if is_publish => None,
        };
        if !is_publish {
            return Held { _permit: permit, ..Held::default() };
        }
        // The budget counts whole KiB.
        let bytes = len.next_multiple_of(1_024) as u64;
        let usual = async {
            let body = link.take(&link.shared.bodies, bytes).await;

            let (budget, mut hold, mut blocked) =
                (link.queues.service.budget(), Hold::default(), None);
            while let Err(error) =
                budget.cover_for(&link.tenant, BudgetPart::Publish, &mut hold, len as u64).await
            {
                blocked.get_or_insert_with(|| link.block(&link.caller.conceal(error).message));
                sleep(Duration::from_millis(100)).await;
            }
            (hold, body)
        };
        let (hold, share) = tokio::select! {
            biased;
            memory = usual => memory,
            memory = link.take_as_worker(bytes) => (Hold::default(), memory),
        };
        Held { _permit: permit, _hold: hold, _share: Some(share) }
    }

    async fn pass(&mut self, channel: u16, command: Command) {
        if let Some((commands, _)) = self.channels.get(&channel) {
            // Its task outlives this sender.
            let _ = commands.send(command).await;
        }
    }
}
