//! The limits that the kernel enforces on a runner.

use nix::sys::signal::{SigEvent, SigevNotify};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use plimsoll_broker_core::script::protocol::TIMEOUT_SIGNAL;
use rustix::process::{Resource, Rlimit, setrlimit};
use std::io;
use std::time::Duration;

/// How much a runner may grow. The interpreter's own limit does not cover its compiler.
const GROWTH_MAX: u64 = 32 << 20;

/// Limits this process's memory, and forbids it new files, sockets and core dumps.
pub(super) fn confine() -> io::Result<()> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let mut words = status.split_whitespace().skip_while(|word| *word != "VmData:");
    let used_kib = words.nth(1).and_then(|number| number.parse::<u64>().ok());
    let data = used_kib.ok_or(io::ErrorKind::InvalidData)? * 1024 + GROWTH_MAX;
    for (resource, max) in [(Resource::Data, data), (Resource::Nofile, 0), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(max), maximum: Some(max) })?;
    }
    Ok(())
}

/// Ends this process when work takes too long. It counts processor time, so a busy machine fails no script.
pub(super) struct Watchdog(Timer);

impl Watchdog {
    pub(super) fn new() -> nix::Result<Self> {
        let notify = SigevNotify::SigevSignal { signal: TIMEOUT_SIGNAL.try_into()?, si_value: 0 };
        Timer::new(ClockId::CLOCK_THREAD_CPUTIME_ID, SigEvent::new(notify)).map(Self)
    }

    pub(super) fn within<T>(
        &mut self,
        time: Duration,
        work: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        self.set(time)?;
        let result = work();
        self.set(Duration::ZERO)?;
        result
    }

    fn set(&mut self, time: Duration) -> Result<(), String> {
        let set = self.0.set(Expiration::OneShot(time.into()), TimerSetTimeFlags::empty());
        set.map_err(|error| format!("the script's time cannot be limited: {error}"))
    }
}
