//! `plimsoll queue`: the queues of a broker that runs, through the client that other programs use.

mod admin;
mod consumers;
mod dead;
mod declare;
mod failure;
mod input;
mod list;
mod messages;
mod publish;
mod receive;
mod search;
mod waiting;

pub(crate) use declare::{Declare, warn};
pub(crate) use failure::removing;
pub(crate) use list::{in_words, kind, printable};
pub(crate) use publish::pair;
pub(crate) use receive::escape_receipt;

use crate::output::failure::Failure;
use crate::remote;
use clap::Subcommand;
use plimsoll_client::Client;

/// Work with the queues of a running broker: declare, publish, receive, inspect, redrive
///
/// Speaks HTTP to a broker that `plimsoll serve` runs. If a publish is refused for lack of space or because the queue is full,
/// the command tries again until --timeout is over. Then it ends with exit code 75, and the message is not stored.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll queue declare jobs max_attempts=3
  plimsoll queue publish jobs 'hello'
  plimsoll queue receive jobs
  plimsoll queue list --url http://127.0.0.1:8080 --json")]
pub(crate) enum Command {
    List(list::List),
    Declare(declare::Declare),
    Show(list::Show),
    Explain(list::Explain),
    Consumers(consumers::Consumers),
    Publish(publish::Publish),
    Receive(receive::Receive),
    Ack(receive::Ack),
    Peek(messages::Peek),
    Search(search::Search),
    Message(messages::Message),
    Run(search::Run),
    Cancel(messages::Cancel),
    Pause(admin::Pause),
    Resume(admin::Resume),
    Purge(admin::Purge),
    Reconcile(admin::Reconcile),
    Dead(dead::Dead),
    Redrive(dead::Redrive),
    Delete(admin::Delete),
}

pub(crate) type Queue = remote::Group<Command>;

impl Queue {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let mut client = self.remote.client();
        if let Command::Publish(publish) = &self.command {
            client = client.publish_timeout(publish.timeout).payload_max(publish.payload_max);
        }
        remote::run(client, async |client| self.command.run(client, as_json).await)
    }
}

impl Command {
    async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        match self {
            Self::List(list) => list.run(client, as_json).await,
            Self::Declare(declare) => declare.run(client, as_json).await,
            Self::Show(show) => show.run(client, as_json).await,
            Self::Explain(explain) => explain.run(client, as_json).await,
            Self::Consumers(consumers) => consumers.run(client, as_json).await,
            Self::Publish(publish) => publish.run(client, as_json).await,
            Self::Receive(receive) => receive.run(client, as_json).await,
            Self::Ack(ack) => ack.run(client, as_json).await,
            Self::Peek(peek) => peek.run(client, as_json).await,
            Self::Message(message) => message.run(client, as_json).await,
            Self::Search(search) => search.run(client, as_json).await,
            Self::Run(run) => run.run(client, as_json).await,
            Self::Cancel(cancel) => cancel.run(client, as_json).await,
            Self::Pause(pause) => pause.run(client, as_json).await,
            Self::Resume(resume) => resume.run(client, as_json).await,
            Self::Purge(purge) => purge.run(client, as_json).await,
            Self::Reconcile(reconcile) => reconcile.run(client, as_json).await,
            Self::Dead(dead) => dead.run(client, as_json).await,
            Self::Redrive(redrive) => redrive.run(client, as_json).await,
            Self::Delete(delete) => delete.run(client, as_json).await,
        }
    }
}
