//! What the broker says that holds a data directory: only it knows which level it is at. A level ends above its line by a
//! margin, limits may be changed while it runs, and an allocation that found no room counts until one succeeds.

use crate::storage::holder::Holder;
use plimsoll::pressure::{DiskReading, DiskReason, LimitFrom, MemoryReading, MemoryReason};
use plimsoll::{Level, Limits};
use plimsoll_broker::http::responses::{DataResponse, DiskResponse, MemoryResponse, UsageResponse};
use plimsoll_client::Client;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A broker that works answers from memory. One that does not is told apart soon.
const ANSWER_MAX: Duration = Duration::from_secs(2);

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// What a broker says of one data directory.
#[derive(Clone, Debug)]
pub(crate) struct Told {
    pub(super) teller: Teller,
    /// The directory, as this command was given it.
    pub(super) dir: PathBuf,
    disk: DiskResponse,
    memory: MemoryResponse,
    pub(super) reserve: Reserve,
    pub(super) usage: Option<UsageResponse>,
}

/// Bytes that are set aside for a full disk, and that should be.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Reserve {
    pub(crate) held: u64,
    pub(crate) target: u64,
}

/// Who says it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Teller {
    /// Where the broker listens.
    pub(crate) url: String,
    /// How long it slows a publish just before level hard, if it says so.
    pub(crate) max_delay: Option<Duration>,
}

/// What all of them say.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers {
    pub(crate) told: Vec<Told>,
    /// The addresses of those that run and do not answer, as when all their connections are taken.
    pub(crate) silent: Vec<String>,
}

