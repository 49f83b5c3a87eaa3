//! What the bytes of a running node's data directory are used for.

use super::Node;
use crate::inspect::DiskUsage;
use std::io;

impl Node {
    /// What the bytes of a data directory, counted from 0, are used for. Unlike [`DiskUsage::read`] it knows what the open logs have
    /// truncated. Blocks on the disk, because it lists every file.
    ///
    /// # Errors
    /// There is no such data directory, or it cannot be listed.
    pub fn disk_usage(&self, data_dir: usize) -> io::Result<DiskUsage> {
        let dir = self.inner.dirs.get(data_dir).ok_or(io::ErrorKind::NotFound)?;
        let open_log = |name: &str| self.inner.open_log(name)?.shared().usage();
        let reserve = dir.source.reserve();
        DiskUsage::walk(&*self.inner.fs, &dir.path, reserve.held + reserve.substitutes, &open_log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::OsFileSystem;
    use crate::{Log, LogOptions, NewRecord, NodeOptions, Offset, WriteClass};
    use std::path::Path;

    /// Two fit a file of 64 KiB, and leave much of it unused.
    const RECORD: u64 = 20_032;

    fn open(dir: &Path, records: usize) -> (Node, Log) {
        let options =
            NodeOptions { segment_size: 64 << 10, record_max: 32 << 10, ..NodeOptions::default() };
        let options =
            NodeOptions { idle_checkpoint: std::time::Duration::ZERO, compress: false, ..options };
        let node = Node::builder(dir)
            .options(options)
            .without_threads()
            .without_pressure()
            .open()
            .unwrap();
        let log = node.open_log(&"a/b".parse().unwrap(), LogOptions::default()).unwrap();
        for _ in 0..records {
            log.publish(WriteClass::Publish, &[NewRecord::new(&vec![1; 20_000])]).unwrap();
        }
        (node, log)
    }

    #[test]
    fn sealed_files_count_by_their_records_after_a_restart_and_no_log_wakes() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), 5).0.close().unwrap();
        let (node, log) = open(dir.path(), 0);
        let files = log.bytes().on_disk;
        while node.step() {}
        assert!(node.inner.hub.in_use().is_empty());
        for usage in [node.disk_usage(0), DiskUsage::read(&OsFileSystem, dir.path(), 0)] {
            let DiskUsage { live, waiting, unused, .. } = usage.unwrap();
            assert_eq!((live, waiting, unused), (5 * RECORD, 0, files - 5 * RECORD));
        }
        assert!(node.inner.hub.in_use().is_empty());
    }

    #[test]
    fn truncated_records_and_pinned_files_wait() {
        let dir = tempfile::tempdir().unwrap();
        let (node, log) = open(dir.path(), 6);
        let parts = || node.disk_usage(0).map(|usage| (usage.live, usage.waiting)).unwrap();
        let first = log.segments()[0].capacity;
        let mut reader = log.read_from(Offset::ZERO).unwrap();
        reader.next().unwrap().unwrap();
        // The reader's file first stays in the directory, and is then deleted under the reader.
        for left in [4, 2] {
            log.truncate_before(Offset(6 - left)).unwrap();
            assert_eq!(parts(), (left * RECORD, first));
        }
        drop(reader);
        log.truncate_before(Offset(5)).unwrap();
        assert_eq!(parts(), (RECORD, RECORD));
    }
}
