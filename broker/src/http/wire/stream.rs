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
    /// Keep only so many messages, counted from the start of the stream. Later ones are ready again, and lose no attempt.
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
    /// By a `Content-Type`, or by the list of `Accept`.
    pub(in crate::http) fn of(types: Option<&str>) -> Self {
        let mut types = types.unwrap_or_default().split([',', ';']);
        let frames = types.any(|media| media.trim().eq_ignore_ascii_case(frames::MEDIA_TYPE));
        if frames { Self::Frames } else { Self::Lines }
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

    pub(in crate::http) fn messages(self, messages: &[Delivered]) -> Vec<u8> {
        /// About how long the JSON of a delivery is without its payload.
        const FIELDS: usize = 320;
        let sizes = messages.iter().map(|one| one.message.content.payload.len() + FIELDS);
        let mut out = Vec::with_capacity(sizes.sum());
        for one in messages {
            match self {
                Self::Lines => json::put_line(&mut out, &MessageOut::from(one)),
                Self::Frames => {
                    let fields = MessageOut::without_payload(&one.message).with_delivery(one);
                    frames::put(&mut out, &fields, &one.message.content.payload);
                }
            }
        }
        out
    }
}
