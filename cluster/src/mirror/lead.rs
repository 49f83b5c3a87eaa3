//! One term of a shard's leader: what it has staged, and who waits for that.
//!
//! Operations are staged into batches, and each batch becomes one entry, in order. So no operation takes effect without all earlier
//! ones of its term.

use super::log::Log;
use super::{Mirror, Replica, op};
use crate::TICK;
use crate::levels::Limited;
use crate::member::{Class, Member, Refusal};
use crate::net::Running;
use parking_lot::{Condvar, Mutex, MutexGuard};
use plimsoll::error::{AppendError, CommitError, CommitFailure, Outcome, Stopped};
use plimsoll::permit::Decision;
use plimsoll::{Appended, Level, LimitReason, LogName, Offset, WriteClass};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// A batch takes no more operations when it has so many bytes.
const BATCH: usize = 512 << 10;
/// Publishes are admitted while the copies have room for so many bytes.
const ROOM_MIN: usize = 1 << 20;
/// So many entries are under way at once, unless full batches wait. What comes meanwhile shares the next one.
const UNDER_WAY: u64 = 1;
/// Between two tries while the group takes nothing.
const AGAIN: Duration = Duration::from_millis(5);
/// The longest delay of a publish, just before another copy is at hard.
const DELAY_MAX: Duration = Duration::from_millis(50);
/// What a refusal tells to wait.
const HINT: Duration = Duration::from_secs(1);

/// What the other copies mean for a publish.
#[derive(Clone, Copy, Debug, Default)]
enum Verdict {
    #[default]
    Admit,
    Slow(u16),
    Limited(Limited),
    Unwritten,
}

#[derive(Debug, Default)]
pub(super) struct Staged {
    /// Where each open log ends with all that is staged.
    pub(super) ends: BTreeMap<LogName, u64>,
    /// Logs whose deletion is not applied yet.
    deleted: BTreeSet<LogName>,
    batches: VecDeque<Vec<u8>>,
    /// How many batches were proposed, and how many of them are applied.
    proposed: u64,
    confirmed: u64,
    /// How many more were applied after the term had ended.
    pub(super) applied_late: u64,
    /// Of all that are not applied.
    bytes: usize,
    /// With so many of them, appends wait.
    window: usize,
    /// Each with the number of the batch that it waits for.
    wakers: Vec<(u64, Waker)>,
    blocked: usize,
    verdict: Verdict,
    has_full_follower: bool,
    is_behind: bool,
    pub(super) has_ended: bool,
    /// It belongs to no group that runs, so nothing would be confirmed.
    pub(super) is_read_only: bool,
}

#[derive(Debug)]
struct Term {
    term: u64,
    mirror: Weak<Mirror>,
    staged: Mutex<Staged>,
    /// For threads that wait.
    confirmed: Condvar,
    /// Wakes the task that proposes.
    due: Notify,
    ended: watch::Sender<bool>,
}

/// The right to change a shard's logs, for one term. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lead(Arc<Term>);

pub(super) fn deposed() -> Stopped {
    Stopped::ReadOnly("its shard is changing its owner".into())
}

impl Lead {
    pub(super) fn new(mirror: &Arc<Mirror>, term: u64) -> Self {
        let window = usize::try_from(mirror.buffers.window).unwrap_or(usize::MAX);
        let staged = Staged { window, ..Staged::default() }.into();
        let (confirmed, due, ended) = Default::default();
        Self(Arc::new(Term { term, mirror: Arc::downgrade(mirror), staged, confirmed, due, ended }))
    }

