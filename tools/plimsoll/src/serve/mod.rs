//! `plimsoll serve`: the broker.

mod amqp;
pub(crate) mod descriptors;
pub(crate) mod greet;
pub(crate) mod logging;
pub(crate) mod ready;
mod reload;
#[cfg(all(feature = "scripts", target_os = "linux"))]
pub(crate) mod scripts;
mod secrets;
pub(crate) mod settings;

use crate::output::failure::{Exit, Failure};
use crate::serve::descriptors::Shares;
use crate::serve::logging::{LogFormat, LogLevel};
use crate::serve::settings::{BrokerFlags, BrokerSettings, ClusterSettings};
use crate::storage::holder::Holder;
use crate::storage::store;
use crate::{output, signals};
use clap::Args;
use plimsoll::pressure::DiskReading;
use plimsoll_broker::http::{HttpOptions, Listen, ListenError, Listener, Server};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, ClusterOptions, StartError};
use plimsoll_broker_core::event_loop::EventLoop;
use plimsoll_broker_core::share::allocator::keep_blocks;
use plimsoll_dashboard::Dashboard;
use secrets::Secrets;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, Ipv6Addr};
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// Serve durable work queues over HTTP and AMQP
///
/// Creates missing data directories, prints its address to standard output, and logs to standard error. An address beyond
/// loopback needs a token, and TLS or --plain: see docs/operating/access.md.
///
/// On SIGINT or SIGTERM the broker finishes the requests in progress, for at most 10 s, and stops. A node of a cluster first fails /readyz,
/// and goes on serving for cluster.stop_delay. A second signal stops the broker at once. No confirmed message is lost in either case.
///
/// Settings come from the file, then from variables such as PLIMSOLL_BROKER__PAYLOAD_MAX, then from flags; a later source overrides an
/// earlier one. `plimsoll settings` shows all of them. Certificates and the admin token are read again every 10 s, and on SIGHUP. A broker
/// without a cluster also reads the file's section `cluster` on SIGHUP, and bootstraps a cluster if that section exists.
///
/// docs/operating/monitoring.md says what to watch, and docs/operating/pressure.md what happens when space or memory runs low. /openapi.json
/// describes all routes.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  plimsoll serve
  plimsoll serve --amqp
  plimsoll serve --data /var/lib/plimsoll-queues --listen 127.0.0.1:8080
  plimsoll serve --listen 0.0.0.0:7272 --tls-cert cert.pem --tls-key key.pem
  plimsoll serve --data /mnt/a/queues --data /mnt/b/queues --settings plimsoll.toml
  plimsoll serve --cluster 10.0.0.1:7274 --bootstrap --secret-file secret --admin-token-file token")]
pub(crate) struct Serve {
    #[command(flatten)]
    pub(crate) flags: BrokerFlags,
    /// What to log: off, error, warn, info, debug or trace, also for a single module, such as info,plimsoll_broker=debug. The default is
    /// the variable RUST_LOG, or info
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<LogLevel>,
    /// How to log: text, or json for an object on each line. With json, standard output is JSON too
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "text",
        env = "PLIMSOLL_LOG_FORMAT",
        hide_env_values = true
    )]
    log_format: LogFormat,
    /// Print the examples for a first try even if standard output is not a terminal
    #[arg(long)]
    examples: bool,
}

/// Refuses a data directory that is named twice: it would seem to be in use by another process.
fn check_each_once(dirs: &[PathBuf]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for dir in dirs {
        if !seen.insert(place(dir)) {
            let sentence = format!("--data names {} twice", dir.display());
            return Err(Failure::usage(sentence).with("field", "data"));
        }
    }
    Ok(())
}

/// Where a directory is, or will be when it is made.
fn place(dir: &Path) -> PathBuf {
    if let Ok(place) = dir.canonicalize() {
        return place;
    }
    match (dir.parent(), dir.file_name()) {
        (Some(parent), Some(name)) if parent.as_os_str().is_empty() => {
            place(Path::new(".")).join(name)
        }
        (Some(parent), Some(name)) => place(parent).join(name),
        _ => dir.to_path_buf(),
    }
}

/// What a blocking call may still hold when all else has ended, and how long a start waits for what it can do without.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// Shards, moves and queues with large publishes each need a sync, and the device merges those that wait together.
const COMMITTERS: usize = 32;

