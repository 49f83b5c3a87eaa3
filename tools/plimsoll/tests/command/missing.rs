//! Files of a broker's logs that must be there and are not: `plimsoll verify` names them.

use crate::support;
use crate::support::served::Running;
use crate::support::{Dir, run};
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
use std::path::Path;

/// Runs commands of `plimsoll queue` against a broker of their own, which is stopped then.
fn served(data: &Path, commands: &[&str]) {
    let broker = Running::over(data);
    for command in commands {
        run(&format!("queue --url {} {command}", broker.url()), data).exits(0);
    }
    broker.stop();
}

#[test]
fn verify_names_what_a_broker_knows_to_be_missing() {
    let dir = Dir::new();
    let data = dir.data();
    served(&data, &["declare jobs", "publish jobs one", "publish jobs two"]);
    run("verify {}", &data).exits(0);
    let log = data.join("logs/broker/queue/0000000000000001/4");
    let away = dir.path("away");
    std::fs::rename(&log, &away).unwrap();
    let missing = "broker/queue/0000000000000001/4 is missing, which held messages up to 2";
    let told = run("verify {}", &data).exits(1).says(&[missing]);
    assert!(told.text().contains(missing), "{}", told.text());
    let report = run("verify {} --json", &data).exits(1).json();
    assert_eq!(report["outcome"], "damaged");
    assert_eq!(report["findings"][0]["file"], log.to_str().unwrap());
    for yes in ["", "--yes"] {
        let told = run(&format!("repair {{}} {yes}"), &data).exits(1);
        assert_eq!(told.text(), "", "it was said that there is nothing to repair");
        told.says(&[missing, "bring its files back", "a repair cannot mend that"]);
    }
    // Its folder alone is not it.
    std::fs::create_dir_all(&log).unwrap();
    run("verify {}", &data).exits(1).says(&["4 ends at 0, and held messages up to 2"]);
    std::fs::remove_dir(&log).unwrap();
    std::fs::rename(&away, &log).unwrap();
    run("verify {}", &data).exits(0);
    // A queue that was deleted lacks nothing.
    served(&data, &["delete jobs --yes"]);
    assert!(!log.exists());
    run("verify {}", &data).exits(0);
}

/// It began as a new broker, without its queues and without a word.
#[test]
fn a_broker_whose_logs_are_all_missing_is_refused_and_verify_says_so() {
    for lost in ["logs", "logs/broker"] {
        let dir = Dir::new();
        let data = dir.data();
        served(&data, &["declare jobs", "publish jobs one"]);
        let (lost, away) = (data.join(lost), dir.path("away"));
        std::fs::rename(&lost, &away).unwrap();
        let missing = "broker/catalogue is missing or empty";
        // Without the folder of all logs it cannot be read at all.
        let code = if lost.ends_with("logs") { 3 } else { 1 };
        assert!(run("verify {}", &data).exits(code).text().contains(missing));
        for _ in 0..2 {
            let start = run("serve --listen 127.0.0.1:0 --data {}", &data);
            start.exits(3).says(&[missing, "bring the directory's files back"]);
            // The start has made nothing that hides it.
            run("verify {}", &data).exits(1).says(&[missing]);
        }
        if lost.exists() {
            std::fs::remove_dir_all(&lost).unwrap();
        }
        std::fs::rename(&away, &lost).unwrap();
        run("verify {}", &data).exits(0);
        served(&data, &["show jobs"]);
        // Who removes all of it starts anew.
        std::fs::remove_dir_all(&data).unwrap();
        served(&data, &["declare jobs"]);
    }
}

/// Adds a record to a log as no broker writes it.
fn write(data: &Path, log: &str, record: &[u8]) {
    let node = Node::open(data, NodeOptions::default()).unwrap();
    let log = node.open_log(&LogName::new(log).unwrap(), LogOptions::default()).unwrap();
    log.publish(WriteClass::Coordination, &[NewRecord::new(record)]).unwrap();
    drop(log);
    node.close().unwrap();
}

/// The broker did not start, and all files were called clean.
#[test]
fn verify_names_the_record_that_keeps_a_broker_from_starting() {
    let settings = r#"{"max_attempts":3}"#;
    let revision = format!(
        r#"{{"kind":"declare","v":1,"id":"0000000000000001","name":"jobs","settings":{settings},"revision":7,"at_ms":5}}"#
    );
    for (log, record, part) in [
        ("broker/catalogue", revision.as_bytes(), "revision"),
        ("broker/events/01", &[0x01][..], "event"),
    ] {
        let dir = Dir::new();
        let data = dir.data();
        served(&data, &["declare jobs", "publish jobs one"]);
        run("verify {}", &data).exits(0);
        write(&data, log, record);
        run("serve --listen 127.0.0.1:0 --data {}", &data).exits(3).says(&[part]);
        let refused = "the broker does not start with this record: ";
        let told = run("verify {} --json", &data).exits(1).says(&[refused, part]);
        let finding = &told.json()["findings"][0];
        assert_eq!(finding["file"], data.join("logs").join(log).to_str().unwrap());
        assert!(finding["offset"].as_u64().unwrap() > 0, "{finding}");
        let repair = run("repair {} --yes", &data).exits(1).says(&[refused, "cannot mend that"]);
        assert_eq!(repair.text(), "");
    }
}

