//! The scheduler. Threads are real, but only the one with the turn runs. The seed picks the next, and time jumps when all wait.

use super::{CLIENTS, MILLISECOND, Os, Timer, with};
use fastrand::Rng;
use libc::{c_void, pthread_t};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU32, Ordering};

/// The time that a turn takes, so that it passes for a thread that polls too.
const TURN: u64 = 2_000;

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// What a thread waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    Futex(usize),
    Epoll(i32),
    End(usize),
    Time,
}

/// 1 from when a thread is given the turn until it has woken up.
type Turn = &'static AtomicU32;
pub(super) type Main = extern "C" fn(*mut c_void) -> *mut c_void;

#[derive(Debug)]
struct Thread {
    machine: usize,
    turn: Turn,
    handle: pthread_t,
    wait: Option<Wait>,
    timer: Option<(u64, u64)>,
    has_timed_out: bool,
    has_ended: bool,
}

impl Thread {
    fn new(machine: usize) -> Self {
        let (turn, (handle, wait, timer)) = (Box::leak(Box::default()), Default::default());
        Self { machine, turn, handle, wait, timer, has_timed_out: false, has_ended: false }
    }
}

#[derive(Debug)]
pub(super) struct Threads {
    all: Vec<Thread>,
    current: usize,
    runnable: Vec<usize>,
    waiting: BTreeMap<Wait, Vec<usize>>,
    /// Of so many turns of the nodes' threads, one comes late.
    late_one_in: u32,
    prepare: fn(),
    end_key: libc::pthread_key_t,
}

impl Threads {
    pub(super) fn new(chance: &mut Rng, prepare: fn()) -> Self {
        let mut end_key = 0;
        // SAFETY: the pointer is to a local, and `end` ignores its argument.
        assert_eq!(unsafe { libc::pthread_key_create(&raw mut end_key, Some(end)) }, 0);
        let (all, (runnable, waiting)) = (vec![Thread::new(CLIENTS)], Default::default());
        let late_one_in = [30, 300, u32::MAX][chance.usize(..3)];
        Self { all, current: 0, runnable, waiting, late_one_in, prepare, end_key }
    }
}

impl Os {
    /// That of the running thread.
    pub(super) fn machine(&self) -> usize {
        self.threads.all[self.threads.current].machine
    }

    /// Puts the running thread on another machine, and gives the one that it was on.
    pub(super) fn move_to(&mut self, machine: usize) -> usize {
        std::mem::replace(&mut self.threads.all[self.threads.current].machine, machine)
    }

    /// Wakes the threads that have waited longest, and says how many.
    pub(super) fn wake(&mut self, wait: Wait, most: usize) -> usize {
        let mut woken = 0;
        while woken < most
            && let Some(&id) = self.threads.waiting.get(&wait).and_then(|all| all.first())
        {
            self.end_wait(id);
            self.threads.runnable.push(id);
            woken += 1;
        }
        woken
    }

    /// They never run again, and drop nothing.
    pub(super) fn freeze_threads(&mut self, machine: usize) {
        for id in 0..self.threads.all.len() {
            if self.threads.all[id].machine == machine {
                self.end_wait(id);
                self.threads.all[id].has_ended = true;
            }
        }
        self.threads.runnable.retain(|id| !self.threads.all[*id].has_ended);
    }

    fn end_wait(&mut self, id: usize) {
        let Threads { all, waiting, .. } = &mut self.threads;
        all[id].timer.take().and_then(|timer| self.timers.remove(&timer));
        if let Some(wait) = all[id].wait.take() {
            let others = waiting.entry(wait).or_default();
            others.retain(|other| *other != id);
            if others.is_empty() {
                waiting.remove(&wait);
            }
        }
    }

    fn fire_timers(&mut self) {
        while let Some(due) = self.timers.first_entry().filter(|first| first.key().0 <= self.now) {
            match due.remove() {
                Timer::Socket(socket) => self.transmit(socket),
                Timer::Thread(id) => {
                    let thread = &mut self.threads.all[id];
                    thread.has_timed_out |= thread.wait.is_some();
                    self.end_wait(id);
                    self.threads.runnable.push(id);
                }
            }
        }
    }

