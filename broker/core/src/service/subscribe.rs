//! Push consumers. The loop runs on the queue's leader, and another node only passes its deliveries on.

use super::consume::{Remote, TAKES_TERMS};
use super::forward::{Effect, Forwarded, REPLACED, Target};
use super::methods;
use super::serve::unless_deposed;
use super::subscriptions::Listed;
use super::tries::Tries;
use super::{Caller, Error, Operation};
use crate::api::{CREDIT_MAX, Declaration, Fault, RECEIVE_MAX, Receive};
use crate::broker::{Credit, Received};
use crate::name::{ConsumerName, QueueName};
use crate::rpc::{self, Method, Packet, Reply, Responder};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// After so long without a message a subscription says why. That also keeps proxies from closing it as idle.
const QUIET: Duration = Duration::from_secs(10);
/// After fewer than so many messages, a subscription yields so often before it takes more. On a busy broker each yield lasts a round of
/// all other tasks, and the messages that come meanwhile share one write and one ack. On an idle broker it returns at once.
const FEW: u64 = 4;
const YIELDS: u32 = 3;

/// Asks for messages as they come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Subscribe {
    /// Names it for [`Caller::end_subscription`]. No other subscription of the queue may have it.
    pub name: String,
    /// The most deliveries in flight, 1 to [`CREDIT_MAX`].
    pub credit: usize,
    /// How long each is leased; the queue's lease by default.
    pub lease: Option<Duration>,
    /// Who asks.
    pub consumer: Option<ConsumerName>,
    /// Its throttles, which do not lapse while it runs.
    pub declaration: Option<Declaration>,
}

/// Why a subscription has ended, while its consumer is still there.
#[derive(Debug, Serialize, Deserialize)]
pub enum End {
    /// By [`Caller::end_subscription`].
    Requested,
    /// A lease ran out. A consumer that hangs must not use up the attempts of one message after another.
    LeaseEnded,
    /// For another reason.
    Failed(Error),
}

/// Where a protocol takes the deliveries of a subscription.
pub trait Sink: Sync {
    /// Waits until the consumer has room for more.
    fn ready(&self) -> impl Future<Output = ()> + Send;

    /// Sends deliveries, or why there have been none for a while. If the future is dropped, none may have been sent.
    fn send(&self, received: Received) -> impl Future<Output = Result<(), Error>> + Send;

    /// Waits until the handoffs of all that was sent are done. False if the consumer has left.
    fn flush(&self) -> impl Future<Output = bool> + Send;

    /// Waits until the consumer has left.
    fn closed(&self) -> impl Future<Output = ()> + Send;
}

/// An open subscription. It delivers while it [runs](Self::run).
#[derive(Debug)]
pub struct Subscription {
    caller: Caller,
    first: Received,
    source: Source,
}

#[derive(Debug)]
enum Source {
    Local(Pump, Listed),
    Remote(Forwarded, rpc::Call),
}

/// The loop on the leader.
#[derive(Debug)]
struct Pump {
    queue: QueueName,
    ask: Receive,
    declaration: Option<Arc<Declaration>>,
    credit: Arc<Credit>,
    /// How many messages were given to the sink.
    sent: AtomicU64,
}

impl Caller {
    /// Opens a subscription. It fails at once for a queue that cannot deliver.
    pub fn subscribe<'a>(
        &'a self,
        queue: &'a QueueName,
        request: Subscribe,
    ) -> BoxFuture<'a, Result<Subscription, Error>> {
        Box::pin(async move {
            self.check(Operation::Consume, Some(queue))?;
            if !(1..=CREDIT_MAX).contains(&request.credit) {
                let said = format!("credit is {}; 1 to {CREDIT_MAX} are allowed", request.credit);
                return Err(Error::invalid(said));
            }
            let mut tries = Tries::new(self, Target::Queue(queue), Effect::Write);
            loop {
                match self.try_subscribe(&mut tries, queue, &request).await {
                    Err(error) if tries.again_after(&error).await => {}
                    result => return result,
                }
            }
        })
    }

    async fn try_subscribe(
        &self,
        tries: &mut Tries<'_>,
        queue: &QueueName,
        request: &Subscribe,
    ) -> Result<Subscription, Error> {
        let arguments = |packet: &mut Packet| {
            methods::Subscribe::put_request(packet, request);
            packet.push(TAKES_TERMS);
        };
        if let Some(mut reply) = tries.forward(methods::Subscribe::NAME, &arguments).await? {
            let first = reply.deliveries(self).await?;
            let ended = || io::Error::other("the subscription has no stream");
            let call = reply.rest.take().ok_or_else(|| reply.unreadable(&ended()))?;
            let source = Source::Remote(reply, call);
            return Ok(Subscription { caller: self.clone(), first, source });
        }
        let Subscribe { name, credit, lease, consumer, declaration } = request.clone();
        self.local(queue).check_throttles(declaration.as_ref())?;
        let pump = Pump {
            queue: queue.clone(),
            ask: Receive { max: RECEIVE_MAX, wait: QUIET, lease, consumer, concurrency: None },
            declaration: declaration.map(Arc::new),
            credit: Credit::new(credit),
            sent: 0.into(),
        };
        let first = pump.receive(self, Duration::ZERO).await?;
        let listed = self.service.subscriptions.list(queue.clone(), name);
        Ok(Subscription { caller: self.clone(), first, source: Source::Local(pump, listed) })
    }
}

