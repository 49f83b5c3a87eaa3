//! What an owner keeps of a queue besides its state: its logs, what is read ahead of them, and what is wrong with them.

use super::amount::{Amount, Freed};
use super::lane_log::{LaneLog, SharedUnmoved};
use crate::api::{
    Band, Fault, NewMessage, Overflow, QueueId, QueueTotals, RESTORING, Seq, StoredMessage,
};
use crate::bounds;
use crate::catalogue::QueueMeta;
use crate::event::{DeliveredItem, DeliveryId, Place, Stamp};
use crate::logs::Log;
use crate::message::{Life, Reference};
use crate::owner::command::{Ends, Pin};
use crate::state::position::Boundary;
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How many messages are read ahead with so many bytes. Even an empty one takes memory.
pub(crate) fn ahead_messages(bytes: usize) -> usize {
    bounds::in_order_messages().min(bytes / 256)
}

/// A message that was read.
#[derive(Clone, Debug)]
pub(crate) struct Loaded {
    pub(crate) place: Place,
    pub(crate) message: StoredMessage,
    /// None if it does not expire.
    pub(crate) life: Option<Life>,
    /// A large message has only the start of its payload, until these are read.
    pub(crate) parts: Option<Box<Reference>>,
}

impl Loaded {
    /// A message that is still in memory from its publish.
    pub(crate) fn published(
        place: Place,
        seq: Seq,
        content: &NewMessage,
        at: Stamp,
        published_ms: u64,
    ) -> Self {
        let life = content.ttl_ms.map(|ttl_ms| Life { since: at, ttl_ms });
        let message = StoredMessage { seq, published_ms, content: content.clone() };
        Self { place, message, life, parts: None }
    }

    /// Its time to live is over.
    pub(crate) fn is_over(&self, now: &Stamp) -> bool {
        self.life.is_some_and(|life| life.left_ms(now) == 0)
    }

    pub(crate) fn bytes(&self) -> usize {
        let missing = self.parts.as_ref().map_or(0, |parts| parts.missing_bytes());
        self.message.content.payload.len() + self.message.content.headers_size() + missing
    }

    /// Its item for an event other than a delivery: with attempt 0.
    pub(crate) fn item(&self) -> DeliveredItem {
        let id = DeliveryId { seq: self.message.seq, place: self.place, attempt: 0 };
        DeliveredItem { id, bytes: u32::try_from(self.bytes()).unwrap_or(u32::MAX) }
    }
}

/// Never delivered messages of one band, from its cursor on, as they were read or published.
#[derive(Debug, Default)]
pub(crate) struct Ahead {
    /// Shared with a delivery from its choice until its lease.
    pub(crate) messages: VecDeque<Arc<Loaded>>,
    pub(crate) bytes: usize,
    /// The first offset after what was read, over what cannot be delivered too.
    pub(crate) next: Option<Offset>,
    /// A read is under way.
    pub(crate) loading: bool,
}

impl Ahead {
    pub(crate) fn push(&mut self, loaded: Loaded) {
        self.bytes += loaded.bytes();
        self.next = Some(loaded.place.offset.plus(1));
        self.messages.push_back(Arc::new(loaded));
    }

    pub(crate) fn pop(&mut self) -> Option<Arc<Loaded>> {
        let loaded = self.messages.pop_front()?;
        self.bytes -= loaded.bytes();
        Some(loaded)
    }

    pub(crate) fn is_full(&self, bytes: usize) -> bool {
        self.messages.len() >= ahead_messages(bytes) || self.bytes >= bytes
    }

    pub(crate) fn is_half_empty(&self, bytes: usize) -> bool {
        self.messages.len() <= ahead_messages(bytes) / 2 && self.bytes <= bytes / 2
    }

    /// Drops what is before the cursor, after a purge.
    pub(crate) fn skip_to(&mut self, cursor: Offset) {
        while self.messages.front().is_some_and(|loaded| loaded.place.offset < cursor) {
            self.pop();
        }
        if self.next.is_some_and(|next| next < cursor) {
            self.next = Some(cursor);
        }
    }

