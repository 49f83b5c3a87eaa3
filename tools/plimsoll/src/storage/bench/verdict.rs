//! Which of a disk's limits a broker meets first, and at what rate. No clock and no disk.

/// What was measured of a disk.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Disk {
    /// The median of a small write and its sync.
    pub(crate) write_nanos: u64,
    /// Small writes with their syncs, from many threads.
    pub(crate) requests_per_second: f64,
    pub(crate) bytes_per_second: f64,
}

/// What limits a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Latency,
    Requests,
    Bytes,
}

impl Cause {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Latency => "latency",
            Self::Requests => "requests",
            Self::Bytes => "bytes",
        }
    }
}

/// Publishers of messages of 1 KiB, which wait for their confirms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    publishers: u32,
    batch: u32,
    /// The logs that commit side by side.
    logs: u32,
}

const LOADS: [Load; 4] = [
    Load { name: "1 publisher", publishers: 1, batch: 1, logs: 1 },
    Load { name: "64 publishers", publishers: 64, batch: 1, logs: 1 },
    Load { name: "64 publishers, 8 shards", publishers: 64, batch: 1, logs: 8 },
    Load { name: "4 publishers, batches of 100", publishers: 4, batch: 100, logs: 1 },
];
const MESSAGE_BYTES: f64 = 1024.0;
/// A commit writes whole blocks, and so about one more than its messages fill.
const BLOCK_BYTES: f64 = 4096.0;
/// A disk that does one write at a time has about as many requests as its latency allows. That is a matter of latency, so another
/// limit is named only if it is below this share of the latency's.
const CLEARLY_LOWER: f64 = 0.8;

/// Messages a second that each limit of the disk allows for a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rates {
    pub(crate) load: Load,
    pub(crate) by_latency: f64,
    pub(crate) by_requests: f64,
    pub(crate) by_bytes: f64,
}

impl Rates {
    /// What all three allow.
    pub(crate) fn lowest(&self) -> f64 {
        self.by_latency.min(self.by_requests).min(self.by_bytes)
    }

    pub(crate) fn cause(&self) -> Cause {
        if self.lowest() > CLEARLY_LOWER * self.by_latency {
            Cause::Latency
        } else if self.by_requests < self.by_bytes {
            Cause::Requests
        } else {
            Cause::Bytes
        }
    }
}

impl Disk {
    /// Of each load.
    pub(crate) fn rates(&self) -> [Rates; LOADS.len()] {
        LOADS.map(|load| {
            // Half of a log's publishers are in the commit that is under way, and the others wait for the next.
            let in_commit = f64::from((load.publishers / load.logs).div_ceil(2) * load.batch);
            let commit_bytes = in_commit * MESSAGE_BYTES + BLOCK_BYTES;
            Rates {
                load,
                by_latency: in_commit * f64::from(load.logs) * 1e9 / self.write_nanos as f64,
                by_requests: in_commit * self.requests_per_second,
                by_bytes: in_commit * self.bytes_per_second / commit_bytes,
            }
        })
    }
}

/// To two digits, as an estimate has no more.
pub(crate) fn about(rate: f64) -> f64 {
    let unit = 10_f64.powf((rate.log10().floor() - 1.0).max(0.0));
    (rate / unit).round() * unit
}

#[cfg(test)]
mod tests {
    use super::Cause::{Bytes, Latency, Requests};
    use super::*;

    fn verdict(micros: u64, requests_per_second: f64, mib: f64) -> [(Cause, f64); 4] {
        let bytes_per_second = mib * f64::from(1 << 20);
        let disk = Disk { write_nanos: micros * 1000, requests_per_second, bytes_per_second };
        disk.rates().map(|rates| (rates.cause(), about(rates.lowest())))
    }

    #[test]
    fn a_cloud_volume_meets_each_of_its_limits() {
        assert_eq!(
            verdict(1000, 3000.0, 125.0),
            [(Latency, 1000.0), (Latency, 32_000.0), (Requests, 12_000.0), (Bytes, 130_000.0)]
        );
    }

    #[test]
    fn a_limit_that_is_low_enough_holds_every_load() {
        let causes = |verdict: [(Cause, f64); 4]| verdict.map(|(cause, _)| cause);
        assert_eq!(causes(verdict(20_000, 3000.0, 125.0)), [Latency; 4]);
        assert_eq!(causes(verdict(1000, 100.0, 125.0)), [Requests; 4]);
        assert_eq!(causes(verdict(1000, 3000.0, 1.0)), [Bytes; 4]);
        assert_eq!(verdict(1000, 100.0, 125.0)[0].1, 100.0);
    }

    #[test]
    fn a_disk_that_does_one_write_at_a_time_is_slow_by_its_latency() {
        let [one, many, shards, _] = verdict(10_000, 95.0, 150.0);
        assert_eq!([one, many, shards], [(Latency, 95.0), (Latency, 3000.0), (Requests, 380.0)]);
    }

    #[test]
    fn an_estimate_has_two_digits() {
        assert_eq!(
            [0.0, 7.4, 94.6, 806.0, 125_490.0].map(about),
            [0.0, 7.0, 95.0, 810.0, 130_000.0]
        );
    }
}
