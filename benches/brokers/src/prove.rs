//! Whether a server syncs for each publish that it confirms, as `strace` sees it.

use crate::disks::Disks;
use crate::leaders;
use crate::ledger::Ledger;
use crate::payloads::Payload;
use crate::server::Server;
use crate::systems::System;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

/// Each waits for the one before it, so that no two can share a sync.
pub(crate) const PUBLISHES: usize = 100;

/// The syncs of each node during [`PUBLISHES`] publishes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Syncs(Vec<usize>);

impl Syncs {
    /// Says so if there are too few for a majority of the nodes to have synced each publish.
    pub(crate) fn lack(&self) -> Option<String> {
        let least = PUBLISHES * (self.0.len() / 2 + 1);
        let is_short = self.0.iter().sum::<usize>() < least;
        is_short
            .then(|| format!("{self} syncs for {PUBLISHES} publishes, expected at least {least}"))
    }
}

impl fmt::Display for Syncs {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}", self.0.iter().sum::<usize>())?;
        if self.0.len() > 1 {
            let each: Vec<_> = self.0.iter().map(ToString::to_string).collect();
            write!(to, " ({})", each.join(" + "))?;
        }
        Ok(())
    }
}

fn trace(node: usize) -> String {
    format!("syncs-{node}.trace")
}

/// The program under `strace`. To attach to a running server would need root on many machines.
pub(crate) fn traced(program: &Path, node: usize) -> Command {
    let mut command = Command::new("strace");
    command.args(["-f", "--seccomp-bpf", "--successful-only", "-s0", "-o", &trace(node)]);
    command.arg("--trace=fsync,fdatasync,pwritev2").arg(program);
    command
}

fn is_sync(line: &str) -> bool {
    match line.trim_start_matches(|c: char| c.is_ascii_digit() || c == ' ').split_once('(') {
        Some(("fsync" | "fdatasync", _)) => true,
        Some(("pwritev2", rest)) => rest.contains("RWF_DSYNC") || rest.contains("RWF_SYNC"),
        _ => false,
    }
}

/// Counts the syncs of a server that is started for this alone, with the settings of the measured one.
pub(crate) async fn syncs(system: &Arc<dyn System>, disks: &Disks) -> Result<Syncs> {
    let (server, admin) = Server::start(&**system, disks, true).await?;
    let count = |node| {
        let trace = std::fs::read_to_string(server.dir().join(trace(node)));
        trace.map(|trace| trace.lines().filter(|line| is_sync(line)).count())
    };
    let counts = || (0..server.ports.len()).map(count).collect::<Result<Vec<_>, _>>();
    admin.declare("proof").await?;
    let leaders = Arc::new(leaders::wait(&**system, &server, &["proof".to_owned()]).await?);
    let client = leaders::connect(system, &server, &leaders, 1).await?;
    let (publisher, ledger) =
        (client.publisher("proof").await?, Ledger::new(Payload::Noise(1 << 10)));
    // The first one may make files, and sync for that.
    publisher.publish(ledger.make(1, Instant::now())).await?;
    let before = counts()?;
    for _ in 0..PUBLISHES {
        publisher.publish(ledger.make(1, Instant::now())).await?;
    }
    let syncs = counts()?.into_iter().zip(before).map(|(after, before)| after - before).collect();
    client.close().await?;
    admin.close().await?;
    Ok(Syncs(syncs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_must_sync_each_publish() {
        assert_eq!(Syncs(vec![100]).lack(), None);
        assert!(Syncs(vec![99]).lack().is_some());
        assert_eq!(Syncs(vec![100, 60, 40]).lack(), None);
        assert_eq!(
            Syncs(vec![100, 60, 39]).lack().unwrap(),
            "199 (100 + 60 + 39) syncs for 100 publishes, expected at least 200"
        );
    }

    #[test]
    fn only_what_makes_data_durable_counts() {
        assert!(is_sync("17    fdatasync(7) = 0"));
        assert!(is_sync("17 fsync(7) = 0"));
        assert!(is_sync("17 pwritev2(9, [...], 1, 0, RWF_DSYNC) = 4096"));
        assert!(!is_sync("17 pwritev2(9, [...], 1, 0, 0) = 4096"));
        assert!(!is_sync("17 <... fsync resumed>) = 0"));
        assert!(!is_sync("17 +++ exited with 0 +++"));
    }
}
