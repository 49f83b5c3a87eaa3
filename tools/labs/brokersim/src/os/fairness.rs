//! `parking_lot` hands a lock straight to a waiting thread whenever a timer has run out. That timer is in a table, at a place that the
//! lock's address picks, and addresses differ between two runs of a seed.

use super::{CLIENTS, SECOND, start_os, with};
use parking_lot::{Condvar, Mutex};
use std::time::Duration;

/// The table is made anew whenever more threads have waited than a third of its size. After so many, it is enough for 682.
const THREADS: usize = 350;
const CENTURY: u64 = 100 * 365 * 86_400 * SECOND;

/// Has the table made while the clock is far ahead, so that none of its timers runs out in a run.
pub(super) fn stop_timers() {
    start_os(0, || ());
    with(|os| os.machines[CLIENTS].uptime_at_boot = CENTURY);
    let wait = || Condvar::new().wait_for(&mut Mutex::new(()).lock(), Duration::from_secs(1));
    for thread in [(); THREADS].map(|()| std::thread::spawn(wait)) {
        thread.join().unwrap();
    }
}
