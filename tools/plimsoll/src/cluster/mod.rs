//! `plimsoll cluster`: the nodes of a cluster.

mod demo;
mod status;

use crate::failure::Failure;
use crate::remote::{self, Remote};
use crate::serve::Serve;
use crate::{confirm, output};
use clap::{Args, Subcommand};
use plimsoll_client::{Client, ClusterChange};
use serde_json::Value;
use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A longer wait says what it is for.
const TELL_AFTER: Duration = Duration::from_secs(10);

/// Show and change a cluster, join one, or try one on this machine
///
/// A cluster keeps each message on three nodes, and goes on when one of them is lost. `plimsoll serve --cluster` starts one.
/// docs/operating/cluster.md is the manual.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll cluster demo /tmp/plimsoll-demo
  plimsoll cluster status
  plimsoll cluster drain 2")]
pub(crate) enum Command {
    /// Show the nodes, and the leader and replicas of each shard
    #[command(after_help = "Example:\n  plimsoll cluster status --url http://127.0.0.1:7272")]
    Status {
        /// Wait until every shard has three replicas in sync
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Serve as a new node of a cluster: the same as `serve --join MEMBER`
    #[command(
        after_help = "Example:\n  plimsoll cluster join 10.0.0.1:7273 --cluster 10.0.0.2:7273 --secret-file secret --admin-token-file token"
    )]
    Join(Box<Join>),
    /// Move a node's leaders and replicas to other nodes, as far as possible
    #[command(
        after_help = "Examples:\n  plimsoll cluster drain 2\n  plimsoll cluster drain 2 --undo"
    )]
    Drain {
        /// Its number
        node: u32,
        /// Make it active again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Remove a node for good, also a dead one; its replicas move first, if other nodes can take them
    #[command(after_help = "Example:\n  plimsoll cluster leave 2 --yes --wait")]
    Leave {
        /// Its number
        node: u32,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// End only when it has left
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Move a shard's replica to another node; the new one catches up first
    #[command(after_help = "Example:\n  plimsoll cluster move 3 --from 1 --to 4")]
    Move {
        /// The number of the shard
        shard: u32,
        /// The node that has the copy
        #[arg(long, value_name = "NODE")]
        from: u32,
        /// An active node without a copy of that shard
        #[arg(long, value_name = "NODE")]
        to: u32,
        #[command(flatten)]
        remote: Remote,
    },
    /// Run three nodes on this machine, each a process of its own, until this is ended
    #[command(after_help = "Example:\n  plimsoll cluster demo /tmp/plimsoll-demo")]
    Demo(demo::Demo),
}

#[derive(Args, Debug)]
pub(crate) struct Join {
    /// The --cluster address of any member
    member: String,
    #[command(flatten)]
    serve: Serve,
}

impl Command {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let (remote, change, said) = match self {
            Self::Demo(demo) => return demo.run(as_json),
            Self::Join(join) => {
                let mut serve = join.serve.clone();
                serve.flags.join.push(join.member.clone());
                return serve.run(as_json);
            }
            &Self::Status { wait, ref remote } => {
                let view = remote::run(remote.client(), async |of| view(of, wait).await)?;
                return if as_json {
                    output::line(view)
                } else {
                    status::lines(&view).iter().try_for_each(output::line)
                };
            }
            &Self::Drain { node, undo: false, ref remote } => {
                (remote, ClusterChange::Drain(node), format!("node {node} is draining"))
            }
            &Self::Drain { node, undo: true, ref remote } => {
                (remote, ClusterChange::Activate(node), format!("node {node} is active"))
            }
            &Self::Leave { node, yes, wait, ref remote } => {
                confirm::check(yes, format_args!("removing node {node} for good"))?;
                if !yes && !confirm::ask(format_args!("Remove node {node} for good?"))? {
                    return output::line("nothing was changed");
                }
                (
                    remote,
                    ClusterChange::Leave(node),
                    format!("node {node} {}", if wait { "has left" } else { "is leaving" }),
                )
            }
            &Self::Move { shard, from, to, ref remote } => (
                remote,
                ClusterChange::Move { shard, from, to },
                format!("shard {shard} is moving from node {from} to node {to}"),
            ),
        };
        let view = remote::run(remote.client(), async |client| {
            let view = client.change_cluster(change).await?;
            match *self {
                Self::Leave { node, wait: true, .. } => left(client, node, view).await,
                _ => Ok(view),
            }
        })?;
        output::line(if as_json { view.to_string() } else { said })
    }
}

async fn view(client: &Client, waits: bool) -> Result<Value, Failure> {
    let mut tell_at = Some(Instant::now() + TELL_AFTER);
    loop {
        let view = client.cluster().await?;
        if !waits || status::is_whole(&view) {
            return Ok(view);
        } else if view["node"].is_null() {
            return Err(Failure::usage("this broker is in no cluster, so it has one copy"));
        } else if tell_at.take_if(|at| *at <= Instant::now()).is_some() {
            output::note(format_args!("still waiting. {}", status::lines(&view)[0]));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits until the cluster lists that node no more, and gives the last view.
async fn left(client: &Client, node: u32, mut view: Value) -> Result<Value, Failure> {
    while status::all(&view["nodes"]).any(|of| of["node"] == node) {
        tokio::time::sleep(LOOK_EVERY).await;
        view = match client.cluster().await {
            // It was the one that answered, and its process ends when it has left.
            Err(_) if view["node"] == node => break,
            other => other?,
        };
    }
    Ok(view)
}
