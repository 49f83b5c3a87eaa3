//! Frames from and to other nodes, and what is known of them.

use super::Member;
use crate::group::{Group, Machine};
use crate::id::{GroupId, Key, LogId, NodeId, Position};
use crate::levels::Label;
use crate::meta::{About, Command, Refused, Role};
use crate::slot::{Lead, Slot};
use crate::wire::{Beat, Envelope, Frame, Led, Part, REPORTER};
use std::collections::BTreeMap;
use std::time::Duration;

/// A frame is closed when it has so many bytes.
const FRAME_BYTES: usize = 1 << 20;

/// A node that was heard.
#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) heard_at: Duration,
    pub(super) label: Label,
    pub(super) beat: Option<Beat>,
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    pub(super) heard: BTreeMap<NodeId, Peer>,
    /// What goes to members in this turn.
    parts: BTreeMap<NodeId, Vec<Part>>,
    /// The frames of joining, which go to addresses.
    joining: Vec<(String, Frame)>,
}

impl Peers {
    pub(super) fn send(&mut self, to: NodeId, part: Part) {
        self.parts.entry(to).or_default().push(part);
    }
}

fn led(group: GroupId, (leader, lead): (&Group, &Lead)) -> Led {
    let committed = Position { index: leader.committed(), term: lead.term };
    Led { group, committed, copies: lead.copies.standings().collect() }
}

impl<M: Machine> Member<M> {
    /// Takes a frame. The transport must have made sure that it comes from a node that knows the cluster's secret.
    pub fn receive(&mut self, now: Duration, frame: Frame) {
        self.set_time(now);
        match frame {
            _ if self.has_left => {}
            Frame::Join(key, about) => self.answer_join(key, about),
            Frame::Unwelcome(key, Refused::Gone(node)) if (key, node) == (self.key, self.id()) => {
                self.leave()
            }
            Frame::Member(envelope)
                if (envelope.cluster, envelope.to) == (self.seat.cluster, self.id()) =>
            {
                self.open_envelope(envelope);
            }
            _ => {}
        }
    }

    fn answer_join(&mut self, key: Key, about: About) {
        let (address, admitted) = (about.address.clone(), self.meta().admit(&key, &about));
        let join = Command::Join(key, about);
        // An earlier try may have given a wrong address. Nobody would call the node then, and it knows nobody to tell.
        let is_known =
            |node| self.meta().nodes.get(&node).is_some_and(|of| of.about.address == address);
        let answer = match join.check().and(admitted) {
            Err(why) => Frame::Unwelcome(key, why),
            Ok(node) if is_known(node) => Frame::Welcome(key, self.seat.cluster, node),
            Ok(_) => return self.chore(join),
        };
        self.peers.joining.push((address, answer));
    }

    fn open_envelope(&mut self, Envelope { from, label, parts, .. }: Envelope) {
        let now = self.context.now;
        let peer = self.peers.heard.entry(from).or_default();
        (peer.heard_at, peer.label) = (now, label);
        let has_left = self.meta().role(from) == Some(Role::Left);
        for part in parts {
            match part {
                Part::Beat(beat) => {
                    self.peers.heard.entry(from).or_default().beat = Some(beat);
                    if has_left {
                        self.peers.send(from, Part::HasLeft);
                    }
                }
                _ if has_left => {}
                Part::Raft(GroupId::Meta, message) if message.to.since == REPORTER => {
                    if let Some(report) = message.report() {
                        self.health.hear(from, report, now);
                    }
                }
                Part::Raft(group, message) if message.from.node == from => {
                    let log = LogId { group, copy: message.to };
                    if log == self.meta.log {
                        self.meta.step(now, message, label, &mut self.asked);
                    } else if let Some(slot) = self.shards.get_mut(&log) {
                        slot.step(now, message, label, &mut self.asked);
                    }
                }
                Part::Raft(..) => {}
                Part::Request(number, command) => self.take_request(from, number, command),
                Part::Declined(number) => self.requests.declined(number, now),
                Part::HasLeft => self.leave(),
            }
        }
    }

    /// A node that was heard lately.
    pub(super) fn alive(&self, node: NodeId) -> Option<&Peer> {
        let since = self.context.now.saturating_sub(self.context.tuning.stale_after);
        self.peers.heard.get(&node).filter(|peer| peer.heard_at >= since)
    }