    /// Its term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.0.term
    }

    pub(super) fn staged(&self) -> MutexGuard<'_, Staged> {
        self.0.staged.lock()
    }

    /// Whether it is over. Every change fails then.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        *self.0.ended.borrow()
    }

    /// Whether what it stages takes the reserve of another node.
    #[doc(hidden)]
    #[must_use]
    pub fn has_full_follower(&self) -> bool {
        self.staged().has_full_follower
    }

    /// Whether publishes are refused for more than the level of a disk.
    #[doc(hidden)]
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        let staged = self.staged();
        staged.is_behind
            || matches!(staged.verdict, Verdict::Limited(Limited::Memory(_) | Limited::State))
    }

    /// Waits until it is over.
    pub async fn ended(&self) {
        let _ = self.0.ended.subscribe().wait_for(|ended| *ended).await;
    }

    /// After its end: waits until this copy knows whether all that it has proposed is committed. False if it cannot know.
    #[doc(hidden)]
    pub async fn has_committed_all(&self) -> bool {
        let is_last = |of: &Self| Arc::ptr_eq(&of.0, &self.0);
        loop {
            let mirror = self.0.mirror.upgrade();
            let is_open =
                mirror.is_some_and(|of| of.state().last_lead.as_ref().is_some_and(is_last));
            let has_all = {
                let staged = self.staged();
                staged.confirmed + staged.applied_late == staged.proposed
            };
            if has_all || !is_open {
                return has_all;
            }
            sleep(TICK / 2).await;
        }
    }

    /// Whether a majority still follows it, after this call. A leader that is cut off hears of its successor only seconds later.
    pub async fn holds(&self) -> bool {
        self.probe().await.is_ok()
    }

    /// The same as a ticket.
    pub fn probe(&self) -> Ticket {
        let batch = self.stage(&mut self.staged(), |out| out.push(op::NOTHING));
        self.ticket(batch, 0, 0)
    }

    /// This copy cannot serve. Another one takes over if it can.
    pub fn fail(&self, why: String) {
        if let Some(mirror) = self.0.mirror.upgrade() {
            mirror.fail(self, why);
        }
    }

    /// The names of the shard's logs.
    #[must_use]
    pub fn logs(&self) -> Vec<String> {
        let Some(mirror) = self.0.mirror.upgrade() else { return Vec::new() };
        let state = mirror.state();
        state.logs.iter().flat_map(|logs| logs.all.keys()).map(ToString::to_string).collect()
    }

    /// Those that begin like this.
    #[doc(hidden)]
    #[must_use]
    pub fn logs_with(&self, prefix: &str) -> Vec<String> {
        let Some(mirror) = self.0.mirror.upgrade() else { return Vec::new() };
        let state = mirror.state();
        let all = state.logs.iter().flat_map(|logs| logs.all.range(Arc::<str>::from(prefix)..));
        all.map(|(name, _)| name.to_string()).take_while(|name| name.starts_with(prefix)).collect()
    }

    /// Opens a log, or makes it. Never blocks.
    ///
    /// # Errors
    /// The term is over, or this copy's files of the log are damaged or missing.
    pub fn open(&self, name: &LogName) -> Result<Log, Stopped> {
        self.try_open(name).inspect_err(|why| {
            if !matches!(why, Stopped::Deleted) {
                self.fail(format!("{name}: {why}"));
            }
        })
    }

    fn try_open(&self, name: &LogName) -> Result<Log, Stopped> {
        let mirror = self.0.mirror.upgrade().ok_or_else(deposed)?;
        let state = mirror.state();
        let mut staged = self.staged();
        if staged.has_ended {
            return Err(deposed());
        } else if staged.deleted.contains(name) {
            return Err(Stopped::Deleted);
        }
        let local = state.locals.get(name.as_str());
        if let Some(why @ Stopped::Damaged(_)) = local.and_then(|local| local.log.stopped()) {
            return Err(why);
        }
        let held = state.logs.as_ref().and_then(|logs| logs.all.get(name.as_str()));
        if let Some(why) = held.zip(local).and_then(|(held, local)| local.lacks_start(held)) {
            return Err(Stopped::ReadOnly(why.into()));
        }
        if !staged.ends.contains_key(name) {
            staged.ends.insert(name.clone(), held.map_or(0, |held| held.end));
            if held.is_none() {
                self.stage(&mut staged, |out| op::put_append(out, name, 0, [].into_iter()));
            }
        }
        drop((staged, state));
        Ok(Log::new(self.clone(), mirror, name.clone()))
    }

    /// Deletes a log, if it is there. Its name must never be used again. Blocks.
    ///
    /// # Errors
    /// The term has ended first.
    pub fn delete(&self, name: &LogName) -> Result<(), CommitError> {
        let Some(mirror) = self.0.mirror.upgrade() else { return Err(failed(false)) };
        let ticket = {
            let state = mirror.state();
            let mut staged = self.staged();
            let is_held = state.logs.iter().any(|logs| logs.all.contains_key(name.as_str()));
            let is_there = staged.ends.remove(name).is_some() || is_held;
            if !is_there || !staged.deleted.insert(name.clone()) {
                return Ok(());
            }
            let batch = self.stage(&mut staged, |out| op::put_delete(out, name));
            self.ticket(batch, 0, 0)
        };
        ticket.wait()?;
        self.staged().deleted.remove(name);
        Ok(())
    }

    /// What a publish gets that this node's own engine has decided so.
    pub fn admit(&self, own: Decision) -> Decision {
        let (own_wait, permit) = match own {
            Decision::Admit(permit) => (Duration::ZERO, permit),
            Decision::Delay { wait, permit } => (wait, permit),
            refusal @ Decision::Refuse(_) => return refusal,
        };
        let refuse = |reason, why: String| {
            Decision::Refuse(plimsoll::Limited::new(
                reason,
                WriteClass::Publish,
                Level::Hard,
                HINT,
                why,
            ))
        };
        let verdict = self.staged().verdict;
        let wait = match verdict {
            Verdict::Admit => own_wait,
            Verdict::Slow(permille) => own_wait.max(DELAY_MAX * u32::from(permille.max(1)) / 1_000),
            Verdict::Limited(why @ Limited::Memory(_)) => {
                return refuse(LimitReason::Memory, why.to_string());
            }
            Verdict::Limited(why) => return refuse(LimitReason::Disk, why.to_string()),
            Verdict::Unwritten => {
                return refuse(
                    LimitReason::Disk,
                    "the disk of the node that owns the shard cannot keep up with the writes"
                        .to_owned(),
                );
            }
        };
        if wait.is_zero() { Decision::Admit(permit) } else { Decision::Delay { wait, permit } }
    }

    /// Adds an operation, and gives the number of its batch.
    pub(super) fn stage(&self, staged: &mut Staged, put: impl FnOnce(&mut Vec<u8>)) -> u64 {
        if staged.batches.back().is_none_or(|batch| batch.len() >= BATCH) {
            staged.batches.push_back(Vec::new());
            self.0.due.notify_one();
        }
        if let Some(batch) = staged.batches.back_mut() {
            let before = batch.len();
            put(batch);
            staged.bytes += batch.len() - before;
        }
        staged.proposed + staged.batches.len() as u64
    }

    pub(super) fn ticket(&self, batch: u64, first: u64, count: u64) -> Ticket {
        Ticket { lead: self.clone(), batch, appended: Appended { first: Offset(first), count } }
    }

    /// Whether an append may be staged. If not, `waker` is woken when that may have changed.
    pub(super) fn check_room(
        staged: &mut Staged,
        waker: Option<&Waker>,
    ) -> Result<(), AppendError> {
        if staged.has_ended || staged.is_read_only {
            return Err(deposed().into());
        }
        if staged.bytes < staged.window {
            return Ok(());
        }
        staged.wakers.extend(waker.map(|waker| (0, waker.clone())));
        Err(AppendError::Busy)
    }

    /// Blocks until an entry is applied, or the term ends.
    pub(super) fn block<'a>(&self, mut staged: MutexGuard<'a, Staged>) -> MutexGuard<'a, Staged> {
        staged.blocked += 1;
        self.0.confirmed.wait(&mut staged);
        staged.blocked -= 1;
        staged
    }

    pub(super) fn block_for_room(&self) {
        let mut staged = self.staged();
        while !staged.has_ended && staged.bytes >= staged.window {
            staged = self.block(staged);
        }
    }

    /// Its next entry, of so many bytes, is applied.
    pub(super) fn confirm(&self, len: usize) {
        let mut staged = self.staged();
        (staged.confirmed, staged.bytes) = (staged.confirmed + 1, staged.bytes.saturating_sub(len));
        let confirmed = staged.confirmed;
        self.wake(staged, confirmed);
    }

    pub(super) fn end(&self) {
        let mut staged = self.staged();
        staged.has_ended = true;
        staged.batches.clear();
        self.0.ended.send_replace(true);
        self.wake(staged, u64::MAX);
    }

    fn wake(&self, mut staged: MutexGuard<'_, Staged>, to: u64) {
        staged.wakers.extract_if(.., |(batch, _)| *batch <= to).for_each(|(_, waker)| waker.wake());
        if staged.blocked > 0 {
            self.0.confirmed.notify_all();
        }
        if staged.has_ended || !staged.batches.is_empty() {
            self.0.due.notify_one();
        }
    }

    /// Proposes the batches that are due, and asks what a publish would get. Says whether the group takes nothing for the moment.
    fn offer(&self, member: &mut Member<Replica>, mirror: &Mirror) -> bool {
        let shard = mirror.shard;
        let (unwritten, untried) = {
            let state = mirror.state();
            (state.unwritten(), state.untried())
        };
        let mut staged = self.staged();
        // The next turn of the member ends this lead.
        if member.term(shard) != Some(self.0.term) {
            return true;
        }
        let mut is_busy = false;
        while let Some(len) = staged.batches.front().map(Vec::len)
            && (len >= BATCH || staged.proposed - staged.confirmed < UNDER_WAY)
        {
            // Publishes were admitted before they were staged.
            is_busy = untried > mirror.buffers.untried
                || member.admit(shard, Class::Acknowledge, len).is_err();
            let Some(batch) = staged.batches.pop_front_if(|_| !is_busy) else { break };
            staged.proposed += 1;
            let proposed = member.propose(shard, Class::Acknowledge, batch.into());
            debug_assert!(proposed.is_ok());
        }
        staged.has_full_follower = member.full_follower(shard).is_some();
        staged.is_behind = unwritten > mirror.buffers.unwritten;
        staged.verdict = match member.admit(shard, Class::Publish, ROOM_MIN) {
            Err(Refusal::Limited(why)) => Verdict::Limited(why),
            _ if staged.is_behind => Verdict::Unwritten,
            Ok(Some(permille)) => Verdict::Slow(permille),
            Ok(None) => Verdict::Admit,
            Err(_) => staged.verdict,
        };
        is_busy
    }
}

