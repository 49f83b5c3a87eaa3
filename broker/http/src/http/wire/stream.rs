//! A stream of deliveries: its request and its lines.

use super::MessageOut;
use crate::api::{Delivered, NoMessages, Throttle};
use crate::http::error::ProblemBody;
use crate::{frames, json};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The media type of lines of JSON.
pub(in crate::http) const LINES: &str = "application/x-ndjson";

/// About how long the JSON of a delivery is without its payload.
pub(in crate::http) const FIELDS: usize = 320;

/// How messages are streamed.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Stream"))]
pub(in crate::http) struct StreamRequest {
    /// The most messages of this stream in flight, 1 to 10000; 1 by default.
    pub(in crate::http) credit: Option<usize>,
    /// How long the messages are leased, 100 to 43200000; the queue's lease by default.
    pub(in crate::http) lease_ms: Option<u64>,
    /// The name of the consumer, shown in `consumers`.
    pub(in crate::http) consumer: Option<String>,
    /// The session that declares `throttles`, 1 to 64 bytes; by default the consumer's name, or else the set itself.
    pub(in crate::http) session: Option<String>,
    /// The session's whole set. It counts before anything is delivered.
    pub(in crate::http) throttles: Option<Vec<Throttle>>,
}

/// Which stream to end.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "EndStream"))]
pub(in crate::http) struct EndStreamRequest {
    /// Its name, from its first line.
    pub(in crate::http) stream: String,
    /// Keep only this many messages, counted from the start of the stream. Later ones are ready again, and lose no attempt.
    pub(in crate::http) keep: Option<u64>,
}

/// A stream was asked to end.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "StreamEnded"))]
pub(in crate::http) struct EndedResponse {
    /// False if there was no such stream.
    pub(in crate::http) ended: bool,
}

/// A line of a stream that is not a message.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(untagged)]
pub(in crate::http) enum StreamNotice<'a> {
    /// The first line.
    Open {
        /// The name of this stream.
        stream: &'a str,
    },
    /// No message came for a while.
    Quiet {
        /// Why there is none.
        reason: NoMessages,
    },
    /// The last line.
    End {
        /// `requested`, `lease_ended` or `error`.
        end: &'static str,
        /// The status of the error.
        #[serde(skip_serializing_if = "Option::is_none")]
        status: Option<u16>,
        #[serde(flatten)]
        problem: Option<Box<ProblemBody>>,
    },
}

/// How a body of many lines is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) enum Encoding {
    Lines,
    Frames,
}

impl Encoding {
    /// By a `Content-Type`.
    pub(in crate::http) fn of(media: Option<&str>) -> Self {
        if media.is_some_and(|of| Self::Frames.is_named(of)) { Self::Frames } else { Self::Lines }
    }

    /// By the lines of `Accept`. Frames must be named, with a weight above 0 and not below that of lines (RFC 9110, 12.4.2).
    pub(in crate::http) fn accepted<'a>(lines: impl Iterator<Item = &'a str>) -> Self {
        let types: Vec<_> = lines.flat_map(|line| line.split(',')).collect();
        let [frames, lines] = [Self::Frames, Self::Lines]
            .map(|of| types.iter().find(|media| of.is_named(media)).map_or(0.0, |of| weight(of)));
        if frames > 0.0 && frames >= lines { Self::Frames } else { Self::Lines }
    }

    fn is_named(self, media: &str) -> bool {
        media.split(';').next().is_some_and(|of| of.trim().eq_ignore_ascii_case(self.media_type()))
    }

    pub(in crate::http) const fn media_type(self) -> &'static str {
        match self {
            Self::Lines => LINES,
            Self::Frames => frames::MEDIA_TYPE,
        }
    }

    pub(in crate::http) fn notice(self, notice: &StreamNotice<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Lines => json::put_line(&mut out, notice),
            Self::Frames => frames::put(&mut out, notice, &[]),
        }
        out
    }

    /// Their bytes, and where each of them ends.
    pub(in crate::http) fn messages(self, messages: &[Delivered]) -> (Vec<u8>, Vec<usize>) {
        let sizes = messages.iter().map(|one| one.message.content.payload.len() + FIELDS);
        let mut out = Vec::with_capacity(sizes.sum());
        let mut ends = Vec::with_capacity(messages.len());
        for one in messages {
            match self {
                Self::Lines => {
                    MessageOut::from(one).put(&mut out);
                    out.push(b'\n');
                }
                Self::Frames => {
                    let fields = MessageOut::without_payload(&one.message).with_delivery(one);
                    frames::put_with(&mut out, |out| fields.put(out), &one.message.content.payload);
                }
            }
            ends.push(out.len());
        }
        (out, ends)
    }
}

fn weight(media: &str) -> f32 {
    let mut parameters = media.split(';').filter_map(|of| of.split_once('='));
    let weight = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("q"));
    weight.map_or(1.0, |(_, value)| value.trim().parse().unwrap_or(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_sent_only_to_a_client_that_prefers_them() {
        let of = |text: &str| {
            Encoding::accepted(text.replace('F', frames::MEDIA_TYPE).replace('L', LINES).lines())
        };
        for text in ["F", "L, F", "L;q=0.1\nF; q=0.2", "F;v=0"] {
            assert_eq!(of(text), Encoding::Frames, "{text}");
        }
        for text in ["", "*/*", "F;q=0", "F;v=1; Q=0.000", "F;q=0.5, L", "F;q=x", "text/plain;F"] {
            assert_eq!(of(text), Encoding::Lines, "{text}");
        }
    }
}
