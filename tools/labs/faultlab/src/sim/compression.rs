//! Records that are compressed, and the dictionary that they need after every crash.

use super::crash::Crash;
use super::explore::Plan;
use super::random::Random;
use super::scripts::{cut_off, empty, failed_sync};
use super::world::{DATA, World};
use plimsoll::format::{JOURNAL_VERSION, layout};
use plimsoll::fs::sim::{Fault, OpKind, Reached};
use std::path::Path;

/// What fills the records of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Content {
    /// Compression is off, so that a script can place its records by their lengths.
    #[default]
    Plain,
    /// They gain beside each other, and not alone.
    Similar,
    /// They gain nothing.
    Random,
    /// Runs of similar ones, random ones, and ones that gain alone.
    Changing,
}

impl Content {
    pub const ALL: [Self; 4] = [Self::Plain, Self::Similar, Self::Random, Self::Changing];

    /// Fills the record with this number up to `len` bytes.
    pub(super) fn fill(self, payload: &mut Vec<u8>, len: usize, number: u64) {
        let changing = [Self::Similar, Self::Plain, Self::Similar, Self::Random];
        let kind =
            if self == Self::Changing { Random::of(&[number / 6]).one_of(&changing) } else { self };
        let (mut shared, mut own) = (Random::of(&[]), Random::of(&[number]));
        let byte = |at: usize| match kind {
            Self::Similar if at < 400 || at % 256 >= 64 => shared.draw().to_le_bytes()[0],
            Self::Similar | Self::Random => own.draw().to_le_bytes()[0],
            _ => b'.',
        };
        payload.extend((payload.len()..len).map(byte));
    }
}

impl World {
    /// Gives a new directory layout 2, so that it compresses from its first record on.
    pub(super) fn with_layout_2(self) -> Self {
        let path = Path::new(DATA).join("LAYOUT");
        if let Ok(sizes) = self.fs.durable(&path).map(|text| layout::parse(&text).unwrap()) {
            self.fs
                .overwrite(&path, 0, layout::encode_version(&sizes, JOURNAL_VERSION).as_bytes())
                .unwrap();
        }
        self
    }
}

fn of_layout_1() -> World {
    let mut world = empty();
    world.oracle.content = Content::Similar;
    world
}

fn new() -> World {
    of_layout_1().with_layout_2()
}

/// Four records fill the sample, and three more fit the first file only if they are compressed.
fn compresses(world: &mut World, batches: &[&[usize]]) {
    world.start();
    world.open("a");
    if batches.iter().all(|lens| world.append("a", lens)) && !world.dead() && !world.faulty {
        let (log, plain) = (world.log("a"), 600 * world.log("a").durable().0);
        assert!(log.durable().0 < 6 || log.bytes().held < plain, "nothing was compressed");
    }
}

fn unclosed() -> World {
    let mut world = new();
    compresses(&mut world, &[&[600; 4], &[600], &[600; 2]]);
    let world = world.fork();
    Crash::Nothing.strike(&world.fs);
    world
}

/// The commit that brings the dictionary was written and not synced.
fn dictionary_in_the_cache() -> World {
    cut_off(&new(), |world| compresses(world, &[&[600; 4], &[600; 2]]), &Crash::Death)
}

/// The same after a failed sync: no later sync writes those pages.
fn dictionary_lost_by_the_disk() -> World {
    let world = dictionary_in_the_cache();
    let file = Path::new(DATA).join("logs/a/00000000000000000000.seg");
    world.fs.fail_write_back(file, Reached::Nothing).unwrap();
    world
}

fn goes_on(world: &mut World) {
    world.recover();
    world.append("a", &[600]);
}

const fn evicting(name: &'static str, prepare: fn() -> World, script: fn(&mut World)) -> Plan {
    Plan { evicts: true, ..Plan::new(name, prepare, script) }
}

pub const PLANS: &[Plan] = &[
    Plan::new("compress_in_the_first_commit", new, |world| compresses(world, &[&[600; 6]])),
    Plan::new("compress_in_a_later_commit", new, |world| {
        compresses(world, &[&[600; 4], &[600; 2]])
    }),
    Plan::new("compress_through_a_roll", unclosed, |world| compresses(world, &[&[600; 16]])),
    Plan::new("compress_after_an_upgrade", of_layout_1, |world| {
        compresses(world, &[&[600]]);
        world.idle();
        world.append("a", &[600; 6]);
    }),
    Plan::new("compress_the_journal", new, |world| {
        world.shares = true;
        world.start();
        world.open("a");
        world.append("a", &[600; 6]);
        world.close();
    }),
    evicting("compress_recovery", dictionary_in_the_cache, goes_on),
    evicting("compress_recovery_after_a_failed_sync", dictionary_lost_by_the_disk, |world| {
        world.faulty = true;
        goes_on(world);
    }),
    evicting("compress_heal_at_open", unclosed, |world| {
        world.faulty = true;
        world.fs.inject(Fault::nth(OpKind::Sync, 0, failed_sync(Reached::Nothing)).on("logs/"));
        goes_on(world);
    }),
];
