//! The publisher, the one who acknowledges, and later the consumer, in turns; and what they are told.

use super::disk::{SIZE, SmallDisk};
use plimsoll::error::AppendError;
use plimsoll::permit::Decision;
use plimsoll::pressure::Thresholds;
use plimsoll::types::Fraction;
use plimsoll::{
    Level, LimitReason, Limited, Log, LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass,
};
use plimsoll_log::output::failure::{Exit, Failure};
use plimsoll_log::output::numbers::{count, size};
use plimsoll_log::output::{self, BOLD, styled};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The log that fills the disk, and that of the acknowledgements.
pub(super) const LOGS: [&str; 2] = ["demo-jobs", "demo-acks"];
/// A row of the numbers covers so much time.
const ROW: Duration = Duration::from_millis(100);
/// A publisher that is not slowed: 8 MiB a second.
const EVERY: Duration = Duration::from_millis(8);
const RECORD: usize = 65_000;
/// It is refused for so long before anybody reads the log.
const NOBODY_READS: Duration = Duration::from_secs(2);
/// What a consumer is done with in one [`ROW`], then.
const CONSUMED: u64 = 3 << 20;
const AFTERWARDS: Duration = Duration::from_secs(2);
/// Only a real disk that is full, or hangs, takes so long.
const LONGEST: Duration = Duration::from_secs(300);

/// What happened in one [`ROW`].
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) seconds: f64,
    pub(crate) free: u64,
    pub(crate) level: Level,
    pub(crate) published: u32,
    pub(crate) delay: Duration,
    pub(crate) refused: u32,
    pub(crate) acknowledged: u32,
    /// Files that logs have taken from the pool, and that were used before, since the start.
    pub(crate) reused: u64,
}

impl Row {
    /// Of each publish, on the average.
    pub(crate) fn delay_ms(&self) -> f64 {
        self.delay.as_secs_f64() * 1_000.0 / f64::from(self.published.max(1))
    }
}

pub(crate) struct Told {
    pub(crate) lines: Thresholds,
    pub(crate) total: u64,
    pub(crate) rows: Vec<Row>,
    /// When the log began to be truncated, in seconds.
    pub(crate) truncated: f64,
}

