//! What `serve` logs: which lines, and their way to standard error.

use crate::output;
use crate::output::failure::Failure;
use crate::storage::lines::{Lines, Stream};
use serde_json::{Map, Value};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Debug;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::str::FromStr;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

/// The variable that programs with this kind of log read.
const VARIABLE: &str = "RUST_LOG";

/// Which lines are logged: a level, or several as `info,plimsoll_broker=debug`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogLevel(Targets);

impl Default for LogLevel {
    fn default() -> Self {
        Self(Targets::new().with_default(LevelFilter::INFO))
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut targets = Targets::new();
        for part in text.split(',').map(str::trim) {
            let (target, level) = match part.split_once('=') {
                Some((target, level)) => (Some(target.trim()), level.trim()),
                None => (None, part),
            };
            let known = ["off", "error", "warn", "info", "debug", "trace"];
            if !known.iter().any(|name| name.eq_ignore_ascii_case(level)) {
                return Err(format!("{level:?} is not a level; expected {}", known.join(", ")));
            }
            let level = LevelFilter::from_str(level).map_err(|error| error.to_string())?;
            targets = match target {
                Some(target) => targets.with_target(target, level),
                None => targets.with_default(level),
            };
        }
        Ok(Self(targets))
    }
}

/// How lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match &*text.trim().to_lowercase() {
            "text" | "" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("expected text or json"),
        }
    }
}

/// The level of the command line, else that of the environment, else `info`; and what is wrong with the environment's. That
/// may be meant for other programs, so it does not keep this one from starting.
fn choose(given: Option<&LogLevel>, variable: Option<&str>) -> (LogLevel, Option<String>) {
    if let Some(level) = given {
        return (level.clone(), None);
    }
    match variable.filter(|text| !text.trim().is_empty()).map(str::parse) {
        None => (LogLevel::default(), None),
        Some(Ok(level)) => (level, None),
        Some(Err(error)) => (LogLevel::default(), Some(error)),
    }
}

/// Logs from now on, panics included. All that this process writes to standard error takes the same way, so nobody ever waits
/// for its reader.
pub(crate) fn start(given: Option<&LogLevel>, format: LogFormat) -> Result<(), Failure> {
    let fail = |error| Failure::io("log to", "standard error", &error);
    let to = Stream::of(io::stderr().as_fd()).map_err(fail)?;
    let as_json = format == LogFormat::Json;
    let lines = Lines::start(to, move |lines| missing(lines, format)).map_err(fail)?;
    output::send_errors_to(lines.clone(), as_json);
    let variable = std::env::var(VARIABLE).ok();
    let (LogLevel(targets), wrong) = choose(given, variable.as_deref());
    let writer = ToLines(lines.clone());
    let layer = tracing_subscriber::fmt::layer()
        .with_ansi(output::errors_have_colour())
        // They would go to standard error directly.
        .log_internal_errors(false)
        .with_writer(move || writer.clone());
    let layer = if as_json { AsJson(lines).boxed() } else { layer.boxed() };
    tracing_subscriber::registry().with(targets).with(layer).init();
    std::panic::set_hook(Box::new(panicked));
    if let Some(error) = wrong {
        tracing::warn!("{VARIABLE}: {error}; the log level is info");
    }
    Ok(())
}

/// The line in the place of `lines` others, as the log has its own.
fn missing(lines: u64, format: LogFormat) -> Vec<u8> {
    let what = if lines == 1 { "line is" } else { "lines are" };
    let said = format!("{lines} {what} missing here: standard error was full, closed or not read");
    if format == LogFormat::Json {
        return format!("{}\n", output::logged("WARN", "plimsoll", &said, &Map::new()))
            .into_bytes();
    }
    let mut time = String::new();
    // Without the time where there is none.
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    format!("{time}  WARN plimsoll: {said}\n").into_bytes()
}

/// Writes an object for each event.
struct AsJson(Lines);

impl<S: Subscriber> Layer<S> for AsJson {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut fields, about) = (Fields(Map::new()), event.metadata());
        event.record(&mut fields);
        let message = fields.0.shift_remove("message").unwrap_or_default();
        let message = message.as_str().unwrap_or_default();
        let line = output::logged(about.level().as_str(), about.target(), message, &fields.0);
        self.0.push(format!("{line}\n").into_bytes());
    }
}

struct Fields(Map<String, Value>);

macro_rules! as_they_are {
    ($($method:ident: $type:ty),+) => {$(
        fn $method(&mut self, field: &Field, value: $type) {
            self.0.insert(field.name().to_owned(), value.into());
        }
    )+};
}

impl Visit for Fields {
    as_they_are!(record_str: &str, record_bool: bool, record_u64: u64, record_i64: i64, record_f64: f64);

    fn record_u128(&mut self, field: &Field, value: u128) {
        self.record_u64(field, value.try_into().unwrap_or(u64::MAX));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

fn panicked(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("without a name");
    let place = info.location().map(|place| format!(" at {place}")).unwrap_or_default();
    let why = info.payload_as_str().unwrap_or("no message");
    let trace = Backtrace::capture();
    let trace = match trace.status() {
        BacktraceStatus::Captured => format!("\n{trace}"),
        _ => String::new(),
    };
    tracing::error!("thread {thread} panicked{place}: {why}{trace}");
    if thread == "main" {
        // It is the last word of this process.
        output::finish_errors();
    }
}

/// Gives each line to the thread that writes them.
#[derive(Clone, Debug)]
struct ToLines(Lines);

impl Write for ToLines {
    /// Called once for each line.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push(bytes.to_vec());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn a_level_is_one_for_all_or_one_for_each_part() {
        let LogLevel(targets) = "warn,plimsoll_broker=debug".parse().unwrap();
        assert!(targets.would_enable("plimsoll", &Level::WARN));
        assert!(!targets.would_enable("plimsoll", &Level::INFO));
        assert!(targets.would_enable("plimsoll_broker::http", &Level::DEBUG));
        let LogLevel(targets) = "OFF".parse().unwrap();
        assert!(!targets.would_enable("plimsoll", &Level::ERROR));
        for wrong in ["", "loud", "info,", "plimsoll=", "plimsoll=loud", "3"] {
            let error = wrong.parse::<LogLevel>().unwrap_err();
            assert!(error.contains("expected off, error, warn, info"), "{wrong}: {error}");
        }
    }

    #[test]
    fn the_command_line_counts_more_than_the_environment() {
        let debug: LogLevel = "debug".parse().unwrap();
        assert_eq!(choose(Some(&debug), Some("error")), (debug.clone(), None));
        assert_eq!(choose(None, Some("debug")), (debug, None));
        assert_eq!(choose(None, Some(" ")), (LogLevel::default(), None));
        assert_eq!(choose(None, None), (LogLevel::default(), None));
        let (level, wrong) = choose(None, Some("[span]=loud"));
        assert_eq!(level, LogLevel::default());
        assert!(wrong.unwrap().contains("\"loud\""));
    }

    #[test]
    fn missing_lines_are_told_in_a_line_like_the_others() {
        let [one, more] =
            [1, 5].map(|lines| String::from_utf8(missing(lines, LogFormat::Text)).unwrap());
        let object: Value = serde_json::from_slice(&missing(5, LogFormat::Json)).unwrap();
        assert!(object["message"].as_str().unwrap().starts_with("5 lines are missing"));
        assert!(one.contains("Z  WARN plimsoll: 1 line is missing here: "), "{one}");
        assert!(more.contains(" 5 lines are missing here: ") && more.ends_with('\n'), "{more}");
    }
}
