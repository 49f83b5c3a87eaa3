//! The steps of a [transfer](crate::broker::transfer) whose two queues are in different shards. The owner of the other shard is asked,
//! on this node or another. `owner::arrivals` is its part. The question of [`Cluster::is_up_to_date`] goes the same way.

use super::Cluster;
use super::calls::Transfer;
use super::routes::Route;
use crate::api::{Fault, NewMessage, QueueId, Seq};
use crate::broker::Inner;
use crate::broker::owners::ask;
use crate::broker::transfer::{self, Stored, not_done, refusal, step};
use crate::logs::{self, SHARDS};
use crate::message::{self, MessageHead};
use crate::owner::{self, Command, Expected, Handle, Listed, Step};
use crate::rpc::{self, Failed, Lane, Method, Packet, Peer, Responder};
use crate::task::{Boxed, boxed};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use plimsoll::Offset;
use plimsoll_cluster::Member;
use plimsoll_cluster::id::{NodeId, ShardId};
use plimsoll_cluster::net::receive;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the other node may take.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How often overdue arrivals are looked for.
const TIDY_EVERY: Duration = Duration::from_secs(2);

/// How long other nodes may take to tell their last indexes.
const TOLD_WITHIN: Duration = Duration::from_millis(200);

/// What the owner of a queue is asked.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Why does it take no publishes?
    Refusal,
    /// Messages of this queue are about to come.
    Open(u64),
    /// The number of their arrival, and each with the headers and payload of its record.
    Arrive(u64, Vec<(Vec<u8>, Bytes)>),
    Find(Expected),
    End(u64),
    /// What is on its way from there?
    Current,
    /// Where does your log of the meta group end? It is about no queue.
    LastIndex,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Done,
    Refusal(Option<String>),
    Opened(u64, Expected),
    Stored(Vec<Result<(), Failure>>),
    Found(Vec<u64>),
    Current(Option<Expected>),
    LastIndex(Option<u64>),
}

/// A fault, as far as a transfer tells them apart.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    TooLarge {
        queue: String,
        len: u64,
        max: u64,
    },
    Unknown(String),
    NotDone(String),
    /// From format 3 on.
    UniqueKeyTaken,
    /// The same, since only then can a queue have that limit.
    LargerThanReady(crate::name::QueueName, u64, u64),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::LargerThanQueue { queue, len, max } => {
                Self::TooLarge { queue: queue.as_str().to_owned(), len, max }
            }
            Fault::LargerThanReady { queue, len, max } => Self::LargerThanReady(queue, len, max),
            Fault::Unknown(why) => Self::Unknown(why.to_string()),
            other => Self::NotDone(other.to_string()),
        }
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::TooLarge { queue, len, max } => crate::name::QueueName::new(&queue)
                .map_or_else(Self::from, |queue| Self::LargerThanQueue { queue, len, max }),
            Failure::LargerThanReady(queue, len, max) => Self::LargerThanReady { queue, len, max },
            Failure::Unknown(why) => Self::Unknown(why.into()),
            Failure::UniqueKeyTaken => Self::UniqueKeyTaken,
            Failure::NotDone(why) => Self::Unavailable(why.into()),
        }
    }
}

fn pack(copy: NewMessage) -> (Vec<u8>, Bytes) {
    let (head, mut headers) =
        (MessageHead { seq: Seq(0), band: copy.band(), total: 0 }, Vec::new());
    message::encode_headers(&head, &copy, &mut headers);
    message::put_moved_from(&copy, &mut headers);
    message::put_attributes(&copy.attributes, &mut headers);
    message::put_tenant(copy.tenant.as_deref(), &mut headers);
    (headers, copy.payload)
}

fn unpack((headers, payload): (Vec<u8>, Bytes)) -> Result<NewMessage, Fault> {
    let (_, stored) = message::decode(&headers, payload, 0)
        .map_err(|why| Fault::Unavailable(format!("a message cannot be read: {why}").into()))?;
    let is_letter = stored.content.dead_letter.is_some();
    let moved_from = message::decode_origin(&headers).filter(|_| !is_letter);
    Ok(NewMessage { moved_from, ..stored.content })
}

