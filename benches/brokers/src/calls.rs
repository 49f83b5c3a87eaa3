//! Counts system calls with a tracepoint. `strace` would slow a server so much that it batches differently.

use crate::usage;
use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::unistd::Pid;
use std::fs::File;
use std::io::Read;
use std::os::fd::FromRawFd;

const EVENT: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_enter/id";
const TRACEPOINT: u32 = 2;
const INHERIT: u64 = 1 << 1;
const CLOSE_ON_EXEC: libc::c_ulong = 1 << 3;

/// The first version of `perf_event_attr`, in `perf_event_open(2)`.
#[derive(Default)]
#[repr(C)]
struct Attributes {
    kind: u32,
    size: u32,
    config: u64,
    sampling: [u64; 3],
    flags: u64,
    rest: [u64; 2],
}

/// A counter for each thread. It includes the threads that this one starts later.
pub(crate) struct Calls(Vec<File>);

impl Calls {
    pub(crate) fn start(pids: &[Pid]) -> Result<Self> {
        let attributes = Attributes {
            kind: TRACEPOINT,
            size: size_of::<Attributes>() as u32,
            config: std::fs::read_to_string(EVENT).context(EVENT)?.trim().parse()?,
            flags: INHERIT,
            ..Attributes::default()
        };
        let mut counters = Vec::new();
        for thread in usage::threads(pids).map(Pid::as_raw) {
            // SAFETY: the pointer is to a local, which holds its own size.
            let opened = unsafe {
                libc::syscall(
                    libc::SYS_perf_event_open,
                    &raw const attributes,
                    thread,
                    -1,
                    -1,
                    CLOSE_ON_EXEC,
                )
            };
            match Errno::result(opened) {
                // SAFETY: a new descriptor, which nothing else owns.
                Ok(descriptor) => counters.push(unsafe { File::from_raw_fd(descriptor as i32) }),
                Err(Errno::ESRCH) => {}
                Err(error) => return Err(error).context("perf_event_open"),
            }
        }
        Ok(Self(counters))
    }

    pub(crate) fn count(&self) -> Result<u64> {
        let read = |mut counter: &File| {
            let mut bytes = [0; 8];
            counter.read_exact(&mut bytes)?;
            Ok(u64::from_ne_bytes(bytes))
        };
        self.0.iter().map(read).sum()
    }
}
