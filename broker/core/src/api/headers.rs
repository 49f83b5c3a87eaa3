//! A message's headers as one run of bytes, so that their size in memory is about their length.

use super::{ENVELOPE_HEADER, ENVELOPE_MAX};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// A length is written six bits at a time, the lowest first. Each byte but its last has this bit, so all are ASCII.
const MORE: u8 = 0x40;

/// Names and values in the publisher's order. A name may come several times.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers {
    packed: String,
    /// The bytes of all names and values.
    text_len: usize,
    names: NameFilter,
    /// The value of [`ENVELOPE_HEADER`] as bytes. It is not among the pairs then, but counts and is shown as if it were the last.
    envelope: Option<Arc<[u8]>>,
}

/// A bit for each name of a message's headers. The broker and routing look for several names that most messages lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameFilter(u64);

impl NameFilter {
    /// With one more name.
    #[must_use]
    #[inline]
    pub fn with(self, name: &[u8]) -> Self {
        Self(self.0 | 1 << ((name.len() + usize::from(name.last().copied().unwrap_or(0))) % 64))
    }

    /// False only for a name that was never added.
    #[must_use]
    #[inline]
    pub fn may_have(self, name: &str) -> bool {
        self.with(name.as_bytes()) == self
    }
}

/// The length of so many bytes in base64.
pub(crate) const fn base64_len(bytes: usize) -> usize {
    bytes.div_ceil(3) * 4
}

/// The names and values of [`Headers`].
#[derive(Clone, Debug)]
pub struct HeadersIter<'a>(&'a str);

impl Headers {
    /// The name and the value of each.
    #[must_use]
    pub fn iter(&self) -> HeadersIter<'_> {
        HeadersIter(&self.packed)
    }

    /// Whether there is none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.packed.is_empty() && self.envelope.is_none()
    }

    /// The bytes of all names, values and their lengths.
    #[must_use]
    pub const fn packed_len(&self) -> usize {
        self.packed.len()
    }

    /// The bytes of all names and values.
    #[inline]
    pub(crate) fn text_len(&self) -> usize {
        let envelope = self.envelope.as_ref();
        self.text_len + envelope.map_or(0, |bytes| ENVELOPE_HEADER.len() + base64_len(bytes.len()))
    }

    /// There are no more pairs than this.
    pub(crate) const fn most_pairs(&self) -> usize {
        (self.packed.len() - self.text_len) / 2
    }

    /// The first value with this name.
    #[must_use]
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        if self.names.may_have(name) { self.find(name) } else { None }
    }

    fn find(&self, name: &str) -> Option<&str> {
        self.iter().find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    /// Whether one has this name.
    #[must_use]
    #[inline]
    pub fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Makes room for about so many bytes of names and values.
    pub fn reserve(&mut self, bytes: usize) {
        self.packed.reserve_exact(bytes);
    }

    /// Adds one at the end.
    pub fn push(&mut self, name: &str, value: &str) {
        self.text_len += name.len() + value.len();
        self.names = self.names.with(name.as_bytes());
        self.packed.reserve(name.len() + value.len() + 2);
        for text in [name, value] {
            let mut len = text.len();
            while len >= usize::from(MORE) {
                self.packed.push(char::from(MORE | (len.to_le_bytes()[0] % MORE)));
                len /= usize::from(MORE);
            }
            self.packed.push(char::from(len.to_le_bytes()[0]));
            self.packed.push_str(text);
        }
    }

    /// Removes those with such a name, and gives the last of their values.
    pub fn remove(&mut self, is_unwanted: impl Fn(&str) -> bool) -> Option<String> {
        let (_, last) = self.iter().filter(|(name, _)| is_unwanted(name)).last()?;
        let last = last.to_owned();
        let rest = self.iter().filter(|(name, _)| !is_unwanted(name)).collect();
        *self = Self { envelope: self.envelope.take(), ..rest };
        Some(last)
    }

    /// Puts one at the end, in the place of all with its name.
    pub fn set(&mut self, name: &str, value: &str) {
        self.remove(|found| found == name);
        self.push(name, value);
    }

    /// Gives the first one with this name another value, where it stands.
    pub(crate) fn replace(&mut self, name: &str, value: &str) {
        let mut value = Some(value);
        let pairs = self.iter();
        let all =
            pairs.map(|(found, old)| (found, value.take_if(|_| found == name).unwrap_or(old)));
        let all = all.collect();
        *self = Self { envelope: self.envelope.take(), ..all };
    }
}

/// An envelope is held as bytes if it fits into a record. Otherwise, and over HTTP, it is a header in base64.
impl Headers {
    /// Whether AMQP has made the message, or could have.
    #[must_use]
    pub fn has_envelope(&self) -> bool {
        self.envelope.is_some() || self.contains(ENVELOPE_HEADER)
    }

    /// The envelope in either form, unless it is not base64.
    #[must_use]
    pub fn envelope(&self) -> Option<Bytes> {
        let bytes = self.envelope.clone().map(Bytes::from_owner);
        bytes.or_else(|| Some(STANDARD.decode(self.get(ENVELOPE_HEADER)?).ok()?.into()))
    }

    pub(crate) fn envelope_bytes(&self) -> Option<&[u8]> {
        self.envelope.as_deref()
    }

