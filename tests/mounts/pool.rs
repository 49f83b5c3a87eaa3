//! The spare pool on real file systems, each in a small mount of its own.

mod apart;
mod copies;
mod dirs;
mod full;
mod full_btrfs;
mod lab;
mod reuse;
mod shortened;
mod unwritten;

use testkit::mounts::Mount;

/// The mount, or `None` after saying that the test `name` was skipped.
fn or_skip(name: &str, mount: Result<Mount, String>) -> Option<Mount> {
    mount.inspect_err(|reason| testkit::skip(name, reason)).ok()
}
