//! What keys are made of: a message's headers, fairness key and attributes.

use super::fields::{self, Field, Fields, tag};
use super::{BadMessage, split};
use crate::api::Attributes;

/// Reads single properties from a record's headers, without allocating.
#[derive(Clone, Copy, Debug)]
pub struct Properties<'a>(Fields<'a>);

impl<'a> Properties<'a> {
    /// Checks only the front of the headers. A field that cannot be read counts as absent, and so do all fields behind it.
    ///
    /// # Errors
    /// [`BadMessage`], if the front cannot be read.
    pub fn of(headers: &'a [u8]) -> Result<Self, BadMessage> {
        split(headers).map(|(_, fields)| Self(fields))
    }

    /// The first value of a publisher's header.
    #[must_use]
    pub fn header(mut self, name: &str) -> Option<&'a str> {
        self.0.find_map(|field| match field {
            Ok(Field::Header(found, value)) if found == name => Some(value),
            _ => None,
        })
    }

    /// The fairness key.
    #[must_use]
    pub fn fairness_key(mut self) -> Option<&'a str> {
        self.0.find_map(|field| match field {
            Ok(Field::FairnessKey(key)) => Some(key),
            _ => None,
        })
    }

    /// The tenant.
    #[must_use]
    pub(crate) fn tenant(mut self) -> Option<&'a str> {
        self.0.find_map(|field| match field {
            Ok(Field::Tenant(tenant)) => Some(tenant),
            _ => None,
        })
    }

    /// The value of an attribute.
    #[must_use]
    pub(crate) fn attribute(mut self, name: &str) -> Option<&'a str> {
        self.0.find_map(|field| match field {
            Ok(Field::Attribute(found, value)) if found == name => Some(value),
            _ => None,
        })
    }

    /// Whether it has a time to live.
    #[must_use]
    pub fn expires(mut self) -> bool {
        self.0.any(|field| matches!(field, Ok(Field::Ttl(_))))
    }

    /// Whether the queue's script failed on this message.
    #[must_use]
    pub fn is_unclassified(mut self) -> bool {
        self.0.any(|field| field == Ok(Field::Unclassified))
    }
}

/// Appends a message's attributes to its record's headers. Only its tenant comes after them.
pub fn put_attributes(attributes: &Attributes, out: &mut Vec<u8>) {
    for (name, value) in attributes.stored() {
        fields::put_pair(out, tag::ATTRIBUTE, name, value);
    }
    if attributes.is_unclassified() {
        fields::put(out, tag::UNCLASSIFIED, &[]);
    }
}

/// Appends a message's tenant to its record's headers. It is the last field.
pub fn put_tenant(tenant: Option<&str>, out: &mut Vec<u8>) {
    if let Some(tenant) = tenant {
        fields::put(out, tag::TENANT, tenant.as_bytes());
    }
}
