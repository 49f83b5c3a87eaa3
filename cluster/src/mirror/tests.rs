//! What a copy says of its own logs, without a cluster.
#![allow(clippy::disallowed_methods, reason = "a test damages a file")]

use super::*;
use crate::id::NodeId;
use plimsoll::error::ReadError;
use plimsoll::{LogName, LogOptions, NewRecord, NodeOptions, WriteClass};
use std::path::Path;

const SHARD: ShardId = ShardId(0);
const LAYOUT: Layout = Layout {
    shards: 1,
    shard_of: |_| Some(SHARD),
    is_small: |_| false,
    record_max: 1 << 20,
    replace: |_, _, _| Vec::new(),
    is_substitute: |_| false,
};

/// An engine whose log `a` has ten records, and a flipped bit in record 3.
fn damaged(dir: &Path) -> Node {
    let engine = Node::open(dir, NodeOptions::default()).unwrap();
    let log = engine.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    for nth in 0..10 {
        log.publish(WriteClass::Publish, &[NewRecord::new(format!("record {nth}").as_bytes())])
            .unwrap();
    }
    let file = dir.join("logs/a").read_dir().unwrap().next().unwrap().unwrap().path();
    engine.close().unwrap();
    // A start reads only the end of a long log. Here it must not find the damage either.
    let engine = Node::open(dir, NodeOptions::default()).unwrap();
    engine.open_log(log.name(), LogOptions::default()).unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    let at = bytes.windows(8).position(|of| of == b"record 3").unwrap();
    bytes[at] ^= 1;
    std::fs::write(file, bytes).unwrap();
    engine
}

fn free_before(replica: &mut Replica, floor: u64) {
    let list = List { version: floor, logs: [("a".to_owned(), floor..10)].into() };
    replica.restore(Position::default(), &list.encode()).unwrap();
}

fn trouble_in_a_day(mirror: &Mirror) -> Option<String> {
    mirror.state().trouble(SystemClock.elapsed() + Duration::from_secs(86_400)).cloned()
}

#[test]
fn damage_that_a_read_finds_is_shown_until_its_record_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = Mirrors::open(&damaged(dir.path()), LAYOUT).unwrap();
    let mut replica = mirrors.machine(SHARD, CopyId { node: NodeId(1), since: 1 });
    free_before(&mut replica, 0);
    let mirror = mirrors.get(SHARD).unwrap();
    assert_eq!(trouble_in_a_day(mirror), None);
    let mut reader = Reader::new(mirror, "a".into(), 0).unwrap();
    let error = (0..10).find_map(|_| reader.next_with(|_, _, _| ()).err());
    // Another copy may have the record, so this one does not call it lost.
    assert!(matches!(error, Some(ReadError::Disk(_))), "{error:?}");
    free_before(&mut replica, 3);
    assert!(trouble_in_a_day(mirror).unwrap().contains("damaged"));
    assert!(replica.is_unfit());
    free_before(&mut replica, 4);
    assert!(!replica.is_unfit());
}

#[tokio::test]
async fn a_leader_waits_for_missing_records_but_not_for_those_of_a_damaged_log() {
    let dir = tempfile::tempdir().unwrap();
    damaged(dir.path()).close().unwrap();
    let engine = Node::open(dir.path(), NodeOptions::default()).unwrap();
    let mirrors = Mirrors::open(&engine, LAYOUT).unwrap();
    let mut replica = mirrors.machine(SHARD, CopyId { node: NodeId(1), since: 1 });
    for (name, serves) in [("a", true), ("missing", false)] {
        let list = List { version: 1, logs: [(name.to_owned(), 0..20)].into() };
        replica.restore(Position::default(), &list.encode()).unwrap();
        replica.set_lead(Some(1));
        assert!(mirrors.progress(SHARD).lacking > 0);
        let lead = tokio::time::timeout(Duration::ZERO, mirrors.lead(SHARD)).await;
        assert_eq!(lead.is_ok(), serves, "{name}");
        if let Ok(lead) = lead {
            let error = lead.open(&LogName::new(name).unwrap()).unwrap_err();
            assert!(error.to_string().contains("damaged"), "{error}");
        }
    }
}

#[test]
fn records_that_differ_from_the_committed_ones_are_found_and_never_read() {
    let dir = tempfile::tempdir().unwrap();
    let mirrors = Mirrors::open(&damaged(dir.path()), LAYOUT).unwrap();
    let mut replica = mirrors.machine(SHARD, CopyId { node: NodeId(1), since: 1 });
    let list = List { version: 1, logs: [("a".to_owned(), 5..8)].into() };
    replica.restore(Position::default(), &list.encode()).unwrap();
    let (mut entry, name) = (Vec::new(), LogName::new("a").unwrap());
    op::put_append(&mut entry, &name, 8, [(1, NewRecord::new(b"another"))].into_iter());
    replica.apply(Position { index: 2, term: 1 }, &entry.into()).unwrap();
    let mirror = mirrors.get(SHARD).unwrap();
    for _ in 0..2 {
        assert!(mirror.round().unwrap_err().contains("record 8 of a differs"));
    }
    assert!(Reader::new(mirror, "a".into(), 8).is_err() && replica.is_unfit());
    replica.snapshot();
    assert!(!replica.is_saved());
}

