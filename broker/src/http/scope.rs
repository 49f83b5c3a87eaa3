//! The broker as the holder of a token sees it: what the prefix does not cover does not exist.

use super::backend::Backend;
use super::error::{Code, Problem};
use crate::access::Grant;
use crate::activity::Figures;
use crate::api::{
    AttentionItem, AuditEntry, Declared, Explained, Fault, QueueSettings, QueueSummary, QueueView,
};
use crate::name::QueueName;

/// In place of a sentence that may name another queue.
const LETTERS_WAIT: &str = "the dead-letter queue does not take the dead letters";

/// In place of a sentence that may name a path, or say how much space there is.
const STORAGE: &str = "the broker's storage cannot do this now; a token without a prefix sees why";

/// Takes paths and the numbers of disks and memory out of an error, unless the token covers the whole broker.
pub(super) fn conceal(grant: &Grant, mut problem: Problem) -> Problem {
    if let Code::Fault(kind) = problem.code
        && let Some(message) = kind.concealed()
        && !grant.covers_all()
        && !problem.orderly
    {
        (problem.message, problem.details) = (message.into(), None);
    }
    problem
}

pub(super) struct Scope<'a, B> {
    pub(super) backend: &'a B,
    pub(super) grant: &'a Grant,
}

/// A text after which the names with this prefix come first: no name lies between it and the prefix.
pub(super) fn before(prefix: &str) -> Option<String> {
    let mut text = prefix.to_owned();
    if let Some(lower) = ('\0'..text.pop()?).next_back() {
        text.push(lower);
        // More than a name can hold.
        text.extend([char::MAX; 64]);
    }
    Some(text)
}

impl<B: Backend> Scope<'_, B> {
    fn conceal_storage(&self, sentence: &mut String) {
        if !self.grant.covers_all() {
            STORAGE.clone_into(sentence);
        }
    }

    pub(super) fn list(&self, after: Option<&str>, max: usize) -> Vec<QueueSummary> {
        let first = before(&self.grant.prefix);
        let mut queues = self.backend.list(after.max(first.as_deref()), max);
        queues.retain(|queue| self.grant.covers(queue.name.as_str()));
        queues.iter_mut().flat_map(|of| &mut of.trouble).for_each(|of| self.conceal_storage(of));
        queues
    }

    /// A queue of a survey, as the holder may see it.
    pub(super) fn figures(&self, mut of: Figures) -> Figures {
        of.summary.trouble.iter_mut().for_each(|of| self.conceal_storage(of));
        of
    }

    pub(super) async fn show(&self, name: &QueueName) -> Result<QueueView, Fault> {
        let mut view = self.backend.show(name).await?;
        view.settings.dead_letter_queue.take_if(|target| !self.grant.covers(target));
        view.summary.trouble.iter_mut().for_each(|of| self.conceal_storage(of));
        Ok(view)
    }

    /// Declares a queue. A dead-letter queue that the holder does not see stays, unless the settings name another one.
    pub(super) async fn declare(
        &self,
        name: &QueueName,
        mut settings: QueueSettings,
        if_match: Option<u64>,
    ) -> Result<Declared, Fault> {
        if !self.grant.covers_all() && settings.dead_letter_queue.is_none() {
            settings.dead_letter_queue = match self.backend.show(name).await {
                Ok(view) => view.settings.dead_letter_queue.filter(|of| !self.grant.covers(of)),
                Err(Fault::NoQueue(_)) => None,
                Err(fault) => return Err(fault),
            };
        }
        self.backend.declare(name, settings, if_match).await
    }

    /// Checks the dead-letter queue that settings name.
    pub(super) fn check_target(&self, settings: &QueueSettings) -> Result<(), Problem> {
        let target = settings.dead_letter_queue.as_deref();
        target.map_or(Ok(()), |target| super::rights::check_queue(self.grant, target))
    }

    pub(super) async fn explain(&self, name: &QueueName) -> Result<Explained, Fault> {
        let mut explained = self.backend.explain(name).await?;
        for waits in explained.dead_letters.iter_mut().filter(|_| !self.grant.covers_all()) {
            LETTERS_WAIT.clone_into(&mut waits.detail);
        }
        for waits in explained.publish.iter_mut().chain(&mut explained.receive) {
            if matches!(waits.reason, "disk" | "memory" | "storage" | "unreadable") {
                self.conceal_storage(&mut waits.detail);
            }
        }
        Ok(explained)
    }

    fn sees(&self, queue: Option<&str>) -> bool {
        self.grant.covers(queue.unwrap_or_default())
    }

    /// The broker's items, and `more`.
    pub(super) fn attention(
        &self,
        more: impl Iterator<Item = AttentionItem>,
    ) -> Vec<AttentionItem> {
        let mut items = self.backend.attention();
        items.extend(more);
        items.retain(|item| self.sees(item.queue.as_deref()));
        for item in &mut items {
            if item.reason == "dead_letter_queue" && !self.grant.covers_all() {
                LETTERS_WAIT.clone_into(&mut item.detail);
            } else if item.reason == "storage" {
                self.conceal_storage(&mut item.detail);
            }
        }
        items
    }

    pub(super) fn audit(&self, after: u64, max: usize) -> Vec<AuditEntry> {
        if self.grant.covers_all() {
            return self.backend.audit(after, max);
        }
        let mut entries = self.backend.audit(after, usize::MAX);
        entries.retain(|entry| self.sees(entry.queue.as_deref()));
        entries.truncate(max);
        for entry in &mut entries {
            // These may name a second queue.
            if matches!(&*entry.action, "declare" | "redrive") {
                entry.detail.clear();
            }
        }
        entries
    }
}
