//! Receiving and settling.

use super::caller::Local;
use super::forward::{Effect, Forwarded, REPLACED, Target};
use super::methods;
use super::serve::unless_deposed;
use super::tries::Tries;
use super::{Caller, Error, ErrorKind, Operation};
use crate::api::{
    Declaration, Delivered, Fault, NoMessages, PAYLOAD_CEILING, Receive, Settle, Settlement,
};
use crate::broker::{Credit, Handoff, Received, Terms};
use crate::name::{ConsumerName, QueueName};
use crate::rpc::{Guard, Method, Packet, Responder};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Deliveries between nodes. Their payloads follow as parts of their own.
#[derive(Serialize, Deserialize)]
pub(super) struct Deliveries {
    messages: Vec<Delivered>,
    why: Option<NoMessages>,
    ends_in: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    handoff: Option<Terms>,
}

/// Follows the arguments of a receive or a subscription. A leader of 0.4.0 sends no [`Terms`] without it.
pub(super) const TAKES_TERMS: &[u8] = b"terms";

/// A consumer on another node.
pub(super) struct Remote<'a> {
    pub(super) caller: &'a Caller,
    pub(super) responder: &'a Responder,
}

impl Caller {
    /// Waits for messages and leases them, after it has declared the throttles. Dropping the future undoes what it was about to get.
    pub fn receive<'a>(
        &'a self,
        queue: &'a QueueName,
        ask: Receive,
        declaration: Option<Declaration>,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        self.receive_with(queue, (ask, declaration), true)
    }

    /// The same, but it fails at a change of leader. A second try could pass the messages that the first one has leased.
    pub fn receive_once<'a>(
        &'a self,
        queue: &'a QueueName,
        ask: Receive,
        declaration: Option<Declaration>,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        self.receive_with(queue, (ask, declaration), false)
    }

    fn receive_with<'a>(
        &'a self,
        queue: &'a QueueName,
        mut request: (Receive, Option<Declaration>),
        repeats: bool,
    ) -> BoxFuture<'a, Result<Received, Error>> {
        Box::pin(async move {
            self.check(Operation::Consume, Some(queue))?;
            let mut tries = Tries::new(self, Target::Queue(queue), Effect::Receive);
            tries.until.take_if(|_| !repeats);
            loop {
                let spare = tries.spare(&request);
                let (error, mut spare) =
                    match (self.try_receive(&mut tries, queue, request).await, spare) {
                        (Err(error), Some(spare)) => (error, spare),
                        (result, _) => return result,
                    };
                // The worker's next receive reaches another node. A connection of AMQP is closed instead.
                if error.is_orderly && self.service.is_stopping() && !self.is_amqp {
                    let (why, hand_off) = (Some(NoMessages::Empty), Handoff::none());
                    return Ok(Received { messages: Vec::new(), why, ends_in: None, hand_off });
                }
                tries.deduct_wait(&mut spare.0.wait);
                if !tries.again_after(&error).await {
                    return Err(error);
                }
                request = spare;
            }
        })
    }

    async fn try_receive(
        &self,
        tries: &mut Tries<'_>,
        queue: &QueueName,
        request: (Receive, Option<Declaration>),
    ) -> Result<Received, Error> {
        if !self.is_local(tries.target) {
            let arguments = |packet: &mut Packet| {
                methods::Receive::put_request(packet, &request);
                packet.push(TAKES_TERMS);
            };
            if let Some(mut reply) = tries.forward(methods::Receive::NAME, &arguments).await? {
                return Box::pin(reply.deliveries(self)).await;
            }
        }
        let (local, (ask, declaration)) = (self.local(queue), request);
        local.check_throttles(declaration.as_ref())?;
        self.until_ended(local.receive(ask, None, declaration.map(Arc::new))).await
    }

    /// Ends or renews deliveries by their receipts.
    pub fn settle<'a>(
        &'a self,
        queue: &'a QueueName,
        request: Settle,
    ) -> BoxFuture<'a, Result<Settlement, Error>> {
        match self.broker().may_have_format_3() {
            true => Box::pin(self.settle_in_parts(queue, request)),
            false => self.settle_at_once(queue, request),
        }
    }

    /// Undoes a consumer's deliveries, except those with these receipts.
    pub async fn return_lost_deliveries(
        &self,
        queue: &QueueName,
        consumer: ConsumerName,
        receipts: Vec<String>,
    ) -> Result<(), Error> {
        if planted!("lost_delivery_stays") {
            return Ok(());
        }
        self.undo_others(queue, consumer, receipts).await
    }
}

