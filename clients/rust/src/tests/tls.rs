//! Certificates that are refused or renewed.

use crate::{Advice, Client};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, rustls};

fn certificate(dir: &Path, name: &str) {
    let words = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    );
    let made = Command::new("openssl").args(words.split(' ')).current_dir(dir).output().unwrap();
    assert!(made.status.success(), "{made:?}");
}

/// A server that wants its own certificate from clients, and answers each request with 200. Returns its URL.
async fn serve(dir: &Path) -> String {
    let own = CertificateDer::from_pem_file(dir.join("server.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(dir.join("server.key")).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(own.clone()).unwrap();
    #[allow(deprecated, reason = "as in the client")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap());
    let tls = TlsAcceptor::from(Arc::new(config.with_single_cert(vec![own], key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(mut stream) = tls.accept(socket).await else { continue };
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nready\n").await;
            let _ = stream.shutdown().await;
        }
    });
    url
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "not a file of the storage engine")]
async fn a_refused_certificate_is_a_known_outcome_and_a_renewed_file_is_read_again() {
    let name = "a_refused_certificate_is_a_known_outcome_and_a_renewed_file_is_read_again";
    if !testkit::has(name, "openssl") {
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let file = |name| scratch.path().join(name);
    certificate(scratch.path(), "server");
    certificate(scratch.path(), "a-stranger");
    let builder = Client::builder(serve(scratch.path()).await).http1();

    let anonymous = builder.clone().ca_file(file("server.pem"));
    let anonymous = anonymous.publish_timeout(Duration::from_secs(20)).build().unwrap();
    let error = anonymous.queue("jobs").publish("a").await.unwrap_err();
    assert_eq!(error.advice(), Advice::Fix, "{error}");
    assert!(error.to_string().contains("wants a client certificate"), "{error}");

    let known = builder.client_certificate(file("server.pem"), file("server.key"));
    let known = known.ca_file(file("a-stranger.pem")).build().unwrap();
    assert_eq!(known.ready().await.unwrap_err().advice(), Advice::Fix);
    std::fs::copy(file("server.pem"), file("a-stranger.pem")).unwrap();
    known.ready().await.unwrap();
}
