//! A message as AMQP sees it, and as the broker stores it. Pure.
//!
//! Exchange, routing key and properties are kept with the headers, so they go wherever the message goes. Headers with a text or a
//! number are also plain ones, for throttles, scripts, searches and HTTP. A record has each text once.

use crate::exception::{Exception, PRECONDITION};
use crate::wire::{self, Field, Properties, Property, Reader, Table};
use bytes::Bytes;
use plimsoll_broker_core::api::{
    Band, ENVELOPE_HEADER, HEADERS_MAX, Headers, LARGE_ENVELOPE_MAX, NewMessage, TTL_MAX_MS,
};
use std::borrow::Cow;

/// A time to live of 0 is for a consumer that waits already. The message has to last until it is stored and handed over.
const TTL_OF_ZERO_MS: u64 = 100;

#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    pub(crate) exchange: String,
    pub(crate) key: String,
    pub(crate) properties: Properties,
}

/// A time to live within the broker's bounds.
pub(crate) fn ttl_ms(asked: u64) -> u64 {
    if asked == 0 { TTL_OF_ZERO_MS } else { asked.min(TTL_MAX_MS) }
}

pub(crate) fn has_zero_ttl(message: &NewMessage) -> bool {
    message.ttl_ms == Some(TTL_OF_ZERO_MS)
        && Envelope::of(message, "").properties.text(Property::Expiration) == Some("0")
}

impl Envelope {
    /// The envelope of a stored message. One from another protocol looks as if it was published to `queue` directly.
    pub(crate) fn of(message: &NewMessage, queue: &str) -> Self {
        message.headers.envelope().and_then(Self::decode).unwrap_or_else(|| {
            let mut properties = Properties::default();
            let headers = message.headers.iter().filter(|(name, _)| name.len() <= 255);
            properties.headers = Some(Table::of_texts(headers));
            for (property, text) in [
                (Property::ContentType, &message.content_type),
                (Property::CorrelationId, &message.correlation_id),
            ] {
                properties.set(property, text.as_deref().map(str::as_bytes));
            }
            properties.set(Property::DeliveryMode, Some(&[2]));
            properties.set(Property::Priority, Some(&[message.priority.priority()]));
            Self { exchange: String::new(), key: queue.to_owned(), properties }
        })
    }

    /// Anybody may set the header over HTTP, so nothing in it is trusted.
    fn decode(bytes: Bytes) -> Option<Self> {
        let mut from = Reader(bytes);
        let (exchange, key) = (from.text().ok()?, from.text().ok()?);
        let mut envelope = Self { exchange, key, properties: Properties::parse(from.0).ok()? };
        envelope.take_keys("BCC");
        Some(envelope)
    }

    fn listed(&self, header: &str) -> impl Iterator<Item = String> {
        let list = self.properties.header(header).and_then(Field::as_array).unwrap_or_default();
        list.into_iter()
            .filter_map(|key| Some(key.as_text()?.to_owned()))
            .filter(|key| key.len() <= 255)
    }

    /// Removes the header `CC` or `BCC`.
    pub(crate) fn take_keys(&mut self, header: &str) -> Vec<String> {
        let keys = self.listed(header).collect();
        self.properties.headers.iter_mut().for_each(|headers| headers.remove(header));
        keys
    }

    /// What its header `x-delay` asks of a delayed exchange.
    pub(crate) fn delay_ms(&self) -> Result<u64, Exception> {
        let Some(value) =
            self.properties.header("x-delay").map(Field::json).filter(|of| !of.is_null())
        else {
            return Ok(0);
        };
        let millis = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let delay = millis.and_then(|of| of.max(0.0).abs().ceil().to_string().parse().ok());
        delay.ok_or_else(|| PRECONDITION.because("x-delay: expected a number of milliseconds"))
    }

    /// Its routing key, and those of the headers `CC` and `BCC`.
    pub(crate) fn keys(&self) -> Vec<String> {
        std::iter::once(self.key.clone())
            .chain(self.listed("CC"))
            .chain(self.listed("BCC"))
            .collect()
    }

    /// Its priority in a queue that has this default, and this highest one.
    pub(crate) fn priority(&self, (default, highest): (u8, u8)) -> Band {
        let asked = self.properties.get(Property::Priority).map_or(default, |bytes| bytes[0]);
        Band::of_amqp(asked.min(highest))
    }

    /// `headers` are the broker's own. Their names begin as that of the envelope does.
    pub(crate) fn message(
        &self,
        payload: Bytes,
        headers: Headers,
    ) -> Result<NewMessage, Exception> {
        let Self { exchange, key, properties } = self;
        let expiration = properties.get(Property::Expiration).map(|text| {
            let asked = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
            asked.map(ttl_ms).ok_or_else(|| {
                PRECONDITION.because("expiration must be a whole number of milliseconds")
            })
        });
        let mut message = NewMessage {
            payload,
            headers,
            content_type: properties.text(Property::ContentType).map(str::to_owned),
            correlation_id: properties.text(Property::CorrelationId).map(str::to_owned),
            ttl_ms: expiration.transpose()?,
            ..NewMessage::default()
        };
        let mut room = HEADERS_MAX.saturating_sub(ENVELOPE_HEADER.len() + message.headers_size());
        message.headers.reserve(properties.usual_len().min(room));
        for (name, value) in properties.headers.iter().flat_map(Table::fields) {
            let number = || Some(value.as_number()?.to_string().into());
            if let Some(text) = value.as_text().map(Cow::from).or_else(number)
                && let Ok(name) = std::str::from_utf8(name)
                && !name.is_empty()
                && !name.starts_with(ENVELOPE_HEADER)
                && let Some(left) = room.checked_sub(name.len() + text.len())
            {
                room = left;
                message.headers.push(name, &text);
            }
        }
        let mut bytes = Vec::with_capacity(2 + exchange.len() + key.len() + properties.usual_len());
        wire::put_short(&mut bytes, exchange);
        wire::put_short(&mut bytes, key);
        properties.encode(&mut bytes);
        let (len, max) = (bytes.len(), LARGE_ENVELOPE_MAX / 4 * 3);
        if len > max {
            let why = format!(
                "properties, exchange and routing key have {len} bytes; at most {max} are allowed"
            );
            return Err(PRECONDITION.because(why));
        }
        message.headers.push_envelope(&bytes);
        Ok(message)
    }

    /// Appends the content header for a body of this length.
    pub(crate) fn write(&self, out: &mut Vec<u8>, channel: u16, len: usize) {
        let mut properties = Vec::with_capacity(self.properties.usual_len());
        self.properties.encode(&mut properties);
        wire::put_header(out, channel, &properties, len);
    }
}