fn misfit() -> Fault {
    Fault::Unknown("the answer of another node does not fit its question".into())
}

impl Question {
    fn into_packet(mut self, queue: QueueId) -> (Lane, Packet) {
        let (lane, copies) = match &mut self {
            Self::Arrive(_, copies) => (Lane::Publish, std::mem::take(copies)),
            Self::LastIndex => (Lane::Urgent, Vec::new()),
            _ => (Lane::Other, Vec::new()),
        };
        let mut packet = Transfer::call();
        Transfer::put_request(&mut packet, &(queue, self));
        for (headers, payload) in copies {
            packet.push(headers);
            packet.push(payload);
        }
        (lane, packet)
    }

    fn from_packet(mut packet: Packet) -> io::Result<(QueueId, Self)> {
        packet.take()?;
        let (queue, mut question) = Transfer::take_request(&mut packet)?;
        while let (Self::Arrive(_, copies), Ok(headers)) = (&mut question, packet.take()) {
            copies.push((headers.into(), packet.take()?));
        }
        Ok((queue, question))
    }
}

impl Cluster {
    /// Asks the owner of another shard.
    async fn ask_owner(&self, queue: QueueId, question: Question) -> Result<Answer, Fault> {
        let shard = logs::shard(queue, SHARDS);
        let Route::There(peer) = self.route(Some(shard), Self::deadline()).await? else {
            return self.answer(queue, question).await;
        };
        let answer = tokio::select! {
            biased;
            answer = self.ask(&peer, queue, question) => answer,
            () = self.replaced(shard, &peer) => Err(Failed::Unanswered("it is no longer the leader".into())),
            () = sleep(PATIENCE) => Err(Failed::Unanswered("it does not answer".into())),
        };
        let said = |why| format!("node {}: {why}", peer.node).into();
        match answer {
            Ok(answer) => Ok(answer?),
            Err(Failed::NotDone(why)) => Err(Fault::Unavailable(said(why))),
            Err(Failed::Unanswered(why)) => Err(Fault::Unknown(said(why))),
        }
    }

    /// The same for a question that moves no message, so that its failure leaves nothing in doubt.
    async fn inquire(&self, queue: QueueId, question: Question) -> Result<Answer, Fault> {
        self.ask_owner(queue, question).await.map_err(not_done)
    }
}

impl transfer::Courier for Cluster {
    fn refusal(&self, to: QueueId) -> Boxed<'_, Result<Option<String>, Fault>> {
        boxed(async move {
            match self.inquire(to, Question::Refusal).await? {
                Answer::Refusal(why) => Ok(why),
                _ => Err(misfit()),
            }
        })
    }

    fn open(&self, from: QueueId, to: QueueId) -> Boxed<'_, Result<(u64, Expected), Fault>> {
        boxed(async move {
            match self.inquire(to, Question::Open(from.0)).await? {
                Answer::Opened(number, expected) => Ok((number, expected)),
                _ => Err(misfit()),
            }
        })
    }

    fn publish(
        &self,
        to: QueueId,
        number: u64,
        copies: Vec<NewMessage>,
    ) -> Boxed<'_, Result<Vec<Stored>, Fault>> {
        boxed(async move {
            match self
                .ask_owner(to, Question::Arrive(number, copies.into_iter().map(pack).collect()))
                .await?
            {
                Answer::Stored(all) => Ok(all.into_iter().map(|one| Ok(one?)).collect()),
                _ => Err(misfit()),
            }
        })
    }

    fn find(&self, expected: Expected) -> Boxed<'_, Result<HashSet<Seq>, Fault>> {
        boxed(async move {
            match self.inquire(expected.to(), Question::Find(expected)).await? {
                Answer::Found(found) => Ok(found.into_iter().map(Seq).collect()),
                _ => Err(misfit()),
            }
        })
    }

    fn end(&self, to: QueueId, number: u64) -> Boxed<'_, ()> {
        boxed(async move {
            let _ = self.ask_owner(to, Question::End(number)).await;
        })
    }
}

