//! Opening the broker's logs.

use plimsoll::error::{OpenError, Stopped};
use plimsoll::{Log, LogName, LogOptions, Node};

/// Why a log that must be whole cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum NotWhole {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// What it shows may be less than what it holds: what is not seen now must not be taken for gone.
    #[error("{log}: {why}")]
    Stopped { log: LogName, why: Stopped },
    #[error("{0}")]
    Name(String),
}

/// Opens a log that must be whole. Blocks.
///
/// # Errors
/// Of opening it, or that it shows less than it holds.
pub(crate) fn open_whole(node: &Node, name: &str, small: bool) -> Result<Log, NotWhole> {
    let name = LogName::new(name).map_err(|error| NotWhole::Name(error.to_string()))?;
    let mut options = LogOptions::default();
    options.small = small;
    let log = node.open_log(&name, options)?;
    match log.stopped() {
        Some(why) => Err(NotWhole::Stopped { log: name, why }),
        None => Ok(log),
    }
}
