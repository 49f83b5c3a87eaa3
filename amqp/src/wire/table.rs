//! Field tables, with the type letters of RabbitMQ's errata. A value stays the bytes that came, so it goes out with its own type.

use super::{Malformed, SHORT, put_long, put_short_bytes};
use bytes::Bytes;
use plimsoll_broker_core::api::NameFilter;
use serde_json::{Value as Json, json};

/// The deepest nesting of tables and arrays.
const DEPTH_MAX: usize = 32;

/// A value for a new table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value(Vec<u8>);

/// A value in its table: a type letter and what follows it. It has been checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'a>(&'a [u8]);

/// Names and values, in their order. They are read in place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    bytes: Bytes,
    names: NameFilter,
}

#[inline]
fn take_name<'a>(from: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let len = from.split_off_first().ok_or(SHORT)?;
    from.split_off(..usize::from(*len)).ok_or(SHORT)
}

#[inline]
fn take_field<'a>(from: &mut &'a [u8]) -> Result<Field<'a>, Malformed> {
    let (letter, rest) = from.split_first().ok_or(SHORT)?;
    let len = match letter {
        b'V' => 0,
        b't' | b'b' | b'B' => 1,
        b's' | b'u' | b'U' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'l' | b'L' | b'd' | b'T' => 8,
        b'S' | b'x' | b'A' | b'F' => {
            4 + u32::from_be_bytes(*rest.first_chunk().ok_or(SHORT)?) as usize
        }
        _ => return Err(Malformed("a table has a value of an unknown type")),
    };
    from.split_off(..=len).map(Field).ok_or(SHORT)
}

/// Checks the inside of a table or an array, and gives its names.
fn check(mut from: &[u8], has_names: bool, depth: usize) -> Result<NameFilter, Malformed> {
    let mut names = NameFilter::default();
    while !from.is_empty() {
        if depth > DEPTH_MAX {
            return Err(Malformed("tables and arrays are nested more than 32 deep"));
        }
        names = if has_names { names.with(take_name(&mut from)?) } else { names };
        if let Field([letter @ (b'A' | b'F'), _, _, _, _, inner @ ..]) = take_field(&mut from)? {
            check(inner, *letter == b'F', depth + 1)?;
        }
    }
    Ok(names)
}

impl Value {
    fn sized(letter: u8, bytes: &[u8]) -> Self {
        let mut out = vec![letter];
        put_long(&mut out, bytes);
        Self(out)
    }

    pub fn text(text: &str) -> Self {
        Self::sized(b'S', text.as_bytes())
    }

    pub fn truth() -> Self {
        Self(b"t\x01".into())
    }

    pub fn integer(number: i64) -> Self {
        Self([&b"l"[..], &number.to_be_bytes()].concat())
    }

    pub(crate) fn timestamp(seconds: u64) -> Self {
        Self([&b"T"[..], &seconds.to_be_bytes()].concat())
    }

    pub(crate) fn array(items: impl IntoIterator<Item = Self>) -> Self {
        Self::sized(b'A', &Vec::from_iter(items.into_iter().flat_map(|item| item.0)))
    }

    pub(crate) fn table(table: &Table) -> Self {
        Self::sized(b'F', &table.bytes)
    }
}

