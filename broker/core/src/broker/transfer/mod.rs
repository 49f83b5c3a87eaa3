//! Brings dead letters to the queue that their own queue names, and what a redrive moves to where it goes.
//!
//! A copy is published there, and then its source is removed. The source's shard records the transfer first, so a crash in between
//! leaves exactly one copy: after a start the copy is looked for after the recorded end of the other queue, and is published only if
//! it is not there. A transfer that fails is retried, and its error is reported meanwhile. In a cluster a
//! [`Courier`] asks the owner of another shard.
//!
//! The same task hands dead letters to a queue's [`Exchange`](crate::owner::Exchange), if it has one in place of a dead-letter queue.

mod back;

pub(super) use back::Redrive;

use super::owners::ask;
use crate::api::{Fault, Letters, NewMessage, QueueId, Seq, Waits};
use crate::boot::Time;
use crate::event::DeliveryId;
use crate::name::QueueName;
use crate::owner::{Command, Ends, Expected, Listed, Movable, Registry, Step, Taken, elsewhere};
use crate::state::Transfer;
use crate::task::{Boxed, spawn};
use std::collections::{BTreeMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::sleep;

/// How often queues with dead letters are looked for.
const EVERY: Duration = Duration::from_secs(1);
/// How long what keeps a transfer is left alone.
const AGAIN: Duration = Duration::from_secs(1);

/// What became of a copy.
pub(super) type Stored = Result<(), Fault>;

/// Asks the owners of a cluster's other shards.
pub(super) trait Courier: std::fmt::Debug + Send + Sync {
    /// Why a queue takes no publishes.
    fn refusal(&self, to: QueueId) -> Boxed<'_, Result<Option<String>, Fault>>;
    /// Gives the number of the arrival.
    fn open(&self, from: QueueId, to: QueueId) -> Boxed<'_, Result<(u64, Expected), Fault>>;
    fn publish(
        &self,
        to: QueueId,
        number: u64,
        copies: Vec<NewMessage>,
    ) -> Boxed<'_, Result<Vec<Stored>, Fault>>;
    /// Which messages have arrived. No others will.
    fn find(&self, expected: Expected) -> Boxed<'_, Result<HashSet<Seq>, Fault>>;
    /// If this fails, the arrival ends when it is overdue.
    fn end(&self, to: QueueId, number: u64) -> Boxed<'_, ()>;
}

/// What all transfers need.
#[derive(Clone, Debug)]
struct Context {
    registry: Arc<Registry>,
    courier: Option<Arc<dyn Courier>>,
    time: Time,
}

/// Ends all transfers when it is dropped, wherever they are.
#[derive(Debug)]
pub(super) struct Transfers(JoinHandle<()>, Context);

impl Drop for Transfers {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Transfers {
    pub(super) fn start(
        registry: Arc<Registry>,
        courier: Option<Arc<dyn Courier>>,
        time: Time,
    ) -> Self {
        let context = Context { registry, courier, time };
        Self(spawn(watch(context.clone())), context)
    }

    pub(super) fn mover(&self, source: Arc<Listed>) -> Mover {
        Mover::new(self.1.clone(), source)
    }

    pub(super) fn stop(&self) {
        self.0.abort();
    }
}

/// Each queue has a task of its own: one whose disk hangs holds up no other.
async fn watch(context: Context) {
    let (registry, mut tasks, mut poll) = (&context.registry, JoinSet::new(), pin!(sleep(EVERY)));
    let mut at_work: BTreeMap<QueueId, AbortHandle> = BTreeMap::new();
    let with_letters = || registry.with_letters().into_iter().map(|(_, queue)| queue).collect();
    let mut due: Vec<Arc<Listed>> = with_letters();
    loop {
        for queue in due {
            if at_work.get(&queue.id).is_none_or(AbortHandle::is_finished) {
                at_work.insert(queue.id, tasks.spawn(transfer(Mover::new(context.clone(), queue))));
            }
        }
        due = tokio::select! {
            biased;
            () = &mut poll => {
                poll.set(sleep(EVERY));
                at_work.retain(|_, task| !task.is_finished());
                with_letters()
            }
            // A message may have died just before its queue's task ended.
            Some(Ok(id)) = tasks.join_next() => {
                Vec::from_iter(registry.by_id(id).filter(|queue| queue.letters.died.lock().is_some()))
            }
            ids = registry.next_deaths() => ids.into_iter().filter_map(|id| registry.by_id(id)).collect(),
        };
    }
}

/// Moves all that a queue has to move.
async fn transfer(mut way: Mover) -> QueueId {
    while way.run().await == Letters::Waiting {
        if way.is_source_gone() {
            // The next owner may have to look for its messages.
            way.arrival = None;
            break;
        }
        sleep(AGAIN).await;
    }
    way.forget().await;
    way.source.id
}

/// One queue's way to another.
pub(super) struct Mover {
    pub(super) registry: Arc<Registry>,
    pub(super) source: Arc<Listed>,
    /// Who was told to expect something.
    target: Option<Arc<Listed>>,
    /// The number of that arrival, if the target is in another shard of a cluster.
    arrival: Option<u64>,
    courier: Option<Arc<dyn Courier>>,
    time: Time,
}

impl Mover {
    fn new(Context { registry, courier, time }: Context, source: Arc<Listed>) -> Self {
        Self { registry, source, target: None, arrival: None, courier, time }
    }

    /// None if the target's owner starts and ends together with the source's.
    fn courier(&self, target: &Listed) -> Option<&dyn Courier> {
        let is_near = self.source.owner.commands.same_channel(&target.owner.commands);
        self.courier.as_deref().filter(|_| !is_near)
    }

    /// Tells the target that messages are about to come, and gives the ends of its logs.
    async fn expect(&mut self, target: &Arc<Listed>) -> Result<Ends, Fault> {
        let from = self.source.id;
        let ends = match self.courier(target) {
            Some(courier) => {
                let (number, expected) = courier.open(from, target.id).await?;
                self.arrival = Some(number);
                expected.ends()
            }
            None => step(target, |answer| Step::Expect(from, answer)).await?,
        };
        self.target = Some(Arc::clone(target));
        Ok(ends)
    }

    /// The queue was deleted, or its shard has gone to another node.
    fn is_source_gone(&self) -> bool {
        self.registry.by_id(self.source.id).is_none_or(|of| !Arc::ptr_eq(&of, &self.source))
    }

    /// Moves letters until none is left or the rest has to wait, and reports why.
    pub(super) async fn run(&mut self) -> Letters {
        loop {
            let waiting = |fault: Fault| (Letters::Waiting, Some(fault.to_string()));
            let (letters, why) = self.step().await.unwrap_or_else(waiting);
            self.source.letters.wait(why, self.time.wall_ms());
            if letters != Letters::Moving {
                return letters;
            }
        }
    }

    /// Moves some, and says why others stay.
    async fn step(&mut self) -> Result<(Letters, Option<String>), Fault> {
        let source = Arc::clone(&self.source);
        let _alone = source.letters.mover.lock().await;
        // A step that failed may have left something open.
        let open = source.letters.moving() || self.target.is_some();
        if open && self.settle_open().await?.is_some() {
            return Ok((Letters::Moving, None));
        }
        let died = source.letters.died.lock().take();
        let Some(name) = source.letters.to() else { return self.ask_exchange(died).await };
        // Before anything is read or written: it may take nothing for long.
        let target = self.willing(&name).await?;
        match self.ask_source(Step::Take).await? {
            Taken::Open(transfer) => self.find(transfer).await.map(drop)?,
            Taken::Dead(dead) if dead.is_empty() => return Ok((Letters::Moved, None)),
            Taken::Dead(dead) => self.send(dead, target).await?,
        }
        Ok((Letters::Moving, None))
    }

    async fn ask_exchange(&self, died: Option<Seq>) -> Result<(Letters, Option<String>), Fault> {
        if self.is_source_gone() {
            return Err(elsewhere());
        }
        let mut exchange = self.source.letters.exchange.lock().await;
        // An operator may have removed the letters that it waits with.
        if died.is_none() && !self.source.has_dead() {
            *exchange = None;
            return Ok((Letters::Moved, None));
        }
        *exchange = exchange.take().or_else(|| self.registry.open_exchange(self.source.id));
        match &mut *exchange {
            Some(exchange) => Ok(exchange.take(died).await),
            None => Ok((Letters::Moved, None)),
        }
    }

    /// Ends the source's transfer, if it has one. No other begins until the guard is dropped.
    pub(super) async fn hold(mut self) -> Result<OwnedMutexGuard<()>, Fault> {
        let alone = Arc::clone(&self.source.letters.mover).lock_owned().await;
        if self.source.letters.moving() && !self.source.is_troubled() {
            self.settle_open().await?;
        }
        Ok(alone)
    }

    /// Finds out what became of what is on its way, and says how many have arrived; `None` if nothing is.
    async fn settle_open(&mut self) -> Result<Option<u64>, Fault> {
        match self.ask_source(Step::Current).await? {
            Some(transfer) => self.find(transfer).await.map(Some),
            None => {
                self.forget().await;
                Ok(None)
            }
        }
    }

    /// The same, as often as it takes: until then nothing else can move.
    async fn settle(&mut self) -> Result<Option<u64>, Fault> {
        loop {
            let fault = match self.settle_open().await {
                Ok(arrived) => return Ok(arrived),
                Err(fault) => fault,
            };
            if self.is_source_gone() || self.source.owner.commands.is_closed() {
                return Err(fault.leaves_unknown("messages were moving to another queue"));
            }
            sleep(AGAIN).await;
        }
    }

    /// The target, if it takes publishes now.
    pub(super) async fn willing(&mut self, name: &QueueName) -> Result<Arc<Listed>, Fault> {
        let target = self.registry.find(name)?;
        let refusal = match self.courier(&target) {
            Some(courier) => courier.refusal(target.id).await?,
            None => refusal(&target).await?,
        };
        let said = |why| format!("{:?} accepts no messages: {why}", name.as_str());
        refusal.map_or(Ok(target), |why| Err(Fault::Unavailable(said(why).into())))
    }

    /// Finds out what became of what was on its way, and says how many have arrived.
    async fn find(&mut self, transfer: Transfer) -> Result<u64, Fault> {
        let Transfer { to, ends, items } = transfer;
        let arrived: Vec<_> = match self.registry.by_id(to) {
            Some(target) => {
                let from = self.source.id;
                let found = match self.courier(&target) {
                    Some(courier) => courier.find(Expected::new(from, to, &ends)).await,
                    None => step(&target, |answer| Step::Find(from, ends, answer)).await,
                };
                if self.target.replace(target).is_some_and(|old| old.id != to) {
                    self.arrival = None;
                }
                let found = found?;
                items.into_iter().filter(|id| found.contains(&id.seq)).collect()
            }
            // It was deleted, and what had arrived there with it.
            None => Vec::new(),
        };
        let count = arrived.len() as u64;
        self.ask_source(|answer| Step::End(arrived, answer)).await?;
        self.forget().await;
        Ok(count)
    }

    /// Moves messages that a redrive has found to another queue.
    ///
    /// # Errors
    /// None has moved; or it is not known, as the broker stops or the queue was deleted meanwhile.
    pub(super) async fn give(
        &mut self,
        target: Arc<Listed>,
        messages: Vec<Movable>,
    ) -> Result<Given, Fault> {
        let source = Arc::clone(&self.source);
        let _alone = source.letters.mover.lock().await;
        self.settle().await.map_err(not_done)?;
        let all = messages.len();
        let ends = self.expect(&target).await?;
        let items = messages.iter().map(|one| one.item).collect();
        let departed = self.ask_source(|answer| Step::Depart(target.id, ends, items, answer)).await;
        let departed = match departed {
            Ok(departed) => departed,
            Err(fault) => {
                // Nothing was published: what has departed all the same is ready again.
                self.settle().await?;
                return Err(not_done(fault));
            }
        };
        let mut copies = Vec::with_capacity(departed.len());
        for Movable { item, copy, .. } in messages {
            copies.extend(departed.iter().any(|id| id.seq == item.id.seq).then_some(copy));
        }
        let mut given = Given { missed: (all - departed.len()) as u64, ..Given::default() };
        if departed.is_empty() {
            self.forget().await;
            return Ok(given);
        }
        let answers = self.publish(&target, copies).await;
        let answers = answers.unwrap_or_else(|fault| vec![Err(fault); departed.len()]);
        let unknown = answers.iter().any(|one| matches!(one, Err(Fault::Unknown(_))));
        let stored = departed.iter().zip(&answers).filter(|(_, answer)| answer.is_ok());
        let arrived: Vec<_> = stored.map(|(id, _)| *id).collect();
        given.moved = arrived.len() as u64;
        given.refused = answers.into_iter().filter_map(Result::err).collect();
        let ended = !unknown && self.ask_source(|answer| Step::End(arrived, answer)).await.is_ok();
        if ended {
            self.forget().await;
        } else if let Some(moved) = self.settle().await? {
            given.moved = moved;
            // Some may have arrived of which that was not known.
            let moved = usize::try_from(moved).unwrap_or(usize::MAX);
            given.refused.truncate(departed.len().saturating_sub(moved));
        }
        given.refused = given.refused.into_iter().map(not_done).collect();
        Ok(given)
    }

    async fn send(
        &mut self,
        dead: Vec<(DeliveryId, NewMessage)>,
        target: Arc<Listed>,
    ) -> Result<(), Fault> {
        let (items, copies): (Vec<_>, Vec<_>) = dead.into_iter().unzip();
        debug_assert!(self.target.is_none(), "the target was forgotten");
        let ends = self.expect(&target).await?;
        let transfer = Transfer { to: target.id, ends, items: items.clone() };
        step!("transfer_begin");
        self.ask_source(|answer| Step::Begin(transfer, answer)).await?;
        step!("transfer_publish");
        let answers = self.publish(&target, copies).await?;
        // Of one whose outcome is not known the next step finds out, as all of them stay on their way.
        if let Some(Err(fault)) = answers.iter().find(|one| matches!(one, Err(Fault::Unknown(_)))) {
            return Err(fault.clone());
        }
        let large = |answer: &Stored| {
            matches!(answer, Err(Fault::LargerThanQueue { .. } | Fault::LargerThanReady { .. }))
        };
        let mut refused = answers.iter().filter(|answer| !large(answer));
        let refused = refused.find_map(|answer| answer.as_ref().err().cloned());
        let stay = items.iter().zip(&answers).filter(|(_, answer)| large(answer));
        let stay: Vec<_> = stay.map(|(id, _)| id.seq).collect();
        let stored = items.into_iter().zip(answers).filter(|(_, answer)| answer.is_ok());
        let arrived: Vec<DeliveryId> = stored.map(|(id, _)| id).collect();
        step!("transfer_end");
        self.ask_source(|answer| Step::End(arrived, answer)).await?;
        self.ask_source(|answer| Step::Leave(stay, answer)).await?;
        self.forget().await;
        refused.map_or(Ok(()), Err)
    }

    async fn publish(
        &mut self,
        target: &Listed,
        mut copies: Vec<NewMessage>,
    ) -> Result<Vec<Stored>, Fault> {
        if let Some((number, courier)) = self.arrival.zip(self.courier(target)) {
            return courier.publish(target.id, number, copies).await;
        }
        target.classify(&mut copies, &self.time).await?;
        let all = ask(&target.owner, |answer| {
            Command::Publish(target.id, (copies, Vec::new(), Default::default()), None, answer)
        });
        Ok(all.await?.into_iter().map(|one| one.map(drop)).collect())
    }

    async fn forget(&mut self) {
        let Some(target) = self.target.take() else { return };
        let (from, arrival) = (self.source.id, self.arrival.take());
        match (self.courier(&target), arrival) {
            (Some(courier), Some(number)) => courier.end(target.id, number).await,
            // An earlier owner has opened it. It ends when it is overdue.
            (Some(_), None) => {}
            // Whoever is gone expects nothing either.
            (None, _) => drop(step(&target, |answer| Step::Forget(from, answer)).await),
        }
    }

    async fn ask_source<T>(
        &self,
        what: impl FnOnce(crate::owner::ReplyTo<T>) -> Step,
    ) -> Result<T, Fault> {
        // This node may own the shard again, and then another mover has the transfers of that term.
        if self.is_source_gone() && self.registry.by_id(self.source.id).is_some() {
            return Err(elsewhere());
        }
        step(&self.source, what).await
    }
}

/// Why a queue takes no publishes at present.
pub(super) async fn refusal(queue: &Listed) -> Result<Option<String>, Fault> {
    let explained = ask(&queue.owner, |answer| Command::explain(queue.id, answer)).await?;
    // A log that has failed is opened again by a publish. A full prefix takes what moves.
    let refuses = |why: &Waits| !matches!(why.reason, "delayed" | "storage" | "prefix_full");
    Ok(explained.publish.into_iter().find(refuses).map(|why| why.detail))
}

/// Why something was not done, once that is known.
pub(super) fn not_done(fault: Fault) -> Fault {
    match fault {
        Fault::Unknown(why) => Fault::Unavailable(why),
        other => other,
    }
}

/// What became of messages that were to move.
#[derive(Debug, Default)]
pub(super) struct Given {
    pub(super) moved: u64,
    /// They were delivered, or have left, since they were read.
    pub(super) missed: u64,
    /// Why others stay, each.
    pub(super) refused: Vec<Fault>,
}

pub(super) async fn step<T>(
    queue: &Listed,
    what: impl FnOnce(crate::owner::ReplyTo<T>) -> Step,
) -> Result<T, Fault> {
    ask(&queue.owner, |answer| Command::Transfer(queue.id, what(answer))).await
}