/// Asks the brokers that hold these directories.
pub(crate) fn ask(dirs: &[PathBuf]) -> Answers {
    let holders = dirs.iter().filter_map(|dir| Holder::read(dir).map(|holder| (dir, holder)));
    let running: Vec<_> = holders.filter(|(_, holder)| holder.is_running()).collect();
    let mut answers = Answers::default();
    if running.is_empty() {
        return answers;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    for (dir, holder) in running {
        let answer = runtime.as_ref().ok().and_then(|runtime| {
            let ask = async { tokio::time::timeout(ANSWER_MAX, ask_one(&holder.url)).await };
            runtime.block_on(ask).ok()?.ok()
        });
        match answer.and_then(|(data, limits)| told(data, limits, &holder, dir)) {
            Some(told) => answers.told.push(told),
            None => answers.silent.push(holder.url),
        }
    }
    answers.silent.dedup();
    answers
}

async fn ask_one(url: &str) -> Result<(Vec<DataResponse>, Option<Limits>), Failed> {
    let client = Client::builder(url).http1().env().build()?;
    let data = serde_json::from_value(client.node().await?["data"].clone())?;
    Ok((data, client.limits().await.ok().and_then(|limits| serde_json::from_value(limits).ok())))
}

fn told(
    all: Vec<DataResponse>,
    limits: Option<Limits>,
    holder: &Holder,
    dir: &Path,
) -> Option<Told> {
    let ours = |disk: &DiskResponse| disk.dirs.contains(&holder.dir);
    let data = all.into_iter().find(|data| data.disks.iter().any(ours))?;
    let disk = data.disks.into_iter().find(ours)?;
    let max_delay = limits.map(|limits| limits.slow.max_delay);
    let teller = Teller { url: holder.url.clone(), max_delay };
    let reserve = Reserve { held: data.reserve_held_bytes, target: data.reserve_target_bytes };
    Some(Told {
        teller,
        dir: dir.to_owned(),
        disk,
        memory: data.memory,
        reserve,
        usage: data.usage,
    })
}

/// One that is not known is of a newer broker, and worse than all.
fn level(name: &str) -> Level {
    Level::ALL.into_iter().find(|level| level.name() == name).unwrap_or(Level::Reserve)
}

fn permille(above: u64, from: u64, to: u64) -> u16 {
    let between = u128::from(to.abs_diff(from)).max(1);
    u16::try_from(u128::from(above) * 1000 / between).unwrap_or(1000).min(1000)
}

/// Only level soft has degrees.
fn at_level(level: Level, permille: u16) -> u16 {
    match level {
        Level::Ok => 0,
        Level::Soft => permille,
        Level::Hard | Level::Reserve => 1000,
    }
}

fn disk_reason(text: &str) -> DiskReason {
    use DiskReason::{Bytes, Enough, Inodes, NoSample, NoSpace, SampleOld};
    let known = [Enough, Bytes, Inodes, SampleOld, NoSample, NoSpace];
    known.into_iter().find(|reason| reason.to_string() == text).unwrap_or_else(|| {
        let text = text.strip_prefix("free space cannot be asked for: ").unwrap_or(text);
        DiskReason::SampleFailed { errno: None, text: text.to_owned() }
    })
}

fn memory_reason(text: &str) -> MemoryReason {
    use MemoryReason::{Enough, NoSample, SampleOld, Used};
    let known = [Enough, Used, SampleOld, NoSample];
    known.into_iter().find(|reason| reason.to_string() == text).unwrap_or_else(|| {
        let text = text.strip_prefix("use of memory cannot be told: ").unwrap_or(text);
        MemoryReason::SampleFailed { errno: None, text: text.to_owned() }
    })
}

fn limit_from(text: &str) -> LimitFrom {
    match text.strip_prefix("the control group's limit in ") {
        Some(file) => LimitFrom::Group(file.to_owned()),
        None if text == LimitFrom::Configured.to_string() => LimitFrom::Configured,
        None => LimitFrom::Physical,
    }
}

/// Puts what a broker says of a device in the place of what this command sees, and gives that broker. Of several on one device
/// the worst off counts.
pub(crate) fn correct_disk(reading: &mut DiskReading, all: &[Told]) -> Option<Teller> {
    let on_it = all.iter().filter(|told| reading.dirs.contains(&told.dir));
    let Told { teller, disk, .. } = on_it.max_by_key(|told| level(&told.disk.level))?;
    reading.level = level(&disk.level);
    reading.reason = disk_reason(&disk.reason);
    reading.since_unix_millis = disk.since_ms;
    reading.total = disk.total_bytes;
    reading.free = disk.free_bytes;
    reading.reclaimable = disk.spare_bytes;
    reading.thresholds.soft = disk.soft_bytes;
    reading.thresholds.hard = disk.hard_bytes;
    reading.thresholds.reserve = disk.reserve_bytes;
    reading.thresholds.clear = disk.clear_bytes;
    reading.hard_in = disk.hard_in_ms.map(Duration::from_millis);
    let below = disk.soft_bytes.saturating_sub(disk.free_bytes);
    reading.permille = at_level(reading.level, permille(below, disk.soft_bytes, disk.hard_bytes));
    Some(teller.clone())
}

/// The same for the memory, of the broker that is worst off.
pub(crate) fn correct_memory(reading: &mut MemoryReading, all: &[Told]) -> Option<Teller> {
    let Told { teller, memory, .. } = all.iter().max_by_key(|told| level(&told.memory.level))?;
    reading.level = level(&memory.level);
    reading.reason = memory_reason(&memory.reason);
    reading.since_unix_millis = memory.since_ms;
    reading.used = memory.used_bytes;
    reading.limit = memory.limit_bytes;
    reading.limit_from = limit_from(&memory.limit_from);
    reading.soft = memory.soft_bytes;
    reading.hard = memory.hard_bytes;
    reading.clear = memory.clear_bytes;
    let above = memory.used_bytes.saturating_sub(memory.soft_bytes);
    reading.permille = at_level(reading.level, permille(above, reading.soft, reading.hard));
    reading.warning = None;
    Some(teller.clone())
}

/// The sum of the reserves that brokers have in these directories.
pub(crate) fn reserve(dirs: &[PathBuf], all: &[Told]) -> Option<Reserve> {
    let each = all.iter().filter(|told| dirs.contains(&told.dir)).map(|told| told.reserve);
    each.reduce(|sum, of| Reserve { held: sum.held + of.held, target: sum.target + of.target })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_read_as_the_engine_says_them() {
        let failed = DiskReason::SampleFailed { errno: None, text: "I/O error".to_owned() };
        for reason in [DiskReason::Enough, DiskReason::Bytes, DiskReason::NoSpace, failed] {
            assert_eq!(disk_reason(&reason.to_string()), reason);
        }
        let failed = MemoryReason::SampleFailed { errno: None, text: "I/O error".to_owned() };
        for reason in [MemoryReason::Enough, MemoryReason::Used, failed] {
            assert_eq!(memory_reason(&reason.to_string()), reason);
        }
        let group = LimitFrom::Group("/sys/fs/cgroup/memory.max".to_owned());
        for from in [group, LimitFrom::Configured, LimitFrom::Physical] {
            assert_eq!(limit_from(&from.to_string()), from);
        }
    }

    #[test]
    fn how_far_a_level_is_goes_from_nothing_to_a_thousand() {
        assert_eq!([0, 5, 10, 20].map(|above| permille(above, 100, 90)), [0, 500, 1000, 1000]);
        assert_eq!(permille(0, 100, 100), 0);
    }
}
