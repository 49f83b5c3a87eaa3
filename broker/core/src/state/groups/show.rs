//! What consumers and operators are told of a group.

use super::{Follower, Group, Mark};
use crate::api::group::{COUNTS, Keep, is_role, unknown_counts};
use crate::api::{Seq, StoredMessage, Waits, thousands};
use crate::state::{Phase, Queue};
use serde_json::{Value, json};

/// How many groups `explain` names.
const NAMED: usize = 3;

fn counts_of(group: &Group) -> Value {
    let [acked, failed] = [Mark::Acked, Mark::Failed].map(|of| group.count(of));
    json!({ "acked": acked, "failed": failed, "open": group.undone() })
}

impl Queue {
    /// What a dead follower takes along to another queue.
    pub(crate) fn final_counts(&self, id: Seq) -> Option<String> {
        self.group(id).map(|of| counts_of(of).to_string())
    }

    /// Gives a follower its counts. A delivery loses the other headers of groups, so that it can be published again as it is.
    pub(crate) fn show_group(&self, message: &mut StoredMessage, is_delivery: bool) {
        let counts = if let Some(group) = self.group(message.seq) {
            let mut counts = counts_of(group);
            if !is_delivery {
                counts["next"] =
                    group.marks.iter().take_while(|of| **of != Mark::Absent).count().into();
            }
            Some(counts.to_string())
        } else {
            // It is forgotten, or has not joined because a log of its queue cannot be read.
            unknown_counts(&message.content)
        };
        let headers = &mut message.content.headers;
        headers.remove(|name| {
            if name == COUNTS { counts.is_some() } else { is_delivery && is_role(name) }
        });
        headers.extend(counts.map(|counts| (COUNTS, counts)));
    }

    pub(crate) fn has_groups(&self) -> bool {
        self.groups.as_ref().is_some_and(|of| !of.all.is_empty() || !of.shared.is_empty())
    }

    pub(crate) fn is_follower(&self, id: Seq) -> bool {
        self.group(id).is_some()
    }

    pub(super) fn is_waiting_follower(&self, id: Seq) -> bool {
        let follower = self.group(id).filter(|of| of.undone() > 0).map(|of| of.follower);
        matches!(follower, Some(Follower::At(place, _)) if self.awaits_members(place))
    }

    /// What a follower waits for.
    pub(crate) fn group_waits(&self, id: Seq) -> Option<Waits> {
        let group = self.group(id).filter(|_| self.is_waiting_follower(id))?;
        let [undone, size] = [group.undone(), group.of.size].map(|count| thousands(count as u64));
        let mut parts = vec![format!("message {id} waits for {undone} of {size} in its group")];
        for (mark, what) in [(Mark::Failed, "failed"), (Mark::Absent, "not published yet")] {
            let count = group.count(mark);
            parts.extend((count > 0).then(|| format!("{} {what}", thousands(count as u64))));
        }
        if let Keep::Parent(seq) = group.of.keep
            && group.lacks_members()
            && self.find(seq).is_some_and(|place| self.phase(place) == Phase::Over)
        {
            parts.push(format!("its parent {seq} is dead: redrive or cancel that message"));
        }
        Some(Waits::new("group", parts.join("; ")))
    }

    /// The same of the oldest ones.
    pub(crate) fn explain_groups(&self) -> Vec<Waits> {
        let ids = self.groups.iter().flat_map(|of| of.all.keys().copied());
        let mut ids = ids.filter(|id| self.is_waiting_follower(*id));
        let mut all =
            Vec::from_iter(ids.by_ref().take(NAMED).filter_map(|id| self.group_waits(id)));
        if let more @ 1.. = ids.count() {
            all.push(Waits::new(
                "group",
                format!("{} groups wait in all", thousands((NAMED + more) as u64)),
            ));
        }
        all
    }
}
