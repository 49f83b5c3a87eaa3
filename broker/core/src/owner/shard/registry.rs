//! Which queues there are, and their counts as their owners last told them: for lists and metrics, which wait for nobody.

use super::letters::{Exchange, Exchanges, LetterState};
use super::reserve::Blocked;
use crate::activity::{self, Concern, Figures, JobNames, Series, Surveyed, Trail};
use crate::api::{
    Counts, Explained, Fault, FullQueue, NewMessage, QueueArguments, QueueId, QueueSummary,
    QueueTotals, Seq, SubscriptionFigures, TopicFigures, Waits, Webhook,
};
use crate::audit::counted;
use crate::boot::Time;
use crate::catalogue::QueueMeta;
use crate::logs;
use crate::name::QueueName;
use crate::owner::command::{Handle, Pin, Pins};
use crate::script::{Failing, Pool, QueueScript};
use crate::share::{Charge, MemoryAccount, StateBytes, StoredBytes, Use};
use crate::state::Queue;
use crate::state::memory::{LOG, QUEUE};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Notify;

/// A queue as everybody may see it.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) id: QueueId,
    pub(crate) owner: Handle,
    revision: AtomicU64,
    ready: AtomicU64,
    in_flight: AtomicU64,
    delayed: AtomicU64,
    redelivered: AtomicU64,
    dead: AtomicU64,
    /// Since when it has had more than [`MANY_DEAD`], in Unix milliseconds.
    many_dead_ms: AtomicU64,
    /// What it counts with in [`Registry::stored`].
    bytes: AtomicU64,
    paused: AtomicBool,
    /// Since when it has refused publishes, in Unix milliseconds, and the limit that it has reached.
    full: Mutex<Option<(u64, &'static str, u64)>>,
    activity: Mutex<Activity>,
    /// Since when it cannot be read or written, in Unix milliseconds, and why.
    trouble: Mutex<Option<(u64, String)>>,
    /// Since when its balance is wrong, in Unix milliseconds, and how many messages are missing.
    missing: Mutex<Option<(u64, i64)>>,
    damaged: Mutex<Option<DamagedMessages>>,
    pub(crate) letters: LetterState,
    script: Mutex<Option<Arc<QueueScript>>>,
    webhook: Mutex<WebhookState>,
    payload_max: AtomicUsize,
    keeps_countdowns: AtomicBool,
    kind: Mutex<(Option<TopicFigures>, Option<SubscriptionFigures>)>,
}

/// The dead messages of a queue that are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DamagedMessages {
    pub(crate) first: crate::api::Seq,
    pub(crate) since_ms: u64,
    pub(crate) count: u64,
    /// Other messages wait for them.
    pub(crate) is_ordered: bool,
}

/// More dead messages of one queue raise an alert.
const MANY_DEAD: u64 = 10_000;
/// Missed messages raise an alert for an hour.
const MISSED_TOLD_MS: u64 = 3_600_000;

/// The setting, and the state of its rate.
type WebhookState = (Option<Arc<Webhook>>, u64);

#[derive(Debug, Default)]
struct Activity {
    totals: QueueTotals,
    trail: Trail,
    memory: StateBytes,
    surveyed: Surveyed,
}

impl Listed {
    fn new(meta: &QueueMeta, owner: &Handle) -> Arc<Self> {
        let QueueMeta { id, revision, ref settings, .. } = *meta;
        let subscription = settings.subscribed_to().map(|topic| SubscriptionFigures {
            topic: topic.as_str().to_owned(),
            ..Default::default()
        });
        let zero = || AtomicU64::new(0);
        Arc::new(Self {
            id,
            owner: owner.clone(),
            revision: AtomicU64::new(revision),
            ready: zero(),
            in_flight: zero(),
            delayed: zero(),
            redelivered: zero(),
            dead: zero(),
            many_dead_ms: zero(),
            bytes: zero(),
            paused: AtomicBool::new(false),
            full: Mutex::new(None),
            activity: Mutex::default(),
            trouble: Mutex::new(None),
            missing: Mutex::new(None),
            damaged: Mutex::new(None),
            letters: LetterState::default(),
            script: Mutex::new(None),
            webhook: Mutex::default(),
            payload_max: AtomicUsize::new(0),
            keeps_countdowns: AtomicBool::new(false),
            kind: Mutex::new((settings.topic.map(|_| TopicFigures::default()), subscription)),
        })
    }

