//! Tokens and TLS, with the command and the client.

use crate::support::mounted::{Mount, or_skip};
use crate::support::served::Running;
use crate::support::{Dir, remember, run, until};
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use plimsoll_client::{Advice, Client, Grant};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;
use testkit::has;

const ADMIN: &str = "an-admin-token-for-tests-0123456789";
const TLS: &str = "--listen 127.0.0.1:0 --tls-cert {}/a.pem --tls-key {}/a.key";

/// Makes `NAME.pem` and `NAME.key`.
fn certificate(dir: &Path, name: &str, days: u32) {
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days} -subj /CN={name} \
         -addext subjectAltName=IP:127.0.0.1,DNS:queue.test -addext basicConstraints=critical,CA:FALSE \
         -keyout {name}.key -out {name}.pem"
    );
    let made = Command::new("openssl").args(line.split(' ')).current_dir(dir).output().unwrap();
    assert!(made.status.success(), "{made:?}");
}

#[test]
fn beyond_loopback_it_starts_only_with_a_token_which_is_stored_and_logged_nowhere() {
    let scratch = Dir::new();
    let dir = &scratch.path("");
    let beyond = "--listen 127.0.0.1:0 --listen 0.0.0.0:0 --plain";
    run(&format!("serve --data {{}}/data {beyond}"), dir).exits(2).says(&["token create"]);
    let (notify, mut state) = (scratch.path("notify"), [0; 7]);
    let systemd = UnixDatagram::bind(&notify).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let variables =
        [("NOTIFY_SOCKET", notify.to_str().unwrap()), ("RUST_LOG", "plimsoll_broker=trace")];
    let broker = Running::new("--listen 127.0.0.1:0", dir, &variables);
    systemd.recv(&mut state).unwrap();
    assert_eq!(&state, b"READY=1");
    let ask = |line: &str| run(&format!("{line} --url {}", broker.urls[0]), dir);
    let made =
        ask("token create --rights admin --name root").exits(0).says(&["every program needs"]);
    let token = made.text().trim();
    assert!(token.starts_with("plim_") && token.len() == 48, "{token}");
    ask("ready").exits(0);
    ask("queue list").exits(3).says(&["PLIMSOLL_TOKEN"]);
    ask(&format!("queue list --token {token}x")).exits(3);
    ask(&format!("token revoke {token} --token {token}")).exits(2).says(&["id of a token"]);
    let log = broker.stop().stderr;
    assert!(log.contains("a login failed") && !log.contains(token), "{log}");
    for (path, .., bytes) in remember(&scratch.data().join("logs")) {
        assert!(memchr::memmem::find(&bytes, &token.as_bytes()[5..]).is_none(), "{path:?}");
    }
    run("verify {}/data", dir).exits(0);
    // The same name in the abstract namespace.
    let name = notify.to_str().unwrap();
    let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let broker = Running::new(beyond, dir, &[("NOTIFY_SOCKET", &format!("@{name}"))]);
    systemd.recv(&mut state).unwrap();
    assert_eq!(&state, b"READY=1");
    for url in [0, 1].map(|at| broker.urls[at].replace("0.0.0.0", "127.0.0.1")) {
        let listed = run(&format!("token list --token {token} --url {url}"), dir).exits(0);
        assert!(listed.text().contains("root  admin"), "{}", listed.text());
    }
}

#[test]
fn a_token_is_revoked_for_good_without_a_byte_free() {
    let name = "a_token_is_revoked_for_good_without_a_byte_free";
    let Some(mount) = or_skip(name, Mount::ext4(64 << 20)) else { return };
    let start = || Running::new("--listen 127.0.0.1:0", mount.path(), &[]);
    let ask =
        |of: &Running, line: &str| run(&format!("token {line} --url {}", of.urls[0]), mount.path());
    let broker = start();
    let made = ask(&broker, "create --rights admin --json").exits(0).json();
    let [id, token] = ["id", "token"].map(|field| made[field].as_str().unwrap());
    let mut filler = std::fs::File::create(mount.path().join("filler")).unwrap();
    let full = std::io::copy(&mut std::io::repeat(1), &mut filler).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    ask(&broker, &format!("revoke {id} --token {token}")).exits(0);
    drop(broker);
    ask(&start(), &format!("list --token {token}")).exits(3).says(&["revoked"]);
}

