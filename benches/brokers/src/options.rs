//! The command line.

use crate::rows::{Clients, ROWS, Row};
use crate::systems::Access;
use clap::Parser;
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
    /// Only these rows.
    #[arg(long, value_delimiter = ',', value_name = "ROW", value_parser = ROWS.map(|row| row.id))]
    only: Vec<String>,
    /// Only these systems: plimsoll (all builds), a build's label, valkey, redis, postgres, rabbitmq, rabbitmq-classic, nats.
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    pub(crate) systems: Vec<String>,
    /// Only this way to use clients. [default: both]
    #[arg(long)]
    clients: Option<Clients>,
    /// How often each system has its turn. [default: 3, with --quick 1]
    #[arg(long, value_name = "N")]
    rounds: Option<NonZeroUsize>,
    /// How long publishers publish in a turn. [default: 0.5, with --quick 0.2]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// One short round, to see that everything works.
    #[arg(long)]
    quick: bool,
    /// An existing directory on the disk in question. The servers' directories are made in it.
    #[arg(long, default_value = "/var/tmp")]
    pub(crate) dir: PathBuf,
    /// Leaves out the proof that each server syncs, which needs strace.
    #[arg(long)]
    pub(crate) no_proof: bool,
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
        self.seconds.unwrap_or(Duration::from_millis(if self.quick { 200 } else { 500 }))
    }

    /// The chosen rows, each with the chosen ways to use clients. Rows with a thousand queues have a shared client only.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Row, Clients)> {
        ROWS.into_iter()
            .filter(|row| self.only.is_empty() || self.only.iter().any(|id| id == row.id))
            .flat_map(|row| [(row, Clients::Shared), (row, Clients::Each)])
            .filter(|(row, clients)| *clients == Clients::Shared || row.queues <= row.publishers)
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
        assert_eq!(parse("").unwrap().parts().count(), 22);
        assert_eq!(parse("--only drain,batches --clients each").unwrap().parts().count(), 2);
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
        for line in ["--rounds 0", "--seconds 0", "--seconds NaN", "--only x", "--plimsoll a="] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
