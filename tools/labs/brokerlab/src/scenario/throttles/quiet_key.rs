//! A fairness key gets its turn behind another key's long backlog.

use super::calls::Queue;
use crate::group::Group;
use crate::report::Report;
use crate::server::{Server, Setup};
use crate::stats::Mib;
use std::time::Duration;
use tokio::time::sleep;

/// Finds the place at which a quiet fairness key is delivered behind a long backlog, also after a kill
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Messages of the loud key
    #[arg(long, default_value_t = 10_000_000)]
    pub messages: u64,
    /// MiB of the broker's control group
    #[arg(long, default_value_t = 256)]
    pub mib: u64,
}

/// Runs it.
///
/// # Errors
/// There is no control group, or the broker does not start or answer.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let group = Group::new("lab-quiet-key", args.mib << 20).map_err(anyhow::Error::msg)?;
    let home = tempfile::tempdir()?;
    let setup = Setup { group: Some(group.dir().to_owned()), ..Setup::new(home.path()) };
    let mut server = Server::started(setup).await?;
    let key = |key| move |_| format!(r#""fairness_key":"{key}""#);
    let mut queue = Queue::filled(&server, "jobs", args.messages, key("loud")).await?;
    for (when, is_killed) in [("first", false), ("second", false), ("after a kill", true)] {
        queue.publish(1, key("quiet")).await?;
        if is_killed {
            server.restart().await?;
        }
        let from = server.processor_time()?;
        let place = place(&mut queue).await?;
        let (time, memory) =
            (server.processor_time()? - from, Mib(server.memory("RssAnon").unwrap_or_default()));
        match place {
            Some(place) => report
                .line(when, format_args!("place {place}, {time:.1?} of processor time, {memory}")),
            None => report.broken(format!("{when}: not among the first 100 deliveries")),
        }
    }
    server.kill9().await
}

/// A slow worker, because the broker reads a backlog through only while somebody receives.
async fn place(queue: &mut Queue) -> anyhow::Result<Option<u64>> {
    for place in 1..=100 {
        if queue.take(1).await?[0].fairness_key.as_deref() == Some("quiet") {
            return Ok(Some(place));
        }
        sleep(Duration::from_millis(500)).await;
    }
    Ok(None)
}
