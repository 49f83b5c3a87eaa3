//! Finding messages, and why they fail.

use super::caller::Local;
use super::messages::Page;
use super::{Caller, Error, Operation, rights};
use crate::api::{DeadGroups, Found, RunNow, Search, Seq, Trace};
use crate::name::QueueName;

impl Caller {
    /// The stack trace of a message's last failure. That of a dead letter is kept by the queue in which it died.
    pub async fn trace(&self, name: &QueueName, seq: Seq) -> Result<Trace, Error> {
        let own = self.own_trace(name, seq).await?;
        // Like a page, this needs no large payload.
        let page = self.clone().in_dashboard();
        if own.trace.is_none()
            && let Ok(view) = page.message(name, seq).await
            && let Some(letter) = view.message.content.dead_letter
            && let Ok(there) = self.own_trace(&letter.name, letter.seq).await
            // Another queue may have that name by now.
            && there.error.as_deref() == letter.error.as_deref()
        {
            return Ok(Trace { id: own.id, ..there });
        }
        Ok(own)
    }
}

impl Local<'_> {
    pub(super) async fn search(&self, query: Search) -> Page<Found> {
        let may_read = rights::check_operation(self.grant, Operation::Consume);
        let shows_content = may_read.is_ok();
        if query.looks_inside() || !query.ids.is_empty() {
            may_read?;
        }
        let search = async {
            let found = self.broker.search(self.name, &query, shows_content).await?;
            self.broker.with_running(self.name, found, shows_content).await
        };
        let mut page = self.page(search).await?;
        for of in
            page.result.iter_mut().flat_map(|of| &mut of.messages).flat_map(|of| &mut of.waits)
        {
            self.caller.conceal_reason(self.name.as_str(), &of.reason, &mut of.detail);
        }
        Ok(page)
    }

    pub(super) async fn dead_groups(&self) -> Page<DeadGroups> {
        self.page(self.broker.dead_groups(self.name)).await
    }

    pub(super) async fn run_now(&self, seq: Seq) -> Result<RunNow, Error> {
        self.check_own(seq).await?;
        Ok(self.broker.run_now(self.name, seq).await?)
    }
}
