//! What the arguments of a queue mean. Pure.

use crate::envelope::ttl_ms;
use crate::exception::{Exception, PRECONDITION};
use crate::wire::Table;
use plimsoll_broker_core::api::{Band, Overflow, QueueSettings, QueueThrottle, TopicSettings};
use plimsoll_broker_core::routing::{ARGUMENTS_MAX, Arguments, QueueFlags};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

const MESSAGE_TTL: &str = "x-message-ttl";
const EXPIRES: &str = "x-expires";
const MAX_LENGTH: &str = "x-max-length";
const MAX_BYTES: &str = "x-max-length-bytes";
const OVERFLOW: &str = "x-overflow";
const MAX_PRIORITY: &str = "x-max-priority";
const DELIVERY_LIMIT: &str = "x-delivery-limit";
const LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
const LETTER_KEY: &str = "x-dead-letter-routing-key";
const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";
pub(crate) const THROTTLES: &str = "x-throttles";
const SINGLE_ACTIVE: &str = "x-single-active-consumer";
pub(crate) const QUEUE_TYPE: &str = "x-queue-type";
pub(crate) const STREAM: &str = "stream";
const MAX_AGE: &str = "x-max-age";
const SEGMENT_BYTES: &str = "x-stream-max-segment-size-bytes";
pub(crate) const STREAM_OFFSET: &str = "x-stream-offset";
pub(crate) const AN_AGE: &str = "an age such as 7D, in Y, M, D, h, m or s";
/// The broker adds this: the prefix of the token that has declared a dead-letter exchange.
pub(crate) const LETTER_PREFIX: &str = "x-plimsoll-prefix";
/// And whose rate and quotas that token uses.
pub(crate) const LETTER_PAYER: &str = "x-plimsoll-payer";

/// They change what RabbitMQ or its plugins deliver.
const UNSUPPORTED: [&str; 5] = [
    "x-stream-filter",
    "x-stream-match-unfiltered",
    "x-message-deduplication",
    "x-credit",
    "x-priority",
];

const ONLY_FOR_STREAMS: [&str; 4] =
    [MAX_AGE, SEGMENT_BYTES, "x-stream-filter-size-bytes", STREAM_OFFSET];

pub(crate) const NOT_FOR_STREAMS: [&str; 10] = [
    THROTTLES,
    MESSAGE_TTL,
    EXPIRES,
    MAX_LENGTH,
    OVERFLOW,
    MAX_PRIORITY,
    DELIVERY_LIMIT,
    LETTER_EXCHANGE,
    LETTER_KEY,
    SINGLE_ACTIVE,
];

/// A later declaration that sends one of these must send the same value.
const COMPARED: [&str; 12] = [
    MAX_AGE,
    SEGMENT_BYTES,
    THROTTLES,
    MESSAGE_TTL,
    EXPIRES,
    MAX_LENGTH,
    MAX_BYTES,
    OVERFLOW,
    MAX_PRIORITY,
    DELIVERY_LIMIT,
    LETTER_EXCHANGE,
    LETTER_KEY,
];

/// Ten years, as in RabbitMQ.
const MILLIS_MAX: u64 = 315_360_000_000;

pub(crate) fn arguments(table: &Table) -> Result<Arguments, Exception> {
    let arguments = Arguments(table.json());
    let len = arguments.text().len();
    let why =
        || format!("the arguments have {len} bytes as JSON; at most {ARGUMENTS_MAX} are allowed");
    (len <= ARGUMENTS_MAX).then_some(arguments).ok_or_else(|| PRECONDITION.because(why()))
}

/// Checks the arguments of a consumer, and gives its own timeout.
pub(crate) fn consumer_timeout(table: &Table) -> Result<Option<Duration>, Exception> {
    let mut all = table.json();
    let checked = [&UNSUPPORTED[..], &ONLY_FOR_STREAMS, &[CONSUMER_TIMEOUT]].concat();
    all.retain(|name, _| checked.contains(&&**name));
    let flags = QueueFlags { arguments: Arguments(all), ..QueueFlags::default() };
    Asked(&flags).check().map(|()| Asked(&flags).consumer_timeout())
}

