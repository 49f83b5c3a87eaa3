//! What a broker writes into the file `LOCK` of its data directories: which process holds it, and where that listens. To the
//! engine only the lock counts, and no content. The file stays and is written in place, so a full disk does not matter.

use plimsoll::fs::{FileSystem, OsFileSystem, Write};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// One sector, which is written whole or not at all.
const LEN: usize = 512;

/// The content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Where the broker listens.
    pub url: String,
    /// The data directory, as the broker calls it.
    pub dir: String,
    /// The process, see `process`.
    process: String,
    /// The broker ended in order.
    stopped: bool,
}

impl Holder {
    /// This process, which listens at `url`.
    pub fn new(url: String, dir: &Path) -> Self {
        let process = process(std::process::id()).unwrap_or_default();
        Self { url, dir: dir.display().to_string(), process, stopped: false }
    }

    /// What the last broker wrote here; `None` if none did, or if it cannot be read.
    pub fn read(dir: &Path) -> Option<Self> {
        let file = OsFileSystem.open_read(&dir.join("LOCK")).ok()?;
        let mut bytes = [0; LEN];
        let len = file.read_at(0, &mut bytes).ok()?;
        serde_json::from_slice(&bytes[..len]).ok()
    }

    /// Writes it. The caller holds the lock.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(self)?;
        if bytes.len() >= LEN {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        bytes.resize(LEN - 1, b' ');
        bytes.push(b'\n');
        let file = OsFileSystem.open_write(&dir.join("LOCK"))?;
        file.write_and_sync(&[Write { position: 0, bytes: &bytes }])
    }

    /// Notes that the broker ends in order. The caller still holds the lock.
    pub fn write_stopped(&self, dir: &Path) -> io::Result<()> {
        Self { stopped: true, ..self.clone() }.write(dir)
    }

    /// The broker did not end in order, or has not ended.
    pub fn is_unfinished(&self) -> bool {
        !self.stopped
    }

    /// The process that wrote this still runs, so it is still the one at `url`.
    pub fn is_running(&self) -> bool {
        let id = self.process.split(' ').nth(1).and_then(|id| id.parse().ok());
        !self.stopped && id.and_then(process).is_some_and(|process| process == self.process)
    }
}

/// Names a process for good, as its number alone is used again: the boot, the number, and when it began (the 22nd field of
/// `/proc/PID/stat`, proc_pid_stat(5)).
#[cfg(target_os = "linux")]
fn process(id: u32) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The second field is the program's name in brackets, which may hold anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let began = fields.split_whitespace().nth(19)?;
    Some(format!("{} {id} {began}", boot.trim()))
}

#[cfg(not(target_os = "linux"))]
fn process(id: u32) -> Option<String> {
    let (mut system, pid) = (sysinfo::System::new().ok()?, sysinfo::Pid::from_u32(id));
    system.refresh_processes(sysinfo::ProcessesToUpdate::Some(&[pid]), false);
    Some(format!("- {id} {}", system.process(pid)?.start_time()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_broker_wrote_is_read_again_and_tells_how_it_ended() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert_eq!(Holder::read(dir), None);
        let lock = OsFileSystem.lock(&dir.join("LOCK")).unwrap();
        assert_eq!(Holder::read(dir), None, "as the engine leaves it");
        let holder = Holder::new("http://127.0.0.1:7272".to_owned(), dir);
        holder.write(dir).unwrap();
        let read = Holder::read(dir).unwrap();
        assert_eq!(read, holder);
        assert!(read.is_running() && read.is_unfinished());
        holder.write_stopped(dir).unwrap();
        let read = Holder::read(dir).unwrap();
        assert!(!read.is_running() && !read.is_unfinished());
        drop(lock);
    }

    #[test]
    fn another_process_with_the_same_number_is_not_taken_for_it() {
        let mut holder = Holder::new(String::new(), Path::new("data"));
        assert!(holder.is_running());
        holder.process += "1";
        assert!(!holder.is_running());
        holder.process = String::new();
        assert!(!holder.is_running());
    }
}
