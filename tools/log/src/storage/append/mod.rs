//! `plimsoll append`: standard input into a log, confirmed batch by batch.
//!
//! One thread reads and takes the input apart, this one appends what has arrived. While a commit is under way the input
//! goes on, so slow disks get large batches and slow inputs small ones; nothing that has arrived is held back.

mod batch;
mod decode;
mod feed;
mod handover;
mod lines;
mod ndjson;
mod prefixed;
mod pressure;
mod tally;

use crate::output::duration;
use crate::output::failure::{Exit, Failure};
use crate::settings::SettingsFile;
use crate::storage::store;
use crate::{output, signals};
use batch::Batch;
use clap::Args;
use decode::Decoder;
use handover::{Handover, Taken};
use plimsoll::error::{AppendError, PublishError};
use plimsoll::{LimitReason, LogName, LogOptions, Node};
use pressure::{NotAppended, Way};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tally::Tally;

/// Append standard input to a log, a record for each line
///
/// A record's payload is the line without its newline, byte for byte. An empty line is an empty payload, and a last line without a
/// newline counts too. The data directory and the log are created if they are missing. Records are confirmed in batches: each
/// batch is durable before the next is written. After SIGINT or SIGTERM the command finishes the current batch, names the last
/// confirmed offset, and ends with exit code 130 or 143.
///
/// When space or memory runs low, each batch is delayed by up to 50 ms (level soft), and from level hard on it is refused. The
/// command tries a refused batch again until --timeout is over. Then it ends with exit code 75 and names the last confirmed
/// offset. It reports on standard error, or with --json as events, when delays and refusals begin and end. `plimsoll pressure`
/// shows the levels.
#[derive(Args, Debug)]
#[command(after_help = "\
With --ndjson a line is an object such as
  {\"headers\":{\"type\":\"order\"},\"payload\":\"text\"}
with `payload_base64` in place of `payload` for bytes, and {\"base64\":\"...\"} for a header's value that is not text. Empty lines do not count.

Examples:
  plimsoll append /var/lib/plimsoll orders < orders.txt
  tail -F app.log | plimsoll append /var/lib/plimsoll app --confirm")]
pub struct Append {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// The log
    log: LogName,
    /// Read a JSON object from each line, with headers and payload
    #[arg(long, conflicts_with = "length_prefixed")]
    ndjson: bool,
    /// Read binary records: a length (u32, little-endian), then the payload
    #[arg(long)]
    length_prefixed: bool,
    /// Print the first and last offset of each batch as soon as it is durable
    #[arg(long)]
    confirm: bool,
    /// Keep the log's segment files small; for logs of metadata and acknowledgements
    #[arg(long)]
    small: bool,
    /// How long to try again if a batch is refused for lack of space or memory; 0s for a single try
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    force: store::Force,
    #[command(flatten)]
    settings: SettingsFile,
}

/// The state of an append.
struct Job<'a> {
    args: &'a Append,
    way: Way<'a>,
    tally: Tally,
    as_json: bool,
}

impl Append {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        self.force.check_log(&self.dir, &self.log)?;
        let settings = self.settings.read()?;
        let node = store::open_or_create(&self.dir, &settings)?;
        let result = self.append(&node, as_json);
        store::close(node, result)
    }

    fn append(&self, node: &Node, as_json: bool) -> Result<(), Failure> {
        let mut options = LogOptions::default();
        options.small = self.small;
        let log = node.open_log(&self.log, options)?;
        let handover = Arc::new(Handover::default());
        let stopped = handover.clone();
        signals::on_interrupt(move |signal| stopped.stop(signal))?;
        feed::spawn(self.decoder(), handover.clone())?;
        let quiet = as_json || self.confirm;
        let way = Way::new(node, log, &handover, self.timeout, as_json);
        let mut job = Job { args: self, way, tally: Tally::start(quiet), as_json };
        let result = job.work(&handover);
        // Whatever ended the work: what was confirmed before is told first.
        let told = job.tally.finish(&job.way.cost(), as_json);
        result.and(told)
    }

    fn decoder(&self) -> Box<dyn Decoder + Send> {
        if self.ndjson {
            Box::new(ndjson::Ndjson::default())
        } else if self.length_prefixed {
            Box::new(prefixed::Prefixed::default())
        } else {
            Box::new(lines::Lines::default())
        }
    }
}