#[test]
fn a_leader_that_has_failed_for_its_damage_is_fit_again_when_those_records_are_freed() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::default();
    (options.segment_size, options.compress) = (1 << 20, false);
    let (engine, name) = (Node::open(dir.path(), options).unwrap(), LogName::new("a").unwrap());
    let log = engine.open_log(&name, LogOptions::default()).unwrap();
    for _ in 0..10 {
        log.publish(WriteClass::Publish, &[NewRecord::new(&vec![1; 300_000])]).unwrap();
    }
    log.truncate_before(plimsoll::Offset(5)).unwrap();
    let mirrors = Mirrors::open(&engine, LAYOUT).unwrap();
    let mut replica = mirrors.machine(SHARD, CopyId { node: NodeId(1), since: 1 });
    free_before(&mut replica, 0);
    replica.set_lead(Some(1));
    let lead = mirrors.present_lead(SHARD).unwrap();
    // As the broker does when it cannot load a shard.
    lead.fail(lead.open(&name).unwrap_err().to_string());
    replica.set_lead(None);
    assert!(mirrors.progress(SHARD).trouble.unwrap().contains("lacks records 0 to"));
    free_before(&mut replica, 5);
    assert_eq!(mirrors.progress(SHARD).trouble, None);

    // Any other cause may still be there.
    replica.set_lead(Some(2));
    mirrors.present_lead(SHARD).unwrap().fail("another cause".into());
    free_before(&mut replica, 10);
    assert!(replica.is_unfit());
}

#[test]
#[cfg(all(feature = "planted", debug_assertions))]
fn planted_faults_of_damage_are_found() {
    planted::set(Some(Fault::DamageIsFinal));
    let test = damage_that_a_read_finds_is_shown_until_its_record_is_freed;
    assert!(std::panic::catch_unwind(test).is_err());
    planted::set(Some(Fault::FailureOutlivesDamage));
    let test = a_leader_that_has_failed_for_its_damage_is_fit_again_when_those_records_are_freed;
    assert!(std::panic::catch_unwind(test).is_err());
    planted::set(None);
}

#[test]
fn passing_over_records_must_save_more_than_the_file_that_is_lost() {
    // With its head, each takes 1,000 bytes.
    let records = (0..100).map(|_| (0, NewRecord::new(&[0; 986])));
    let (mut entry, mut logs) = (Vec::new(), Logs::default());
    op::put_append(&mut entry, &LogName::new("a").unwrap(), 0, records);
    logs.apply(1, entry.into(), |_| ()).unwrap();
    let held = logs.all.get_mut("a").unwrap();
    held.forget_before(80);
    assert_eq!(held.saved_by_truncating(50, 0..80, 0), 0);
    assert_eq!(held.saved_by_truncating(90, 0..80, 0), 10_000);
    assert_eq!(held.saved_by_truncating(90, 0..80, 6_000), 4_000);
    assert_eq!(held.saved_by_truncating(90, 0..80, 64_000), 0);
    assert_eq!(held.saved_by_truncating(90, 0..80, 5_000), 10_000, "the log has taken 16 files");
    held.floor = 81;
    held.forget_before(81);
    assert_eq!(held.saved_by_truncating(90, 0..80, 64_000), 9_000, "it has a gap already");
}

#[test]
fn unwritten_records_outlast_snapshots_that_leave_gaps() {
    let append = |first| {
        let records = (0..5_u32).map(|nth| (first + u64::from(nth), NewRecord::new(b"x")));
        let mut entry = vec![op::NOTHING];
        op::put_append(&mut entry, &LogName::new("a").unwrap(), first, records);
        Bytes::from(entry)
    };
    let snapshot = |range| Logs::new(List { version: 1, logs: [("a".to_owned(), range)].into() });
    // Records 10 to 15 are only in its Raft log.
    let mut old = snapshot(0..10);
    old.apply(2, append(10), |_| ()).unwrap();
    assert_eq!(old.shortfall(&[("a".into(), 10..15)]), Shortfall::Unwritten);
    for lacking in [5..15, 14..30, 15..30] {
        assert_eq!(old.shortfall(&[("a".into(), lacking)]), Shortfall::Missing);
    }
    let (mut next, mut running, mut started) =
        (snapshot(0..20), snapshot(12..30), snapshot(12..30));
    assert!(next.take_tails(|name| old.all.remove(name), |_| 10));
    next.apply(3, append(20), |_| ()).unwrap();
    assert!(running.take_tails(|name| next.all.remove(name), |_| 10));
    started.recover(&[append(10), append(20)], |_| 10);
    for mut logs in [running, started] {
        let held = logs.all.get_mut("a").unwrap();
        let kept =
            (0..31).filter(|at| held.tail_from(*at).next().is_some_and(|of| of.millis == *at));
        assert_eq!(Vec::from_iter(kept), [12, 13, 14, 20, 21, 22, 23, 24]);
        assert_eq!(held.tail_from(12).count(), 3);
        held.forget_before(25);
        assert_eq!(held.unwritten_bytes(), 0);
    }
}