    pub(crate) fn forget(&mut self, place: Place) {
        let at = self.messages.binary_search_by_key(&place, |loaded| loaded.place);
        if let Some(loaded) = at.ok().and_then(|at| self.messages.remove(at)) {
            self.bytes -= loaded.bytes();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.messages = VecDeque::new();
        self.bytes = 0;
        self.next = None;
    }
}

/// The log of one band.
#[derive(Debug)]
pub(crate) enum LaneState {
    /// It is being opened, or is to be opened in a moment; publishes wait.
    Opening,
    Open(LaneLog),
    /// A subscription reads the log of its topic, and never writes or frees it.
    Shared(LaneLog),
}

/// One band as its owner works with it.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) log: LaneState,
    /// Its messages in the shard's log. They stay known while its own log is opened again.
    pub(crate) unmoved: SharedUnmoved,
    /// The log is on the disk, open or not.
    pub(crate) exists: bool,
    /// It was not open since the shard was loaded: what it holds is not known.
    pub(crate) unseen: bool,
    /// An append waits for the log; no other may pass it, as order is by offset.
    pub(crate) busy: bool,
    /// Appends under way, and the sum of all sizes up to the last one staged.
    pub(crate) flying: usize,
    pub(crate) total: u64,
    pub(crate) ahead: Ahead,
}

impl Lane {
    pub(crate) fn new(log: LaneState, total: u64) -> Self {
        Self {
            exists: !matches!(log, LaneState::Opening),
            unmoved: match &log {
                LaneState::Open(log) => log.unmoved.clone(),
                LaneState::Opening | LaneState::Shared(_) => SharedUnmoved::default(),
            },
            unseen: false,
            log,
            busy: false,
            flying: 0,
            total,
            ahead: Ahead::default(),
        }
    }

    /// Its own log, without the unmoved messages.
    pub(crate) fn own(&self) -> Option<&Log> {
        if let LaneState::Open(log) = &self.log { Some(&log.own) } else { None }
    }

    pub(crate) fn open(&self) -> Option<&LaneLog> {
        match &self.log {
            LaneState::Open(log) | LaneState::Shared(log) => Some(log),
            LaneState::Opening => None,
        }
    }

    /// There are messages that cannot be read before it is open.
    pub(crate) fn is_closed(&self) -> bool {
        self.exists && self.open().is_none()
    }
}

/// A log that was opened again as it had failed. It may be open and fail with the next publish, over and over.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) why: String,
    pub(crate) band: Band,
    /// Where it ended then.
    pub(crate) end: Offset,
    /// When it is forgotten if nobody publishes.
    pub(crate) until: Duration,
}

/// What unique keys keep from delivery for a moment.
#[derive(Debug, Default)]
pub(crate) struct HeldBack {
    /// All messages: some may have been replaced before a crash, or belong to a cancelled group.
    pub(crate) reads_keys: bool,
    /// Those whose replacements are being stored.
    pub(crate) replaced: BTreeSet<Place>,
    /// A receiver waits for that.
    pub(crate) is_awaited: bool,
}

/// A queue.
#[derive(Debug)]
pub(crate) struct Runtime {
    pub(crate) meta: QueueMeta,
    /// It takes groups, or may still have some.
    pub(crate) has_groups: bool,
    /// Why nothing is done here: a later version has written what is not known.
    pub(crate) newer: Option<String>,
    pub(crate) lanes: BTreeMap<Band, Lane>,
    /// Bands whose logs are there and not used, as files of the queue are missing.
    pub(crate) closed: Vec<Band>,
    pub(crate) freed: Freed,
    /// Messages that the state has already, as they were leased on their way to the disk.
    pub(crate) leased_staged: Amount,
    /// Why it cannot be read, since the last try, and when to try again.
    pub(crate) unreadable: Option<(String, Duration)>,
    /// A log that has failed, since it took nothing.
    pub(crate) failed: Option<Failed>,
    /// What happened to its messages since the start of the broker.
    pub(crate) totals: QueueTotals,
    /// How often messages were deleted that may have left error texts.
    pub(crate) deletions: u64,
    /// Of which queues dead letters are about to arrive, and where the logs ended before: they are looked for behind that.
    pub(crate) expected: BTreeMap<QueueId, Ends>,
    /// What a backup has yet to read.
    pub(crate) pin: Weak<Pin>,
    /// Alive while its deletion is under way, for which it was found empty.
    pub(crate) closing: Weak<()>,
    pub(crate) held_back: HeldBack,
    /// What its state is charged with.
    pub(crate) memory: crate::share::StateBytes,
    /// The part of that charge which changes only with the settings.
    pub(crate) settings_memory: u64,
    /// It was declared after its shard was loaded.
    pub(crate) is_newly_declared: bool,
    /// Of a subscription.
    pub(crate) topic: Option<QueueId>,
    /// Of a topic.
    pub(crate) subscriptions: Vec<QueueId>,
    /// A topic's oldest message stays only because a subscription needs it.
    pub(crate) is_held_back: bool,
    /// The boundary after a topic's oldest message, as last read. It saves a read while that message stays.
    pub(crate) oldest: Option<Boundary>,
    /// Dropping it wakes those who wait for a topic's next message.
    pub(crate) tails: Option<tokio::sync::watch::Sender<()>>,
}