    /// Its length in base64, or 0.
    pub(crate) fn envelope_len(&self) -> usize {
        let text = || self.get(ENVELOPE_HEADER).map_or(0, str::len);
        self.envelope.as_ref().map_or_else(text, |bytes| base64_len(bytes.len()))
    }

    /// Adds the envelope.
    pub fn push_envelope(&mut self, bytes: &[u8]) {
        match base64_len(bytes.len()) <= ENVELOPE_MAX {
            true => self.envelope = Some(bytes.into()),
            false => self.push(ENVELOPE_HEADER, &STANDARD.encode(bytes)),
        }
    }

    /// With the envelope among the pairs.
    #[must_use]
    #[inline]
    pub fn as_text(&self) -> Cow<'_, Self> {
        let Some(bytes) = &self.envelope else { return Cow::Borrowed(self) };
        let mut all = Self { envelope: None, ..self.clone() };
        all.push(ENVELOPE_HEADER, &STANDARD.encode(bytes));
        Cow::Owned(all)
    }

    /// Gives the envelope the form in which it is stored.
    pub(crate) fn store_envelope(&mut self, as_text: bool) {
        let is_text = self.envelope.is_none();
        if as_text && !is_text {
            *self = self.as_text().into_owned();
        } else if !as_text
            && is_text
            && self.envelope_len() <= ENVELOPE_MAX
            && let Some(bytes) = self.envelope()
        {
            self.remove(|name| name == ENVELOPE_HEADER);
            self.push_envelope(&bytes);
        }
    }
}

impl<'a> HeadersIter<'a> {
    #[inline]
    fn text(&mut self) -> Option<&'a str> {
        let (mut len, mut at) = (0, 0);
        loop {
            let byte = *self.0.as_bytes().get(at)?;
            len |= usize::from(byte % MORE) << (6 * at);
            at += 1;
            if byte < MORE {
                let text = self.0.get(at..at + len)?;
                self.0 = self.0.get(at + len..)?;
                return Some(text);
            }
        }
    }
}

impl<'a> Iterator for HeadersIter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.text()?, self.text()?))
    }
}

impl<'a> IntoIterator for &'a Headers {
    type Item = (&'a str, &'a str);
    type IntoIter = HeadersIter<'a>;

    fn into_iter(self) -> HeadersIter<'a> {
        self.iter()
    }
}

impl<N: AsRef<str>, V: AsRef<str>> Extend<(N, V)> for Headers {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, pairs: I) {
        pairs.into_iter().for_each(|(name, value)| self.push(name.as_ref(), value.as_ref()));
    }
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let mut headers = Self::default();
        headers.extend(pairs);
        headers
    }
}

impl From<Vec<(String, String)>> for Headers {
    fn from(pairs: Vec<(String, String)>) -> Self {
        pairs.into_iter().collect()
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(&*self.as_text()).finish()
    }
}

/// As a list of pairs.
impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&*self.as_text())
    }
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_any_length_come_back_and_take_little_more() {
        let pairs = [0, 1, 31, 32, 63, 64, 2_047, 2_048, 4_096, 300_000]
            .map(|len| ("ä".repeat(len), "@".repeat(len)));
        let headers = Headers::from(pairs.to_vec());
        assert!(headers.iter().eq(pairs.iter().map(|(name, value)| (&**name, &**value))));
        assert_eq!(Headers::from_iter([("ab", "1"); 400]).packed_len(), 2_000);
    }

    #[test]
    fn an_envelope_has_the_same_size_and_text_in_both_forms() {
        for len in [0, 1, 2, 3, 12_288, 12_289] {
            let (bytes, mut headers) =
                (vec![0xfb; len], Headers::from_iter([("a", "1"), ("b", "")]));
            headers.push_envelope(&bytes);
            headers.remove(|name| name == "b");
            assert_eq!(headers.envelope_bytes().is_some(), len <= 12_288);
            let mut text: Headers = serde_json::from_value(serde_json::json!(headers)).unwrap();
            assert_eq!(text.get(ENVELOPE_HEADER), Some(&*STANDARD.encode(&bytes)));
            assert_eq!(
                (text.text_len(), text.envelope().unwrap()),
                (headers.text_len(), bytes.into())
            );
            text.store_envelope(false);
            assert_eq!(text, headers);
        }
        let mut wrong = Headers::from_iter([(ENVELOPE_HEADER, "YR==")]);
        wrong.store_envelope(false);
        assert_eq!(wrong.get(ENVELOPE_HEADER), Some("YR=="));
    }

    #[test]
    fn changes_keep_the_order_of_the_others() {
        let mut headers = Headers::from_iter([("a", "1"), ("b", "2"), ("a", "3"), ("c", "4")]);
        headers.replace("a", "0");
        assert_eq!(
            serde_json::to_string(&headers).unwrap(),
            r#"[["a","0"],["b","2"],["a","3"],["c","4"]]"#
        );
        assert_eq!(headers.remove(|name| name == "a").as_deref(), Some("3"));
        headers.set("b", "5");
        assert_eq!(headers, serde_json::from_str(r#"[["c","4"],["b","5"]]"#).unwrap());
    }
}
