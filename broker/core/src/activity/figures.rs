//! One queue at a glance, and the orders of lists.

use super::concern::in_order;
use super::{Concern, Trail};
use crate::api::{Explained, QueueSummary, QueueTotals, Waits};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// How long a death makes its queue [`Concern::Dying`], in seconds.
const DYING_FOR: u64 = 3_600;
/// How old a backlog must be, and how long it must not have shrunk, to be [`Concern::FallingBehind`], in seconds.
const BEHIND_AFTER: u64 = 60;

/// What an owner finds out only when somebody asks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Surveyed {
    pub(crate) explained: Explained,
    /// Since when surveys have found one of these concerns, Unix milliseconds.
    pub(crate) concerned_since_ms: u64,
    /// Since when the oldest ready message could have been delivered, Unix milliseconds.
    pub(crate) ready_since_ms: Option<u64>,
    /// When the newest of its dead messages died, Unix milliseconds. Unlike the trail, this outlasts a restart.
    pub(crate) last_death_ms: Option<u64>,
    pub(crate) consumers: u64,
    pub(crate) bytes: u64,
    pub(crate) bytes_on_disk: u64,
    pub(crate) data_dir: u16,
    /// A consumer has put the whole queue on hold.
    pub(crate) is_held: bool,
}

/// One queue at a glance.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    /// Its name and counts.
    pub summary: QueueSummary,
    /// What happened to its messages.
    pub totals: QueueTotals,
    /// Its problems, with their reasons. A node of an earlier version tells none.
    #[serde(default)]
    pub explained: Explained,
    /// All that nodes of earlier versions read and tell of its problems.
    #[serde(rename = "concerns")]
    pub(crate) known_to_all: Vec<Concern>,
    #[serde(skip)]
    pub(crate) concerned_since_ms: u64,
    /// The age of the oldest ready message.
    pub oldest_ready_ms: Option<u64>,
    /// How many wait, hold messages, or have asked lately.
    pub consumers: u64,
    /// Bytes of its messages, as they were published. A node of an earlier version tells none.
    #[serde(default)]
    pub(crate) bytes: u64,
    /// Bytes of its files.
    pub bytes_on_disk: u64,
    /// The data directory that has them.
    pub data_dir: u16,
    /// A consumer has put the whole queue on hold.
    pub is_held: bool,
    /// Published, delivered, acknowledged and dead, per second.
    pub rates: [f64; 4],
}

/// What only a queue's trail shows. `now` is as for [`Figures::new`].
pub(crate) fn trends(
    summary: &QueueSummary,
    trail: &Trail,
    surveyed: &Surveyed,
    (second, _, wall_ms): (u64, u64, u64),
) -> impl Iterator<Item = Waits> + use<> {
    let is_dying = trail.last_death().is_some_and(|at| second < at + DYING_FOR)
        || surveyed.last_death_ms.is_some_and(|ms| wall_ms < ms + DYING_FOR * 1_000);
    let was = trail.ready_at(second.saturating_sub(BEHIND_AFTER));
    let is_behind = !summary.paused
        && surveyed.consumers > 0
        && oldest_ready_ms(summary, surveyed, wall_ms) > Some(BEHIND_AFTER * 1_000)
        && was.is_some_and(|was| was <= summary.counts.ready);
    let all = [
        (is_dying, "dying", "at least one message died in the last hour"),
        (is_behind, "falling_behind", "the backlog does not shrink"),
    ];
    all.into_iter().filter(|of| of.0).map(|(_, reason, said)| Waits::new(reason, said.to_owned()))
}

fn oldest_ready_ms(summary: &QueueSummary, surveyed: &Surveyed, wall_ms: u64) -> Option<u64> {
    let has_ready = summary.trouble.is_none() && summary.counts.ready > 0;
    surveyed.ready_since_ms.filter(|_| has_ready).map(|since| wall_ms.saturating_sub(since))
}

impl Figures {
    /// Shows the size of its messages in place of that of its files.
    pub(crate) const fn conceal_stored_size(&mut self) {
        self.bytes_on_disk = self.bytes;
    }

    /// `now` is the second of the trail's clock, its step, and Unix milliseconds.
    pub(crate) fn new(
        summary: QueueSummary,
        (totals, trail): (QueueTotals, &Trail),
        surveyed: Surveyed,
        (second, step, wall_ms): (u64, u64, u64),
    ) -> Self {
        let oldest_ready_ms = oldest_ready_ms(&summary, &surveyed, wall_ms);
        let mut explained = surveyed.explained;
        // An owner in trouble may answer no survey.
        if let Some(why) = summary.trouble.as_ref().filter(|_| !explained.has(Concern::Storage)) {
            explained.publish.push(Waits::new("storage", why.clone()));
        }
        let mut known_to_all = explained.concerns();
        known_to_all.retain(|concern| concern.is_known_to_all());
        Self {
            summary,
            totals,
            explained,
            known_to_all,
            concerned_since_ms: surveyed.concerned_since_ms,
            oldest_ready_ms,
            consumers: surveyed.consumers,
            bytes: surveyed.bytes,
            bytes_on_disk: surveyed.bytes_on_disk,
            data_dir: surveyed.data_dir,
            is_held: surveyed.is_held,
            rates: trail.rates(second, step),
        }
    }

    /// Its problems, the worst first.
    #[must_use]
    pub fn concerns(&self) -> Vec<Concern> {
        in_order(self.each_concern())
    }

