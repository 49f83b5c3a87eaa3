//! How the descriptors of this process are shared between connections and files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Below this limit the storage of a broker cannot be opened.
pub(crate) const LIMIT_MIN: u64 = 64;

/// Who gets how many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shares {
    /// The most connections.
    pub(crate) connections: usize,
    /// Of those, how many do not take publishes.
    pub(crate) connections_kept: usize,
    /// Segment files that each data directory keeps open.
    pub(crate) open_files: usize,
}

/// Raises the soft limit to the hard one, and gives it; `None` where there is none. The soft one is low by custom, for programs
/// that use `select(2)`, which this one does not.
pub(crate) fn raise() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // macOS may refuse more than `OPEN_MAX`, or take it and enforce less: setrlimit(2).
    let most = cfg!(target_os = "macos").then_some(10_240);
    let raised = maximum.into_iter().chain(most).min();
    // What the kernel refuses leaves the limit as it was.
    match setrlimit(Resource::Nofile, Rlimit { current: raised, maximum }) {
        Ok(()) => raised,
        Err(_) => current,
    }
}

/// What this process needs beside connections and files that stay open: streams, queues of events, locks.
const PROCESS: usize = 16;
/// Files of one data directory that are open only while they are read, written or made.
const WORKING: usize = 32;
/// Files of one data directory that should stay open at least.
const OPEN_MIN: usize = 8;

/// The shares under a limit. Connections get half of it at most. The other half is for files: `wanted.open_files` of each
/// data directory stay open, and each of the `queues` that is written to has its next file open beside them. Where half is too
/// little for that, connections give more.
pub(crate) fn share(limit: Option<u64>, dirs: usize, queues: usize, wanted: Shares) -> Shares {
    let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { return wanted };
    let dirs = dirs.max(1);
    let needed = PROCESS.saturating_add(dirs.saturating_mul(WORKING)).saturating_add(queues);
    let least = needed.saturating_add(dirs.saturating_mul(OPEN_MIN));
    let connections = wanted.connections.min(limit / 2).min(limit.saturating_sub(least));
    // Nobody is served without any.
    let connections = connections.max(wanted.connections.min(limit / 8)).max(1);
    let kept = wanted.connections_kept.saturating_mul(connections) / wanted.connections.max(1);
    let left = limit.saturating_sub(connections).saturating_sub(needed) / dirs;
    Shares {
        connections,
        connections_kept: kept,
        // A part of what is left is for queues that are still to come.
        open_files: wanted.open_files.min(left / 2).max(OPEN_MIN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: Shares = Shares { connections: 4096, connections_kept: 256, open_files: 512 };

    #[test]
    fn a_high_limit_changes_nothing() {
        for limit in [None, Some(u64::MAX), Some(1 << 20), Some(8192)] {
            assert_eq!(share(limit, 1, 100, WANTED), WANTED, "{limit:?}");
        }
        assert_eq!(share(Some(1 << 20), 8, 100_000, WANTED), WANTED);
    }

    #[test]
    fn under_a_low_limit_connections_leave_half_for_files_or_more_where_queues_need_them() {
        let low = Shares { connections: 512, connections_kept: 32, open_files: 232 };
        assert_eq!(share(Some(1024), 1, 0, WANTED), low);
        let many = share(Some(1024), 1, 700, WANTED);
        assert_eq!(many, Shares { connections: 268, connections_kept: 16, open_files: 8 });
        // They do not fit, and it is still reached.
        assert_eq!(share(Some(1024), 1, 5000, WANTED).connections, 128);
        for limit in LIMIT_MIN..10_000 {
            for queues in [0, 100, 1000] {
                let Shares { connections, connections_kept, open_files } =
                    share(Some(limit), 1, queues, WANTED);
                assert!(connections > connections_kept && open_files >= OPEN_MIN, "{limit}");
                assert!(connections as u64 <= limit / 2, "{limit}");
            }
        }
    }
}
