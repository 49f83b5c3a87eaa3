//! Gathers the settings of a broker: from its file, then the environment, then flags.

use super::broker::{self, BrokerSettings, DATA, address};
use super::layers::{Layers, Source};
use super::{SECTIONS, sections};
use crate::output;
use crate::output::failure::Failure;
use clap::Args;
use plimsoll_broker::http::HttpOptions;
use plimsoll_broker_core::json::{leaves, nearest};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const DEFAULT_FILE: &str = "/etc/plimsoll/plimsoll.toml";

// The defaults are only told here: a value from clap would hide the file and the environment.
#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct BrokerFlags {
    /// A data directory, one for each device. Always name all of them [default: ./plimsoll-data]
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// An address and port to listen on; can be given several times; port 0 takes any free port [default: 127.0.0.1:7272]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    listen: Vec<SocketAddr>,
    /// Also speak AMQP 0-9-1, as RabbitMQ does, on this address or on 127.0.0.1:5672
    #[arg(long, value_name = "ADDR", value_parser = address, num_args = 0..=1, default_missing_value = "127.0.0.1:5672")]
    amqp: Option<SocketAddr>,
    /// Speak TLS on all addresses, with the certificate in this PEM file
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// The PEM file with the certificate's private key
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// Allow addresses beyond loopback without TLS. Whoever can read the network can then read tokens and messages
    #[arg(long)]
    plain: bool,
    /// Accept the token in this file as an admin token
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<String>,
    /// Run as a node of a cluster, and listen on this address for the other nodes: see docs/operating/cluster.md
    #[arg(long, value_name = "ADDR", value_parser = address)]
    cluster: Option<SocketAddr>,
    /// Join a cluster through a member's --cluster address. Only an empty node can join.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// Start a new cluster with this node, or with all nodes of --join if they have the same list. Give it only at the first start
    #[arg(long)]
    bootstrap: bool,
    /// The file with the secret that all nodes of the cluster share
    #[arg(long, value_name = "FILE")]
    secret_file: Option<String>,
    /// How many threads handle requests [default: 1 with fewer than 8 cores, else half of them, at most 8]
    #[arg(long, value_name = "N")]
    threads: Option<u16>,
    /// Set any setting, such as broker.payload_max=512KiB
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Read settings from this file: TOML, or JSON if its name ends in .json. The default is /etc/plimsoll/plimsoll.toml, if it exists
    #[arg(long, value_name = "FILE")]
    settings: Option<PathBuf>,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

impl BrokerFlags {
    /// The settings file, if there is one.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let default = || Some(PathBuf::from(DEFAULT_FILE)).filter(|path| !is_absent(path));
        self.settings.clone().or_else(default)
    }

    pub(crate) fn read(&self) -> Result<BrokerSettings, Failure> {
        let mut layers = Layers::default();
        if let Some(path) = self.file() {
            read_file(path, &mut layers)?;
        }
        for (name, value) in std::env::vars_os() {
            layers.set_variable(&name.to_string_lossy(), &value.to_string_lossy());
        }
        self.put(&mut layers);
        let mut settings = broker::take(layers)?;
        if !self.data.is_empty() {
            // As they are: a path need not be UTF-8.
            settings.broker.data.clone_from(&self.data);
        }
        Ok(settings)
    }

    fn put(&self, layers: &mut Layers) {
        if !self.listen.is_empty() {
            layers.keep_listeners(self.listen.len());
        }
        for (path, text) in &self.set {
            layers.set(path, &json!(text), &Source::Flag("--set"));
        }
        let mut listeners = layers.listeners().max(self.listen.len());
        if let Some(address) = self.amqp {
            let amqp = json!({ "address": address, "protocol": "amqp" });
            layers
                .set_first_address(&json!(HttpOptions::default().listen), &Source::Flag("--amqp"));
            layers.set(&format!("listen.{listeners}"), &amqp, &Source::Flag("--amqp"));
            listeners += 1;
        }
        let mut set = |flag, path: &str, value: Value| {
            if !value.is_null() {
                layers.set(path, &value, &Source::Flag(flag));
            }
        };
        let data: Vec<_> = self.data.iter().map(|dir| dir.to_string_lossy()).collect();
        set("--data", DATA, json!((!data.is_empty()).then_some(data)));
        set("--cluster", "cluster.listen", json!(self.cluster));
        set("--join", "cluster.join", json!((!self.join.is_empty()).then_some(&self.join)));
        set("--bootstrap", "cluster.bootstrap", json!(self.bootstrap.then_some(true)));
        set("--secret-file", "cluster.secret_file", json!(self.secret_file));
        set("--threads", "broker.threads", json!(self.threads));
        set("--admin-token-file", "access.admin_token_file", json!(self.admin_token_file));
        for at in 0..listeners {
            set("--listen", &format!("listen.{at}.address"), json!(self.listen.get(at)));
            set("--tls-cert", &format!("listen.{at}.tls.cert"), json!(self.tls_cert));
            set("--tls-key", &format!("listen.{at}.tls.key"), json!(self.tls_key));
            set("--plain", &format!("listen.{at}.plain"), json!(self.plain.then_some(true)));
        }
    }
}

/// A broken link or a directory that may not be read is not the same as no settings.
fn is_absent(path: &Path) -> bool {
    path.symlink_metadata()
        .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
}

/// Refuses an unknown section with a setting that protects the broker.
fn check_harmless(path: &Path, name: &str, section: &Value) -> Result<(), Failure> {
    let items = section.as_array().map_or(std::slice::from_ref(section), Vec::as_slice);
    for (field, _) in items.iter().flat_map(|item| leaves(name, item)) {
        for (part, home) in
            [("admin_token", "[access]"), ("tls.cert", "[[listen]]"), ("client_ca", "[[listen]]")]
        {
            if field.to_lowercase().contains(part) {
                let why = format!("{}: this belongs in {home}", field.escape_debug());
                return Err(super::wrong(path, why).with("field", field));
            }
        }
    }
    Ok(())
}

fn read_file(path: PathBuf, layers: &mut Layers) -> Result<(), Failure> {
    let sections = sections(&path)?;
    // 0.1.0 passes over other sections, so a file that has one still works.
    for name in &sections.others {
        check_harmless(&path, name, &sections.all[name])?;
        let near = nearest(name, SECTIONS);
        let hint =
            near.map_or("it is ignored".to_owned(), |near| format!("did you mean `{near}`?"));
        output::note(format_args!(
            "{}: {}: no such section; {hint}",
            path.display(),
            name.escape_debug()
        ));
    }
    let source = Source::File(path);
    for (name, value) in sections.all.iter().filter(|(name, _)| !sections.others.contains(name)) {
        layers.set(name, value, &source);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_broken_link_is_not_an_absent_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plimsoll.toml");
        assert!(super::is_absent(&path));
        std::os::unix::fs::symlink("gone", &path).unwrap();
        assert!(!super::is_absent(&path));
    }
}
