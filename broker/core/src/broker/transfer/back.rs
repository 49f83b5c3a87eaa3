//! Redrives: dead messages are ready again, and dead letters go back to where they died, or to another queue.

use super::{Mover, step};
use crate::api::{Fault, Moved, Seq, Stay};
use crate::audit::{Action, Audit, counted};
use crate::broker::owners::ask;
use crate::name::QueueName;
use crate::owner::{Command, Movable, Step, Which};
use crate::tree::CollectTree;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The most reasons that one answer tells.
const REASONS_MAX: usize = 10;

/// What is asked for.
pub(in crate::broker) struct Redrive {
    pub(in crate::broker) name: QueueName,
    pub(in crate::broker) ids: Option<Vec<Seq>>,
    pub(in crate::broker) to: Option<QueueName>,
    /// Messages move only to queues whose names begin with it.
    pub(in crate::broker) prefix: String,
    /// After so long no other messages begin to move.
    pub(in crate::broker) time: Duration,
}

impl Redrive {
    /// Moves what is to move, then makes ready what is dead here.
    pub(in crate::broker) async fn run(self, way: Mover, audit: Audit) -> Result<Moved, Fault> {
        let Self { name, ids, to, prefix, time } = self;
        // To itself nothing moves.
        let to = to.filter(|to| *to != name);
        let named = to.is_some() || way.registry.takes_letters(&name);
        let which = match (&ids, &to) {
            (Some(ids), _) => vec![Which::These(ids.clone(), to.is_some())],
            (None, None) => vec![Which::Letters(None)],
            (None, Some(_)) => vec![Which::Letters(None), Which::Dead(None)],
        };
        let source = Arc::clone(&way.source);
        let (moved, refuse) = (BTreeMap::new(), BTreeMap::new());
        let mut back = Back { way, name, to, prefix, moved, stay: Vec::new(), refuse };
        let until = Instant::now() + time;
        let ended = back.all(which, named, until).await;
        for (to, count) in &back.moved {
            let said = format!("{} moved to {:?}", counted(*count, "message"), to.as_str());
            audit.note(Action::Redrive, Some(back.name.as_str()), &said);
        }
        let moved = back.moved.values().sum();
        let mut done = Moved { redriven: moved, stay: back.stay, ..Moved::default() };
        done.more = !matches!(ended, Ok(true));
        // Made ready now, dead letters that have died here again would move with the next call.
        let own = back.to.is_none() && !matches!(ended, Ok(false));
        let own = match own {
            true => {
                let ids = ids.map(|ids| ids.into_iter().collect_tree());
                let _asking = audit.asking(Action::Redrive, back.name.as_str());
                ask(&source.owner, |answer| Command::Redrive(source.id, ids, answer)).await
            }
            false => Ok(Moved::default()),
        };
        let page = ask(&source.owner, |answer| Command::Dead(source.id, None, 1, answer)).await;
        // A refusal would say that nothing was done.
        let cut = |fault: Fault| match fault {
            Fault::Unavailable(why) => Fault::Unknown(why),
            other => other,
        };
        done.dead = page.map_err(cut)?.total;
        match own {
            Ok(own) => {
                done.redriven += own.redriven;
                done.stay.extend(own.stay);
            }
            Err(fault) if moved == 0 || matches!(fault, Fault::Unknown(_)) => return Err(fault),
            Err(fault) => {
                done.stay.push(Stay { messages: done.dead, why: reason(&fault, &back.prefix) })
            }
        }
        match ended {
            Err(fault) if done.redriven == 0 || matches!(fault, Fault::Unknown(_)) => Err(fault),
            _ => Ok(done),
        }
    }
}

/// Why messages stay, as the holder of this prefix may know it.
fn reason(fault: &Fault, prefix: &str) -> String {
    let concealed = fault.kind().concealed().filter(|_| !prefix.is_empty());
    concealed.map_or_else(|| fault.to_string(), str::to_owned)
}

/// Messages on their way back.
struct Back {
    way: Mover,
    /// Of the queue that they leave.
    name: QueueName,
    to: Option<QueueName>,
    prefix: String,
    moved: BTreeMap<QueueName, u64>,
    stay: Vec<Stay>,
    /// Queues that take nothing, and why.
    refuse: BTreeMap<QueueName, Fault>,
}

impl Back {
    /// Moves all; `false` if time ran out before.
    async fn all(&mut self, which: Vec<Which>, named: bool, until: Instant) -> Result<bool, Fault> {
        for first in which {
            let mut next = Some(first);
            while let Some(which) = next {
                if Instant::now() >= until {
                    return Ok(false);
                }
                let named = named || !matches!(which, Which::Letters(_));
                let source = Arc::clone(&self.way.source);
                let page = step(&source, |answer| Step::Movable(which, answer)).await?;
                // To read a long backlog in which no dead letter is to be expected would take its time for nothing.
                next = page.next.filter(|_| named || !page.found.is_empty());
                self.some(page.found).await?;
            }
        }
        Ok(true)
    }

    async fn some(&mut self, found: Vec<Movable>) -> Result<(), Fault> {
        let mut targets: BTreeMap<QueueName, Vec<Movable>> = BTreeMap::new();
        for one in found {
            let target = self.to.as_ref().or(one.died_in.as_ref());
            let Some(target) = target.filter(|target| **target != self.name).cloned() else {
                continue;
            };
            if !target.as_str().starts_with(&self.prefix) {
                self.stays(1, "the token does not cover the queue in which they died");
            } else if one.in_flight {
                self.stays(1, "they are in flight: consumers have them");
            } else {
                targets.entry(target).or_default().push(one);
            }
        }
        for (name, messages) in targets {
            let count = messages.len() as u64;
            if let Some(fault) = self.refuse.get(&name) {
                let why = reason(fault, &self.prefix);
                self.stays(count, &why);
                continue;
            }
            let given = match self.way.willing(&name).await {
                Ok(target) => match self.way.give(target, messages).await {
                    Err(fault @ Fault::Unknown(_)) => return Err(fault),
                    given => given,
                },
                Err(fault) => Err(fault),
            };
            let given = match given {
                Ok(given) => given,
                Err(fault) => {
                    self.stays(count, &reason(&fault, &self.prefix));
                    self.refuse.insert(name, fault);
                    continue;
                }
            };
            if given.moved > 0 {
                *self.moved.entry(name.clone()).or_default() += given.moved;
            }
            self.stays(given.missed, "they were delivered or finished meanwhile");
            for fault in given.refused {
                self.stays(1, &reason(&fault, &self.prefix));
                // One that is too large, or a repeat, says nothing of the others.
                if !matches!(
                    fault,
                    Fault::LargerThanQueue { .. }
                        | Fault::LargerThanReady { .. }
                        | Fault::UniqueKeyTaken
                ) {
                    self.refuse.insert(name.clone(), fault);
                }
            }
        }
        Ok(())
    }

    fn stays(&mut self, messages: u64, why: &str) {
        if messages == 0 {
            return;
        }
        let full = self.stay.len() >= REASONS_MAX;
        let same = self.stay.iter_mut().rev().find(|stay| stay.why == why || full);
        match same {
            Some(stay) => stay.messages += messages,
            None => self.stay.push(Stay { messages, why: why.to_owned() }),
        }
    }
}