impl Cluster {
    pub(super) fn inner(&self) -> Result<Arc<Inner>, Fault> {
        self.inner.get().and_then(std::sync::Weak::upgrade).ok_or_else(owner::elsewhere)
    }

    /// Whether this node has applied all that was agreed before the call. It writes nothing. False if that cannot be shown at once.
    pub(super) fn is_up_to_date(&self) -> Boxed<'_, bool> {
        boxed(async move {
            let ask = |peer: Peer| async move {
                match self.ask(&peer, QueueId(0), Question::LastIndex).await {
                    Ok(Ok(Answer::LastIndex(last))) => Some((NodeId(peer.node), last?)),
                    _ => None,
                }
            };
            let mut asked = futures_util::stream::FuturesUnordered::from_iter(
                self.peers().into_iter().map(ask),
            );
            let (mut told, until) = (BTreeMap::new(), Instant::now() + TOLD_WITHIN);
            loop {
                let so_far = told.clone();
                if self.running.look(move |member| member.has_applied(&so_far)).await == Some(true)
                {
                    return true;
                }
                let Ok(Some(answer)) = tokio::time::timeout_at(until, asked.next()).await else {
                    return false;
                };
                told.extend(answer);
            }
        })
    }

    async fn ask(
        &self,
        peer: &Peer,
        queue: QueueId,
        question: Question,
    ) -> Result<Result<Answer, Failure>, Failed> {
        let (lane, packet) = question.into_packet(queue);
        let answer = Transfer::take_reply(&mut self.rpc.call(peer, lane, packet).await?);
        answer.map_err(|why| Failed::Unanswered(why.to_string()))
    }

    pub(super) async fn answer(&self, queue: QueueId, question: Question) -> Result<Answer, Fault> {
        if matches!(question, Question::LastIndex) {
            return Ok(Answer::LastIndex(
                self.running.look(Member::last_meta_index).await.flatten(),
            ));
        }
        let inner = self.inner()?;
        let listed = inner.listed(queue).await?.ok_or_else(|| inner.registry.no_queue(queue))?;
        let lead = self.mirrors.present_lead(ShardId(logs::shard(queue, SHARDS).into()));
        let answer = match question {
            Question::Refusal => Answer::Refusal(refusal(&listed).await?),
            Question::Open(from) => {
                let (number, expected) = step(&listed, |to| Step::Open(QueueId(from), to)).await?;
                Answer::Opened(number.0, expected)
            }
            Question::Arrive(number, copies) => {
                let mut copies = copies.into_iter().map(unpack).collect::<Result<Vec<_>, _>>()?;
                listed.classify(&mut copies, &inner.time).await?;
                let all = step(&listed, |to| Step::Arrive(Offset(number), copies, to)).await?;
                let failure = |fault| match fault {
                    Fault::UniqueKeyTaken => Failure::UniqueKeyTaken,
                    other => other.into(),
                };
                Answer::Stored(all.into_iter().map(|one| one.map(drop).map_err(failure)).collect())
            }
            Question::Find(of) => {
                let found = step(&listed, |to| Step::Find(of.from(), of.ends(), to)).await?;
                Answer::Found(found.into_iter().map(|seq| seq.0).collect())
            }
            Question::End(number) => step(&listed, |to| Step::Arrived(Offset(number), to))
                .await
                .map(|()| Answer::Done)?,
            Question::LastIndex => return Err(misfit()),
            Question::Current => {
                let current = step(&listed, Step::Current).await?;
                Answer::Current(current.map(|of| Expected::new(queue, of.to, &of.ends)))
            }
        };
        // These deny something, which an owner that is cut off must not.
        if matches!(answer, Answer::Found(_) | Answer::Current(_))
            && !lead.ok_or_else(owner::elsewhere)?.holds().await
        {
            return Err(owner::elsewhere());
        }
        Ok(answer)
    }
}

