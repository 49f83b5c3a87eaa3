//! The files with certificates and the admin token. They are read at the start, every 10 s, and on SIGHUP.

use crate::failure::Failure;
use crate::settings::{BrokerSettings, TlsFiles};
use plimsoll_broker::access::Secret;
use plimsoll_broker::broker::Broker;
use plimsoll_broker::tls::{Certificate, Pem};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const EVERY: Duration = Duration::from_secs(10);
/// No more is read: a device may have no end.
const LEN_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Secrets {
    certificates: Vec<(TlsFiles, Arc<Certificate>)>,
    admin: Option<(PathBuf, Secret)>,
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(LEN_MAX).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn pem(files: &TlsFiles) -> Result<Pem, String> {
    let client_ca = files.client_ca.as_deref().map(read).transpose()?;
    Ok(Pem { cert: read(&files.cert)?, key: read(&files.key)?, client_ca })
}

fn token(path: &Path) -> Result<Secret, String> {
    String::from_utf8_lossy(&read(path)?)
        .parse()
        .map_err(|why| format!("{}: {why}", path.display()))
}

fn wrong(field: &str, why: &str) -> Failure {
    Failure::usage(format!("{field}: {why}")).with("field", field)
}

impl Secrets {
    /// Reads the files, and gives the addresses their certificates.
    pub(super) fn read(settings: &mut BrokerSettings) -> Result<Self, Failure> {
        let mut certificates = Vec::new();
        for (at, (listen, files)) in
            settings.access.listen.iter_mut().zip(&settings.tls).enumerate()
        {
            let Some(files) = files else { continue };
            let new =
                pem(files).and_then(|pem| Certificate::new(files.cert.to_string_lossy(), pem));
            let certificate = new.map_err(|why| wrong(&format!("listen.{at}.tls"), &why))?;
            listen.tls = Some(Arc::clone(&certificate));
            certificates.push((files.clone(), certificate));
        }
        let admin = settings.admin_token_file.clone().map(|path| token(&path).map(|of| (path, of)));
        let admin = admin.transpose().map_err(|why| wrong("access.admin_token_file", &why))?;
        Ok(Self { certificates, admin })
    }

    pub(super) fn admin_token(&self) -> Option<&Secret> {
        self.admin.as_ref().map(|(_, token)| token)
    }

    /// Keeps the broker up to date with the files.
    pub(super) async fn watch(self, broker: Broker, hangup: Arc<Notify>) {
        let (secrets, mut trouble) = (Arc::new(self), None);
        while secrets.admin.is_some() || !secrets.certificates.is_empty() {
            let _ = tokio::time::timeout(EVERY, hangup.notified()).await;
            let (secrets, broker) = (Arc::clone(&secrets), broker.clone());
            let read = tokio::task::spawn_blocking(move || secrets.read_again(&broker)).await;
            let why = read.ok().and_then(Result::err);
            if why.is_some() && why != trouble {
                tracing::warn!(why, "the old admin token stays in use");
            }
            trouble = why;
        }
    }

    /// The error is about the token: a certificate reports its own.
    fn read_again(&self, broker: &Broker) -> Result<(), String> {
        // A pipe, as from `<(…)` in a shell, can be read only once.
        let is_pipe = |path: &Path| path.exists() && !path.is_file();
        for (files, certificate) in &self.certificates {
            if !is_pipe(&files.cert) && !is_pipe(&files.key) {
                certificate.replace(pem(files));
            }
        }
        if let Some((path, _)) = self.admin.as_ref().filter(|(path, _)| !is_pipe(path)) {
            broker.set_admin_token(&token(path)?);
        }
        Ok(())
    }
}