    pub(crate) fn has_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed) > 0
    }

    /// Its setting `max_payload_bytes`.
    pub(crate) fn payload_max(&self) -> Option<usize> {
        Some(self.payload_max.load(Ordering::Relaxed)).filter(|max| *max > 0)
    }

    /// How long a task of Celery waits here until it is due, so that a throttle counts it when it starts.
    pub(crate) fn countdown_ms(&self, message: &NewMessage, header: &str, wall_ms: u64) -> u64 {
        if !self.keeps_countdowns.load(Ordering::Relaxed) {
            return 0;
        }
        crate::message::delay_until(message, header, wall_ms).unwrap_or(0)
    }

    pub(crate) fn webhook(&self) -> MutexGuard<'_, WebhookState> {
        self.webhook.lock()
    }

    pub(crate) fn summary(&self, name: &QueueName) -> QueueSummary {
        let (topic, subscription) = self.kind.lock().clone();
        QueueSummary {
            name: name.clone(),
            revision: self.revision.load(Ordering::Relaxed),
            counts: Counts {
                ready: self.ready.load(Ordering::Relaxed),
                in_flight: self.in_flight.load(Ordering::Relaxed),
                delayed: self.delayed.load(Ordering::Relaxed),
                redelivered: self.redelivered.load(Ordering::Relaxed),
                dead: self.dead.load(Ordering::Relaxed),
            },
            paused: self.paused.load(Ordering::Relaxed),
            trouble: self.trouble(),
            topic,
            subscription,
        }
    }

    pub(crate) fn totals(&self) -> QueueTotals {
        self.activity.lock().totals
    }

    /// `now` is as for [`Figures::new`].
    pub(crate) fn figures(&self, name: &QueueName, now: (u64, u64, u64)) -> Figures {
        let (summary, mut surveyed) = (self.summary(name), self.activity.lock().surveyed.clone());
        self.complete(&summary, &mut surveyed.explained, now);
        let activity = self.activity.lock();
        Figures::new(summary, (activity.totals, &activity.trail), surveyed, now)
    }

    /// Adds what is known only here to the reasons that its owner has given.
    pub(crate) fn complete(
        &self,
        summary: &QueueSummary,
        explained: &mut Explained,
        now: (u64, u64, u64),
    ) {
        if let Some((_, limit, max)) = self.full.lock().filter(|_| !explained.has(Concern::Full)) {
            let detail = format!("it has refused publishes, and is still near {max} ({limit})");
            explained.publish.push(Waits::new("queue_full", detail));
        }
        if let Some((_, missing)) = *self.missing.lock() {
            let detail = format!(
                "its balance lacks {}",
                counted(missing.unsigned_abs(), "confirmed message")
            );
            explained.also.push(Waits::new("balance", detail));
        }
        if let Some(SubscriptionFigures { missed, missed_ms: Some(at_ms), .. }) =
            summary.subscription
            && now.2 < at_ms.saturating_add(MISSED_TOLD_MS)
        {
            let missed = counted(missed, "message");
            let detail = format!(
                "the subscription is behind its topic's retention, and has missed {missed} so far"
            );
            explained.also.push(Waits::new("missed", detail));
        }
        let letters = self.letters.waits();
        explained.dead_letters.extend(letters.map(|(_, why)| Waits::new("dead_letter_queue", why)));
        let activity = self.activity.lock();
        explained.also.extend(activity::trends(summary, &activity.trail, &activity.surveyed, now));
    }

    /// Its last day or its last ten minutes, and the second at which its history began.
    pub(crate) fn series(&self, second: u64, step: u64, is_day: bool) -> (Series, Option<u64>) {
        let trail = &self.activity.lock().trail;
        (
            if is_day { trail.day_series(second, step) } else { trail.series(second, step) },
            trail.began(),
        )
    }

    pub(crate) fn script(&self) -> Option<Arc<QueueScript>> {
        self.script.lock().clone()
    }

    /// A script that stays the same keeps its failures.
    fn configure(&self, pool: &Arc<Pool>, meta: &QueueMeta) {
        let settings = &meta.settings;
        self.payload_max.store(meta.settings.max_payload_bytes, Ordering::Relaxed);
        let takes_delays = settings.ordering_key.is_empty() && settings.delay_header.is_none();
        self.keeps_countdowns
            .store(takes_delays && !settings.throttles.is_empty(), Ordering::Relaxed);
        self.letters.set(settings);
        self.webhook().0 = settings.webhook.clone().map(Arc::from);
        let mut script = self.script.lock();
        if script.as_deref().map(QueueScript::source) != settings.on_enqueue.as_deref() {
            let new = |source| Arc::new(QueueScript::new(Arc::clone(pool), source));
            *script = settings.on_enqueue.clone().map(new);
        }
    }

    /// Runs the queue's script on messages that enter it. Without a script they keep their attributes.
    pub(crate) async fn classify(
        &self,
        messages: &mut [NewMessage],
        time: &Time,
    ) -> Result<(), Fault> {
        match self.script() {
            // The box keeps the future of every other publish small.
            Some(script) => Box::pin(script.classify(messages, time.wall_ms())).await,
            None => Ok(()),
        }
    }

    /// It cannot be read or written: its counts are not known.
    pub(crate) fn is_troubled(&self) -> bool {
        self.trouble.lock().is_some()
    }

    /// Why the queue cannot be read or written.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().as_ref().map(|(_, why)| why.clone())
    }
}

