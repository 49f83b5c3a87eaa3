//! Files and variables as people save and type them.

use crate::support::served::Running;
use crate::support::{Dir, command, feed, run, until};
use nix::sys::signal::Signal;
use plimsoll_broker_core::tls::{Certificate, Pem};
use std::process::Command;
use testkit::has;

/// Makes a root, an intermediate certificate, and certificates for `leaf.key`.
const AUTHORITY: &str = r#"
    printf '[ca]\ndefault_ca=c\n[c]\ndatabase=db\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\nunique_subject=no\n[p]\ncommonName=supplied\n' >ca.cnf
    : >db; echo 01 >serial
    new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    openssl req -x509 $new -subj /CN=root -keyout root.key -out root.pem
    for name in mid leaf; do openssl req $new -subj /CN=$name -keyout $name.key -out $name.csr; done
    issue() {
        printf "$4\n" >extensions
        openssl ca -batch -notext -config ca.cnf -cert $3.pem -keyfile $3.key -in $2.csr -extfile extensions \
            -startdate ${5:-2020}0101000000Z -enddate ${6:-2099}0101000000Z -out $1.pem
    }
    named=subjectAltName=IP:127.0.0.1
    issue mid mid root basicConstraints=CA:TRUE
    issue leaf leaf mid $named
"#;

fn authority(more: &str) -> Dir {
    let (dir, script) = (Dir::new(), format!("{AUTHORITY}{more}"));
    let made =
        Command::new("sh").args(["-ec", &script]).current_dir(dir.path("")).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    dir
}

#[test]
fn joined_pem_files_are_read_whole_by_the_broker_and_the_client() {
    if !has("joined_pem_files_are_read_whole_by_the_broker_and_the_client", "openssl") {
        return;
    }
    let dir = authority("openssl req -x509 $new -subj /CN=other -keyout other.key -out other.pem");
    let text = |name: &str| std::fs::read_to_string(dir.path(name)).unwrap();
    let utf8: fn(&str) -> Vec<u8> = |text| text.into();
    for (begin, end, encode) in [("", "", utf8), ("\u{feff}", "\r\n", utf8), ("", "\r\n", utf16)] {
        let part =
            |name: &&str| format!("{begin}{}{end}", text(name).trim_end().replace('\n', "\r\n"));
        let join = |names: &[&str]| String::from_iter(names.iter().map(part));
        dir.file("all", &encode(&join(&["leaf.pem", "mid.pem", "leaf.key"])));
        dir.file("trusted", &encode(&join(&["other.pem", "root.pem"])));
        let flags = "--listen 127.0.0.1:0 --tls-cert {}/all --tls-key {}/all";
        let broker = Running::new(flags, &dir.path(""), &[]);
        let mut ready = command("ready --timeout 30s", &dir.path(""));
        ready.env("PLIMSOLL_URL", format!("{}\r", broker.url()));
        ready.env("PLIMSOLL_CA_FILE", format!("{}\r", dir.path("trusted").display()));
        let told = ready.output().unwrap();
        assert!(told.status.success(), "{told:?}");
    }
}

#[test]
fn a_wrong_certificate_is_told_by_its_cause_and_replaces_no_good_one() {
    if !has("a_wrong_certificate_is_told_by_its_cause_and_replaces_no_good_one", "openssl") {
        return;
    }
    let dir = authority(
        r#"issue early leaf mid $named 2098
        issue over leaf mid $named 2020 2021
        issue old-mid mid root basicConstraints=CA:TRUE 2020 2021
        issue ca leaf mid "$named\nbasicConstraints=CA:TRUE"
        issue client leaf mid "$named\nextendedKeyUsage=clientAuth"
        issue nameless leaf mid basicConstraints=CA:FALSE
        issue direct leaf root $named
        issue twice leaf mid "$named\nissuerAltName=IP:127.0.0.1"
        openssl genpkey -algorithm ed448 -out ed448.key"#,
    );
    // Its issuerAltName becomes a second subjectAltName. Today's OpenSSL writes no extension twice.
    let openssl = |line: &str| {
        Command::new("openssl").args(line.split(' ')).current_dir(dir.path("")).output().unwrap()
    };
    let mut twice = openssl("x509 -in twice.pem -outform der").stdout;
    let at = memchr::memmem::find(&twice, b"\x06\x03\x55\x1d\x12").unwrap();
    twice[at + 4] = 0x11;
    dir.file("twice.der", &twice);
    openssl("x509 -inform der -in twice.der -out twice.pem");

    let read = |name: &str| std::fs::read(dir.path(name)).unwrap();
    let chain = |names: &str| {
        Vec::from_iter(names.split(' ').flat_map(|name| read(&format!("{name}.pem"))))
    };
    let pem = |cert, key| Pem { cert, key: read(key), client_ca: None };
    for (cert, key, says) in [
        (chain("root mid leaf"), "leaf.key", "number 3, which must come first"),
        (chain("leaf"), "ed448.key", "unsupported algorithm"),
        (chain("twice"), "leaf.key", "an extension twice"),
        (chain("leaf")[..200].to_vec(), "leaf.key", "cut or damaged"),
        (read("leaf.key"), "leaf.pem", "holds a private key"),
    ] {
        let error = Certificate::new("a", pem(cert, key)).unwrap_err();
        assert!(error.contains(says), "{error}");
    }

    dir.file("cert", &chain("early mid"));
    let flags = "--listen 127.0.0.1:0 --listen 127.0.0.1:0 --set listen.1.tls.cert={}/cert --set listen.1.tls.key={}/leaf.key";
    let broker = Running::new(flags, &dir.path(""), &[]);
    let alerts =
        || testkit::http::ask(broker.url(), "GET", "/api/v1/attention", "").text().to_owned();
    assert!(alerts().contains("is not valid yet"));
    // Each has another alert than the one before it.
    for (names, says) in [
        ("leaf mid", ""),
        ("early mid", "stays in use: it is not valid yet"),
        ("over mid", "it has expired"),
        ("ca mid", "CA:FALSE"),
        ("client mid", "serverAuth"),
        ("nameless mid", "no subjectAltName"),
        ("leaf old-mid", "intermediate certificate has expired"),
        ("leaf", "lacks its intermediate"),
        ("direct root", ""),
        ("ca", "CA:FALSE"),
        ("direct", ""),
    ] {
        std::fs::rename(dir.file("next", &chain(names)), dir.path("cert")).unwrap();
        broker.signal(Signal::SIGHUP);
        until(names, || match says {
            "" => !alerts().contains("certificate"),
            says => alerts().contains(says),
        });
    }
}