impl Job<'_> {
    fn work(&mut self, handover: &Handover) -> Result<(), Failure> {
        let mut spare = Batch::default();
        loop {
            match handover.take(spare) {
                Taken::Batch(batch) => {
                    self.append(&batch)?;
                    spare = batch;
                }
                Taken::End(Ok(())) => return Ok(()),
                Taken::End(Err(failure)) => return Err(self.with_confirmed(failure)),
                Taken::Stopped(signal) => {
                    let failure = Failure::new(Exit::Signal(signal), "interrupted");
                    return Err(self.with_confirmed(failure));
                }
            }
        }
    }

    /// Appends a batch; where one of its records is too large, the ones before it.
    fn append(&mut self, batch: &Batch) -> Result<(), Failure> {
        let records = batch.records();
        if batch.first_item() == 1 && !self.args.ndjson && !self.args.length_prefixed {
            let surprise = records.first().and_then(|first| lines::surprise(first.payload));
            surprise
                .into_iter()
                .for_each(|text| self.tally.note(format_args!("standard input: {text}")));
        }
        match self.publish(batch, records.len()) {
            Err(NotAppended::Error(PublishError::Append(AppendError::RecordTooLarge {
                index,
                len,
                max,
            }))) => {
                if index > 0 {
                    let before = self.publish(batch, index);
                    before.map_err(|error| self.refused(batch, error))??;
                }
                let (unit, item) = (self.args.unit(), batch.first_item() + index as u64);
                let sentence = format!(
                    "standard input, {unit} {item}: the record takes {len} bytes with its header, expected at most {max}"
                );
                let failure = Failure::usage(sentence).with("bytes", len).with("max_bytes", max);
                Err(self.with_confirmed(failure.with(unit, item)))
            }
            Err(error) => Err(self.refused(batch, error)),
            Ok(told) => told,
        }
    }

    /// Appends the first `count` records. The inner result is that of reporting it.
    fn publish(&mut self, batch: &Batch, count: usize) -> Result<Result<(), Failure>, NotAppended> {
        let records = &batch.records()[..count];
        let appended = self.way.publish(records, &self.tally)?;
        let bytes =
            records.iter().map(|record| (record.headers.len() + record.payload.len()) as u64).sum();
        self.tally.confirmed(appended, bytes);
        let (first, last) = (appended.first.0, appended.first.0 + appended.count - 1);
        let told = if self.as_json {
            output::line(serde_json::json!({"event": "confirmed", "first": first, "last": last}))
        } else if self.args.confirm {
            output::line(format_args!("confirmed offsets {first} to {last}"))
        } else {
            Ok(())
        };
        Ok(told.and_then(|()| self.way.go_on(&self.tally)))
    }

    fn refused(&self, batch: &Batch, error: NotAppended) -> Failure {
        let error = match error {
            NotAppended::Other(failure) => return self.with_confirmed(failure),
            NotAppended::Error(error) => error,
        };
        let unit = self.args.unit();
        let (first, last) = (batch.first_item(), batch.first_item() + batch.len() as u64 - 1);
        let is_disk =
            matches!(&error, PublishError::Limited(limited) if limited.reason == LimitReason::Disk);
        let advice = if is_disk { output::space_advice() } else { String::new() };
        let failure = Failure::from(error).and(advice).within(format_args!(
            "{}, {unit}s {first} to {last} of standard input: ",
            self.args.log
        ));
        self.with_confirmed(failure)
    }

    /// Adds the last confirmed offset to the sentence.
    fn with_confirmed(&self, failure: Failure) -> Failure {
        let last = self.tally.last();
        let failure = failure.with("last_confirmed", last);
        match last {
            Some(last) => failure.and(format_args!("; the last confirmed offset is {last}")),
            None => failure.and("; nothing was confirmed"),
        }
    }
}

impl Append {
    /// The name of one item of the input.
    fn unit(&self) -> &'static str {
        if self.length_prefixed { "record" } else { "line" }
    }
}
