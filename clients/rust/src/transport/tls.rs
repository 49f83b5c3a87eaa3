//! Connections with TLS or without, and which certificates are trusted.

use super::{CONNECT, Wire};
use crate::error::{Advice, Error};
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, RootCertStore, SignatureScheme};
use std::fmt::Debug;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsConnector, rustls};
use tower_service::Service;

/// How long a server that has asked for a certificate gets to refuse it. One that accepts it mostly sends a session ticket at once.
const VERDICT: Duration = Duration::from_millis(500);

/// The PEM files of a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsFiles {
    /// In place of the system's roots.
    pub(crate) ca: Option<PathBuf>,
    /// Its own certificate and key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

/// All items of a file; at least one.
#[allow(clippy::disallowed_methods, reason = "not a file of the storage engine")]
fn read<T: PemObject>(path: &Path, what: &str) -> Result<Vec<T>, Error> {
    let open = || -> io::Result<_> {
        let mut bytes = Vec::new();
        // A device may have no end.
        std::fs::File::open(path)?.take(16 << 20).read_to_end(&mut bytes)?;
        // Where files were joined, a byte-order mark or a missing newline would hide the next item.
        let text = encoding_rs::UTF_8.decode(&bytes).0.replace('\u{feff}', "\n");
        Ok(T::pem_reader_iter(io::Cursor::new(
            text.replace("----------BEGIN ", "-----\n-----BEGIN "),
        )))
    };
    let why = match open().map_err(pem::Error::Io).and_then(Iterator::collect::<Result<Vec<_>, _>>)
    {
        Ok(items) if !items.is_empty() => return Ok(items),
        Err(pem::Error::Io(error)) => error.to_string(),
        _ => format!("it holds no {what} in PEM format"),
    };
    Err(Error::new(Advice::Fix, format!("cannot read {}: {why}", path.display())))
}

/// Changes when the file does. A pipe can be read only once, and so has none.
#[allow(clippy::disallowed_methods, reason = "not a file of the storage engine")]
pub(super) fn version(path: &Path) -> Option<(SystemTime, u64)> {
    let file = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
    Some((file.modified().ok()?, file.len()))
}

impl TlsFiles {
    fn version(&self) -> Version {
        let paths = self.ca.iter().chain(self.identity.iter().flat_map(|(cert, key)| [cert, key]));
        paths.map(|path| version(path)).collect()
    }

    fn load(&self) -> Result<ClientConfig, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.ca {
            Some(path) => read::<CertificateDer<'_>>(path, "certificate")?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but is small and quick to build"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::invalid(&error))?
            .with_root_certificates(roots);
        let Some((cert, key)) = &self.identity else { return Ok(config.with_no_client_auth()) };
        let key: PrivateKeyDer<'_> = read(key, "unencrypted private key")?.swap_remove(0);
        let config = config.with_client_auth_cert(read(cert, "certificate")?, key);
        let why = |error| {
            match error {
            rustls::Error::InconsistentKeys(_) => {
                "the key does not belong to the first certificate in this file".to_owned()
            }
            rustls::Error::General(_) => {
                "its key has an unsupported algorithm; expected RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519".to_owned()
            }
            other => other.to_string(),
        }
        };
        config.map_err(|error| Error::invalid(&why(error)).within(cert.display()))
    }
}

type Version = Option<Vec<(SystemTime, u64)>>;

/// The files are read again when they change. While they are missing or half written, the last good ones count.
#[derive(Debug)]
pub(super) struct Tls {
    files: TlsFiles,
    loaded: Mutex<(Version, ClientConfig)>,
}

impl Tls {
    pub(super) fn new(files: &TlsFiles) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self { files: files.clone(), loaded: (files.version(), files.load()?).into() }))
    }

    fn config(&self) -> ClientConfig {
        let (version, mut loaded) = (self.files.version(), self.loaded.lock());
        if version.is_some()
            && version != loaded.0
            && let Ok(config) = self.files.load()
        {
            *loaded = (version, config);
        }
        loaded.1.clone()
    }
}

/// Notes whether the server asks for the client's certificate.
#[derive(Debug)]
struct Identity {
    own: Arc<dyn ResolvesClientCert>,
    is_asked_for: AtomicBool,
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, roots: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.is_asked_for.store(true, Ordering::Relaxed);
        self.own.resolve(roots, schemes)
    }

    fn has_certs(&self) -> bool {
        self.own.has_certs()
    }
}

