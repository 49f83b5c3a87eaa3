//! The turns of hundreds of logs with small records, as a broker has them. Each turn pays for the writes that follow it.

use crate::child::{Turn, together};
use crate::process;
use crate::systems::Store;
use crate::workload::Kind;
use std::path::Path;
use std::time::{Duration, Instant};

/// Between two records of one log, in `paced-500`.
const PACE: Duration = Duration::from_millis(100);
/// Longer than any system waits before it writes what it has put off.
const QUIET: Duration = Duration::from_millis(2500);
const LOOK: Duration = Duration::from_millis(5);

/// Waits until the process writes no more. Gives the time for which it wrote.
pub(crate) fn come_to_rest() -> Duration {
    let (mut busy, mut since, mut written) = (Duration::ZERO, Instant::now(), process::written());
    while since.elapsed() < QUIET {
        let look = Instant::now();
        std::thread::sleep(LOOK);
        if std::mem::replace(&mut written, process::written()) != written {
            (busy, since) = (busy + look.elapsed(), Instant::now());
        }
    }
    busy
}

/// Each log gets a record whenever its last one is durable, or at a fixed pace. The value is the rate, or then the device's requests
/// for a record.
pub(crate) fn turn(
    store: &dyn Store,
    dir: &Path,
    logs: usize,
    is_paced: bool,
    length: Duration,
) -> Turn {
    let (payload, requests, begun) =
        (Kind::Partitions { is_paced }.payload(), process::device_requests(dir), Instant::now());
    let pause = |log: usize| {
        if is_paced {
            let phase =
                (begun.elapsed() + PACE * log as u32 / logs as u32).as_nanos() % PACE.as_nanos();
            std::thread::sleep(PACE - Duration::from_nanos(phase as u64));
        }
    };
    let turn = together(logs, length, pause, |log| store.append(log, payload.next()));
    let (done, afterwards) = (turn.done as f64, come_to_rest().as_secs_f64());
    process::sync_file_system(dir);
    let requests = (process::device_requests(dir) - requests) as f64 / done;
    let rate = done / (done / turn.value + afterwards);
    match is_paced {
        true => Turn {
            value: 1000.0 * requests,
            note: Some(format!("{:.0} appends/s", turn.value)),
            ..turn
        },
        false => {
            Turn { value: rate, note: Some(format!("{requests:.3} requests for a record")), ..turn }
        }
    }
}
