//! Webhooks: publishes that show a signature in place of a token.

use super::caller::Local;
use super::{Caller, Error, ErrorKind, Hold, Operation, Refusal, Service};
use crate::access::webhook::{Headers, Signed, is_probe, signing_headers, verify};
use crate::access::{Digest, Grant, Right, network_of};
use crate::api::{
    Fault, FaultKind, NewMessage, PAYLOAD_MAX, QueueSettings, Webhook, WebhookSender, WebhookSetter,
};
use crate::name::QueueName;
use crate::task::spawn_blocking;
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
        let mut caller = Caller::new(self, self.keyring.vouched(grant.clone(), None), client);
        // A node that was cut off may know a secret that has been replaced.
        caller.check_serving(Operation::Publish).await.map_err(|error| caller.conceal(error))?;
        let why = "no queue takes webhooks at this address";
        let hook = self.broker.webhook(queue);
        let hook = hook.ok_or_else(|| Error::new(ErrorKind::Fault(FaultKind::NoQueue), why))?;
        if let Some(WebhookSetter { token, tenant, tier }) = hook.set_by.clone() {
            let grant = Grant { tenant, tier, ..grant };
            caller.principal = self.keyring.vouched(grant, Some(Digest::with_number(token)));
        }
        Ok(Unverified { caller: caller.without_suggestions().of_any_size(), queue, hook })
    }
}

impl Unverified<'_> {
    /// As [`Caller::conceal`].
    #[must_use]
    pub fn conceal(&self, error: Error) -> Error {
        self.caller.conceal(error)
    }

    /// Whether the sender only tests the address, and wants an empty answer. It has proved nothing.
    #[must_use]
    pub fn is_probe(&self, headers: Headers<'_>, body: &[u8]) -> bool {
        is_probe(&self.hook, headers, body)
    }

    /// GitHub sends up to 25 MB, and does not try again.
    #[must_use]
    pub fn payload_max(&self) -> usize {
        self.caller.broker().webhook_payload_max(self.queue)
    }

    /// Who asks for the memory of a large body, and as which party. A request that shows no signature gets none.
    pub fn asker(&self, headers: Headers<'_>) -> Result<(&Caller, String), Error> {
        signing_headers(&self.hook, headers).map_err(Error::forbidden)?;
        Ok((&self.caller, network_of(self.caller.address).to_string()))
    }

    /// On another thread, because it would hold up all other requests.
    async fn verify_large(&self, headers: Headers<'_>, body: Bytes) -> Result<Signed, Error> {
        let (hook, now_ms) = (Arc::clone(&self.hook), self.caller.service.wall_ms());
        let headers = signing_headers(&hook, headers).map_err(Error::forbidden)?;
        let signed = spawn_blocking(move || {
            let header = |name: &str| headers.iter().find(|of| of.0 == name).map(|of| &*of.1);
            verify(&hook, &header, &body, now_ms)
        });
        signed.await.map_err(|_| Error::stopping())?.map_err(Error::forbidden)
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
        let signed = match body.len() > PAYLOAD_MAX {
            true => self.verify_large(headers, hold.share_with(body.clone())).await?,
            false => {
                verify(hook, headers, &body, caller.service.wall_ms()).map_err(Error::forbidden)?
            }
        };
        let id = match signed {
            Signed::Challenge(text) => return Ok(text),
            Signed::Event(id) => id,
        };
        // Only now, so that strangers cannot use up the rate.
        caller.take_webhook_turn(queue).await?;
        let kept = |name: &str| Some((name.to_owned(), headers(name)?.to_owned()));
        let message = NewMessage {
            payload: body,
            headers: hook.kept_headers().filter_map(kept).collect(),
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
    /// Completes a webhook that is about to be stored. Whoever sets or changes one can publish through it, and so pays for it.
    pub(super) async fn complete_webhook(&self, settings: &mut QueueSettings) -> Result<(), Error> {
        let (Some(hook), old) = (&mut settings.webhook, self.broker.webhook(self.name)) else {
            return Ok(());
        };
        hook.unhide(old.as_deref())
            .map_err(|why| Fault::Invalid(format!("webhook: {why}").into()))?;
        hook.set_by = old.as_ref().and_then(|old| old.set_by.clone());
        if old.as_deref() == Some(&**hook) {
            return Ok(());
        } else if !self.grant.has(Right::Publish) {
            return Err(Error::forbidden("setting or changing a webhook needs the right publish"));
        }
        let Grant { tenant, tier, .. } = self.grant.clone();
        // An operator who changes a tenant's secret does not take its bill over.
        let is_operator = self.grant.has(Right::Admin) && tenant.is_none() && tier.is_none();
        if let Some(digest) = self.caller.principal.digest.filter(|_| !is_operator) {
            hook.set_by = Some(WebhookSetter { token: digest.number(), tenant, tier });
        }
        Ok(())
    }

    pub(super) async fn take_webhook_turn(&self) -> Result<(), Error> {
        self.broker.take_webhook_turn(self.name).map_err(|retry_after| {
            let (kind, why) = (
                FaultKind::RateLimited,
                "more webhooks arrive than the queue's webhook.per_second allows",
            );
            let refusal = Some(Refusal { reason: kind.code(), retry_after });
            let error = Error { refusal, ..Error::new(ErrorKind::Fault(kind), why) };
            self.caller.service.refused.count(&error);
            error
        })
    }
}
