//! The certificate of a listener, which can be replaced while connections go on. Its owner reads the files.

use crate::api::AttentionItem;
use parking_lot::Mutex;
use plimsoll::clock::{Clock, SystemClock};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, rustls};
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, SubjectAltName};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long before its end a certificate needs attention.
const WARNING_MS: u64 = 14 * DAY_MS;

/// The contents of PEM files.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The server's certificate, followed by intermediate ones.
    pub cert: Vec<u8>,
    /// Its private key, not encrypted.
    pub key: Vec<u8>,
    /// If there are any, each client must show a certificate from one of these authorities.
    pub client_ca: Option<Vec<u8>>,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").finish_non_exhaustive()
    }
}

/// See the top of the file.
#[derive(Debug)]
pub struct Certificate {
    name: String,
    state: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    pem: Pem,
    config: Arc<ServerConfig>,
    /// The server's own certificate comes first.
    chain: Vec<CertificateDer<'static>>,
    own: Fields,
    loaded_ms: u64,
    begins_ms: u64,
    expires_ms: u64,
    /// Since when a newer one cannot be used, and why.
    refused: Option<(u64, String)>,
}

/// Where files were joined, a byte-order mark or a missing newline would hide the next item.
fn parted(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem).replace('\u{feff}', "\n");
    text.replace("----------BEGIN ", "-----\n-----BEGIN ").into_bytes()
}

fn certificates(field: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = parted(pem);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) if PrivateKeyDer::from_pem_slice(&pem).is_ok() => {
            Err(format!("{field} holds a private key, and no certificate"))
        }
        Ok(_) => Err(format!("{field} is not a certificate in PEM format")),
        Err(_) => Err(format!("{field} is in PEM format, but cut or damaged")),
    }
}

fn provider() -> CryptoProvider {
    #[allow(
        deprecated,
        reason = "ring has no post-quantum key exchange, but is small and quick to build"
    )]
    rustls::crypto::ring::default_provider()
}

/// What a certificate says.
type Fields = TbsCertificateInner<Raw>;

fn fields(cert: &CertificateDer<'_>) -> Option<Fields> {
    CertificateInner::from_der(cert).ok().map(|cert| cert.tbs_certificate().clone())
}

/// The same for a server's own, which rustls must be able to use.
fn own_fields(cert: &CertificateDer<'_>) -> Result<Fields, &'static str> {
    const INVALID: &str = "cert is not a valid certificate of X.509 version 3, or has a critical extension that is not supported";
    let (fields, mut seen) = (fields(cert).ok_or(INVALID)?, BTreeSet::new());
    match ParsedCertificate::try_from(cert) {
        Ok(_) => Ok(fields),
        Err(_)
            if fields.extensions().into_iter().flatten().any(|one| !seen.insert(one.extn_id)) =>
        {
            Err(
                "cert has an extension twice; OpenSSL 1.1.1 does that if -addext names one that its configuration has too",
            )
        }
        Err(_) => Err(INVALID),
    }
}

/// The beginning and the end of a certificate.
fn validity_ms(cert: &Fields) -> (u64, u64) {
    let validity = cert.validity();
    [validity.not_before, validity.not_after]
        .map(|at| at.to_unix_duration().as_secs() * 1_000)
        .into()
}

impl Loaded {
    fn intermediate(&self) -> Option<Fields> {
        fields(self.chain.get(1)?)
    }

    /// Why some clients refuse it, whichever authorities they trust.
    fn flaw(&self, now_ms: u64) -> Option<&'static str> {
        let Self { own, begins_ms, expires_ms, .. } = self;
        let is_authority =
            matches!(own.get_extension(), Ok(Some((_, BasicConstraints { ca: true, .. }))));
        let is_for_others = matches!(own.get_extension(), Ok(Some((_, ExtendedKeyUsage(uses)))) if !uses.contains(&ID_KP_SERVER_AUTH));
        let flaws = [
            (*expires_ms <= now_ms, "it has expired"),
            (*begins_ms > now_ms, "it is not valid yet"),
            (
                is_authority,
                "it is an authority's certificate; a server's needs basicConstraints=CA:FALSE",
            ),
            (is_for_others, "its extendedKeyUsage lacks serverAuth"),
            (matches!(own.get_extension::<SubjectAltName>(), Ok(None)), "it has no subjectAltName"),
            (
                self.intermediate().is_some_and(|cert| validity_ms(&cert).1 <= now_ms),
                "its intermediate certificate has expired",
            ),
        ];
        flaws.into_iter().find_map(|(has, flaw)| has.then_some(flaw))
    }

    /// Whether it comes alone, though the intermediate certificate of the old one has issued it. No server needs to send a root.
    fn lacks_issuer_of(&self, old: &Self) -> bool {
        let issuer = old.intermediate().filter(|cert| cert.subject() != cert.issuer());
        self.chain.len() == 1 && issuer.is_some_and(|issuer| issuer.subject() == self.own.issuer())
    }

    /// Why it must not replace the old one. Clients that have taken a flaw so far will take it again, unless it is one of time.
    fn objection(&self, old: &Self, now_ms: u64) -> Option<&'static str> {
        let (flaw, is_valid) =
            (self.flaw(now_ms), (self.begins_ms..self.expires_ms).contains(&now_ms));
        if is_valid && old.flaw(now_ms).is_some() {
            return None;
        }
        let lacks = || self.lacks_issuer_of(old).then_some("it lacks its intermediate certificate");
        flaw.or_else(lacks)
    }
}

