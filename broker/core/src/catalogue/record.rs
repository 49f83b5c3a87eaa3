//! The catalogue's records: one JSON object each, on one line, so that `plimsoll read` shows them as they are.

use super::{AdminChange, Misfit};
use crate::api::{ExtraSettings, QueueConfig, QueueId, QueueSettings, Seq, is_default};
use crate::name::QueueName;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value};
use std::fmt;

/// The version that every record names.
pub const VERSION: u64 = 1;

/// 128 bits that tell one thing from all others; 32 hexadecimal digits in records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub [u8; 16]);

impl Id {
    /// Reads what is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| digits)?;
        Some(Self(number.to_be_bytes()))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Id({self})")
    }
}

/// What is fixed for the broker's life. The first record of a catalogue.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Format {
    /// Which broker this is.
    #[serde(with = "hex128")]
    pub broker: Id,
    /// Shards of each data directory.
    pub shards: u8,
    /// The secret of receipts and of the hashes of idempotency keys.
    #[serde(with = "secret")]
    pub receipt_key: [u8; 16],
    /// The data directories in their order; a queue's setting `data_dir` counts them from 0.
    #[serde(with = "ids")]
    pub directories: Vec<Id>,
}

impl fmt::Debug for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The key is no part of it: what is printed ends up in logs.
        f.debug_struct("Format")
            .field("broker", &self.broker)
            .field("shards", &self.shards)
            .field("directories", &self.directories)
            .finish_non_exhaustive()
    }
}

/// What is known of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueMeta {
    /// Its number, for ever.
    #[serde(with = "queue_id")]
    pub id: QueueId,
    /// Its name.
    pub name: QueueName,
    /// Its settings. One that is not written has its default.
    pub settings: QueueSettings,
    /// How often it was declared with settings that it did not have.
    pub revision: u64,
    /// When it was first declared, Unix milliseconds.
    pub created_ms: u64,
    /// When it got these settings, Unix milliseconds.
    pub changed_ms: u64,
    /// The id of its first message, if that is not 1. It is above the ids of all earlier queues of its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u64>,
}

impl QueueMeta {
    pub(crate) fn first_seq(&self) -> Seq {
        Seq(self.first_id.unwrap_or(1))
    }
}

/// A queue with all its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueEntry {
    pub(crate) meta: QueueMeta,
    pub(crate) extra: ExtraSettings,
    /// See [`Newer::stating_max_dead`].
    pub(crate) states_max_dead: bool,
}

impl QueueEntry {
    /// From the parts of a record.
    pub(super) fn new(meta: QueueMeta, newer: Option<&Newer>) -> Result<Self, Misfit> {
        let read = newer.map(|of| read_settings(of.all.clone())).transpose().map_err(Misfit)?;
        let states_max_dead = newer.is_some_and(|newer| states_max_dead(&newer.all));
        Ok(Self {
            meta,
            extra: read.map(|(config, _)| config.extra).unwrap_or_default(),
            states_max_dead,
        })
    }

    pub(crate) fn config(&self) -> QueueConfig {
        QueueConfig { base: self.settings.clone(), extra: self.extra.clone() }
    }
}

impl std::ops::Deref for QueueEntry {
    type Target = QueueMeta;

    fn deref(&self) -> &QueueMeta {
        &self.meta
    }
}

/// Settings of a queue that [`QueueSettings`] cannot hold, such as those of a later version. They are written back as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newer {
    all: Map<String, Value>,
    unknown: Vec<String>,
}

impl Newer {
    /// What a record needs beside its [`QueueSettings`], if anything.
    pub(super) fn of(config: &QueueConfig) -> Option<Self> {
        (!is_default(&config.extra)).then(|| Self { all: declared(config), unknown: Vec::new() })
    }

    /// For a `max_dead` that was set to its earlier default on purpose. Earlier versions leave that value out.
    pub(super) fn stating_max_dead(config: &QueueConfig) -> Self {
        let mut all = declared(config);
        all.insert(MAX_DEAD.to_owned(), config.max_dead.into());
        Self { all, unknown: Vec::new() }
    }

