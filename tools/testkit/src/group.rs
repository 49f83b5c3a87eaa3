//! A control group of its own with a limit of memory, v1 or v2, below the one that the test runs in where that may be.
//!
//! `cgroups-rs` makes the group, limits it, puts processes in it and removes it. It does not say why a group cannot be made,
//! enables controllers in groups that are not its own, and counts no killed processes in v2: where the group goes, and that count,
//! are found here.

use cgroups_rs::cgroup::get_cgroups_relative_paths;
use cgroups_rs::hierarchies::{UNIFIED_MOUNTPOINT, V1, is_cgroup2_unified_mode};
use cgroups_rs::memory::MemController;
use cgroups_rs::{CgroupPid, Controller, Controllers};
use std::path::{Path, PathBuf};

/// Removed when dropped; its processes must have ended.
#[derive(Debug)]
pub struct Group {
    memory: MemController,
}

/// Where the memory controller's groups are mounted, the group of this process there, and whether they are v2.
fn own() -> Result<(PathBuf, PathBuf, bool), String> {
    let groups = get_cgroups_relative_paths().map_err(|error| error.to_string())?;
    // Where both versions are mounted the controller is in v1.
    let (mount, name) = match V1::new().get_mount_point(Controllers::Mem) {
        Some(mount) => (mount, "memory"),
        None if is_cgroup2_unified_mode() => (PathBuf::from(UNIFIED_MOUNTPOINT), ""),
        None => return Err("no memory controller is mounted".to_owned()),
    };
    let own = groups.get(name).ok_or("in no memory control group")?;
    let own = mount.join(own.trim_start_matches('/'));
    Ok((mount, own, name.is_empty()))
}

impl Group {
    /// Makes one that allows so many bytes, swap included.
    pub fn new(name: &str, bytes: u64) -> Result<Self, String> {
        let (mount, own, v2) = own()?;
        let mut why = format!("{}: no such control group", own.display());
        // In v2 a group with processes in it has no children with controllers: one further up may. In a container the mount
        // may begin at the own group.
        let above = own.ancestors().take_while(|dir| dir.starts_with(&mount));
        for above in above.filter(|dir| dir.is_dir()) {
            match Self::below(above, v2, name, bytes) {
                Ok(group) => return Ok(group),
                Err(error) => why = error,
            }
        }
        Err(why)
    }

    fn below(above: &Path, v2: bool, name: &str, bytes: u64) -> Result<Self, String> {
        let passed_on = above.join("cgroup.subtree_control");
        if v2 && !std::fs::read_to_string(passed_on).is_ok_and(|names| names.contains("memory")) {
            return Err(format!("{}: no memory controller for groups below it", above.display()));
        }
        let dir = above.join(format!("plimsoll-{name}-{}", std::process::id()));
        let memory = MemController::new(dir, v2);
        memory.create();
        if !memory.exists() {
            return Err(format!("{}: no group can be made below it", above.display()));
        }
        let group = Self { memory };
        let limit = i64::try_from(bytes).map_err(|error| error.to_string())?;
        group.memory.set_limit(limit).map_err(|error| error.to_string())?;
        // Not everywhere is there swap to be counted. In v2 it is counted by itself.
        let _ = group.memory.set_memswap_limit(if v2 { 0 } else { limit });
        Ok(group)
    }

    pub fn dir(&self) -> &Path {
        self.memory.path()
    }

    /// The most that was ever in use in it, the page cache included; none where the kernel does not say.
    pub fn peak(&self) -> Option<u64> {
        Some(self.memory.memory_stat().max_usage_in_bytes).filter(|peak| *peak > 0)
    }

    /// How many of its processes the kernel has killed for want of memory.
    pub fn killed(&self) -> u64 {
        let file = if self.memory.v2() { "memory.events" } else { "memory.oom_control" };
        let text = std::fs::read_to_string(self.dir().join(file)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        line.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
    }

    /// Of its own kind: v1 or v2.
    pub fn version(&self) -> &'static str {
        if self.memory.v2() { "v2" } else { "v1" }
    }
}

/// Puts this process into the group at `dir`.
pub fn join(dir: &Path) -> Result<(), String> {
    let memory = MemController::new(dir.to_owned(), false);
    let me = CgroupPid::from(u64::from(std::process::id()));
    memory.add_task_by_tgid(&me).map_err(|error| error.to_string())
}

impl Drop for Group {
    fn drop(&mut self) {
        // A process that has just ended is still in it. Each try waits for it for 150 ms.
        for _ in 0..14 {
            if self.memory.delete().is_ok() {
                return;
            }
        }
        eprintln!("{} stays", self.dir().display());
    }
}
