//! A band's log of parts. A large message is there once its record is in the band's own log, and that follows its last durable part.

use super::logs::append_fault;
use super::{LargeMessages, Shard, Sink, Volume};
use crate::api::{Band, Fault, NewMessage, QueueId};
use crate::boot::Time;
use crate::event::Entry;
use crate::logs::{self, Log, NotWhole, Store, Ticket};
use crate::message::{Reference, long_envelope};
use crate::reserve::{Account, Class};
use crate::state::HAS_PARTS;
use crate::task::on_other_thread;
use parking_lot::{Mutex, MutexGuard};
use plimsoll::error::{AppendError, OpenError, ReadError, Stopped};
use plimsoll::permit::Decision;
use plimsoll::{NewRecord, Offset, WriteClass};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::sleep;

/// Two parts fill the smallest file.
const PART: usize = (28 << 10) - 40;
/// The parts of one append. They fill an entry of a Raft log.
const PARTS_AT_ONCE: usize = 19;
/// Appends under way while no small messages are expected.
const UNDER_WAY: usize = 3;
/// A message that was admitted outlasts so many refusals of an append, each after a pause.
const REFUSALS_MAX: u32 = 80;
const PAUSE: Duration = Duration::from_millis(25);

/// It lasts until its band's log is opened again. Its first volume is made for the first large message.
#[derive(Debug, Default)]
pub(crate) struct PartsLog {
    volumes: Mutex<BTreeMap<u32, Volume>>,
    usage: Mutex<Usage>,
    /// The parts of a message follow one another.
    writing: tokio::sync::Mutex<()>,
}

/// Which parts are needed. Nothing of this is stored: the band's records say it.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// By its first part: a message's offset in the band, and its bytes. Some are finished.
    pub(crate) messages: BTreeMap<Offset, (Offset, u32)>,
    /// Those are all messages before this offset of the band.
    pub(crate) scanned_to: Offset,
    /// They are also all whose parts begin before this.
    pub(crate) known_to: Offset,
    writers: Vec<Weak<Offset>>,
}

impl Usage {
    /// No record that is not durable yet will name parts before this.
    pub(crate) fn settled_to(&mut self, durable: Offset) -> Offset {
        self.writers.retain(|of| of.strong_count() > 0);
        self.writers.iter().filter_map(|of| of.upgrade().map(|at| *at)).fold(durable, Offset::min)
    }
}

impl PartsLog {
    pub(crate) fn add(&self, number: u32, log: Log) -> Volume {
        let volume = Volume { number, log };
        self.volumes.lock().insert(number, volume.clone());
        volume
    }

    pub(crate) fn volume(&self, number: u32) -> Option<Volume> {
        self.volumes.lock().get(&number).cloned()
    }

    pub(crate) fn volumes(&self) -> Vec<Volume> {
        self.volumes.lock().values().cloned().collect()
    }

    pub(crate) fn last(&self) -> Option<Volume> {
        self.volumes.lock().values().next_back().cloned()
    }

    /// Whether a later volume has parts. Only then may this one be deleted, or its name could be used again.
    pub(crate) fn is_sealed(&self, number: u32) -> bool {
        self.volumes.lock().range(number + 1..).any(|(_, of)| of.log.durable() > Offset::ZERO)
    }

    pub(crate) fn is_deleted(&self, number: u32) -> bool {
        self.volume(number).is_none() && self.is_sealed(number)
    }

    /// Deletes a sealed volume. Blocks.
    pub(crate) fn delete(&self, store: &Store, volume: &Volume) -> Result<(), String> {
        self.volumes.lock().remove(&volume.number);
        let deleted = store.delete(volume.log.name().as_str());
        deleted.inspect_err(|_| drop(self.add(volume.number, volume.log.clone())))
    }

