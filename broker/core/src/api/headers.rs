//! A message's headers as one run of bytes, so that their size in memory is about their length.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// A length is written six bits at a time, the lowest first. Each byte but its last has this bit, so all are ASCII.
const MORE: u8 = 0x40;

/// Names and values in the publisher's order. A name may come several times.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Headers {
    packed: String,
    /// The bytes of all names and values.
    text_len: usize,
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
        self.packed.is_empty()
    }

    /// The bytes of all names, values and their lengths.
    #[must_use]
    pub const fn packed_len(&self) -> usize {
        self.packed.len()
    }

    /// The bytes of all names and values.
    pub(crate) const fn text_len(&self) -> usize {
        self.text_len
    }

    /// The first value with this name.
    #[must_use]
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    /// Whether one has this name.
    #[must_use]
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
        *self = self.iter().filter(|(name, _)| !is_unwanted(name)).collect();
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
        *self = self
            .iter()
            .map(|(found, old)| (found, value.take_if(|_| found == name).unwrap_or(old)))
            .collect();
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
        out.debug_list().entries(self).finish()
    }
}

/// As a list of pairs.
impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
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