#[derive(Debug, Default)]
struct Queues {
    by_name: BTreeMap<QueueName, Arc<Listed>>,
    by_id: HashMap<QueueId, (QueueName, Arc<Listed>)>,
}

impl Queues {
    fn insert(&mut self, name: &QueueName, listed: Arc<Listed>) {
        self.by_id.insert(listed.id, (name.clone(), Arc::clone(&listed)));
        self.by_name.insert(name.clone(), listed);
    }
}

/// All queues.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    queues: RwLock<Queues>,
    pub(crate) arguments: OnceLock<Arc<dyn QueueArguments>>,
    pub(crate) exchanges: OnceLock<Weak<dyn Exchanges>>,
    /// Queues with an exchange in which messages have just died.
    deaths: (Mutex<BTreeSet<QueueId>>, Notify),
    /// The shards that refuse workers, and why. Each data directory has its own, so a number may be here twice.
    blocked: Mutex<Vec<(u8, Blocked)>>,
    /// The highest `max_payload_bytes` since the start.
    pub(crate) highest_payload_max: AtomicUsize,
    pub(crate) scripts: Arc<Pool>,
    pub(crate) memory: Arc<MemoryAccount>,
    pub(crate) tenancy: Arc<crate::share::Tenancy>,
    pub(crate) holders: super::holders::Holders,
    pub(crate) progress: super::progress::ProgressMemory,
    /// They stay when another node takes a queue over.
    pub(crate) jobs: Mutex<JobNames>,
    trails: Mutex<Option<Charge>>,
    /// A node of the cluster is away, and may still give deliveries back.
    pub(crate) awaits_node: AtomicBool,
    /// Set until all nodes of the cluster are known to read format 4.
    pub(crate) awaits_format_4: AtomicBool,
    /// The retention for all queues, once it applies.
    pub(crate) retention_ms: OnceLock<u64>,
    /// Set if any prefix has a bound.
    pub(crate) stored: OnceLock<StoredBytes>,
    /// Those of the backup that runs.
    pub(crate) pins: Mutex<Weak<Pins>>,
}

impl Registry {
    pub(crate) fn new(memory: Arc<MemoryAccount>) -> Self {
        let (progress, jobs) =
            (super::progress::ProgressMemory::new(&memory), JobNames::new(&memory));
        Self { progress, jobs: Mutex::new(jobs), memory, ..Self::default() }
    }

    pub(crate) fn has_dead_letter_exchange(&self, queue: &QueueName) -> bool {
        self.arguments.get().is_some_and(|all| all.has(queue, "x-dead-letter-exchange"))
    }

    pub(crate) fn may_have_format_3(&self) -> bool {
        self.awaits_format_4.load(Ordering::Relaxed)
    }

    pub(in crate::owner) fn pin(&self, id: QueueId) -> Option<Arc<Pin>> {
        let pins = self.pins.lock().upgrade()?;
        pins.lock().get(&id).cloned()
    }

