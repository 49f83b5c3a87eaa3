//! Cases of descriptors, memory maps, locks, links and clocks that users of other systems met, by their ids.

use faultlab::sim::world::{DATA, SIZES, World};
use plimsoll::error::OpenError;
use plimsoll::fs::sim::{NothingPersisted, SimFileSystem};
use plimsoll::fs::{FileKind, FileSystem};
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, Offset, Size, WriteClass};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

fn name(log: &str) -> LogName {
    LogName::new(log).unwrap()
}

/// Open descriptors of this process that lead below `dir`.
fn descriptors(dir: &Path) -> usize {
    let entries = std::fs::read_dir("/proc/self/fd").unwrap();
    let targets = entries.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    targets.filter(|target| target.starts_with(dir)).count()
}

#[test]
fn case_H1_restarts_open_no_more_files_and_make_no_more_segments() {
    const LOGS: u64 = 300;
    const OPEN_FILES: usize = 64;
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        let mut options = NodeOptions::default();
        options.segment_size = 64 << 10;
        options.open_files = OPEN_FILES;
        // What is counted is the logs'.
        (options.limits.pool.kept_back, options.limits.pool.prepared) = (Size(0), 0);
        options.recovery_threads = 4;
        Node::open(dir.path(), options).unwrap()
    };
    let node = start();
    for number in 0..LOGS {
        let log = node.open_log(&name(&format!("q/{number}")), LogOptions::default()).unwrap();
        log.publish(WriteClass::Publish, &[NewRecord::new(b"one")]).unwrap();
    }
    node.close().unwrap();
    for restart in 0..10u64 {
        let node = start();
        let logs = node.open_all().unwrap();
        assert_eq!(logs.len() as u64, LOGS);
        let mut most = 0;
        for (number, (_, log)) in (0..).zip(&logs) {
            let log = log.as_ref().unwrap();
            assert_eq!(log.segments().len(), 1, "{}", log.name());
            assert_eq!(log.durable(), Offset(if number < restart { 2 } else { 1 }));
            let mut reader = log.read_from(Offset::ZERO).unwrap();
            assert_eq!(reader.next().unwrap().unwrap().payload, b"one");
            most = most.max(node.open_files());
            // One of them is written to in each life.
            if number == restart {
                log.publish(WriteClass::Publish, &[NewRecord::new(b"two")]).unwrap();
            }
        }
        assert!(most <= OPEN_FILES, "{most} files are open");
        // A committer may hold a file for a moment after it has answered.
        testkit::until("only the cache and the lock", || descriptors(dir.path()) <= OPEN_FILES + 1);
        if restart % 2 == 0 {
            node.close().unwrap();
        }
        drop(logs);
    }
    assert_eq!(descriptors(dir.path()), 0, "everything is closed with the node");
    let files = |dir: &Path| std::fs::read_dir(dir).unwrap().count();
    assert_eq!(files(&dir.path().join("spares")), 0);
}

/// Each busy log has its next file at hand. A thousand of them would take all descriptors of a process with the usual limit.
#[test]
fn files_that_logs_have_in_reserve_are_among_those_that_may_stay_open() {
    const LOGS: u64 = 100;
    const OPEN_FILES: usize = 16;
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::default();
    // Its records are alike, and must take their full length.
    options.compress = false;
    (options.segment_size, options.open_files) = (64 << 10, OPEN_FILES);
    let node = Node::builder(dir.path()).options(options).without_threads().open().unwrap();
    let open =
        |number| node.open_log(&name(&format!("q/{number}")), LogOptions::default()).unwrap();
    let logs: Vec<_> = (0..LOGS).map(open).collect();
    let publish = |log: &plimsoll::Log| {
        log.publish(WriteClass::Publish, &[NewRecord::new(&[7; 50_000])]).unwrap();
    };
    for log in &logs {
        publish(log);
        while node.step() {}
    }
    assert_eq!(node.stats().reserved_bytes, LOGS * (64 << 10), "each has one");
    // The cache, and the lock of the directory.
    assert!(descriptors(dir.path()) <= OPEN_FILES + 1, "{}", descriptors(dir.path()));
    // They serve though they were closed.
    for log in &logs {
        publish(log);
        assert_eq!(log.segments().len(), 2);
    }
    assert!(descriptors(dir.path()) <= OPEN_FILES + 1, "{}", descriptors(dir.path()));
    node.close().unwrap();
}