/// Publishes one record as a broker would that must not block: admitted now, or after a delay that the caller waits out.
fn publish(log: &Log, payload: &[u8]) -> Result<Result<Duration, Limited>, Failure> {
    let (permit, delay) = match log.admit(WriteClass::Publish, payload.len() as u64) {
        Decision::Admit(permit) => (permit, Duration::ZERO),
        Decision::Delay { wait, permit } => (permit, wait),
        Decision::Refuse(limited) => return Ok(Err(limited)),
    };
    sleep(delay);
    match log.append(permit, &[NewRecord::new(payload)]) {
        Ok(ticket) => ticket.wait().map(|_| Ok(delay)).map_err(Into::into),
        // The log would need a new file, and that would come to hard.
        Err(AppendError::Limited(limited)) => Ok(Err(limited)),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn run(dir: &Path, as_json: bool) -> Result<Told, Failure> {
    let small = Arc::new(SmallDisk(dir.to_owned()));
    let mut options = NodeOptions::default();
    // The default share of so small a disk has no room for a main file.
    options.limits.pool.budget = Fraction::millionths(100_000);
    // Its records are all alike, and would never fill the disk.
    options.compress = false;
    let node = Node::builder(dir).options(options).file_system(small.clone()).open()?;
    let open = |name: &str| -> Result<Log, Failure> {
        Ok(node.open_log(&LogName::new(name)?, LogOptions::default())?)
    };
    let (heap, acks) = (open(LOGS[0])?, open(LOGS[1])?);
    let disk = &node.pressure().disks[0];
    let (lines, total) = (disk.thresholds, disk.total);
    let payload = vec![0x2a; RECORD];
    let begun = Instant::now();
    let row = |seconds| Row {
        seconds,
        free: 0,
        level: Level::Ok,
        published: 0,
        delay: Duration::ZERO,
        refused: 0,
        acknowledged: 0,
        reused: 0,
    };
    let (mut rows, mut now) = (Vec::new(), row(0.0));
    let mut table = Table { as_json, ..Table::default() };
    // Rounded down to a tenth of a MiB, as the refusal rounds them.
    let in_tenths = |bytes: u64| size((((bytes * 10) >> 20) << 20) / 10);
    let [size_text, soft, hard] = [SIZE, lines.soft, lines.hard].map(in_tenths);
    table.say(&format!(
        "a log that nobody reads fills {size_text}: slowed below {soft} free, refused below {hard}"
    ))?;
    if heap.head() < heap.tail() {
        table.say("the log still has records of an earlier demo, so it fills sooner")?;
    }
    let (mut is_slowed, mut has_resumed, mut freed) = (false, false, 0);
    let (mut first_refusal, mut truncated, mut well) = (None, None, None);
    let mut next_publish = Duration::ZERO;
    loop {
        let time = begun.elapsed();
        if time > LONGEST {
            let sentence =
                format!("the demo does not get on: is the disk of {} full?", dir.display());
            return Err(Failure::new(Exit::Io, sentence));
        }
        if time >= next_publish {
            match publish(&heap, &payload)? {
                Ok(delay) => {
                    now.published += 1;
                    now.delay += delay;
                    next_publish = time + EVERY;
                    if !delay.is_zero() && !std::mem::replace(&mut is_slowed, true) {
                        table.say("space is short, so each publish waits a little")?;
                    }
                    if freed > 0 && !std::mem::replace(&mut has_resumed, true) {
                        let files = count(freed, "file");
                        table.say(&format!("publishing resumes, after {files} were freed"))?;
                    }
                }
                Err(limited) if limited.reason != LimitReason::Disk => return Err(limited.into()),
                Err(limited) => {
                    now.refused += 1;
                    // To be seen, it does not wait as long as it is told.
                    next_publish = time + ROW / 2;
                    if first_refusal.is_none() {
                        first_refusal = Some(time);
                        table.say(&limited.to_string())?;
                    }
                }
            }
        }
        let time = begun.elapsed();
        if truncated.is_none() && first_refusal.is_some_and(|at| time - at >= NOBODY_READS) {
            truncated = Some(time);
            table.say("the log is read at last, and truncated: 3 MiB in each tenth of a second")?;
        }
        if time.as_secs_f64() - now.seconds >= ROW.as_secs_f64() {
            acks.publish(WriteClass::Acknowledge, &[NewRecord::new(b"done")])?;
            now.acknowledged += 1;
            let segments = heap.segments();
            if truncated.is_some() {
                let mut bytes = 0;
                let read = segments.iter().find(|segment| {
                    bytes += segment.capacity;
                    bytes > CONSUMED
                });
                let unread = read.or(segments.last()).map_or(heap.head(), |segment| segment.base);
                freed += heap.truncate_before(unread)?.segments_freed;
            }
            let pool = &node.stats().pools[0];
            // As for the levels, spares count as free.
            now.free = small.free() + pool.bytes;
            now.level = node.pressure().disks[0].level;
            now.reused = pool.taken_reused;
            table.row(&now)?;
            // It is over when all is as it was for a while.
            match now.level == Level::Ok && now.refused == 0 && now.reused > 0 {
                true => well = well.or(Some(time)),
                false => well = None,
            }
            rows.push(std::mem::replace(&mut now, row(time.as_secs_f64())));
            let enough = |since: Option<Duration>| since.is_some_and(|at| time - at > AFTERWARDS);
            if truncated.is_some() && enough(well) {
                break;
            }
        }
        sleep(next_publish.saturating_sub(begun.elapsed()).min(EVERY));
    }
    let reused = node.stats().pools[0].taken_reused;
    table.say(&format!(
        "truncations freed {}, and the pool reused {reused}",
        count(freed, "file")
    ))?;
    drop((heap, acks));
    node.close()?;
    let truncated = truncated.map_or(0.0, |at| at.as_secs_f64());
    Ok(Told { lines, total, rows, truncated })
}

/// Prints a line for every half second, or an object for every row.
#[derive(Default)]
struct Table {
    as_json: bool,
    rows: Vec<Row>,
    headed: bool,
}

impl Table {
    fn row(&mut self, row: &Row) -> Result<(), Failure> {
        if self.as_json {
            return output::line(json!({
                "seconds": row.seconds, "free_bytes": row.free, "level": row.level.name(), "published": row.published,
                "delay_ms": row.delay_ms(), "refused": row.refused, "acknowledged": row.acknowledged, "files_reused": row.reused,
            }));
        }
        if !self.headed {
            output::line(
                "   time  free MiB  level   published   delay ms  refused  acknowledged  files reused",
            )?;
            self.headed = true;
        }
        self.rows.push(row.clone());
        if self.rows.len() < 5 {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.rows);
        let sum = |column: fn(&Row) -> u32| rows.iter().map(column).sum::<u32>();
        let published = sum(|row| row.published);
        let delay: Duration = rows.iter().map(|row| row.delay).sum();
        let delay = delay.as_secs_f64() * 1_000.0 / f64::from(published.max(1));
        #[allow(clippy::cast_precision_loss, reason = "shown to a tenth")]
        let free = row.free as f64 / f64::from(1 << 20);
        output::line(format_args!(
            "{:>5.1} s {free:>9.1}  {:<8} {published:>8} {delay:>10.1} {:>8} {:>13} {:>13}",
            row.seconds,
            row.level.to_string(),
            sum(|row| row.refused),
            sum(|row| row.acknowledged),
            row.reused,
        ))
    }

    fn say(&self, text: &str) -> Result<(), Failure> {
        match self.as_json {
            true => output::line(json!({ "event": text })),
            false => output::line(styled(BOLD, format_args!("-- {text}"))),
        }
    }
}
