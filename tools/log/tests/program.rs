//! The program `plimsoll-log`. The tests of `plimsoll` cover the details of the commands that both have.
#![allow(clippy::disallowed_methods, reason = "not the engine: runs a program")]
#![cfg(test)]

use plimsoll_log::storage::broker::{CATALOGUE, CLUSTER_META, DIRECTORY, ENDS, EVENTS, QUEUES};
use plimsoll_log::storage::holder::Holder;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

/// Runs it in `dir`, with two lines of input, and requires an exit code. Returns standard output and standard error.
#[track_caller]
fn run(dir: &Path, line: &str, code: i32) -> String {
    fs::write(dir.join("input"), "first record\nsecond record\n").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll-log"));
    command.args(line.split(' ')).current_dir(dir).stdin(File::open(dir.join("input")).unwrap());
    let output = command.output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {said}");
    said
}

/// Changes a byte of the first record, and returns what the file then holds.
fn damage(segment: &Path) -> Vec<u8> {
    let mut bytes = fs::read(segment).unwrap();
    let at = bytes.windows(12).position(|bytes| bytes == b"first record").unwrap();
    bytes[at] ^= 1;
    fs::write(segment, &bytes).unwrap();
    bytes
}

const SEGMENT: &str = "data/logs/orders/00000000000000000000.seg";

#[test]
fn a_log_is_written_read_verified_and_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    run(dir, "append data orders", 0);
    assert_eq!(run(dir, "read data orders", 0), "first record\nsecond record\n");
    assert!(run(dir, "inspect data", 0).contains("orders"));
    assert!(run(dir, "verify data", 0).contains("clean"));
    assert!(run(dir, "verify data/logs/orders", 0).contains("1 log, 1 file, 2 records"));
    damage(&dir.join(SEGMENT));
    assert!(run(dir, "verify data", 1).contains(SEGMENT));
    assert!(run(dir, "verify data/logs/orders", 1).contains(SEGMENT));
    // A copy may have left out the folders that have no records.
    for name in ["data/spares", "data/quarantine"] {
        fs::remove_dir_all(dir.join(name)).unwrap();
    }
    run(dir, "repair data --yes", 0);
    assert!(run(dir, "verify data", 0).contains("clean"));
}

#[test]
fn a_brokers_directory_is_never_called_clean_or_repaired() {
    // Any one of its logs may be all that is left, or only its note in LOCK.
    for name in [CATALOGUE, DIRECTORY, EVENTS, QUEUES, ENDS, CLUSTER_META, ""] {
        let dir = tempfile::tempdir().unwrap();
        let (dir, data) = (dir.path(), dir.path().join("data"));
        run(dir, "append data orders", 0);
        match name {
            "" => Holder::new("http://127.0.0.1:7272".to_owned(), &data).write(&data).unwrap(),
            name => fs::create_dir_all(data.join("logs").join(name)).unwrap(),
        }
        for line in ["verify data", "verify data --json", "inspect data", "repair data"] {
            let said = run(dir, line, 2);
            assert!(said.contains("belongs to a broker") && !said.contains("clean"), "{said}");
        }
        assert_eq!(run(dir, "read data orders --count 1", 0), "first record\n");
        let damaged = damage(&dir.join(SEGMENT));
        run(dir, "repair data orders --yes --force", 2);
        assert!(fs::read(dir.join(SEGMENT)).unwrap() == damaged, "{name}");
    }
}

#[test]
fn a_folder_of_logs_is_not_called_clean() {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "append data shop/orders", 0);
    for line in ["inspect data/logs", "inspect data/logs/shop", "verify data/logs/shop"] {
        assert!(run(dir.path(), line, 2).contains("only holds other logs"));
    }
    assert!(run(dir.path(), "inspect data/spares", 2).contains("holds spare files"));
}

#[test]
fn a_folder_named_logs_makes_a_data_directory_only_with_segment_files() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for name in ["home/logs/app.log", "home/trash/letter.txt", "home/LOCK"] {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), "mine").unwrap();
    }
    for line in ["append home orders", "demo home", "delete home orders --yes", "inspect home"] {
        assert!(run(dir, line, 3).contains("is not a data directory"));
    }
    for line in ["verify home", "pool home"] {
        assert!(run(dir, line, 3).contains("not a data directory"));
    }
    assert!(dir.join("home/trash/letter.txt").exists());
    fs::create_dir(dir.join("project")).unwrap();
    fs::write(dir.join("project/.env"), "mine").unwrap();
    assert!(run(dir, "inspect project", 3).contains("neither a data directory nor a log's"));

    run(dir, "append data orders", 0);
    for name in ["data/LAYOUT", "data/LOCK"] {
        fs::remove_file(dir.join(name)).unwrap();
    }
    run(dir, "append data orders", 0);
}

#[test]
fn examples_name_this_program() {
    let dir = tempfile::tempdir().unwrap();
    for name in "append read logs truncate delete inspect pool verify repair".split(' ') {
        let help = run(dir.path(), &format!("{name} --help"), 0);
        let (_, examples) = help.split_once("Example").unwrap();
        assert!(examples.contains(&format!(" plimsoll-log {name} ")), "{help}");
        assert!(!examples.contains(" plimsoll "), "{help}");
    }
}

#[test]
fn the_readmes_first_commands_show_a_full_disk_and_inspect_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let readme = include_str!("../../../README.md").lines();
    let lines = readme.filter_map(|line| line.strip_prefix("cargo run -p plimsoll-log -- "));
    let said = lines.map(|line| run(dir.path(), line.split("  #").next().unwrap().trim(), 0));
    let [demo, inspected] = &Vec::from_iter(said)[..] else { panic!("expected two commands") };
    let mut rest = demo.as_str();
    for event in ["each publish waits", "refused for disk", "truncated", "resumes", "pool reused "]
    {
        rest = rest.split_once(event).unwrap_or_else(|| panic!("{event}: {demo}")).1;
    }
    assert!(rest.lines().next().unwrap().parse::<u64>().unwrap() > 0, "{demo}");
    assert!(inspected.contains("demo-jobs") && inspected.contains("clean"), "{inspected}");
    assert!(run(dir.path(), "verify plimsoll-demo", 0).contains("clean"));
}

#[test]
fn the_demo_leaves_other_data_alone() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    run(dir, "append data orders", 0);
    assert!(run(dir, "demo data", 2).contains("has the log orders"));
    assert!(run(dir, "demo .", 3).contains("not a data directory"));
    assert!(!dir.join("data/logs/demo-jobs").exists() && !dir.join("logs").exists());
}
