//! Files as text.

use crate::output::failure::Failure;
use std::borrow::Cow;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Reads UTF-8, or UTF-16 with a byte-order mark.
///
/// # Errors
/// The text is malformed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (_, encoding, true) => Err(format!("the text is not valid {}", encoding.name())),
    }
}

/// Reads a file of at most `mib` MiB. `what` names its content in errors.
pub fn read(what: &str, path: &Path, mib: u64) -> Result<String, Failure> {
    let (name, mut bytes) = (path.display(), Vec::new());
    let refuse = |why| Failure::usage(format!("{name}: {why}")).with("file", name.to_string());
    // Not all of it: a device or a pipe may have no end.
    let read = File::open(path).and_then(|file| file.take((mib << 20) + 1).read_to_end(&mut bytes));
    read.map_err(|error| Failure::io(&format!("read the {what} in"), &name, &error))?;
    if bytes.len() as u64 > mib << 20 {
        return Err(refuse(format!("is longer than {mib} MiB; expected a file with the {what}")));
    }
    // Joined files have a byte-order mark for each part.
    Ok(decode(&bytes).map_err(refuse)?.replace("\n\u{feff}", "\n"))
}
