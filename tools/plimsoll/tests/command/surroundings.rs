//! The storage commands on data directories as people have them.

use crate::support::{Dir, feed, numbered, remember, run};
use std::os::unix::fs::{chown, symlink};

#[test]
fn every_command_follows_a_link_to_a_data_directory_and_ignores_hidden_files() {
    let dir = Dir::new();
    std::fs::create_dir(dir.data()).unwrap();
    dir.file("data/.gitkeep", b"");
    let link = dir.path("link");
    symlink("data", &link).unwrap();
    feed("append {} a", &link, b"one\n").exits(0);
    dir.file("data/logs/a/.DS_Store", b"x");
    assert_eq!(run("read {} a", &link).exits(0).text(), "one\n");
    for line in [
        "logs {}",
        "verify {}",
        "inspect {}",
        "pool {}",
        "pressure {}",
        "repair {} --yes",
        "truncate {} a --before 1",
    ] {
        run(line, &link).exits(0);
    }
}

#[test]
fn root_changes_nothing_in_the_directory_of_another_user() {
    let dir = Dir::new();
    feed("append {} a", &dir.data(), b"one\n").exits(0);
    if !rustix::process::geteuid().is_root()
        || chown(dir.path("data/logs"), Some(65_534), None).is_err()
    {
        return testkit::skip("root_changes_nothing_in_the_directory_of_another_user", "not root");
    }
    let before = remember(&dir.data());
    for line in ["append {} b", "repair {} --yes", "truncate {} a --keep-size 0B"] {
        run(line, &dir.data()).exits(3).says(&["sudo -u '#65534' "]);
    }
    assert_eq!(run("read {} a", &dir.data()).exits(0).text(), "one\n");
    assert!(remember(&dir.data()) == before);
}

#[test]
fn what_read_prints_as_json_can_be_appended() {
    let dir = Dir::new();
    feed("append {} a", &dir.data(), b"one\n\xff\n").exits(0);
    feed("append {} b --ndjson", &dir.data(), &run("read {} a --json", &dir.data()).stdout)
        .exits(0);
    assert_eq!(run("read {} b", &dir.data()).stdout, b"one\n\xff\n");
}

#[test]
fn truncate_keeps_a_size_or_an_age() {
    let dir = Dir::new();
    let head = |limit| {
        run(&format!("truncate {{}} a {limit} --json"), &dir.data()).exits(0).json()["head"].clone()
    };
    for expected in [0, 100] {
        feed("append {} a", &dir.data(), &numbered(100)).exits(0);
        assert_eq!([head("--keep-for 7d"), head("--keep-size 2KiB")], [0, expected]);
    }
    assert_eq!(head("--keep-for 0s"), 200);
    run("truncate {} a --keep-for 7d --before 1", &dir.data()).exits(2);
    run("truncate {} a --keep-for 5M", &dir.data()).exits(2);
}