fn load(pem: Pem) -> Result<Loaded, String> {
    let provider = Arc::new(provider());
    let chain = certificates("cert", &pem.cert)?;
    // Not their own errors, which may quote the key.
    let key = PrivateKeyDer::from_pem_slice(&parted(&pem.key))
        .map_err(|_| "key is not an unencrypted private key in PEM format")?;
    let signer = provider.key_provider.load_private_key(key.clone_key()).map_err(|_| {
        "key has an unsupported algorithm; expected RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"
    })?;
    let is_own = |cert: &CertificateDer<'static>| {
        CertifiedKey::new(vec![cert.clone()], Arc::clone(&signer)).keys_match().is_ok()
    };
    if let Some(at @ 1..) = chain.iter().position(is_own) {
        return Err(format!(
            "cert has the wrong order: the key belongs to its certificate number {}, which must come first",
            at + 1
        ));
    }
    let own = own_fields(&chain[0])?;
    let (begins_ms, expires_ms) = validity_ms(&own);
    let clients = match &pem.client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(authorities) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates("client_ca", authorities)?);
            let clients =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
            clients.build().map_err(|error| format!("client_ca: {error}"))?
        }
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|config| {
            config.with_client_cert_verifier(clients).with_single_cert(chain.clone(), key)
        })
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => "the key belongs to another certificate".into(),
            other => other.to_string(),
        })?;
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
    let loaded_ms = SystemClock.unix_millis();
    Ok(Loaded {
        pem,
        config: config.into(),
        chain,
        own,
        loaded_ms,
        begins_ms,
        expires_ms,
        refused: None,
    })
}

impl Certificate {
    /// Checks a certificate. Logs, metrics and attention call it by `name`.
    ///
    /// # Errors
    /// A sentence: a part cannot be read, or the key belongs to another certificate.
    pub fn new(name: impl Into<String>, pem: Pem) -> Result<Arc<Self>, String> {
        let (name, state) = (name.into(), load(pem)?);
        if let Some(why) = state.flaw(SystemClock.unix_millis()) {
            tracing::warn!(cert = name, why, "clients may refuse the certificate");
        }
        Ok(Arc::new(Self { name, state: state.into() }))
    }

    /// Takes what the files hold now, or why they cannot be read. After one that clients would refuse the old one stays, and attention
    /// says so.
    pub fn replace(&self, read: Result<Pem, String>) {
        if read.as_ref().is_ok_and(|pem| *pem == self.state.lock().pem) {
            self.state.lock().refused = None;
            return;
        }
        let now_ms = SystemClock.unix_millis();
        let checked = |new: Loaded| match new.objection(&self.state.lock(), now_ms) {
            Some(why) => Err(why.to_owned()),
            None => Ok(new),
        };
        let why = match read.and_then(load).and_then(checked) {
            Ok(new) => {
                *self.state.lock() = new;
                tracing::info!(cert = self.name, "a new certificate is in use");
                return;
            }
            Err(why) => why,
        };
        let refused = &mut self.state.lock().refused;
        if refused.as_ref().is_none_or(|(_, before)| *before != why) {
            tracing::warn!(cert = self.name, why, "the new certificate is not used");
            *refused = Some((now_ms, why));
        }
    }

    /// The path of its file.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn expires_ms(&self) -> u64 {
        self.state.lock().expires_ms
    }

    /// Does the handshakes of a listener.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.state.lock().config).into()
    }

    /// The same for a protocol other than HTTP.
    pub fn acceptor_without_alpn(&self) -> TlsAcceptor {
        let mut config = (*self.state.lock().config).clone();
        config.alpn_protocols.clear();
        Arc::new(config).into()
    }

    /// Whether it is valid for this name or address.
    pub fn is_for(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host.trim_matches(['[', ']'])) else { return false };
        let state = self.state.lock();
        let leaf = ParsedCertificate::try_from(&state.chain[0]);
        leaf.and_then(|leaf| rustls::client::verify_server_name(&leaf, &name)).is_ok()
    }

    pub(crate) fn attention(&self) -> Vec<AttentionItem> {
        let state = self.state.lock();
        let refused = state.refused.as_ref().map(|(since_ms, why)| {
            ("soft", *since_ms, format!("has changed, but the old one stays in use: {why}"))
        });
        let item = |(level, since_ms, what)| {
            let detail = format!("the certificate {} {what}", self.name);
            AttentionItem::new("certificate", level, since_ms, detail)
        };
        let now_ms = SystemClock.unix_millis();
        let early = (now_ms < state.begins_ms)
            .then(|| ("hard", state.loaded_ms, "is not valid yet".to_owned()));
        refused
            .into_iter()
            .chain(early.or_else(|| ending(state.expires_ms, now_ms)))
            .map(item)
            .collect()
    }
}

/// The level, start and words of the warning about a certificate's end.
fn ending(expires_ms: u64, now_ms: u64) -> Option<(&'static str, u64, String)> {
    let within = match expires_ms.saturating_sub(now_ms) {
        0 => return Some(("hard", expires_ms, "has expired".to_owned())),
        left if left > WARNING_MS => return None,
        1..=DAY_MS => "a day".to_owned(),
        left => format!("{} days", left.div_ceil(DAY_MS)),
    };
    Some(("soft", expires_ms.saturating_sub(WARNING_MS), format!("expires within {within}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_told_two_weeks_before() {
        let on = |day| ending(20 * DAY_MS, day * DAY_MS);
        assert_eq!(on(5), None);
        assert_eq!(on(6), Some(("soft", 6 * DAY_MS, "expires within 14 days".to_owned())));
        assert_eq!(on(21), Some(("hard", 20 * DAY_MS, "has expired".to_owned())));
    }
}