/// A start that takes longer is told of before it is done.
const SHORT_START: Duration = Duration::from_millis(500);
/// How often a start looks whether its node has read the catalogue.
const CATALOGUE_POLL: Duration = Duration::from_millis(50);

const TLS_HELP: &str = "  TLS:   add --tls-cert cert.pem --tls-key key.pem; or --plain (plain = true) on a network that you trust";
const TOKEN_HELP: &str = "  token: serve on loopback and run `plimsoll token create --rights admin`; or add --admin-token-file FILE";

impl Serve {
    /// Runs it until a signal comes.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        // First, because it would end the process until then.
        let hangup = Arc::new(Notify::new());
        let told = Arc::clone(&hangup);
        signals::on_hangup(move || told.notify_one())?;
        logging::start(self.log_level.as_ref(), self.log_format)?;
        let as_json = as_json || self.log_format == LogFormat::Json;
        let mut settings = self.flags.read()?;
        settings.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        check_each_once(&settings.broker.data)?;
        settings.broker.data.iter().try_for_each(|dir| store::check_usable(dir))?;
        // No refusal: a service that runs as root over such a directory must survive an upgrade.
        for dir in &settings.broker.data {
            if let Some(user) = store::other_user(dir) {
                tracing::warn!(dir = %dir.display(), user, "running as root: the directory's owner cannot use it again until you run chown -R");
            }
        }
        share_descriptors(&mut settings.http, &mut settings.broker)?;
        show_shares(&mut settings);
        let signal = signals::interrupt_notice()?;
        let greeting = Greeting { as_json, examples: self.examples || io::stdout().is_terminal() };
        let event_loop = EventLoop::default();
        let threads = settings.threads;
        let work =
            serve(settings, self.flags.clone(), signal, hangup, greeting, event_loop.clone());
        let served = match threads {
            1 => event_loop.run(async {
                keep_blocks(1);
                work.await
            }),
            threads => on_threads(threads, work),
        };
        served.map_err(|error| Failure::io("run", "threads", &error))?
    }
}

fn on_threads<T>(threads: usize, work: impl Future<Output = T>) -> io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // Unlike the threads for blocking calls, only the workers park, and they last.
    builder.on_thread_unpark(move || keep_blocks(threads));
    let runtime = builder.worker_threads(threads).enable_all().build()?;
    let done = runtime.block_on(work);
    runtime.shutdown_timeout(LAST_WAIT);
    Ok(done)
}

/// Bounds connections and open files by what the system allows this process.
fn share_descriptors(http: &mut HttpOptions, options: &mut BrokerOptions) -> Result<(), Failure> {
    let limit = descriptors::raise();
    if let Some(limit) = limit.filter(|limit| *limit < descriptors::LIMIT_MIN) {
        let least = descriptors::LIMIT_MIN;
        let sentence = format!(
            "the hard limit of open files is {limit}, and a broker needs {least} at least (ulimit -Hn, LimitNOFILE=)"
        );
        return Err(Failure::new(Exit::Io, sentence));
    }
    let wanted = Shares {
        connections: http.connections,
        connections_kept: http.connections_kept,
        open_files: options.node.open_files,
    };
    let shares = descriptors::share(limit, options.data.len(), queues(&options.data), wanted);
    http.connections = shares.connections;
    http.connections_kept = shares.connections_kept;
    options.node.open_files = shares.open_files;
    if shares.connections < wanted.connections {
        tracing::warn!(
            open_files_max = limit,
            "at most {} connections instead of {}: the hard limit of open files is too low (ulimit -Hn, LimitNOFILE=)",
            shares.connections,
            wanted.connections,
        );
        // Each holds a file open while it syncs.
        options.node.committers = COMMITTERS / 4;
    } else {
        options.node.committers = COMMITTERS;
    }
    Ok(())
}

/// Puts the connections that the limit of open files has left into the list of settings.
fn show_shares(BrokerSettings { http, shown, .. }: &mut BrokerSettings) {
    for (name, value) in
        [("http.connections", http.connections), ("http.connections_kept", http.connections_kept)]
    {
        if let Some(setting) = shown.iter_mut().find(|of| of.name == name && of.value != value) {
            (setting.value, setting.source) = (value.into(), "limit of open files".to_owned());
        }
    }
}

/// How many queues have files there.
fn queues(data: &[PathBuf]) -> usize {
    let files = data.iter().map(|dir| dir.join("logs").join(plimsoll_broker_core::logs::QUEUES));
    files.filter_map(|dir| std::fs::read_dir(dir).ok()).map(Iterator::count).sum()
}

