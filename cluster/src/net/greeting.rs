//! What two nodes tell each other at the start of a connection. An address may lead to another node by now, and a directory may be a
//! copy. The decisions here do no I/O.

use crate::id::{Key, NodeId};
use crate::identity::Seat;
use crate::planted::{self, Fault};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A process that runs sends several frames within this time.
const ALIVE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("it has not joined a cluster")]
pub(super) struct NotJoined;

/// One process on a node's directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    /// How often the directory has been started.
    pub(super) number: u64,
    pub(super) random: Key,
}

/// What a node remembers of its own runs and those of others.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Runs {
    pub(super) own: Run,
    /// Why the directory must never run again. Otherwise a few restarts would bring its number up to date.
    pub(super) refusal: Option<String>,
    pub(super) others: BTreeMap<NodeId, Run>,
}

/// Who a side is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) seat: Option<Seat>,
    pub(super) run: Run,
    pub(super) address: String,
}

/// What the side says that has opened the connection.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Call {
    hello: Hello,
    to: Option<NodeId>,
    dialed: String,
}

/// What the other side makes of the caller's run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Verdict {
    Welcome,
    /// Another run may still be alive.
    Wait,
    /// It is, at this address.
    Twice(String),
    /// A later run is known.
    Older,
}

/// Whom a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wanted {
    Node(NodeId),
    /// Any node of this cluster; before joining, of any cluster.
    Member,
    Anybody,
}

/// The present run of another node.
#[derive(Debug)]
struct Heard {
    address: String,
    at: Instant,
    /// Each of its connections has a reference.
    connections: Arc<()>,
    /// A later run, and when that first called.
    rival: Option<(Run, Instant)>,
}

#[derive(Debug)]
pub(super) struct Known {
    pub(super) seat: Option<Seat>,
    pub(super) runs: Runs,
    /// Why this process must end.
    pub(super) refusal: Option<String>,
    /// A node that takes this address for a member of another cluster: its address, and a sentence.
    pub(super) caller: Option<(String, String)>,
    heard: BTreeMap<NodeId, Heard>,
}

/// What all connections of a node share.
#[derive(Debug)]
pub(super) struct Greeter {
    address: String,
    known: Mutex<Known>,
    /// There is something to store, or a refusal.
    pub(super) changed: Notify,
}

/// A connection from the present run of a node.
#[derive(Debug)]
pub(super) struct Admitted {
    node: NodeId,
    run: Run,
    _counted: Arc<()>,
}