fn maps() -> usize {
    std::fs::read_to_string("/proc/self/maps").unwrap().lines().count()
}

#[test]
#[ignore = "second tier"]
fn case_H2_deleted_logs_leave_no_memory_maps() {
    const LOGS: usize = 2000;
    let mut world = World::new(1, SIZES);
    world.start();
    let mut after_warm_up = 0;
    for number in 0..LOGS {
        let log = format!("q{number}");
        world.open(&log);
        let staged: Vec<_> = (0..10).filter_map(|_| world.stage(&log, &[256])).collect();
        assert!(staged.into_iter().all(|staged| world.settle(staged)));
        if number % 100 == 0 {
            world.read(&log);
        }
        world.delete(&log);
        world.work();
        if number == 100 {
            after_warm_up = maps();
        }
    }
    // The allocator and the threads of the other tests take some; a map for each log would be two thousand.
    let grown = maps().saturating_sub(after_warm_up);
    assert!(grown < 400, "{grown} more maps than after 100 logs");
    assert_eq!(world.node().logs().unwrap(), []);
    assert_eq!(world.node().open_files(), 0);
    world.check_files();
}

#[test]
fn case_J2_a_lock_file_that_is_left_over_locks_nothing() {
    let world = World::new(1, SIZES);
    let lock = Path::new(DATA).join("LOCK");
    let file = world.fs.create(&lock).unwrap();
    // Our own process number, as a restart in a container has the one that the dead process had.
    file.write_at(0, format!("{}\n", std::process::id()).as_bytes()).unwrap();
    file.sync().unwrap();
    drop(file);
    let mut world = world.fork();
    world.start();
    world.open("a");
    assert!(world.append("a", &[512]));
    // While it is held a second node is refused, and when the process is gone it is not held.
    let second =
        || Node::builder(DATA).file_system(Arc::new(world.fs.process())).without_threads().open();
    assert!(matches!(second().unwrap_err(), OpenError::Locked { .. }));
    world.fs.process_death();
    second().unwrap();
}

/// A data directory with one log, and a directory outside it that nobody must touch.
fn with_a_victim() -> (World, SimFileSystem) {
    let mut world = World::new(1, SIZES);
    world.fs.prepare_dir("/victim").unwrap();
    for file in ["/victim/a", "/victim/00000000000000000000.seg"] {
        let file = world.fs.create(Path::new(file)).unwrap();
        file.write_at(0, &[7; 12288]).unwrap();
        file.sync().unwrap();
    }
    world.start();
    world.open("good");
    world.append("good", &[512]);
    world.close();
    let fs = world.fs.fork();
    (World::over(fs.clone()), fs)
}

fn victim_is_untouched(fs: &SimFileSystem) {
    for file in ["/victim/a", "/victim/00000000000000000000.seg"] {
        assert_eq!(fs.cached(file).unwrap(), [7; 12288], "{file}");
    }
    assert_eq!(fs.list(Path::new("/victim")).unwrap().len(), 2);
}