/// An age such as `7D`, in milliseconds. As in RabbitMQ, a month has 30 days and a year 365.
pub(crate) fn age_ms(text: &str) -> Option<u64> {
    const DAY: u64 = 86_400;
    let units = [('Y', 365 * DAY), ('M', 30 * DAY), ('D', DAY), ('h', 3_600), ('m', 60), ('s', 1)];
    let (count, seconds) =
        units.into_iter().find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))?;
    let count = count.parse::<u64>().ok().filter(|count| *count > 0)?;
    Some(count.saturating_mul(seconds * 1_000))
}

/// A list of throttles as over HTTP, or that as JSON text.
pub(crate) fn throttles<T: DeserializeOwned>(value: &Value) -> Result<Vec<T>, Exception> {
    let list = value.as_str().map_or_else(|| Vec::deserialize(value), serde_json::from_str);
    list.map_err(|why| PRECONDITION.because(format_args!("{THROTTLES}: {why}")))
}

/// The flags of a queue, read for what they ask.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked<'a>(pub(crate) &'a QueueFlags);

impl<'a> Asked<'a> {
    fn get(self, name: &str) -> Option<&'a Value> {
        self.0.arguments.0.get(name).filter(|value| !value.is_null())
    }

    fn number(self, name: &str) -> Option<u64> {
        self.get(name)?.as_u64()
    }

    fn text(self, name: &str) -> Option<&'a str> {
        self.get(name)?.as_str()
    }

    pub(crate) fn has_zero_ttl(self) -> bool {
        self.number(MESSAGE_TTL) == Some(0)
    }

    pub(crate) fn expires(self) -> Option<Duration> {
        self.number(EXPIRES).map(Duration::from_millis)
    }

    pub(crate) fn consumer_timeout(self) -> Option<Duration> {
        self.number(CONSUMER_TIMEOUT).map(Duration::from_millis)
    }

    pub(crate) fn highest_priority(self) -> Option<u8> {
        self.number(MAX_PRIORITY)?.try_into().ok()
    }

    /// The priority of a message that names none, and the highest one. None if the queue has no priorities.
    pub(crate) fn priorities(self, top: u8) -> Option<(u8, u8)> {
        let of_quorum = || self.is_quorum().then_some((Band::DEFAULT.priority(), top));
        self.highest_priority().map(|highest| (0, highest.min(top))).or_else(of_quorum)
    }

    fn is_quorum(self) -> bool {
        self.text(QUEUE_TYPE) == Some("quorum")
    }

    pub(crate) fn is_stream(self) -> bool {
        self.text(QUEUE_TYPE) == Some(STREAM)
    }

    /// What a stream keeps. As in RabbitMQ, it has no limit that was not asked for.
    fn retention(self) -> TopicSettings {
        TopicSettings {
            retention_ms: self.text(MAX_AGE).and_then(age_ms).unwrap_or(0),
            retention_bytes: self.max_bytes().unwrap_or(0),
            ..TopicSettings::default()
        }
    }

    pub(crate) fn has_single_consumer(self) -> bool {
        self.get(SINGLE_ACTIVE).is_some_and(|value| *value == true)
    }

    /// Whether a publish that it has no room for goes to its dead-letter exchange.
    pub(crate) fn diverts_overflow(self) -> bool {
        self.text(OVERFLOW) == Some("reject-publish-dlx") && self.dead_letters().is_some()
    }

    /// The exchange, and perhaps another routing key.
    pub(crate) fn dead_letters(self) -> Option<(&'a str, Option<&'a str>)> {
        Some((self.text(LETTER_EXCHANGE)?, self.text(LETTER_KEY)))
    }

    /// Its dead letters go only to queues with this prefix.
    pub(crate) fn letter_prefix(self) -> &'a str {
        self.text(LETTER_PREFIX).unwrap_or_default()
    }

    pub(crate) fn letter_payer(self) -> Option<&'a str> {
        self.text(LETTER_PAYER)
    }

    /// Whether it only delays messages: each becomes a dead letter before a newly declared queue would expire.
    pub(crate) fn outlives_messages(self) -> bool {
        self.dead_letters().is_some()
            && self.number(MESSAGE_TTL).is_some_and(|ttl| Some(ttl) <= self.number(EXPIRES))
    }

    fn throttles(self) -> Result<Vec<QueueThrottle>, Exception> {
        self.get(THROTTLES).map_or(Ok(Vec::new()), throttles)
    }

    /// Whether a redelivery gets the header `x-delivery-count`.
    pub(crate) fn counts_deliveries(self) -> bool {
        self.is_quorum() || self.get(DELIVERY_LIMIT).is_some()
    }

    /// Whether it goes with its clients, and needs nothing that only a stored queue has.
    pub(crate) fn fits_in_memory(self) -> bool {
        let QueueFlags { exclusive, auto_delete, durable, .. } = *self.0;
        let needs_store = self.dead_letters().is_some()
            || self.get(DELIVERY_LIMIT).or(self.get(THROTTLES)).is_some();
        // It keeps its messages for a reader that may never come, as Celery's queues of results do.
        let may_pile_up = self.expires().is_some() && self.get(MESSAGE_TTL).is_none();
        (exclusive || auto_delete && !durable && !may_pile_up) && !needs_store
    }

    /// How many messages may be ready.
    pub(crate) fn max_length(self) -> Option<u64> {
        self.number(MAX_LENGTH)
    }

    /// How many bytes those may have.
    pub(crate) fn max_bytes(self) -> Option<u64> {
        self.number(MAX_BYTES)
    }

    /// Its first settings. Users expect the disk to be the only limit that they have not asked for.
    pub(crate) fn config(self) -> QueueSettings {
        if self.is_stream() {
            return QueueSettings { topic: Some(self.retention()), ..QueueSettings::default() };
        }
        let (length, bytes) = (self.max_length(), self.max_bytes());
        let drops = length.or(bytes).is_some()
            && self.text(OVERFLOW).is_none_or(|mode| mode == "drop-head");
        let (defaults, has_letters) = (QueueSettings::default(), self.dead_letters().is_some());
        let limit = self.number(DELIVERY_LIMIT).and_then(|limit| u32::try_from(limit).ok());
        QueueSettings {
            max_attempts: limit.map_or(0, |limit| limit + 1),
            // A requeued message is ready at once, as in RabbitMQ.
            retry_delay_ms: 0,
            max_queue_depth: 0,
            max_delayed: 0,
            max_messages: 0,
            max_bytes: 0,
            overflow: if drops { Overflow::DropOldest } else { Overflow::Reject },
            message_ttl_ms: self.number(MESSAGE_TTL).map_or(0, ttl_ms),
            dead_letter_expired: has_letters,
            max_dead: if has_letters { 0 } else { QueueSettings::EARLIER_MAX_DEAD },
            throttles: self.throttles().unwrap_or_default(),
            max_ready: if bytes == Some(0) { bytes } else { length },
            max_ready_bytes: bytes.unwrap_or(0),
            dead_letter_dropped: drops && has_letters,
            ..defaults
        }
    }

    pub(crate) fn check(self) -> Result<(), Exception> {
        let refuse =
            |name: &str, why: &str| Err(PRECONDITION.because(format_args!("{name}: {why}")));
        for (name, least, most) in [
            (MESSAGE_TTL, 0, MILLIS_MAX),
            (EXPIRES, 1, MILLIS_MAX),
            (CONSUMER_TIMEOUT, 1, MILLIS_MAX),
            (MAX_LENGTH, 0, i64::MAX.unsigned_abs()),
            (MAX_BYTES, 0, i64::MAX.unsigned_abs()),
            (MAX_PRIORITY, 0, 255),
            (DELIVERY_LIMIT, 0, 999),
        ] {
            // The usual way to say that there is no limit.
            let value = self.get(name).filter(|value| name != DELIVERY_LIMIT || **value != -1);
            if value
                .is_some_and(|value| value.as_u64().is_none_or(|of| !(least..=most).contains(&of)))
            {
                return refuse(name, &format!("expected a whole number from {least} to {most}"));
            }
        }
        for name in [LETTER_EXCHANGE, LETTER_KEY] {
            if self
                .get(name)
                .is_some_and(|value| value.as_str().is_none_or(|text| text.len() > 255))
            {
                return refuse(name, "expected a text of at most 255 bytes");
            }
        }
        for (name, allowed) in [
            (OVERFLOW, &["drop-head", "reject-publish", "reject-publish-dlx"][..]),
            (QUEUE_TYPE, &["classic", "quorum", STREAM]),
        ] {
            if self.get(name).is_some_and(|value| !allowed.iter().any(|one| value == one)) {
                return refuse(name, &format!("expected {}", allowed.join(" or ")));
            }
        }
        let has_letters = self.dead_letters().is_some();
        let is_set = |name: &&str| self.get(name).is_some_and(|of| *of != false && *of != 0);
        if self.get(SINGLE_ACTIVE).is_some_and(|value| !value.is_boolean()) {
            refuse(SINGLE_ACTIVE, "expected true or false")
        } else if let Some(name) = UNSUPPORTED.into_iter().find(is_set) {
            refuse(name, "not supported")
        } else if let Some(name) =
            ONLY_FOR_STREAMS.into_iter().find(is_set).filter(|_| !self.is_stream())
        {
            refuse(name, "only a stream has this argument")
        } else if self.is_stream() {
            self.check_stream()
        } else if let Err(why) = QueueThrottle::check_all(&self.throttles()?) {
            refuse(THROTTLES, &why)
        } else if !has_letters && self.get(LETTER_KEY).is_some() {
            refuse(LETTER_KEY, "it needs x-dead-letter-exchange")
        } else {
            Ok(())
        }
    }

    fn check_stream(self) -> Result<(), Exception> {
        let QueueFlags { durable, exclusive, auto_delete, .. } = *self.0;
        let why = if !durable || exclusive || auto_delete {
            "a stream must be durable, and neither exclusive nor auto-delete".to_owned()
        } else if let Some(name) = NOT_FOR_STREAMS.into_iter().find(|name| self.get(name).is_some())
        {
            format!("{name}: a stream does not have this argument")
        } else if self.get(MAX_AGE).is_some_and(|age| age.as_str().and_then(age_ms).is_none()) {
            format!("{MAX_AGE}: expected {AN_AGE}")
        } else {
            return Ok(());
        };
        Err(PRECONDITION.because(why))
    }

    /// Compares a declaration with the settings of a queue that was made over HTTP, and keeps them.
    pub(crate) fn check_settings(self, is: &QueueSettings, name: &str) -> Result<(), Exception> {
        let asked = self.config();
        let has = |argument, limit: u64| limit > 0 && self.number(argument) == Some(limit);
        let has_length = is.max_ready == asked.max_ready;
        let has_bytes =
            is.max_ready_bytes == asked.max_ready_bytes && (has_length || is.max_ready_bytes > 0);
        let of_topic = is.topic.zip(asked.topic).map(|(is, asked)| {
            vec![
                (MAX_AGE, "retention_ms", is.retention_ms == asked.retention_ms),
                (MAX_BYTES, "retention_bytes", is.retention_bytes == asked.retention_bytes),
            ]
        });
        let of_queue = vec![
            (MESSAGE_TTL, "message_ttl_ms", is.message_ttl_ms == asked.message_ttl_ms),
            (MAX_LENGTH, "max_ready", has_length || has(MAX_LENGTH, is.max_messages)),
            (MAX_BYTES, "max_ready_bytes", has_bytes || has(MAX_BYTES, is.max_bytes)),
            (OVERFLOW, "overflow", is.overflow == asked.overflow),
            (DELIVERY_LIMIT, "max_attempts", is.max_attempts == asked.max_attempts),
            (THROTTLES, "throttles", is.throttles == asked.throttles),
        ];
        let differs = of_topic
            .unwrap_or(of_queue)
            .into_iter()
            .find(|(of, _, is_same)| !is_same && self.get(of).is_some());
        differs.map_or(Ok(()), |(argument, setting, _)| {
            Err(PRECONDITION.because(format_args!(
                "inequivalent arg '{argument}' for queue {name:?}: its setting {setting} differs"
            )))
        })
    }

    /// Compares a later declaration with the first one.
    pub(crate) fn check_same(self, first: Asked<'_>, name: &str) -> Result<(), Exception> {
        let is_single = self.get(SINGLE_ACTIVE).map_or(first, |_| self).has_single_consumer();
        let flags = [
            ("durable", first.0.durable, self.0.durable),
            ("auto_delete", first.0.auto_delete, self.0.auto_delete),
            (SINGLE_ACTIVE, first.has_single_consumer(), is_single),
        ];
        let flags = flags.map(|(flag, is, asked)| (flag, Value::from(is), Value::from(asked)));
        let sent = COMPARED.into_iter().filter_map(|argument| {
            Some((
                argument,
                first.declared(argument).cloned().unwrap_or_default(),
                self.get(argument)?.clone(),
            ))
        });
        match flags.into_iter().chain(sent).find(|(_, is, asked)| is != asked) {
            Some((what, is, asked)) => Err(PRECONDITION.because(format_args!(
                "inequivalent arg '{what}' for queue {name:?}: it is {is}, not {asked}"
            ))),
            None => Ok(()),
        }
    }
}
