//! What a running broker reads again: its secrets every 10 s, and on SIGHUP also the section `cluster` of its settings.

use super::secrets::{Secrets, wrong};
use crate::output::failure::Failure;
use crate::serve::settings::{BrokerFlags, ClusterSettings};
use plimsoll_broker_core::api::Setting;
use plimsoll_broker_core::broker::{Broker, ClusterOptions};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const EVERY: Duration = Duration::from_secs(10);

/// The cluster that the settings name, for a broker that runs without one.
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) options: ClusterOptions,
    pub(super) stop_delay: Duration,
    shown: Vec<Setting>,
}

impl Wanted {
    /// The list of settings with this section. All others stay as they were at the start.
    pub(super) fn show_in(&self, before: &[Setting]) -> Vec<Setting> {
        let pick = |old: &Setting| {
            let new = self.shown.iter().find(|new| new.name == old.name);
            new.filter(|new| new.name.starts_with("cluster.")).unwrap_or(old).clone()
        };
        before.iter().map(pick).collect()
    }
}

/// Keeps the broker up to date with its files. Ends only when the broker is to found a cluster.
pub(super) async fn watch(
    mut secrets: Secrets,
    flags: &BrokerFlags,
    broker: &Broker,
    hangup: &Notify,
) -> (Secrets, Wanted) {
    loop {
        let is_asked = timeout(EVERY, hangup.notified()).await.is_ok();
        let (own, flags) = (broker.clone(), flags.clone());
        let read = spawn_blocking(move || {
            secrets.read_again(&own);
            let may_change = is_asked && own.node_number().is_none();
            let found =
                if may_change { read_cluster(&flags, &own, &mut secrets) } else { Ok(None) };
            (secrets, found)
        });
        let Ok((kept, found)) = read.await else { return std::future::pending().await };
        secrets = kept;
        match take_port(found, &mut secrets).await {
            Ok(Some(wanted)) => return (secrets, wanted),
            Ok(None) if is_asked => broker.set_bootstrap_failure(None),
            Ok(None) => {}
            Err(failure) => tell_refusal(broker, &failure),
        }
    }
}

type Found = Option<(ClusterSettings, Vec<Setting>)>;

/// Blocks.
fn read_cluster(
    flags: &BrokerFlags,
    broker: &Broker,
    secrets: &mut Secrets,
) -> Result<Found, Failure> {
    // A pipe has been read, and may never get another writer.
    if flags.file().is_none_or(|path| path.exists() && !path.is_file()) {
        return Ok(None);
    }
    let settings = flags.read()?;
    let Some(cluster) = settings.cluster else { return Ok(None) };
    // It could wait a minute for the others, and an empty broker loses nothing by a restart.
    if !cluster.join.is_empty() {
        return Err(wrong("cluster.join", "a broker joins a cluster only at its start"));
    } else if broker.nodes().len() > 1 {
        return Err(wrong("broker.data", "a node of a cluster has one data directory"));
    }
    secrets.read_cluster(&cluster)?;
    // The signal is the operator's explicit request.
    Ok(Some((ClusterSettings { bootstrap: true, ..cluster }, settings.shown)))
}

async fn take_port(
    found: Result<Found, Failure>,
    secrets: &mut Secrets,
) -> Result<Option<Wanted>, Failure> {
    let Some((settings, shown)) = found? else { return Ok(None) };
    Ok(Some(Wanted {
        stop_delay: settings.stop_delay,
        options: super::cluster_options(settings, secrets).await?,
        shown,
    }))
}

pub(super) fn tell_refusal(broker: &Broker, failure: &Failure) {
    let why = failure.message();
    broker.set_bootstrap_failure(Some(why));
    tracing::error!(why, "the settings were not applied; this broker goes on without a cluster");
}
