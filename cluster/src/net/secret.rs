//! TLS 1.3 between nodes that share a secret. No certificates are needed: all derive one Ed25519 key from the secret, and each
//! side of a connection must prove that it has this key (raw public keys, RFC 7250). While the secret is being changed, a node accepts
//! the key of a second one too.

use ring::hkdf::{HKDF_SHA256, Salt};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use std::fmt;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector, rustls};

/// Whoever connects sees the public key, and can try guesses against it at leisure.
const SECRET_MIN: usize = 32;
/// What comes before the 32 bytes of an Ed25519 key in PKCS #8: RFC 8410, section 7.
const PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A side that has this protocol name (RFC 7301) begins with a [greeting](super::greeting). Earlier versions have none.
const GREETS: &[u8] = b"plimsoll-2";
/// A node with this protocol name greets too. Its connections for [requests](super::Purpose::Requests) carry calls, and not HTTP.
pub(crate) const CALLS: &[u8] = b"plimsoll-3";

/// What all nodes of a cluster know, and nobody else. Whoever has it can join, and read and change everything.
#[derive(Clone)]
pub struct Secret {
    pub(super) acceptor: TlsAcceptor,
    pub(super) connector: TlsConnector,
    own: Arc<CertifiedKey>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

impl Secret {
    /// Takes at least 32 random bytes or characters. White space at both ends does not count, so a file may end with a newline.
    /// It does count in bytes that are no text, and would be too few without it.
    ///
    /// # Errors
    /// A sentence: it is too short.
    pub fn new(secret: &[u8]) -> Result<Self, String> {
        let trimmed = secret.trim_ascii();
        let is_cut = trimmed.len() < SECRET_MIN && std::str::from_utf8(trimmed).is_err();
        let secret = if is_cut { secret } else { trimmed };
        if secret.len() < SECRET_MIN {
            let len = secret.len();
            return Err(format!(
                "the cluster's secret has {len} bytes, but needs at least {SECRET_MIN} random bytes"
            ));
        }
        let mut seed = [0; 32];
        let key = Salt::new(HKDF_SHA256, b"plimsoll cluster").extract(secret);
        let derived = key.expand(&[b"tls 1"], HKDF_SHA256).and_then(|key| key.fill(&mut seed));
        derived.map_err(|why| why.to_string())?;
        Self::of_key(PrivateKeyDer::Pkcs8([&PKCS8[..], &seed].concat().into()))
            .map_err(|why| why.to_string())
    }

    /// The same, but it also accepts nodes that have `second`. It still shows only its own.
    ///
    /// # Errors
    /// As [`Secret::new`].
    #[doc(hidden)]
    pub fn accepting(&self, second: &[u8]) -> Result<Self, String> {
        let accepted = [&self.own.cert[..], &Self::new(second)?.own.cert].concat();
        Self::of_keys(self.own.clone(), accepted).map_err(|why| why.to_string())
    }

    fn of_key(key: PrivateKeyDer<'static>) -> Result<Self, Error> {
        let key = provider().key_provider.load_private_key(key)?;
        let public = vec![key.public_key().ok_or(Error::NoCertificatesPresented)?.to_vec().into()];
        Self::of_keys(CertifiedKey::new(public.clone(), key).into(), public)
    }

    fn of_keys(
        own: Arc<CertifiedKey>,
        accepted: Vec<CertificateDer<'static>>,
    ) -> Result<Self, Error> {
        let provider = Arc::new(provider());
        let algorithms = provider.signature_verification_algorithms;
        let same = Arc::new(SameKey { accepted, algorithms });
        let versions = &[&rustls::version::TLS13];
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(same.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own.clone())));
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(same)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                own.clone(),
            )));
        // Nodes read nothing from a connection for frames, so they would get no ticket.
        let mut server = server;
        server.send_tls13_tickets = 0;
        let names = vec![CALLS.into(), GREETS.into()];
        (server.alpn_protocols, client.alpn_protocols) = (names.clone(), names);
        Ok(Self { acceptor: Arc::new(server).into(), connector: Arc::new(client).into(), own })
    }
}

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but is small and quick to build"
)]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Accepts only the cluster's keys.
#[derive(Debug)]
struct SameKey {
    accepted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SameKey {
    fn check(&self, shown: &CertificateDer<'_>) -> Result<(), Error> {
        if self.accepted.contains(shown) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }
}

/// The methods that both verifiers have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check(shown)?;
            let (public, algorithms) = (&SubjectPublicKeyInfoDer::from(&**shown), &self.algorithms);
            rustls::crypto::verify_tls13_signature_with_raw_key(message, public, signed, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for SameKey {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(shown).map(|()| ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for SameKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(shown).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that trusts the server, shows the key of one secret, and signs with that of another.
    fn client(server: &Secret, shown: &Secret, signing: &Secret) -> TlsConnector {
        let key = |of: &Secret| {
            of.connector.config().client_auth_cert_resolver.resolve(&[], &[]).unwrap()
        };
        let own = CertifiedKey::new(key(shown).cert.clone(), key(signing).key.clone());
        let mut config = ClientConfig::clone(server.connector.config());
        config.client_auth_cert_resolver =
            Arc::new(AlwaysResolvesClientRawPublicKeys::new(own.into()));
        Arc::new(config).into()
    }

    /// Whether the client accepts the server, and the server the client.
    async fn shake(client: TlsConnector, server: &Secret) -> [bool; 2] {
        let ((near, far), name) = (tokio::io::duplex(1 << 16), "a".try_into().unwrap());
        let (client, server) =
            tokio::join!(client.connect(name, near), server.acceptor.accept(far));
        [client.is_ok(), server.is_ok()]
    }

    #[tokio::test]
    async fn c58_each_side_must_have_the_secret() {
        let [ours, padded, other] = ["a".repeat(32), "a".repeat(32) + "\r\n", "b".repeat(32)]
            .map(|secret| Secret::new(secret.as_bytes()).unwrap());
        assert_eq!(shake(padded.connector, &ours).await, [true, true]);
        assert_eq!(shake(ours.connector.clone(), &other).await, [false, false]);
        assert_eq!(shake(client(&ours, &other, &other), &ours).await, [true, false]);
        assert_eq!(
            shake(client(&ours, &ours, &other), &ours).await,
            [true, false],
            "it only knows the public key"
        );
        assert!(Secret::new(b"short").unwrap_err().contains("has 5 bytes"));
    }

    #[tokio::test]
    async fn each_step_of_a_change_meets_only_the_steps_beside_it() {
        let [old, new, other] = [b'a', b'b', b'c'].map(|byte| Secret::new(&[byte; 32]).unwrap());
        let (first, second) = (old.accepting(&[b'b'; 32]), new.accepting(&[b'a'; 32]));
        let steps = [&old, &first.unwrap(), &second.unwrap(), &new];
        for (from, to) in (0..4_usize).flat_map(|from| (0..4).map(move |to| (from, to))) {
            let meet = shake(steps[from].connector.clone(), steps[to]).await == [true, true];
            assert_eq!(meet, from.abs_diff(to) <= 1, "from step {from} to step {to}");
        }
        for shown in [&old, &new, &other] {
            assert_eq!(shake(client(steps[1], shown, &other), steps[1]).await, [true, false]);
        }
    }
}
