//! The setting `webhook` of a queue.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::digest::{SHA256, digest};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Stands for a secret wherever settings are shown.
const HIDDEN: &str = "(hidden)";
/// Begins a public key of Standard Webhooks.
const PUBLIC: &str = "whpk_";

/// Who may post to a queue without a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Webhook {
    /// Whose way of signing is checked.
    pub sender: WebhookSender,
    /// The signing secret as the sender shows it, 1 to 512 bytes. It is shown as `(hidden)`, and that text keeps it as it is.
    pub secret: WebhookSecret,
    /// A second secret that is accepted too, while the sender changes over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_secret: Option<WebhookSecret>,
    /// At most 16 headers of the request, in lower case, that become headers of the message. `x-github-event` from GitHub always does.
    #[serde(default)]
    pub headers: Vec<String>,
    /// How many signed requests are taken each second, and at once; 1 to 1,000,000.
    #[serde(default = "per_second")]
    pub per_second: u32,
    /// How far a signed timestamp may be from the broker's clock, in milliseconds, 1,000 to 86,400,000.
    #[serde(default = "tolerance_ms")]
    pub tolerance_ms: u64,
    /// How long the queue remembers the ids of deliveries and its other idempotency keys, in milliseconds, up to 604,800,000 (a week).
    /// `broker.key_window` is the default, and the least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remember_ms: Option<u64>,
    /// Only the service sets it, and it is never shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub(crate) set_by: Option<WebhookSetter>,
}

/// The token that has set a webhook. Its tenant pays, even when the token has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WebhookSetter {
    pub(crate) token: u64,
    pub(crate) tenant: Option<String>,
    pub(crate) tier: Option<String>,
}

/// What checks a signature. A public key must never serve as a shared one, because anybody could sign with it.
pub(crate) enum WebhookKey {
    Shared(Vec<u8>),
    Public([u8; 32]),
}

const fn per_second() -> u32 {
    1_000_000
}

const fn tolerance_ms() -> u64 {
    300_000
}

/// A way of signing webhooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WebhookSender {
    /// With the header `X-Hub-Signature-256`.
    Github,
    /// With the header `Stripe-Signature`.
    Stripe,
    /// With the header `X-Slack-Signature`.
    Slack,
    /// Standard Webhooks or Svix, with the header `webhook-signature` or `svix-signature`.
    #[serde(alias = "svix")]
    Standard,
}

/// A signing secret.
#[derive(Clone, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(inline))]
#[serde(transparent)]
pub struct WebhookSecret(String);

impl fmt::Debug for WebhookSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl PartialEq for WebhookSecret {
    /// By digest, so that the time says nothing about a common beginning.
    fn eq(&self, other: &Self) -> bool {
        digest(&SHA256, self.0.as_bytes()).as_ref() == digest(&SHA256, other.0.as_bytes()).as_ref()
    }
}

impl Webhook {
    fn secrets(&self) -> impl Iterator<Item = &str> {
        [&self.secret].into_iter().chain(&self.previous_secret).map(|secret| secret.0.as_str())
    }

    fn key(&self, secret: &str) -> Option<WebhookKey> {
        let decode = |text: &str| STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let key = match (self.sender, secret.strip_prefix(PUBLIC)) {
            // Everybody knows this text.
            _ if secret == HIDDEN => None,
            (WebhookSender::Standard, Some(key)) => {
                return decode(key)?.try_into().ok().map(WebhookKey::Public);
            }
            (WebhookSender::Standard, None) => {
                decode(secret.strip_prefix("whsec_").unwrap_or(secret))
            }
            _ => Some(secret.into()),
        };
        key.filter(|key| !key.is_empty()).map(WebhookKey::Shared)
    }

    /// The headers of a request that its message keeps. Nothing in GitHub's body says which event it is.
    pub(crate) fn kept_headers(&self) -> impl Iterator<Item = &str> {
        let event = (self.sender == WebhookSender::Github).then_some("x-github-event");
        let listed = self.headers.iter().map(String::as_str);
        listed.filter(move |name| Some(*name) != event).chain(event)
    }

    /// What requests are checked with.
    pub(crate) fn keys(&self) -> impl Iterator<Item = WebhookKey> {
        self.secrets().filter_map(|secret| self.key(secret))
    }

    /// Whose share of a common bound it uses.
    pub(crate) fn tenant(&self) -> Option<String> {
        let by = self.set_by.as_ref()?;
        Some(by.tenant.clone().unwrap_or_else(|| format!("token:{:016x}", by.token)))
    }

    /// Before 0.5.0 the default rate was 100. A declaration that names no rate does not conflict with that.
    pub(crate) const fn keep_earlier_rate(&mut self, now: &Self) {
        if self.per_second == per_second() && now.per_second == 100 {
            self.per_second = now.per_second;
        }
    }

    /// Replaces the secrets by a fixed text, and leaves out who has set it.
    pub fn hide(&mut self) {
        self.set_by = None;
        let all = [&mut self.secret].into_iter().chain(&mut self.previous_secret);
        all.for_each(|secret| HIDDEN.clone_into(&mut secret.0));
    }

    /// Takes each secret that is hidden here from the setting that the queue has `now`.
    ///
    /// # Errors
    /// A sentence: that has no such secret.
    pub fn unhide(&mut self, now: Option<&Self>) -> Result<(), &'static str> {
        let previous = now.and_then(|now| now.previous_secret.as_ref());
        let previous = self.previous_secret.as_mut().map(|secret| (secret, previous));
        let all = [(&mut self.secret, now.map(|now| &now.secret))].into_iter().chain(previous);
        for (secret, stored) in all.filter(|(secret, _)| secret.0 == HIDDEN) {
            *secret = stored.ok_or("the value (hidden) keeps a stored secret, but the queue has none to keep; give the real secret")?.clone();
        }
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_name = |name: &String| {
            let fits = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
            (1..=64).contains(&name.len()) && name.bytes().all(fits)
        };
        let is_first = |(at, name)| !self.headers[..at].contains(name);
        if self.secrets().any(|of| !(1..=512).contains(&of.len()) || of.trim() != of) {
            Err("a secret has 1 to 512 bytes, and no white space at its ends")
        } else if self.secrets().any(|of| of != HIDDEN && self.key(of).is_none()) {
            Err(
                "a secret of Standard Webhooks is base64, with whsec_ before it or not; a public key is whpk_ and 32 bytes as base64",
            )
        } else if self.headers.len() > 16
            || !self.headers.iter().all(is_name)
            || !self.headers.iter().enumerate().all(is_first)
        {
            Err("headers takes at most 16 different names, in lower case")
        } else if !(1..=1_000_000).contains(&self.per_second) {
            Err("per_second may be 1 to 1000000")
        } else if !(1_000..=86_400_000).contains(&self.tolerance_ms) {
            Err("tolerance_ms may be 1000 to 86400000")
        } else if self.remember_ms > Some(604_800_000) {
            Err("remember_ms may be at most 604800000")
        } else {
            Ok(())
        }
    }

    /// Counts a request against the rate, or says how long to wait. `paid` is when all earlier ones are paid for. Times are microseconds.
    pub(crate) fn take_turn(&self, paid: &mut u64, now: u64) -> Result<(), u64> {
        let each = 1_000_000 / u64::from(self.per_second.max(1));
        let next = now.max(*paid) + each;
        match (next - now).saturating_sub(1_000_000) {
            0 => *paid = next,
            wait => return Err(wait),
        }
        Ok(())
    }
}