/// What is printed when it serves.
#[derive(Clone, Copy, Debug)]
struct Greeting {
    as_json: bool,
    examples: bool,
}

impl Greeting {
    /// Prints it. Standard output may be full, closed or read by nobody: that keeps nobody from being served.
    async fn print(self, addresses: &[Listen], amqp: Vec<String>, broker: &Broker) {
        let urls: Vec<_> = addresses.iter().map(Listen::url).chain(amqp).collect();
        let address = addresses[0].address;
        let disks = broker.nodes().iter().flat_map(|node| node.pressure().disks);
        let disks: Vec<DiskReading> = disks.collect();
        let text = match self.as_json {
            true => greet::as_json(&urls, &disks, broker.node_number()),
            // The examples send no token.
            false => greet::as_text(
                &urls,
                &disks,
                broker.node_number(),
                self.examples && broker.knows_catalogue() && !broker.needs_tokens(),
            ),
        };
        let printed = tokio::task::spawn_blocking(move || output::line(text));
        if !matches!(timeout(LAST_WAIT, printed).await, Ok(Ok(Ok(())))) {
            tracing::warn!(%address, "serving, but the start banner could not be written to standard output");
        }
    }
}

/// Takes the port for other nodes.
async fn cluster_options(
    settings: ClusterSettings,
    secrets: &mut Secrets,
) -> Result<ClusterOptions, Failure> {
    let ClusterSettings { listen, address, join, bootstrap, zone, sync_after, .. } = settings;
    let failed = |error| {
        Failure::new(Exit::Io, format!("cannot listen on {listen} for other nodes: {error}"))
    };
    let listener = tokio::net::TcpListener::bind(listen).await.map_err(failed)?;
    let address = address.unwrap_or(listener.local_addr().map_err(failed)?.to_string());
    let secrets::Hidden(secret, second) = secrets.cluster.take().unwrap_or_default();
    let options = ClusterOptions::new(listener, address, &secret);
    let mut options = options.map_err(|why| secrets::wrong("cluster.secret_file", &why))?;
    if let Some(second) = second {
        let accepted = options.accept_secret(&second);
        accepted.map_err(|why| secrets::wrong("cluster.second_secret_file", &why))?;
    }
    (options.join, options.bootstrap) = (join, bootstrap);
    (options.zone, options.sync_after) = (zone, sync_after);
    Ok(options)
}

fn interrupted() -> StartError {
    StartError::Data("interrupted before the cluster had answered".into())
}

async fn open(
    options: BrokerOptions,
    cluster: Option<ClusterOptions>,
    signal: &Notify,
) -> Result<Broker, StartError> {
    let is_node = cluster.is_some();
    // A node may wait long for the others, and can end at any step.
    tokio::select! {
        started = Box::pin(Broker::start_in_cluster(options, cluster)) => started,
        () = signal.notified(), if is_node => Err(interrupted()),
    }
}

/// Serves the broker that `opening` gives. Health checks are answered meanwhile; all other requests wait.
async fn start(
    listener: Listener,
    opening: impl Future<Output = Result<Broker, StartError>>,
    secrets: &Secrets,
    amqp: &[Listen],
    signal: &Notify,
) -> Result<(Broker, Server), Failure> {
    let exposed =
        listener.addresses().iter().chain(amqp).find(|of| !of.is_loopback()).map(|of| of.address);
    let listening = listener.listen();
    let mut opening = Box::pin(opening);
    let started = match timeout(SHORT_START, &mut opening).await {
        Ok(started) => started,
        Err(_) => {
            tracing::info!(address = %listening.address(), "the broker is still starting");
            opening.await
        }
    };
    match started {
        Ok(broker) => {
            if let Some(node) = broker.nodes().first() {
                plimsoll::fs::fit_allocator(node.pressure().memory.limit);
            }
            if let Some(token) = secrets.admin_token() {
                broker.set_admin_token(token);
            }
            // The token may be in the part of the catalogue that a node has yet to read.
            while exposed.is_some() && !broker.needs_tokens() && !broker.knows_catalogue() {
                if timeout(CATALOGUE_POLL, signal.notified()).await.is_ok() {
                    listening.stop().await;
                    broker.stop().await;
                    return Err(start_failure(interrupted()));
                }
            }
            let Some(address) = exposed.filter(|_| !broker.needs_tokens()) else {
                return Ok((broker.clone(), listening.serve(broker)));
            };
            listening.stop().await;
            broker.stop().await;
            let why = format!("{address} is not a loopback address, so it needs a token");
            Err(Failure::usage(format!("{why}\n{TOKEN_HELP}")).with("field", "listen"))
        }
        Err(error) => {
            listening.stop().await;
            Err(start_failure(error))
        }
    }
}

