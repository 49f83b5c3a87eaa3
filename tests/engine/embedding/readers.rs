//! A reader at the end of its log.

use super::*;
use plimsoll::error::{ReadError, Stopped};
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use plimsoll::inspect::LogReader;
use plimsoll::{Reader, Retention};
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

#[test]
fn a_read_only_log_ends_with_an_error_if_it_hides_records() {
    for is_closed in [false, true] {
        let (fs, _, node) = simulated();
        (0..2).for_each(|_| _ = put(&open(&node, "a"), 5, b"x"));
        if is_closed {
            node.close().unwrap();
        }
        fs.process_death();
        let node = on(&fs).without_threads().open().unwrap();
        fs.inject(Fault::nth(OpKind::SyncDir, 0, What::Errno(28)));
        let log = open(&node, "a");
        assert!(matches!(log.stopped(), Some(Stopped::ReadOnly(_))));
        let mut reader = log.read_from(Offset(0)).unwrap();
        for error in [
            reader.scan(|_| ControlFlow::<()>::Continue(())).err(),
            reader.next().err(),
            reader.wait(Duration::ZERO).err(),
            log.last().err(),
            log.read_from(Offset(7)).err(),
            log.offset_for_time(u64::MAX).err(),
        ] {
            let is_told = matches!(error, Some(ReadError::Stopped(Stopped::ReadOnly(_))));
            assert!(if is_closed { error.is_none() } else { is_told }, "{error:?}");
        }
        assert!(poll(pin!(reader.ready())).unwrap().is_err());
        assert_eq!(reader.position(), Offset(if is_closed { 10 } else { 5 }));
        assert_eq!(open(&node, "a").last().unwrap().unwrap().offset, Offset(9));
    }
}

#[test]
fn a_reader_at_the_end_pins_no_file() {
    let ways: [fn(&Log, &mut Reader); 5] = [
        |_, reader| assert!(reader.next().unwrap().is_some()),
        |_, reader| while reader.next().unwrap().is_some() {},
        |log, reader| {
            put(log, 1, b"x");
            log.retain(Retention::default().bytes(0)).unwrap();
            reader.next().unwrap();
            assert!(matches!(reader.next(), Err(ReadError::Gone { .. })));
        },
        |log, reader| {
            log.truncate_from(reader.position()).unwrap();
            assert!(poll(pin!(reader.ready())).is_none());
        },
        |log, reader| {
            log.truncate_from(reader.position()).unwrap();
            assert!(!reader.wait(Duration::ZERO).unwrap());
        },
    ];
    for (nth, way) in ways.into_iter().enumerate() {
        let (_, _, node) = simulated();
        let log = open(&node, "a");
        put(&log, 2, b"x");
        let mut reader = log.read_from(Offset(0)).unwrap();
        reader.next().unwrap();
        way(&log, &mut reader);
        log.retain(Retention::default().bytes(0)).unwrap();
        assert_eq!((log.head(), node.stats().pinned_bytes), (log.durable(), 0), "way {nth}");
        if put(&log, 1, b"more") == reader.position() {
            assert_eq!(reader.next().unwrap().unwrap().payload, b"more");
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_reader_of_the_directory_keeps_no_file_open_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(dir.path(), options()).unwrap();
    put(&open(&node, "a"), 2, b"x");
    node.close().unwrap();
    let log = dir.path().canonicalize().unwrap().join("logs/a");
    let mut reader = LogReader::open(Arc::new(plimsoll::fs::OsFileSystem), &log, None).unwrap();
    for expected in [1, 0] {
        reader.next().unwrap().unwrap();
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
        let files = descriptors.filter_map(|entry| entry.ok()?.path().read_link().ok());
        assert_eq!(files.filter(|file| file.starts_with(&log)).count(), expected);
    }
}

/// Closes a log when a file is opened for reading.
#[derive(Debug)]
struct ClosesOnOpen(SimFileSystem, Mutex<Option<Node>>);

impl ClosesOnOpen {
    fn call(&self) -> &SimFileSystem {
        &self.0
    }
}

impl FileSystem for ClosesOnOpen {
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let (file, node) = (self.0.open_read(path), self.1.lock().unwrap().take());
        node.inspect(|node| node.close_log(&"a".parse().unwrap()).unwrap());
        file
    }

    forward!();
}

#[test]
fn a_read_that_meets_a_close_is_told_of_the_close() {
    let fs = Arc::new(ClosesOnOpen(SimFileSystem::new(1), None.into()));
    let node = on(&fs.0).file_system(fs.clone()).without_threads().open().unwrap();
    let log = open(&node, "a");
    (0..100).for_each(|_| _ = put(&log, 10, &[7; 1_000]));
    node.close_log(log.name()).unwrap();
    let log = open(&node, "a");
    let mut reader = log.read_from(Offset(100)).unwrap();
    *fs.1.lock().unwrap() = Some(node.clone());
    let read = reader.next();
    assert!(matches!(read, Err(ReadError::Stopped(Stopped::Closed))), "{read:?}");
}
