//! Messages by their ids as a search shows them, and why one of them waits.

use super::Broker;
use super::search::finished;
use crate::api::{
    Fault, Found, FoundMessage, FoundState, MessageState, MessageView, Search, Seq, Waits,
};
use crate::message::Reference;
use crate::name::QueueName;
use crate::outcome::{Missing, unread};
use crate::owner::{Command, Deed, Wish};
use futures_util::future::try_join_all;

/// Each is read whole.
const IDS_MAX: usize = 100;

impl Broker {
    /// Leaves out those of which nothing is kept.
    pub(super) async fn look_up(
        &self,
        name: &QueueName,
        query: &Search,
        wish: &Wish,
    ) -> Result<Found, Fault> {
        let most = query.limit.min(IDS_MAX);
        if query.ids.len() > most || query.looks_inside() || query.after.is_some() {
            let said = format!(
                "ids: at most {most} are allowed, and they can be combined only with state"
            );
            return Err(Fault::Invalid(said.into()));
        }
        let mut found = Found { scanned: query.ids.len() as u64, ..Found::default() };
        for &seq in &query.ids {
            let hit = self.look_up_one(name, seq, wish).await?;
            found
                .messages
                .extend(hit.filter(|of| wish.state.is_none_or(|state| state == of.state)));
        }
        if let ([seq], [hit]) = (&query.ids[..], &mut found.messages[..])
            && matches!(hit.state, FoundState::Ready | FoundState::Delayed | FoundState::Retrying)
        {
            hit.waits = self.waits(name, *seq).await?.into_iter().map(Into::into).collect();
        }
        // A cluster keeps an outcome before its event is durable.
        if self.cluster().is_some() && found.messages.iter().any(|of| of.how.is_some()) {
            self.look(name, Command::when_durable).await?;
        }
        self.check_owned(name).await?;
        Ok(found)
    }

    async fn look_up_one(
        &self,
        name: &QueueName,
        seq: Seq,
        wish: &Wish,
    ) -> Result<Option<FoundMessage>, Fault> {
        // Outcomes are in memory, so asking only for them reads no file.
        if wish.state != Some(FoundState::Finished) {
            match self.message_up_to(name, seq, Some(Reference::ENCODED_MAX)).await {
                Ok(view) => {
                    return Ok(Some(wish.hit(
                        standing(&view),
                        &view.message,
                        &view.message.content.payload,
                    )));
                }
                Err(Fault::NoMessage { .. }) => {}
                Err(fault) => return Err(fault),
            }
        }
        match self.inner.results.outcomes.kept(self.inner.registry.find(name)?.id, seq) {
            Ok((entry, _)) => Ok(Some(finished(&entry, wish))),
            Err(Missing::NotKept) => Ok(None),
            Err(Missing::Unread) => Err(unread()),
        }
    }

    /// Its own reasons, those of its queue that hold for it, and its place in line if nothing of its own holds it back.
    async fn waits(&self, name: &QueueName, seq: Seq) -> Result<Vec<Waits>, Fault> {
        let locate = |queue, answer| Command::One(queue, seq, Deed::Locate(answer));
        let (mut all, mut in_line) = (Vec::new(), None);
        match self.look(name, locate).await {
            Ok(Some(position)) => {
                let buckets = position.buckets.into_iter();
                let buckets =
                    buckets.map(|(throttle, key)| self.explain_bucket(name, throttle, key));
                all.extend(position.behind_key);
                all.extend(try_join_all(buckets).await?.into_iter().flatten());
                in_line = all.is_empty().then_some(position.in_line);
            }
            Ok(None) | Err(Fault::NoMessage { .. }) => {}
            Err(fault) => return Err(fault),
        }
        let of_queue = self.look(name, Command::explain).await?.receive;
        all.extend(of_queue.into_iter().filter(|of| holds_for_one(of.reason, in_line.is_some())));
        all.extend(in_line);
        Ok(all)
    }
}

/// Whether a reason of a queue's owner says something about each message. Its `throttled` is a hold of the whole queue.
fn holds_for_one(reason: &str, is_in_line: bool) -> bool {
    match reason {
        "empty" | "delayed" | "group" | "retrying" | "ordered" | "key_in_flight_cap" => false,
        "busy" | "none_waiting" | "in_flight_cap" | "node_in_flight_cap" | "delayed_cap" => {
            is_in_line
        }
        _ => true,
    }
}

fn standing(view: &MessageView) -> FoundMessage {
    let mut found = FoundMessage {
        attempts: view.attempts,
        error: view.error.clone(),
        ..FoundMessage::default()
    };
    let waiting = |first| if view.attempts > 0 { FoundState::Retrying } else { first };
    (found.state, found.until_ms) = match &view.state {
        MessageState::Ready => (waiting(FoundState::Ready), None),
        MessageState::Delayed { until_ms } if view.first_delivered_ms.is_some() => {
            (FoundState::Retrying, Some(*until_ms))
        }
        MessageState::Delayed { until_ms } => (waiting(FoundState::Delayed), Some(*until_ms)),
        MessageState::InFlight { consumer, until_ms } => {
            found.consumer = consumer.as_ref().map(ToString::to_string);
            (FoundState::InFlight, *until_ms)
        }
        MessageState::Dead { reason, died_ms } => {
            (found.reason, found.ended_ms) = (Some(reason.name().to_owned()), Some(*died_ms));
            (FoundState::Dead, None)
        }
    };
    found
}