impl Subscription {
    /// Delivers until it ends. Deliveries that were not sent by then are undone. None if the consumer has left.
    pub async fn run(self, sink: &impl Sink) -> Option<End> {
        let Self { caller, first, source } = self;
        let ended = match source {
            Source::Local(pump, mut listed) => tokio::select! {
                biased;
                () = sink.closed() => return None,
                keep = &mut listed.end => pump.take_back(&caller, sink, keep.ok().flatten()).await,
                error = caller.ended() => Err(error),
                Err(error) = pump.deliver(&caller, sink, first) => Err(error),
                () = pump.credit.lost() => pump.lease_ended(&caller).await,
            },
            Source::Remote(reply, call) => {
                let (cluster, shard) = (caller.broker().cluster()?, reply.shard);
                let leader = reply.leader.clone();
                tokio::select! {
                    biased;
                    () = sink.closed() => return None,
                    error = caller.ended() => Err(error),
                    ended = pass_on(&caller, sink, first, reply, call) => ended,
                    () = cluster.replaced(shard, &leader) => Err(cut_off(leader.node, REPLACED)),
                }
            }
        };
        Some(ended.unwrap_or_else(End::Failed))
    }
}

fn cut_off(node: u32, why: &str) -> Error {
    Fault::Unavailable(format!("node {node} delivers no more: {why}").into()).into()
}

async fn pass_on(
    caller: &Caller,
    sink: &impl Sink,
    first: Received,
    mut reply: Forwarded,
    mut call: rpc::Call,
) -> Result<End, Error> {
    sink.send(first).await?;
    loop {
        sink.ready().await;
        match call.next().await {
            Ok(Reply::Item(packet)) => reply.packet = packet,
            Ok(Reply::Last(packet)) => {
                reply.packet = packet;
                let end = reply.result(methods::Subscribe::take_reply)?;
                return end.ok_or_else(|| cut_off(reply.leader.node, "it has lost its connection"));
            }
            Err(why) => return Err(cut_off(reply.leader.node, &why.to_string())),
        }
        sink.send(reply.deliveries(caller).await?).await?;
    }
}

impl Pump {
    fn receive<'a>(
        &'a self,
        caller: &'a Caller,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        let (ask, credit) = (Receive { wait, ..self.ask.clone() }, Arc::clone(&self.credit));
        Box::pin(async move {
            caller.local(&self.queue).receive(ask, Some(credit), self.declaration.clone()).await
        })
    }

    async fn deliver(
        &self,
        caller: &Caller,
        sink: &impl Sink,
        mut next: Received,
    ) -> Result<Infallible, Error> {
        loop {
            let count = next.messages.len() as u64;
            sink.send(next).await?;
            self.sent.fetch_add(count, Relaxed);
            // Nothing more is leased to a consumer that does not read.
            sink.ready().await;
            let could_take_more = count < FEW && self.credit.free() as u64 >= FEW;
            for _ in (0..YIELDS).filter(|_| could_take_more) {
                tokio::task::yield_now().await;
            }
            next = self.receive(caller, self.ask.wait).await?;
        }
    }

    /// Takes back the messages after the first `keep`.
    async fn take_back(
        &self,
        caller: &Caller,
        sink: &impl Sink,
        keep: Option<u64>,
    ) -> Result<End, Error> {
        // What the sink drops undoes its deliveries by itself. A second undo could hit another consumer's.
        if let Some(keep) = keep
            && sink.flush().await
        {
            let (credit, later) = (Arc::clone(&self.credit), keep..self.sent.load(Relaxed));
            let taken = caller.broker().take_back(&self.queue, credit, later).await;
            taken.map_err(|fault| caller.conceal(fault.into()))?;
        }
        Ok(End::Requested)
    }

    async fn lease_ended(&self, caller: &Caller) -> Result<End, Error> {
        // Leases also end when their queue is deleted.
        let shown = caller.broker().show(&self.queue).await;
        shown.map(|_| End::LeaseEnded).map_err(|fault| caller.conceal(fault.into()))
    }
}

impl Sink for Remote<'_> {
    async fn ready(&self) {
        self.responder.ready().await;
    }

    async fn send(&self, received: Received) -> Result<(), Error> {
        let (packet, guard) = self.pack(received).await?;
        self.responder.item(packet, Some(guard)).await;
        Ok(())
    }

    async fn flush(&self) -> bool {
        self.responder.flush().await
    }

    /// The call is cancelled instead.
    async fn closed(&self) {
        std::future::pending().await
    }
}

/// Runs a subscription for another node.
pub(super) async fn serve(
    caller: &Caller,
    queue: &QueueName,
    mut call: Packet,
    responder: &Responder,
) -> io::Result<Packet> {
    let request = methods::Subscribe::take_request(&mut call)?;
    let sink = Remote { caller, responder };
    let run = async { Ok(caller.subscribe(queue, request).await?.run(&sink).await) };
    let end = sink.unless_silent(run).await.unwrap_or_else(|error| Some(End::Failed(error)));
    let end = unless_deposed(match end {
        Some(End::Failed(error)) => Err(error),
        end => Ok(end),
    })?;
    Ok(methods::Subscribe::reply(&end))
}
