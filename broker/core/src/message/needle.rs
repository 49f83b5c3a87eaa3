//! A text as somebody has typed it into a search, and how some bytes have it. Pure.

use crate::api::Fit;
use memchr::memmem::Finder;
use std::ops::Range;

/// So many bytes on each side tell whether a text is whole.
const NEIGHBOURS: usize = 32;
const SEPARATORS: [char; 2] = [':', '='];

#[derive(Debug)]
pub(super) struct Needle {
    spellings: Vec<Finder<'static>>,
    /// The text, if it may mean a header and its value.
    pub(super) pair: Option<String>,
}

impl Needle {
    pub(super) fn exactly(text: &str) -> Self {
        Self { spellings: vec![Finder::new(text).into_owned()], pair: None }
    }

    /// Also as JSON has it: escaped, and `NAME=VALUE` as a field.
    pub(super) fn as_meant(text: &str) -> Self {
        let mut all = vec![text.to_owned(), text.replace('\\', "\\\\").replace('"', "\\\"")];
        let pair = text.split_once(SEPARATORS);
        if let Some(pair) = pair {
            let [name, value] = <[&str; 2]>::from(pair).map(|of| of.trim().trim_matches('"'));
            for colon in [":", ": ", " : "] {
                all.extend(["", "\""].map(|mark| format!("\"{name}\"{colon}{mark}{value}{mark}")));
            }
        }
        let escaped = Vec::from_iter(all.iter().flat_map(|of| escaped(of)));
        all.extend(escaped);
        all.sort_unstable();
        all.dedup();
        let spellings = all.iter().map(|of| Finder::new(of).into_owned()).collect();
        Self { spellings, pair: pair.map(|_| text.to_owned()) }
    }

    pub(super) fn is_in(&self, bytes: &[u8]) -> bool {
        self.spellings.iter().any(|of| of.find(bytes).is_some())
    }

    /// The first place where it is whole, or else the first one.
    pub(super) fn find(&self, bytes: &[u8]) -> Option<(Fit, Range<usize>)> {
        let mut first = None;
        for spelling in &self.spellings {
            for start in spelling.find_iter(bytes) {
                let place = start..start + spelling.needle().len();
                if is_whole(&bytes[..start], spelling.needle(), &bytes[place.end..]) {
                    return Some((Fit::Whole, place));
                }
                first.get_or_insert((Fit::Inside, place));
            }
        }
        first
    }
}

/// As common writers of JSON escape it: all but ASCII, slashes too, what is special in HTML, and both in upper case.
fn escaped(text: &str) -> [String; 4] {
    let with = |escapes: fn(char) -> bool, unit: fn(&u16) -> String| -> String {
        let one = |of: char| match escapes(of) {
            true => of.encode_utf16(&mut [0; 2]).iter().map(unit).collect(),
            false => of.to_string(),
        };
        text.chars().map(one).collect()
    };
    let lower = |unit: &u16| format!("\\u{unit:04x}");
    let ascii = with(|of| !of.is_ascii(), lower);
    [
        ascii.replace('/', "\\/"),
        ascii,
        with(|of| "<>&".contains(of), lower),
        with(|of| !of.is_ascii() || "<>&'+`".contains(of), |unit| format!("\\u{unit:04X}")),
    ]
}

fn is_whole(before: &[u8], text: &[u8], after: &[u8]) -> bool {
    let (before, after) = (before.iter().rev().copied(), after.iter().copied());
    // One random UUID in 4,096 has 4711 between two hyphens.
    let is_in_uuid = is_hex_group(before.clone())
        && is_hex_group(after.clone())
        && hyphens(before.clone()) + hyphens(after.clone()) >= 4;
    !(is_in_uuid || goes_on(text.first(), before) || goes_on(text.last(), after))
}

fn hyphens(beside: impl Iterator<Item = u8>) -> usize {
    let run = beside.take(NEIGHBOURS).take_while(|of| of.is_ascii_hexdigit() || *of == b'-');
    run.filter(|of| *of == b'-').count()
}

fn is_hex_group(mut beside: impl Iterator<Item = u8>) -> bool {
    beside.next() == Some(b'-') && beside.take(4).filter(u8::is_ascii_hexdigit).count() == 4
}

/// Whether a word or a number goes on beyond its edge. Letters alone end a number, as in `INV4711`.
fn goes_on(edge: Option<&u8>, beside: impl Iterator<Item = u8>) -> bool {
    let mut beside = beside.take(NEIGHBOURS).peekable();
    match edge {
        Some(b'0'..=b'9') if beside.peek() == Some(&b'.') => {
            beside.nth(1).is_some_and(|of| of.is_ascii_digit())
        }
        Some(b'0'..=b'9') => {
            beside.take_while(u8::is_ascii_alphanumeric).any(|of| of.is_ascii_digit())
        }
        _ => {
            edge.is_some_and(u8::is_ascii_alphabetic)
                && beside.peek().is_some_and(u8::is_ascii_alphanumeric)
        }
    }
}

/// Whether `NAME`, `NAME:VALUE` or `NAME=VALUE` means this header.
pub(super) fn means_header(typed: &str, name: &str, value: &str) -> bool {
    let split = typed.trim_start().split_at_checked(name.trim_start().len());
    split.is_some_and(|(start, rest)| {
        let (rest, is_value) = (rest.trim_start(), |typed: &str| typed.trim() == value.trim());
        start.eq_ignore_ascii_case(name.trim_start())
            && (rest.is_empty() || rest.strip_prefix(SEPARATORS).is_some_and(is_value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_whole_however_it_is_written() {
        for (typed, written) in [
            ("4711", "INV-2026-4711-0001"),
            ("AT&T", r"AT\u0026T"),
            ("2026/17", r"2026\/17"),
            ("René", r"Ren\u00E9"),
            ("order=88", r#""order" : 88"#),
        ] {
            assert!(
                matches!(Needle::as_meant(typed).find(written.as_bytes()), Some((Fit::Whole, _))),
                "{typed}"
            );
        }
    }
}
