//! Where and how large.

use plimsoll::LogName;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// What the environment says.
#[derive(Debug)]
pub(crate) struct Settings {
    dir: PathBuf,
    pub(crate) small: bool,
    pub(crate) rounds: usize,
}

impl Settings {
    pub(crate) fn from_environment() -> Self {
        let default = || {
            let program = std::env::current_exe().unwrap();
            program.parent().unwrap().join("plimsoll-bench")
        };
        let rounds = std::env::var("PLIMSOLL_BENCH_ROUNDS").ok();
        let rounds = rounds.map_or(9, |rounds| rounds.parse().expect("a number of rounds"));
        Self {
            dir: std::env::var_os("PLIMSOLL_BENCH_DIR").map_or_else(default, PathBuf::from),
            small: std::env::var_os("PLIMSOLL_BENCH_SMALL").is_some_and(|set| set != "0"),
            rounds: rounds.max(7),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// An empty directory of this process, removed with all that is in it when dropped.
    pub(crate) fn scratch(&self, name: &str) -> Scratch {
        let path = self.dir.join(format!("{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }
}

/// See [`Settings::scratch`].
#[derive(Debug)]
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

pub(crate) fn name(name: &str) -> LogName {
    LogName::new(name).unwrap()
}

/// Bytes that do not compress, and other ones at each call.
pub(crate) fn noise(len: usize) -> Vec<u8> {
    static SEED: AtomicU64 = AtomicU64::new(0);
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(SEED.fetch_add(1, Ordering::Relaxed)).fill(&mut bytes);
    bytes
}
