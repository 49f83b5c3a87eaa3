//! Writes a delivery as `serde` would, in a fraction of the time: `serde_json` looks at each byte of each name and value by itself.

use super::MessageOut;
use super::stream::FIELDS;
use crate::api::Delivered;
use crate::json;
use serde::Serialize;

/// An object that has its first field.
struct Fields<'a>(&'a mut Vec<u8>);

impl Fields<'_> {
    #[inline(always)]
    fn name(&mut self, name: &str) -> &mut Vec<u8> {
        for piece in [",\"", name, "\":"] {
            self.0.extend_from_slice(piece.as_bytes());
        }
        self.0
    }

    #[inline(always)]
    fn text(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            put_text(self.name(name), text);
        }
    }

    #[inline(always)]
    fn value(&mut self, name: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            json::put(self.name(name), &value);
        }
    }
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    let is_escaped = |byte: &u8| *byte < 0x20 || matches!(byte, b'"' | b'\\');
    // Without an early end the compiler checks many bytes at once.
    let has_some = |block: &[u8]| block.iter().fold(false, |found, byte| found | is_escaped(byte));
    if text.as_bytes().chunks(256).any(has_some) {
        return json::put(out, &text);
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

impl MessageOut<'_> {
    pub(in crate::http) fn put(&self, out: &mut Vec<u8>) {
        // All are named, so that a new field does not compile without its line.
        let Self {
            id,
            receipt,
            payload,
            payload_base64,
            whole_bytes: _,
            content_type,
            correlation_id,
            headers,
            priority,
            fairness_key,
            attributes,
            unclassified,
            dead_letter,
            published_ms,
            expires_ms,
            attempts,
            first_delivered_ms,
            lease_ms,
        } = self;
        out.extend_from_slice(b"{\"id\":");
        put_text(out, id);
        let mut fields = Fields(out);
        fields.text("receipt", receipt.as_deref());
        fields.text("payload", payload.as_deref());
        fields.text("payload_base64", payload_base64.as_deref());
        fields.value("content_type", Some(content_type));
        fields.value("correlation_id", Some(correlation_id));
        fields.value("headers", Some(headers));
        fields.value("priority", Some(priority));
        fields.text("fairness_key", fairness_key.as_deref());
        fields.value("attributes", attributes.as_ref());
        fields.value("unclassified", *unclassified);
        fields.value("dead_letter", dead_letter.as_ref());
        fields.value("published_ms", Some(published_ms));
        fields.value("expires_ms", *expires_ms);
        fields.value("attempts", *attempts);
        fields.value("first_delivered_ms", *first_delivered_ms);
        fields.value("lease_ms", *lease_ms);
        out.push(b'}');
    }
}

/// A [`ReceivedResponse`](super::ReceivedResponse) that has messages.
pub(in crate::http) fn received(messages: &[Delivered]) -> Vec<u8> {
    let sizes = messages.iter().map(|of| of.message.content.payload.len() * 4 / 3 + FIELDS);
    let mut out = Vec::with_capacity(sizes.sum::<usize>() + FIELDS);
    out.extend_from_slice(b"{\"messages\":[");
    for (nth, one) in messages.iter().enumerate() {
        out.extend((nth > 0).then_some(b','));
        MessageOut::from(one).put(&mut out);
    }
    out.extend_from_slice(b"],\"reason\":null}\n");
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::wire::ReceivedResponse;
    use serde_json::json;

    #[test]
    fn what_surrounds_the_messages_is_written_as_serde_writes_it() {
        let response = ReceivedResponse { messages: Vec::new(), reason: None, ends_in_ms: None };
        assert_eq!(received(&[]), (serde_json::to_string(&response).unwrap() + "\n").as_bytes());
    }

    #[test]
    fn it_is_written_as_serde_writes_it() {
        let texts = (0..=0x80).map(char::from).chain(['é', '\u{2028}']);
        for text in
            texts.flat_map(|odd| [0, 255, 300].map(|len| format!("{}{odd}", "x".repeat(len))))
        {
            let least = json!({ "id": text, "headers": {}, "priority": 0, "published_ms": 1 });
            let most = json!({
                "id": "1", "receipt": text, "payload": text, "payload_base64": text, "content_type": text, "correlation_id": text,
                "headers": { &text: text }, "priority": 9, "fairness_key": text, "attributes": { "a": text }, "unclassified": true,
                "dead_letter": { "queue": text, "id": "2", "reason": "rejected", "attempts": 3 }, "published_ms": u64::MAX,
                "expires_ms": 4, "attempts": 5, "first_delivered_ms": 6, "lease_ms": 7,
            });
            for fields in [least, most] {
                let (message, mut out) =
                    (serde_json::from_value::<MessageOut<'_>>(fields).unwrap(), Vec::new());
                message.put(&mut out);
                assert_eq!(
                    String::from_utf8(out).unwrap(),
                    serde_json::to_string(&message).unwrap()
                );
            }
        }
    }
}
