//! The section `cluster`. No I/O.

use super::broker::address;
use super::layers::Layers;
use crate::output::failure::Failure;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct ClusterSettings {
    pub(crate) listen: SocketAddr,
    /// How other nodes reach it, if not by `listen`.
    pub(crate) address: Option<String>,
    pub(crate) join: Vec<String>,
    pub(crate) bootstrap: bool,
    pub(crate) secret_file: PathBuf,
    pub(crate) second_secret_file: Option<PathBuf>,
    pub(crate) zone: String,
    pub(crate) sync_after: Duration,
    pub(crate) stop_delay: Duration,
}

fn host_and_port(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    let is_host = !host.is_empty() && !host.contains('/');
    (is_host && port.parse::<u16>().is_ok_and(|port| port > 0)).then(|| text.to_owned())
}

/// The outer error is about one value. The inner one is told after misspelt names, which may be its cause.
pub(super) fn take(from: &mut Layers) -> Result<Result<Option<ClusterSettings>, Failure>, Failure> {
    let what = "an address and a port, such as \"10.0.0.1:7274\"";
    let listen = from.text("cluster.listen", Value::Null, what, |text| address(text).ok())?;
    let what = "the host and cluster port of a node, such as \"queue-1:7274\"";
    let address = from.text("cluster.address", Value::Null, what, host_and_port)?;
    let join = from.list("cluster.join", &[], what, host_and_port)?.unwrap_or_default();
    let bootstrap = from.switch("cluster.bootstrap", false)?;
    let secret_file = from.file("cluster.secret_file")?;
    let second_secret_file = from.file("cluster.second_secret_file")?;
    let is_zone = |text: &&str| text.len() <= 64 && !text.contains(char::is_control);
    let zone = |text: &str| Some(text).filter(is_zone).map(str::to_owned);
    let zone = from.text("cluster.zone", Value::Null, "a name of at most 64 bytes", zone)?;
    let mut sync_after = Duration::from_secs(30);
    from.time("cluster.sync_after", ["1s", "1h"], &mut sync_after)?;
    let mut stop_delay = Duration::from_secs(5);
    from.time("cluster.stop_delay", ["0s", "10m"], &mut stop_delay)?;
    let wrong = |field: &str, why: &str| {
        Err(Failure::usage(format!("{field}: {why}")).with("field", field))
    };
    Ok(match (listen, secret_file) {
        (None, None)
            if join.is_empty()
                && !bootstrap
                && address.is_none()
                && second_secret_file.is_none() =>
        {
            Ok(None)
        }
        (None, _) => wrong(
            "cluster.listen",
            "a node needs an address for the other nodes, such as --cluster 10.0.0.1:7274",
        ),
        (Some(_), None) => wrong(
            "cluster.secret_file",
            "a cluster needs a secret: make one with `head -c 32 /dev/urandom | base64 >secret`, and give each node --secret-file secret",
        ),
        (Some(listen), Some(_)) if listen.ip().is_unspecified() && address.is_none() => wrong(
            "cluster.address",
            &format!(
                "other nodes cannot reach {listen}: name this machine's address, or set cluster.address"
            ),
        ),
        (Some(listen), Some(secret_file)) => {
            let zone = zone.unwrap_or_default();
            Ok(Some(ClusterSettings {
                listen,
                address,
                join,
                bootstrap,
                secret_file,
                second_secret_file,
                zone,
                sync_after,
                stop_delay,
            }))
        }
    })
}
