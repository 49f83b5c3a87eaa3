//! Which files a log takes, and how many.

use super::place::Missing;
use super::reserve::Lack;
use crate::fs::sim::SimFileSystem;
use crate::types::{LogName, SizeClass, WriteClass};
use crate::{LogOptions, NewRecord, Node, NodeOptions};
use std::path::Path;
use std::sync::Arc;

#[test]
fn many_writers_who_lack_one_file_take_one() {
    let fs = SimFileSystem::new(1);
    fs.prepare_dir(Path::new("/data")).unwrap();
    // Its records are alike, and must take their full length.
    let mut options = NodeOptions { compress: false, ..NodeOptions::default() };
    options.limits.pool.prepared = 0;
    let node = Node::builder("/data").options(options).file_system(Arc::new(fs));
    let node = node.without_threads().open().unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    let shared = log.shared();
    let missing = Missing { at: 0, class: SizeClass::Tiny, room: 100 };
    let lack = Lack::new(missing, WriteClass::Publish, &shared.lock());
    for _ in 0..3 {
        shared.reserve(&lack).unwrap();
        // The first one's batch has begun it.
        let begun = shared.lock().reserved.pop_front();
        begun.iter().for_each(|reserved| shared.give_back(reserved));
    }
    assert_eq!(node.stats().pools[0].taken_fresh, 1);
    // Who looks again, and still lacks one, gets one.
    let lack = Lack::new(missing, WriteClass::Publish, &shared.lock());
    shared.reserve(&lack).unwrap();
    assert_eq!(shared.lock().reserved.len(), 1);
}

#[test]
fn a_short_log_takes_little_more_space_than_its_records() {
    let fs = SimFileSystem::new(1);
    fs.prepare_dir(Path::new("/data")).unwrap();
    let node = Node::builder("/data").clock(Arc::new(crate::clock::ManualClock::new(0)));
    let node = node.options(NodeOptions { compress: false, ..NodeOptions::default() });
    let node = node.file_system(Arc::new(fs)).without_threads().open().unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    let sizes = log.shared().sizes;
    assert_eq!(sizes.small / sizes.tiny, 32);
    for count in 1..=sizes.small >> 13 {
        log.publish(WriteClass::Publish, &[NewRecord::new(&[0; 1 << 13])]).unwrap();
        let taken: u64 = log.segments().iter().map(|file| file.capacity).sum();
        assert!(taken <= sizes.tiny + 4 * (count << 13), "{taken} bytes for {count} records");
    }
    // 17 tiny files hold half of what the small one does.
    assert_eq!(log.segments().len(), 18);
}
