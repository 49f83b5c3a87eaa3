//! Who a node is, and how it comes to a cluster. These calls block on the disk.

use crate::disk::{self, Disk, DiskFault, Job, Outcome, Unopened, Work};
use crate::group;
use crate::id::{CopyId, GroupId, Key, LogId, NodeId};
use crate::meta::{About, Command, Meta, Refused};
use crate::wire::{self, Frame};
use serde::{Deserialize, Serialize};

const LOG: &str = "cluster/node";

/// Why a node cannot take part.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// Its disk failed.
    #[error(transparent)]
    Disk(#[from] DiskFault),
    /// The cluster does not take it.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// It holds logs, and does not know whose they are.
    #[error(
        "{0} is there, but the node's identity, cluster/node, is missing; only an empty node can join"
    )]
    NotEmpty(String),
}

/// A node's place in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// The cluster. It has the key of the node that founded it.
    pub cluster: Key,
    /// The node's number there.
    pub node: NodeId,
}

/// Who a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// It is durable before the node asks to join. So a node that crashes meanwhile joins only once.
    pub key: Key,
    /// None until it has founded a cluster, or joined one.
    pub seat: Option<Seat>,
}

impl Identity {
    /// Reads a node's identity. A new node gets `random` as its key.
    ///
    /// # Errors
    /// Of the disk, or [`JoinError::NotEmpty`].
    pub fn open(disk: &dyn Disk, random: Key) -> Result<Self, JoinError> {
        if let Some(last) = disk::read_last(disk, LOG)? {
            return Ok(last);
        }
        match disk.list()?.into_iter().find(|log| log != LOG && log.starts_with("cluster/")) {
            Some(log) => Err(JoinError::NotEmpty(log)),
            None => Self { key: random, seat: None }.write(disk),
        }
    }

    /// Whether a disk is that of a node which has founded a cluster, or joined one. Makes nothing.
    ///
    /// # Errors
    /// Of the disk.
    pub fn is_seated(disk: &dyn Disk) -> Result<bool, DiskFault> {
        Ok(Self::seat_of(disk)?.is_some())
    }

    pub(crate) fn seat_of(disk: &dyn Disk) -> Result<Option<Seat>, DiskFault> {
        if !disk.list()?.iter().any(|log| log == LOG) {
            return Ok(None);
        }
        Ok(disk::read_last(disk, LOG)?.and_then(|of: Self| of.seat))
    }

    fn write(self, disk: &dyn Disk) -> Result<Self, JoinError> {
        disk::write_last(disk, LOG, &self)?;
        Ok(self)
    }

    /// Makes a cluster of this node alone, unless it has a seat. The meta group's log comes first. So a founder that has lost that
    /// log does not found its cluster a second time.
    ///
    /// # Errors
    /// Of the disk, or `about` is too long.
    pub fn found(self, disk: &dyn Disk, about: About) -> Result<Self, JoinError> {
        if self.seat.is_some() {
            return Ok(self);
        }
        let mut meta = Meta::default();
        let node = meta.admit(&self.key, &about)?;
        meta.apply(Command::Join(self.key, about))?;
        let copy = CopyId::of_meta(node);
        let log = LogId { group: GroupId::Meta, copy };
        let run = |work| Job { log, work }.run(disk).outcome;
        let mut store = match run(Work::Open(None)) {
            Outcome::Opened(Ok(store)) if store.last_index() <= 1 => store,
            Outcome::Opened(Err(Unopened::Disk(fault))) => return Err(fault.into()),
            // It has had a seat, and the record of that is lost.
            _ => return Err(JoinError::NotEmpty(log.to_string())),
        };
        group::found(&mut store, copy, wire::encode(&meta, Vec::new()).into());
        while let Some(work) = store.writer.work() {
            store.writer.done(run(work)).map_err(DiskFault::Failed)?;
        }
        if let Some(why) = store.writer.no_room() {
            return Err(DiskFault::NoRoom(why.to_owned()).into());
        }
        Self { seat: Some(Seat { cluster: self.key, node }), ..self }.write(disk)
    }

    /// What a node without a seat sends to any member, again and again.
    #[must_use]
    pub const fn ask(&self, about: About) -> Frame {
        Frame::Join(self.key, about)
    }

    /// Takes a frame while it asks. It has a seat afterwards if that was its welcome.
    ///
    /// # Errors
    /// Of the disk, or the cluster has refused it.
    pub fn answered(self, disk: &dyn Disk, frame: Frame) -> Result<Self, JoinError> {
        match frame {
            Frame::Welcome(key, cluster, node) if key == self.key && self.seat.is_none() => {
                // It may have begun to found a cluster of its own before.
                disk.delete(
                    &LogId { group: GroupId::Meta, copy: CopyId::of_meta(node) }.to_string(),
                )?;
                Self { seat: Some(Seat { cluster, node }), ..self }.write(disk)
            }
            Frame::Unwelcome(key, why) if key == self.key => Err(why.into()),
            _ => Ok(self),
        }
    }
}
