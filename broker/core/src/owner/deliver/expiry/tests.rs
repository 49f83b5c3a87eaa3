//! The sweep on a log that was repaired.
#![allow(clippy::disallowed_methods, reason = "a test damages a file")]

use super::*;
use crate::api::Band;
use plimsoll::clock::SystemClock;
use plimsoll::fs::OsFileSystem;
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
use std::fs;
use std::path::Path;
use std::sync::Arc;

fn open(data: &Path) -> (Node, plimsoll::Log) {
    let mut options = NodeOptions::default();
    (options.segment_size, options.compress) = (64 << 10, false);
    let node = Node::builder(data).options(options).open().unwrap();
    let log = node.open_log(&LogName::new("jobs").unwrap(), LogOptions::default()).unwrap();
    (node, log)
}

/// A cursor in a gap was an error, which was logged and retried every second.
#[test]
fn a_gap_that_a_repair_declared_is_left_to_delivery() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    {
        let (_node, log) = open(&data);
        // Four files.
        for _ in 0..50 {
            log.publish(WriteClass::Coordination, &[NewRecord::new(&[7; 4_000])]).unwrap();
        }
    }
    let files = fs::read_dir(data.join("logs/jobs")).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|file| file.extension().is_some_and(|end| end == "seg")).collect();
    files.sort();
    fs::write(&files[1], vec![0x55; 64 << 10]).unwrap();
    plimsoll::repair::repair(&OsFileSystem, &SystemClock, &data, None).unwrap();

    let (_node, log) = open(&data);
    let is_gone = |at: &Offset| matches!(log.read_from(*at), Err(ReadError::Gone { .. }));
    let place = Place { band: Band::DEFAULT, offset: (0..50).map(Offset).find(is_gone).unwrap() };
    let mut swept = Swept::default();
    let log = crate::logs::Log::Local(log);
    let log = LaneLog::new(place.band, (log.clone(), Arc::default()), Default::default(), log);
    look_from(&log, place, &Time::in_boot(Arc::new(SystemClock), 1), &mut swept).unwrap();
    assert!(swept.over.is_empty());
    assert_eq!(swept.alive, [(place, NEVER)]);
}