    /// For how long each node that was ever heard has been silent.
    #[doc(hidden)]
    pub fn silences(&self) -> Vec<Duration> {
        self.peers.heard.values().map(|of| self.context.now.saturating_sub(of.heard_at)).collect()
    }

    /// The groups that this node leads.
    pub(super) fn leads(&self) -> impl Iterator<Item = Led> {
        let meta = self.meta.leading().map(|leading| led(GroupId::Meta, leading));
        let of_shard = |slot: &Slot<M>| Some(led(slot.log.group, slot.leading()?));
        meta.into_iter().chain(self.shards.values().filter_map(of_shard))
    }

    pub(super) fn unfit(&self, node: NodeId) -> Vec<GroupId> {
        if node == self.id() {
            return self
                .shards
                .values()
                .filter(|of| of.machine.is_unfit())
                .map(|of| of.log.group)
                .collect();
        }
        self.alive(node)
            .and_then(|peer| Some(peer.beat.as_ref()?.unfit.clone()))
            .unwrap_or_default()
    }

    /// Tells all nodes that this one is alive.
    pub(super) fn beat(&mut self) {
        // It may have been removed before it got the list of nodes. Then nobody calls it.
        if self.meta().nodes.is_empty() {
            let ask = |to: &String| (to.clone(), Frame::Join(self.key, self.about.clone()));
            self.peers.joining.extend(self.contacts.iter().map(ask));
        }
        let (address, now) = (self.about.address.clone(), self.context.now);
        let uptime =
            if self.health.is_on_probation(now) { Duration::ZERO } else { now - self.started };
        let since = now.saturating_sub(self.context.tuning.stale_after);
        let alive = self.peers.heard.iter().filter(|(_, peer)| peer.heard_at >= since);
        self.health.count_reach(alive.map(|(node, _)| *node), since);
        let beat =
            Beat { address, uptime, leads: self.leads().collect(), unfit: self.unfit(self.id()) };
        let (meta, heard) = (self.meta(), self.peers.heard.keys());
        let all = meta.nodes.keys().chain(heard.filter(|node| !meta.nodes.contains_key(node)));
        let all = all.filter(|node| **node != self.id() && meta.role(**node) != Some(Role::Left));
        for node in all.copied().collect::<Vec<_>>() {
            self.peers.send(node, Part::Beat(beat.clone()));
            let report = self.health.report_to(node, now);
            self.peers.send(node, Part::of_report(self.seat.node, node, &report));
        }
    }

    /// What a node has said itself is newer than what the meta group knows, unless it has fallen silent.
    fn address(&self, node: NodeId) -> Option<&str> {
        fn said(peer: Option<&Peer>) -> Option<&str> {
            Some(&peer?.beat.as_ref()?.address)
        }
        let agreed = self.meta().nodes.get(&node).map(|node| node.about.address.as_str());
        said(self.alive(node)).or(agreed).or_else(|| said(self.peers.heard.get(&node)))
    }

    /// One frame for each node, with the messages of all groups. A snapshot has one of its own.
    pub(super) fn frames(&mut self) -> Vec<(String, Frame)> {
        for (group, message) in self.asked.messages.drain(..) {
            self.peers.send(message.to.node, Part::Raft(group, message));
        }
        let mut frames = std::mem::take(&mut self.peers.joining);
        let (cluster, from, label) = (self.seat.cluster, self.id(), self.context.label);
        for (to, parts) in std::mem::take(&mut self.peers.parts) {
            let Some(address) = self.address(to) else { continue };
            let mut seal = |parts| {
                let envelope = Envelope { cluster, from, to, label, parts };
                frames.push((address.to_owned(), Frame::Member(envelope)));
            };
            let (mut open, mut bytes) = (Vec::new(), 0);
            for part in parts {
                if part.is_snapshot() {
                    seal(vec![part]);
                    continue;
                }
                if bytes >= FRAME_BYTES {
                    seal(std::mem::take(&mut open));
                    bytes = 0;
                }
                bytes += part.size();
                open.push(part);
            }
            if !open.is_empty() {
                seal(open);
            }
        }
        frames
    }
}
