//! The certificate of a listener, which can be replaced while connections go on. Its owner reads the files.

use crate::api::AttentionItem;
use crate::task::lock;
use plimsoll::clock::{Clock, SystemClock};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore, ServerConfig};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_rustls::{TlsAcceptor, rustls};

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

/// Why a client that trusts `roots` refuses a server's certificate at this time. rustls checks times and purposes before the issuer
/// (`build_chain_inner` of rustls-webpki), and names them in its errors. That saves a second parser of X.509.
fn refusal(
    cert: &CertificateDer<'_>,
    roots: &RootCertStore,
    at_ms: u64,
) -> Option<CertificateError> {
    let at = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
    let algorithms = provider().signature_verification_algorithms.all;
    let checked = ParsedCertificate::try_from(cert).and_then(|cert| {
        rustls::client::verify_server_cert_signed_by_trust_anchor(&cert, roots, &[], at, algorithms)
    });
    checked.err().map(|error| match error {
        rustls::Error::InvalidCertificate(why) => why,
        _ => CertificateError::BadEncoding,
    })
}

/// Whether this is the error of rustls-webpki with that name. rustls does not export its type.
fn is_named(error: &CertificateError, name: &str) -> bool {
    matches!(error, CertificateError::Other(other) if format!("{other:?}").contains(name))
}

/// The beginning and the end of a certificate.
fn validity_ms(cert: &CertificateDer<'_>) -> Result<(u64, u64), &'static str> {
    let begins = match refusal(cert, &RootCertStore::empty(), 0) {
        Some(CertificateError::NotValidYetContext { not_before, .. }) => not_before.as_secs(),
        _ => 0,
    };
    match refusal(cert, &RootCertStore::empty(), u64::MAX) {
        Some(CertificateError::ExpiredContext { not_after, .. }) => {
            Ok((begins * 1_000, not_after.as_secs() * 1_000))
        }
        Some(error) if is_named(&error, "ExtensionValueInvalid") => Err(
            "cert has an extension twice; OpenSSL 1.1.1 does that if -addext names one that its configuration has too",
        ),
        Some(error) if is_named(&error, "UnsupportedCriticalExtension") => {
            Err("cert has a critical extension that is not supported")
        }
        _ => Err("cert is not a valid certificate of X.509 version 3"),
    }
}

impl Loaded {
    /// Why some clients refuse it, whichever authorities they trust.
    fn flaw(&self, now_ms: u64) -> Option<&'static str> {
        let is_over = |cert| validity_ms(cert).is_ok_and(|(_, end_ms)| end_ms <= now_ms);
        Some(match refusal(&self.chain[0], &RootCertStore::empty(), now_ms)? {
            _ if self.expires_ms <= now_ms => "it has expired",
            _ if self.begins_ms > now_ms => "it is not valid yet",
            error if is_named(&error, "CaUsedAsEndEntity") => {
                "it is an authority's certificate; a server's needs basicConstraints=CA:FALSE"
            }
            CertificateError::InvalidPurposeContext { .. } => {
                "its extendedKeyUsage lacks serverAuth"
            }
            _ if self.has_no_names() => "it has no subjectAltName",
            _ if self.chain.get(1).is_some_and(is_over) => {
                "its intermediate certificate has expired"
            }
            _ => return None,
        })
    }

    fn has_no_names(&self) -> bool {
        let any = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
        let leaf = ParsedCertificate::try_from(&self.chain[0]);
        matches!(
            leaf.and_then(|leaf| rustls::client::verify_server_name(&leaf, &any)),
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
                if presented.is_empty()
        )
    }

    /// Whether it comes alone, though the intermediate certificate of the old one has issued it.
    fn lacks_issuer_of(&self, old: &Self, now_ms: u64) -> bool {
        let ([leaf], [_, issuer, ..]) = (&self.chain[..], &old.chain[..]) else { return false };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates([issuer.clone()]);
        // A root, which no server needs to send, has its name twice: also as that of its issuer.
        let is_root = roots.roots.iter().any(|root| {
            issuer.windows(root.subject.len().max(1)).filter(|part| **part == *root.subject).count()
                > 1
        });
        !is_root && refusal(leaf, &roots, now_ms).is_none()
    }

    /// Why it must not replace the old one. Clients that have taken a flaw so far will take it again, unless it is one of time.
    fn objection(&self, old: &Self, now_ms: u64) -> Option<&'static str> {
        let (flaw, is_valid) =
            (self.flaw(now_ms), (self.begins_ms..self.expires_ms).contains(&now_ms));
        if is_valid && old.flaw(now_ms).is_some() {
            return None;
        }
        let lacks =
            || self.lacks_issuer_of(old, now_ms).then_some("it lacks its intermediate certificate");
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
    let (begins_ms, expires_ms) = validity_ms(&chain[0])?;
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
        if read.as_ref().is_ok_and(|pem| *pem == lock(&self.state).pem) {
            lock(&self.state).refused = None;
            return;
        }
        let now_ms = SystemClock.unix_millis();
        let checked = |new: Loaded| match new.objection(&lock(&self.state), now_ms) {
            Some(why) => Err(why.to_owned()),
            None => Ok(new),
        };
        let why = match read.and_then(load).and_then(checked) {
            Ok(new) => {
                *lock(&self.state) = new;
                tracing::info!(cert = self.name, "a new certificate is in use");
                return;
            }
            Err(why) => why,
        };
        let refused = &mut lock(&self.state).refused;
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
        lock(&self.state).expires_ms
    }

    /// Does the handshakes of a listener.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&lock(&self.state).config).into()
    }

    /// The same for a protocol other than HTTP.
    pub fn acceptor_without_alpn(&self) -> TlsAcceptor {
        let mut config = (*lock(&self.state).config).clone();
        config.alpn_protocols.clear();
        Arc::new(config).into()
    }

    /// Whether it is valid for this name or address.
    pub fn is_for(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host.trim_matches(['[', ']'])) else { return false };
        let state = lock(&self.state);
        let leaf = ParsedCertificate::try_from(&state.chain[0]);
        leaf.and_then(|leaf| rustls::client::verify_server_name(&leaf, &name)).is_ok()
    }

    pub(crate) fn attention(&self) -> Vec<AttentionItem> {
        let state = lock(&self.state);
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
