//! Tests that this machine cannot run: named, with the reason, and counted; never taken for passed.

use std::io::Write;
use std::process::{Command, Stdio};

/// Says that the test `name` was not run, and why: on standard error, and in `skipped.txt` in cargo's target directory, which
/// `.ci/run` prints at its end.
///
/// # Panics
/// If the line cannot be written: a skipped test must not go unseen.
pub fn skip(name: &str, reason: &str) {
    let line = format!("SKIPPED {name}: {reason}\n");
    // Not `eprint!`, whose text is hidden when a test passes.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    let program = std::env::current_exe().unwrap();
    let target = program.ancestors().nth(3).expect("a test is in TARGET/PROFILE/deps");
    // Tests run side by side: each line is one append.
    let file =
        std::fs::OpenOptions::new().create(true).append(true).open(target.join("skipped.txt"));
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("skipped.txt is written");
}

/// What the test `name` needs, or `None` after saying why the test is skipped.
pub fn or_skip<T>(name: &str, needed: Result<T, String>) -> Option<T> {
    needed.inspect_err(|reason| skip(name, reason)).ok()
}

/// Whether `program` is installed. If not, the test `name` is skipped.
#[must_use]
pub fn has(name: &str, program: &str) -> bool {
    let mut command = Command::new(program);
    let started = command.arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    or_skip(name, started.map_err(|_| format!("{program} is not installed"))).is_some()
}
