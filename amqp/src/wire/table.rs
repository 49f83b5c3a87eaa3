//! Field tables, with the type letters of RabbitMQ's errata. A value stays the bytes that came, so it goes out with its own type.

use super::{Malformed, Reader, put_long, put_short_bytes};
use bytes::Bytes;
use serde_json::{Value as Json, json};

/// The deepest nesting of tables and arrays.
const DEPTH_MAX: usize = 32;

/// A type letter and what follows it. It has been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value(Bytes);

/// Names and values, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub(crate) Vec<(Bytes, Value)>);

fn value(from: &mut Reader, depth: usize) -> Result<Value, Malformed> {
    let all = from.0.clone();
    let letter = from.u8()?;
    let len = match letter {
        b'V' => 0,
        b't' | b'b' | b'B' => 1,
        b's' | b'u' | b'U' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'l' | b'L' | b'd' | b'T' => 8,
        b'S' | b'x' | b'A' | b'F' => from.u32()? as usize,
        _ => return Err(Malformed("a table has a value of an unknown type")),
    };
    let mut inner = Reader(from.bytes(len)?);
    while matches!(letter, b'A' | b'F') && !inner.0.is_empty() {
        if depth == DEPTH_MAX {
            return Err(Malformed("tables and arrays are nested more than 32 deep"));
        }
        if letter == b'F' {
            inner.short()?;
        }
        value(&mut inner, depth + 1)?;
    }
    Ok(Value(all.slice(..all.len() - from.0.len())))
}

impl Value {
    fn sized(letter: u8, bytes: &[u8]) -> Self {
        let mut out = vec![letter];
        put_long(&mut out, bytes);
        Self(out.into())
    }

    pub fn text(text: &str) -> Self {
        Self::sized(b'S', text.as_bytes())
    }

    pub fn truth() -> Self {
        Self(Bytes::from_static(b"t\x01"))
    }

    pub fn integer(number: i64) -> Self {
        Self([&b"l"[..], &number.to_be_bytes()].concat().into())
    }

    pub(crate) fn timestamp(seconds: u64) -> Self {
        Self([&b"T"[..], &seconds.to_be_bytes()].concat().into())
    }

    pub(crate) fn array(items: impl IntoIterator<Item = Self>) -> Self {
        Self::sized(b'A', &Vec::from_iter(items.into_iter().flat_map(|item| item.0)))
    }

    pub(crate) fn table(table: &Table) -> Self {
        Self::sized(b'F', &table.encode())
    }

    fn inner(&self, letters: &[u8]) -> Option<Bytes> {
        letters.contains(&self.0[0]).then(|| self.0.slice(5..))
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        std::str::from_utf8(matches!(self.0[0], b'S' | b'x').then(|| &self.0[5..])?).ok()
    }

    /// A whole number of any width.
    pub(crate) fn as_integer(&self) -> Option<i64> {
        let digits = &self.0[1..];
        let sign = match self.0[0] {
            b'B' | b'u' | b'i' => 0,
            b'b' | b's' | b'U' | b'I' | b'l' | b'L' | b'T' => -i64::from(digits[0] >> 7),
            _ => return None,
        };
        Some(digits.iter().fold(sign, |number, byte| number << 8 | i64::from(*byte)))
    }

    /// A number of any type.
    pub(crate) fn as_number(&self) -> Option<serde_json::Number> {
        match self.0[0] {
            b'f' | b'd' | b'D' => self.json().as_number().cloned(),
            _ => self.as_integer().map(Into::into),
        }
    }

    pub(crate) fn as_array(&self) -> Option<Vec<Self>> {
        let mut from = Reader(self.inner(b"A")?);
        Some(std::iter::from_fn(|| value(&mut from, 1).ok()).collect())
    }

    pub(crate) fn as_table(&self) -> Option<Table> {
        Table::parse(self.inner(b"F")?).ok()
    }

    /// For comparing. Numbers of the same value are equal, whatever their types.
    pub(crate) fn json(&self) -> Json {
        let number = |number: f64| {
            number.to_string().parse::<i64>().map_or_else(|_| json!(number), Json::from)
        };
        let mut from = Reader(self.0.slice(1..));
        let read = match self.0[0] {
            b'V' => Some(Json::Null),
            b't' => Some((self.0[1] != 0).into()),
            b'f' => from.u32().ok().map(|bits| number(f32::from_bits(bits).into())),
            b'd' => from.u64().ok().map(|bits| number(f64::from_bits(bits))),
            b'D' => from.u8().ok().zip(from.u32().ok()).map(|(scale, digits)| {
                number(f64::from(digits.cast_signed()) / 10_f64.powi(scale.into()))
            }),
            b'S' | b'x' => Some(self.as_text().map_or_else(|| json!(self.0[5..]), Json::from)),
            b'A' => self.as_array().map(|items| items.iter().map(Self::json).collect()),
            b'F' => self.as_table().map(|table| table.json().into_iter().collect()),
            _ => self.as_integer().map(Json::from),
        };
        read.unwrap_or_default()
    }
}

impl Table {
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        let (mut from, mut fields) = (Reader(bytes), Vec::new());
        while !from.0.is_empty() {
            fields.push((from.short()?, value(&mut from, 1)?));
        }
        Ok(Self(fields))
    }

    pub fn of<const N: usize>(fields: [(&'static str, Value); N]) -> Self {
        Self(fields.map(|(name, value)| (name.into(), value)).into())
    }

    /// Without its length.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, value) in &self.0 {
            put_short_bytes(&mut out, name);
            out.extend_from_slice(&value.0);
        }
        out
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(of, _)| of == name).map(|(_, value)| value)
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(of, _)| of != name);
    }

    pub(crate) fn set(&mut self, name: &str, value: Value) {
        self.remove(name);
        self.0.push((Bytes::copy_from_slice(name.as_bytes()), value));
    }

    pub(crate) fn json(&self) -> std::collections::BTreeMap<String, Json> {
        let field =
            |(name, value): &(Bytes, Value)| (String::from_utf8_lossy(name).into(), value.json());
        self.0.iter().map(field).collect()
    }
}