    /// Whether this version cannot read some of them.
    pub(crate) const fn has_unknown(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// Why the queue is not served, and what helps.
    #[must_use]
    pub fn why(&self) -> String {
        let names = self.unknown.join(", ");
        let (settings, them) =
            if self.unknown.len() == 1 { ("setting", "it") } else { ("settings", "them") };
        format!(
            "this version of Plimsoll cannot read the {settings} {names} of the queue: start the later version that wrote {them}, \
             or delete the queue"
        )
    }
}

/// A record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Record {
    /// The first of a new catalogue.
    Format(Format),
    /// A queue is declared, or has other settings.
    Declare {
        /// Its number.
        id: QueueId,
        /// Its name.
        name: QueueName,
        /// Its settings.
        settings: QueueSettings,
        /// 1 for a new queue.
        revision: u64,
        /// Unix milliseconds.
        at_ms: u64,
        /// See [`QueueMeta::first_id`]. Only a new queue has it.
        first_id: Option<u64>,
    },
    /// A queue is gone, with all that it holds.
    Delete {
        /// Its number.
        id: QueueId,
        /// Unix milliseconds.
        at_ms: u64,
    },
    /// A compaction begins. All records before it may be freed when its end is durable.
    Begin {
        /// As in the first record.
        format: Format,
        /// The number of the next new queue.
        next_id: QueueId,
    },
    /// A queue, as it was when the compaction began.
    Queue(QueueMeta),
    /// The compaction is whole.
    End {
        /// How many queues it has.
        queues: u64,
    },
    /// A [`Record::Declare`] or [`Record::Queue`] with the settings that it can hold, and all settings as they were written.
    Newer(Box<Record>, Newer),
    /// Tokens or kept limits change.
    Admin(AdminChange),
    /// A part of them, as it was when the compaction began.
    Carried(AdminChange),
}

/// What a record means by leaving a setting out. This is part of the format, so it does not follow the defaults of new queues.
fn unstated() -> QueueConfig {
    let max_dead = QueueSettings::EARLIER_MAX_DEAD;
    QueueSettings { retry_delay_ms: 0, max_dead, ..QueueSettings::default() }.into()
}

const MAX_DEAD: &str = "max_dead";

fn states_max_dead(all: &Map<String, Value>) -> bool {
    all.get(MAX_DEAD).is_some_and(|value| *value == QueueSettings::EARLIER_MAX_DEAD)
}

/// The settings that differ from [`unstated`]. So a new setting changes no record of a queue that does not use it, and a version that does
/// not know it serves that queue.
fn declared(settings: &QueueConfig) -> Map<String, Value> {
    let all = |settings: &QueueConfig| match serde_json::to_value(settings) {
        Ok(Value::Object(all)) => all,
        // A struct is always an object.
        _ => Map::new(),
    };
    let defaults = all(&unstated());
    let changed = |(name, value): &(String, Value)| defaults.get(name) != Some(value);
    all(settings).into_iter().filter(changed).collect()
}

/// What this version knows of settings, and all of them if [`QueueSettings`] cannot hold all. The directory that has the queue's files
/// must be known.
fn read_settings(all: Map<String, Value>) -> Result<(QueueConfig, Option<Newer>), String> {
    let read = |settings: &Map<String, Value>| {
        let mut whole = unstated().all_fields();
        whole.extend(settings.clone());
        let read = QueueConfig::deserialize(Value::Object(whole));
        read.map_err(|error| error.to_string())
            .and_then(|read| read.check().map(|()| read).map_err(|error| error.to_string()))
    };
    if let Ok(settings) = read(&all) {
        let stating = states_max_dead(&all).then(|| Newer::stating_max_dead(&settings));
        // Version 0.1.0 wrote all defaults.
        let newer = stating.filter(|stating| stating.all == all).or_else(|| Newer::of(&settings));
        return Ok((settings, newer));
    }
    let (mut known, mut unknown) = (Map::new(), Vec::new());
    for (name, value) in &all {
        known.insert(name.clone(), value.clone());
        if let Err(error) = read(&known) {
            if name == "data_dir" {
                return Err(error);
            }
            known.remove(name);
            unknown.push(name.clone());
        }
    }
    Ok((read(&known)?, Some(Newer { all, unknown })))
}

