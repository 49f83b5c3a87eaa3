//! The subcommands that work on a data directory or a disk.

pub(crate) mod append;
#[cfg(target_os = "linux")]
pub(crate) mod bench;
pub(crate) mod bytes_json;
pub(crate) mod cost;
pub(crate) mod delete;
pub(crate) mod encoding;
pub(crate) mod holder;
pub(crate) mod inspect;
pub(crate) mod lines;
pub(crate) mod logs;
pub(crate) mod pool;
pub(crate) mod pressure;
pub(crate) mod read;
pub(crate) mod repair;
pub(crate) mod store;
pub(crate) mod truncate;
pub(crate) mod verify;
pub(crate) mod view;
