//! What the catalogue holds beside queues: tokens, kept limits and kept rates. A broker that has never had any writes no record of this.

use super::Misfit;
use crate::access::{Digest, Token};
use crate::api::merge_patch;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// So many tenants fit into one record of a log, whatever their names.
const PART_TENANTS: usize = 4_000;
/// So many tenants take about as much as a usual record.
const RECORD_TENANTS: usize = 8;

/// The tenants in a merge patch of rates.
pub(crate) fn tenants_of(rates: &Map<String, Value>) -> Option<&Map<String, Value>> {
    rates.get("tenants")?.as_object()
}

/// As how many records those tenants count towards a compaction.
pub(super) fn weight(rates: &Map<String, Value>) -> u64 {
    (tenants_of(rates).map_or(0, Map::len) / RECORD_TENANTS) as u64
}

/// A change of tokens, kept limits, kept rates or routing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AdminChange {
    /// A token is created. From then on tokens are needed.
    Token(Token),
    /// A token is revoked.
    Revoke(Digest),
    /// Tokens are needed, even if all are revoked.
    NeedsTokens,
    /// All kept limits, as a merge patch.
    Limits(Map<String, Value>),
    /// All kept rates, as a merge patch.
    Rates(Map<String, Value>),
    /// Exchanges, bindings or flags of a queue change. A single broker writes only durable ones.
    Routing(crate::routing::Change),
    /// A merge patch of the kept rates.
    RatesPatch(Map<String, Value>),
}

impl AdminChange {
    /// The same in changes that each fit into a record of a log.
    pub(crate) fn split(mut self) -> Vec<Self> {
        let mut rest = Vec::new();
        if let Self::Rates(rates) = &mut self
            && let Some(Value::Object(tenants)) = rates.get_mut("tenants")
        {
            let mut all = std::mem::take(tenants).into_iter();
            tenants.extend(all.by_ref().take(PART_TENANTS));
            while all.len() > 0 {
                let part = all.by_ref().take(PART_TENANTS).collect();
                rest.push(Self::RatesPatch(Map::from_iter([("tenants".to_owned(), part)])));
            }
        }
        rest.insert(0, self);
        rest
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Admin {
    pub(crate) tokens: BTreeMap<Digest, Token>,
    pub(crate) needs_tokens: bool,
    pub(crate) limits: Map<String, Value>,
    pub(crate) rates: Map<String, Value>,
}

impl Admin {
    pub(super) fn apply(&mut self, change: &AdminChange) -> Result<(), Misfit> {
        match change {
            AdminChange::Token(token) if self.tokens.contains_key(&token.sha256) => {
                return Err(Misfit(format!("token {} comes twice", token.sha256.id())));
            }
            AdminChange::Token(token) => {
                self.tokens.insert(token.sha256, token.clone());
                self.needs_tokens = true;
            }
            AdminChange::Revoke(digest) => {
                let missing = || Misfit(format!("there is no token {} to revoke", digest.id()));
                self.tokens.remove(digest).ok_or_else(missing)?;
            }
            AdminChange::NeedsTokens => self.needs_tokens = true,
            AdminChange::Limits(limits) => self.limits.clone_from(limits),
            AdminChange::Rates(rates) => self.rates.clone_from(rates),
            AdminChange::RatesPatch(patch) => merge_patch::merge_fields(&mut self.rates, patch),
            // The catalogue keeps these apart.
            AdminChange::Routing(_) => {}
        }
        Ok(())
    }

    /// Whether this change would change nothing.
    pub(crate) fn has(&self, change: &AdminChange) -> bool {
        match change {
            AdminChange::Token(token) => self.tokens.contains_key(&token.sha256),
            AdminChange::Revoke(digest) => !self.tokens.contains_key(digest),
            AdminChange::NeedsTokens => self.needs_tokens,
            AdminChange::Limits(limits) => self.limits == *limits,
            AdminChange::Rates(rates) => self.rates == *rates,
            AdminChange::RatesPatch(patch) => merge_patch::has(&self.rates, patch),
            AdminChange::Routing(_) => true,
        }
    }

    /// The changes that lead to this state.
    pub(crate) fn changes(&self) -> impl Iterator<Item = AdminChange> {
        let limits = (!self.limits.is_empty()).then(|| AdminChange::Limits(self.limits.clone()));
        let rates = (!self.rates.is_empty()).then(|| AdminChange::Rates(self.rates.clone()));
        let tokens = self.tokens.values().cloned().map(AdminChange::Token);
        tokens
            .chain(self.needs_tokens.then_some(AdminChange::NeedsTokens))
            .chain(limits)
            .chain(rates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Grant, Right};
    use crate::catalogue::{Catalogue, Format, Id, Record};
    use plimsoll::Offset;

    fn load(first: u64, records: &[Record]) -> Catalogue {
        Catalogue::load((first..).map(Offset).zip(records.iter().map(Record::encode))).unwrap()
    }

    #[test]
    fn changes_survive_whole_and_broken_compactions() {
        let id = Id([1; 16]);
        let format = Format { broker: id, shards: 1, receipt_key: id.0, directories: vec![id] };
        let mut log = vec![Record::Format(format)];
        assert_eq!(load(0, &log).compaction().len(), 2, "nothing that 0.1.0 cannot read");
        let sha256 = Digest::of(b"a");
        for (change, tokens) in [
            (
                AdminChange::Token(Token {
                    sha256,
                    created_ms: 1,
                    grant: Grant::new([Right::Watch]),
                }),
                1,
            ),
            (AdminChange::Limits(serde_json::from_str(r#"{"pool":{"prepared":1}}"#).unwrap()), 1),
            (AdminChange::Rates(serde_json::from_str(r#"{"node":{"per_second":1}}"#).unwrap()), 1),
            (AdminChange::RatesPatch(serde_json::from_str(r#"{"node":null}"#).unwrap()), 1),
            (AdminChange::Revoke(sha256), 0),
        ] {
            log.extend(load(0, &log).compaction());
            // A crash took the end of the compaction.
            *log.last_mut().unwrap() = Record::Admin(change);
            let all = load(0, &log);
            assert_eq!((all.admin.tokens.len(), all.admin.needs_tokens), (tokens, true));
            assert_eq!(load(99, &all.compaction()), all);
        }
        assert!(load(0, &log).apply(&Record::Admin(AdminChange::Revoke(sha256))).is_err());
    }
}
