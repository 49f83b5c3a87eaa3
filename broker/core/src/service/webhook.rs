//! Webhooks: publishes that show a signature in place of a token.

use super::caller::Local;
use super::{Caller, Error, ErrorKind, Hold, Operation, Refusal, Service};
use crate::access::webhook::{Headers, Signed, verify};
use crate::access::{Grant, Right};
use crate::api::{FaultKind, NewMessage, Webhook, WebhookSender};
use crate::name::QueueName;
use bytes::Bytes;
use std::net::IpAddr;
use std::sync::Arc;

/// A request for a queue that takes webhooks. Its sender can do nothing until the signature is checked.
#[derive(Debug)]
pub struct Unverified<'a> {
    caller: Caller,
    queue: &'a QueueName,
    hook: Arc<Webhook>,
}

impl Service {
    /// Begins a webhook, before its body is read.
    ///
    /// # Errors
    /// The queue takes none. That is told in the same way whether it exists or not.
    pub async fn webhook<'a>(
        self: &Arc<Self>,
        queue: &'a QueueName,
        client: IpAddr,
    ) -> Result<Unverified<'a>, Error> {
        let grant = Grant { prefix: queue.as_str().to_owned(), ..Grant::new([Right::Publish]) };
        let caller = Caller::new(self, self.keyring.vouched(grant, None), client);
        // A node that was cut off may know a secret that has been replaced.
        caller.check_serving(Operation::Publish).await.map_err(|error| caller.conceal(error))?;
        let why = "no queue takes webhooks at this address";
        let hook = self.broker.webhook(queue);
        let hook = hook.ok_or_else(|| Error::new(ErrorKind::Fault(FaultKind::NoQueue), why))?;
        Ok(Unverified { caller: caller.without_suggestions(), queue, hook })
    }
}

impl Unverified<'_> {
    /// As [`Caller::conceal`].
    #[must_use]
    pub fn conceal(&self, error: Error) -> Error {
        self.caller.conceal(error)
    }

    /// Checks the signature, and stores the body. Returns the text for the sender.
    ///
    /// # Errors
    /// [`ErrorKind::Forbidden`] for a wrong signature or time, a refusal by the webhook's rate, and those of a publish.
    pub async fn take(
        &self,
        headers: Headers<'_>,
        body: Bytes,
        hold: Hold,
    ) -> Result<String, Error> {
        let Self { caller, queue, hook } = self;
        let signed = verify(hook, headers, &body, caller.service.wall_ms());
        let id = match signed.map_err(Error::forbidden)? {
            Signed::Challenge(text) => return Ok(text),
            Signed::Event(id) => id,
        };
        // Only now, so that strangers cannot use up the rate.
        caller.take_webhook_turn(queue).await?;
        let kept = |name: &String| Some((name.clone(), headers(name)?.to_owned()));
        let message = NewMessage {
            payload: body,
            headers: hook.headers.iter().filter_map(kept).collect(),
            content_type: headers("content-type").map(str::to_owned),
            key: Some(format!("webhook:{id}")),
            correlation_id: Some(id),
            ..NewMessage::default()
        };
        let mut is_repeat = false;
        for result in caller.publish(&caller.bill(), queue, vec![message], hold).await? {
            is_repeat = match result {
                // A sender's retry may differ in a counter or a header.
                Err(error) if error.kind == ErrorKind::Fault(FaultKind::KeyReused) => true,
                result => result?.duplicate,
            };
        }
        Ok(match (hook.sender, is_repeat) {
            // Slack would show any text to the user of a slash command.
            (WebhookSender::Slack, _) => String::new(),
            (_, true) => "repeated\n".to_owned(),
            (_, false) => "stored\n".to_owned(),
        })
    }
}

impl Local<'_> {
    pub(super) async fn take_webhook_turn(&self) -> Result<(), Error> {
        self.broker.take_webhook_turn(self.name).map_err(|retry_after| {
            let (kind, why) = (
                FaultKind::RateLimited,
                "more webhooks come than the queue's webhook.per_second allows",
            );
            let refusal = Some(Refusal { reason: kind.code(), retry_after });
            let error = Error { refusal, ..Error::new(ErrorKind::Fault(kind), why) };
            self.caller.service.refused.count(&error);
            error
        })
    }
}
