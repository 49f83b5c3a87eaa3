//! The command's words, options and arguments, and the broker's metrics: what the last release's program told of itself, in
//! `command.txt` and `metrics.txt`, is told by today's.
//!
//! What this does not see: options that `--help` hides, and what an option does. An option that is renamed and taken under its
//! old name without being shown is a line in `corrections.rs`.

use super::corrections::{COMMAND, Corrected, METRICS, hold};
use super::released;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

/// The program to ask; another one's lists are written when a release is added, see `README.md`.
fn program() -> Command {
    let program = std::env::var("PLIMSOLL_RELEASE");
    Command::new(program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_plimsoll")))
}

/// What a line of help says in brackets at its end.
fn told<'a>(text: &'a str, what: &str) -> impl Iterator<Item = &'a str> {
    let told = text.split_once(&format!("[{what}: ")).and_then(|(_, rest)| rest.split_once(']'));
    told.into_iter().map(|(told, _)| told)
}

/// The entries below a heading, each as one line, without the program's own word wrap.
fn entries(help: &str, heading: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    let below = help.lines().skip_while(|line| *line != heading).skip(1);
    for line in below.take_while(|line| !line.is_empty()) {
        let indent = line.len() - line.trim_start().len();
        // Options without a short form stand where others have their long one.
        match entries.last_mut() {
            Some(last) if indent > 6 || (indent > 2 && !line.trim_start().starts_with('-')) => {
                last.push(' ');
                last.push_str(line.trim());
            }
            _ => entries.push(line.trim().to_owned()),
        }
    }
    entries
}

/// A line for each thing that somebody may have written into a script. Those that begin with `needs` are what must be given.
fn described(words: &[String], all: &mut BTreeSet<String>) {
    let output = program().args(words).arg("-h").output().unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let name = ["plimsoll"].into_iter().chain(words.iter().map(String::as_str));
    let name = name.collect::<Vec<_>>().join(" ");
    all.insert(name.clone());
    for entry in entries(&help, "Options:") {
        let head = entry.split("  ").next().unwrap();
        let flags: Vec<&str> =
            head.split([' ', ',']).filter(|word| word.starts_with('-')).collect();
        for flag in &flags {
            let value = if head.contains('<') { " VALUE" } else { "" };
            all.insert(format!("{name} {flag}{value}"));
        }
        let flag = flags.last().unwrap();
        all.extend(
            told(&entry, "default").map(|value| format!("{name} {flag}, by default {value}")),
        );
        all.extend(told(&entry, "env").map(|value| format!("{name} {flag}, from ${value}")));
        let values = told(&entry, "possible values").flat_map(|values| values.split(", "));
        all.extend(values.map(|value| format!("{name} {flag} {value}")));
    }
    let usage = help.split_once("Usage: ").unwrap().1.split("\n\n").next().unwrap();
    let mut rest = usage.split_whitespace().skip(words.len() + 1);
    let mut place = 0;
    while let Some(word) = rest.next() {
        if word == "[OPTIONS]" {
            continue;
        }
        if !word.starts_with('[') {
            all.insert(format!("needs: {name} {word}"));
        }
        if word.starts_with('-') {
            // The name of its value follows.
            rest.next();
            continue;
        }
        place += 1;
        let (argument, more) =
            (word.trim_matches(['[', ']', '<', '>', '.']), word.ends_with("..."));
        all.insert(format!("{name}, {place}: {argument}{}", if more { "..." } else { "" }));
    }
    let headings = help.lines().filter(|line| line.starts_with("Commands") && line.ends_with(':'));
    for entry in headings.flat_map(|heading| entries(&help, heading)) {
        let word = entry.split_whitespace().next().unwrap();
        if word != "help" {
            described(&[words, &[word.to_owned()]].concat(), all);
        }
    }
}

