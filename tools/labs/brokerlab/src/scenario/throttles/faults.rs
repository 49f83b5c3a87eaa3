//! A broker's surroundings: a disk that fills up or hangs, and a wall clock that is set.

use crate::hangfs::HangFs;
use crate::mounts::Mount;
use crate::place::Filler;
use crate::server::{Server, Setup};
use crate::wall_clock::WallClock;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::time::sleep;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Kill,
    SlowSync,
    FullDisk,
    /// The wall clock is set to so many days from the real time.
    Clock(i32),
}

/// The fields are dropped in this order, so the upper mount goes first.
pub(super) struct Surroundings {
    fuse: HangFs,
    disk: Mount,
    _home: tempfile::TempDir,
    clock: WallClock,
    /// When the disk certainly hung.
    pub(super) hangs: Vec<Range<Duration>>,
}

impl Surroundings {
    /// The error says what this machine lacks.
    pub(super) fn new(disk_bytes: u64) -> Result<Self, String> {
        let clock = WallClock::new()?;
        let home = tempfile::tempdir().map_err(|error| error.to_string())?;
        let (disk, at) = (Mount::tmpfs(disk_bytes)?, home.path().join("disk"));
        std::fs::create_dir(&at).map_err(|error| error.to_string())?;
        Ok(Self {
            fuse: HangFs::mount(disk.path(), &at)?,
            disk,
            _home: home,
            clock,
            hangs: Vec::new(),
        })
    }

    pub(super) async fn start(&self) -> anyhow::Result<Server> {
        self.clock.set(0)?;
        let env = self.clock.env();
        Server::started(Setup { env, ..Setup::new(&self.fuse.path().join("data")) }).await
    }

    /// Causes a fault, and ends it after `time` if it lasts.
    pub(super) async fn cause(
        &mut self,
        fault: Fault,
        time: Duration,
        server: &mut Server,
        begun: Instant,
    ) -> anyhow::Result<()> {
        match fault {
            Fault::Kill => drop(server.restart().await?),
            Fault::Clock(days) => self.clock.set(24 * days)?,
            Fault::SlowSync => {
                self.fuse.hang().set(true);
                let from = begun.elapsed();
                sleep(time).await;
                self.hangs.push(from..begun.elapsed());
                self.fuse.hang().set(false);
            }
            Fault::FullDisk => {
                let mut filler = Filler::new(self.disk.path());
                // Whatever the broker frees is taken too.
                for _ in 0..10 {
                    tokio::task::block_in_place(|| filler.full());
                    sleep(time / 10).await;
                }
            }
        }
        Ok(())
    }
}
