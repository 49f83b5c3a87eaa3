//! The command line.

use crate::rows::{Clients, ROWS, Row};
use crate::systems::Access;
use crate::volume::FileSystem;
use clap::{Parser, ValueEnum};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Measures Plimsoll beside other durable brokers, in turns, and prints Markdown.
#[derive(Debug, Parser)]
#[command(name = "plimsoll-brokers")]
pub(crate) struct Options {
    /// A build of the server; repeat it to compare builds. [default: plimsoll on the PATH]
    #[arg(long, value_name = "[LABEL=]PATH", value_parser = build)]
    pub(crate) plimsoll: Vec<Build>,
    /// Measures each build in each of these ways.
    #[arg(long, value_delimiter = ',', default_value = "open")]
    pub(crate) access: Vec<Access>,
    /// How many processes each system runs as: 1, or 3 with a replica of every queue on each.
    #[arg(long, value_name = "N", default_value = "1", value_parser = nodes)]
    pub(crate) nodes: usize,
    /// Only these rows, each perhaps with one way to use clients, as in drain:each. `main`, `topics` and `latency` are sets of rows.
    #[arg(long, value_delimiter = ',', value_name = "ROW[:CLIENTS]", value_parser = choice)]
    only: Vec<Choice>,
    /// Only these systems: plimsoll (all builds), a build's label, valkey, redis, postgres, rabbitmq, rabbitmq-classic, nats.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    pub(crate) systems: Vec<String>,
    /// Only this way to use clients. [default: both]
    #[arg(long)]
    clients: Option<Clients>,
    /// How often each system has its turn. [default: 3, with --quick 1]
    #[arg(long, value_name = "N")]
    rounds: Option<NonZeroUsize>,
    /// How long publishers publish in a turn. [default: 5, with --quick 0.2]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// One short round, to see that everything works.
    #[arg(long)]
    quick: bool,
    /// An existing directory on the disk in question. The servers' directories are made in it.
    #[arg(long, default_value = "/var/tmp")]
    pub(crate) dir: PathBuf,
    /// Gives each node of each system a model of a cloud volume with this file system. Needs root.
    #[arg(long, value_name = "FILE_SYSTEM", conflicts_with = "dir")]
    pub(crate) volume: Option<FileSystem>,
    /// Leaves out the proof that each server syncs, which needs strace.
    #[arg(long)]
    pub(crate) no_proof: bool,
    /// A peer with less than half the fastest peer's rate in a row's first round sits out the other rounds.
    #[arg(long)]
    pub(crate) prune: bool,
    /// Keeps a row's queues, with their backlog, for all its rounds.
    #[arg(long)]
    pub(crate) keep_queues: bool,
    /// Also counts system calls, which slows them a little. Needs root, and tracefs at /sys/kernel/tracing.
    #[arg(long)]
    pub(crate) syscalls: bool,
    /// Writes the results to this file as JSON, after each row.
    #[arg(long, value_name = "FILE")]
    pub(crate) save: Option<PathBuf>,
    /// Takes saved results instead of measuring; repeat it to draw several runs in one picture, with different disks side by side.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["save", "only", "clients", "systems", "volume"])]
    pub(crate) load: Vec<PathBuf>,
    /// Draws the last build beside the best peer of each row, as SVG.
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
}

#[derive(Clone, Debug)]
struct Choice {
    name: String,
    clients: Option<Clients>,
}

impl Choice {
    fn has(&self, row: &Row, clients: Clients) -> bool {
        row.is_in(&self.name) && self.clients.is_none_or(|only| only == clients)
    }
}

fn choice(text: &str) -> Result<Choice, String> {
    let (name, clients) = match text.split_once(':') {
        Some((name, clients)) => (name, Some(Clients::from_str(clients, false)?)),
        None => (text, None),
    };
    if !ROWS.iter().any(|row| row.is_in(name)) {
        return Err(format!(
            "expected one of main, topics, latency, {}",
            ROWS.map(|row| row.id).join(", ")
        ));
    }
    Ok(Choice { name: name.to_owned(), clients })
}

/// A build of Plimsoll's server.
#[derive(Clone, Debug)]
pub(crate) struct Build {
    pub(crate) label: String,
    pub(crate) path: PathBuf,
}

fn build(text: &str) -> Result<Build, &'static str> {
    match text.split_once('=').unwrap_or(("plimsoll", text)) {
        ("", _) | (_, "") => Err("expected PATH or LABEL=PATH"),
        (label, path) => Ok(Build { label: label.to_owned(), path: path.into() }),
    }
}

fn nodes(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|nodes| matches!(nodes, 1 | 3)).ok_or("expected 1 or 3")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number from 0.01 to 600")
}

impl Options {
    pub(crate) fn rounds(&self) -> usize {
        self.rounds.map_or(if self.quick { 1 } else { 3 }, usize::from)
    }

    pub(crate) fn length(&self) -> Duration {
        self.seconds.unwrap_or(Duration::from_millis(if self.quick { 200 } else { 5_000 }))
    }

    /// The chosen rows, each with the chosen ways to use clients. Rows with a thousand queues have a shared client only, and
    /// those with a topic have one node only.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Row, Clients)> {
        ROWS.into_iter()
            .flat_map(|row| [(row, Clients::Shared), (row, Clients::Each)])
            .filter(|(row, clients)| *clients == Clients::Shared || row.queues <= row.publishers)
            .filter(|(row, _)| self.nodes == 1 || row.subscriptions == 0)
            .filter(|(row, clients)| {
                self.only.is_empty() || self.only.iter().any(|only| only.has(row, *clients))
            })
            .filter(|(_, clients)| self.clients.is_none_or(|only| only == *clients))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Options::try_parse_from(["brokers"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn each_row_is_there_twice_unless_chosen() {
        assert_eq!(parse("").unwrap().parts().count(), 40);
        assert_eq!(parse("--nodes 3").unwrap().parts().count(), 34);
        assert_eq!(parse("--only main,latency:each,drain").unwrap().parts().count(), 22);
        assert_eq!(parse("--only drain,batches --clients each").unwrap().parts().count(), 4);
    }

    #[test]
    fn jobs_run_only_beside_noise() {
        for line in ["--only batches:each", "--only batches-jobs:each"] {
            let options = parse(line).unwrap();
            assert!(options.parts().map(|(row, _)| row.id).eq(["batches", "batches-jobs"]));
        }
    }

    #[test]
    fn a_build_may_have_a_label() {
        let builds = parse("--plimsoll old=a/b --plimsoll c").unwrap().plimsoll;
        assert_eq!((&*builds[0].label, builds[0].path.to_str()), ("old", Some("a/b")));
        assert_eq!(builds[1].label, "plimsoll");
    }

    #[test]
    fn there_is_one_node_or_three() {
        assert_eq!(parse("").unwrap().nodes, 1);
        assert_eq!(parse("--nodes 3").unwrap().nodes, 3);
        assert!(parse("--nodes 0").is_err() && parse("--nodes 2").is_err());
    }

    #[test]
    fn wrong_values_are_refused() {
        for line in [
            "--rounds 0",
            "--seconds 0",
            "--seconds NaN",
            "--only x",
            "--only drain:x",
            "--plimsoll a=",
            "--volume btrfs",
            "--volume xfs --dir a",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
