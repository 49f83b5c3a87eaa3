//! Three network namespaces on a bridge, which has a fourth. Nothing of it touches this machine's own network.

use std::process::Command;

const NODES: usize = 3;

/// They are deleted when this is dropped.
#[derive(Debug)]
pub(crate) struct Namespaces(String);

/// Runs ip(8).
fn ip(arguments: &str) -> Result<(), String> {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    let output = output.map_err(|error| format!("ip, of iproute2, does not run: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    output.status.success().then_some(()).ok_or_else(|| format!("ip {arguments}: {}", said.trim()))
}

/// Of the block for documentation (RFC 5737).
pub(crate) fn host(node: usize) -> String {
    format!("192.0.2.{}", node + 1)
}

impl Namespaces {
    /// # Errors
    /// This machine or user cannot have them.
    pub(crate) fn new() -> Result<Self, String> {
        let all = Self(format!("clusterlab-{}", std::process::id()));
        let hub = all.name(NODES);
        ip(&format!("netns add {hub}"))?;
        ip(&format!("-n {hub} link add hub up type bridge"))?;
        for node in 0..NODES {
            let name = all.name(node);
            ip(&format!("netns add {name}"))?;
            ip(&format!(
                "-n {hub} link add port{node} up master hub type veth peer name wire netns {name}"
            ))?;
            ip(&format!("-n {name} address add {}/24 dev wire", host(node)))?;
            ip(&format!("-n {name} link set wire up"))?;
        }
        Ok(all)
    }

    fn name(&self, node: usize) -> String {
        format!("{}-{node}", self.0)
    }

    /// A command whose process becomes the program in its arguments, in a node's namespace.
    pub(crate) fn command(&self, node: usize) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name(node)]);
        command
    }

    /// Packets from one node to another get lost in silence: they go to a hardware address that nobody has.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        let (name, host) = (self.name(from), host(to));
        ip(&format!(
            "-n {name} neigh replace {host} lladdr 02:00:00:00:00:99 nud permanent dev wire"
        ))
        .unwrap();
    }

    pub(crate) fn mend(&self, from: usize, to: usize) {
        ip(&format!("-n {} neigh del {} dev wire", self.name(from), host(to))).unwrap();
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        (0..=NODES).for_each(|node| _ = ip(&format!("netns delete {}", self.name(node))));
    }
}
