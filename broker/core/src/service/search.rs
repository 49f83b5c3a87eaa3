//! Finding messages, and why they fail.

use super::caller::Local;
use super::messages::Page;
use super::{Caller, Charged, Error, Operation, rights};
use crate::api::{
    DELAY_MAX, DeadGroups, Fault, Fit, Found, Hits, Query, RunNow, Search, Seq, Settled, Trace,
    Verb, bounds,
};
use crate::name::QueueName;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// A leader of an earlier version knows only [`Query::base`]. All that it finds counts as whole, so that it is found once.
fn checked(query: &Query, found: Hits) -> Result<Hits, Error> {
    if found.more_inside.is_some() {
        Ok(found)
    } else if query.job.is_some() || !query.ids.is_empty() {
        let why =
            "the queue's leader runs an earlier version, which cannot search by job or by ids";
        Err(Fault::Unavailable(why.into()).into())
    } else {
        Ok(if query.fit == Some(Fit::Inside) { Hits::default() } else { found })
    }
}

impl Caller {
    /// One step of a list or a search. What messages hold is searched and shown only with the right `consume`.
    pub fn search<'a>(
        &'a self,
        name: &'a QueueName,
        search: Search,
    ) -> BoxFuture<'a, Result<Charged<Found>, Error>> {
        Box::pin(async move {
            let Charged { result, budget } = self.search_step(name, search.into()).await?;
            Ok(Charged { result: result.map(Found::from), budget })
        })
    }

    /// [`Caller::search`] with all fields.
    #[doc(hidden)]
    pub async fn find(&self, name: &QueueName, query: Query) -> Result<Charged<Hits>, Error> {
        if query.group.is_some() || query.is_newest_first {
            return self.search_strictly(name, query).await;
        }
        let Charged { result, budget } = self.search_step(name, query.clone()).await?;
        Ok(Charged { result: result.and_then(|found| checked(&query, found)), budget })
    }

    /// As [`Caller::settle`], with a stack trace. While a cluster has nodes of an earlier version the trace is left out: a failure
    /// must not be refused for it.
    pub async fn fail(
        &self,
        name: &QueueName,
        verb: Verb,
        receipts: Vec<String>,
        (error, trace): (Option<String>, Option<String>),
    ) -> Result<Vec<Settled>, Error> {
        match trace.filter(|trace| !trace.is_empty()) {
            Some(trace) if self.broker().keeps_traces().await => {
                self.settle_with_trace(name, verb, receipts, error, trace).await
            }
            _ => self.settle(name, verb, receipts, error).await,
        }
    }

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
    pub(super) async fn search_step(&self, query: Query) -> Page<Hits> {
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

    pub(super) async fn search_strictly(&self, query: Query) -> Page<Hits> {
        self.search_step(query).await
    }

    pub(super) async fn dead_groups(&self) -> Page<DeadGroups> {
        self.page(self.broker.dead_groups(self.name)).await
    }

    pub(super) async fn own_trace(&self, seq: Seq) -> Result<Trace, Error> {
        Ok(self.broker.trace(self.name, seq).await?)
    }

    pub(super) async fn run_now(&self, seq: Seq) -> Result<RunNow, Error> {
        self.check_own(seq).await?;
        Ok(self.broker.run_now(self.name, seq).await?)
    }

    pub(super) async fn settle_with_trace(
        &self,
        verb: Verb,
        receipts: Vec<String>,
        error: Option<String>,
        trace: String,
    ) -> Result<Vec<Settled>, Error> {
        match verb {
            Verb::NackAfter(delay) => {
                bounds::duration("delay_ms", delay, Duration::ZERO, DELAY_MAX)?;
            }
            Verb::Nack | Verb::Reject => {}
            Verb::Ack | Verb::Extend(_) => return self.settle(verb, receipts, error).await,
        }
        Ok(self.broker.fail(self.name, verb, receipts, error.as_deref(), &trace).await?)
    }
}