    fn each_concern(&self) -> impl Iterator<Item = Concern> {
        self.explained.problems().map(|of| of.0).chain(self.known_to_all.iter().copied())
    }

    /// A queue of which only this is known.
    pub(crate) fn in_trouble(mut self, why: &str) -> Self {
        let publish = vec![Waits::new("storage", why.to_owned())];
        self.summary.trouble = Some(why.to_owned());
        let explained = Explained { publish, ..Explained::default() };
        Self { explained, known_to_all: vec![Concern::Storage], ..self }
    }
}

/// How a list is sorted: the worst, most or oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// By concerns.
    Trouble,
    /// By ready messages.
    Ready,
    /// By the age of the oldest ready message.
    Oldest,
    /// By publishes and deliveries a second.
    Rate,
    /// By bytes on disk.
    Size,
    /// By name.
    Name,
}

impl Order {
    /// Each with its name.
    pub const ALL: [(&'static str, Self); 6] = [
        ("trouble", Self::Trouble),
        ("ready", Self::Ready),
        ("oldest", Self::Oldest),
        ("rate", Self::Rate),
        ("size", Self::Size),
        ("name", Self::Name),
    ];

    /// Equal ones keep their order in the survey, which is by name.
    pub(crate) fn compare(self, one: &Figures, other: &Figures) -> Ordering {
        // Any concern outweighs all milder ones together.
        let trouble =
            |of: &Figures| of.each_concern().fold(0_u32, |all, it| all | 1 << (31 - it as u8));
        let rate = |of: &Figures| of.rates[0] + of.rates[1];
        let by_ready = || other.summary.counts.ready.cmp(&one.summary.counts.ready);
        match self {
            Self::Trouble => trouble(other).cmp(&trouble(one)).then_with(by_ready),
            Self::Ready => by_ready(),
            Self::Oldest => other.oldest_ready_ms.cmp(&one.oldest_ready_ms),
            Self::Rate => rate(other).total_cmp(&rate(one)),
            Self::Size => other.bytes_on_disk.cmp(&one.bytes_on_disk),
            Self::Name => Ordering::Equal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Counts;
    use crate::name::QueueName;

    /// A queue at second 1,000, which is also 1,000,000 Unix milliseconds.
    fn queue(name: &str, (was, ready): (u64, u64), age: u64, consumers: u64) -> Figures {
        let (name, counts) = (QueueName::new(name).unwrap(), Counts { ready, ..Counts::default() });
        let summary = QueueSummary {
            topic: None,
            subscription: None,
            name,
            revision: 1,
            counts,
            paused: false,
            trouble: None,
        };
        let (mut trail, totals) = (Trail::default(), QueueTotals::default());
        trail.note(900, (2, || 300), &totals, was);
        trail.note(990, (2, || 300), &totals, ready);
        let ready_since_ms = Some((1_000 - age) * 1_000);
        let mut surveyed = Surveyed { ready_since_ms, consumers, ..Surveyed::default() };
        let now = (1_000, 2, 1_000_000);
        surveyed.explained.also = trends(&summary, &trail, &surveyed, now).collect();
        if ready > 0 && consumers == 0 {
            surveyed.explained.receive.push(Waits::new("no_consumer", String::new()));
        }
        Figures::new(summary, (totals, &trail), surveyed, now)
    }

    #[test]
    fn an_old_backlog_is_a_concern_only_while_it_does_not_shrink() {
        let concerns = |ready, age, consumers| queue("a", ready, age, consumers).concerns();
        assert_eq!(concerns((5, 9), 61, 1), [Concern::FallingBehind]);
        assert_eq!(concerns((5, 9), 59, 1), []);
        assert_eq!(concerns((9, 5), 500, 1), []);
        assert_eq!(concerns((9, 5), 1, 0), [Concern::NoConsumer]);
        assert_eq!(concerns((9, 0), 500, 0), []);
    }

    #[test]
    fn nodes_of_two_versions_read_each_others_concerns() {
        let summary = queue("a", (0, 0), 0, 0).summary;
        let mut surveyed = Surveyed::default();
        surveyed.explained.receive =
            ["paused", "retrying"].map(|reason| Waits::new(reason, String::new())).into();
        let trail = (QueueTotals::default(), &Trail::default());
        let mut sent = serde_json::json!(Figures::new(summary, trail, surveyed, (0, 2, 0)));
        let read = |sent| serde_json::from_value::<Figures>(sent).unwrap().concerns();
        assert_eq!(sent["concerns"], serde_json::json!(["paused"]));
        assert_eq!(read(sent.clone()), [Concern::Retrying, Concern::Paused]);
        sent.as_object_mut().unwrap().remove("explained");
        assert_eq!(read(sent), [Concern::Paused]);
    }

    #[test]
    fn the_worse_concern_comes_first_and_then_the_longer_backlog() {
        let mut all = [
            queue("calm", (0, 900), 1, 1),
            queue("behind", (1, 500), 99, 1),
            queue("a", (0, 1), 1, 0),
            queue("b", (0, 1), 1, 0),
            queue("many", (0, 2), 1, 0),
        ];
        all.sort_by(|one, other| Order::Trouble.compare(one, other));
        let names = all.each_ref().map(|of| of.summary.name.as_str());
        assert_eq!(names, ["many", "a", "b", "behind", "calm"]);
    }
}