    pub(crate) fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }

    /// The bytes of all parts of a message. None if one is damaged, missing or freed. Blocks.
    pub(crate) fn read(&self, of: &Reference) -> Result<Option<Vec<u8>>, ReadError> {
        let (number, first) = Volume::locate(of.first);
        let Some(Volume { log, .. }) = self.volume(number) else { return Ok(None) };
        let mut bytes = Vec::with_capacity(of.bytes());
        let read = log.read_from(first).and_then(|mut reader| {
            let mut take = |_, _, part: NewRecord<'_>| {
                let is_own = part.headers == of.id.to_le_bytes();
                let len = if is_own { part.payload.len().min(of.bytes() - bytes.len()) } else { 0 };
                bytes.extend_from_slice(&part.payload[..len]);
                is_own && bytes.len() < of.bytes()
            };
            while reader.next_with(&mut take)? == Some(true) {}
            Ok(())
        });
        match read {
            Ok(()) => Ok((bytes.len() == of.bytes()).then_some(bytes)),
            Err(ReadError::Gone { .. } | ReadError::Damaged(_) | ReadError::Beyond { .. }) => {
                Ok(None)
            }
            Err(_) if self.is_deleted(number) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Writes parts. They are not freed while it lives, so keep it until their records are durable or have failed.
#[derive(Debug)]
pub(crate) struct PartsWriter {
    parts: Arc<PartsLog>,
    store: Store,
    account: Arc<Account>,
    large: Arc<LargeMessages>,
    /// The band's own log.
    own: Log,
    volume: u32,
    name: String,
    time: Time,
    _keeps: Arc<Offset>,
}

impl<D: Sink> Shard<D> {
    /// One for about so many bytes; without that, no volume is begun. None while the band's log is not open.
    pub(crate) fn parts_writer(
        &mut self,
        queue: QueueId,
        band: Band,
        bytes: Option<u64>,
    ) -> Option<PartsWriter> {
        let lane = self.queues.get(&queue)?.lanes.get(&band)?.open()?;
        let (parts, own, last) = (Arc::clone(&lane.parts), lane.own.clone(), lane.parts.last());
        let keeps = Arc::new(last.as_ref().map_or(Offset::ZERO, Volume::end));
        // One that has failed is opened again first.
        let is_full = |of: &Volume| {
            of.log.is_healthy()
                && bytes.is_some_and(|more| of.is_full(more, self.shared.large.volume))
        };
        let volume = last.map_or(0, |of| of.number + u32::from(is_full(&of)));
        let name = logs::parts(queue, band, volume);
        // Here, so that a cluster never makes the log of a deleted queue again. It does not block.
        if self.store.lead().is_some() && parts.volume(volume).is_none() {
            parts.add(volume, self.store.open(&name, false).ok()?);
        }
        let mut usage = parts.usage();
        // All messages since the last scan are small.
        if usage.known_to == *keeps {
            usage.scanned_to = lane.durable();
        }
        usage.writers.push(Arc::downgrade(&keeps));
        drop(usage);
        if self.state.with_parts.insert(queue) {
            self.journal.push(&Entry::Newer { kind: HAS_PARTS, queue, rest: Vec::new() }, None);
        }
        let (store, time) = (self.store.clone(), self.time.clone());
        let (account, large) = (Arc::clone(&self.shared.account), Arc::clone(&self.shared.large));
        Some(PartsWriter { parts, store, account, large, own, volume, name, time, _keeps: keeps })
    }
}

/// Whatever has become of its parts, a message without a record is not stored.
fn not_stored(why: impl ToString) -> Fault {
    Fault::Unavailable(why.to_string().into())
}

impl PartsWriter {
    pub(crate) fn is_of(&self, parts: &Arc<PartsLog>) -> bool {
        Arc::ptr_eq(&self.parts, parts)
    }

    /// Makes the volume, or opens it again after a failure.
    async fn volume(&self) -> Result<Volume, Fault> {
        let has_failed =
            |log: &Log| matches!(log.stopped(), Some(Stopped::Failed(_) | Stopped::ReadOnly(_)));
        if let Some(volume) = self.parts.volume(self.volume).filter(|of| !has_failed(&of.log)) {
            return Ok(volume);
        }
        let (store, name, own) = (self.store.clone(), self.name.clone(), self.own.clone());
        let open = move || {
            let log = store.open(&name, false);
            // The queue's deletion may have missed it. If this fails, the next start deletes it.
            if matches!(own.stopped(), Some(Stopped::Deleted)) {
                let _ = store.delete(&name);
            }
            log
        };
        match on_other_thread(open).await {
            Ok(log) => Ok(self.parts.add(self.volume, log)),
            Err(NotWhole::Open(OpenError::Disk(why))) => Err(append_fault(AppendError::Disk(why))),
            Err(why) => Err(not_stored(why)),
        }
    }

    /// Ends when all parts of the message are durable.
    pub(crate) async fn write(
        &self,
        message: &NewMessage,
        content_hash: u64,
        class: WriteClass,
    ) -> Result<Reference, Fault> {
        let _alone = self.parts.writing.lock().await;
        let volume = self.volume().await?;
        let log = &volume.log;
        let (first, envelope) = (log.tail(), long_envelope(message).unwrap_or_default().as_bytes());
        let id = (self.time.wall_ms() << 20).wrapping_add(first.0);
        let headers = &id.to_le_bytes();
        let parts = envelope.chunks(PART).chain(message.payload.chunks(PART));
        let parts = Vec::from_iter(parts.map(|payload| NewRecord { headers, payload }));
        let (mut next, mut tickets) = (first, VecDeque::<Ticket>::new());
        for some in parts.chunks(PARTS_AT_ONCE) {
            if !tickets.is_empty() && self.large.expects_small(self.time.boot_ms()) {
                // Small messages wait for one append at most, and then have the disk and the links for as long.
                let begun = self.time.elapsed();
                all_durable(&mut tickets).await?;
                sleep(self.time.elapsed().saturating_sub(begun).min(PAUSE)).await;
            } else if tickets.len() == UNDER_WAY
                && let Some(oldest) = tickets.pop_front()
            {
                oldest.await.map_err(|why| not_stored(why.reason))?;
            }
            // Other shards spend the reserve too.
            if class == WriteClass::Recovery {
                let bytes = some.iter().map(|of| of.payload.len() as u64).sum();
                self.account.balance().admit(Class::Copy, bytes, log.room())?;
            }
            tickets.push_back(append(log, next, some, class).await?);
            next = next.plus(some.len() as u64);
        }
        all_durable(&mut tickets).await?;
        let (envelope_len, payload_len) = (envelope.len(), message.payload.len());
        Ok(Reference { first: volume.place(first), id, content_hash, envelope_len, payload_len })
    }
}

async fn all_durable(tickets: &mut VecDeque<Ticket>) -> Result<(), Fault> {
    while let Some(ticket) = tickets.pop_front() {
        ticket.await.map_err(|why| not_stored(why.reason))?;
    }
    Ok(())
}

/// Each append is admitted by itself, so a large message takes no more of a disk that is filling than small ones would.
async fn append(
    log: &Log,
    at: Offset,
    parts: &[NewRecord<'_>],
    class: WriteClass,
) -> Result<Ticket, Fault> {
    let bytes = parts.iter().map(|of| (of.headers.len() + of.payload.len()) as u64).sum();
    let mut refusals = 0;
    loop {
        // A full follower would pay for them from its reserve. Only a relocation has asked for that.
        let is_unpaid = class != WriteClass::Recovery && log.has_full_follower();
        let class = if is_unpaid { WriteClass::Publish } else { class };
        let permit = match log.admit(class, bytes) {
            Decision::Admit(permit) => permit,
            Decision::Delay { wait, permit } => {
                sleep(wait).await;
                permit
            }
            Decision::Refuse(_) if refusals < REFUSALS_MAX => {
                refusals += 1;
                sleep(PAUSE).await;
                continue;
            }
            Decision::Refuse(limited) => return Err(limited.into()),
        };
        match log.append_at_async(at, permit, parts).await {
            Err(AppendError::Permit(_)) => sleep(PAUSE).await,
            staged => return staged.inspect(Ticket::start).map_err(append_fault),
        }
    }
}
