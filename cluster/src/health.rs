//! Whether this node is much slower than its peers, or reaches fewer nodes. Pure.
//!
//! Each node times its writes and its round trips, tells the others, and judges only itself, once in each *round* of about a second.

use crate::id::{LogId, NodeId};
use crate::tuning::Tuning;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// By the clock, because a node with a slow processor loses ticks.
const ROUND: Duration = Duration::from_millis(950);
/// A slow node takes so many times as long as its peers, and at least these times. Below them a handover is not worth its cost.
const FACTOR: u32 = 4;
const WRITE_MIN: Duration = Duration::from_millis(50);
const TRIP_MIN: Duration = Duration::from_millis(100);
/// A node is slow when its bad rounds outnumber the good ones by so many, and well again after as many good ones.
const ROUNDS: u8 = 5;
/// A time is reported for so many rounds. An idle disk must not pass for a fast one.
const KEPT_ROUNDS: u8 = 3;
/// A probation is at most so many times as long as the first.
const BACKOFF_MAX: u32 = 16;
/// Nodes notice a start or a crash at different moments, so a difference in reach must last so long.
const REACH_AFTER: Duration = Duration::from_secs(2);

/// What takes too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Slow {
    Writes,
    Responses,
}

/// What a node tells another with each beat.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    sent_at: Duration,
    /// The receiver's last `sent_at`, plus the time since that arrived.
    echo: Option<Duration>,
    write: Option<Duration>,
    /// To its nearest peer, since a commit needs only one follower.
    trip: Option<Duration>,
    /// With how many nodes it has contact in both directions.
    reach: usize,
    pub(crate) slow: Option<Slow>,
    /// It is slow, or seems to become so.
    pub(crate) is_suspect: bool,
    pub(crate) is_on_probation: bool,
}

/// The mean of some times, round by round.
#[derive(Debug, Default)]
struct Mean {
    sum: Duration,
    count: u32,
    last: Option<Duration>,
    idle_rounds: u8,
}

impl Mean {
    fn add(&mut self, time: Duration) {
        (self.sum, self.count) = (self.sum.saturating_add(time), self.count.saturating_add(1));
    }

    fn recent(&self) -> Option<Duration> {
        self.sum.checked_div(self.count).max(self.last.filter(|_| self.idle_rounds < KEPT_ROUNDS))
    }

    fn end_round(&mut self) -> Option<Duration> {
        let mean = self.sum.checked_div(self.count);
        let idle_rounds = if mean.is_some() { 0 } else { self.idle_rounds.saturating_add(1) };
        *self = Self { last: mean.or(self.last), idle_rounds, ..Self::default() };
        mean
    }
}

#[derive(Debug, Default)]
struct Verdict {
    score: u8,
    is_slow: bool,
}

impl Verdict {
    const fn is_suspect(&self) -> bool {
        self.is_slow || self.score > 1
    }

    /// A round is bad if at least half of the peers were much faster. One without a time changes nothing.
    fn judge(&mut self, own: Option<Duration>, min: Duration, peers: &[Duration]) {
        // A node that hovers at the limit stays slow.
        let Some(own) = own.map(|own| own.saturating_mul(1 + u32::from(self.is_slow))) else {
            return;
        };
        let faster = peers.iter().filter(|peer| **peer <= own / FACTOR).count();
        let is_bad = own >= min && 2 * faster >= peers.len().max(1);
        self.score = if is_bad { ROUNDS.min(self.score + 1) } else { self.score.saturating_sub(1) };
        self.is_slow = self.score == ROUNDS || (self.is_slow && self.score > 0);
    }
}

#[derive(Debug, Default)]
struct Peer {
    report: Report,
    heard_at: Duration,
    is_echo_due: bool,
    echoed_at: Option<Duration>,
    trips: Mean,
    /// Since when it reaches more nodes than this one.
    ahead_since: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Health {
    peers: BTreeMap<NodeId, Peer>,
    /// When the writes began that are under way.
    writing: BTreeMap<LogId, Duration>,
    writes: Mean,
    of_writes: Verdict,
    of_trips: Verdict,
    reach: usize,
    round_ends: Duration,
    probation: Duration,
    probation_ends: Duration,
}

impl Health {
    pub(crate) fn begin_write(&mut self, log: LogId, now: Duration) {
        self.writing.insert(log, now);
    }

