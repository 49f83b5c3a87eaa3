//! Why messages fail: their stack traces, and the dead ones by error.

use super::Broker;
use crate::api::{DeadFilter, DeadGroup, DeadGroups, DeadMessage, Fault, Seq, Trace, error_group};
use crate::name::QueueName;
use crate::outcome::{Entry, Missing, unread};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const GROUPS_MAX: usize = 100;
/// How many messages of a dead-letter queue are read for its groups.
const LETTERS_MAX: usize = 10_000;

/// The groups so far, by origin, reason and error.
#[derive(Default)]
struct Tally(BTreeMap<(Option<String>, String, String), DeadGroup>);

impl Tally {
    fn add(
        &mut self,
        died_in: Option<String>,
        reason: String,
        id: String,
        at_ms: u64,
        error: Option<String>,
    ) {
        let key = (died_in, reason, error_group(error.as_deref()));
        let of = self.0.entry(key).or_insert(DeadGroup { first_ms: at_ms, ..DeadGroup::default() });
        (of.count, of.first_ms) = (of.count + 1, of.first_ms.min(at_ms));
        if at_ms >= of.last_ms {
            (of.last_ms, of.id, of.error) = (at_ms, id, error);
        }
    }

    fn finish(self, more: bool) -> DeadGroups {
        let named = |((died_in, reason, group), of)| DeadGroup { died_in, reason, group, ..of };
        let mut groups = Vec::from_iter(self.0.into_iter().map(named));
        let total = groups.iter().map(|of| of.count).sum();
        groups.sort_by_key(|of| Reverse(of.count));
        groups.truncate(GROUPS_MAX);
        DeadGroups { groups, total, more }
    }
}

impl Broker {
    pub(crate) async fn trace(&self, name: &QueueName, seq: Seq) -> Result<Trace, Fault> {
        let (queue, id) = (self.inner.registry.find(name)?.id, seq.to_string());
        self.check_owned(name).await?;
        match self.inner.results.traces.kept(queue, seq) {
            Ok((Entry { outcome, result, .. }, _)) => Ok(Trace {
                id,
                trace: result.as_deref().map(str::to_owned),
                error: outcome.error.as_deref().map(str::to_owned),
                attempt: Some(outcome.attempts),
                at_ms: Some(outcome.at_ms),
                consumer: outcome.consumer.map(|name| name.to_string()),
            }),
            Err(Missing::NotKept) => Ok(Trace { id, ..Trace::default() }),
            Err(Missing::Unread) => Err(unread()),
        }
    }

    /// The queue's dead messages, and the dead letters that wait in it. Only the letters are read from the disk.
    pub(crate) async fn dead_groups(&self, name: &QueueName) -> Result<DeadGroups, Fault> {
        let mut tally = Tally::default();
        let add = |DeadMessage { seq, reason, died_ms, error, .. }| {
            tally.add(None, reason.name().to_owned(), seq.to_string(), died_ms, error);
        };
        self.each_dead(name, &DeadFilter::default(), add).await?;
        if !self.inner.registry.takes_letters(name) {
            return Ok(tally.finish(false));
        }
        let first = self.first_messages(name, LETTERS_MAX).await?;
        for of in first.messages.into_iter().filter(|of| of.died_in.is_some() && of.how.is_none()) {
            let (reason, at_ms) = (of.reason.unwrap_or_default(), of.published_ms.unwrap_or(0));
            tally.add(of.died_in, reason, of.id, at_ms, of.error);
        }
        Ok(tally.finish(first.next.is_some()))
    }
}
