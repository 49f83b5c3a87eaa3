//! `plimsoll read`.

mod print;
mod since;

use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers;
use crate::output::numbers::whole;
use crate::signals::Interrupt;
use crate::storage::broker::{Checks, Queues};
use crate::storage::view::{self, Store, Unsettled, View};
use clap::Args;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::ReadError;
use plimsoll::inspect::LogReader;
use plimsoll::{LogName, Offset};
use print::Form;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How often a follower looks for more, unless a look takes long.
const FOLLOW_STEP: Duration = Duration::from_millis(100);

/// Print the records of a log, one payload on each line
///
/// Prints only durable records, by default from the log's first one on. With --json a record is an object with `offset`, `time`, `headers`,
/// and `payload` if that is text, otherwise `payload_base64`. Works while another process appends. The newest records appear after the next
/// append, or after a few idle seconds, because only then are they known to be durable. If that process drops records that were printed,
/// the command says so and ends with exit code 3.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll read /var/lib/plimsoll orders --from 1000 --count 10
  plimsoll read /var/lib/plimsoll orders --since 10m --json
  plimsoll read /var/lib/plimsoll orders --follow")]
pub struct Read {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// The log, or a queue of a single broker that has one log
    log: String,
    /// Begin at this offset
    #[arg(long, value_name = "N", conflicts_with = "since", value_parser = whole::<u64>)]
    from: Option<u64>,
    /// Begin at this time: RFC 3339, or a span before now such as 10m
    #[arg(long, value_name = "TIME", value_parser = since::parse)]
    since: Option<u64>,
    /// Print at most this many records
    #[arg(long, value_name = "N", value_parser = whole::<u64>)]
    count: Option<u64>,
    /// Wait for more records at the end, until SIGINT or SIGTERM
    #[arg(long, short)]
    follow: bool,
    /// Print payloads with nothing between them
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Print binary records: the payload's length (u32, little-endian), then the payload
    #[arg(long, conflicts_with_all = ["json", "raw"])]
    length_prefixed: bool,
    /// Also print records that may not be durable yet, and may never be
    #[arg(long)]
    unconfirmed: bool,
}

impl Read {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool, checks: Option<Checks>) -> Result<(), Failure> {
        Queues::check(&self.dir, &self.log, checks)?;
        let store = Store::open(&self.dir)?;
        let logs = Queues::logs(&store, &self.log, checks)?;
        let [log] = logs.as_slice() else {
            let all = Vec::from_iter(logs.iter().map(LogName::as_str)).join(", ");
            return Err(Failure::usage(format!(
                "queue {:?} has several logs; name one of {all}",
                self.log
            )));
        };
        let dir = store.log_dir(log)?;
        let (mut view, unsettled) = view::settled(&store, log, &dir, self.unconfirmed)?;
        if let Some(why) = unsettled {
            Self::note_hidden(log, &view, why);
        }
        let interrupt = if self.follow { Some(Interrupt::watch()?) } else { None };
        let start = self.start(&mut view)?;
        // "Not there yet" would deny what was confirmed behind the damage.
        if let Some(damage) = view.damage().filter(|_| start > view.end()) {
            return Err(damage.clone().into());
        }
        let records = LogReader::in_view(view, start)?;
        self.print(records, self.form(as_json), interrupt.as_ref())
    }

    fn form(&self, as_json: bool) -> Form {
        match (as_json, self.raw, self.length_prefixed) {
            (true, ..) => Form::Json,
            (_, true, _) => Form::Raw,
            (.., true) => Form::LengthPrefixed,
            _ => Form::Lines,
        }
    }

    fn start(&self, view: &mut View) -> Result<Offset, Failure> {
        let Some(millis) = self.since else { return Ok(self.from.map_or(view.head(), Offset)) };
        loop {
            match view.offset_for_time(millis, SystemClock.unix_millis()) {
                Err(ReadError::Gone { .. }) => *view = view::look(view.dir(), self.unconfirmed)?,
                found => return Ok(found?),
            }
        }
    }

    /// Tells how many records are there that are not printed.
    fn note_hidden(log: &LogName, view: &View, why: Unsettled) {
        let why = why.reason();
        let are = |count: u64| if count == 1 { "is" } else { "are" };
        match (view.hidden(), view.unconfirmed()) {
            (0, 0) => {}
            (0, shown) => {
                let records = numbers::count(shown, "record");
                output::note(format_args!("{log}: {records} at the end {} {why}", are(shown)));
            }
            (hidden, _) => {
                let records = numbers::count(hidden, "more record");
                let are = are(hidden);
                output::note(format_args!(
                    "{log}: {records} {are} {why}; --unconfirmed shows what is there"
                ));
            }
        }
    }

    fn print(
        &self,
        mut records: LogReader,
        form: Form,
        interrupt: Option<&Interrupt>,
    ) -> Result<(), Failure> {
        let fail = |error| Failure::output(&error);
        let mut out = output::bulk()?;
        let mut left = self.count.unwrap_or(u64::MAX);
        while left > 0 {
            match records.next_with(|record| form.write(&mut out, record)) {
                Ok(Some(written)) => {
                    written.map_err(fail)?;
                    left -= 1;
                }
                Ok(None) => {
                    out.flush().map_err(fail)?;
                    let Some(interrupt) = interrupt else { break };
                    if !self.wait(&mut records, interrupt)? {
                        break;
                    }
                }
                Err(ReadError::Gone { wanted, next }) => {
                    out.flush().map_err(fail)?;
                    let last = next.0.saturating_sub(1);
                    let log = &self.log;
                    output::note(format_args!(
                        "{log}: records {wanted} to {last} are gone; reading goes on at {next}"
                    ));
                }
                Err(error) => {
                    // What comes before the damage is printed before the damage is told.
                    out.flush().map_err(fail)?;
                    return Err(error.into());
                }
            }
        }
        out.flush().map_err(fail)
    }

    /// Waits until there is more; `false` if a signal came first.
    fn wait(&self, records: &mut LogReader, interrupt: &Interrupt) -> Result<bool, Failure> {
        let mut pause = FOLLOW_STEP;
        loop {
            let start = Instant::now();
            while start.elapsed() < pause {
                if interrupt.is_up() {
                    return Ok(false);
                }
                std::thread::sleep(FOLLOW_STEP.min(pause - start.elapsed().min(pause)));
            }
            let start = Instant::now();
            let known = records.view().found().id;
            records.look()?;
            let view = records.view();
            if known.is_some() && view.found().id != known || view.end() < records.position() {
                let sentence =
                    format!("{}: the log was deleted or repaired meanwhile", view.dir().display());
                return Err(Failure::new(Exit::Io, sentence));
            }
            if records.position() < view.end() || view.damage().is_some() {
                return Ok(true);
            }
            // A log of thousands of segments takes time to look at: a tenth of ours, and no more, goes there.
            pause = FOLLOW_STEP.max(start.elapsed() * 9);
        }
    }
}
