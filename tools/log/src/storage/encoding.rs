//! Text files from other systems: byte-order marks, and encodings other than UTF-8.

use crate::output::failure::Failure;
use serde::de::IgnoredAny;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The byte-order mark of UTF-8. It is not part of the text.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// The bytes without a byte-order mark at their beginning.
pub fn without_mark(begin: &[u8]) -> &[u8] {
    begin.strip_prefix(MARK).unwrap_or(begin)
}

/// The encoding of a text that begins with these bytes, if its byte-order mark says that it is not UTF-8.
pub fn marked(begin: &[u8]) -> Option<&'static str> {
    // The mark of UTF-32 begins with that of UTF-16.
    let marks: [(&[u8], &str); 4] = [
        (b"\xff\xfe\0\0", "UTF-32"),
        (b"\0\0\xfe\xff", "UTF-32"),
        (b"\xff\xfe", "UTF-16"),
        (b"\xfe\xff", "UTF-16"),
    ];
    marks.into_iter().find(|(mark, _)| begin.starts_with(mark)).map(|(_, encoding)| encoding)
}

/// The encoding of JSON that begins with these bytes, if it is not UTF-8. JSON begins with an ASCII character, so the zero bytes
/// beside it show the encoding even without a mark.
pub fn of_json(begin: &[u8]) -> Option<&'static str> {
    marked(begin).or(match begin {
        [0, 0, 0, _, ..] => Some("UTF-32BE"),
        [_, 0, 0, 0, ..] => Some("UTF-32LE"),
        [0, _, ..] => Some("UTF-16BE"),
        [_, 0, ..] => Some("UTF-16LE"),
        _ => None,
    })
}

/// Bytes as text.
///
/// # Errors
/// They are not UTF-8. The error names the first wrong byte, counted from 1, and the way out.
pub fn text(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        format!(
            "byte {} (0x{:02X}) is not UTF-8; text from an older Windows program is converted by `iconv -f WINDOWS-1252 -t UTF-8`",
            at + 1,
            bytes[at]
        )
    })
}

/// Reads a file of at most `mib` MiB as `decode` does. `what` names its content in errors.
pub fn read(what: &str, path: &Path, mib: u64) -> Result<String, Failure> {
    let (name, mut bytes) = (path.display(), Vec::new());
    // Not all of it: a device or a pipe may have no end.
    let read = File::open(path).and_then(|file| file.take((mib << 20) + 1).read_to_end(&mut bytes));
    read.map_err(|error| Failure::io(&format!("read the {what} in"), &name, &error))?;
    let text = match bytes.len() as u64 > mib << 20 {
        true => Err(format!("is longer than {mib} MiB; expected a file with the {what}")),
        false => decode(&bytes),
    };
    text.map_err(|why| Failure::usage(format!("{name}: {why}")).with("file", name.to_string()))
}

/// UTF-8 without byte-order marks at the beginning of lines. Joined files have one for each part.
fn decode(bytes: &[u8]) -> Result<String, String> {
    if let Some(encoding) = marked(bytes) {
        return Err(way_out(encoding));
    }
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').map(without_mark);
    let text = |(at, line)| text(line).map_err(|why| format!("line {}: {why}", at + 1));
    lines.enumerate().map(text).collect()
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

/// The sentence about a text in this encoding.
pub fn way_out(encoding: &str) -> String {
    format!(
        "the text is in {encoding}, as Windows tools write it, and not in UTF-8; `iconv -f {encoding} -t UTF-8` converts it"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_mark_names_the_encoding_and_is_no_text() {
        assert_eq!(without_mark("\u{feff}a".as_bytes()), b"a");
        assert_eq!(without_mark(b"a"), b"a");
        for (begin, encoding) in [
            (utf16("\u{feff}a", u16::to_le_bytes), Some("UTF-16")),
            (utf16("\u{feff}a", u16::to_be_bytes), Some("UTF-16")),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), Some("UTF-32")),
            (b"\0\0\xfe\xff\0\0\0a".to_vec(), Some("UTF-32")),
            ("\u{feff}a".into(), None),
            (b"\xff".to_vec(), None),
            (vec![], None),
        ] {
            assert_eq!(marked(&begin), encoding, "{begin:?}");
            assert_eq!(of_json(&begin), encoding, "{begin:?}");
        }
    }

    #[test]
    fn lines_may_begin_with_a_byte_order_mark_and_utf_16_is_named() {
        let two = "\u{feff}a\r\n\u{feff}b = '\u{feff}'";
        assert_eq!(decode(two.as_bytes()).as_deref(), Ok("a\r\nb = '\u{feff}'"));
        for bytes in [b"\xff\xfe[\0", b"\xfe\xff\0["] {
            assert!(decode(bytes).unwrap_err().contains("UTF-16"));
        }
        let error = decode(b"[limits]\n# f\xfcr\n").unwrap_err();
        assert!(error.starts_with("line 2: byte 4 (0xFC) is not UTF-8"), "{error}");
    }

    #[test]
    fn a_byte_that_is_no_text_is_named() {
        assert_eq!(text("café".as_bytes()), Ok("café"));
        for cut in [&b"caf\xe9"[..], b"caf\xc3"] {
            let error = text(cut).unwrap_err();
            assert!(error.starts_with("byte 4 (0x") && error.contains("WINDOWS-1252"), "{error}");
        }
    }

    #[test]
    fn json_in_another_encoding_is_known_without_a_mark() {
        assert_eq!(of_json(&utf16("{}", u16::to_le_bytes)), Some("UTF-16LE"));
        assert_eq!(of_json(&utf16("{}", u16::to_be_bytes)), Some("UTF-16BE"));
        assert_eq!(of_json(b"{\0\0\0"), Some("UTF-32LE"));
        assert_eq!(of_json(b"\0\0\0{"), Some("UTF-32BE"));
        assert_eq!((of_json(b"{}"), of_json("é".as_bytes()), of_json(b"")), (None, None, None));
    }
}
