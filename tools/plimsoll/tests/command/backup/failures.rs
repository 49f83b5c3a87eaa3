//! Backups and restores while nodes fail, and commands that are interrupted.

use super::*;
use crate::support::{finish, signal, spawn};
use nix::sys::signal::Signal;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Child;

/// Its name comes first, and it has more than all buffers take. So the other queues of its node are read after it.
fn fill(url: &str) {
    ask(url, "PUT /queue/bulk", "").has(201);
    for _ in 0..120 {
        ask(url, "POST /queue/bulk/messages", &"x".repeat(250_000)).has(201);
    }
}

#[cfg(target_os = "linux")]
fn until_it_writes(child: &Child) {
    use std::os::unix::fs::MetadataExt;
    until("a part of the file", || {
        let mut open = std::fs::read_dir(format!("/proc/{}/fd", child.id())).unwrap().flatten();
        // Libraries are open for a moment too, and others may read those.
        let is_it = |of: std::fs::Metadata| {
            of.is_file() && of.len() > 100_000 && of.mode() & 0o777 == 0o600
        };
        open.any(|of| of.path().metadata().is_ok_and(is_it))
    });
}

#[test]
#[ignore = "second tier"]
fn a_stream_outlives_the_leader_whose_successor_finishes_its_messages() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let file = dir.path("file");
    furnish(nodes.url(1));
    fill(nodes.url(1));
    let (expected, (leader, other)) = (save(nodes.url(1), &file), nodes.owner_and_other("bulk"));
    let mut child =
        spawn(&format!("backup save - --max-rate 1GiB --url {}", nodes.url(other)), &file);
    let mut bytes = vec![0; 100_000];
    child.stdout.as_mut().unwrap().read_exact(&mut bytes).unwrap();
    nodes.kill(leader);
    for queue in ["bulk", "jobs", "mail", "ordered"] {
        nodes.owner(queue);
        nodes.ask(other, &format!("POST /queue/{queue}/purge"), r#"{"dead":true}"#).has(200);
    }
    child.stdout.as_mut().unwrap().read_to_end(&mut bytes).unwrap();
    finish(child).exits(0);
    assert!(contents(&dir.file("stream", &bytes)) == expected);
    assert!(save(nodes.url(other), &file).len() < 20, "it begins with a node down too");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "second tier"]
fn an_interrupted_backup_leaves_nothing_and_one_whose_node_dies_begins_again() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let file = dir.file("file", b"old");
    let files = || file.parent().unwrap().read_dir().unwrap().count();
    fill(nodes.url(1));
    let (line, before) =
        (format!("backup save {{}} --max-rate 8MiB --url {}", nodes.url(1)), files());
    for how in [Signal::SIGINT, Signal::SIGTERM] {
        let mut child = spawn(&line, &file);
        until_it_writes(&child);
        signal(&child, how);
        assert!(!child.wait().unwrap().success());
        assert_eq!((files(), std::fs::read(&file).unwrap()), (before, b"old".into()));
    }
    let child = spawn(&format!("{line},{}", nodes.url(2)), &file);
    until_it_writes(&child);
    nodes.kill(1);
    finish(child).exits(0).says(&["begins again"]);
    assert_eq!((files(), contents(&file).len()), (before, 122));
}

/// Passes requests on, but cuts the connection in place of the response to a restore's last step.
fn lose_the_last_response(url: &str) -> String {
    let (listener, to) = (TcpListener::bind("127.0.0.1:0").unwrap(), url.replace("http://", ""));
    let url = format!("http://{}", listener.local_addr().unwrap());
    let pass = |mut from: TcpStream, mut to: TcpStream| {
        std::thread::spawn(move || {
            let mut bytes = [0; 8192];
            while let Ok(len @ 1..) = from.read(&mut bytes)
                && !String::from_utf8_lossy(&bytes[..len]).contains(r#"{"admin":true}"#)
                && to.write_all(&bytes[..len]).is_ok()
            {}
            to.shutdown(Shutdown::Both)
        })
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let node = TcpStream::connect(&to).unwrap();
            pass(client.try_clone().unwrap(), node.try_clone().unwrap());
            pass(node, client);
        }
    });
    url
}

#[test]
fn a_restore_says_that_the_broker_now_needs_a_token() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let restored = backup("restore {}", broker.url(), &recorded());
    restored.exits(0).says(&["every command now needs one of them"]);
}

#[test]
fn a_restore_is_not_locked_out_by_the_tokens_that_it_restores() {
    let nodes = Nodes::three();
    let restored = backup("restore {} --json", &lose_the_last_response(nodes.url(2)), &recorded());
    assert_eq!(restored.exits(0).json()["admin"], true);
    let line = format!("POST /queue/jobs/messages\nAuthorization: Bearer {TOKEN}");
    (1..=3).for_each(|node| drop(ask(nodes.url(node), &line, "new").has(201)));
}
