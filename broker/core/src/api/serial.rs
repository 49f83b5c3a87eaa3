//! How the types with rules of their own are written between nodes. Reading checks those rules again.

use super::{Band, Declaration, Throttle};
use crate::name::{ConsumerName, QueueName};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::time::Duration;

macro_rules! as_text {
    ($($name:ty),+) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Self::new(&String::deserialize(from)?).map_err(Error::custom)
            }
        }
    )+};
}

as_text!(QueueName, ConsumerName);

impl Serialize for Band {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u16(self.get())
    }
}

impl<'de> Deserialize<'de> for Band {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::stored(u16::deserialize(from)?).ok_or_else(|| Error::custom("there is no such band"))
    }
}

impl Serialize for Declaration {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.session, &self.throttles, self.lapse).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Declaration {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (session, throttles, lapse) =
            <(String, Vec<Throttle>, Option<Duration>)>::deserialize(from)?;
        // A session that is longer than its own limit is the name of a consumer.
        let declaration = match ConsumerName::new(&session) {
            Ok(name) => Self::new(None, Some(&name), throttles),
            Err(_) => Self::new(Some(&session), None, throttles),
        };
        match lapse {
            Some(lapse) => declaration.and_then(|of| of.lapsing_after(lapse)),
            None => declaration,
        }
        .map_err(Error::custom)
    }
}

/// Publishes and deliveries take their payloads out first, and send them as they are.
pub(crate) fn write_payload<S: Serializer>(payload: &Bytes, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&STANDARD.encode(payload))
}

pub(crate) fn read_payload<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    STANDARD.decode(String::deserialize(from)?).map(Bytes::from).map_err(Error::custom)
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
