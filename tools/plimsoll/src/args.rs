//! The command line.

use crate::manual;
use crate::output::failure::Failure;
use crate::output::styled;
use crate::remote::{
    amqp, backup, cluster, definitions, forward, jobs, queue, schedule, throttle, token, top, topic,
};
use crate::serve;
use crate::serve::{ready, settings};
use crate::storage::{checks, pressure};
use clap::{ArgMatches, CommandFactory, Parser, Subcommand};

/// The commands by who needs them. The tests of releases find them by the first word of these headings.
const GROUPS: [(&str, &str); 5] = [
    ("Commands to run a broker:", "serve settings ready top cluster token backup definitions"),
    (
        "Commands for applications and their jobs:",
        "queue topic jobs workers schedule throttle forward relay amqp",
    ),
    ("Commands to check a data directory or a disk:", "pressure verify repair inspect pool bench"),
    ("Commands for the logs of an embedded engine:", "append read logs truncate delete"),
    ("Commands for your shell:", "completions man help"),
];

const AFTER_HELP: &str = "\
Workers in Python or Node are run by `plimsoll-worker`, which comes with the client's package.

Exit codes:
  0   fine
  1   damage found: bytes that were known durable cannot be read;
      `definitions apply --dry-run` found a difference
  2   wrong use of the command line, or input that is not in the expected format
  3   cannot read or write, no access, no broker, or what you named is not there
  75  limited (ERR_LIMITED): refused by a limit (space, memory, a full queue, a rate), try again later;
      `pressure --check` found a device at hard or reserve
  130 and 143  `append` ended by SIGINT and by SIGTERM, after a confirmed batch; also `bench`, after removing its folder,
      and `topic replay`, after resuming

Errors go to standard error in one sentence; with --json, the last line there is also the error as a JSON object.

Examples:
  plimsoll serve --data /var/lib/plimsoll-queues
  plimsoll queue publish jobs 'hello'
  seq 1000 | plimsoll append /var/lib/plimsoll numbers
  plimsoll read /var/lib/plimsoll numbers --from 990";

const WIDTH: usize = 100;

/// Serve durable work queues over HTTP; append to, read, inspect, verify and repair the logs of a data directory.
#[derive(Debug, Parser)]
#[command(name = "plimsoll", version, after_help = AFTER_HELP, max_term_width = WIDTH)]
pub(crate) struct Cli {
    /// Write JSON: one value, or a line for each record, batch or finding
    #[arg(long, global = true)]
    pub(crate) json: bool,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::Serve),
    Queue(queue::Queue),
    Topic(topic::Topic),
    Jobs(jobs::Jobs),
    Workers(jobs::Workers),
    Schedule(schedule::Schedules),
    Forward(forward::Forward),
    #[cfg(feature = "relay")]
    Relay(crate::relay::Relay),
    Top(top::Top),
    Throttle(throttle::Throttle),
    Amqp(amqp::Amqp),
    Token(token::Token),
    #[command(subcommand)]
    Cluster(cluster::Command),
    Definitions(definitions::Definitions),
    Backup(backup::Backup),
    Settings(settings::ShowSettings),
    Ready(ready::Ready),
    #[command(flatten)]
    Storage(plimsoll_log::storage::Command),
    Pressure(pressure::Pressure),
    #[cfg(target_os = "linux")]
    Bench(crate::storage::bench::Bench),
    Completions(manual::Completions),
    Man(manual::Man),
}

impl Cli {
    /// Parses the arguments of this process.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let given = Vec::from_iter(std::env::args_os());
        let escaped = Vec::from_iter(given.iter().cloned().map(queue::escape_receipt));
        let is_ack = || {
            let lenient = Self::command().ignore_errors(true).disable_help_flag(true);
            lenient.try_get_matches_from(&escaped).is_ok_and(|of| {
                of.subcommand_matches("queue").and_then(ArgMatches::subcommand_name) == Some("ack")
            })
        };
        let words = if escaped != given && is_ack() { &escaped } else { &given };
        // Only help needs the groups, so other runs do not pay for them.
        Self::try_parse_from(words)
            .map_err(|error| Self::grouped().try_get_matches_from(words).err().unwrap_or(error))
    }

    /// The command line, with [`GROUPS`] in its help. Clap has only one heading for all subcommands.
    fn grouped() -> clap::Command {
        let mut all = Self::command();
        all.build();
        let bold = all.get_styles().get_header();
        let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
        for (heading, names) in GROUPS {
            let members = names.split(' ').filter_map(|name| all.find_subcommand(name)).enumerate();
            let group = clap::Command::new("")
                .subcommands(members.map(|(place, member)| member.clone().display_order(place)));
            let mut group = group
                .disable_help_subcommand(true)
                .max_term_width(WIDTH)
                .help_template("{subcommands}");
            let (heading, list) = (styled(*bold, heading), group.render_help());
            template += &format!("{heading}\n{}\n", list.ansi());
        }
        template += &format!("{}\n{{options}}{{after-help}}", styled(*bold, "Options:"));
        Self::command().help_template(template)
    }

    /// Runs the subcommand.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.command {
            Command::Serve(serve) => serve.run(self.json),
            Command::Queue(queue) => queue.run(self.json),
            Command::Topic(topic) => topic.run(self.json),
            Command::Jobs(jobs) => jobs.run(self.json),
            Command::Workers(workers) => workers.run(self.json),
            Command::Schedule(schedule) => schedule.run(self.json),
            #[cfg(feature = "relay")]
            Command::Relay(relay) => relay.run(self.json),
            Command::Forward(forward) => forward.run(self.json),
            Command::Top(top) => top.run(self.json),
            Command::Amqp(amqp) => amqp.run(self.json),
            Command::Throttle(throttle) => throttle.run(self.json),
            Command::Token(token) => token.run(self.json),
            Command::Cluster(cluster) => cluster.run(self.json),
            Command::Definitions(definitions) => definitions.run(self.json),
            Command::Backup(backup) => backup.run(self.json),
            Command::Settings(settings) => settings.run(self.json),
            Command::Ready(ready) => ready.run(self.json),
            Command::Storage(storage) => storage.run(self.json, Some(checks::ALL)),
            Command::Pressure(pressure) => pressure.run(self.json),
            #[cfg(target_os = "linux")]
            Command::Bench(bench) => bench.run(self.json),
            Command::Completions(completions) => completions.run(Self::command()),
            Command::Man(_) => manual::print(Self::command()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_each_command_once_in_a_group() {
        let mut command = Cli::grouped();
        let help = command.render_help().to_string();
        let (groups, _) = help.split_once("\nOptions:").unwrap();
        for name in command.get_subcommands().map(clap::Command::get_name) {
            assert_eq!(groups.matches(&format!("\n  {name}  ")).count(), 1, "{name}: {help}");
        }
    }
}
