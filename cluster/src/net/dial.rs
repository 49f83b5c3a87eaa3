//! Opens a connection to the right node.
//!
//! A look-up may take longer than anybody waits, so a name's last addresses are used while the next look-up runs. They are all tried at
//! once, since some may be silent or belong to other nodes.

use super::greeting::{Greeter, Hello, Verdict, Wanted};
use super::{Options, Secret, Visit, receive, send};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::{self, pki_types::ServerName};

/// For a connection with its handshake, and for bytes that the other machine does not acknowledge.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// The most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 64;

#[derive(Debug, Default)]
struct Name {
    /// They stay when a look-up fails.
    addresses: Vec<SocketAddr>,
    failure: String,
    is_looked_up: bool,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    pub(super) secret: Secret,
    pub(super) greeter: Arc<Greeter>,
    /// The addresses to join, but for its own.
    contacts: Arc<[String]>,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<Name>>>>,
}

/// With who has answered, unless that is a version without greetings.
type Dialed = (Visit, Option<Hello>);

impl Dialer {
    pub(super) fn new(
        Options { secret, join, about, .. }: &Options,
        greeter: Arc<Greeter>,
    ) -> Self {
        let contacts = join.iter().filter(|contact| **contact != about.address).cloned().collect();
        Self { secret: secret.clone(), greeter, contacts, names: Arc::default() }
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let name = {
            let mut names = self.names.lock();
            names.entry(address.to_owned()).or_default().clone()
        };
        let mut looked_up = name.subscribe();
        if name.send_if_modified(|name| !std::mem::replace(&mut name.is_looked_up, true)) {
            let address = address.to_owned();
            tokio::spawn(async move {
                let found = lookup_host(address).await;
                name.send_modify(|name| {
                    match found {
                        Ok(found) => name.addresses = found.take(ADDRESSES_MAX).collect(),
                        Err(why) => name.failure = why.to_string(),
                    }
                    name.is_looked_up = false;
                });
            });
        }
        let name =
            looked_up.wait_for(|name| !name.addresses.is_empty() || !name.is_looked_up).await;
        let name = name.map_err(io::Error::other)?;
        match name.addresses.is_empty() {
            true => Err(io::Error::other(name.failure.clone())),
            false => Ok(name.addresses.clone()),
        }
    }

    /// Takes [`PATIENCE`] at most, and the first look-up of a name.
    pub(super) async fn dial(&self, address: &str, wanted: Wanted) -> io::Result<Dialed> {
        self.dial_as(address, address, wanted).await
    }

    /// Looks for a node that does not answer at `old`, at each address to join. A task ends when it has found that node with a new address.
    pub(super) fn search(&self, old: &str, wanted: Wanted) -> JoinSet<Dialed> {
        let look = |contact: &String| {
            let (dialer, contact, old) = (self.clone(), contact.clone(), old.to_owned());
            async move {
                loop {
                    sleep(PATIENCE).await;
                    // It names no address, or a new node there would take itself for the one that is missing.
                    if let Ok((visit, Some(hello))) = dialer.dial_as(&contact, "", wanted).await
                        && hello.address != old
                    {
                        return (visit, Some(hello));
                    }
                }
            }
        };
        self.contacts.iter().filter(|contact| *contact != old).map(look).collect()
    }

    /// Tells the other side that it was called as `named`.
    async fn dial_as(&self, address: &str, named: &str, wanted: Wanted) -> io::Result<Dialed> {
        let (mut tries, mut failure) = (JoinSet::new(), io::ErrorKind::NotFound.into());
        for socket in self.resolve(address).await? {
            tries.spawn(timeout(PATIENCE, self.clone().connect(socket, named.to_owned(), wanted)));
        }
        while let Some(tried) = tries.join_next().await {
            match tried?.unwrap_or_else(|_| {
                Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))
            }) {
                Ok(dialed) => return Ok(dialed),
                Err(why) => failure = why,
            }
        }
        Err(failure)
    }

    async fn connect(
        self,
        socket: SocketAddr,
        dialed: String,
        wanted: Wanted,
    ) -> io::Result<Dialed> {
        let stream = TcpStream::connect(socket).await?;
        stream.set_nodelay(true)?;
        // Else TCP backs off during a partition, and stays silent for up to two minutes after it: see `TCP_USER_TIMEOUT` in tcp(7).
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(PATIENCE))?;
        let shaken = self.secret.connector.connect(ServerName::from(socket.ip()), stream).await;
        let mut stream = shaken.map_err(|why| {
            io::Error::other(match why.get_ref().and_then(|why| why.downcast_ref()) {
                Some(rustls::Error::InvalidCertificate(_)) => {
                    "it has a different cluster secret".to_owned()
                }
                _ => format!("it is not a cluster node: {why}"),
            })
        })?;
        if stream.get_ref().1.alpn_protocol().is_none() {
            return Ok((stream, None));
        }
        send(&mut stream, &self.greeter.call(wanted, &dialed)).await?;
        // In TLS 1.3 a client hears only now what the server makes of its key.
        let (hello, verdict): (Hello, Verdict) =
            receive(&mut stream).await.map_err(|why| {
                match why.get_ref().and_then(|why| why.downcast_ref()) {
                    Some(rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA)) => {
                        io::Error::other("it does not accept this node's secret")
                    }
                    _ => why,
                }
            })?;
        self.greeter.check(wanted, &hello, verdict).map_err(io::Error::other)?;
        Ok((stream, Some(hello)))
    }
}
