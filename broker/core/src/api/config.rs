//! All settings of a queue: those of the released [`QueueSettings`], which cannot grow, and the later ones.

use super::QueueSettings;
#[cfg(feature = "schema")]
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// The settings that [`QueueSettings`] has no field for. A new setting is a field here, without `skip_serializing_if`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ExtraSettings {
    /// The largest payload over HTTP and of a webhook, 32,768 to 33,554,432 bytes. 0 for `broker.payload_max`, and 32 MiB of a webhook.
    pub max_payload_bytes: usize,
    /// The most messages that are ready; `overflow` says what happens beyond that. Left out if it is null, for no limit.
    pub max_ready: Option<u64>,
    /// The most bytes of these messages. Left out if it is 0, for no limit.
    pub max_ready_bytes: u64,
    /// Whether a message that `drop_oldest` drops is kept as dead, also without a `dead_letter_queue`. Left out if it is false.
    pub dead_letter_dropped: bool,
    /// Whether it takes new groups. Open ones go on when it is turned off. Left out if it is false.
    pub groups: bool,
    #[cfg(test)]
    pub(crate) trial: u32,
}

impl ExtraSettings {
    pub(crate) const fn limits_ready(&self) -> bool {
        self.max_ready.is_some() || self.max_ready_bytes > 0
    }

    fn fields(&self) -> Map<String, Value> {
        match json!(self) {
            Value::Object(all) => all,
            _ => Map::new(),
        }
    }

    /// Only these are written, because an earlier version refuses names that it does not know.
    pub(crate) fn without_defaults(&self) -> Map<String, Value> {
        let (mut all, defaults) = (self.fields(), Self::default().fields());
        all.retain(|name, value| defaults.get(name) != Some(value));
        all
    }

    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.without_defaults().serialize(to)
    }
}

/// All settings of a queue. In JSON they are one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QueueConfig {
    /// The released ones.
    #[serde(flatten)]
    pub base: QueueSettings,
    /// The later ones.
    #[serde(flatten, serialize_with = "ExtraSettings::write")]
    pub extra: ExtraSettings,
}

impl QueueConfig {
    /// From its two parts.
    #[must_use]
    pub const fn new(base: QueueSettings, extra: ExtraSettings) -> Self {
        Self { base, extra }
    }

    /// As [`QueueSettings::check`].
    ///
    /// # Errors
    /// The first setting that is out of its bounds.
    pub fn check(&self) -> Result<(), super::SettingsError> {
        if !matches!(
            self.extra.max_payload_bytes,
            0 | super::PAYLOAD_FLOOR..=super::LARGE_PAYLOAD_MAX
        ) {
            let reason = "0, or 32768 to 33554432 are allowed";
            return Err(super::SettingsError { field: "max_payload_bytes", reason });
        }
        if self.extra.groups && !self.ordering_key.is_empty() {
            return Err(super::SettingsError {
                field: "groups",
                reason: "not with an ordering_key",
            });
        }
        self.base.check()
    }

    /// As [`QueueSettings::omitted_defaults`].
    #[must_use]
    pub fn omitted_defaults() -> Map<String, Value> {
        let base = QueueSettings::omitted_defaults().map(|(name, of)| (name.to_owned(), of));
        base.into_iter().chain(ExtraSettings::default().fields()).collect()
    }

    /// As [`QueueSettings::all_fields`].
    #[must_use]
    pub fn all_fields(&self) -> Map<String, Value> {
        let mut all = self.base.all_fields();
        all.extend(self.extra.fields());
        all
    }

    /// As [`QueueSettings::without_secrets`].
    #[must_use]
    pub fn without_secrets(self) -> Self {
        Self { base: self.base.without_secrets(), ..self }
    }

    pub(crate) fn with_restoring(mut self, restoring: Option<super::Restoring>) -> Self {
        self.restoring = restoring;
        self
    }
}

impl From<QueueSettings> for QueueConfig {
    fn from(base: QueueSettings) -> Self {
        Self { base, extra: ExtraSettings::default() }
    }
}

impl Deref for QueueConfig {
    type Target = QueueSettings;

    fn deref(&self) -> &QueueSettings {
        &self.base
    }
}

impl DerefMut for QueueConfig {
    fn deref_mut(&mut self) -> &mut QueueSettings {
        &mut self.base
    }
}

#[cfg(feature = "schema")]
impl JsonSchema for QueueConfig {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        QueueSettings::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = QueueSettings::json_schema(generator);
        let extra = ExtraSettings::json_schema(generator).remove("properties");
        if let (Some(Value::Object(all)), Some(Value::Object(mut extra))) =
            (schema.get_mut("properties"), extra)
        {
            // A generated client would send each default, and so reset what it does not mean to change.
            for setting in extra.values_mut().filter_map(Value::as_object_mut) {
                setting.remove("default");
            }
            all.extend(extra);
        }
        schema
    }
}

// Not derived: with `flatten`, an error has neither its position nor the names that are allowed.
impl<'de> Deserialize<'de> for QueueConfig {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(ConfigVisitor)
    }
}

struct ConfigVisitor;

impl<'de> Visitor<'de> for ConfigVisitor {
    type Value = QueueConfig;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("struct QueueSettings")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<QueueConfig, A::Error> {
        let extra = ExtraSettings::default();
        let mut split = Split { map, known: extra.fields(), found: Map::new(), extra };
        let base = QueueSettings::deserialize(MapAccessDeserializer::new(&mut split))?;
        Ok(QueueConfig { base, extra: split.extra })
    }
}

/// Takes the extra settings out of an object, and passes the other entries on.
struct Split<A> {
    map: A,
    known: Map<String, Value>,
    found: Map<String, Value>,
    extra: ExtraSettings,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Split<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.map.next_key::<String>()? {
            if !self.known.contains_key(&name) {
                let field = seed.deserialize(StrDeserializer::<A::Error>::new(&name));
                // The error ends with the names that are allowed.
                let add = |said, name| format!("{said}, `{name}`");
                return field.map(Some).map_err(|error| {
                    Error::custom(self.known.keys().fold(error.to_string(), add))
                });
            }
            if self.found.insert(name.clone(), self.map.next_value()?).is_some() {
                return Err(Error::custom(format_args!("duplicate field `{name}`")));
            }
            // At once, so that an error has the position of this setting.
            self.extra = ExtraSettings::deserialize(&self.found).map_err(Error::custom)?;
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