impl Greeter {
    pub(super) fn new(address: String, seat: Option<Seat>, runs: Runs) -> Arc<Self> {
        let known = Known { seat, runs, refusal: None, caller: None, heard: BTreeMap::new() };
        Arc::new(Self { address, known: known.into(), changed: Notify::new() })
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    pub(super) fn hello(&self) -> Hello {
        let known = self.known();
        Hello { seat: known.seat, run: known.runs.own, address: self.address.clone() }
    }

    pub(super) fn call(&self, wanted: Wanted, dialed: &str) -> Call {
        let to = if let Wanted::Node(node) = wanted { Some(node) } else { None };
        Call { hello: self.hello(), to, dialed: dialed.to_owned() }
    }

    /// Judges a caller. One that is no member, or wants another node, is welcome: it sees from the answer whom it has reached.
    pub(super) fn answer(&self, call: Call, now: Instant) -> (Verdict, Option<Admitted>) {
        let (Call { hello: Hello { seat, run, address }, to, dialed }, known) =
            (call, &mut *self.known());
        let Some(Seat { cluster, node }) = seat else { return (Verdict::Welcome, None) };
        let Some(me) = known.seat.filter(|own| own.cluster == cluster) else {
            if let Some(to) = to.filter(|_| dialed == self.address) {
                self.called_by_stranger(known, node, address, to);
            }
            return (Verdict::Welcome, None);
        };
        if to.is_some_and(|to| to != me.node) || node == me.node {
            return (Verdict::Welcome, None);
        }
        let last = known.runs.others.get(&node).copied();
        if last != Some(run) {
            if last.is_some_and(|last| last.number >= run.number)
                && !planted::is(Fault::OldDirectoryWelcome)
            {
                return (Verdict::Older, None);
            }
            if let Some(verdict) = known.heard.get_mut(&node).and_then(|of| of.rivalled(run, now)) {
                return (verdict, None);
            }
            known.runs.others.insert(node, run);
            known.heard.remove(&node);
            self.changed.notify_one();
        }
        let new = || Heard { address, at: now, connections: Arc::default(), rival: None };
        let counted = known.heard.entry(node).or_insert_with(new).connections.clone();
        (Verdict::Welcome, Some(Admitted { node, run, _counted: counted }))
    }

    fn called_by_stranger(&self, known: &mut Known, node: NodeId, address: String, to: NodeId) {
        let why = format!(
            "a cluster with this secret already exists, and its {node} at {address} expects {to} at this address: to replace that node, \
             start with an empty directory and --join {address}"
        );
        // It has founded a cluster of its own where a member has lost its directory.
        if known.seat.is_some_and(|own| own.node == to) && known.runs.others.is_empty() {
            known.refusal = Some(why.clone());
            self.changed.notify_one();
        } else if known.seat.is_some() && known.caller.is_none() {
            tracing::warn!("{node} of another cluster, at {address}, expects {to} at this address");
        }
        known.caller = Some((address, why));
    }

    /// A frame has come. False if a later run has taken the sender's place.
    pub(super) fn hears(&self, from: &Admitted, now: Instant) -> bool {
        let mut known = self.known();
        let is_present = known.runs.others.get(&from.node) == Some(&from.run);
        known.heard.get_mut(&from.node).filter(|_| is_present).map(|heard| heard.at = now).is_some()
    }

    /// Takes the answer to a call.
    ///
    /// # Errors
    /// Why the connection is of no use.
    pub(super) fn check(
        &self,
        wanted: Wanted,
        other: &Hello,
        verdict: Verdict,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let known = &mut *self.known();
        match (wanted, other.seat) {
            (Wanted::Anybody, _) => {}
            _ if planted::is(Fault::ReachedNodeNotChecked) => {}
            (_, None) => return Err(NotJoined.into()),
            (_, Some(seat)) if known.seat.is_some_and(|own| own.cluster != seat.cluster) => {
                return Err("it belongs to another cluster".into());
            }
            (Wanted::Node(node), Some(seat)) if seat.node != node => {
                return Err(format!("it is {}, and not {node}", seat.node).into());
            }
            _ => {}
        }
        let (me, judge) = (known.seat.map_or(NodeId(0), |own| own.node), &other.address);
        let what = match verdict {
            Verdict::Welcome => return Ok(()),
            Verdict::Wait => {
                return Err(
                    "it is waiting to be sure that this node's previous process has stopped".into(),
                );
            }
            Verdict::Twice(address) => {
                format!("a copy of {me}, which is already running at {address}")
            }
            Verdict::Older => {
                format!(
                    "an old copy of {me}: the node at {judge} has seen a more recent start of that node"
                )
            }
        };
        let why = format!(
            "this directory is {what}. Running from it could lose writes that the node has confirmed: start with an empty directory and --join {judge}"
        );
        (known.refusal, known.runs.refusal) = (Some(why.clone()), Some(why.clone()));
        self.changed.notify_one();
        Err(why.into())
    }
}

impl Heard {
    /// None if this run has ended.
    fn rivalled(&mut self, rival: Run, now: Instant) -> Option<Verdict> {
        if Arc::strong_count(&self.connections) == 1 || now > self.at + ALIVE {
            return None;
        }
        self.rival.take_if(|(other, _)| *other != rival);
        let (_, since) = *self.rival.get_or_insert((rival, now));
        // The last frames of a run that has ended may be read late, but not so late.
        Some(if self.at > since + 2 * ALIVE {
            Verdict::Twice(self.address.clone())
        } else {
            Verdict::Wait
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node: u32, number: u64, random: u8) -> Arc<Greeter> {
        let runs = Runs { own: Run { number, random: [random; 16] }, ..Runs::default() };
        Greeter::new(
            format!("{node}:{random}"),
            Some(Seat { cluster: [0; 16], node: NodeId(node) }),
            runs,
        )
    }

    #[test]
    fn a_later_run_takes_the_place_of_one_that_has_ended_and_of_no_other() {
        let (judge, start) = (node(1, 1, 0), Instant::now());
        let at = |millis| start + Duration::from_millis(millis);
        let call = |of: &Greeter, millis| {
            judge.answer(of.call(Wanted::Node(NodeId(1)), "1:0"), at(millis))
        };
        let (first, twin) = (node(2, 5, 1), node(2, 6, 2));
        let open = call(&first, 0).1.unwrap();
        assert_eq!(call(&twin, 500).0, Verdict::Wait);
        assert!(judge.hears(&open, at(2_600)));
        assert_eq!(call(&twin, 2_700).0, Verdict::Twice("2:1".into()));
        // Its machine is gone without a word.
        let next = call(&node(2, 6, 3), 4_000).1.unwrap();
        assert!(!judge.hears(&open, at(4_001)));
        assert_eq!([call(&first, 4_002).0, call(&twin, 4_002).0], [Verdict::Older, Verdict::Older]);
        // Its process was killed.
        drop(next);
        assert_eq!(call(&node(2, 7, 4), 4_003).0, Verdict::Welcome);
    }
}
