//! This version opens what any release stored, and keeps the routes, options and metrics of the last release.
//! `README.md` beside this file says what to do when one of these tests fails, and how the next release is added.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    reason = "not the engine: a test unpacks files, starts programs, and panics when it fails"
)]

mod broker;
mod command;
mod corrections;
mod data;
mod features;
mod routes;

use std::path::{Path, PathBuf};

/// The commit of the last release.
const LAST: &str = "f57e418b";

/// A file or folder of what was released.
fn released(name: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released")).join(name)
}

/// The folder of each release.
fn releases() -> Vec<PathBuf> {
    let releases = std::fs::read_dir(released("stored")).unwrap();
    let releases: Vec<_> = releases.map(|release| release.unwrap().path()).collect();
    assert!(!releases.is_empty());
    releases
}

fn read_json(path: &Path) -> serde_json::Value {
    let text = std::fs::read_to_string(path).unwrap();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