#[test]
fn changed_files_are_read_again_and_a_wrong_certificate_keeps_the_old_one() {
    let name = "changed_files_are_read_again_and_a_wrong_certificate_keeps_the_old_one";
    if !has(name, "openssl") || !has(name, "curl") {
        return;
    }
    let scratch = Dir::new();
    let dir = &scratch.path("");
    certificate(dir, "a", 90);
    certificate(dir, "b", 3);
    let copy = |from, to| std::fs::copy(dir.join(from), dir.join(to)).unwrap();
    copy("a.pem", "old.pem");
    scratch.file("token", format!("{ADMIN}\n").as_bytes());
    let mixed = format!("serve --data {{}}/data {}", TLS.replace("a.key", "b.key"));
    run(&mixed, dir).exits(2).says(&["another certificate"]);
    let broker = Running::new(&format!("{TLS} --admin-token-file {{}}/token"), dir, &[]);
    let url = &broker.urls[0];
    let get = |ca: &str, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-si", "--noproxy", "*", "--cacert", ca, "--oauth2-bearer", ADMIN]);
        curl.args(["-H", "Host: queue.test", &format!("{url}{path}")]).current_dir(dir);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    let calm = get("old.pem", "/api/v1/attention");
    assert!(calm.starts_with("HTTP/2 200") && !calm.contains("certificate"), "{calm}");
    run(&format!("ready --url {url}"), dir).exits(2).says(&["CA file"]);
    run(&format!("ready --url {}", url.replace("https", "http")), dir)
        .exits(2)
        .says(&["use https://"]);
    let unnamed = url.replace("127.0.0.1", "localhost");
    run(&format!("queue list --ca-file {{}}/old.pem --url {unnamed}"), dir)
        .exits(2)
        .says(&["must name the host"]);

    copy("b.pem", "a.pem");
    broker.signal(Signal::SIGHUP);
    until("it is refused", || get("old.pem", "/api/v1/attention").contains("another certificate"));
    copy("b.key", "a.key");
    broker.signal(Signal::SIGHUP);
    until("it is in use", || get("b.pem", "/api/v1/attention").contains("expires within 3 days"));
    assert!(!get("b.pem", "/api/v1/attention").contains("another certificate"));
    let end: u64 = get("b.pem", "/metrics").split_whitespace().last().unwrap().parse().unwrap();
    assert_eq!((end - UNIX_EPOCH.elapsed().unwrap().as_secs()).div_ceil(3_600), 72);

    let warned = r#""reason":"admin_token","level":"soft""#;
    for (text, warns) in [("", true), (ADMIN, false)] {
        scratch.file("token", text.as_bytes());
        broker.signal(Signal::SIGHUP);
        until("attention follows", || get("b.pem", "/api/v1/attention").contains(warned) == warns);
    }
    std::fs::remove_file(dir.join("a.key")).unwrap();
    mkfifo(&dir.join("a.key"), Mode::S_IRWXU).unwrap();
    broker.signal(Signal::SIGHUP);
    until("a new pipe is refused", || get("b.pem", "/api/v1/attention").contains("regular file"));

    scratch.file("token", format!("\u{feff}{ADMIN}2\r\n").as_bytes());
    broker.signal(Signal::SIGHUP);
    until("the old token has ended", || get("b.pem", "/metrics").contains("UNAUTHORIZED"));
    run(&format!("queue list --ca-file {{}}/b.pem --url {url} --token {ADMIN}2"), dir).exits(0);
}

#[tokio::test]
async fn the_client_streams_and_connects_directly_with_a_token_and_a_certificate() {
    let scratch = Dir::new();
    let dir = &scratch.path("");
    certificate(dir, "a", 90);
    certificate(dir, "client", 90);
    let broker =
        Running::new(&format!("{TLS} --set listen.tls.client_ca={{}}/client.pem"), dir, &[]);
    let unknown = Client::builder(&broker.urls[0]).ca_file(dir.join("a.pem"));
    let showing = |cert, key| unknown.clone().client_certificate(dir.join(cert), dir.join(key));
    for refused in [unknown.clone(), showing("a.pem", "a.key")] {
        refused.build().unwrap().ready().await.unwrap_err();
    }
    let known = showing("client.pem", "client.key");
    let made = known.clone().build().unwrap().create_token(&Grant::new(["admin"])).await.unwrap();
    let known = known.token(&made.token);
    assert!(!format!("{known:?} {made:?}").contains(&made.token));
    let client = known.build().unwrap();
    let jobs = client.queue("jobs");
    jobs.declare(&Default::default()).await.unwrap();
    // It makes a direct connection, which publishes and acks then take.
    let mut messages = jobs.subscribe().credit(8).start();
    for len in [1, 2, 250_000, 3] {
        jobs.publish(vec![7; len]).await.unwrap();
        let delivery = messages.next().await.unwrap().unwrap();
        assert_eq!(delivery.payload.len(), len);
        delivery.ack().await.unwrap();
    }
    client.revoke_token(&made.stored.id).await.unwrap();
    assert_eq!(messages.next().await.unwrap().unwrap_err().code(), Some("UNAUTHORIZED"));
    // Beyond the limit of failed logins too.
    for _ in 0..12 {
        assert_eq!(jobs.publish("x").await.unwrap_err().advice(), Advice::Fix);
    }
}

#[test]
fn a_pipe_is_read_once_and_the_files_beside_it_again() {
    let name = "a_pipe_is_read_once_and_the_files_beside_it_again";
    if !has(name, "openssl") {
        return;
    }
    let scratch = Dir::new();
    let dir = &scratch.path("");
    certificate(dir, "a", 90);
    certificate(dir, "client", 90);
    let (pipe, authority) = (dir.join("pipe"), std::fs::read(dir.join("client.pem")).unwrap());
    mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    std::thread::spawn(move || std::fs::write(pipe, authority));
    let broker = Running::new(&format!("{TLS} --set listen.tls.client_ca={{}}/pipe"), dir, &[]);
    certificate(dir, "a", 90);
    // As an editor on Windows saves it.
    let saved = std::fs::read_to_string(dir.join("a.pem")).unwrap().replace('\n', "\r\n");
    scratch.file("a.pem", format!("\u{feff}{saved}").as_bytes());
    broker.signal(Signal::SIGHUP);
    let files = "--ca-file {}/a.pem --client-cert {}/client.pem --client-key {}/client.key";
    let mut ready =
        crate::support::command(&format!("ready {files} --url {}", broker.urls[0]), dir);
    until("the new certificate is in use", || ready.output().unwrap().status.success());
}
