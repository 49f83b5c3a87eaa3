//! Ordering groups: the messages of one ordering key go one at a time.
//!
//! A message is a *member* of its group from when it is picked until it is finished or dead. A damaged one stays a member while it is dead.
//! A group has several members only after
//! a redrive, or when its oldest messages got entries of their own.

use super::index::{Candidate, Obstacle};
use crate::api::Seq;
use crate::event::Place;
use crate::throttle::Label;
use plimsoll::Offset;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The order of a group's members. One that is out comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Out,
    Waits(Reverse<u8>, Offset),
}

/// When a member expires, in boot time, and what the event of that needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    pub(crate) at_ms: u64,
    pub(crate) seq: Seq,
    pub(crate) bytes: u32,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    members: BTreeMap<Place, (u64, Rank)>,
    order: BTreeSet<(u64, Rank, Option<Place>)>,
    /// The state knows only when the first message of a band expires, and a member may wait behind that one.
    expiries: BTreeMap<Place, Expiry>,
    expiry_order: BTreeSet<(u64, Place)>,
}

/// The line of messages that wait to join a group, or of one member. Each member has its own, so the right one can be woken.
fn line(group: u64, member: Option<Place>) -> u64 {
    member.map_or(group, |place| super::index::mix((group, place)) | 1 << 63)
}

impl Groups {
    pub(super) fn group_of(&self, place: Place) -> Option<u64> {
        self.members.get(&place).map(|(group, _)| *group)
    }

    pub(super) fn first(&self, group: u64) -> Option<Place> {
        self.order.range((group, Rank::Out, None)..).next().filter(|(of, ..)| *of == group)?.2
    }

    /// A message is a member. It `is_out` while it is picked or in flight. Gives the line whose turn it is.
    pub(super) fn set(&mut self, place: Place, group: u64, is_out: bool) -> u64 {
        let rank = if is_out {
            Rank::Out
        } else {
            Rank::Waits(Reverse(place.band.priority()), place.offset)
        };
        if let Some((group, old)) = self.members.insert(place, (group, rank)) {
            self.order.remove(&(group, old, Some(place)));
        }
        self.order.insert((group, rank, Some(place)));
        line(group, self.first(group))
    }

    /// A message is no member any more. Gives its own line, and the one whose turn it is.
    pub(super) fn remove(&mut self, place: Place) -> Option<[u64; 2]> {
        let (group, rank) = self.members.remove(&place)?;
        self.order.remove(&(group, rank, Some(place)));
        self.forget_expiry(place);
        Some([line(group, Some(place)), line(group, self.first(group))])
    }

    /// Notes when a member expires, if it holds a group up.
    pub(super) fn expires(&mut self, place: Place, expiry: Expiry) {
        if self.group_of(place).is_some_and(|group| group != 0) {
            self.forget_expiry(place);
            self.expiries.insert(place, expiry);
            self.expiry_order.insert((expiry.at_ms, place));
        }
    }

    fn forget_expiry(&mut self, place: Place) -> Option<Expiry> {
        let expiry = self.expiries.remove(&place)?;
        self.expiry_order.remove(&(expiry.at_ms, place));
        Some(expiry)
    }

    /// A member whose time is over. Each is given once.
    pub(super) fn next_expired(&mut self, now_ms: u64) -> Option<(Place, Expiry)> {
        let &(_, place) = self.expiry_order.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        Some((place, self.forget_expiry(place)?))
    }

    pub(super) fn obstacle(&self, one: &Candidate) -> Option<Obstacle> {
        let member = one.is_single.then_some(one.place);
        let has_other = |group| self.first(group).is_some_and(|first| Some(first) != member);
        let line = match one.label.group {
            _ if has_other(Label::ANY_GROUP) => Label::ANY_GROUP,
            group @ 1.. if has_other(group) => line(group, member),
            _ => return None,
        };
        Some(Obstacle { line, throttle: 0, until: None, is_asked: false })
    }

    /// About what it takes.
    pub(super) fn bytes(&self) -> usize {
        self.members.len() * 3 * size_of::<(Place, u64, Rank)>()
            + self.expiries.len() * 3 * size_of::<(Place, Expiry)>()
    }
}