async fn serve(
    mut settings: BrokerSettings,
    flags: BrokerFlags,
    signal: Arc<Notify>,
    hangup: Arc<Notify>,
    greeting: Greeting,
    event_loop: EventLoop,
) -> Result<(), Failure> {
    let mut secrets = Secrets::read(&mut settings)?;
    let BrokerSettings { broker: options, mut http, speaks_amqp, cluster, shown, .. } = settings;
    let mut speaks_amqp = speaks_amqp.into_iter();
    let for_amqp =
        Vec::from_iter(http.addresses.extract_if(.., |_| speaks_amqp.next() == Some(true)));
    // First: an address that cannot be had is told before anything is made or recovered.
    let (listener, dashboard) =
        (Listener::bind(http).map_err(listen_failure)?, Dashboard::default());
    let listener = listener.with_pages(move |request, api| dashboard.respond(request, api));
    let amqp_listeners = amqp::bind(&for_amqp)?;
    let listener = listener.with_other_nodes(cluster.is_some());
    let mut stop_delay = cluster.as_ref().map_or(Duration::ZERO, |cluster| cluster.stop_delay);
    let cluster = match cluster {
        Some(cluster) => Some(cluster_options(cluster, &mut secrets).await?),
        None => None,
    };
    let addresses = listener.addresses().to_vec();
    let holders = Holders::new(&local_url(&addresses), &options.data);
    let crashed = Holders::any_unfinished(&options.data);
    let began = Instant::now();
    let opening = open(options.clone(), cluster, &signal);
    let (mut broker, mut server) =
        start(listener.clone().showing(shown.clone()), opening, &secrets, &for_amqp, &signal)
            .await?;
    event_loop.commit_for(broker.nodes());
    let amqp_urls = amqp_listeners.iter().map(plimsoll_amqp::Listener::url).collect();
    let mut amqp = amqp::start(&amqp_listeners, &server);
    if crashed && broker.node_number().is_none() {
        tokio::spawn(tell_recovery(broker.clone(), began.elapsed()));
    }
    holders.clone().write(Holder::write).await;
    tell_systemd("READY=1\n");
    greeting.print(&addresses, amqp_urls, &broker).await;
    loop {
        let wanted;
        (secrets, wanted) = tokio::select! {
            biased;
            () = signal.notified() => break,
            () = broker.left() => {
                if broker.refusal().is_none() {
                    tracing::warn!("this node stops, because it no longer belongs to its cluster; only an empty node can join");
                }
                stop_delay = Duration::ZERO;
                break;
            }
            read = reload::watch(secrets, &flags, &broker, &hangup) => read,
        };
        stop_delay = wanted.stop_delay;
        amqp::drain(amqp.as_ref()).await;
        let next = listener.clone().showing(wanted.show_in(&shown));
        let reopening = async {
            tracing::info!("founding a cluster: requests wait meanwhile");
            // All new requests wait, so a slow client is not waited for. The stopped broker refuses what it still sends.
            let _ = timeout(LAST_WAIT, tokio::spawn(amqp::stop_both(server, amqp))).await;
            broker.stop().await;
            // A founder waits for nobody, so a signal can wait for it.
            Broker::start_in_cluster(options.clone(), wanted.options).await
        };
        (broker, server) = match start(next, reopening, &secrets, &[], &signal).await {
            Ok((node, server)) => {
                tracing::info!(node = node.node_number(), "this broker is a node of a cluster");
                (node, server)
            }
            Err(failure) => {
                let opening = Broker::start(options.clone());
                let alone =
                    start(listener.clone().showing(shown.clone()), opening, &secrets, &[], &signal)
                        .await?;
                reload::tell_refusal(&alone.0, &failure);
                alone
            }
        };
        event_loop.commit_for(broker.nodes());
        amqp = amqp::start(&amqp_listeners, &server);
    }
    // Or new connections would wait, and not be refused.
    drop((listener, amqp_listeners));
    tell_systemd("STOPPING=1\n");
    server.withdraw(&broker, stop_delay).await;
    tracing::info!("shutting down: finishing requests in progress");
    amqp::drain(amqp.as_ref()).await;
    amqp::stop_both(server, amqp).await;
    // While the directories are still this broker's.
    holders.write(Holder::write_stopped).await;
    broker.stop().await;
    broker.refusal().map_or(Ok(()), |why| Err(start_failure(StartError::Data(why.into()))))
}

