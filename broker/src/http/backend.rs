//! What the front asks for: the broker, and in tests what answers as one is to be seen answering.

use super::answer::PendingHandoff;
use crate::access::{Grant, Keyring, Secret, Token};
use crate::api::bounds::Bounds;
use crate::api::{
    AttentionItem, AuditEntry, Cancelled, Consumer, DeadMessages, DeadPage, Declaration, Declared,
    Deleted, Delivered, Explained, Fault, MessageView, Moved, NewMessage, NoMessages, Paused,
    PublishAnswer, Purged, QueueSettings, QueueSummary, QueueTotals, QueueView, Receive, Seq,
    Setting, Settled, StoredMessage, Verb,
};
use crate::broker::{Broker, BrokerStats, Credit, Received};
use crate::door::Hold;
use crate::name::QueueName;
use plimsoll::{Limits, Node};
use serde_json::Value;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// What a receive gets; see [`Received`].
pub(super) struct Got {
    pub(super) messages: Vec<Delivered>,
    pub(super) why: Option<NoMessages>,
    pub(super) ends_in: Option<Duration>,
    pub(super) hand_off: Box<dyn PendingHandoff>,
}

/// See [`Broker`], whose calls these are.
pub(super) trait Backend: Clone + Send + Sync + 'static {
    /// For the calls that no test answers in another way.
    fn broker(&self) -> Result<&Broker, Fault>;
    fn nodes(&self) -> &[Node];
    fn stats(&self) -> BrokerStats;
    fn attention(&self) -> Vec<AttentionItem>;
    fn list(&self, after: Option<&str>, max: usize) -> Vec<QueueSummary>;
    fn audit(&self, after: u64, max: usize) -> Vec<AuditEntry>;
    fn troubled(&self) -> Vec<(QueueName, String, u64)>;
    fn totals(&self) -> Vec<(QueueName, QueueTotals)>;
    fn limits(&self) -> Limits;
    fn change_limits(&self, patch: &Value) -> Result<Limits, Fault>;
    fn keyring(&self) -> Arc<Keyring>;
    fn bounds(&self) -> Bounds;
    fn changed_limits(&self) -> Vec<Setting>;
    fn keep_limits(&self, patch: Value) -> impl Future<Output = Result<Limits, Fault>> + Send;
    fn create_token(
        &self,
        grant: Grant,
    ) -> impl Future<Output = Result<(Token, Secret), Fault>> + Send;
    fn revoke_token(&self, id: &str) -> impl Future<Output = Result<Option<Token>, Fault>> + Send;
    fn declare(
        &self,
        name: &QueueName,
        settings: QueueSettings,
        if_match: Option<u64>,
    ) -> impl Future<Output = Result<Declared, Fault>> + Send;
    fn delete(
        &self,
        name: &QueueName,
        if_match: Option<u64>,
    ) -> impl Future<Output = Result<Deleted, Fault>> + Send;
    fn show(&self, name: &QueueName) -> impl Future<Output = Result<QueueView, Fault>> + Send;
    fn publish(
        &self,
        name: &QueueName,
        messages: Vec<NewMessage>,
        hold: Hold,
    ) -> impl Future<Output = Result<Vec<PublishAnswer>, Fault>> + Send;
    fn receive(
        &self,
        name: &QueueName,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
    ) -> impl Future<Output = Result<Got, Fault>> + Send;
    fn take_back(
        &self,
        name: &QueueName,
        credit: Arc<Credit>,
        numbers: Range<u64>,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
    fn settle(
        &self,
        name: &QueueName,
        verb: Verb,
        receipts: Vec<String>,
        error: Option<&str>,
    ) -> impl Future<Output = Result<Vec<Settled>, Fault>> + Send;
    fn peek(
        &self,
        name: &QueueName,
        max: usize,
    ) -> impl Future<Output = Result<Vec<StoredMessage>, Fault>> + Send;
    fn dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> impl Future<Output = Result<DeadPage, Fault>> + Send;
    fn peek_dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> impl Future<Output = Result<DeadMessages, Fault>> + Send;
    fn redrive(
        &self,
        name: &QueueName,
        ids: Option<Vec<Seq>>,
        to: Option<QueueName>,
        prefix: &str,
    ) -> impl Future<Output = Result<Moved, Fault>> + Send;
    fn message(
        &self,
        name: &QueueName,
        seq: Seq,
    ) -> impl Future<Output = Result<MessageView, Fault>> + Send;
    fn cancel(
        &self,
        name: &QueueName,
        seq: Seq,
    ) -> impl Future<Output = Result<Cancelled, Fault>> + Send;
    fn purge_dead(&self, name: &QueueName) -> impl Future<Output = Result<Purged, Fault>> + Send;
    fn purge(
        &self,
        name: &QueueName,
        dead: bool,
    ) -> impl Future<Output = Result<Purged, Fault>> + Send;
    fn pause(
        &self,
        name: &QueueName,
        paused: bool,
    ) -> impl Future<Output = Result<Paused, Fault>> + Send;
    fn explain(&self, name: &QueueName) -> impl Future<Output = Result<Explained, Fault>> + Send;
    fn consumers(
        &self,
        name: &QueueName,
    ) -> impl Future<Output = Result<Vec<Consumer>, Fault>> + Send;
}