impl Runtime {
    pub(crate) fn new(meta: QueueMeta) -> Self {
        Self {
            has_groups: meta.settings.groups,
            settings_memory: crate::state::memory::of_settings(&meta.settings),
            meta,
            newer: None,
            lanes: BTreeMap::new(),
            closed: Vec::new(),
            freed: Freed::default(),
            leased_staged: Amount::default(),
            unreadable: None,
            failed: None,
            totals: QueueTotals::default(),
            deletions: 0,
            expected: BTreeMap::new(),
            pin: Weak::new(),
            closing: Weak::new(),
            held_back: HeldBack::default(),
            memory: Default::default(),
            is_newly_declared: false,
            topic: None,
            subscriptions: Vec::new(),
            is_held_back: false,
            oldest: None,
            tails: None,
        }
    }

    pub(crate) const fn is_topic(&self) -> bool {
        self.meta.settings.topic.is_some()
    }

    pub(crate) const fn is_subscription(&self) -> bool {
        self.meta.settings.subscription.is_some()
    }

    /// It is served, and all its logs are open.
    pub(crate) fn is_readable(&self) -> bool {
        self.newer.is_none() && !self.is_restoring() && !self.lacks_a_log()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.strong_count() > 0
    }

    /// It has limits that what is confirmed never exceeds.
    pub(crate) fn is_strict(&self) -> bool {
        self.meta.settings.max_messages > 0
            || self.meta.settings.max_bytes > 0
            || self.drops_ready()
    }

    /// It makes room by dropping its oldest messages.
    pub(crate) fn drops(&self) -> bool {
        self.meta.settings.overflow == Overflow::DropOldest
    }

    /// It does so beyond a limit on its ready messages.
    pub(crate) fn drops_ready(&self) -> bool {
        self.drops() && self.meta.settings.limits_ready()
    }

    /// What it drops is dead, and not gone.
    pub(crate) fn keeps_dropped(&self) -> bool {
        self.meta.settings.dead_letter_queue.is_some() || self.meta.settings.dead_letter_dropped
    }

    /// A start reads its messages, for their unique keys or their groups.
    pub(crate) fn has_keys(&self) -> bool {
        !self.meta.settings.unique_key.is_empty() || self.has_groups
    }

    pub(crate) fn is_ordered(&self) -> bool {
        !self.meta.settings.ordering_key.is_empty()
    }

    pub(crate) fn is_restoring(&self) -> bool {
        self.meta.settings.restoring.is_some()
    }

    /// Refuses it until the next start, as files of it are missing, or a later version wrote them. None of its logs is used, which
    /// are of these bands: what is there and what is not belong together.
    pub(crate) fn refuse(&mut self, why: String, bands: impl Iterator<Item = Band>) {
        tracing::error!(queue = %self.meta.name, why, "a queue is not served");
        self.unreadable = Some((why, Duration::MAX));
        self.lanes.clear();
        self.closed = bands.collect();
    }

    /// None of its files is used until the next start.
    pub(crate) fn is_refused(&self) -> bool {
        self.unreadable.as_ref().is_some_and(|(_, until)| *until == Duration::MAX)
    }

