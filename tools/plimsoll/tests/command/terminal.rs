//! What only a terminal gets: colour, progress, questions.

use crate::support;
use crate::support::{Dir, command, feed, numbered, run, signal};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::pty::{OpenptyResult, Winsize, openpty};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::Stdio;

/// A terminal, and the side of it where a person sits.
fn terminal() -> (OwnedFd, File) {
    let size = Winsize { ws_row: 40, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
    let OpenptyResult { master, slave } = openpty(&size, None).unwrap();
    (slave, File::from(master))
}

/// All that is shown until the last process leaves the terminal, which the kernel tells as an error.
fn shown(mut person: impl Read) -> String {
    let (mut all, mut part) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = person.read(&mut part) {
        all.extend_from_slice(&part[..read]);
    }
    String::from_utf8(all).unwrap()
}

fn stdio(terminal: &OwnedFd) -> Stdio {
    terminal.try_clone().unwrap().into()
}

#[test]
fn a_table_has_colour_on_a_terminal_unless_that_is_not_wanted() {
    let dir = Dir::new();
    feed("append {} orders", &dir.data(), b"one\n").exits(0);
    for (variable, coloured) in [("", true), ("NO_COLOR", false)] {
        let (terminal, person) = terminal();
        let mut command = command("logs {}", &dir.data());
        command.env("TERM", "xterm-256color").stdout(stdio(&terminal));
        if !variable.is_empty() {
            command.env(variable, "1");
        }
        let status = command.status().unwrap();
        drop(command);
        drop(terminal);
        let shown = shown(person);
        assert!(status.success() && shown.contains("orders"), "{shown}");
        assert_eq!(shown.contains('\u{1b}'), coloured, "{variable}: {shown:?}");
    }
}

#[test]
fn an_append_shows_its_progress_on_a_terminal_and_only_there() {
    let dir = Dir::new();
    for (options, expected) in [("", true), (" --confirm", false), (" --json", false)] {
        let (terminal, mut person) = terminal();
        let mut command = command(&format!("append {{}} orders{options}"), &dir.data());
        command
            .env("TERM", "xterm-256color")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(stdio(&terminal));
        let mut child = command.spawn().unwrap();
        drop(command);
        drop(terminal);
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(&numbered(1000)).unwrap();
        let mut early = Vec::new();
        if expected {
            fcntl(&person, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
            support::until("the progress", || {
                // It ends with an error as soon as there is no more.
                let _ = person.read_to_end(&mut early);
                String::from_utf8_lossy(&early).contains("records/s")
            });
            fcntl(&person, FcntlArg::F_SETFL(OFlag::empty())).unwrap();
        } else {
            // Time for what must not come. A slow machine cannot fail this.
            std::thread::sleep(std::time::Duration::from_millis(700));
        }
        drop(stdin);
        let shown = shown(early.chain(person));
        assert!(child.wait().unwrap().success());
        assert_eq!(shown.contains("records/s"), expected, "{options}: {shown:?}");
        assert_eq!(shown.is_empty(), !expected, "{options}: {shown:?}");
    }
}

#[test]
fn deleting_asks_on_a_terminal_and_takes_only_a_yes() {
    let dir = Dir::new();
    feed("append {} orders", &dir.data(), b"one\ntwo\n").exits(0);
    let answer = |text: &str| {
        let (terminal, mut person) = terminal();
        let mut command = command("delete {} orders", &dir.data());
        command.stdin(stdio(&terminal)).stdout(Stdio::null()).stderr(stdio(&terminal));
        let mut child = command.spawn().unwrap();
        drop(command);
        drop(terminal);
        person.write_all(text.as_bytes()).unwrap();
        let shown = shown(person);
        assert!(shown.contains("Delete orders with 2 records, 256 KiB on disk? [y/N]"), "{shown}");
        child.wait().unwrap().code()
    };
    for no in ["n\n", "\n", "yeah\n"] {
        assert_eq!(answer(no), Some(2));
        assert_eq!(run("read {} orders", &dir.data()).exits(0).text(), "one\ntwo\n");
    }
    assert_eq!(answer("y\n"), Some(0));
    run("read {} orders", &dir.data()).exits(3);
}

#[test]
fn a_broker_on_a_terminal_shows_examples_and_a_log_in_colour() {
    let dir = Dir::new();
    let (terminal, mut person) = terminal();
    let mut command = command("serve --listen 127.0.0.1:0 --data {}", &dir.data());
    command.env("TERM", "xterm-256color").stdout(stdio(&terminal)).stderr(stdio(&terminal));
    let mut child = command.spawn().unwrap();
    drop(command);
    drop(terminal);
    let (mut all, mut part) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = person.read(&mut part) {
        let before = all.len();
        all.extend_from_slice(&part[..read]);
        let is_last = |all: &[u8]| String::from_utf8_lossy(all).contains("/ack");
        if is_last(&all) && !is_last(&all[..before]) {
            signal(&child, nix::sys::signal::Signal::SIGTERM);
        }
    }
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let all = String::from_utf8(all).unwrap();
    assert!(all.contains("curl -X PUT") && !all.contains("panicked"), "{all}");
    let last = all.lines().find(|line| line.contains("shutting down")).unwrap();
    assert!(last.contains("\u{1b}["), "{last:?}");
}

#[test]
fn top_shows_why_a_queue_waits_takes_keys_and_gives_the_terminal_back() {
    let dir = Dir::new();
    let broker = support::served::Running::new("--listen 127.0.0.1:0", &dir.path(""), &[]);
    let url = format!("--url {}", broker.urls[0]);
    for line in ["declare calm", "declare waiting", "publish waiting hello"] {
        run(&format!("queue {url} {line}"), &dir.path("")).exits(0);
    }
    let once = run(&format!("top {url} --once"), &dir.path("")).exits(0);
    let text = String::from_utf8_lossy(&once.stdout);
    let rows: Vec<_> = text.lines().skip_while(|line| !line.starts_with("NAME")).collect();
    assert!(text.starts_with("disk    ok: "), "{text}");
    assert!(rows[1].starts_with("waiting") && rows[1].ends_with("no consumer"), "{text}");
    assert_eq!(rows[3], "2 of 2 queues, by trouble");
    let json = run(&format!("top {url} --once --json --filter CAL"), &dir.path("")).exits(0);
    let json: serde_json::Value = serde_json::from_slice(json.stdout.as_ref()).unwrap();
    assert_eq!(json["queues"][0]["name"], "calm");

    let (terminal, mut person) = terminal();
    let modes = || nix::sys::termios::tcgetattr(&terminal).unwrap().local_flags;
    let before = modes();
    let mut top = command(&format!("top {url} --interval 100ms"), &dir.path(""));
    let mut top = top.stdin(stdio(&terminal)).stdout(stdio(&terminal)).spawn().unwrap();
    let mut keyboard = person.try_clone().unwrap();
    let mut sees = |wanted: &str| {
        let (mut all, mut part) = (String::new(), [0; 4096]);
        for _ in 0..2_000 {
            let read = person.read(&mut part).unwrap();
            all += &String::from_utf8_lossy(&part[..read]);
            if all.contains(wanted) {
                return;
            }
        }
        panic!("{wanted:?} was not shown");
    };
    sees("by trouble");
    keyboard.write_all(b"s").unwrap();
    sees("by ready");
    broker.stop();
    sees("The broker does not answer");
    keyboard.write_all(b"q").unwrap();
    sees("\u{1b}[?1049l");
    assert!(top.wait().unwrap().success());
    assert_eq!(modes(), before);
}
