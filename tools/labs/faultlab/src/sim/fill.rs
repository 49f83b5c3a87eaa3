//! Files that are allocated and not filled, as on ext4 and XFS, and the zeros that small commits write into them.

use super::crash::Crash;
use super::explore::Plan;
use super::world::{DATA, SIZES, World, only_reuse};
use plimsoll::Size;
use plimsoll::format::layout::ClassSizes;
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault, OpKind, What};
use std::path::{Path, PathBuf};

/// A main file holds one large commit, and more than one piece of zeros.
const WIDE: ClassSizes = ClassSizes { main: 224 << 10, ..SIZES };
/// A large commit. It ends 512 bytes before a block does.
const LARGE: usize = (132 << 10) - 512;

fn empty() -> World {
    let world = World::new(1, WIDE);
    world.fs.set_unwritten_extents(true);
    world
}

fn files(world: &World, dir: &str) -> Vec<PathBuf> {
    let dir = Path::new(DATA).join(dir);
    world.fs.files().into_iter().filter(|path| path.starts_with(&dir)).collect()
}

fn is_filled(world: &World, path: &Path) -> bool {
    world.fs.open_read(path).unwrap().first_unwritten(0).is_none()
}

/// Appends, and checks whether the log's last file is then written to its end.
fn append(world: &mut World, lens: &[usize], is_then_filled: bool) {
    if world.append("a", lens) && !world.dead() {
        // A copy, because opening a file is a call at which the process may die.
        let copy = world.fork();
        assert_eq!(is_filled(&copy, files(&copy, "logs").last().unwrap()), is_then_filled);
    }
}

fn with_log(mut world: World, lens: &[usize], is_then_filled: bool) -> World {
    world.start();
    world.open("a");
    append(&mut world, lens, is_then_filled);
    let world = world.fork();
    Crash::Nothing.strike(&world.fs);
    world
}

/// Confirmed records end within the last block that was written.
fn after_a_large_commit() -> World {
    with_log(empty(), &[LARGE], false)
}

const fn plan(name: &'static str, prepare: fn() -> World, script: fn(&mut World)) -> Plan {
    Plan { second: 400, ..Plan::new(name, prepare, script) }
}

pub const PLANS: &[Plan] = &[
    plan("fill_not_for_a_large_commit", empty, |world| {
        world.start();
        world.open("a");
        append(world, &[LARGE], false);
    }),
    plan(
        "fill_with_the_first_commit",
        || with_log(empty(), &[1024; 4], true),
        |world| {
            world.start();
            world.open_small("a");
            append(world, &[512], true);
            world.append("a", &[512]);
        },
    ),
    plan("fill_behind_records", after_a_large_commit, |world| {
        world.start();
        world.open("a");
        append(world, &[512, 512], true);
        world.append("a", &[512]);
    }),
    Plan {
        evicts: true,
        ..plan("fill_fails", after_a_large_commit, |world| {
            world.start();
            world.open("a");
            // The records and the first zeros are written, and the last zeros are not.
            world.inject(Fault::nth(OpKind::Write, 2, What::Errno(libc::ENOSPC)).on("logs/"));
            world.must_fail("a", &[512, 512]);
            world.must_append("a", &[512]);
        })
    },
];

/// Nothing below a reserved file has to find space for it later.
pub fn reserved_files_are_filled() {
    let mut options = only_reuse();
    options.limits.pool.kept_back = Size(4 * WIDE.tiny);
    let mut world = empty().with_pool(options);
    world.start();
    world.work();
    let filled = Vec::from_iter(files(&world, "spares").iter().map(|path| is_filled(&world, path)));
    assert_eq!(filled, [true; 4], "I9: reserved files have blocks that were never written");
}
