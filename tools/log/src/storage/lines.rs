//! Lines for a stream that may be full, closed or read by nobody. One thread writes them, and nobody else waits.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// Bytes of lines that wait to be written. Lines beyond that are counted and dropped.
const WAITING_MAX: usize = 1 << 20;
/// While lines are missing and no new one comes, the writer tries this often to say so.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The sending side. Cheap to clone; no call blocks, except [`Lines::flush`], which says for how long.
#[derive(Clone, Debug)]
pub struct Lines {
    sender: Sender<Entry>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Bytes that wait to be written.
    waiting: AtomicUsize,
    /// Lines that were dropped, and that the writer has not taken note of.
    dropped: AtomicU64,
}

#[derive(Debug)]
enum Entry {
    Line(Vec<u8>),
    /// From here on lines were dropped.
    Gap,
    /// Everything before this was written or counted.
    Flush(Sender<()>),
}

impl Lines {
    /// Starts the thread. `tell` makes the line that says how many lines are missing.
    pub fn start(
        to: impl Write + Send + 'static,
        tell: impl Fn(u64) -> Vec<u8> + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, receiver) = channel();
        let counts = Arc::new(Counts::default());
        let output = Output { to, tell, missing: 0, cut: false };
        let writer = Arc::clone(&counts);
        std::thread::Builder::new()
            .name("lines".to_owned())
            .spawn(move || run(&receiver, &writer, output))?;
        Ok(Self { sender, counts })
    }

    /// Adds a line, which ends with its line break.
    pub fn push(&self, line: Vec<u8>) {
        let len = line.len();
        let before = self.counts.waiting.fetch_add(len, Ordering::Relaxed);
        // The writer lives as long as a sender does.
        if before.saturating_add(len) <= WAITING_MAX {
            let _ = self.sender.send(Entry::Line(line));
            return;
        }
        self.counts.waiting.fetch_sub(len, Ordering::Relaxed);
        if self.counts.dropped.fetch_add(1, Ordering::Relaxed) == 0 {
            let _ = self.sender.send(Entry::Gap);
        }
    }

    /// Waits until all lines are written or counted as missing, but no longer than `limit`.
    pub fn flush(&self, limit: Duration) {
        let (done, waits) = channel();
        let _ = self.sender.send(Entry::Flush(done));
        let _ = waits.recv_timeout(limit);
    }
}

fn run<W: Write, T: Fn(u64) -> Vec<u8>>(
    entries: &Receiver<Entry>,
    counts: &Counts,
    mut output: Output<W, T>,
) {
    loop {
        let entry = match output.missing {
            0 => entries.recv().map_err(|_| RecvTimeoutError::Disconnected),
            _ => entries.recv_timeout(TELL_EVERY),
        };
        match entry {
            Ok(Entry::Line(line)) => {
                output.line(&line);
                counts.waiting.fetch_sub(line.len(), Ordering::Relaxed);
            }
            Ok(Entry::Gap) => output.missing += counts.dropped.swap(0, Ordering::Relaxed),
            Ok(Entry::Flush(done)) => {
                output.tell_missing();
                let _ = done.send(());
            }
            Err(RecvTimeoutError::Timeout) => {
                output.tell_missing();
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// The writing side: it remembers what could not be written.
struct Output<W, T> {
    to: W,
    tell: T,
    missing: u64,
    /// The last line was cut short, so the next one needs a line break first.
    cut: bool,
}

impl<W: Write, T: Fn(u64) -> Vec<u8>> Output<W, T> {
    fn line(&mut self, line: &[u8]) {
        if !(self.tell_missing() && self.write(line)) {
            self.missing += 1;
        }
    }

    /// Says how many lines are missing, if any are; `false` if that cannot be written either.
    fn tell_missing(&mut self) -> bool {
        if self.missing > 0 {
            let line = (self.tell)(self.missing);
            if !self.write(&line) {
                return false;
            }
            self.missing = 0;
        }
        true
    }

    fn write(&mut self, line: &[u8]) -> bool {
        if self.cut {
            if self.write_part(b"\n") == 0 {
                return false;
            }
            self.cut = false;
        }
        let written = self.write_part(line);
        self.cut = written > 0 && written < line.len();
        written == line.len()
    }

    /// Writes as much as it can.
    fn write_part(&mut self, bytes: &[u8]) -> usize {
        let mut written = 0;
        while written < bytes.len() {
            match self.to.write(&bytes[written..]) {
                Ok(0) => break,
                Ok(more) => written += more,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        written
    }
}

/// A standard stream, past the lock and the buffer that the rest of the process may use. Its writes wait for as long as it
/// takes, also where another process has made the stream non-blocking.
#[derive(Debug)]
pub struct Stream(File);

impl Stream {
    /// A second descriptor of the stream.
    pub fn of(stream: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self(File::from(stream.try_clone_to_owned()?)))
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        use rustix::event::{PollFd, PollFlags, poll};
        loop {
            match self.0.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    poll(&mut [PollFd::from_borrowed_fd(self.0.as_fd(), PollFlags::OUT)], None)?;
                }
                other => return other,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Mutex, MutexGuard};

    /// A file on a disk with room for so many bytes.
    #[derive(Clone, Debug, Default)]
    struct Disk(Arc<Mutex<(usize, Vec<u8>)>>);

    impl Disk {
        fn lock(&self) -> MutexGuard<'_, (usize, Vec<u8>)> {
            self.0.lock().unwrap()
        }

        fn text(&self) -> String {
            String::from_utf8(self.lock().1.clone()).unwrap()
        }
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (room, file) = &mut *self.lock();
            let len = bytes.len().min(*room);
            if len == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            *room -= len;
            file.extend_from_slice(&bytes[..len]);
            Ok(len)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn tell(missing: u64) -> Vec<u8> {
        format!("{missing} missing\n").into_bytes()
    }

    #[test]
    fn lines_that_a_full_disk_refused_are_told_when_there_is_room() {
        let disk = Disk::default();
        disk.lock().0 = 9;
        let mut output = Output { to: disk.clone(), tell, missing: 0, cut: false };
        for line in ["one\n", "two two\n", "three\n", "four\n"] {
            output.line(line.as_bytes());
        }
        assert_eq!((disk.text().as_str(), output.missing), ("one\ntwo t", 3));
        disk.lock().0 = 1000;
        output.line(b"five\n");
        output.line(b"six\n");
        assert_eq!(disk.text(), "one\ntwo t\n3 missing\nfive\nsix\n");
    }

    /// A reader that takes a line only when it is told to.
    struct Pipe(Receiver<()>, Disk);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            self.1.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn nobody_waits_for_a_reader_that_takes_nothing_and_what_it_missed_is_told() {
        let disk = Disk::default();
        disk.lock().0 = usize::MAX;
        let (read, reader) = channel();
        let lines = Lines::start(Pipe(reader, disk.clone()), tell).unwrap();
        let line = vec![b'x'; WAITING_MAX / 4];
        // It returns, though not a byte is taken. Four fit.
        (0..10).for_each(|_| lines.push(line.clone()));
        lines.flush(Duration::from_millis(1));
        drop(read);
        lines.flush(Duration::MAX);
        lines.push(b"after\n".to_vec());
        lines.flush(Duration::MAX);
        let text = disk.text();
        assert_eq!(text.trim_start_matches('x'), "6 missing\nafter\n");
        assert_eq!(text.matches('x').count(), WAITING_MAX);
    }
}