    fn read(&self) -> parking_lot::RwLockReadGuard<'_, Queues> {
        self.queues.read()
    }

    fn write(&self) -> parking_lot::RwLockWriteGuard<'_, Queues> {
        self.queues.write()
    }

    pub(crate) fn find(&self, name: &QueueName) -> Result<Arc<Listed>, Fault> {
        self.read().by_name.get(name).cloned().ok_or_else(|| Fault::NoQueue(name.clone()))
    }

    /// A queue is there, or has another revision.
    pub(crate) fn put(&self, meta: &QueueMeta, owner: &Handle) {
        self.highest_payload_max.fetch_max(meta.settings.max_payload_bytes, Ordering::Relaxed);
        self.tenancy.add_queue(meta.id.0, meta.name.as_str(), meta.settings.restoring.is_some());
        let mut queues = self.write();
        if let Some(listed) = queues.by_name.get(&meta.name).filter(|listed| listed.id == meta.id) {
            listed.revision.store(meta.revision, Ordering::Relaxed);
            listed.configure(&self.scripts, meta);
            return;
        }
        let listed = Listed::new(meta, owner);
        listed.configure(&self.scripts, meta);
        queues.insert(&meta.name, listed);
    }

    pub(crate) fn remove(&self, name: &QueueName) {
        let mut queues = self.write();
        if let Some(listed) = queues.by_name.remove(name) {
            queues.by_id.remove(&listed.id);
            self.tenancy.remove_queue(listed.id.0);
            self.jobs.lock().remove_queue(listed.id);
            self.count_stored(name, &listed, || 0);
        }
    }

    fn count_stored(&self, name: &QueueName, listed: &Listed, bytes: impl FnOnce() -> u64) {
        if let Some(stored) = self.stored.get() {
            let bytes = bytes();
            stored.change(name.as_str(), listed.bytes.swap(bytes, Ordering::Relaxed), bytes);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.read().by_name.len()
    }

    /// What tenants have in flight beyond their largest share of `max`. A failover can bring that, and it must not stop the others.
    #[cold]
    pub(crate) fn excess_in_flight(&self, max: u64) -> u64 {
        let (queues, mut held) = (self.read(), BTreeMap::<_, u64>::new());
        for (name, queue) in &queues.by_name {
            if let count @ 1.. = queue.in_flight.load(Ordering::Relaxed)
                && let Some(prefix) = self.tenancy.prefix_of(name.as_str())
            {
                *held.entry(prefix).or_default() += count;
            }
        }
        held.values().map(|of| of.saturating_sub(crate::share::room(0, max))).sum()
    }

    /// How many more messages the tenant of a queue may have in flight, if the queue has so many and so many are `free`.
    #[cold]
    pub(crate) fn room_in_flight(&self, queue: &QueueName, in_flight: u64, free: u64) -> u64 {
        let others = self.sum_of_tenant(queue, &|listed| listed.in_flight.load(Ordering::Relaxed));
        others.map_or(free, |others| crate::share::room(in_flight + others, free))
    }

    /// One kind of the state of a tenant's other queues. None if the queue has no tenant.
    #[cold]
    pub(crate) fn tenant_memory(
        &self,
        queue: &QueueName,
        kind: fn(StateBytes) -> u64,
    ) -> Option<u64> {
        let empty = StateBytes { entries: 0, queues: QUEUE + LOG };
        self.sum_of_tenant(queue, &|listed| kind(listed.activity.lock().memory.plus(empty)))
    }

    fn sum_of_tenant(&self, queue: &QueueName, amount: &dyn Fn(&Listed) -> u64) -> Option<u64> {
        let prefix = self.tenancy.prefix_of(queue.as_str())?;
        let is_own = self.tenancy.under(prefix);
        let queues = self.read();
        let own = queues.by_name.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let others = own
            .take_while(|(name, _)| name.as_str().starts_with(prefix))
            .filter(|(name, _)| *name != queue && is_own(name.as_str()));
        Some(others.map(|(_, listed)| amount(listed)).sum())
    }

    pub(crate) fn count_by_shard(&self) -> [usize; logs::SHARDS as usize] {
        let mut counts = [0; logs::SHARDS as usize];
        self.read()
            .by_id
            .keys()
            .for_each(|id| counts[usize::from(logs::shard(*id, logs::SHARDS))] += 1);
        counts
    }

    /// What an owner says to those who ask for a queue that it does not have: it was deleted, or its number is not known.
    pub(crate) fn no_queue(&self, id: QueueId) -> Fault {
        match self.read().by_id.get(&id) {
            Some((name, _)) => Fault::NoQueue(name.clone()),
            None => Fault::Invalid(format!("queue {id} was deleted").into()),
        }
    }

    /// An owner tells a queue's counts, and what happened to its messages up to this second of elapsed time.
    pub(crate) fn report(
        &self,
        id: QueueId,
        state: &Queue,
        runtime: &super::Runtime,
        (second, time): (u64, &Time),
    ) {
        let (queues, counts) = (self.read(), state.delivery_counts());
        let Some((name, listed)) = queues.by_id.get(&id) else { return };
        self.count_stored(name, listed, || {
            let counts = state.counts();
            let bytes = state.bytes() + (counts.stored() + counts.dead) * StoredBytes::OVERHEAD;
            if runtime.is_subscription() { 0 } else { bytes }
        });
        if !runtime.meta.settings.is_queue() {
            *listed.kind.lock() = runtime.figures(state);
        }
        listed.ready.store(counts.ready, Ordering::Relaxed);
        listed.in_flight.store(counts.in_flight, Ordering::Relaxed);
        listed.delayed.store(counts.delayed, Ordering::Relaxed);
        listed.redelivered.store(counts.redelivered, Ordering::Relaxed);
        let dead_before = listed.dead.swap(counts.dead, Ordering::Relaxed);
        if dead_before + counts.dead > 0 {
            let is_ordered = runtime.is_ordered();
            *listed.damaged.lock() = state.damaged().map(|(first, since_ms, count)| {
                DamagedMessages { first, since_ms, count, is_ordered }
            });
        }
        if counts.dead > MANY_DEAD && dead_before <= MANY_DEAD {
            listed.many_dead_ms.store(time.wall_ms(), Ordering::Relaxed);
        }
        listed.paused.store(state.paused(), Ordering::Relaxed);
        listed.letters.moving.store(state.transfer().is_some(), Ordering::Relaxed);
        let mut activity = listed.activity.lock();
        let totals = runtime.totals;
        (activity.totals, activity.memory) = (totals, runtime.memory);
        let count = queues.by_id.len();
        let steps = (activity::step(count), || activity::day_step(count, self.memory.limit()));
        activity.trail.note(second, steps, &totals, counts.ready);
    }

    /// Another node owns a queue, so nothing is known of it here.
    pub(crate) fn forget(&self, meta: &QueueMeta) {
        let mut queues = self.write();
        let Some(old) = queues.by_id.get(&meta.id).map(|(_, old)| Arc::clone(old)) else { return };
        self.count_stored(&meta.name, &old, || 0);
        let listed = Listed::new(meta, &old.owner);
        listed.revision.store(old.revision.load(Ordering::Relaxed), Ordering::Relaxed);
        *listed.letters.to.lock() = old.letters.to();
        *listed.script.lock() = old.script();
        // Any node checks signatures, not only the owner.
        listed.webhook().clone_from(&old.webhook());
        listed.payload_max.store(old.payload_max().unwrap_or(0), Ordering::Relaxed);
        queues.insert(&meta.name, listed);
    }

    pub(crate) fn report_surveyed(&self, id: QueueId, mut surveyed: Surveyed) {
        if let Some((_, listed)) = self.read().by_id.get(&id) {
            let last = &mut listed.activity.lock().surveyed;
            if surveyed.explained.problems().any(|(concern, _)| last.explained.has(concern)) {
                surveyed.concerned_since_ms = last.concerned_since_ms;
            }
            *last = surveyed;
        }
    }

    /// The seconds between two points of a queue's history.
    pub(crate) fn step(&self) -> u64 {
        activity::step(self.len())
    }

    pub(crate) fn day_step(&self) -> u64 {
        activity::day_step(self.len(), self.memory.limit())
    }

    pub(crate) fn charge_trails(&self) {
        let bytes = self.all().iter().map(|(_, listed)| listed.activity.lock().trail.bytes()).sum();
        *self.trails.lock() = Some(self.memory.charge(Use::History, bytes));
    }

    /// All queues at a glance, by name.
    pub(crate) fn figures(&self, time: &Time) -> Vec<Figures> {
        let now = (time.elapsed().as_secs(), self.step(), time.wall_ms());
        self.all().iter().map(|(name, listed)| listed.figures(name, now)).collect()
    }

    /// A copy, by name: a declaration that waits for the lock would hold up every publish.
    pub(crate) fn all(&self) -> Vec<(QueueName, Arc<Listed>)> {
        self.read().by_name.iter().map(|(name, of)| (name.clone(), of.clone())).collect()
    }

    /// What happened to the messages of each queue, by name.
    pub(crate) fn totals(&self) -> Vec<(QueueName, QueueTotals)> {
        let queues = self.read();
        queues.by_name.iter().map(|(name, of)| (name.clone(), of.totals())).collect()
    }

    pub(crate) fn with_scripts(&self) -> Vec<(QueueId, QueueName)> {
        let queues = self.read();
        let scripted = queues.by_name.iter().filter(|(_, listed)| listed.script().is_some());
        scripted.map(|(name, listed)| (listed.id, name.clone())).collect()
    }

    /// Queues whose scripts failed lately, by name.
    pub(crate) fn failing_scripts(&self, now_ms: u64) -> Vec<(QueueName, Failing)> {
        let queues = self.read();
        let failing = queues.by_name.iter().filter_map(|(name, listed)| {
            listed.script()?.failing(now_ms).map(|failing| (name.clone(), failing))
        });
        failing.collect()
    }

    pub(crate) fn by_id(&self, id: QueueId) -> Option<Arc<Listed>> {
        self.read().by_id.get(&id).map(|(_, listed)| Arc::clone(listed))
    }

    /// Some queue names this one as its dead-letter queue.
    pub(crate) fn takes_letters(&self, name: &QueueName) -> bool {
        !self.sending_letters_to(name).is_empty()
    }

    pub(crate) fn sending_letters_to(&self, name: &QueueName) -> Vec<QueueName> {
        let all = self.read();
        let sends =
            all.by_id.values().filter(|(_, queue)| queue.letters.to.lock().as_ref() == Some(name));
        sends.map(|(source, _)| source.clone()).collect()
    }

    /// Queues whose dead messages are to be moved, are on their way, or wait.
    pub(crate) fn with_letters(&self) -> Vec<(QueueName, Arc<Listed>)> {
        let is_busy = |queue: &Listed| queue.letters.moving() || queue.letters.waits().is_some();
        let mut all = Vec::new();
        for (name, queue) in self.read().by_id.values() {
            if is_busy(queue) || queue.has_dead() {
                all.push((name.clone(), Arc::clone(queue)));
            }
        }
        // The exchanges have a lock of their own.
        all.retain(|(name, queue)| {
            is_busy(queue) || queue.letters.to().is_some() || self.has_dead_letter_exchange(name)
        });
        all
    }

    /// None unless the queue has a dead-letter exchange, and AMQP is served.
    pub(crate) fn open_exchange(&self, id: QueueId) -> Option<Box<dyn Exchange>> {
        let name = self.read().by_id.get(&id)?.0.clone();
        let exchanges = self.exchanges.get()?.upgrade()?;
        self.has_dead_letter_exchange(&name).then(|| exchanges.of(name))
    }

    /// An exchange gets a letter at once, because it is how AMQP's clients delay a message. A queue gets its letters in batches.
    pub(super) fn note_death(&self, name: &QueueName, seq: Seq) {
        if self.has_dead_letter_exchange(name)
            && let Ok(queue) = self.find(name)
        {
            queue.letters.note_death(seq);
            self.deaths.0.lock().insert(queue.id);
            self.deaths.1.notify_one();
        }
    }

    pub(crate) async fn next_deaths(&self) -> BTreeSet<QueueId> {
        self.deaths.1.notified().await;
        std::mem::take(&mut self.deaths.0.lock())
    }

    /// An owner tells that a queue refuses publishes, by which limit and since when; or that it has room again.
    pub(crate) fn report_full(&self, id: QueueId, full: Option<(u64, &'static str, u64)>) {
        if let Some((_, listed)) = self.read().by_id.get(&id) {
            *listed.full.lock() = full;
        }
    }

    pub(crate) fn full(&self) -> Vec<FullQueue> {
        let queues = self.read();
        let full = queues.by_name.iter().filter_map(|(name, listed)| {
            let full = *listed.full.lock();
            let (since_ms, limit, max) = full?;
            Some(FullQueue { name: name.clone(), since_ms, limit, max })
        });
        full.collect()
    }

    /// An owner tells why a queue cannot be read or written, or that it can. The time stays that of the first word.
    pub(crate) fn report_trouble(&self, id: QueueId, why: Option<&str>, now_ms: u64) {
        let queues = self.read();
        let Some((_, listed)) = queues.by_id.get(&id) else { return };
        let mut trouble = listed.trouble.lock();
        let since = trouble.as_ref().map_or(now_ms, |(since, _)| *since);
        *trouble = why.map(|why| (since, why.to_owned()));
    }

    /// An owner tells that its shard has begun, or ceased, to refuse workers.
    pub(crate) fn report_blocked(&self, shard: u8, before: Option<Blocked>, now: Option<Blocked>) {
        let mut all = self.blocked.lock();
        if let Some(at) =
            all.iter().position(|(own, cause)| (*own, Some(*cause)) == (shard, before))
        {
            all.remove(at);
        }
        all.extend(now.map(|cause| (shard, cause)));
    }

    pub(crate) fn blocked_shards(&self) -> Vec<(u8, Blocked)> {
        self.blocked.lock().clone()
    }

    /// Queues that cannot be read or written, by name: why, and since when.
    pub(crate) fn troubled(&self) -> Vec<(QueueName, String, u64)> {
        let queues = self.read();
        let troubled = queues.by_name.iter().filter_map(|(name, listed)| {
            let (since, why) = listed.trouble.lock().clone()?;
            Some((name.clone(), why, since))
        });
        troubled.collect()
    }

    /// An owner has checked a queue's balance. Says whether the number has changed.
    pub(crate) fn report_missing(&self, id: QueueId, missing: i64, now_ms: u64) -> bool {
        let queues = self.read();
        let Some((name, listed)) = queues.by_id.get(&id) else { return false };
        let mut known = listed.missing.lock();
        let (since_ms, before) = known.unwrap_or((now_ms, 0));
        if missing != 0 && missing != before {
            tracing::error!(queue = %name, missing, "confirmed messages are missing; the queue keeps its files until `plimsoll queue reconcile`");
        }
        *known = (missing != 0).then_some((since_ms, missing));
        missing != before
    }

    /// Queues with many dead messages, by name: how many, and since when.
    pub(crate) fn with_many_dead(&self) -> Vec<(QueueName, u64, u64)> {
        let queues = self.read();
        let many = queues.by_name.iter().filter_map(|(name, listed)| {
            let [dead, since_ms] =
                [&listed.dead, &listed.many_dead_ms].map(|one| one.load(Ordering::Relaxed));
            (dead > MANY_DEAD).then(|| (name.clone(), dead, since_ms))
        });
        many.collect()
    }

    /// Queues with damaged messages, by name.
    pub(crate) fn with_damaged(&self) -> Vec<(QueueName, DamagedMessages)> {
        let queues = self.read();
        queues
            .by_name
            .iter()
            .filter_map(|(name, listed)| Some((name.clone(), (*listed.damaged.lock())?)))
            .collect()
    }

    /// Queues whose balance is wrong, by name: how many messages are missing, and since when.
    pub(crate) fn unbalanced(&self) -> Vec<(QueueName, i64, u64)> {
        let queues = self.read();
        let unbalanced = queues.by_name.iter().filter_map(|(name, listed)| {
            listed.missing.lock().map(|(since_ms, missing)| (name.clone(), missing, since_ms))
        });
        unbalanced.collect()
    }

    pub(crate) fn list(&self, after: Option<&str>, max: usize) -> Vec<QueueSummary> {
        let queues = self.read();
        // By bytes: what follows a name that cannot be one is well defined, too.
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let listed = queues.by_name.range::<str, _>((from, Bound::Unbounded)).take(max);
        listed.map(|(name, listed)| listed.summary(name)).collect()
    }
}
