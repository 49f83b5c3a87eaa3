//! Standard output and standard error. Colour only on a terminal, and not where `NO_COLOR` asks for none.

#[cfg(feature = "client")]
pub mod client;
pub mod confirm;
pub mod duration;
pub mod failure;
pub mod numbers;
pub mod screen;
pub mod table;

use crate::output::failure::Failure;
use crate::storage::lines::{Lines, Stream};
use anstyle::{AnsiColor, Style};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Map, Value, json};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Bold.
pub const BOLD: Style = Style::new().bold();
/// For what is well.
pub const GOOD: Style = AnsiColor::Green.on_default();
/// For what is damaged or failed.
pub const BAD: Style = AnsiColor::Red.on_default().bold();
/// For what should be looked at.
pub const ODD: Style = AnsiColor::Yellow.on_default();

static PROGRAM: OnceLock<&str> = OnceLock::new();

/// Names the program for advice that has a command, if it is not `plimsoll`.
pub fn set_program(name: &'static str) {
    let _ = PROGRAM.set(name);
}

/// What to add to an error for a full disk.
pub(crate) fn space_advice() -> String {
    let program = PROGRAM.get().unwrap_or(&"plimsoll");
    format!("; free space there, or free segments with `{program} truncate`")
}

/// Text in a style.
pub fn styled(style: Style, text: impl Display) -> String {
    format!("{style}{text}{style:#}")
}

/// Standard output for bulk data: one large buffer, and none of the standard library's flushing at each line.
pub fn bulk() -> Result<BufWriter<File>, Failure> {
    let fd = io::stdout().as_fd().try_clone_to_owned().map_err(|error| Failure::output(&error))?;
    Ok(BufWriter::with_capacity(256 * 1024, File::from(fd)))
}

/// Writes lines to standard output at once; styles are taken out where it is no terminal.
pub fn line(text: impl Display) -> Result<(), Failure> {
    let mut out = anstream::stdout().lock();
    let text = if out.is_terminal() { harmless(&text.to_string()) } else { text.to_string() };
    writeln!(out, "{text}").and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}

/// Escapes the characters that JSON leaves as they are, but that a terminal obeys: C1 controls, and those that turn the text's direction.
fn harmless(text: &str) -> String {
    let escaped = text.chars().map(|char| match char {
        '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            format!("\\u{:04x}", u32::from(char))
        }
        other => other.to_string(),
    });
    escaped.collect()
}

/// Standard output as the log of a command whose work must go on. Lines that cannot be written are dropped and counted, so this is
/// not for data.
#[derive(Debug)]
pub struct Log(Lines);

impl Log {
    pub fn start(as_json: bool) -> Result<Self, Failure> {
        let missing = move |lines: u64| match as_json {
            true => format!("{}\n", json!({ "missing_lines": lines })).into_bytes(),
            false => format!("plimsoll: lines missing here: {lines}\n").into_bytes(),
        };
        let lines = Stream::of(io::stdout().as_fd()).and_then(|to| Lines::start(to, missing));
        lines.map(Self).map_err(|error| Failure::output(&error))
    }

    pub fn line(&self, text: impl Display) {
        self.0.push(format!("{text}\n").into_bytes());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.0.flush(LAST_WAIT);
    }
}

/// The way to standard error. Nobody waits for whoever reads it.
static ERRORS: OnceLock<Lines> = OnceLock::new();
/// Once `serve` logs, lines follow each other by themselves. Before that each one is waited for, for a moment: what is written
/// to a terminal past this, as a question is, must not overtake it.
static LOGS: AtomicBool = AtomicBool::new(false);
/// `serve` logs JSON, so notes and errors are objects too.
static LOGS_JSON: AtomicBool = AtomicBool::new(false);
const LINE_WAIT: Duration = Duration::from_millis(100);
/// How long the end of the process waits for standard error, or for a [`Log`].
const LAST_WAIT: Duration = Duration::from_secs(1);

/// From now on all lines for standard error go this way, in their order.
pub fn send_errors_to(lines: Lines, as_json: bool) {
    let _ = ERRORS.set(lines);
    LOGS.store(true, Ordering::Relaxed);
    LOGS_JSON.store(as_json, Ordering::Relaxed);
}

/// A line of a log in JSON.
pub fn logged(level: &str, target: &str, message: &str, fields: &Map<String, Value>) -> Value {
    let timestamp = format!("{:.6}", jiff::Timestamp::now());
    json!({ "timestamp": timestamp, "level": level, "target": target, "message": message, "fields": fields })
}

fn tell(level: &str, before: &str, text: impl Display) {
    match LOGS_JSON.load(Ordering::Relaxed) {
        true => plain_error_line(logged(level, "plimsoll", &text.to_string(), &Map::new())),
        false => plain_error_line(format_args!("{before} {text}")),
    }
}

/// Waits a moment for lines that are on their way to standard error.
pub fn finish_errors() {
    if let Some(lines) = ERRORS.get() {
        lines.flush(LAST_WAIT);
    }
}

fn errors() -> io::Result<&'static Lines> {
    if let Some(lines) = ERRORS.get() {
        return Ok(lines);
    }
    let missing = |lines| format!("plimsoll: messages missing here: {lines}\n").into_bytes();
    let lines = Lines::start(Stream::of(io::stderr().as_fd())?, missing)?;
    Ok(ERRORS.get_or_init(|| lines))
}

/// A line on standard error as it is.
pub fn plain_error_line(text: impl Display) {
    // Without a descriptor or a thread for it there is nobody to tell.
    let Ok(lines) = errors() else { return };
    let mut text = format!("{text}\n");
    if !errors_have_colour() {
        text = anstream::adapter::strip_str(&text).to_string();
    }
    lines.push(text.into_bytes());
    if !LOGS.load(Ordering::Relaxed) {
        lines.flush(LINE_WAIT);
    }
}

/// A note on standard error.
pub fn note(text: impl Display) {
    tell("WARN", "plimsoll:", text);
}

/// The sentence of an error.
pub fn error_line(text: &str) {
    tell("ERROR", &styled(BAD, "error:"), text);
}

/// Whether people look at standard error.
pub fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// Whether what goes to standard error may have colour.
pub fn errors_have_colour() -> bool {
    anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never
}

/// A progress bar on standard error.
pub fn bar(len: Option<u64>, template: &str) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(len, ProgressDrawTarget::stderr_with_hz(5)).with_style(style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_on_a_terminal_keeps_its_value_and_gives_no_orders() {
        let value = json!({ "job": "\u{9b}2Jä\u{202e}\u{1b}" });
        let shown = harmless(&value.to_string());
        assert_eq!(shown, r#"{"job":"\u009b2Jä\u202e\u001b"}"#);
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value);
    }
}