/// Does nothing without the variable `NOTIFY_SOCKET`: sd_notify(3).
fn tell_systemd(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match name.as_encoded_bytes().strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|to| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &to));
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}

/// The URL for commands on this machine.
fn local_url(addresses: &[Listen]) -> String {
    let easiest = addresses.iter().min_by_key(|of| (of.tls.is_some(), !of.is_loopback()));
    let Some(mut listen) = easiest.cloned() else { return String::new() };
    if listen.address.ip().is_unspecified() {
        listen.address.set_ip(match listen.address.is_ipv4() {
            true => Ipv4Addr::LOCALHOST.into(),
            false => Ipv6Addr::LOCALHOST.into(),
        });
    }
    listen.url()
}

/// What is noted in the data directories.
#[derive(Clone, Debug)]
struct Holders(Vec<(PathBuf, Holder)>);

impl Holders {
    fn new(url: &str, data: &[PathBuf]) -> Self {
        Self(data.iter().map(|dir| (dir.clone(), Holder::new(url.to_owned(), dir))).collect())
    }

    /// Whether the last broker there did not end in order.
    fn any_unfinished(data: &[PathBuf]) -> bool {
        data.iter().filter_map(|dir| Holder::read(dir)).any(|last| last.is_unfinished())
    }

    /// Nothing depends on it: a disk that is full or hangs is not waited for.
    async fn write(self, write: fn(&Holder, &Path) -> io::Result<()>) {
        let writing = tokio::task::spawn_blocking(move || {
            for (dir, holder) in &self.0 {
                if let Err(error) = write(holder, dir) {
                    tracing::debug!(dir = %dir.display(), %error, "could not note which process holds the data directory");
                }
            }
        });
        let _ = timeout(LAST_WAIT, writing).await;
    }
}

/// One line about what a start after a crash found.
async fn tell_recovery(broker: Broker, took: Duration) {
    let (mut ready, mut in_flight, mut delayed, mut dead, mut unreadable) = (0, 0, 0, 0, 0);
    let queues = broker.list(None, usize::MAX);
    for queue in &queues {
        // Lists have their counts a moment later.
        match broker.show(&queue.name).await {
            Ok(view) => {
                let counts = view.summary.counts;
                ready += counts.ready;
                in_flight += counts.in_flight;
                delayed += counts.delayed;
                dead += counts.dead;
            }
            Err(_) => unreadable += 1,
        }
    }
    let (queues, took_ms) = (queues.len(), took.as_millis());
    tracing::info!(
        took_ms,
        queues,
        unreadable,
        ready,
        in_flight,
        delayed,
        dead,
        "recovered after a crash"
    );
}

fn listen_failure(error: ListenError) -> Failure {
    match error {
        ListenError::NotLoopback(_) => {
            Failure::usage(format!("{error}\n{TLS_HELP}\n{TOKEN_HELP}")).with("field", "listen")
        }
        _ => Failure::new(Exit::Io, error.to_string())
            .and("; --listen takes another address, and port 0 any free port"),
    }
}

fn start_failure(error: StartError) -> Failure {
    match error {
        StartError::Open(error) => error.into(),
        _ => Failure::new(Exit::Io, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_named_twice_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let dirs = |names: [&str; 2]| names.map(|name| dir.join(name));
        std::fs::create_dir(dir.join("a")).unwrap();
        assert!(check_each_once(&dirs(["a", "b"])).is_ok());
        assert!(check_each_once(&dirs(["a", "./a/"])).is_err());
        assert!(check_each_once(&dirs(["new", "new"])).is_err());
        assert!(check_each_once(&dirs(["new", "./new/"])).is_err());
        assert!(check_each_once(&dirs(["new/b", "a/../new/./b"])).is_err());
        assert!(check_each_once(&dirs(["new/a", "new/b"])).is_ok());
        assert!(check_each_once(&["new".into(), "./new".into()]).is_err());
    }
}
