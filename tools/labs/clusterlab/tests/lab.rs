//! Short runs of the lab. CI has longer ones, and the planted faults.
#![allow(clippy::unwrap_used, missing_docs, reason = "a test: what it cannot have ends it")]

use std::process::Command;

fn holds(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_clusterlab")).args(arguments).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}");
    said
}

#[test]
fn every_scene_holds() {
    assert!(holds(&["scenes", "--seeds", "2"]).contains("one disk fills up"));
}

#[test]
fn random_runs_hold() {
    assert!(holds(&["runs", "--runs", "50"]).contains(" 50  runs"));
}

/// In the first, a shard was begun again, and its old first copy added the new one as a learner. The next three need the operator
/// twice. The last three have data that is saved twice, a repair on a full disk, and a deleted copy that is made again.
#[test]
fn rare_runs_that_have_failed_hold() {
    for seed in include_str!("failed-seeds.txt").lines() {
        holds(&["runs", "--seed", seed, "--runs", "1"]);
    }
}

#[test]
fn random_runs_hold_on_the_engine() {
    assert!(holds(&["runs", "--runs", "10", "--disks", "engine"]).contains(" 10  runs"));
}
