//! What a search looks for in a message, and what a kept outcome remembers of one. Pure.

use super::fields::Field;
use super::split;
use crate::api::{NewMessage, Search};
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

/// The most bytes of an [`Excerpt`]. Half of them are the payload's in any case.
const EXCERPT_MAX: usize = 1 << 10;
/// About what a header takes beside its text.
const PAIR: usize = 8;
/// The most bytes of a preview, and how many of them come before the text that was found.
const PREVIEW: (usize, usize) = (200, 60);

/// As much of a finished message as is kept with its outcome.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Excerpt {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) correlation_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<(String, String)>,
    pub(crate) payload: String,
}

impl Excerpt {
    pub(crate) fn of(message: &NewMessage) -> Self {
        let mut room = EXCERPT_MAX / 2;
        let mut fits = |len: usize| room.checked_sub(len).map(|left| room = left).is_some();
        let correlation_id = message.correlation_id.clone().filter(|id| fits(id.len()));
        let headers = message.headers.iter().filter(|of| fits(of.0.len() + of.1.len() + PAIR));
        let headers = headers.cloned().collect();
        let payload = text_of(&message.payload, room + EXCERPT_MAX / 2);
        Self { correlation_id, headers, payload }
    }

    pub(crate) fn bytes(&self) -> usize {
        let headers: usize = self.headers.iter().map(|of| of.0.len() + of.1.len() + PAIR).sum();
        self.correlation_id.as_ref().map_or(0, String::len) + headers + self.payload.len()
    }

    pub(crate) fn is_within_bounds(&self) -> bool {
        self.bytes() <= EXCERPT_MAX
    }
}

/// The start of some bytes as text of at most `max` bytes.
fn text_of(bytes: &[u8], max: usize) -> String {
    // A character that the limit cuts must be whole, so that it is left out and not replaced.
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(max + 3)]);
    text[..text.floor_char_boundary(max)].to_owned()
}

/// The conditions of a search about what a message holds.
#[derive(Debug)]
pub(crate) struct Matcher {
    correlation_id: Option<String>,
    header: Option<(String, Option<String>)>,
    text: Option<Finder<'static>>,
}

impl Matcher {
    pub(crate) fn new(search: &Search) -> Self {
        let text = search.text.as_ref().map(|text| Finder::new(text).into_owned());
        Self { correlation_id: search.correlation_id.clone(), header: search.header.clone(), text }
    }

    fn has_text(&self, bytes: &[u8]) -> bool {
        self.text.as_ref().is_none_or(|text| text.find(bytes).is_some())
    }

    /// `has_text` says whether the text was found elsewhere.
    fn takes<'a>(&self, fields: impl Iterator<Item = Field<'a>>, mut has_text: bool) -> bool {
        let (mut has_id, mut has_header) = (self.correlation_id.is_none(), self.header.is_none());
        for field in fields {
            let value = match field {
                Field::CorrelationId(id) => {
                    has_id |= self.correlation_id.as_deref() == Some(id);
                    id
                }
                Field::Header(name, value) => {
                    has_header |= self.header.as_ref().is_some_and(|(wanted, with)| {
                        wanted.eq_ignore_ascii_case(name)
                            && with.as_ref().is_none_or(|with| with == value)
                    });
                    value
                }
                _ => continue,
            };
            has_text = has_text || self.has_text(value.as_bytes());
        }
        has_id && has_header && has_text
    }

    /// Goes by a record's bytes, and allocates nothing.
    pub(crate) fn takes_record(&self, headers: &[u8], payload: &[u8]) -> bool {
        let has_text = self.has_text(payload);
        (has_text || self.has_text(headers))
            && split(headers).is_ok_and(|(_, of)| self.takes(of.map_while(Result::ok), has_text))
    }

    pub(crate) fn takes_outcome(&self, excerpt: &Excerpt, result: &str) -> bool {
        let id = excerpt.correlation_id.as_deref().map(Field::CorrelationId);
        let headers = excerpt.headers.iter().map(|(name, value)| Field::Header(name, value));
        let has_text = [&*excerpt.payload, result].iter().any(|of| self.has_text(of.as_bytes()));
        self.takes(id.into_iter().chain(headers), has_text)
    }

    /// The start of a payload, or what surrounds the text if the start does not show it.
    pub(crate) fn preview(&self, payload: &[u8]) -> String {
        let found = self.text.as_ref().and_then(|of| Some((of.find(payload)?, of.needle().len())));
        let found = found.filter(|(at, len)| at + len > PREVIEW.0);
        let from = found.map_or(0, |(at, _)| at.saturating_sub(PREVIEW.1));
        let inside = payload[from..].iter().take(3).take_while(|byte| **byte & 0xc0 == 0x80);
        text_of(&payload[from + inside.count()..], PREVIEW.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_bounded_and_leaves_out_what_does_not_fit() {
        let headers = vec![("long".into(), "x".repeat(600)), ("shop".into(), "7".into())];
        let (payload, correlation_id) = ("é".repeat(900).into(), Some("o-1".into()));
        let message = NewMessage { payload, headers, correlation_id, ..NewMessage::default() };
        let excerpt = Excerpt::of(&message);
        assert_eq!((excerpt.headers.len(), excerpt.bytes()), (1, EXCERPT_MAX));
        let binary = NewMessage { payload: vec![0xff; 2_000].into(), ..message };
        assert!(Excerpt::of(&binary).is_within_bounds());
    }

    #[test]
    fn a_preview_shows_the_text_between_whole_characters() {
        let matcher = Matcher::new(&Search { text: Some("4711".into()), ..Search::default() });
        let preview = matcher.preview(format!("{0} 4711 {0}", "é".repeat(300)).as_bytes());
        assert_eq!(preview, format!("{} 4711 {}", "é".repeat(29), "é".repeat(68)));
        assert_eq!(matcher.preview(b"order 4711"), "order 4711");
    }
}
