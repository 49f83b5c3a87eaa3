//! What nodes of cluster format 3 send and need: several calls in place of one [`Settle`], and some settings apart from the others. This
//! file, and the last rows of [`super::calls`], can go when format 4 is required.

use super::caller::Local;
use super::{Caller, Error, QueueReport};
use crate::api::{Hold, HoldScope, Settle, Settled, Settlement, Verb};
use crate::name::QueueName;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::{Map, Value};
use std::time::Duration;

/// Such a node refuses these among the settings of a report.
const APART: [&str; 5] =
    ["max_payload_bytes", "max_ready", "max_ready_bytes", "dead_letter_dropped", "groups"];
const SETTINGS: &str = "/view/settings";

impl Serialize for QueueReport {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut all =
            Self::serialize(self, serde_json::value::Serializer).map_err(ser::Error::custom)?;
        if let Some(Value::Object(settings)) = all.pointer_mut(SETTINGS) {
            all["extra"] =
                Map::from_iter(APART.iter().filter_map(|name| settings.remove_entry(*name))).into();
        }
        all.serialize(to)
    }
}

impl<'de> Deserialize<'de> for QueueReport {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut all = Value::deserialize(from)?;
        if let Some(Value::Object(extra)) = all.get_mut("extra").map(Value::take)
            && let Some(Value::Object(settings)) = all.pointer_mut(SETTINGS)
        {
            settings.extend(extra);
        }
        Self::deserialize(all).map_err(de::Error::custom)
    }
}

impl Caller {
    pub(super) async fn settle_in_parts(
        &self,
        name: &QueueName,
        request: Settle,
    ) -> Result<Settlement, Error> {
        let renews = request.renews();
        let Settle { receipts, verb, error, trace, result, hold, progress } = request;
        let some = receipts.clone();
        let mut settlement = Settlement::from(match (verb, hold, result, trace) {
            (_, Some(Hold { scope: None, time }), ..) => {
                self.postpone(name, some, error.clone().unwrap_or_default(), time).await?
            }
            (_, Some(Hold { scope: Some(scope), time }), ..) => {
                self.nack_and_hold(name, some, scope, time).await?
            }
            (_, _, Some(result), _) => {
                let (results, is_result_kept) =
                    self.ack_with_result(name, some.concat(), result).await?;
                return Ok(Settlement { is_result_kept, ..results.into() });
            }
            (Some(verb), .., Some(trace)) if !trace.is_empty() => {
                self.settle_with_trace(name, verb, some, error.clone(), trace).await?
            }
            (Some(verb), ..) => self.settle_plainly(name, verb, some, error.clone()).await?,
            (None, ..) => vec![Settled::Done; some.len()],
        });
        let has = |result| settlement.results.contains(&result);
        if renews && (verb.is_none() || !progress.is_empty() || has(Settled::Gone)) {
            settlement.update(self.note_progress(name, receipts, progress).await?);
        } else if let Some((hold, error)) =
            hold.zip(error).filter(|(_, error)| !error.is_empty() && has(Settled::Done))
        {
            // The hold stands without it.
            let _ = tokio::time::timeout(
                Duration::from_millis(250),
                self.note_hold(name, error, hold.time),
            )
            .await;
        }
        Ok(settlement)
    }
}

type Results = Result<Vec<Settled>, Error>;

impl Local<'_> {
    async fn results(&self, request: Settle) -> Results {
        Ok(self.broker.settle(self.name, request).await?.results)
    }

    pub(super) async fn settle_plainly(
        &self,
        verb: Verb,
        receipts: Vec<String>,
        error: Option<String>,
    ) -> Results {
        self.results(Settle { error, ..Settle::new(verb, receipts) }).await
    }

    pub(super) async fn settle_with_trace(
        &self,
        verb: Verb,
        receipts: Vec<String>,
        error: Option<String>,
        trace: String,
    ) -> Results {
        self.results(Settle { error, trace: Some(trace), ..Settle::new(verb, receipts) }).await
    }

    pub(super) async fn nack_and_hold(
        &self,
        receipts: Vec<String>,
        scope: HoldScope,
        time: Duration,
    ) -> Results {
        self.results(Settle::holding(receipts, Some(scope), time)).await
    }

    pub(super) async fn postpone(
        &self,
        receipts: Vec<String>,
        error: String,
        time: Duration,
    ) -> Results {
        self.results(Settle { error: Some(error), ..Settle::holding(receipts, None, time) }).await
    }

    pub(super) async fn ack_with_result(
        &self,
        receipt: String,
        result: String,
    ) -> Result<(Vec<Settled>, bool), Error> {
        let ack = Settle { result: Some(result), ..Settle::new(Verb::Ack, vec![receipt]) };
        let Settlement { results, is_result_kept, .. } = self.broker.settle(self.name, ack).await?;
        Ok((results, is_result_kept))
    }
}
