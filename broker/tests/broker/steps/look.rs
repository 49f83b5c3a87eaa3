//! What a broker shows after a start, and where each message is found.

use crate::steps::book::Stands;
use crate::steps::life::{LONG, Life, delivered, name_of, sized};
use broker_tests::common;
use broker_tests::common::{ask, name};
use plimsoll_broker_core::api::{Fault, Overflow, QueueView, Seq, Settled, Verb};
use std::collections::BTreeMap;
use std::time::Duration;

type Found = BTreeMap<String, Stands>;

impl Life {
    fn queues(&self) -> Vec<String> {
        let queues = self.broker.list(None, 100).into_iter();
        queues.map(|queue| queue.name.as_str().to_owned()).collect()
    }

    /// All that is to be the same after another start.
    pub(crate) async fn seen(&self) -> Result<Vec<String>, Fault> {
        let mut seen = Vec::new();
        for queue in self.queues() {
            // Answered when all that is shown is durable.
            self.broker.redrive(&name(&queue), Some(vec![Seq(u64::MAX)])).await?;
            let QueueView { summary, bytes, next_seq, .. } = self.view(&queue).await?;
            let dead = self.broker.dead(&name(&queue), None, 1_000).await?.dead;
            let ready = self.broker.peek(&name(&queue), 32).await?;
            let ready: Vec<_> = ready.iter().map(|message| message.seq.0).collect();
            seen.push(format!(
                "{summary:?}, {bytes} bytes, next {next_seq}, ready {ready:?}, dead {dead:?}"
            ));
        }
        Ok(seen)
    }

    /// What is wrong with the strict limits (Q4). Right after a start a queue that drops its oldest may still have what was to give
    /// way to a message that was not confirmed.
    pub(crate) async fn over_limits(&self, started: bool) -> Result<Option<String>, Fault> {
        for queue in self.queues() {
            let QueueView { summary, settings, .. } = self.view(&queue).await?;
            let drops = started && settings.overflow == Overflow::DropOldest;
            let more = if drops { self.book.borrow().perhaps(&queue, Stands::Ready) } else { 0 };
            let (stored, max) = (summary.counts.stored(), settings.max_messages);
            if max > 0 && stored > max + more {
                return Ok(Some(format!("Q4: {queue} stores {stored} of at most {max}")));
            }
        }
        Ok(None)
    }

    /// Leases that have ended are seen, and what has expired is gone.
    pub(crate) async fn is_at_rest(&self) -> Result<bool, Fault> {
        for queue in self.queues() {
            let counts = self.view(&queue).await?.summary.counts;
            let book = self.book.borrow();
            // Without an answer a delivery is in flight to nobody.
            let held = book.most(&queue, Stands::Held) + book.perhaps(&queue, Stands::Later);
            if counts.ready > book.most(&queue, Stands::Ready) || counts.in_flight > held {
                return Ok(false);
            }
        }
        Ok(self.over_limits(false).await?.is_none())
    }

    /// Takes all messages, and says how each stood.
    pub(crate) async fn take_all(&self) -> Result<Found, Fault> {
        let (mut found, mut dead) = (Found::new(), Found::new());
        let queues = self.queues();
        for queue in &queues {
            self.find_dead(queue, &mut dead).await?;
            self.drain(queue, Stands::Ready, &mut Found::new(), &mut found).await?;
        }
        let receipts = self.book.borrow().receipts();
        for (one, queue, receipt) in receipts {
            let answer =
                common::settle(&self.broker, &name(&queue), Verb::Ack, vec![receipt], None).await;
            if let Ok([Settled::Done | Settled::Late]) = answer.as_deref() {
                found.insert(one, Stands::Held);
            }
        }
        // All that is in flight or delayed comes back.
        self.clock.advance(2 * LONG);
        for queue in &queues {
            loop {
                // What has no room stays dead until there is some. All would take dead letters back to where they died.
                let buried = self.broker.dead(&name(queue), None, 1_000).await?.dead;
                if !buried.is_empty() {
                    let ids = buried.iter().map(|dead| dead.seq).collect();
                    let _ = self.broker.redrive(&name(queue), Some(ids)).await;
                }
                self.drain(queue, Stands::Later, &mut dead, &mut found).await?;
                let counts = self.view(queue).await?.summary.counts;
                if counts.stored() + counts.dead == 0 {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let bytes = self.view(queue).await?.bytes;
            if bytes > 0 {
                self.book.borrow_mut().fault(format!("{queue} is empty and has {bytes} bytes"));
            }
        }
        for name in dead.into_keys() {
            self.book.borrow_mut().fault(format!("{name} was dead and does not come back"));
        }
        Ok(found)
    }

    async fn find_dead(&self, queue: &str, dead: &mut Found) -> Result<(), Fault> {
        let mut after = None;
        loop {
            let page = self.broker.peek_dead(&name(queue), after, 32).await?;
            for message in &page.messages {
                let name = name_of(&message.content.payload);
                self.book.borrow_mut().number(&name, queue, message.seq.0);
                dead.insert(name, Stands::Dead);
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Receives and acknowledges until nothing comes. Messages among the dead ones were redriven; the others stand as is said.
    async fn drain(
        &self,
        queue: &str,
        stands: Stands,
        dead: &mut Found,
        found: &mut Found,
    ) -> Result<(), Fault> {
        loop {
            let mut got = self.broker.receive(&name(queue), ask(32, Duration::ZERO)).await?;
            got.hand_off.done();
            if got.messages.is_empty() {
                return Ok(());
            }
            for one in &got.messages {
                let name = delivered(one);
                let mut book = self.book.borrow_mut();
                book.number(&name, queue, one.message.seq.0);
                let stood = dead.remove(&name).unwrap_or(stands);
                if let Some(before) = found.insert(name.clone(), stood) {
                    book.fault(format!("{name} was finished and came back: {before:?}, {stood:?}"));
                }
            }
            let receipts: Vec<_> = got.messages.iter().map(|one| one.receipt.clone()).collect();
            let count = receipts.len();
            let answers =
                common::settle(&self.broker, &name(queue), Verb::Ack, receipts, None).await?;
            if answers != vec![Settled::Done; count] {
                self.book.borrow_mut().fault(format!("Q6: acks in {queue} are {answers:?}"));
            }
        }
    }

    /// New messages get new numbers.
    pub(crate) async fn numbers_go_on(&self) -> Result<(), Fault> {
        for queue in self.queues() {
            let last = self.book.borrow().last_number(&queue);
            let answers = self.broker.publish(&name(&queue), vec![sized(1)]).await?;
            let seq = answers.into_iter().next().unwrap()?.seq.0;
            if seq <= last {
                self.book.borrow_mut().fault(format!("{queue}: {seq} was given out twice"));
            }
        }
        Ok(())
    }
}