impl Remote<'_> {
    /// A node that is silent gets no deliveries.
    pub(super) async fn unless_silent<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        const WHY: &str = "the queue's leader has not heard from this node for seconds";
        tokio::select! {
            biased;
            () = self.responder.silence() => Err(Fault::Unavailable(WHY.into()).into()),
            done = work => done,
        }
    }

    /// Deliveries as a reply. They are offered or handed off when the connection takes them, and undone if it never does.
    pub(super) async fn pack(&self, received: Received) -> Result<(Packet, Guard), Error> {
        let Received { mut messages, why, ends_in, hand_off: mut handoff } = received;
        let terms = handoff.leased().filter(|_| !planted!("forwarded_is_final"));
        let terms = terms.map(|(of, is_offer)| Terms { of: of.clone(), is_offer });
        let is_offer = terms.as_ref().is_some_and(|terms| terms.is_offer);
        let take = |of: &mut Delivered| std::mem::take(&mut of.message.content.payload);
        let payloads: Vec<_> = messages.iter_mut().map(take).collect();
        // These have the memory that they were read into.
        let large: usize =
            payloads.iter().map(bytes::Bytes::len).filter(|len| *len > PAYLOAD_CEILING).sum();
        let mut packet =
            methods::Receive::reply(&Ok(Deliveries { messages, why, ends_in, handoff: terms }));
        payloads.into_iter().for_each(|payload| packet.push(payload));
        let hold = self.caller.hold_response(packet.size() - large).await?;
        if let Some(cluster) = self.caller.broker().cluster().filter(|_| is_offer).cloned() {
            let silence = self.responder.silence();
            let guard = move || {
                drop(hold);
                cluster.offer(handoff, silence);
                Ok(())
            };
            return Ok((packet, Box::new(guard)));
        }
        if !poll_fn(|context| handoff.poll_allowed(context)).await {
            return Err(Error::new(ErrorKind::NotLeader, "the queue has another leader"));
        }
        let guard = move || {
            drop(hold);
            // They may have waited for the connection.
            match handoff.poll_allowed(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(true) => handoff.done(),
                Poll::Ready(false) | Poll::Pending => return Err(REPLACED.to_owned()),
            }
            Ok(())
        };
        Ok((packet, Box::new(guard)))
    }
}

impl Forwarded {
    /// Fails, and gives them back, if they cannot be passed on in time.
    pub(super) async fn deliveries(&mut self, caller: &Caller) -> Result<Received, Error> {
        let Deliveries { mut messages, why, ends_in, handoff } =
            self.result(methods::Receive::take_reply)?;
        let mut hand_off = Handoff::none();
        if let Some((terms, cluster)) = handoff.zip(caller.broker().cluster()) {
            let node = self.leader.node;
            let late = || {
                let why = format!(
                    "messages from the queue's leader, node {node}, could not be forwarded in time, and went back to the queue"
                );
                Fault::Unavailable(why.into())
            };
            hand_off = cluster.relay(self.leader.clone(), terms).ok_or_else(late)?;
            // After a pause their leases may be over, and other workers may have them.
            if cluster.has_just_paused() || !poll_fn(|context| hand_off.poll_allowed(context)).await
            {
                return Err(late().into());
            }
        }
        for Delivered { message, .. } in &mut messages {
            message.content.payload = self.packet.take().map_err(|why| self.unreadable(&why))?;
        }
        Ok(Received { messages, why, ends_in, hand_off })
    }
}

/// Receives for another node.
pub(super) async fn serve(
    caller: &Caller,
    queue: &QueueName,
    mut call: Packet,
    responder: &Responder,
) -> io::Result<(Packet, Option<Guard>)> {
    let (ask, declaration) = methods::Receive::take_request(&mut call)?;
    let remote = Remote { caller, responder };
    let packed = async { remote.pack(caller.receive(queue, ask, declaration).await?).await };
    match remote.unless_silent(packed).await {
        Ok((packet, guard)) => Ok((packet, Some(guard))),
        Err(error) => Ok((methods::Receive::reply(&unless_deposed(Err(error))?), None)),
    }
}

impl Local<'_> {
    pub(super) async fn receive(
        &self,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
    ) -> Result<Received, Error> {
        let received = self.broker.receive_on_credit(self.name, ask, credit, declaration).await;
        received.map_err(|fault| self.caller.present(self.conceal_queues(fault).into()))
    }

    pub(super) async fn end_subscription(
        &self,
        subscription: String,
        keep: Option<u64>,
    ) -> Result<bool, Error> {
        Ok(self.caller.service.subscriptions.end(self.name.clone(), subscription, keep))
    }
}
