//! The processes, the ports and the directories of a server or a cluster. All go when it is dropped.

use crate::disks::Disks;
use crate::systems::{Client, System};
use crate::{leaders, prove, usage};
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const START: Duration = Duration::from_secs(120);
/// Under `strace`, a node of RabbitMQ takes minutes to start on a busy machine.
const LISTEN: Duration = Duration::from_secs(300);
/// How often a cluster that is stuck is started anew.
const RESTARTS: usize = 3;
const STOP: Duration = Duration::from_secs(10);
const OUTPUT: &str = "output.log";

pub(crate) struct Server {
    /// Where each node listens for clients.
    pub(crate) ports: Vec<u16>,
    /// Where each node listens for the others.
    pub(crate) cluster_ports: Vec<u16>,
    /// Where each node listens for HTTP, if its clients speak another protocol.
    pub(crate) http_ports: Vec<u16>,
    /// The signal that ends it at once. Its data is of no use afterwards.
    pub(crate) stop: Signal,
    /// The user and group that it runs as, if not ours.
    pub(crate) user: Option<(u32, u32)>,
    traced: bool,
    children: Vec<Child>,
    /// One on each node's disk.
    dirs: Vec<TempDir>,
}

/// Different ports of the loopback address that are free now.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>> {
    let held = (0..count).map(|_| std::net::TcpListener::bind("127.0.0.1:0"));
    let held = held.collect::<Result<Vec<_>, _>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

/// A program on the `PATH`, or where Debian keeps servers.
pub(crate) fn find(program: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    let found = dirs.map(|dir| dir.join(program)).find(|path| path.is_file());
    Ok(std::path::absolute(found.with_context(|| format!("{program} is not on the PATH"))?)?)
}

impl Server {
    /// Starts it in new directories, under `strace` if `traced`. Returns when a client has connected, and a cluster has formed.
    pub(crate) async fn start(
        system: &dyn System,
        disks: &Disks,
        traced: bool,
    ) -> Result<(Self, Arc<dyn Client>)> {
        if let Some(limit) = system.stuck_after().filter(|_| disks.dirs.len() > 1) {
            for _ in 0..RESTARTS {
                match timeout(limit, Self::start_once(system, disks, traced)).await {
                    Ok(started) => return started,
                    Err(_) => eprintln!("no cluster after {limit:?}; starting it anew"),
                }
            }
        }
        Self::start_once(system, disks, traced).await
    }

    async fn start_once(
        system: &dyn System,
        disks: &Disks,
        traced: bool,
    ) -> Result<(Self, Arc<dyn Client>)> {
        let dirs = disks.dirs.iter().map(|dir| TempDir::with_prefix_in("plimsoll-brokers-", dir));
        let dirs = dirs.collect::<Result<Vec<_>, _>>()?;
        let nodes = dirs.len();
        let mut ports = free_ports(3 * nodes)?;
        let http_ports = ports.split_off(2 * nodes);
        let cluster_ports = ports.split_off(nodes);
        let (stop, children) = (Signal::SIGKILL, Vec::new());
        let mut server =
            Self { ports, cluster_ports, http_ports, stop, user: None, traced, children, dirs };
        system.start(&mut server).await?;
        let begun = Instant::now();
        let client = loop {
            sleep(Duration::from_millis(50)).await;
            server.runs()?;
            match timeout(START, system.connect(&server.ports, 1)).await? {
                Ok(client) => break client,
                Err(_) if begun.elapsed() < START => {}
                Err(error) => bail!("no answer ({error:#}): {}", server.last_output()),
            }
        };
        if let Err(error) = leaders::wait(system, &server, &[]).await {
            bail!("{error:#}: {}", server.last_output());
        }
        Ok((server, client))
    }

    fn runs(&mut self) -> Result<()> {
        for child in &mut self.children {
            if let Some(status) = child.try_wait()? {
                bail!("the server ended ({status}): {}", self.last_output());
            }
        }
        Ok(())
    }

    /// Waits until one of its processes listens on the port.
    pub(crate) async fn listens(&mut self, port: u16) -> Result<()> {
        let begun = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            self.runs()?;
            ensure!(begun.elapsed() < LISTEN, "port {port} stays closed: {}", self.last_output());
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Where its processes run, on the first node's disk.
    pub(crate) fn dir(&self) -> &Path {
        self.dirs[0].path()
    }

    /// Where a node is to make its data directory.
    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.dirs[node].path().join("data")
    }

    /// The command for the program that stores the messages of a node.
    pub(crate) fn command(&self, program: &Path, node: usize) -> Command {
        if self.traced { prove::traced(program, node) } else { Command::new(program) }
    }

    /// Runs a command in the server's directory until the server is dropped.
    pub(crate) fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let output = File::options().create(true).append(true).open(self.dir().join(OUTPUT))?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        // In a group of its own, so that Ctrl-C reaches only this program.
        command.current_dir(self.dir()).process_group(0);
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        // It ends even if this program is killed.
        let stop = self.stop;
        // SAFETY: one system call, with no lock and no allocation.
        unsafe { command.pre_exec(move || Ok(nix::sys::prctl::set_pdeathsig(stop)?)) };
        let child = command.spawn();
        self.children.push(child.with_context(|| command.get_program().display().to_string())?);
        Ok(())
    }

    pub(crate) fn processes(&self) -> Vec<Pid> {
        usage::tree(self.children.iter().map(|child| Pid::from_raw(child.id() as i32)).collect())
    }

    /// What its processes have printed.
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(self.dir().join(OUTPUT)).unwrap_or_default()
    }

    fn last_output(&self) -> String {
        let output = self.output();
        let lines: Vec<_> = output.lines().filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(8)..].join(" / ")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let mut left = self.processes();
        for signal in [self.stop, Signal::SIGKILL] {
            for pid in &left {
                let _ = kill(*pid, signal);
            }
            let begun = Instant::now();
            while !left.is_empty() && begun.elapsed() < STOP {
                std::thread::sleep(Duration::from_millis(5));
                left.retain(|pid| usage::lives(*pid));
            }
        }
        for child in &mut self.children {
            let _ = child.wait();
        }
    }
}