/// As tools copy that take only files.
fn copy_files(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_files(&entry.path(), &target);
        } else {
            std::fs::create_dir_all(to).unwrap();
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// The side log had never held anything, and was called missing.
#[test]
fn a_copy_without_empty_folders_is_whole() {
    let dir = Dir::new();
    let data = dir.data();
    served(&data, &["declare jobs", "publish jobs one"]);
    let copy = dir.path("copy");
    copy_files(&data, &copy);
    assert!(!copy.join("logs/broker/side/01").exists());
    run("verify {}", &copy).exits(0);
    served(&copy, &["show jobs"]);
    run("verify {}", &copy).exits(0);
}

/// The broker did not start, and nothing seemed to be wrong.
#[test]
fn verify_says_of_an_older_catalogue_what_the_start_says() {
    let dir = Dir::new();
    let data = dir.data();
    served(&data, &["declare first"]);
    let catalogue = data.join("logs/broker/catalogue");
    let (older, newer) = (dir.path("older"), dir.path("newer"));
    copy_files(&catalogue, &older);
    served(&data, &["declare late", "publish late one"]);
    std::fs::rename(&catalogue, &newer).unwrap();
    copy_files(&older, &catalogue);
    // Its id depends on the shards in use, and so on the machine's cores.
    let said = "/4 belongs to a queue that the catalogue does not know yet";
    run("serve --listen 127.0.0.1:0 --data {}", &data).exits(3).says(&[said]);
    run("verify {}", &data).exits(1).says(&[said]);
    std::fs::remove_dir_all(&catalogue).unwrap();
    std::fs::rename(&newer, &catalogue).unwrap();
    run("verify {}", &data).exits(0);
}

/// The documented way out when an event log is gone with all its files. It was refused, and nothing seemed to be wrong.
#[test]
fn a_broker_starts_without_an_event_log_that_is_given_up() {
    let dir = Dir::new();
    let data = dir.data();
    served(&data, &["declare jobs", "publish jobs one"]);
    std::fs::remove_dir_all(data.join("logs/broker/events/01")).unwrap();
    run("verify {}", &data).exits(1).says(&["broker/events/01 is missing, which held"]);
    run("serve --listen 127.0.0.1:0 --data {}", &data)
        .exits(3)
        .says(&["broker/events/01 ends at 0"]);
    run("delete {} broker/ends/01 --yes", &data).exits(0);
    run("verify {}", &data).exits(0);
    served(&data, &["show jobs"]);
    run("verify {}", &data).exits(0);
    // Where nothing is noted of any shard nobody has given it up.
    for lost in ["events", "ends"] {
        std::fs::remove_dir_all(data.join("logs/broker").join(lost)).unwrap();
    }
    for _ in 0..2 {
        let said = "broker/events/01 has no events, though its queues have messages";
        run("verify {}", &data).exits(1).says(&[said]);
        run("serve --listen 127.0.0.1:0 --data {}", &data).exits(3).says(&[said]);
    }
}

#[test]
fn a_repair_fails_if_the_broker_needs_the_lost_records() {
    for (log, text) in [
        ("catalogue", "first"),
        ("catalogue", "second"),
        ("catalogue", "receipt_key"),
        ("directory", "directory"),
    ] {
        let (dir, log) = (Dir::new(), format!("broker/{log}"));
        let data = dir.data();
        served(&data, &["declare first", "declare second"]);
        damage(&data, &log, text);
        for line in [&format!("repair {{}} {log} --yes"), "repair {} --yes", "verify {}"] {
            run(line, &data).exits(1).says(&[&log, "from a backup"]);
        }
    }
}

/// Changes a bit in the last record with this text.
fn damage(data: &Path, log: &str, text: &str) {
    let file = &support::segments(data, log)[0];
    let mut bytes = std::fs::read(file).unwrap();
    let at = memchr::memmem::rfind(&bytes, text.as_bytes()).unwrap();
    bytes[at] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

#[test]
fn the_broker_starts_after_a_repair_of_the_first_idempotency_keys() {
    let (dir, log) = (Dir::new(), "broker/marks/01");
    let data = dir.data();
    served(&data, &["declare jobs"]);
    support::feed(&format!("append {{}} {log} --force"), &data, b"first\nsecond\n").exits(0);
    damage(&data, log, "first");
    assert!(run("repair {} --yes", &data).exits(0).text().contains("offsets 0 to 0"));
    served(&data, &["publish jobs one"]);
}

#[test]
fn the_plan_of_a_repair_does_not_advise_what_a_node_of_a_cluster_refuses() {
    let dir = Dir::new();
    let data = dir.data();
    support::feed("append {} cluster/meta", &data, b"first\nsecond\n").exits(0);
    damage(&data, "cluster/meta", "first");
    run("repair {} cluster/meta", &data).exits(1).says(&["start the node", "replace the node"]);
}

#[test]
fn storage_commands_change_the_logs_of_a_broker_only_by_force() {
    let (dir, node) = (Dir::new(), Dir::new());
    served(&dir.data(), &["declare jobs", "publish jobs one"]);
    run("append {} cluster/meta", &node.data()).exits(0);
    run("repair {} --yes", &node.data()).exits(2).says(&["repairs itself", "--force"]);
    run("repair {} --yes --force", &node.data()).exits(0);
    for (data, log) in
        [(dir.data(), "broker/queue/0000000000000001/4"), (node.data(), "cluster/meta")]
    {
        for command in ["append", "truncate --keep-size 1B", "delete --yes"] {
            let before = support::remember(&data);
            run(&format!("{command} {{}} {log}"), &data).exits(2).says(&[log, "--force"]);
            assert!(before == support::remember(&data));
            run(&format!("{command} {{}} own"), &data).exits(0);
            run(&format!("{command} {{}} {log} --force"), &data).exits(0);
        }
    }
}
