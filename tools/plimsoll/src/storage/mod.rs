//! The subcommands for a data directory or a disk that need the broker. The others are in the crate `plimsoll-log`.

#[cfg(target_os = "linux")]
pub(crate) mod bench;
pub(crate) mod checks;
pub(crate) mod pressure;

pub(crate) use plimsoll_log::storage::{
    bytes_json, holder, inspect, lines, pool, stdin, store, text, view,
};
