use super::*;
use plimsoll::error::OpenError;
use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, OsFileSystem, Space};
use plimsoll::inspect::{self, Outcome};
use plimsoll::pressure::SystemMemory;
use plimsoll::{Level, LimitReason};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

#[test]
fn a_data_directory_may_lack_its_parents_or_be_a_link_that_changes() {
    let top = tempfile::tempdir().unwrap();
    let (real, link) = (top.path().join("var/app/wal"), top.path().join("link"));
    symlink(&real, &link).unwrap();
    // Its disk may not be mounted.
    assert!(Node::open(&link, options()).is_err() && !top.path().join("var").exists());
    Node::open(&real, options()).unwrap().close().unwrap();
    let node = Node::open(&link, options()).unwrap();
    assert_eq!(
        inspect::verify(Arc::new(OsFileSystem), &link, &|| {}, &mut |_| {}).outcome,
        Outcome::Clean
    );
    fs::remove_file(&link).unwrap();
    put(&open(&node, "a"), 100, &[0; 1_000]);
    assert_eq!(node.pressure().disks[0].dirs, [link]);
    node.close().unwrap();
    assert_eq!(open(&Node::open(&real, options()).unwrap(), "a").durable(), Offset(100));
}

#[test]
fn hidden_files_are_ignored_everywhere() {
    let top = tempfile::tempdir().unwrap();
    let hidden = ["", "logs", "logs/a", "logs/a/b", "spares", "quarantine"]
        .map(|dir| top.path().join(dir).join(".DS_Store"));
    fs::write(&hidden[0], "x").unwrap();
    for end in 0..2 {
        let node = Node::open(top.path(), options()).unwrap();
        assert_eq!(put(&open(&node, "a/b"), 1, b"x"), Offset(end));
        node.close().unwrap();
        assert!(end == 0 || hidden.iter().all(|file| file.exists()));
        hidden.iter().for_each(|file| fs::write(file, "x").unwrap());
    }
    assert_eq!(
        inspect::verify(Arc::new(OsFileSystem), top.path(), &|| {}, &mut |_| {}).findings,
        []
    );
}

/// Ignores the case of names, and keeps the one that they were made with.
#[derive(Debug)]
struct IgnoringCase(SimFileSystem);

impl IgnoringCase {
    fn stored(&self, path: &Path) -> PathBuf {
        let mut stored = PathBuf::new();
        for part in path {
            let same = self
                .0
                .list(&stored)
                .unwrap_or_default()
                .into_iter()
                .find(|of| of.name.eq_ignore_ascii_case(part));
            stored.push(same.map_or(part.into(), |of| of.name));
        }
        stored
    }
}

macro_rules! by_stored_name {
    ($($call:ident -> $result:ty;)*) => {$(
        fn $call(&self, path: &Path) -> io::Result<$result> {
            self.0.$call(&self.stored(path))
        }
    )*};
}

impl FileSystem for IgnoringCase {
    by_stored_name! {
        open_read -> Arc<dyn File>; open_write -> Arc<dyn File>; create -> Arc<dyn File>; lock -> Box<dyn Lock>;
        create_dir -> (); remove_file -> (); remove_dir -> (); sync_dir -> ();
        list -> Vec<DirEntry>; metadata -> Metadata; space -> Space;
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(&self.stored(from), &self.stored(to))
    }
    fn random(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.0.random(bytes)
    }
}

#[test]
fn names_that_differ_in_case_never_share_a_directory() {
    let fs = SimFileSystem::new(1);
    let node = on(&fs).file_system(Arc::new(IgnoringCase(fs.process()))).open().unwrap();
    let is_taken = |name: &str| {
        matches!(
            node.open_log(&name.parse().unwrap(), LogOptions::default()),
            Err(OpenError::NameTaken { .. })
        )
    };
    open(&node, "eu/orders");
    assert!(
        is_taken("eu/Orders")
            && is_taken("EU/orders")
            && is_taken("EU/other")
            && !is_taken("eu/other")
    );
    assert!(node.delete_log(&"eu/ORDERS".parse().unwrap()).is_err());
    node.delete_log(&"eu/orders".parse().unwrap()).unwrap();
    assert!(!is_taken("eu/Orders") && is_taken("eu/orders"));
    for nth in 0..20 {
        std::thread::scope(|scope| {
            let other = scope.spawn(|| is_taken(&format!("race{nth}")));
            assert_ne!(is_taken(&format!("RACE{nth}")), other.join().unwrap());
        });
    }
}

#[test]
fn a_signal_that_the_system_lacks_is_no_pressure() {
    let (fs, root, clock) =
        (SimFileSystem::new(1), tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(0)));
    fs.set_space(Some(Space::default()));
    let mut options = options();
    options.limits.memory.limit = Some(Size(1 << 30));
    let memory = Arc::new(SystemMemory::new(root.path(), Arc::new(OsFileSystem)));
    let node = on(&fs)
        .options(options)
        .memory(memory)
        .clock(clock.clone())
        .without_threads()
        .open()
        .unwrap();
    let sampled = || {
        clock.advance(Duration::from_secs(20));
        while node.step() {}
        (node.pressure().level, Vec::from_iter(node.attention().iter().map(|item| item.reason)))
    };
    assert_eq!(sampled(), (Level::Ok, vec![LimitReason::Disk, LimitReason::Memory]));
    let log = open(&node, "a");
    assert!(matches!(log.admit(WriteClass::Publish, 1), plimsoll::permit::Decision::Admit(_)));
    put(&log, 100, &[0; 1_000]);
    // A limit that is set needs no /proc/meminfo.
    let status = root.path().join("proc/self/status");
    fs::create_dir_all(status.parent().unwrap()).unwrap();
    fs::write(&status, "RssAnon: 5 kB\n").unwrap();
    fs.set_space(None);
    assert_eq!(sampled(), (Level::Ok, vec![]));
    fs::remove_file(status).unwrap();
    assert_eq!(sampled(), (Level::Soft, vec![LimitReason::Memory]));
}

#[test]
fn a_stamp_from_a_wrong_clock_breaks_no_seek() {
    let (_, clock, node) = simulated();
    let log = open(&node, "a");
    for (day, count) in [(1_000, 1), (2_000, 1), (1_001, 300), (1_002, 300), (1_003, 1)] {
        clock.set_wall(day * DAY);
        put(&log, count, &[0; 1_000]);
    }
    let seek = |day| log.offset_for_time(day * DAY).unwrap().0;
    assert_eq!([1_003, 1_002, 1_003, 1_001, 1_000].map(seek), [602, 302, 602, 1, 0]);
    assert!(log.truncate_before(Offset(300)).unwrap().head > Offset(1));
    assert_eq!([1_002, 1_003].map(seek), [302, 602]);
}
