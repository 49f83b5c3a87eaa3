//! The engine through its public interface: on the simulated disk, and on this machine's own.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    clippy::cast_possible_truncation,
    reason = "a test: it uses the real machine, and panics when it fails"
)]
#![allow(non_snake_case, reason = "tests are named for the cases that they hold")]

mod cases_disk;
mod cases_node;
mod cases_pressure;
mod cases_recovery;
mod direct;
mod embedding;
mod failed_checkpoint;
mod format_golden;
mod fs_contract;
mod fs_probe;
mod fs_sim_data;
mod fs_sim_devices;
mod fs_sim_direct;
mod fs_sim_faults;
mod fs_sim_model;
mod fs_sim_names;
mod futures;
mod handover;
mod image;
mod inspect;
mod log_at;
mod log_basic;
mod log_replace;
mod log_swap;
mod node_life;
mod pool_places;
mod pool_start;
mod private_log;
mod recent;
mod recovery_os;
mod regressions;
mod repair;
mod reserve;
mod rooms;
mod slow_sync;
mod store;
mod written;

fn repository() -> &'static std::path::Path {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}
