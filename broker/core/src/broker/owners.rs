//! The tasks of all shards, and how they are asked.

use crate::api::Fault;
use crate::catalogue::QueueMeta;
use crate::owner::{Change, Command, Handle, LargeMessages, stopping};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

#[derive(Debug)]
pub(super) struct Owners {
    /// By directory, then shard.
    pub(super) all: Vec<Handle>,
    pub(super) large: Arc<LargeMessages>,
    shards: u8,
    stopping: AtomicBool,
}

impl Owners {
    pub(super) const fn new(all: Vec<Handle>, large: Arc<LargeMessages>, shards: u8) -> Self {
        Self { all, large, shards, stopping: AtomicBool::new(false) }
    }

    pub(super) fn refuse_work(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    pub(super) fn check_running(&self) -> Result<(), Fault> {
        if self.stopping.load(Ordering::Acquire) { Err(stopping()) } else { Ok(()) }
    }

    pub(super) fn of(&self, meta: &QueueMeta) -> Result<&Handle, Fault> {
        let shard = crate::logs::shard(meta.id, self.shards);
        let at =
            usize::from(meta.settings.data_dir) * usize::from(self.shards) + usize::from(shard);
        self.all
            .get(at)
            .ok_or_else(|| Fault::Unavailable("the queue's directory is missing".into()))
    }
}

/// Where an owner answers.
pub(super) type Told<T> = oneshot::Receiver<Result<T, Fault>>;

/// Tells an owner of a change, and gives where it answers. Waits for nothing.
pub(super) fn tell<T>(
    owner: &Handle,
    change: impl FnOnce(crate::owner::ReplyTo<T>) -> Change,
) -> Result<Told<T>, Fault> {
    let (answer, told) = oneshot::channel();
    owner.declared.send(change(answer)).map_err(|_| stopping())?;
    Ok(told)
}

pub(super) async fn answered<T>(told: Told<T>) -> Result<T, Fault> {
    told.await.unwrap_or_else(|_| Err(Fault::Unknown("the queue's shard did not respond".into())))
}

/// Asks an owner. What it does not answer may have been done.
pub(super) async fn ask<T>(
    owner: &Handle,
    command: impl FnOnce(crate::owner::ReplyTo<T>) -> Command,
) -> Result<T, Fault> {
    let (answer, told) = oneshot::channel();
    let sent = owner.commands.send(command(answer)).await;
    sent.map_err(|_| stopping())?;
    answered(told).await
}
