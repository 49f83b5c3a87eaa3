//! What one ready message waits for.

use crate::api::{KeyPart, NoMessages, QueueId, Turn, Waits};
use crate::audit::counted;
use crate::owner::command::Position;
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::{Loaded, Shard};
use crate::throttle::key_of;

impl Deliveries {
    /// None unless the message is ready for a worker, or waits for its group. Takes nothing.
    pub(crate) fn position(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        of: &Loaded,
    ) -> Option<Position> {
        self.pace(shard, queue);
        let state = shard.state.queue(queue).filter(|state| state.settings().topic.is_none())?;
        let pacing = self.pacing(queue);
        if let Some(in_line) = state.group_waits(of.message.seq) {
            return Some(Position {
                buckets: Vec::new(),
                behind_key: Some(in_line.clone()),
                in_line,
            });
        }
        let keyed = of.place.band.by(Turn::Key);
        let has_keys = pacing.is_some() || of.place.band == keyed || state.ready_in(keyed) > 0;
        let in_line = in_line(state.ahead_of(of.place)?, has_keys);
        let mut position = Position { buckets: Vec::new(), behind_key: None, in_line };
        let Some(pacing) = pacing else { return Some(position) };

        let (content, settings) = (&of.message.content, state.settings());
        let key = |parts: &[KeyPart]| -> Vec<String> {
            key_of(content, parts).into_iter().flatten().map(str::to_owned).collect()
        };
        let label = pacing.rules.label(content);
        let drawn = pacing.rules.throttles.iter().zip(label.buckets).filter(|(_, hash)| *hash != 0);
        position.buckets = drawn.map(|((_, of), _)| (of.name.clone(), key(&of.key))).collect();

        let schedule = pacing.scheduler.as_ref().map(|of| &of.schedule);
        if let Some(first) = schedule.and_then(|all| all.before_in_group(of.place, label.group)) {
            let other = state
                .seq_and_state(first)
                .map_or("an earlier message".to_owned(), |(seq, state)| {
                    format!("message {seq} ({})", state.name().replace('_', " "))
                });
            let detail = format!(
                "{other} has the same ordering key {:?}, and must finish first",
                key(&settings.ordering_key)
            );
            position.behind_key = Some(Waits::new(NoMessages::Ordered.name(), detail));
        } else if schedule.is_some_and(|all| all.lacks_slot(of.place, label.slot)) {
            let (key, most) = (key(&pacing.rules.concurrency), pacing.rules.per_key);
            let detail = if settings.debounces() {
                format!(
                    "a message with the same unique key {key:?} is in flight, and this one runs afterwards"
                )
            } else {
                format!(
                    "its key {key:?} has as many messages in flight as max_in_flight_per_key allows: {most}"
                )
            };
            position.behind_key = Some(Waits::new(NoMessages::KeyInFlightCap.name(), detail));
        }
        Some(position)
    }
}

fn in_line((higher, same): (u64, u64), has_keys: bool) -> Waits {
    let place = match higher + same {
        0 => "it is the first in line".to_owned(),
        ahead => format!("it is behind {}", counted(ahead, "ready message")),
    };
    let higher = if higher > 0 {
        format!(", {higher} of them with a higher priority")
    } else {
        String::new()
    };
    let keys = if has_keys { "; keys and throttles can change that order" } else { "" };
    Waits::new("in_line", format!("{place}{higher}{keys}"))
}
