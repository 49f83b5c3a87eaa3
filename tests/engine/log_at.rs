//! Appends that name their offset.

use plimsoll::error::AppendError;
use plimsoll::fs::sim::{Fault, OpKind, SimFileSystem, What};
use plimsoll::permit::{Decision, Permit};
use plimsoll::{Log, LogName, LogOptions, NewRecord, Node, Offset, Record, WriteClass};
use std::sync::Arc;

const ONE: [NewRecord<'_>; 1] = [NewRecord::new(b"one")];

fn open() -> (SimFileSystem, Node, Log) {
    let fs = SimFileSystem::new(1);
    fs.prepare_dir("/data").unwrap();
    let node = Node::builder("/data").file_system(Arc::new(fs.process())).without_threads();
    let node = node.open().unwrap();
    let log = node.open_log(&LogName::new("log").unwrap(), LogOptions::default()).unwrap();
    (fs, node, log)
}

fn permit(log: &Log) -> Permit {
    let Decision::Admit(permit) = log.admit(WriteClass::Acknowledge, 100) else {
        panic!("refused")
    };
    permit
}

#[test]
fn a_batch_that_fails_takes_those_behind_it_along() {
    let (fs, _node, log) = open();
    log.publish(WriteClass::Acknowledge, &ONE).unwrap();
    let append = |at| log.try_append_at(Offset(at), &permit(&log), &ONE);
    let (second, third) = (append(1).unwrap(), append(2).unwrap());
    fs.inject(Fault::nth(OpKind::Write, 0, What::Errno(5)));
    assert!(second.wait().is_err() && third.wait().is_err());
    // The log has healed, and would take an ordinary append.
    assert!(log.is_healthy());
    let late = append(3).unwrap_err();
    assert!(
        matches!(late, AppendError::WrongOffset { expected: Offset(3), next: Offset(1) }),
        "{late}"
    );
    assert_eq!(append(1).unwrap().wait().unwrap().first, Offset(1));
}

#[test]
fn a_log_that_cannot_heal_is_not_healthy() {
    let (fs, _node, log) = open();
    log.publish(WriteClass::Acknowledge, &ONE).unwrap();
    fs.inject(Fault::nth(OpKind::Write, 0, What::Errno(28)).forever());
    log.publish(WriteClass::Acknowledge, &ONE).unwrap_err();
    assert!(!log.is_healthy());
}

#[test]
fn copies_keep_their_offsets_and_times() {
    let (_fs, _node, log) = open();
    let copy =
        |at| Record { offset: Offset(at), millis: 70 + at, headers: vec![1], payload: vec![2] };
    for wrong in [[1, 2], [0, 2], [0, 0]] {
        let refused = log.append_copies(permit(&log), &wrong.map(copy)).unwrap_err();
        assert!(matches!(refused, AppendError::WrongOffset { .. }), "{refused}");
    }
    log.append_copies(permit(&log), &[0, 1].map(copy)).unwrap().wait().unwrap();
    let mut reader = log.read_from(Offset(0)).unwrap();
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| reader.next().unwrap())), [0, 1].map(copy));
    assert_eq!(log.offset_for_time(71).unwrap(), Offset(1));
}