impl Backend for Broker {
    fn broker(&self) -> Result<&Broker, Fault> {
        Ok(self)
    }

    fn nodes(&self) -> &[Node] {
        Self::nodes(self)
    }

    fn stats(&self) -> BrokerStats {
        Self::stats(self)
    }

    fn attention(&self) -> Vec<AttentionItem> {
        Self::attention(self)
    }

    fn list(&self, after: Option<&str>, max: usize) -> Vec<QueueSummary> {
        Self::list(self, after, max)
    }

    fn audit(&self, after: u64, max: usize) -> Vec<AuditEntry> {
        Self::audit(self, after, max)
    }

    fn troubled(&self) -> Vec<(QueueName, String, u64)> {
        Self::troubled(self)
    }

    fn totals(&self) -> Vec<(QueueName, QueueTotals)> {
        Self::totals(self)
    }

    fn limits(&self) -> Limits {
        Self::limits(self)
    }

    fn change_limits(&self, patch: &Value) -> Result<Limits, Fault> {
        Self::change_limits(self, patch)
    }

    fn keyring(&self) -> Arc<Keyring> {
        Self::keyring(self)
    }

    fn bounds(&self) -> Bounds {
        Self::bounds(self)
    }

    fn changed_limits(&self) -> Vec<Setting> {
        Self::changed_limits(self)
    }

    async fn keep_limits(&self, patch: Value) -> Result<Limits, Fault> {
        Self::keep_limits(self, patch).await
    }

    async fn create_token(&self, grant: Grant) -> Result<(Token, Secret), Fault> {
        Self::create_token(self, grant).await
    }

    async fn revoke_token(&self, id: &str) -> Result<Option<Token>, Fault> {
        Self::revoke_token(self, id).await
    }

    async fn declare(
        &self,
        name: &QueueName,
        settings: QueueSettings,
        if_match: Option<u64>,
    ) -> Result<Declared, Fault> {
        Self::declare(self, name, settings, if_match).await
    }

    async fn delete(&self, name: &QueueName, if_match: Option<u64>) -> Result<Deleted, Fault> {
        self.delete_here(name, if_match, true).await
    }

    async fn show(&self, name: &QueueName) -> Result<QueueView, Fault> {
        Self::show(self, name).await
    }

    async fn publish(
        &self,
        name: &QueueName,
        messages: Vec<NewMessage>,
        hold: Hold,
    ) -> Result<Vec<PublishAnswer>, Fault> {
        self.publish_held(name, messages, Some(Box::new(hold))).await
    }

    async fn receive(
        &self,
        name: &QueueName,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
    ) -> Result<Got, Fault> {
        let Received { messages, why, ends_in, hand_off } =
            self.receive_on_credit(name, ask, credit, declaration).await?;
        Ok(Got { messages, why, ends_in, hand_off: Box::new(hand_off) })
    }

    async fn take_back(
        &self,
        name: &QueueName,
        credit: Arc<Credit>,
        numbers: Range<u64>,
    ) -> Result<(), Fault> {
        Self::take_back(self, name, credit, numbers).await
    }

    async fn settle(
        &self,
        name: &QueueName,
        verb: Verb,
        receipts: Vec<String>,
        error: Option<&str>,
    ) -> Result<Vec<Settled>, Fault> {
        self.settle_with_error(name, verb, receipts, error).await
    }

    async fn peek(&self, name: &QueueName, max: usize) -> Result<Vec<StoredMessage>, Fault> {
        Self::peek(self, name, max).await
    }

    async fn dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> Result<DeadPage, Fault> {
        Self::dead(self, name, after, max).await
    }

    async fn peek_dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> Result<DeadMessages, Fault> {
        Self::peek_dead(self, name, after, max).await
    }

    async fn redrive(
        &self,
        name: &QueueName,
        ids: Option<Vec<Seq>>,
        to: Option<QueueName>,
        prefix: &str,
    ) -> Result<Moved, Fault> {
        self.redrive_within(name, ids, to, prefix).await
    }

    async fn message(&self, name: &QueueName, seq: Seq) -> Result<MessageView, Fault> {
        Self::message(self, name, seq).await
    }

    async fn cancel(&self, name: &QueueName, seq: Seq) -> Result<Cancelled, Fault> {
        Self::cancel(self, name, seq).await
    }

    async fn purge_dead(&self, name: &QueueName) -> Result<Purged, Fault> {
        Self::purge_dead(self, name).await
    }

    async fn purge(&self, name: &QueueName, dead: bool) -> Result<Purged, Fault> {
        Self::purge(self, name, dead).await
    }

    async fn pause(&self, name: &QueueName, paused: bool) -> Result<Paused, Fault> {
        Self::pause(self, name, paused).await
    }

    async fn explain(&self, name: &QueueName) -> Result<Explained, Fault> {
        Self::explain(self, name).await
    }

    async fn consumers(&self, name: &QueueName) -> Result<Vec<Consumer>, Fault> {
        Self::consumers(self, name).await
    }
}
