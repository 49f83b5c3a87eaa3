//! The files with certificates, the admin token and the cluster's secret.

use crate::output::failure::Failure;
use crate::serve::settings::{BrokerSettings, ClusterSettings, TlsFiles};
use crate::storage::text;
use plimsoll_broker_core::access::Secret;
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::tls::{Certificate, Pem};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// No more is read: a device may have no end.
const LEN_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Secrets {
    certificates: Vec<(TlsFiles, Arc<Certificate>)>,
    admin: Option<(PathBuf, Secret)>,
    /// It is read once.
    pub(super) cluster: Option<Hidden>,
    reader: Reader,
}

/// The cluster's secret, and a second one that is accepted too.
#[derive(Default)]
pub(super) struct Hidden(pub(super) Vec<u8>, pub(super) Option<Vec<u8>>);

impl std::fmt::Debug for Hidden {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hidden")
    }
}

/// Reads files. A pipe, as from `<(…)` in a shell, can be read only once, so its bytes are kept.
#[derive(Debug, Default)]
struct Reader {
    pipes: BTreeMap<PathBuf, Vec<u8>>,
    /// From then on no pipe is opened: it may never get a writer.
    has_started: bool,
}

impl Reader {
    fn bytes(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        if let Some(bytes) = self.pipes.get(path).filter(|_| !path.is_file()) {
            return Ok(bytes.clone());
        }
        let is_pipe = !path.metadata()?.is_file();
        if is_pipe && self.has_started {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(LEN_MAX).read_to_end(&mut bytes)?;
        if is_pipe {
            self.pipes.insert(path.to_owned(), bytes.clone());
        }
        Ok(bytes)
    }

    fn read(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        self.bytes(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
    }

    /// Text, or random bytes. Those may begin like UTF-16, but are never ASCII in it.
    fn secret(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        let bytes = self.read(path)?;
        match text::decode(&bytes) {
            Ok(text) if text.is_ascii() || str::from_utf8(&bytes).is_ok() => {
                Ok(text.as_bytes().to_vec())
            }
            _ => Ok(bytes),
        }
    }

    fn pem(&mut self, files: &TlsFiles) -> Result<Pem, String> {
        // Comments between the items may be in any encoding, and the parser of PEM checks the rest.
        let mut read = |path: &Path| {
            self.read(path).map(|bytes| encoding_rs::UTF_8.decode(&bytes).0.as_bytes().to_vec())
        };
        let client_ca = files.client_ca.as_deref().map(&mut read).transpose()?;
        Ok(Pem { cert: read(&files.cert)?, key: read(&files.key)?, client_ca })
    }

    fn token(&mut self, path: &Path) -> Result<Secret, String> {
        let name = path.display();
        let bytes = self.read(path)?;
        let token = text::decode(&bytes).map_err(|why| format!("{name}: {why}"))?;
        token.parse().map_err(|why| format!("{name}: {why}"))
    }
}

pub(super) fn wrong(field: &str, why: &str) -> Failure {
    Failure::usage(format!("{field}: {why}")).with("field", field)
}

impl Secrets {
    /// Reads the files, and gives the addresses their certificates.
    pub(super) fn read(settings: &mut BrokerSettings) -> Result<Self, Failure> {
        let (mut certificates, mut reader) = (Vec::new(), Reader::default());
        for (at, (listen, files)) in
            settings.http.addresses.iter_mut().zip(&settings.tls).enumerate()
        {
            let Some(files) = files else { continue };
            let new = reader
                .pem(files)
                .and_then(|pem| Certificate::new(files.cert.to_string_lossy(), pem));
            let certificate = new.map_err(|why| wrong(&format!("listen.{at}.tls"), &why))?;
            listen.tls = Some(Arc::clone(&certificate));
            certificates.push((files.clone(), certificate));
        }
        let admin =
            settings.admin_token_file.clone().map(|path| reader.token(&path).map(|of| (path, of)));
        let admin = admin.transpose().map_err(|why| wrong("access.admin_token_file", &why))?;
        let mut secrets = Self { certificates, admin, cluster: None, reader };
        settings.cluster.iter().try_for_each(|cluster| secrets.read_cluster(cluster))?;
        secrets.reader.has_started = true;
        Ok(secrets)
    }

    pub(super) fn read_cluster(&mut self, settings: &ClusterSettings) -> Result<(), Failure> {
        let secret = self.reader.secret(&settings.secret_file);
        let secret = secret.map_err(|why| wrong("cluster.secret_file", &why))?;
        let second = settings.second_secret_file.as_ref().map(|path| self.reader.secret(path));
        let second = second.transpose().map_err(|why| wrong("cluster.second_secret_file", &why))?;
        self.cluster = Some(Hidden(secret, second));
        Ok(())
    }

    /// The last one that was read.
    pub(super) fn admin_token(&self) -> Option<&Secret> {
        self.admin.as_ref().map(|(_, token)| token)
    }

    /// Blocks.
    pub(super) fn read_again(&mut self, broker: &Broker) {
        for (files, certificate) in &self.certificates {
            certificate.replace(self.reader.pem(files));
        }
        if let Some((path, last)) = &mut self.admin {
            match self.reader.token(path) {
                Ok(token) => {
                    broker.set_admin_token(&token);
                    *last = token;
                }
                Err(why) => broker.keep_admin_token(&why),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_bytes_are_a_secret_however_they_begin_and_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |parts: &[&[u8]]| {
            std::fs::write(&file, parts.concat()).unwrap();
            let secret = Reader::default().secret(file.path())?;
            plimsoll_cluster::net::Secret::new(&secret).map(|_| secret)
        };
        for begin in [b"\xff\xfe\x91", b"\xfe\xff\x91", b"\xef\xbb\xbf", b" \n\x91"] {
            for end in [b"\x91", b"\x0c"] {
                assert_eq!(read(&[begin, &[0x91; 28], end]).map(|of| of.len()), Ok(32));
            }
        }
        let words = "größe".repeat(8);
        assert_eq!(read(&[b"\xef\xbb\xbf", words.as_bytes()]).unwrap(), words.as_bytes());
        assert!(read(&[b"\xef\xbb\xbf", &[b'a'; 31], b"\n"]).unwrap_err().contains("31 bytes"));
        assert_eq!(read(&[b"\xff\xfe", &b"a\0".repeat(32)]).unwrap(), [b'a'; 32]);
    }
}