    pub(crate) fn end_write(&mut self, log: LogId, now: Duration, has_worked: bool) {
        if let Some(begun) = self.writing.remove(&log).filter(|_| has_worked) {
            self.writes.add(now.saturating_sub(begun));
        }
    }

    pub(crate) fn hear(&mut self, from: NodeId, report: Report, now: Duration) {
        let peer = self.peers.entry(from).or_default();
        (peer.report, peer.heard_at, peer.is_echo_due) = (report, now, true);
        if let Some(echo) = report.echo {
            peer.trips.add(now.saturating_sub(echo));
            peer.echoed_at = Some(now);
        }
        peer.ahead_since = (report.reach > self.reach).then(|| peer.ahead_since.unwrap_or(now));
    }

    /// Forgets the reports from before `since`. A node of an earlier version sends none, and counts as reached if it is alive.
    pub(crate) fn count_reach(&mut self, alive: impl Iterator<Item = NodeId>, since: Duration) {
        self.peers.retain(|_, peer| peer.heard_at >= since);
        let answers =
            |node: &NodeId| self.peers.get(node).is_none_or(|of| of.echoed_at >= Some(since));
        self.reach = alive.filter(answers).count();
    }

    pub(crate) fn report_to(&mut self, node: NodeId, now: Duration) -> Report {
        let echo = self.peers.get_mut(&node).and_then(|peer| {
            let echo = peer.report.sent_at.saturating_add(now.saturating_sub(peer.heard_at));
            std::mem::take(&mut peer.is_echo_due).then_some(echo)
        });
        Report {
            sent_at: now,
            echo,
            write: self.writes.recent(),
            trip: self.peers.values().filter_map(|peer| peer.trips.recent()).min(),
            reach: self.reach,
            slow: self.slow(),
            is_suspect: self.of_writes.is_suspect() || self.of_trips.is_suspect(),
            is_on_probation: self.is_on_probation(now),
        }
    }

    pub(crate) fn is_round_over(&self, now: Duration) -> bool {
        self.round_ends <= now
    }

    pub(crate) fn end_round(&mut self, now: Duration, tuning: &Tuning) {
        self.round_ends = now + ROUND;
        let was_slow = self.slow().is_some();
        let trip = self.peers.values_mut().filter_map(|peer| peer.trips.end_round()).min();
        let writes = Vec::from_iter(self.peers.values().filter_map(|peer| peer.report.write));
        let trips = Vec::from_iter(self.peers.values().filter_map(|peer| peer.report.trip));
        self.of_writes.judge(self.writes.end_round(), WRITE_MIN, &writes);
        self.of_trips.judge(trip, TRIP_MIN, &trips);
        let longest = tuning.warm_after.saturating_mul(BACKOFF_MAX);
        if self.slow().is_some() {
            // A node that is slow only while it leads would otherwise get its shards back every minute.
            if !was_slow {
                self.probation = self.probation.saturating_mul(2).clamp(tuning.warm_after, longest);
            }
            self.probation_ends = now.saturating_add(self.probation);
        } else if now.saturating_sub(self.probation_ends) > longest {
            self.probation = Duration::ZERO;
        }
    }

    /// A slow processor delays both, so writes are named only if responses are quick.
    pub(crate) fn slow(&self) -> Option<Slow> {
        let responses = self.of_trips.is_slow.then_some(Slow::Responses);
        responses.or(self.of_writes.is_slow.then_some(Slow::Writes))
    }

    /// It is slow, or was lately.
    pub(crate) fn is_on_probation(&self, now: Duration) -> bool {
        now < self.probation_ends
    }

    /// Its disk is in doubt and idle, so only a write can show how it is.
    pub(crate) fn needs_write(&self) -> bool {
        self.of_writes.is_suspect() && self.writes.idle_rounds > 0 && self.writing.is_empty()
    }

    /// A node that has sent none counts as well.
    pub(crate) fn report_of(&self, node: NodeId) -> Report {
        self.peers.get(&node).map(|peer| peer.report).unwrap_or_default()
    }

    /// Whether that node reaches more nodes than this one.
    pub(crate) fn reaches_more(&self, node: NodeId) -> bool {
        let has_lasted = |peer: &Peer| {
            peer.ahead_since.is_some_and(|since| since + REACH_AFTER <= peer.heard_at)
        };
        self.peers.get(&node).is_some_and(has_lasted)
    }
}