    fn next_turn(&mut self) -> Turn {
        self.now += TURN;
        loop {
            self.fire_timers();
            let Threads { all, runnable, late_one_in, .. } = &mut self.threads;
            let first = self.chance.usize(..runnable.len().max(1));
            let may_run = |at: &usize| !self.machines[all[runnable[*at]].machine].is_paused;
            let Some(at) = (first..runnable.len()).chain(0..first).find(may_run) else {
                self.now = self.timers.first_key_value().expect("all threads wait for ever").0.0;
                continue;
            };
            let id = runnable.swap_remove(at);
            let (one_in, most_ms) = match self.machines[all[id].machine].busy_ms {
                0 => (*late_one_in, 20),
                busy_ms => (2, busy_ms),
            };
            if all[id].machine != CLIENTS && self.chance.u32(..one_in) == 0 {
                let at = self.now + self.chance.u64(..most_ms * MILLISECOND);
                self.threads.all[id].timer = Some(self.set_timer(at, Timer::Thread(id)));
                continue;
            }
            (self.now, id).hash(&mut self.history);
            self.threads.current = id;
            return self.threads.all[id].turn;
        }
    }
}

pub(super) fn enter() {
    IS_SIMULATED.set(true);
}

pub(super) fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Runs `act` with the real C library.
pub(super) fn outside<T>(act: impl FnOnce() -> T) -> T {
    let was = IS_SIMULATED.replace(false);
    let result = act();
    IS_SIMULATED.set(was);
    result
}

fn futex(turn: Turn, operation: i32, value: usize) {
    let (operation, none) = (operation | libc::FUTEX_PRIVATE_FLAG, 0_usize);
    // SAFETY: the word is never freed, and there is no timeout to read.
    outside(|| unsafe { libc::syscall(libc::SYS_futex, turn.as_ptr(), operation, value, none) });
}

fn give(turn: Turn) {
    turn.store(1, Ordering::Release);
    futex(turn, libc::FUTEX_WAKE, 1);
}

fn await_turn(turn: Turn) {
    while turn.swap(0, Ordering::Acquire) == 0 {
        futex(turn, libc::FUTEX_WAIT, 0);
    }
}

/// Gives the turn away until the thread is woken, for `timeout` by its own clock at most. Says whether that has passed.
pub(super) fn block(wait: Wait, timeout: Option<u64>) -> bool {
    let (id, own, next) = with(|os| {
        let id = os.threads.current;
        if !os.threads.all[id].has_ended {
            let timer = timeout.map(|span| os.set_timer(os.after(span), Timer::Thread(id)));
            let thread = &mut os.threads.all[id];
            (thread.wait, thread.timer, thread.has_timed_out) = (Some(wait), timer, false);
            os.threads.waiting.entry(wait).or_default().push(id);
        }
        (id, os.threads.all[id].turn, os.next_turn())
    });
    if !std::ptr::eq(own, next) {
        give(next);
        await_turn(own);
    }
    with(|os| os.threads.all[id].has_timed_out)
}

/// Registers a thread on the caller's machine. `create` starts it with the function and the argument that it is given.
pub(super) fn start(
    (main, argument): (Main, *mut c_void),
    create: impl FnOnce(Main, *mut c_void) -> pthread_t,
) {
    extern "C" fn begin(start: *mut c_void) -> *mut c_void {
        // SAFETY: it is the box from below, and only this thread gets it.
        let (turn, main, argument) = *unsafe { Box::from_raw(start.cast::<(Turn, Main, _)>()) };
        await_turn(turn);
        enter();
        let (prepare, end_key) = with(|os| (os.threads.prepare, os.threads.end_key));
        // SAFETY: the key exists, and its value is never read. It only must not be null.
        unsafe { libc::pthread_setspecific(end_key, std::ptr::dangling()) };
        prepare();
        main(argument)
    }
    let thread = Thread::new(with(|os| os.machine()));
    let start = Box::into_raw(Box::new((thread.turn, main, argument)));
    let handle = outside(|| create(begin, start.cast()));
    with(|os| {
        os.threads.runnable.push(os.threads.all.len());
        os.threads.all.push(Thread { handle, ..thread });
    });
}

/// Gives the turn away for good. Destructors of thread-local values may still wake other threads, and glibc runs those of keys after
/// them (`start_thread` in nptl/pthread_create.c).
extern "C" fn end(_: *mut c_void) {
    IS_SIMULATED.set(false);
    give(with(|os| {
        os.threads.all[os.threads.current].has_ended = true;
        os.wake(Wait::End(os.threads.current), usize::MAX);
        os.next_turn()
    }));
}

pub(super) fn await_end(handle: pthread_t) {
    // An earlier thread may have had the same handle.
    let id = with(|os| os.threads.all.iter().rposition(|thread| thread.handle == handle)).unwrap();
    if !with(|os| os.threads.all[id].has_ended) {
        block(Wait::End(id), None);
    }
}
