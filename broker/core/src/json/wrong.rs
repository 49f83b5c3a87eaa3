//! What is wrong with JSON, as its writer can mend it: with the field, and the name that was probably meant.

use super::near;
use serde_json::error::Category;
use std::borrow::Cow;

/// What is wrong with this text.
pub fn told(text: &[u8], error: &serde_json::Error) -> String {
    let (line, column) = (error.line(), error.column());
    let said = error.to_string();
    let said = said.strip_suffix(&format!(" at line {line} column {column}")).unwrap_or(&said);
    let mut lines = text.split_inclusive(|byte| *byte == b'\n');
    let before: usize = lines.by_ref().take(line.saturating_sub(1)).map(<[u8]>::len).sum();
    let at = before + column;
    if said == "trailing characters" && text.get(at.saturating_sub(1)) == Some(&b'{') {
        return format!("another object begins at column {column}");
    }
    if error.classify() == Category::Eof {
        return "it ends before its object does".to_owned();
    }
    if error.classify() != Category::Data {
        return match line {
            1 => format!("{said} at column {column}"),
            _ => format!("{said} at line {line} column {column}"),
        };
    }
    let said = plain(said);
    // These name it.
    if said.starts_with("unknown field") || said.contains(" field `") {
        return said;
    }
    match field_at(text, at) {
        Some(field) => format!("{field}: {said}"),
        None => said,
    }
}

/// An error of serde's without the words of its author's trade.
#[must_use]
pub fn plain(said: &str) -> String {
    // Only the broker sets this field of a webhook.
    let said = &*said.replace(", `set_by`", "");
    if let Some(meant) = meant(said) {
        return meant;
    }
    let mut said = Cow::Borrowed(said);
    for (word, plain) in [
        ("invalid type: map", "invalid type: an object"),
        ("invalid type: sequence", "invalid type: an array"),
        ("floating point", "number"),
        ("expected string or map", "expected a string"),
        ("expected variant identifier", "expected a string"),
        ("unknown variant", "unknown value"),
        ("expected u8", "expected a small whole number"),
        ("expected u16", "expected a small whole number"),
        ("expected u32", "expected a whole number, not negative"),
        ("expected u64", "expected a whole number, not negative"),
        ("expected usize", "expected a whole number, not negative"),
        ("expected a sequence", "expected an array"),
        ("expected a map", "expected an object"),
    ] {
        if said.contains(word) {
            said = said.replacen(word, plain, 1).into();
        }
    }
    // The type that it would be in Rust.
    if let Some((before, _)) = said.split_once("expected struct ") {
        return format!("{before}expected an object");
    }
    said.into_owned()
}

/// Of "unknown field `a`, expected one of `b`, `c`": the name that was meant instead of all that there are.
fn meant(said: &str) -> Option<String> {
    let (what, rest) = said.split_once(" `").filter(|(what, _)| what.starts_with("unknown "))?;
    let what = if what == "unknown variant" { "unknown value" } else { what };
    let (name, known) = rest.rsplit_once("`, expected ")?;
    let meant = near::nearest(name, known.split('`').skip(1).step_by(2))?;
    Some(format!("{what} `{name}`; did you mean `{meant}`?"))
}

/// The field of an object that a byte belongs to.
fn field_at(text: &[u8], at: usize) -> Option<&str> {
    let (mut depth, mut begin, mut quoted, mut escaped) = (0, 0, false, false);
    let (mut last, mut field) = (None, None);
    for (here, byte) in text.iter().enumerate().take(at) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = quoted,
            b'"' => {
                quoted = !quoted;
                if quoted { begin = here + 1 } else { last = text.get(begin..here) }
            }
            _ if quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b':' if depth == 1 => field = last,
            _ => {}
        }
    }
    std::str::from_utf8(field?).ok()
}