/// As it is written: the same, with the version in each.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
enum Line {
    Format {
        v: u64,
        format: Format,
    },
    Declare {
        v: u64,
        #[serde(with = "queue_id")]
        id: QueueId,
        name: QueueName,
        settings: Map<String, Value>,
        revision: u64,
        at_ms: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first_id: Option<u64>,
    },
    Delete {
        v: u64,
        #[serde(with = "queue_id")]
        id: QueueId,
        at_ms: u64,
    },
    Begin {
        v: u64,
        format: Format,
        #[serde(with = "queue_id")]
        next_id: QueueId,
    },
    Queue {
        v: u64,
        queue: QueueLine,
    },
    End {
        v: u64,
        queues: u64,
    },
    Admin {
        v: u64,
        change: AdminChange,
    },
    Carried {
        v: u64,
        change: AdminChange,
    },
}

/// A [`QueueMeta`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct QueueLine {
    #[serde(with = "queue_id")]
    id: QueueId,
    name: QueueName,
    settings: Map<String, Value>,
    revision: u64,
    created_ms: u64,
    changed_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_id: Option<u64>,
}

/// Of a record, nothing but its version: looked at first, as all else depends on it.
#[derive(Deserialize)]
struct Versioned {
    v: u64,
}

impl Record {
    /// The record's bytes: one line of JSON, without its end.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Numbers, strings and structs: nothing of this can fail to be JSON.
        serde_json::to_vec(&self.line()).unwrap_or_default()
    }

    fn line(&self) -> Line {
        let v = VERSION;
        match self.clone() {
            Self::Format(format) => Line::Format { v, format },
            Self::Declare { id, name, settings, revision, at_ms, first_id } => {
                let settings = declared(&settings.into());
                Line::Declare { v, id, name, settings, revision, at_ms, first_id }
            }
            Self::Delete { id, at_ms } => Line::Delete { v, id, at_ms },
            Self::Begin { format, next_id } => Line::Begin { v, format, next_id },
            Self::Queue(queue) => {
                let QueueMeta { id, name, settings, revision, created_ms, changed_ms, first_id } =
                    queue;
                let settings = declared(&settings.into());
                let queue =
                    QueueLine { id, name, settings, revision, created_ms, changed_ms, first_id };
                Line::Queue { v, queue }
            }
            Self::Admin(change) => Line::Admin { v, change },
            Self::Carried(change) => Line::Carried { v, change },
            Self::End { queues } => Line::End { v, queues },
            Self::Newer(record, newer) => {
                let mut line = record.line();
                if let Line::Declare { settings, .. }
                | Line::Queue { queue: QueueLine { settings, .. }, .. } = &mut line
                {
                    *settings = newer.all;
                }
                line
            }
        }
    }

    /// Reads what [`Record::encode`] wrote.
    ///
    /// # Errors
    /// What is wrong, as a sentence: another version, an unknown kind or field, a value out of its type, no JSON. Settings that are
    /// not known are none: see [`Record::Newer`].
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let version =
            serde_json::from_slice::<Versioned>(bytes).map_err(|error| error.to_string())?.v;
        if version != VERSION {
            return Err(format!("version {version} is not known to this program"));
        }
        let line = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        Ok(match line {
            Line::Format { format, .. } => Self::Format(format),
            Line::Declare { id, name, settings, revision, at_ms, first_id, .. } => {
                let (QueueConfig { base: settings, .. }, newer) = read_settings(settings)?;
                Self::Declare { id, name, settings, revision, at_ms, first_id }.with(newer)
            }
            Line::Delete { id, at_ms, .. } => Self::Delete { id, at_ms },
            Line::Begin { format, next_id, .. } => Self::Begin { format, next_id },
            Line::Queue { queue, .. } => {
                let QueueLine { id, name, settings, revision, created_ms, changed_ms, first_id } =
                    queue;
                let (QueueConfig { base: settings, .. }, newer) = read_settings(settings)?;
                let queue =
                    QueueMeta { id, name, settings, revision, created_ms, changed_ms, first_id };
                Self::Queue(queue).with(newer)
            }
            Line::Admin { change, .. } => Self::Admin(change),
            Line::Carried { change, .. } => Self::Carried(change),
            Line::End { queues, .. } => Self::End { queues },
        })
    }

    /// As how many records it counts towards a compaction.
    pub(crate) fn weight(&self) -> u64 {
        match self {
            Self::Admin(AdminChange::Rates(rates) | AdminChange::RatesPatch(rates)) => {
                1 + super::admin::weight(rates)
            }
            _ => 1,
        }
    }

    pub(crate) fn set_first_id(&mut self, id: Option<u64>) {
        match self {
            Self::Declare { first_id, .. } => *first_id = id,
            Self::Newer(record, _) => record.set_first_id(id),
            _ => {}
        }
    }

    /// See [`Newer::stating_max_dead`].
    pub(crate) fn stating_max_dead(&self, config: &QueueConfig) -> Self {
        self.parts().0.clone().with(Some(Newer::stating_max_dead(config)))
    }

    /// The reverse of [`Record::with`].
    pub(crate) fn parts(&self) -> (&Self, Option<&Newer>) {
        match self {
            Self::Newer(record, newer)
                if matches!(**record, Self::Declare { .. } | Self::Queue(_)) =>
            {
                (record, Some(newer))
            }
            record => (record, None),
        }
    }

    /// The same, if there are settings that it cannot hold.
    pub(super) fn with(self, newer: Option<Newer>) -> Self {
        match newer {
            Some(newer) => Self::Newer(Box::new(self), newer),
            None => self,
        }
    }
}

