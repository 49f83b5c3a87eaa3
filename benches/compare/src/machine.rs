//! Where it runs.

use crate::quiet;
use crate::stats::percentile;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) processor: String,
    pub(crate) processors: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    pub(crate) file_system: String,
    /// Known for ext4 and XFS. Runs that were saved by older versions lack this and the next two.
    pub(crate) journal: Option<bool>,
    /// See [`sync_micros`].
    pub(crate) sync_micros: Option<f64>,
    pub(crate) model: Option<Model>,
    pub(crate) mount_options: String,
    pub(crate) device: String,
    pub(crate) load_before: f64,
    pub(crate) note: Option<String>,
}

/// What `volume.sh` says of its model of a cloud volume.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Model {
    pub(crate) limits: String,
    pub(crate) measured: String,
}

impl Machine {
    /// As in `ext4 without a journal, 0.11 ms a sync`.
    pub(crate) fn file_system_and_sync(&self) -> String {
        let journal = match self.journal {
            Some(true) => "with a journal",
            Some(false) => "without a journal",
            None => "(journal not known)",
        };
        let sync = self.sync_micros.map(|micros| format!(", {:.2} ms a sync", micros / 1e3));
        format!("{} {journal}{}", self.file_system, sync.unwrap_or_default())
    }

    /// All that is known of the disk, as a sentence.
    pub(crate) fn disk(&self) -> String {
        let device = match &self.model {
            Some(Model { limits, measured }) => {
                format!("a model of a cloud volume with {limits} (measured: {measured})")
            }
            None => self.device.clone(),
        };
        format!(
            "Disk: {}, mounted {}, on {device}.",
            self.file_system_and_sync(),
            self.mount_options
        )
    }
}

/// The median time of a write of 1 KiB and its `fdatasync`, on blocks that were written before.
pub(crate) fn sync_micros(dir: &Path) -> io::Result<f64> {
    const BLOCK: [u8; 4096] = [1; 4096];
    const SAMPLES: usize = 101;
    let path = dir.join(format!("sync-time-{}", std::process::id()));
    let file = File::create_new(&path)?;
    std::fs::remove_file(&path)?;
    let offsets = (0..).step_by(BLOCK.len()).take(SAMPLES);
    offsets.clone().try_for_each(|offset| file.write_all_at(&BLOCK, offset))?;
    file.sync_all()?;
    let mut times = Vec::new();
    for offset in offsets {
        let begun = Instant::now();
        file.write_all_at(&BLOCK[..1024], offset)?;
        file.sync_data()?;
        times.push(begun.elapsed().as_nanos().try_into().unwrap_or(u32::MAX));
    }
    Ok(percentile(&mut times, 0.5) / 1e3)
}

/// The directory in `/sys` of the device that `dir` is on.
pub(crate) fn block_device(dir: &Path) -> Option<PathBuf> {
    let number = dir.metadata().ok()?.dev();
    let (major, minor) = (libc::major(number), libc::minor(number));
    std::fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()
}

fn journal(file_system: &str, dir: &Path) -> Option<bool> {
    if file_system == "xfs" {
        return Some(true);
    }
    let own = Path::new("/sys/fs/ext4").join(block_device(dir)?.file_name()?);
    Some(std::fs::read_to_string(own.join("journal_task")).ok()?.trim() != "<none>")
}

/// `volume.sh` leaves this file at the top of its mount.
fn model(dir: &Path) -> Option<Model> {
    let read = |above: &Path| std::fs::read_to_string(above.join("volume-model")).ok();
    let text = dir.ancestors().find_map(read)?;
    let (limits, measured) = text.trim().split_once('\n')?;
    Some(Model { limits: limits.to_owned(), measured: measured.to_owned() })
}

fn first_line(path: &str) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().next().unwrap_or_default().trim().to_owned()
}

/// Type, options and source of the mount that a directory is on: the longest one that is above it.
fn mount(dir: &Path) -> (String, String, String) {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let of = mounts.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [source, point, kind, options, ..] = fields[..] else { return None };
        dir.starts_with(point).then_some((point.len(), kind, options, source))
    });
    // Of two at the same place the later one is what is seen.
    let (_, kind, options, source) = of.max_by_key(|(len, ..)| *len).unwrap_or_default();
    (kind.to_owned(), options.to_owned(), source.to_owned())
}

pub(crate) fn look(dir: &Path) -> io::Result<Machine> {
    let dir = &dir.canonicalize()?;
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let processor = cpu.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let memory = first_line("/proc/meminfo");
    let kib: u64 = memory.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).unwrap_or(0);
    let (file_system, mount_options, device) = mount(dir);
    let load_before = quiet::load();
    Ok(Machine {
        processor: processor.map_or_else(|| "processor".to_owned(), |(_, name)| name.to_owned()),
        processors: std::thread::available_parallelism().map_or(1, usize::from),
        memory_bytes: kib * 1024,
        kernel: first_line("/proc/sys/kernel/osrelease"),
        journal: journal(&file_system, dir),
        sync_micros: Some(sync_micros(dir)?),
        model: model(dir),
        file_system,
        mount_options,
        device,
        load_before,
        note: quiet::load_note(load_before),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_told_with_its_journal_and_a_model_as_a_model() {
        let mut machine = Machine {
            file_system: "ext4".into(),
            mount_options: "rw".into(),
            device: "/dev/a".into(),
            ..Machine::default()
        };
        assert_eq!(machine.disk(), "Disk: ext4 (journal not known), mounted rw, on /dev/a.");
        (machine.journal, machine.sync_micros) = (Some(false), Some(104.0));
        assert_eq!(machine.file_system_and_sync(), "ext4 without a journal, 0.10 ms a sync");
        machine.model = Some(Model { limits: "1 ms".into(), measured: "1.1 ms".into() });
        assert!(
            machine.disk().ends_with("a model of a cloud volume with 1 ms (measured: 1.1 ms).")
        );
    }
}
