//! The floors: the least that a log could do with ordinary system calls. No checksum, no header, no offset.

use super::merged::Merged;
use super::raw::{Raw, State, Way};
use super::{Role, Shape, Store, System};
use crate::payloads::Payload;
use crate::workload::Kind;
use std::path::Path;

struct Floor {
    files: Vec<Merged>,
}

impl Store for Floor {
    fn append(&self, log: usize, payload: &[u8]) {
        self.files[log].append(payload);
    }

    /// As many bytes, which are in one piece already: this is the disk, not the copying.
    fn batch(&self, log: usize, records: &[&[u8]]) {
        self.files[log].append_alone(Payload::Noise(super::bytes_of(records)).next());
    }
}

fn open(dir: &Path, shape: &Shape, way: Way, state: State) -> Box<dyn Store> {
    let len = match (state, shape.kind) {
        // As many bytes as a main segment of the engine has; or of a batch workload all, so that it is sequential.
        (State::Written, Kind::Batches { .. }) => shape.bytes,
        (State::Written, Kind::Logs { .. }) => u64::from(super::FILE_OF_MANY),
        (State::Written, _) => 64 << 20,
        // More than any workload appends; nothing is written to most of it.
        _ => 2 << 30,
    };
    let files = (0..shape.logs)
        .map(|log| Merged::new(Raw::new(&dir.join(format!("floor-{log}")), way, state, len)))
        .collect();
    Box::new(Floor { files })
}

/// A floor that has a part in a workload of one writer only, or in those of many too.
fn leaves_out_others(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Single { .. } => None,
        _ => Some("a floor of one writer"),
    }
}

fn leaves_out(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Single { .. } | Kind::Writers { .. } | Kind::Logs { .. } | Kind::Batches { .. } => {
            None
        }
        Kind::Scan => Some("measured beside each system, on its own files"),
        _ => Some("has no such thing"),
    }
}

/// What the way to the disk takes where nobody waits for it to be durable: it shows how much of many logs is not the syncs.
fn unsynced() -> System {
    System {
        name: "floor-direct-unsynced",
        role: Role::Floor,
        package: None,
        mode: "NOT DURABLE: O_DIRECT pwrite of 4 KiB blocks, no sync at all, written file",
        durable: false,
        unchecked: None,
        few_logs: true,
        slow_batches: false,
        leaves_out: |kind| match kind {
            Kind::Logs { .. } => None,
            _ => Some("not durable: only beside many logs"),
        },
        open: |dir, shape| open(dir, shape, Way::Unsynced, State::Written),
    }
}

macro_rules! floor {
    ($name:literal, $way:ident, $state:ident, $mode:literal, $leaves_out:ident) => {
        System {
            name: $name,
            role: Role::Floor,
            package: None,
            mode: $mode,
            durable: true,
            unchecked: None,
            few_logs: true,
            slow_batches: false,
            leaves_out: $leaves_out,
            open: |dir, shape| open(dir, shape, Way::$way, State::$state),
        }
    };
}

#[rustfmt::skip]
pub(crate) fn systems() -> Vec<System> {
    vec![
        floor!("floor-buffered-written", Buffered, Written, "pwrite + fdatasync, written file", leaves_out),
        floor!("floor-buffered-allocated", Buffered, Allocated, "pwrite + fdatasync, fallocated file", leaves_out_others),
        floor!("floor-buffered-growing", Buffered, Growing, "pwrite + fdatasync, growing file", leaves_out_others),
        floor!("floor-direct-written", Direct, Written, "O_DIRECT pwrite + fdatasync, written file", leaves_out),
        floor!("floor-direct-allocated", Direct, Allocated, "O_DIRECT pwrite + fdatasync, fallocated file", leaves_out_others),
        floor!("floor-direct-growing", Direct, Growing, "O_DIRECT pwrite + fdatasync, growing file", leaves_out_others),
        floor!("floor-dsync-written", Dsync, Written, "O_DIRECT pwritev2 RWF_DSYNC, written file", leaves_out),
        floor!("floor-dsync-allocated", Dsync, Allocated, "O_DIRECT pwritev2 RWF_DSYNC, fallocated file", leaves_out_others),
        floor!("floor-dsync-growing", Dsync, Growing, "O_DIRECT pwritev2 RWF_DSYNC, growing file", leaves_out_others),
        unsynced(),
    ]
}
