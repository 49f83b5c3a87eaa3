//! The subcommands that speak to a running broker, and the options that they share.

pub(crate) mod amqp;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod definitions;
pub(crate) mod forward;
pub(crate) mod jobs;
pub(crate) mod metrics;
pub(crate) mod queue;
pub(crate) mod schedule;
pub(crate) mod throttle;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod topic;

use crate::output;
use crate::output::failure::Failure;
use clap::{Args, Subcommand};
use plimsoll_client::{Client, ClientBuilder};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Debug)]
pub(crate) struct Remote {
    /// The URL of the broker, or those of a cluster's nodes with commas between them [default: http://127.0.0.1:7272]
    #[arg(long, global = true, value_name = "URL", env = "PLIMSOLL_URL", hide_env_values = true)]
    url: Option<String>,
    /// The access token. Prefer the variable: other users can see a command line [env: PLIMSOLL_TOKEN]
    #[arg(long, global = true)]
    token: Option<String>,
    /// A file with the access token. It is read again when it changes
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Trust the certificates in this PEM file instead of the system's [env: PLIMSOLL_CA_FILE]
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// A PEM file with a certificate, for a broker that asks for one
    #[arg(long, global = true, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// The private key of --client-cert, if the key is in another file
    #[arg(long, global = true, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Speak HTTP/1.1, for proxies and port forwarders that do not know HTTP/2
    #[arg(long, global = true)]
    http1: bool,
}

// A group of such commands. A doc comment here would replace the help of `C`.
#[derive(Args, Debug)]
pub(crate) struct Group<C: Subcommand> {
    #[command(flatten)]
    pub(crate) remote: Remote,
    #[command(subcommand)]
    pub(crate) command: C,
}

impl Remote {
    /// The URL, if one is given.
    pub(crate) fn url(&self) -> Option<&str> {
        self.url.as_deref().map(str::trim).filter(|url| !url.is_empty())
    }

    /// Names variables that were probably meant for an option which has no value, such as `PLIMSOLL_CAFILE`.
    fn warn_of_variables(&self) {
        let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        let names =
            names.filter(|of| of.to_uppercase().starts_with("PLIMSOLL") && !of.contains("__"));
        for name in names {
            for (right, word, is_given) in [
                ("PLIMSOLL_URL", "URL", self.url.is_some()),
                ("PLIMSOLL_TOKEN", "TOKEN", self.token.is_some() || self.token_file.is_some()),
                ("PLIMSOLL_CA_FILE", "_CA", self.ca_file.is_some()),
            ] {
                if name.to_uppercase().contains(word)
                    && !is_given
                    && std::env::var_os(right).is_none()
                {
                    let name = name.escape_debug();
                    output::note(format_args!(
                        "the variable {name} has no effect; did you mean {right}?"
                    ));
                }
            }
        }
    }

    pub(crate) fn client(&self) -> ClientBuilder {
        self.warn_of_variables();
        let mut client = Client::builder(self.url().unwrap_or("http://127.0.0.1:7272")).env();
        if let Some(token) = &self.token {
            client = client.token(token);
        }
        if let Some(path) = &self.token_file {
            client = client.token_file(path);
        }
        if let Some(path) = &self.ca_file {
            client = client.ca_file(path);
        }
        if let Some(cert) = &self.client_cert {
            client = client.client_certificate(cert, self.client_key.as_ref().unwrap_or(cert));
        }
        if self.http1 { client.http1() } else { client }
    }
}

/// Does some work with a client.
pub(crate) fn run<T>(
    client: ClientBuilder,
    work: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let client = client.build()?;
    // Connections have a thread of their own: they are kept while the command waits for its input.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start", "threads", &error))?;
    let result = runtime.block_on(work(&client));
    runtime.shutdown_timeout(Duration::ZERO);
    result
}
