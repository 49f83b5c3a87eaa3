//! The simulated operating system of all machines: threads, clocks, random numbers and TCP. Programs reach it through the C library's
//! functions, which `calls` replaces.

#[cfg(all(target_env = "gnu", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod calls;
mod epoll;
mod fairness;
mod reboot;
mod tcp;
mod threads;

pub(crate) use tcp::{BALANCER, Cut, address};

use fastrand::Rng;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Mutex;
use std::time::Duration;

/// Whether `calls` knows this platform.
pub(crate) const IS_SUPPORTED: bool =
    cfg!(all(target_env = "gnu", any(target_arch = "x86_64", target_arch = "aarch64")));

/// The machine of the clients and the oracle. Its clocks are right, and no fault strikes it.
pub(crate) const CLIENTS: usize = 0;
const MACHINES: usize = 6;

/// Times here are nanoseconds.
const SECOND: u64 = 1_000_000_000;
const MILLISECOND: u64 = 1_000_000;
/// The Unix time at which each run begins.
const EPOCH: u64 = 1_800_000_000 * SECOND;

/// Never contended, because one thread runs at a time. No `HashMap` may be in it: that would ask it for random numbers.
static OS: Mutex<Option<Os>> = Mutex::new(None);

#[derive(Debug, Default)]
pub(crate) struct Machine {
    /// Its threads get no turns. Its clocks and its TCP go on, as after `SIGSTOP`.
    pub(crate) is_paused: bool,
    /// How far its wall clock is ahead.
    pub(crate) wall_ahead_ms: i64,
    /// The machine that its name leads to, if that is another one.
    pub(crate) name_leads_to: Option<usize>,
    /// The longest that one of its threads waits for a processor.
    pub(crate) busy_ms: u64,
    /// What its packets to and from other nodes take on top of their usual time.
    pub(crate) latency_ms: u64,
    is_off: bool,
    boot_id: u128,
    booted_at: u64,
    uptime_at_boot: u64,
    /// By how many millionths its monotonic clock is slow.
    slow_ppm: u64,
}

impl Machine {
    pub(crate) fn is_well(&self) -> bool {
        !self.is_paused && self.busy_ms + self.latency_ms == 0 && self.name_leads_to.is_none()
    }
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    Thread(usize),
    Socket(usize),
}

#[derive(Debug)]
pub(crate) struct Os {
    pub(crate) machines: [Machine; MACHINES],
    pub(crate) net: tcp::Net,
    now: u64,
    /// For how long all machines have been suspended.
    suspended: u64,
    chance: Rng,
    /// Of each turn with its time, and of all bytes sent.
    history: DefaultHasher,
    /// By time, and then in the order in which they were set.
    timers: BTreeMap<(u64, u64), Timer>,
    timers_set: u64,
    threads: threads::Threads,
    epolls: epoll::Epolls,
}

/// Simulates the calling thread and all that it starts. Each new thread calls `prepare` first.
pub(crate) fn start(seed: u64, prepare: fn()) {
    fairness::stop_timers();
    start_os(seed, prepare);
}

fn start_os(seed: u64, prepare: fn()) {
    let mut chance = Rng::with_seed(seed);
    let mut os = Os {
        machines: Default::default(),
        net: tcp::Net::new(&mut chance),
        now: 0,
        suspended: 0,
        history: DefaultHasher::new(),
        timers: BTreeMap::new(),
        timers_set: 0,
        threads: threads::Threads::new(&mut chance, prepare),
        epolls: epoll::Epolls::default(),
        chance,
    };
    os.machines[1..].iter_mut().for_each(|machine| machine.is_off = true);
    *OS.lock().unwrap() = Some(os);
    threads::enter();
}

/// `act` must not call the C library's functions that are replaced.
pub(crate) fn with<T>(act: impl FnOnce(&mut Os) -> T) -> T {
    act(OS.try_lock().expect("one thread runs at a time").as_mut().expect("a run has begun"))
}

/// The true time since the run began, and the caller's machine. Zeroes within [`with`].
pub(crate) fn when_and_where() -> (Duration, usize) {
    let os = OS.try_lock().ok();
    let os = os.as_deref().and_then(Option::as_ref);
    os.map(|os| (Duration::from_nanos(os.now), os.machine())).unwrap_or_default()
}

/// Starts a process on a machine, which boots if it is off. The process ends with `main`.
pub(crate) fn spawn(machine: usize, main: impl FnOnce() + Send + 'static) {
    let own = with(|os| {
        os.boot(machine);
        os.move_to(machine)
    });
    std::thread::spawn(move || {
        main();
        with(|os| os.kill(machine));
        loop {
            std::thread::park();
        }
    });
    with(|os| os.move_to(own));
}

impl Os {
    /// The same for two runs only if they did the same at the same times.
    pub(crate) fn digest(&self) -> u64 {
        self.history.finish()
    }

    /// Ends a machine's process at once. Its sockets are closed.
    pub(crate) fn kill(&mut self, machine: usize) {
        self.freeze_threads(machine);
        self.close_sockets(machine);
    }

    /// The same, but other nodes hear nothing until the machine boots again.
    pub(crate) fn switch_off(&mut self, machine: usize) {
        self.machines[machine].is_off = true;
        self.freeze_threads(machine);
        self.forget_sockets(machine);
    }

    /// Suspends all machines, also that of the clients. As on Linux, wall clocks and `CLOCK_BOOTTIME` count that time, and timers do not.
    pub(crate) fn suspend(&mut self, span: Duration) {
        self.suspended += span.as_nanos() as u64;
    }

    fn boot(&mut self, machine: usize) {
        let of = &mut self.machines[machine];
        if std::mem::take(&mut of.is_off) {
            (of.boot_id, of.booted_at) = (self.chance.u128(..), self.now);
            of.uptime_at_boot = self.chance.u64(SECOND..10_000 * SECOND);
            of.slow_ppm = self.chance.u64(..=500);
        }
    }

    fn set_timer(&mut self, at: u64, timer: Timer) -> (u64, u64) {
        self.timers_set += 1;
        self.timers.insert((at, self.timers_set), timer);
        (at, self.timers_set)
    }

    /// What a clock of the caller's machine shows.
    fn clock(&self, is_wall: bool) -> u64 {
        let of = &self.machines[self.machine()];
        if is_wall {
            return (EPOCH + self.now).saturating_add_signed(of.wall_ahead_ms * 1_000_000);
        }
        let up = self.now - of.booted_at;
        of.uptime_at_boot + up - up * of.slow_ppm / 1_000_000
    }

    /// The true time at which the caller's monotonic clock has gone on by `span`.
    fn after(&self, span: u64) -> u64 {
        let slow_ppm = self.machines[self.machine()].slow_ppm;
        let longer = span.div_ceil(1_000_000 - slow_ppm) * slow_ppm;
        self.now.saturating_add(span).saturating_add(longer)
    }

    /// The few files of the kernel that a broker needs. A run sees no other file of the real machine.
    fn kernel_file(&self, path: &[u8]) -> Option<String> {
        match path {
            b"/proc/sys/kernel/random/boot_id" => {
                Some(format!("{:032x}\n", self.machines[self.machine()].boot_id))
            }
            b"/proc/meminfo" => Some("MemTotal: 4194304 kB\n".to_owned()),
            b"/proc/self/status" => Some("RssAnon: 4096 kB\n".to_owned()),
            _ => None,
        }
    }
}