/// Each metric with its type and labels; values of a label where they are a fixed set.
fn metrics(in_cluster: bool) -> BTreeSet<String> {
    let scratch = tempfile::tempdir().unwrap();
    let mut serve = program();
    serve
        .args(["serve", "--json", "--listen", "127.0.0.1:0", "--data"])
        .arg(scratch.path().join("data"));
    if in_cluster {
        let secret = scratch.path().join("secret");
        std::fs::write(&secret, "a secret for this test and for nothing else").unwrap();
        serve.args(["--cluster", "127.0.0.1:0", "--bootstrap", "--secret-file"]).arg(secret);
    }
    let mut child = serve.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let ask = |request: &str| {
        let told: serde_json::Value = serde_json::from_str(&line).unwrap();
        let mut stream =
            TcpStream::connect(&told["url"].as_str().unwrap()["http://".len()..]).unwrap();
        write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    testkit::until_long("a queue", || ask("PUT /api/v1/queue/jobs").starts_with("HTTP/1.1 2"));
    let text = ask("GET /metrics") + &ask("GET /metrics?queue=jobs");
    child.kill().unwrap();
    child.wait().unwrap();
    let mut all = BTreeSet::new();
    for line in text.lines().filter(|line| line.starts_with("plimsoll_")) {
        let name = line.split(['{', ' ']).next().unwrap();
        all.insert(name.to_owned());
        let labels = line.split_once('{').and_then(|(_, rest)| rest.rsplit_once('}'));
        for (label, value) in labels
            .iter()
            .flat_map(|(labels, _)| labels.split(','))
            .filter_map(|one| one.split_once('='))
        {
            let value = if ["dir", "queue", "shard", "trouble", "version"].contains(&label) {
                ""
            } else {
                value
            };
            all.insert(format!("{name}{{{label}={value}}}"));
        }
    }
    all.extend(text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned));
    all
}

/// Compares with the stored list. Where another program is named, its lines replace the list instead.
#[track_caller]
fn compare(file: &str, now: &BTreeSet<String>, corrected: &[Corrected]) {
    let file = released("interface").join(file);
    if std::env::var_os("PLIMSOLL_RELEASE").is_some() {
        let text = String::from_iter(now.iter().map(|line| format!("{line}\n")));
        return std::fs::write(file, text).unwrap();
    }
    let text = std::fs::read_to_string(file).unwrap();
    hold(&missing(&text.lines().map(str::to_owned).collect(), now), corrected);
}

/// Lines that are gone; for what must be given, those that are new.
fn missing(then: &BTreeSet<String>, now: &BTreeSet<String>) -> Vec<String> {
    let needs = |line: &&String| line.starts_with("needs: ");
    let gone = then.difference(now).filter(|line| !needs(line));
    // A new command may need what it likes.
    let known = |line: &&String| {
        let command =
            line["needs: ".len()..].split([' ']).take_while(|word| !word.starts_with(['<', '-']));
        then.contains(&command.collect::<Vec<_>>().join(" "))
    };
    gone.chain(now.difference(then).filter(needs).filter(known)).cloned().collect()
}

#[test]
fn the_released_command_line_is_taken() {
    let mut now = BTreeSet::new();
    described(&[], &mut now);
    compare("command.txt", &now, COMMAND);
}

#[test]
fn the_released_metrics_are_told() {
    compare("metrics.txt", &(&metrics(false) | &metrics(true)), METRICS);
}

#[test]
fn what_is_gone_or_newly_needed_is_found() {
    let set = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<BTreeSet<_>>();
    let then = set(&["plimsoll read", "plimsoll read --from VALUE", "needs: plimsoll read <DIR>"]);
    assert_eq!(missing(&then, &then), [""; 0]);
    let wider = set(&[
        "plimsoll read",
        "plimsoll read --from VALUE",
        "plimsoll new",
        "needs: plimsoll new <X>",
    ]);
    assert_eq!(missing(&then, &wider), [""; 0]);
    let narrower = set(&[
        "plimsoll read",
        "plimsoll read --from",
        "needs: plimsoll read <DIR>",
        "needs: plimsoll read <LOG>",
    ]);
    assert_eq!(
        missing(&then, &narrower),
        ["plimsoll read --from VALUE", "needs: plimsoll read <LOG>"]
    );
}