/// The bytes of a connection.
pub(super) trait Stream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    fn socket(&self) -> &TcpStream;

    /// Whether requests name their whole URL.
    fn is_to_proxy(&self) -> bool {
        false
    }
}

/// Boxed only to be a type of its own.
type ToProxy = Box<TcpStream>;

impl Stream for ToProxy {
    fn socket(&self) -> &TcpStream {
        self
    }

    fn is_to_proxy(&self) -> bool {
        true
    }
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Stream for TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }
}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_to_proxy())
    }
}

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// The URL of an HTTP proxy, and the value of `Proxy-Authorization`.
pub(super) type Proxy = (Uri, Option<HeaderValue>);

/// Makes connections for one protocol.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    tcp: HttpConnector,
    tls: Option<Arc<Tls>>,
    wire: Wire,
    proxy: Option<Arc<Proxy>>,
}

impl Connector {
    pub(super) fn new(tls: Option<Arc<Tls>>, wire: Wire) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT));
        tcp.enforce_http(false);
        Self { tcp, tls, wire, proxy: None }
    }

    pub(super) fn through(self, proxy: Option<Proxy>) -> Self {
        Self { proxy: proxy.map(Arc::new), ..self }
    }

    pub(super) async fn connect(mut self, uri: Uri) -> Result<Box<dyn Stream>, Failed> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let socket = match self.proxy.as_deref().cloned() {
            None => self.tcp.call(uri).await?.into_inner(),
            Some((proxy, _)) if self.tls.is_none() => {
                return Ok(Box::new(ToProxy::new(self.tcp.call(proxy).await?.into_inner())));
            }
            Some((proxy, login)) => {
                let mut tunnel =
                    login.into_iter().fold(Tunnel::new(proxy, self.tcp), Tunnel::with_auth);
                let opened = timeout(2 * CONNECT, tunnel.call(uri)).await;
                opened.map_err(|_| "the proxy opens no tunnel in time")??.into_inner()
            }
        };
        let Some(tls) = self.tls else { return Ok(Box::new(socket)) };
        let mut config = tls.config();
        config.alpn_protocols = vec![if self.wire == Wire::H2 { "h2" } else { "http/1.1" }.into()];
        let own = config.client_auth_cert_resolver;
        let identity = Arc::new(Identity { own, is_asked_for: false.into() });
        config.client_auth_cert_resolver = identity.clone();
        let connector = TlsConnector::from(Arc::new(config));
        let handshake = connector.connect(ServerName::try_from(host)?, socket);
        let stream = timeout(CONNECT, Box::pin(handshake)).await;
        let mut stream = stream.map_err(|_| "the TLS handshake takes too long")??;
        // In TLS 1.3 a refusal comes after the handshake. If a request were sent before it, its outcome would seem unknown.
        if identity.is_asked_for.load(Ordering::Relaxed)
            && stream.get_ref().1.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3)
            && timeout(VERDICT, stream.socket().peek(&mut [0])).await.is_ok()
        {
            std::future::poll_fn(|cx| match Pin::new(&mut stream).poll_fill_buf(cx) {
                Poll::Ready(Err(refusal)) => Poll::Ready(Err(refusal)),
                _ => Poll::Ready(Ok(())),
            })
            .await?;
        }
        Ok(Box::new(stream))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = Failed;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Failed>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.clone().connect(uri);
        Box::pin(async move { connecting.await.map(TokioIo::new) })
    }
}

/// What helps after a handshake that would fail again in the same way.
pub(super) fn remedy(error: &dyn std::error::Error) -> Option<&'static str> {
    use rustls::AlertDescription::{
        BadCertificate, CertificateRequired, CertificateUnknown, DecryptError,
        NoApplicationProtocol, UnknownCA,
    };
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    Some(match error.source()?.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()? {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "name a CA file that holds the certificate's issuer"
        }
        InvalidCertificate(CertificateError::Other(_)) => {
            "a self-signed certificate needs basicConstraints=CA:FALSE"
        }
        // It may be renewed in a moment, and subscriptions should outlast that.
        InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        ) => return None,
        InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the certificate must name the host of the URL",
        InvalidCertificate(_) => "the server needs another certificate",
        InvalidMessage(_) => "for a port without TLS use http://",
        AlertReceived(NoApplicationProtocol) => super::USE_HTTP1,
        AlertReceived(
            CertificateRequired | BadCertificate | CertificateUnknown | UnknownCA | DecryptError,
        ) => "the server wants a client certificate that it trusts",
        _ => return None,
    })
}
