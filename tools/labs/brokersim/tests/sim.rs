//! The simulator itself. CI has the longer runs and the planted faults.
#![allow(clippy::unwrap_used, missing_docs, reason = "a test: what it cannot have ends it")]

use std::process::Command;

/// The exit code and the output. None if the test is skipped.
fn brokersim(test: &str, arguments: &[&str]) -> Option<(Option<i32>, String)> {
    let output = Command::new(env!("CARGO_BIN_EXE_brokersim")).args(arguments).output().unwrap();
    if output.status.code() == Some(77) {
        testkit::skip(test, String::from_utf8_lossy(&output.stderr).trim());
        return None;
    }
    Some((output.status.code(), String::from_utf8(output.stdout).unwrap()))
}

/// The digest covers each turn of each thread with its time, and all bytes on the network. Logs must not change it.
#[test]
fn a_seed_is_one_run() {
    let mut digests = std::collections::BTreeSet::new();
    for seed in ["1", "2", "3", "4"] {
        let Some((code, plain)) = brokersim("a_seed_is_one_run", &["run", seed]) else { return };
        assert_eq!(code, Some(0), "{plain}");
        let (_, logged) = brokersim("", &["run", seed, "--log", "info", "--requests"]).unwrap();
        assert!(logged.contains("this node serves the shard") && logged.contains("/api/v1/queue/"));
        assert_eq!(plain.lines().last(), logged.lines().last());
        digests.insert(plain.rsplit_once("digest ").unwrap().1.to_owned());
    }
    assert_eq!(digests.len(), 4);
}

#[test]
fn a_seed_is_one_run_of_a_single_broker() {
    for scene in ["restarts", "levels", "days", "idle"] {
        let arguments = ["run", "1", "--single", "--scene", scene];
        let Some((code, first)) = brokersim("a_seed_is_one_run_of", &arguments) else { return };
        assert_eq!(code, Some(0), "{first}");
        assert_eq!(first, brokersim("", &arguments).unwrap().1);
    }
}

#[test]
fn a_run_prints_its_bounds_unless_it_has_the_defaults() {
    let Some((_, drawn)) = brokersim("a_run_prints", &["run", "1", "--single"]) else { return };
    let (_, plain) = brokersim("", &["run", "1", "--single", "--default-bounds"]).unwrap();
    assert!(drawn.contains("bounds: ") && !plain.contains("bounds: "), "{drawn}{plain}");
}

#[test]
fn a_plan_must_suit_the_number_of_brokers() {
    for flags in ["--single --scene handovers", "--single --faults partition", "--scene days"] {
        let line = format!("run 1 {flags}");
        let arguments = Vec::from_iter(line.split(' '));
        let Some((code, _)) = brokersim("a_plan_must_suit", &arguments) else { return };
        assert_eq!(code, Some(2), "{flags}");
    }
}

#[test]
fn a_violation_is_told_with_its_faults() {
    let arguments = ["run", "1", "--scene", "handovers", "--mutant", "not_found_writes"];
    let Some((code, said)) = brokersim("a_violation_is_told", &arguments) else { return };
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("Handovers") && said.contains("a missing queue write nothing"), "{said}");
}

#[test]
fn case_k1_steps_of_a_wall_clock_change_no_leader_and_end_no_lease() {
    let arguments = ["run", "1", "--scene", "clock-steps", "--small"];
    let Some((code, said)) = brokersim("case_k1", &arguments) else { return };
    assert_eq!(code, Some(0), "{said}");
}

/// The backups begin with a purge, whose space the other program then takes.
#[test]
fn a_replica_that_fills_just_after_a_deletion_keeps_its_reserve() {
    let arguments = [
        "run",
        "9000464",
        "--scene",
        "full-disks",
        "--features",
        "throttles,results,tokens,backups",
        "--default-bounds",
    ];
    let Some((code, said)) = brokersim("a_replica_that_fills", &arguments) else { return };
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_node_that_is_behind_refuses_no_new_token_and_takes_no_revoked_one() {
    for fault in ["slow-disk", "hanging-disk", "partition", "pause"] {
        let line =
            format!("runs --runs 4 --small --scene outage --features tokens --faults {fault}");
        let Some((code, said)) =
            brokersim("a_node_that_is_behind", &Vec::from_iter(line.split(' ')))
        else {
            return;
        };
        assert_eq!(code, Some(0), "{said}");
    }
}