impl Inner {
    /// None if the queue is deleted.
    async fn listed(&self, queue: QueueId) -> Result<Option<Arc<Listed>>, Fault> {
        if self.registry.by_id(queue).is_none() {
            drop(self.catalogue.current().await?);
        }
        Ok(self.registry.by_id(queue))
    }
}

/// Answers another node's question.
pub(super) async fn serve(cluster: Arc<Cluster>, call: Packet, responder: Responder) {
    match Question::from_packet(call) {
        Ok((queue, question)) => {
            let answer = cluster.answer(queue, question).await.map_err(Failure::from);
            responder.finish(Transfer::reply(&answer), None);
        }
        Err(why) => responder.refuse(why.to_string()),
    }
}

/// Reads any bytes as another node's frames, question and answer, for fuzzing.
pub fn parse_question(bytes: &[u8]) {
    super::lending::parse(bytes);
    rpc::parse_frames(bytes).into_iter().for_each(|packet| drop(Question::from_packet(packet)));
    let part = [&u32::try_from(bytes.len()).unwrap_or(0).to_le_bytes(), bytes].concat();
    match receive::<(u64, Question)>(&mut &part[..]).now_or_never() {
        Some(Ok((_, Question::Arrive(_, copies)))) => {
            copies.into_iter().filter_map(|of| unpack(of).ok()).for_each(|copy| drop(pack(copy)))
        }
        Some(Ok((_, Question::Find(expected)))) => drop(expected.ends()),
        _ => {}
    }
    drop(
        receive::<Result<Answer, Failure>>(&mut &part[..])
            .now_or_never()
            .map(|read| read.map(|of| of.map_err(Fault::from))),
    );
}

/// Ends the arrivals of a shard that their senders have forgotten. Each would keep a queue's files for ever.
pub(super) async fn tidy(cluster: Arc<Cluster>, inner: Arc<Inner>, shard: u8, owner: Handle) {
    loop {
        sleep(TIDY_EVERY).await;
        if !cluster.serves(shard) {
            continue;
        }
        let mut silent = HashSet::new();
        for (number, expected) in ask(&owner, Command::overdue).await.unwrap_or_default() {
            let from = expected.from();
            if silent.contains(&from) {
                continue;
            }
            let current = match inner.listed(from).await {
                Ok(Some(_)) => cluster.ask_owner(from, Question::Current).await,
                deleted => deleted.map(|_| Answer::Current(None)),
            };
            match current {
                Ok(Answer::Current(current)) if current.as_ref() != Some(&expected) => {
                    let end =
                        |answer| Command::Transfer(expected.to(), Step::Arrived(number, answer));
                    tracing::debug!(shard, %number, "an arrival is over that nobody has ended");
                    let _ = ask(&owner, end).await;
                }
                Ok(_) => {}
                Err(_) => drop(silent.insert(from)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Attributes, DeadLetter};
    use crate::event::DeadReason;

    #[test]
    fn a_copy_arrives_as_it_has_left() {
        let moved = NewMessage {
            payload: Bytes::from_static(b"\xff"),
            headers: vec![("a".to_owned(), "ä".to_owned())].into(),
            content_type: Some("text/plain".to_owned()),
            correlation_id: Some("c".to_owned()),
            fairness_key: Some("f".to_owned()),
            tenant: Some("t".into()),
            attributes: Attributes::Computed(vec![("b".to_owned(), "c".to_owned())]),
            moved_from: Some((QueueId(3), Seq(4))),
            ..NewMessage::default()
        };
        let (name, reason) = (crate::name::QueueName::new("q").unwrap(), DeadReason::Unreadable);
        let letter =
            DeadLetter { queue: QueueId(3), name, seq: Seq(4), reason, attempts: 2, error: None };
        let letter =
            NewMessage { moved_from: None, dead_letter: Some(letter.into()), ..moved.clone() };
        for copy in [moved, letter] {
            assert_eq!(unpack(pack(copy.clone())).unwrap(), copy);
        }
    }
}