/// Brings the batches of each term to the member.
pub(super) async fn propose(mirror: Arc<Mirror>, running: Running<Replica>) {
    let mut leads = mirror.leads.subscribe();
    loop {
        leads.mark_unchanged();
        let lead = mirror.state().lead.clone();
        while let Some(lead) = lead.as_ref().filter(|lead| !lead.has_ended()) {
            let (of, at) = (lead.clone(), mirror.clone());
            match running.act(move |member| of.offer(member, &at)).await {
                None => return mirror.end_lead(&mut mirror.state()),
                Some(true) => sleep(AGAIN).await,
                Some(false) => drop(timeout(TICK, lead.0.due.notified()).await),
            }
        }
        if lead.is_none() {
            let _ = leads.changed().await;
        }
    }
}

fn failed(was_proposed: bool) -> CommitError {
    let outcome = if was_proposed { Outcome::Unknown } else { Outcome::NotWritten };
    CommitError { outcome, reason: CommitFailure::Stopped(deposed()) }
}

/// A staged append. It is ready when a majority has it on disk, and it can be read.
#[derive(Debug)]
#[must_use = "an append is durable only when its ticket says so"]
pub struct Ticket {
    lead: Lead,
    batch: u64,
    appended: Appended,
}

impl Ticket {
    /// The offset of its first record, if it takes effect.
    #[must_use]
    pub const fn expected_offset(&self) -> Offset {
        self.appended.first
    }

    fn result(&self, staged: &Staged) -> Option<Result<Appended, CommitError>> {
        if self.batch <= staged.confirmed {
            return Some(Ok(self.appended));
        }
        staged.has_ended.then(|| Err(failed(self.batch <= staged.proposed)))
    }

    /// Blocks until it is ready.
    ///
    /// # Errors
    /// The term has ended first. The error says whether the append may still take effect.
    pub fn wait(self) -> Result<Appended, CommitError> {
        let mut staged = self.lead.staged();
        loop {
            if let Some(result) = self.result(&staged) {
                return result;
            }
            staged = self.lead.block(staged);
        }
    }
}

impl Future for Ticket {
    type Output = Result<Appended, CommitError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut staged = self.lead.staged();
        if let Some(result) = self.result(&staged) {
            return Poll::Ready(result);
        }
        staged.wakers.push((self.batch, context.waker().clone()));
        Poll::Pending
    }
}
