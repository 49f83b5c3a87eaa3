//! The one task that owns a member. It never blocks: jobs and frames go to tasks of their own.

use super::ProposeError;
use super::greeting::Greeter;
use super::jobs::Jobs;
use super::links::{Arrived, Links};
use crate::disk::Done;
use crate::group::Machine;
use crate::id::{Position, ShardId};
use crate::levels::Label;
use crate::member::{Class, Event, Member, Request, RequestError};
use crate::meta::Command;
use bytes::Bytes;
use plimsoll::Node;
use plimsoll::clock::{Clock, SystemClock};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinError;

/// The most frames, and the most calls, of one turn.
const TURN_MAX: usize = 256;

pub(super) type Proposer = oneshot::Sender<Result<Position, ProposeError>>;
pub(super) type Requester = oneshot::Sender<Result<u64, RequestError>>;
pub(super) type Act<M> = Box<dyn FnOnce(&mut Member<M>) + Send>;

pub(super) enum Call<M> {
    Propose(ShardId, Class, Bytes, Proposer),
    Request(Command, Requester),
    Act(Act<M>),
    Stop,
}

pub(super) struct Driver<M> {
    member: Member<M>,
    links: Links,
    greeter: Arc<Greeter>,
    jobs: Jobs,
    proposers: BTreeMap<ShardId, VecDeque<(Position, Proposer)>>,
    requesters: BTreeMap<Request, Requester>,
    /// That of the meta group.
    revision: watch::Sender<u64>,
    is_ending: bool,
}

impl<M: Machine> Driver<M> {
    pub(super) fn new(
        member: Member<M>,
        engine: Node,
        links: Links,
        greeter: Arc<Greeter>,
        revision: watch::Sender<u64>,
    ) -> Self {
        let (jobs, (proposers, requesters)) = (Jobs::new(engine), Default::default());
        Self { member, links, greeter, jobs, proposers, requesters, revision, is_ending: false }
    }

    /// Until it is stopped, its node has left, or nobody can call it any more.
    pub(super) async fn run(
        mut self,
        mut arrived: mpsc::UnboundedReceiver<Arrived>,
        mut called: mpsc::Receiver<Call<M>>,
    ) {
        let (mut frames, mut calls) = (Vec::new(), Vec::new());
        let mut timer = std::pin::pin!(tokio::time::sleep(std::time::Duration::ZERO));
        while !self.is_ending {
            tokio::select! {
                _ = arrived.recv_many(&mut frames, TURN_MAX) => {}
                count = called.recv_many(&mut calls, TURN_MAX) => self.is_ending = count == 0,
                Some(done) = self.jobs.next() => self.done(done),
                () = &mut timer => {
                    // Tokio's own clock stands still while the machine sleeps.
                    let now = SystemClock.elapsed();
                    self.member.tick(now, label(&self.jobs.engine));
                    timer.set(tokio::time::sleep(self.member.next_tick().saturating_sub(now)));
                }
            }
            // All that waits shares this turn's frames and syncs.
            while let Some(done) = self.jobs.try_next() {
                self.done(done);
            }
            frames.extend(std::iter::from_fn(|| arrived.try_recv().ok()).take(TURN_MAX));
            calls.extend(std::iter::from_fn(|| called.try_recv().ok()).take(TURN_MAX));
            let now = SystemClock.elapsed();
            frames.drain(..).for_each(|Arrived { frame, .. }| self.member.receive(now, frame));
            calls.drain(..).for_each(|call| self.take(call));
            self.turn();
        }
        // Those who wait hear at once that their outcome is unknown, even if the disk hangs.
        drop((called, self.proposers, self.requesters));
        self.links.close().await;
        self.jobs.close().await;
    }

    fn done(&mut self, done: Result<Done, JoinError>) {
        match done {
            Ok(done) => self.member.done(SystemClock.elapsed(), done),
            // Its copy would wait for ever.
            Err(error) => {
                tracing::error!(%error, "this node stops replicating, because a disk task ended abnormally");
                self.is_ending = true;
            }
        }
    }

    fn take(&mut self, call: Call<M>) {
        match call {
            Call::Propose(shard, class, data, proposer) => {
                match self.member.propose(shard, class, data) {
                    Ok(at) => self.proposers.entry(shard).or_default().push_back((at, proposer)),
                    Err(refusal) => _ = proposer.send(Err(refusal.into())),
                }
            }
            Call::Request(command, requester) => {
                match self.member.request(SystemClock.elapsed(), command) {
                    Ok(request) => _ = self.requesters.insert(request, requester),
                    Err(error) => _ = requester.send(Err(error)),
                }
            }
            Call::Act(act) => act(&mut self.member),
            Call::Stop => self.is_ending = true,
        }
    }

    fn turn(&mut self) {
        let turn = self.member.turn(SystemClock.elapsed());
        turn.frames.iter().for_each(|(address, frame)| self.links.send(address, frame));
        turn.jobs.into_iter().for_each(|job| self.jobs.start(job));
        let revision = self.member.meta().revision;
        self.revision.send_if_modified(|told| std::mem::replace(told, revision) != revision);
        turn.events.into_iter().for_each(|event| self.tell(event));
    }

    fn tell(&mut self, event: Event) {
        match event {
            Event::Leads { shard, term } => tracing::info!(term, "this node leads {shard}"),
            Event::Committed { shard, to } => {
                let waiting = self.proposers.entry(shard).or_default();
                while let Some((at, proposer)) =
                    waiting.pop_front_if(|(at, _)| at.index <= to.index)
                {
                    let _ = proposer.send(Ok(at));
                }
            }
            Event::Deposed { shard, term } => {
                tracing::info!(term, "this node no longer leads {shard}");
                self.proposers.remove(&shard);
            }
            Event::Decided(request, result) => {
                let _ = self.requesters.remove(&request).map(|requester| requester.send(result));
            }
            Event::Failed { log, why } => {
                tracing::warn!(%log, why, "a copy has stopped")
            }
            Event::BeyondRepair(why) => {
                self.greeter.known().refusal = Some(why);
                self.is_ending = true;
            }
            Event::Left => {
                tracing::info!("this node has left the cluster");
                self.is_ending = true;
            }
        }
    }
}

/// The engine counts deleted files as free for some seconds, even if another program has taken their space. Leaders must know at once
/// that their writes take this node's reserve.
fn label(engine: &plimsoll::Node) -> Label {
    let mut pressure = engine.pressure();
    for disk in pressure.disks.iter_mut().filter(|disk| disk.level == plimsoll::Level::Hard) {
        if disk.released > 0 && disk.free.saturating_sub(disk.released) < disk.thresholds.reserve {
            disk.level = plimsoll::Level::Reserve;
        }
    }
    Label::from(&pressure)
}