/// As `>` in Windows PowerShell saves it.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn files_that_powershell_saved_as_utf_16_are_read() {
    let scratch = Dir::new();
    let dir = &scratch.path("");
    scratch.file("s.toml", &utf16("# Größe\r\n[[listen]]\r\naddress = '127.0.0.1:0'"));
    scratch.file("token", &utf16("an-admin-token-for-this-test-and-nothing-else"));
    scratch.file("d.json", &utf16(r#"{"queues":{"größe":{"max_attempts":3}}}"#));
    scratch.file("s.lua", &utf16("function on_enqueue() return {} end"));
    let broker = Running::new("--settings {}/s.toml --admin-token-file {}/token", dir, &[]);
    let admin =
        |line: &str| run(&format!("{line} --url {} --token-file {{}}/token", broker.url()), dir);
    admin("definitions apply {}/d.json").exits(0);
    assert_eq!(admin("queue show größe --json").exits(0).json()["settings"]["max_attempts"], 3);
    if cfg!(feature = "scripts") {
        admin("queue declare scripted on_enqueue=@{}/s.lua").exits(0);
    }

    // Half a character.
    scratch.file("cut", &utf16("text")[..5]);
    for line in ["definitions apply {}/cut", "queue declare q on_enqueue=@{}/cut"] {
        admin(line).exits(2).says(&["/cut", "not valid UTF-16LE"]);
    }
    for line in [
        "serve --data {}/other --listen 127.0.0.1:0 --settings {}/cut",
        "serve --data {}/other --listen 127.0.0.1:0 --admin-token-file {}/cut",
        &format!("queue list --url {} --token-file {{}}/cut", broker.url()),
    ] {
        run(line, dir).exits(2).says(&["/cut", "not valid UTF-16LE"]);
    }
}

#[test]
fn joined_files_of_messages_settings_and_scripts_are_read_whole() {
    let scratch = Dir::new();
    let dir = &scratch.path("");
    let settings =
        "\u{feff}[broker]\r\n# none\u{feff}[[listen]]\r\n\u{feff}address = '127.0.0.1:0'";
    scratch.file("s.toml", settings.as_bytes());
    let broker = Running::new("--settings {}/s.toml", dir, &[]);
    let queue = |line: &str, input: &str| {
        feed(&format!("queue {line} --url {}", broker.url()), dir, input.as_bytes()).exits(0)
    };
    scratch.file(
        "s.lua",
        "\u{feff}local a = {}\r\n\u{feff}function on_enqueue() return a end".as_bytes(),
    );
    queue("declare jobs", "");
    if cfg!(feature = "scripts") {
        queue("declare scripted on_enqueue=@{}/s.lua", "");
    }
    let lines = "\u{feff}<a>\r\n\u{feff}<b>\u{feff}<c><d>"
        .replace('<', r#"{"payload":""#)
        .replace('>', r#""}"#);
    queue("publish jobs --ndjson", &lines);
    assert_eq!(queue("receive jobs --count 4 --wait 30s", "").text(), "a\nb\nc\nd\n");
    feed("append {}/other log --ndjson", dir, lines.as_bytes()).exits(0);
    assert_eq!(run("read {}/other log --json", dir).exits(0).json_lines().len(), 4);

    let mut list = command(&format!("queue list --url {}", broker.url()), dir);
    let told =
        String::from_utf8(list.env("PLIMSOLL_CAFILE", "a").output().unwrap().stderr).unwrap();
    assert!(
        told.contains("PLIMSOLL_CAFILE has no effect; did you mean PLIMSOLL_CA_FILE?"),
        "{told}"
    );
}
