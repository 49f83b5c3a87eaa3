//! Writes a backup on a thread of its own, while the next bytes are received and verified.

use std::fs::File;
use std::io::{self, Write};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// So many parts of about a megabyte at most wait for the disk.
const WAITING_MAX: usize = 16;
/// The disk gets so many bytes at once, without a limit of the rate and with one. A broker's sync on the same disk waits behind them.
const STEP: usize = 2 << 20;
const PACED_STEP: usize = 128 << 10;

type Part = Box<dyn AsRef<[u8]> + Send>;

pub(super) struct Writer {
    parts: Option<SyncSender<Part>>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

/// Has the disk begin to write what is before `end`. One large sync at the end would hold up a broker on the same disk.
fn write_behind(file: &File, end: u64) {
    // This waits for nothing, and drops what is written by now from the cache. A pipe refuses it.
    #[cfg(target_os = "linux")]
    let _ = {
        let (from, end) = (end.saturating_sub(32 << 20), end & !0xffff);
        rustix::fs::fadvise(file, from, (end - from).try_into().ok(), rustix::fs::Advice::DontNeed)
    };
    #[cfg(not(target_os = "linux"))]
    let _ = (file, end);
}

impl Writer {
    /// The rate is in bytes a second. The broker reads no faster than this writes.
    pub(super) fn start(mut file: File, rate: Option<u64>) -> io::Result<Self> {
        let (parts, waiting) = sync_channel::<Part>(if rate.is_some() { 1 } else { WAITING_MAX });
        let step = if rate.is_some() { PACED_STEP } else { STEP };
        let write = move || {
            let (mut end, mut begun, mut due) = (0, 0, Instant::now());
            for part in waiting {
                for piece in (*part).as_ref().chunks(step) {
                    file.write_all(piece)?;
                    end += piece.len() as u64;
                    if end - begun < step as u64 {
                        continue;
                    }
                    write_behind(&file, end);
                    if let Some(rate) = rate {
                        // It does not make up for a wait with a burst.
                        let now = Instant::now();
                        due = now
                            .max(due + Duration::from_nanos((end - begun) * 1_000_000_000 / rate));
                        thread::sleep(due - now);
                    }
                    begun = end;
                }
            }
            Ok(())
        };
        let thread = thread::Builder::new().name("backup".into()).spawn(write)?;
        Ok(Self { parts: Some(parts), thread: Some(thread) })
    }

    pub(super) fn write(&mut self, part: Part) -> io::Result<()> {
        let is_sent = self.parts.as_ref().is_some_and(|parts| parts.send(part).is_ok());
        if is_sent { Ok(()) } else { self.finish() }
    }

    /// Waits until all is written.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.parts = None;
        let ended = self.thread.take().and_then(|thread| thread.join().ok());
        ended.unwrap_or_else(|| Err(io::Error::other("its thread has ended")))
    }
}
