//! Finding messages, and why they fail.

use super::Queue;
use crate::Waits;
use crate::error::Error;
use crate::message::{as_text, number};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What [`Queue::search`] looks for. All that is given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Search(BTreeMap<&'static str, String>);

impl Search {
    /// All messages, and all kept outcomes.
    pub fn new() -> Self {
        Self::default()
    }

    fn with(mut self, field: &'static str, value: impl Into<String>) -> Self {
        self.0.insert(field, value.into());
        self
    }

    /// `ready`, `delayed`, `retrying`, `in_flight`, `dead` or `finished`.
    pub fn state(self, state: impl Into<String>) -> Self {
        self.with("state", state)
    }

    /// A part of the payload, the correlation id, a header's value or the result. Case matters.
    pub fn text(self, text: impl Into<String>) -> Self {
        self.with("text", text)
    }

    /// Only messages that have the text as a whole value or word. With `false`, only those that have it inside a longer one.
    pub fn whole(self, is_whole: bool) -> Self {
        self.with("match", if is_whole { "whole" } else { "inside" })
    }

    /// The whole name of a job.
    pub fn job(self, name: impl Into<String>) -> Self {
        self.with("job", name)
    }

    /// Only these messages, 1 to 100. One alone comes with its [`waits`](FoundMessage::waits).
    pub fn ids(self, ids: &[u64]) -> Self {
        self.with("ids", ids.iter().map(u64::to_string).collect::<Vec<_>>().join(","))
    }

    /// The whole correlation id.
    pub fn correlation_id(self, id: impl Into<String>) -> Self {
        self.with("correlation_id", id)
    }

    /// A header as `NAME`, or as `NAME:VALUE` with its whole value.
    pub fn header(self, header: impl Into<String>) -> Self {
        self.with("header", header)
    }

    /// Goes on from the [`next`](SearchPage::next) of an earlier step.
    pub fn after(self, next: impl Into<String>) -> Self {
        self.with("after", next)
    }

    /// The most messages of a step, 1 to 1,000; 100 by default.
    pub fn limit(self, limit: usize) -> Self {
        self.with("limit", limit.to_string())
    }
}

/// What one step of a search has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SearchPage {
    /// The messages. There may be none although the search goes on.
    pub messages: Vec<FoundMessage>,
    /// How many messages the step has looked at.
    pub scanned: u64,
    /// How many it has passed over because their records are damaged.
    pub unreadable: u64,
    /// Whether [`Search::whole`] has left out a message that has the text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more_inside: Option<bool>,
    /// For [`Search::after`]. None when the search has ended.
    pub next: Option<String>,
}

/// A message that a search has found. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FoundMessage {
    /// Its id in its queue.
    #[serde(deserialize_with = "number", serialize_with = "as_text")]
    pub id: u64,
    /// See [`Search::state`].
    pub state: String,
    /// How often it was delivered.
    pub attempts: u32,
    /// When it was published, unless it has finished.
    pub published_ms: Option<u64>,
    /// When its delay or its lease ends.
    pub until_ms: Option<u64>,
    /// When it died or finished.
    pub ended_ms: Option<u64>,
    /// The consumer that has it or has finished it.
    pub consumer: Option<String>,
    /// How it finished: `acked`, `dead`, `expired`, `dropped` or `cancelled`.
    pub how: Option<String>,
    /// Why it died, here or in `died_in`.
    pub reason: Option<String>,
    /// The queue from which it came as a dead letter.
    pub died_in: Option<String>,
    /// The last error that a consumer reported.
    pub error: Option<String>,
    /// Its correlation id. It needs the right `consume`, as does the preview.
    pub correlation_id: Option<String>,
    /// Up to 200 bytes of its payload as text.
    pub preview: Option<String>,
    /// The job's name: its header `job`, or else `task`.
    pub job: Option<String>,
    /// The header, the correlation id or the result that has the text, unless the payload has it.
    pub matched: Option<String>,
    /// What it waits for, beside `until_ms`. Only if [`Search::ids`] names it alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Waits>,
    /// It is cancelled, and its consumer still has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelling: bool,
    /// What its consumer has last reported in this attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<serde_json::Value>,
}

/// The stack trace of a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trace {
    /// At most 8 KiB.
    pub trace: String,
    /// The error that came with it.
    pub error: Option<String>,
    /// Which attempt failed.
    pub attempt: u32,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// The consumer, if it gave a name.
    pub consumer: Option<String>,
}

/// Dead messages by error, the largest group first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadGroups {
    /// At most 100 groups.
    pub groups: Vec<DeadGroup>,
    /// How many messages were counted, in these groups and in smaller ones.
    pub total: u64,
    /// This dead-letter queue holds more letters than were counted.
    pub more: bool,
}

/// Messages that died for one reason, with errors that differ only in numbers and ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadGroup {
    /// The first line of their errors, with `*` for numbers and ids.
    pub group: String,
    /// See [`Dead::reason`](crate::Dead::reason).
    pub reason: String,
    /// The queue from which they came as dead letters.
    pub died_in: Option<String>,
    /// How many they are.
    pub count: u64,
    /// When the first one died or arrived, Unix milliseconds.
    pub first_ms: u64,
    /// The same of the last one.
    pub last_ms: u64,
    /// The id of the last one.
    #[serde(deserialize_with = "number", serialize_with = "as_text")]
    pub id: u64,
    /// Its error.
    pub error: Option<String>,
}

impl Queue {
    /// One step of a list or a search. Go on with [`Search::after`] until there is no [`next`](SearchPage::next).
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn search(&self, search: &Search) -> Result<SearchPage, Error> {
        let pair = |(field, value): (&&str, &String)| {
            format!("{field}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
        };
        let query = Vec::from_iter(search.0.iter().map(pair)).join("&");
        self.ask(Method::GET, &format!("/search?{query}"), None).await?.read()
    }

    /// Makes a delayed or retrying message ready now, and leaves any other as it is. Returns the state that it had.
    ///
    /// # Errors
    /// Those of [`message`](Self::message).
    pub async fn run_now(&self, id: u64) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Ran {
            was: String,
        }
        Ok(self.ask(Method::POST, &format!("/messages/{id}/run"), None).await?.read::<Ran>()?.was)
    }

    /// The stack trace of a message's last failure that had one, while the broker keeps it.
    ///
    /// # Errors
    /// Those of [`search`](Self::search).
    pub async fn trace(&self, id: u64) -> Result<Option<Trace>, Error> {
        let reply = self.ask(Method::GET, &format!("/messages/{id}/trace"), None).await?;
        let is_kept = reply.read::<serde_json::Value>()?["trace"].is_string();
        is_kept.then(|| reply.read()).transpose()
    }

    /// Its dead messages by error. In a dead-letter queue these are the first 10,000 letters.
    ///
    /// # Errors
    /// Those of [`search`](Self::search).
    pub async fn dead_groups(&self) -> Result<DeadGroups, Error> {
        self.ask(Method::GET, "/dead/groups", None).await?.read()
    }
}