    /// The bands that have a log of their own.
    pub(crate) fn bands(&self) -> impl Iterator<Item = Band> {
        self.lanes.keys().chain(&self.closed).copied().filter(|_| !self.is_subscription())
    }

    /// A log with messages is missing, or is not open.
    pub(crate) fn lacks_a_log(&self) -> bool {
        self.is_refused() || self.lanes.values().any(Lane::is_closed)
    }

    /// Why it is not known what it holds.
    pub(crate) fn unknown(&self) -> Option<Fault> {
        if !self.is_refused() && !self.lanes.values().any(|lane| lane.unseen) {
            return None;
        }
        let why = self.unreadable.as_ref().map_or("a log of the queue is not open", |(why, _)| why);
        Some(self.refusal(why))
    }

    /// What somebody gets who wants what its files hold, and why.
    pub(crate) fn refusal(&self, why: &str) -> Fault {
        if self.is_refused() {
            Fault::NotServed(why.into())
        } else {
            Fault::Unavailable(why.into())
        }
    }

    /// Why it cannot be read or written, as far as that is known.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.unreadable.as_ref().map(|(why, _)| why.clone()).or_else(|| self.unwritable())
    }

    /// Why it takes no publishes, beside limits.
    pub(crate) fn unwritable(&self) -> Option<String> {
        let closed = self.unreadable.as_ref().filter(|_| self.lacks_a_log());
        let stopped = || {
            let logs = self.lanes.values().filter_map(Lane::own);
            logs.filter_map(Log::stopped).map(|why| why.to_string()).next()
        };
        let failed = || self.failed.as_ref().map(|failed| failed.why.clone());
        let restoring = || self.is_restoring().then(|| RESTORING.to_owned());
        closed.map(|(why, _)| why.clone()).or_else(stopped).or_else(failed).or_else(restoring)
    }

    /// Forgets that a log has failed when it has taken something since, or nobody has tried for long.
    pub(crate) fn forget_failed(&mut self, now: Duration) {
        let Some(failed) = &self.failed else { return };
        let log = self.lanes.get(&failed.band).and_then(Lane::open);
        if now >= failed.until || log.is_some_and(|log| log.durable() > failed.end) {
            self.failed = None;
        }
    }

    /// Where its logs end. Those that do not exist yet are left out.
    pub(crate) fn ends(&self) -> Result<Ends, Fault> {
        if self.lacks_a_log() {
            let why = format!("a log of queue {:?} is not open", self.meta.name.as_str());
            return Err(Fault::Unavailable(why.into()));
        }
        Ok(self.open_logs().into_iter().map(|(band, log)| (band, log.durable())).collect())
    }

    /// What is behind this must stay, finished or not: dead letters may have to be looked for there.
    pub(crate) fn expected_from(&self, band: Band) -> Offset {
        let end =
            |ends: &Ends| ends.iter().find(|end| end.0 == band).map_or(Offset(0), |end| end.1);
        self.expected.values().map(end).min().unwrap_or(Offset(u64::MAX))
    }

    /// Bytes of its files, and of its messages in the shard's log.
    pub(crate) fn bytes_on_disk(&self) -> u64 {
        let logs = self.lanes.values().filter_map(Lane::open).filter(|_| !self.is_subscription());
        let own = logs.map(|log| log.own.bytes().on_disk + log.unmoved.lock().bytes());
        own.chain(self.parts_logs().map(|log| log.bytes().on_disk)).sum()
    }

    pub(crate) fn parts_logs(&self) -> impl Iterator<Item = Log> {
        self.lanes
            .values()
            .filter_map(Lane::open)
            .flat_map(|of| of.parts.volumes())
            .map(|of| of.log)
    }

    /// Its own logs that are open.
    pub(crate) fn own_logs(&self) -> impl Iterator<Item = (Band, &Log)> {
        self.lanes.iter().filter_map(|(band, lane)| Some((*band, lane.own()?)))
    }

    /// The bands that can be read.
    pub(crate) fn open_logs(&self) -> Vec<(Band, LaneLog)> {
        let open = |(band, lane): (&Band, &Lane)| Some((*band, lane.open()?.clone()));
        self.lanes.iter().filter_map(open).collect()
    }
}