impl<'a> Field<'a> {
    fn inner(self, letters: &[u8]) -> Option<&'a [u8]> {
        letters.contains(&self.0[0]).then(|| &self.0[5..])
    }

    #[inline]
    pub(crate) fn as_text(self) -> Option<&'a str> {
        std::str::from_utf8(matches!(self.0[0], b'S' | b'x').then(|| &self.0[5..])?).ok()
    }

    /// A whole number of any width.
    pub(crate) fn as_integer(self) -> Option<i64> {
        let digits = &self.0[1..];
        let sign = match self.0[0] {
            b'B' | b'u' | b'i' => 0,
            b'b' | b's' | b'U' | b'I' | b'l' | b'L' | b'T' => -i64::from(digits[0] >> 7),
            _ => return None,
        };
        Some(digits.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
    }

    /// In Unix seconds.
    pub(crate) fn as_timestamp(self) -> Option<u64> {
        self.0.strip_prefix(b"T")?.try_into().ok().map(u64::from_be_bytes)
    }

    /// A number of any type.
    pub(crate) fn as_number(self) -> Option<serde_json::Number> {
        match self.0[0] {
            b'f' | b'd' | b'D' => self.json().as_number().cloned(),
            _ => self.as_integer().map(Into::into),
        }
    }

    pub(crate) fn as_array(self) -> Option<Vec<Self>> {
        let mut from = self.inner(b"A")?;
        Some(std::iter::from_fn(|| take_field(&mut from).ok()).collect())
    }

    pub(crate) fn as_table(self) -> Option<Table> {
        Table::parse(Bytes::copy_from_slice(self.inner(b"F")?)).ok()
    }

    /// For comparing. Numbers of the same value are equal, whatever their types.
    pub(crate) fn json(self) -> Json {
        let number = |number: f64| {
            number.to_string().parse::<i64>().map_or_else(|_| json!(number), Json::from)
        };
        let digits = &self.0[1..];
        let read = match self.0[0] {
            b'V' => Some(Json::Null),
            b't' => Some((digits[0] != 0).into()),
            b'f' => digits.first_chunk().map(|bits| number(f32::from_be_bytes(*bits).into())),
            b'd' => digits.first_chunk().map(|bits| number(f64::from_be_bytes(*bits))),
            b'D' => digits.last_chunk().map(|whole| {
                number(f64::from(i32::from_be_bytes(*whole)) / 10_f64.powi(digits[0].into()))
            }),
            b'S' | b'x' => Some(self.as_text().map_or_else(|| json!(self.0[5..]), Json::from)),
            b'A' => self.as_array().map(|items| items.into_iter().map(Self::json).collect()),
            b'F' => self.as_table().map(|table| table.json().into_iter().collect()),
            _ => self.as_integer().map(Json::from),
        };
        read.unwrap_or_default()
    }
}

impl Table {
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        Ok(Self { names: check(&bytes, true, 1)?, bytes })
    }

    pub fn of<const N: usize>(fields: [(&'static str, Value); N]) -> Self {
        Self::collect(fields.iter().map(|(name, value)| (name.as_bytes(), Field(&value.0))))
    }

    pub(crate) fn of_texts<'a>(texts: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let values = Vec::from_iter(texts.map(|(name, text)| (name, Value::text(text))));
        Self::collect(values.iter().map(|(name, value)| (name.as_bytes(), Field(&value.0))))
    }

    fn collect<'a>(fields: impl Iterator<Item = (&'a [u8], Field<'a>)>) -> Self {
        let (mut bytes, mut names) = (Vec::new(), NameFilter::default());
        for (name, field) in fields {
            names = names.with(name);
            put_short_bytes(&mut bytes, name);
            bytes.extend_from_slice(field.0);
        }
        Self { bytes: bytes.into(), names }
    }

    /// Without its length.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (&[u8], Field<'_>)> {
        let mut from = self.bytes();
        std::iter::from_fn(move || take_name(&mut from).ok().zip(take_field(&mut from).ok()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Field<'_>> {
        let name = self.names.may_have(name).then_some(name.as_bytes())?;
        self.fields().find(|(found, _)| *found == name).map(|(_, field)| field)
    }

    fn others(&self, name: &str) -> impl Iterator<Item = (&[u8], Field<'_>)> {
        self.fields().filter(move |(found, _)| *found != name.as_bytes())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if self.get(name).is_some() {
            *self = Self::collect(self.others(name));
        }
    }

    pub(crate) fn set(&mut self, name: &str, value: Value) {
        *self = Self::collect(self.others(name).chain([(name.as_bytes(), Field(&value.0))]));
    }

    pub(crate) fn json(&self) -> std::collections::BTreeMap<String, Json> {
        self.fields()
            .map(|(name, field)| (String::from_utf8_lossy(name).into(), field.json()))
            .collect()
    }
}
