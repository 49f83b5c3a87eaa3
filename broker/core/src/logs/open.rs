//! Opening the broker's logs.

use super::damage::Repairs;
use plimsoll::error::{OpenError, Stopped};
use plimsoll::{Log, LogName, LogOptions, Node, Offset};
use plimsoll_cluster::mirror::Lead;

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

/// Opens a log that must be whole, and repairs damage at its end. Blocks.
///
/// # Errors
/// Of opening it, or that it shows less than it holds.
pub(crate) fn open_whole(node: &Node, name: &str, small: bool) -> Result<Log, NotWhole> {
    open(node, name, (small, true), Offset::ZERO)
}

pub(super) fn open(
    node: &Node,
    name: &str,
    (small, create): (bool, bool),
    known_end: Offset,
) -> Result<Log, NotWhole> {
    let name = LogName::new(name).map_err(|error| NotWhole::Name(error.to_string()))?;
    let mut options = LogOptions::default();
    (options.create, options.known_end) = (create, known_end);
    // A side log must take any message, and on a small disk only the largest files do.
    options.small = small && !name.as_str().starts_with(super::SIDE);
    // The reserve compares the sizes of the small logs with those of snapshots and copies, which are plain.
    options.compress = !small;
    let mut repairs = Repairs::default();
    loop {
        let log = node.open_log(&name, options.clone())?;
        let repaired = match log.stopped() {
            None => return Ok(log),
            Some(Stopped::Damaged(damage)) => {
                repairs.repair(&log, damage, Some(node)).map_err(Stopped::from)
            }
            Some(why) => Err(why),
        };
        repaired.map_err(|why| NotWhole::Stopped { log: name.clone(), why })?;
    }
}

/// Where a shard's owner has its logs.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    /// In the engine of this node.
    Local(Node),
    /// On all copies of the shard, for one term. The log is any of this node's engine, which is asked for permits.
    Replicated(Lead, Log),
}

impl Store {
    /// None without a cluster.
    pub(crate) const fn lead(&self) -> Option<&Lead> {
        if let Self::Replicated(lead, _) = self { Some(lead) } else { None }
    }

    /// As [`open_whole`].
    pub(crate) fn open(&self, name: &str, small: bool) -> Result<super::Log, NotWhole> {
        self.open_known(name, small, Offset::ZERO)
    }

    /// The same for a log that is known to have reached `end`. Damage before that never passes for a torn write.
    pub(crate) fn open_known(
        &self,
        name: &str,
        small: bool,
        end: Offset,
    ) -> Result<super::Log, NotWhole> {
        match self {
            Self::Local(node) => open(node, name, (small, true), end).map(super::Log::Local),
            Self::Replicated(lead, gate) => {
                let log = LogName::new(name).map_err(|error| NotWhole::Name(error.to_string()))?;
                let opened = lead.open(&log).map_err(|why| NotWhole::Stopped { log, why })?;
                Ok(super::Log::Replicated(opened, gate.clone()))
            }
        }
    }

    /// Deletes a log, if it is there. Blocks.
    pub(crate) fn delete(&self, name: &str) -> Result<(), String> {
        let name = LogName::new(name).map_err(|error| error.to_string())?;
        match self {
            Self::Local(node) => match node.delete_log(&name) {
                Ok(()) | Err(OpenError::Missing(_)) => Ok(()),
                Err(error) => Err(error.to_string()),
            },
            Self::Replicated(lead, _) => lead.delete(&name).map_err(|error| error.to_string()),
        }
    }

    /// Whether the shard is another node's by now.
    pub(crate) fn is_deposed(&self) -> bool {
        matches!(self, Self::Replicated(lead, _) if lead.has_ended())
    }

    /// Waits for that.
    pub(crate) async fn deposed(&self) {
        match self {
            Self::Local(_) => std::future::pending().await,
            Self::Replicated(lead, _) => lead.ended().await,
        }
    }
}
