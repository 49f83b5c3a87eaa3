//! What a copy says of its own logs, without a cluster.
#![allow(clippy::disallowed_methods, reason = "a test damages a file")]

use super::*;
use crate::id::NodeId;
use plimsoll::error::ReadError;
use plimsoll::{LogName, LogOptions, NewRecord, NodeOptions, WriteClass};
use std::path::Path;

const SHARD: ShardId = ShardId(0);
const LAYOUT: Layout =
    Layout { shards: 1, shard_of: |_| Some(SHARD), is_small: |_| false, record_max: 1 << 20 };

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
    assert!(matches!(error, Some(ReadError::Damaged(_))), "{error:?}");
    free_before(&mut replica, 3);
    assert!(trouble_in_a_day(mirror).unwrap().contains("damaged"));
    assert!(replica.is_unfit());
    free_before(&mut replica, 4);
    assert!(!replica.is_unfit());
}