#[test]
fn case_J5_links_are_never_followed() {
    let (mut world, fs) = with_a_victim();
    // Removed as links at start: what is temporary, spare or being deleted.
    for link in ["spares/0000000000000001.tmp", "LAYOUT.tmp", "trash/0011223344556677"] {
        fs.prepare_link(Path::new(DATA).join(link), "/victim/a").unwrap();
    }
    fs.prepare_link(Path::new(DATA).join("trash/8899aabbccddeeff"), "/victim").unwrap();
    world.start();
    world.open("good");
    assert_eq!(world.log("good").durable(), Offset(1));
    world.work();
    for dir in ["spares", "trash"] {
        let left = fs.list(&Path::new(DATA).join(dir)).unwrap();
        assert!(left.iter().all(|entry| entry.kind == FileKind::File), "{dir}: {left:?}");
    }
    victim_is_untouched(&fs);

    // Refused, and named: where a log, or a file of a log, should be.
    fs.prepare_link(Path::new(DATA).join("logs/bad"), "/victim").unwrap();
    let refused = world.node().open_log(&name("bad"), LogOptions::default()).unwrap_err();
    assert!(
        matches!(&refused, OpenError::Foreign { path, .. } if path.ends_with("bad")),
        "{refused}"
    );
    let refused = world.node().open_log(&name("bad/inner"), LogOptions::default()).unwrap_err();
    assert!(matches!(refused, OpenError::Foreign { .. }), "{refused}");
    assert!(world.node().delete_log(&name("bad")).is_err());
    world.open("linked");
    world.close();
    let segment = Path::new(DATA).join("logs/linked/00000000000000000000.seg");
    fs.prepare_link(&segment, "/victim/00000000000000000000.seg").unwrap();
    world.start();
    let refused = world.node().open_log(&name("linked"), LogOptions::default()).unwrap_err();
    assert!(matches!(&refused, OpenError::Foreign { path, .. } if *path == segment), "{refused}");
    victim_is_untouched(&fs);
    // Deleting such a log removes the link.
    world.node().delete_log(&name("linked")).unwrap();
    world.work();
    victim_is_untouched(&fs);
    world.close();

    for dir in ["logs", "spares", "trash", "quarantine"] {
        let (_, fs) = with_a_victim();
        let path = Path::new(DATA).join(dir);
        fs.rename(&path, Path::new("/elsewhere")).unwrap();
        fs.prepare_link(&path, "/victim").unwrap();
        let node = Node::builder(DATA).file_system(Arc::new(fs.process())).without_threads().open();
        let refused = node.unwrap_err();
        assert!(
            matches!(&refused, OpenError::Foreign { path: at, .. } if *at == path),
            "{refused}"
        );
        victim_is_untouched(&fs);
    }
}

const HOUR: u64 = 3_600_000;

#[test]
fn case_K1_steps_of_the_wall_clock_change_stamps_and_nothing_else() {
    let noon = 1_700_000_000_000;
    let mut world = World::new(1, SIZES);
    world.start();
    world.open("a");
    // Forward, back, and back before where it began; over several files. In the end no stamp is more than an hour ahead.
    let walls = [noon, noon + HOUR, noon + HOUR + 5, noon, noon - HOUR, noon - HOUR + 9, noon + 5];
    let mut stamps = Vec::new();
    for _ in 0..3 {
        for wall in walls {
            world.clock.set_wall(wall);
            assert!(world.append("a", &[1024]));
            stamps.push(wall);
        }
    }
    assert!(world.log("a").segments().len() >= 3);
    let check = |world: &World| {
        let log = world.log("a");
        let mut reader = log.read_from(Offset::ZERO).unwrap();
        for &stamp in &stamps {
            assert_eq!(reader.next().unwrap().unwrap().millis, stamp);
        }
        let times = walls.iter().flat_map(|&wall| [wall - 1, wall, wall + 1]);
        for time in times.chain([0, noon + 9 * HOUR]) {
            // The first at which the running maximum reaches it.
            let expected = stamps.iter().position(|&stamp| stamp >= time).unwrap_or(stamps.len());
            let found = log.offset_for_time(time).unwrap();
            assert_eq!(found, Offset(expected as u64), "time {time}");
        }
    };
    check(&world);
    world.work();
    // Elapsed time is another clock: no permit runs out, and a log is idle when it is.
    let idle = |world: &World| {
        world.fs.record(true);
        while world.node().step() {}
        world.fs.trace().iter().any(|op| op.kind == plimsoll::fs::sim::OpKind::Sync)
    };
    world.clock.set_wall(noon + 24 * HOUR);
    assert!(!idle(&world), "a step forward makes no log idle");
    world.clock.set_wall(noon - 24 * HOUR);
    world.clock.advance(Duration::from_secs(11));
    assert!(idle(&world), "a step back keeps no log from being idle");
    check(&world);
    for clean in [true, false] {
        let mut world = world.fork();
        if clean {
            world.recover();
            world.close();
        }
        world.fs.power_cut(&mut NothingPersisted);
        world.recover();
        check(&world);
    }
}

