//! Three nodes on this machine. Each has a file of settings, so that a node that was killed can be started again by hand.

use super::status;
use crate::output::failure::{Exit, Failure};
use crate::signals::Interrupt;
use crate::{output, remote};
use base64::Engine;
use clap::Args;
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll_client::Client;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const NODES: usize = 3;
/// How long the nodes may take to find each other.
const START_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
pub(crate) struct Demo {
    /// The directory for the nodes' data, settings and logs. A later demo in this directory restarts the same cluster
    dir: PathBuf,
}

/// A node's process. It ends with this.
struct Node {
    process: Child,
    url: String,
    log: PathBuf,
    is_told: bool,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
        let _ = self.process.wait();
    }
}

impl Node {
    /// Only once: a second signal would end it at once.
    fn stop(&mut self) {
        if std::mem::replace(&mut self.is_told, true)
            || !matches!(self.process.try_wait(), Ok(None))
        {
            return;
        }
        let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        // It may have been stopped for a try.
        let _ = kill_process(Pid::from_child(&self.process), Signal::CONT);
    }

    /// Its view of the cluster. A cluster that needs a token by now says only that it is ready.
    fn look(&self) -> Option<Option<Value>> {
        let look = async |client: &Client| {
            client.ready().await?;
            Ok(client.cluster().await.ok())
        };
        remote::run(Client::builder(&self.url).env(), look).ok()
    }
}

/// Ports that are free, below those that the kernel gives to outgoing connections: ip(7), `ip_local_port_range`.
fn free_ports() -> impl Iterator<Item = u16> {
    let first = 17_000 + u16::try_from(std::process::id() % 1_000).unwrap_or(0) * 10;
    (first..32_768).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
}

fn settings(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("node-{node}.toml"))
}

/// Writes the secret and the settings, unless an earlier demo has.
fn prepare(dir: &Path) -> io::Result<()> {
    if settings(dir, NODES).exists() {
        return Ok(());
    } else if dir.read_dir()?.next().is_some() {
        return Err(io::Error::other("it has other files; name a new directory"));
    }
    let (mut random, secret) = ([0; 32], dir.join("secret"));
    OsFileSystem.random(&mut random)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&secret)?;
    writeln!(file, "{}", base64::engine::general_purpose::STANDARD.encode(random))?;
    let ports: Vec<_> =
        free_ports().take(2 * NODES).map(|port| format!("127.0.0.1:{port}")).collect();
    let quoted = |path: &Path| {
        path.to_str().map(toml::Value::from).ok_or(io::Error::other("its name is not UTF-8"))
    };
    for (node, (http, cluster)) in (1..).zip(ports.iter().zip(&ports[NODES.min(ports.len())..])) {
        let (data, secret) = (quoted(&dir.join(format!("node-{node}")))?, quoted(&secret)?);
        let join =
            if node == 1 { String::new() } else { format!("join = [\"{}\"]\n", ports[NODES]) };
        let text = format!(
            "[broker]\ndata = [{data}]\n\n[[listen]]\naddress = \"{http}\"\n\n[cluster]\nlisten = \"{cluster}\"\nsecret_file = {secret}\n{join}"
        );
        fs::write(settings(dir, node), text)?;
    }
    Ok(())
}

fn start(dir: &Path, node: usize) -> io::Result<Node> {
    let (file, log) = (settings(dir, node), dir.join(format!("node-{node}.log")));
    let all: toml::Table = fs::read_to_string(&file)?.parse().map_err(io::Error::other)?;
    let address = all.get("listen").and_then(|all| all.get(0)?.get("address")?.as_str());
    let address = address.ok_or(io::Error::other("its settings have no address"))?;
    let url = format!("http://{address}");
    // Else whoever answers there would pass for this node.
    TcpListener::bind(address).map_err(|_| {
        io::Error::other(format!("{address} is in use; node {node} may run already"))
    })?;
    let mut command = Command::new(std::env::current_exe()?);
    // A group of its own, so that Ctrl-C reaches it once, from here.
    command
        .args(["serve", "--set", "cluster.stop_delay=0s"])
        .arg("--settings")
        .arg(file)
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command.args((node == 1 && !dir.join("node-2").exists()).then_some("--bootstrap"));
    command.stderr(File::options().create(true).append(true).open(&log)?);
    #[cfg(target_os = "linux")]
    {
        let with_parent =
            || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
        // SAFETY: it makes one system call, and takes no lock and no memory.
        unsafe { command.pre_exec(with_parent) };
    }
    Ok(Node { process: command.spawn()?, url, log, is_told: false })
}

/// Waits until the nodes are ready. False if a signal came first.
fn wait(
    nodes: &mut [Node],
    interrupt: &Interrupt,
    is_ready: impl Fn(&[Node]) -> bool,
) -> Result<bool, Failure> {
    let begun = Instant::now();
    while !interrupt.is_up() && !is_ready(nodes) {
        for node in &mut *nodes {
            let is_late = begun.elapsed() > START_MAX;
            if is_late || !matches!(node.process.try_wait(), Ok(None)) {
                let log = fs::read_to_string(&node.log).unwrap_or_default();
                let (path, last) = (node.log.display(), log.lines().last().unwrap_or_default());
                return Err(Failure::new(
                    Exit::Io,
                    format!("the cluster does not start; {path} ends with: {last}"),
                ));
            }
        }
        interrupt.wait(LOOK_EVERY);
    }
    Ok(!interrupt.is_up())
}

impl Demo {
    pub(super) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let failed = |error| Failure::io("run a demo in", self.dir.display(), &error);
        let dir =
            fs::create_dir_all(&self.dir).and_then(|()| self.dir.canonicalize()).map_err(failed)?;
        prepare(&dir).map_err(failed)?;
        let (interrupt, mut nodes) = (Interrupt::watch()?, Vec::new());
        let is_new = !dir.join(format!("node-{NODES}")).exists();
        for node in 1..=NODES {
            nodes.push(start(&dir, node).map_err(failed)?);
            // Nodes get their numbers in the order in which they join.
            if is_new && !wait(&mut nodes, &interrupt, |all| all[node - 1].look().is_some())? {
                return Ok(());
            }
        }
        // A cluster from before may have got other nodes since.
        let is_whole =
            |view: Option<Value>| !is_new || view.is_none_or(|view| status::is_whole(&view));
        if !wait(&mut nodes, &interrupt, |all| {
            all.iter().all(|node| node.look().is_some_and(is_whole))
        })? {
            return Ok(());
        }
        for (number, Node { process, url, .. }) in (1..).zip(&nodes) {
            let (pid, file) = (process.id(), settings(&dir, number));
            output::line(match as_json {
                true => {
                    json!({ "node": number, "url": url, "pid": pid, "settings": file }).to_string()
                }
                false => format!("node {number} {url} pid {pid}"),
            })?;
        }
        let urls: Vec<_> = nodes.iter().map(|node| node.url.as_str()).collect();
        output::note(format_args!("use them with: export PLIMSOLL_URL={}", urls.join(",")));
        let mut told = [false; NODES];
        while !interrupt.is_up() {
            interrupt.wait(4 * LOOK_EVERY);
            for (at, node) in nodes.iter_mut().enumerate() {
                if matches!(node.process.try_wait(), Ok(Some(_)))
                    && !std::mem::replace(&mut told[at], true)
                {
                    let (number, file) = (at + 1, settings(&dir, at + 1));
                    output::note(format_args!(
                        "node {number} has ended; `plimsoll serve --settings {}` starts it again",
                        file.display()
                    ));
                }
            }
        }
        nodes.iter_mut().for_each(Node::stop);
        Ok(())
    }
}
