//! The catalogue's records: one JSON object each, on one line, so that `plimsoll read` shows them as they are.

use super::AdminChange;
use crate::api::{QueueId, QueueSettings, Seq};
use crate::name::QueueName;
use hex::FromHex;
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
        FromHex::from_hex(text).ok().map(Self)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueMeta {
    /// Its number, for ever.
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
    pub first_id: Option<u64>,
    /// Its `max_dead` was set to the earlier default on purpose. Earlier versions leave that value out.
    pub states_max_dead: bool,
}

impl QueueMeta {
    pub(crate) fn first_seq(&self) -> Seq {
        Seq(self.first_id.unwrap_or(1))
    }
}

/// All settings of a queue of which this version cannot read some. They are written back as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newer {
    all: Map<String, Value>,
    unknown: Vec<String>,
}

impl Newer {
    /// Why the queue is not served, and what helps.
    #[must_use]
    pub(crate) fn why(&self) -> String {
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
        /// See [`QueueMeta::states_max_dead`].
        states_max_dead: bool,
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
fn unstated() -> QueueSettings {
    let max_dead = QueueSettings::EARLIER_MAX_DEAD;
    QueueSettings { retry_delay_ms: 0, max_dead, ..QueueSettings::default() }
}

/// The settings that differ from [`unstated`]. So a new setting changes no record of a queue that does not use it, and a version that does
/// not know it serves that queue.
fn declared(settings: &QueueSettings, states_max_dead: bool) -> Map<String, Value> {
    let all = |settings: &QueueSettings| match serde_json::to_value(settings) {
        Ok(Value::Object(all)) => all,
        // A struct is always an object.
        _ => Map::new(),
    };
    let defaults = all(&unstated());
    let changed = |(name, value): &(String, Value)| {
        defaults.get(name) != Some(value) || states_max_dead && name == "max_dead"
    };
    all(settings).into_iter().filter(changed).collect()
}

/// What this version knows of settings, whether they [state `max_dead`](QueueMeta::states_max_dead), and all of them if it cannot read
/// all. The directory that has the queue's files must be known.
fn read_settings(all: Map<String, Value>) -> Result<(QueueSettings, bool, Option<Newer>), String> {
    let read = |settings: &Map<String, Value>| {
        let mut whole = unstated().all_fields();
        whole.extend(settings.clone());
        let read = QueueSettings::deserialize(Value::Object(whole));
        read.map_err(|error| error.to_string())
            .and_then(|read| read.check().map(|()| read).map_err(|error| error.to_string()))
    };
    if let Ok(settings) = read(&all) {
        // Version 0.1.0 wrote all defaults.
        let states_max_dead = settings.max_dead == QueueSettings::EARLIER_MAX_DEAD
            && declared(&settings, true) == all;
        return Ok((settings, states_max_dead, None));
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
    Ok((read(&known)?, false, Some(Newer { all, unknown })))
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
            Self::Declare { id, name, settings, revision, at_ms, first_id, states_max_dead } => {
                let settings = declared(&settings, states_max_dead);
                Line::Declare { v, id, name, settings, revision, at_ms, first_id }
            }
            Self::Delete { id, at_ms } => Line::Delete { v, id, at_ms },
            Self::Begin { format, next_id } => Line::Begin { v, format, next_id },
            Self::Queue(queue) => {
                let settings = declared(&queue.settings, queue.states_max_dead);
                let QueueMeta { id, name, revision, created_ms, changed_ms, first_id, .. } = queue;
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
                let (settings, states_max_dead, newer) = read_settings(settings)?;
                Self::Declare { id, name, settings, revision, at_ms, first_id, states_max_dead }
                    .with(newer)
            }
            Line::Delete { id, at_ms, .. } => Self::Delete { id, at_ms },
            Line::Begin { format, next_id, .. } => Self::Begin { format, next_id },
            Line::Queue { queue, .. } => {
                let QueueLine { id, name, settings, revision, created_ms, changed_ms, first_id } =
                    queue;
                let (settings, states_max_dead, newer) = read_settings(settings)?;
                let queue = QueueMeta {
                    id,
                    name,
                    settings,
                    revision,
                    created_ms,
                    changed_ms,
                    first_id,
                    states_max_dead,
                };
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
/// The error does not show the text, which may be the key.
fn from_hex<'de, D: Deserializer<'de>, T: FromHex>(from: D) -> Result<T, D::Error> {
    let text = std::borrow::Cow::<'de, str>::deserialize(from)?;
    let expected = || format!("{} hexadecimal digits are expected", 2 * size_of::<T>());
    let read = T::from_hex(&*text).ok().filter(|_| !text.contains(char::is_uppercase));
    read.ok_or_else(|| de::Error::custom(expected()))
}

mod hex128 {
    use super::*;

    pub(super) fn serialize<S: Serializer>(id: &Id, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Id, D::Error> {
        from_hex(from).map(Id)
    }
}

mod secret {
    use super::*;

    pub(super) fn serialize<S: Serializer>(key: &[u8; 16], to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&Id(*key))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<[u8; 16], D::Error> {
        from_hex(from)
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
        from_hex(from).map(|id| QueueId(u64::from_be_bytes(id)))
    }
}