#[test]
fn a_directory_of_another_program_is_refused_although_it_has_our_folder_names() {
    let foreign: [&[&str]; 7] = [
        &["logs/app.log", "trash/letter.txt", "spares/notes.txt", "README"],
        &["logs/", "trash/old/letter.txt"],
        &["logs/2026/app.log"],
        &["trash/letter.txt"],
        &["logs/LAYOUT", "logs/logs/orders/00000000000000000000.seg", "trash/letter.txt"],
        &["logs/run/sample.seg", "trash/letter.txt"],
        &["LOCK", "CURRENT", "trash/letter.txt"],
    ];
    for names in foreign {
        let dir = tempfile::tempdir().unwrap();
        for name in names {
            let (folder, file) = name.rsplit_once('/').unwrap_or(("", name));
            std::fs::create_dir_all(dir.path().join(folder)).unwrap();
            if !file.is_empty() {
                std::fs::write(dir.path().join(name), "theirs").unwrap();
            }
        }
        let refused = Node::open(dir.path(), NodeOptions::default()).map(drop);
        assert!(matches!(refused, Err(OpenError::Foreign { .. })), "{names:?}: {refused:?}");
        assert!(names.iter().all(|name| dir.path().join(name).exists()), "{names:?}");
        assert!(!dir.path().join("quarantine").exists(), "{names:?}");
    }
}

#[test]
fn a_data_directory_in_the_trash_of_another_keeps_its_records() {
    for inner in ["trash", "trash/old", "trash/old.moving", "trash/2027/01"] {
        let dir = tempfile::tempdir().unwrap();
        let open = |path: &Path| Node::open(path, NodeOptions::default()).unwrap();
        open(dir.path()).close().unwrap();
        let node = open(&dir.path().join(inner));
        let log = node.open_log(&name("orders"), LogOptions::default()).unwrap();
        log.publish(WriteClass::Publish, &[NewRecord::new(b"one")]).unwrap();
        drop(log);
        node.close().unwrap();

        open(dir.path()).close().unwrap();
        let node = open(&dir.path().join(inner));
        let log = node.open_log(&name("orders"), LogOptions::default()).unwrap();
        assert_eq!(log.durable(), Offset(1), "{inner}");
    }
}

#[test]
fn a_directory_without_layout_and_lock_opens_if_it_has_segments_or_no_files() {
    let dir = tempfile::tempdir().unwrap();
    // What a power cut may leave of a first start, on a new file system.
    for folder in ["logs", "trash", "lost+found"] {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
    }
    for file in ["LOCK", "LAYOUT.tmp", "lost+found/#12", "logs/.keep"] {
        std::fs::write(dir.path().join(file), "").unwrap();
    }
    let open = || {
        let node = Node::open(dir.path(), NodeOptions::default()).unwrap();
        let log = node.open_log(&name("shop/orders"), LogOptions::default()).unwrap();
        (node, log)
    };
    let (node, log) = open();
    log.publish(WriteClass::Publish, &[NewRecord::new(b"one")]).unwrap();
    let head = log.head();
    drop(log);
    node.close().unwrap();

    std::fs::write(dir.path().join("notes.txt"), "restored from a backup").unwrap();
    for file in ["LAYOUT", "LOCK"] {
        std::fs::remove_file(dir.path().join(file)).unwrap();
    }
    assert_eq!(open().1.head(), head);
}
