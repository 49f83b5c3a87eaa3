//! Lines of standard input. They carry payloads, so they are never converted.

use encoding_rs::{Encoding, UTF_8};
use serde::de::IgnoredAny;

/// The line without the byte-order mark of UTF-8.
pub fn without_mark(line: &[u8]) -> &[u8] {
    line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line)
}

/// What to tell the user if the first line has the byte-order mark of UTF-16, whose characters a split at the byte `\n` would cut.
pub fn utf16_advice(first: &[u8]) -> Option<&'static str> {
    let is_utf16 = Encoding::for_bom(first).is_some_and(|(encoding, _)| encoding != UTF_8);
    is_utf16.then_some("the text is in UTF-16; `iconv -f UTF-16 -t UTF-8` converts it")
}

/// A line as text.
///
/// # Errors
/// It is not UTF-8. The error names the first wrong byte, counted from 1.
pub fn utf8(line: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(line).map_err(|error| {
        let at = error.valid_up_to();
        format!(
            "byte {} (0x{:02X}) is not UTF-8; `iconv` converts other encodings",
            at + 1,
            line[at]
        )
    })
}

/// The values in a line of NDJSON, if there are several. That is so where a file without a last newline was joined to the next.
pub fn joined(mut line: &[u8]) -> Option<Vec<&[u8]>> {
    let mut all = Vec::new();
    while !line.is_empty() {
        let mut values = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (value, rest) = line.split_at(values.byte_offset());
        all.push(value);
        line = without_mark(rest.trim_ascii_start()).trim_ascii_start();
    }
    (all.len() > 1).then_some(all)
}