/// Hexadecimal digits, so many, in lower case: one form only.
fn hex<'de, D: Deserializer<'de>>(from: D, digits: usize) -> Result<u128, D::Error> {
    let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
    parse_hex(&text, digits).ok_or_else(|| {
        de::Error::custom(format_args!("{digits} hexadecimal digits are expected, not {text:?}"))
    })
}

fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    let known = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    let right = text.len() == digits && text.bytes().all(known);
    right.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

mod hex128 {
    use super::*;

    pub(super) fn serialize<S: Serializer>(id: &Id, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Id, D::Error> {
        hex(from, 32).map(|id| Id(id.to_be_bytes()))
    }
}

mod secret {
    use super::*;

    pub(super) fn serialize<S: Serializer>(key: &[u8; 16], to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&Id(*key))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<[u8; 16], D::Error> {
        // Not `hex`, whose error shows what it was given.
        let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
        let key =
            parse_hex(&text, 32).ok_or_else(|| de::Error::custom("the key cannot be read"))?;
        Ok(key.to_be_bytes())
    }
}

mod ids {
    use super::*;

    pub(super) fn serialize<S: Serializer>(ids: &[Id], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ids.iter().map(Id::to_string))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Id>, D::Error> {
        #[derive(Deserialize)]
        struct One(#[serde(with = "hex128")] Id);
        Ok(Vec::<One>::deserialize(from)?.into_iter().map(|one| one.0).collect())
    }
}

mod queue_id {
    use super::*;

    pub(super) fn serialize<S: Serializer>(id: &QueueId, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<QueueId, D::Error> {
        let id = hex(from, 16)?;
        u64::try_from(id).map(QueueId).map_err(de::Error::custom)
    }
}
