//! What is known of a data directory's own logs, in its file `LOCK`: that there is a broker's catalogue. Where all its logs are
//! missing nothing among them can tell, and the broker would start as a new one, without its queues.
//!
//! `LOCK` is there as long as the directory is, and its first 512 bytes are a process's that serves it. These are the next 512.

use super::{Ends, Extent, apply, encode};
use crate::logs::{CATALOGUE, DIRECTORY};
use crate::tree::CollectTree;
use plimsoll::Offset;
use plimsoll::fs::{FileSystem, Write};
use std::io;
use std::path::Path;

/// Where it begins.
const POSITION: u64 = 512;
/// One sector, which is written whole or not at all.
const LEN: usize = 512;

/// What is noted of a directory, with the catalogue or without: that the first record is there.
#[must_use]
pub fn noted(with_catalogue: bool) -> Ends {
    let names = [DIRECTORY].into_iter().chain(with_catalogue.then_some(CATALOGUE));
    let first = Extent { from: Offset(0), to: Offset(1) };
    names.map(|name| (name.to_owned(), Some(first))).collect_tree()
}

/// Reads what is noted of the data directory `dir`. Nothing is, where that cannot be read: an older version notes nothing, and
/// whatever else stands in the file is harmless. Blocks.
#[must_use]
pub fn read(fs: &dyn FileSystem, dir: &Path) -> Ends {
    let (mut noted, mut bytes) = (Ends::new(), [0; LEN]);
    let read = fs.open_read(&dir.join("LOCK")).and_then(|file| file.read_at(POSITION, &mut bytes));
    if let Ok(len) = read {
        // It changes nothing if it is no such record.
        let _ = apply(&mut noted, &bytes[..len]);
    }
    noted
}

/// Notes that, durably. Whoever calls holds the lock, and the logs have these records for good. Blocks.
///
/// # Errors
/// Of writing.
pub fn write(fs: &dyn FileSystem, dir: &Path, noted: &Ends) -> io::Result<()> {
    let mut bytes = encode(noted).pop().unwrap_or_default();
    if bytes.len() >= LEN {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    bytes.resize(LEN - 1, b' ');
    bytes.push(b'\n');
    let file = fs.open_write(&dir.join("LOCK"))?;
    file.write_and_sync(&[Write { position: POSITION, bytes: &bytes }])
}

/// What is wrong with a directory whose log `name` is known to have had records, and has none.
#[must_use]
pub fn lost(name: &str) -> String {
    format!(
        "{name} is missing or empty, though a broker has kept its queues here: bring the directory's files back. To start \
         without any queue remove the whole data directory. Never restore a node of a cluster: start an empty one with --join"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll::fs::sim::SimFileSystem;

    #[test]
    fn it_is_as_documented() {
        let text = r#"{"v":1,"ends":{"broker/catalogue":[0,1],"broker/directory":[0,1]}}"#;
        assert_eq!(encode(&noted(true)), [text.as_bytes()]);
        let text = r#"{"v":1,"ends":{"broker/directory":[0,1]}}"#;
        assert_eq!(encode(&noted(false)), [text.as_bytes()]);
    }

    #[test]
    fn it_is_read_again_and_whatever_else_stands_there_is_nothing() {
        let (fs, dir) = (SimFileSystem::new(1), Path::new("/data"));
        fs.prepare_dir(dir).unwrap();
        assert_eq!(read(&fs, dir), Ends::new());
        let lock = fs.lock(&dir.join("LOCK")).unwrap();
        assert_eq!(read(&fs, dir), Ends::new());
        write(&fs, dir, &noted(true)).unwrap();
        assert_eq!(read(&fs, dir), noted(true));
        let file = fs.open_write(&dir.join("LOCK")).unwrap();
        // A process that serves the directory writes before it.
        file.write_and_sync(&[Write { position: 0, bytes: &[b'x'; 512] }]).unwrap();
        assert_eq!(read(&fs, dir), noted(true));
        file.write_and_sync(&[Write { position: POSITION, bytes: b"something" }]).unwrap();
        assert_eq!(read(&fs, dir), Ends::new());
        drop(lock);
    }
}
