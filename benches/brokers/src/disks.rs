//! Where the nodes of a system keep their data, and what their devices have done.

use crate::machine;
use crate::results::Traffic;
use crate::volume::{FileSystem, Volume};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The unit of a block device's `stat`, whatever its own sectors are.
const SECTOR: f64 = 512.0;

pub(crate) struct Disks {
    /// One for each node.
    pub(crate) dirs: Vec<PathBuf>,
    volumes: Vec<Volume>,
}

/// Reads the `stat` of a block device.
fn traffic_in(stat: &str) -> Option<Traffic> {
    let fields = stat.split_whitespace().map(|field| field.parse().ok());
    let [reads, _, read, _, writes, _, written, ..] = fields.collect::<Option<Vec<f64>>>()?[..]
    else {
        return None;
    };
    Some(Traffic { requests: reads + writes, read: read * SECTOR, written: written * SECTOR })
}

impl Disks {
    /// A new volume for each node, or else `dir` for all.
    pub(crate) fn new(volume: Option<FileSystem>, dir: &Path, nodes: usize) -> Result<Self> {
        let Some(file_system) = volume else {
            let dir = dir.canonicalize().with_context(|| format!("--dir {}", dir.display()))?;
            return Ok(Self { dirs: vec![dir; nodes], volumes: Vec::new() });
        };
        let volumes = (0..nodes).map(|_| Volume::new(file_system));
        let volumes = volumes.collect::<Result<Vec<_>, _>>().context("--volume")?;
        Ok(Self { dirs: volumes.iter().map(|volume| volume.dir().to_owned()).collect(), volumes })
    }

    /// Without repeats.
    pub(crate) fn distinct(&self) -> BTreeSet<&PathBuf> {
        self.dirs.iter().collect()
    }

    pub(crate) fn trim(&self) -> Result<()> {
        Ok(self.volumes.iter().try_for_each(Volume::trim)?)
    }

    /// Of all its devices so far. `None` if a file system has no device of its own, as with tmpfs or btrfs.
    pub(crate) fn traffic(&self) -> Option<Traffic> {
        self.distinct().into_iter().try_fold(Traffic::default(), |sum, dir| {
            let stat = std::fs::read_to_string(machine::block_device(dir)?.join("stat")).ok()?;
            let one = traffic_in(&stat)?;
            Some(Traffic {
                requests: sum.requests + one.requests,
                read: sum.read + one.read,
                written: sum.written + one.written,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_are_requests_and_discards_are_not() {
        let traffic = traffic_in("  10 1 80 5  30 2 400 7 0 9 12 1000 0 9000 3 4 2\n").unwrap();
        assert_eq!(traffic, Traffic { requests: 40.0, read: 40_960.0, written: 204_800.0 });
        assert_eq!(traffic_in("1 2 3"), None);
    }
}
