//! What takes the place of a damaged record. `broker/FORMAT.md` has the bytes.

use super::{FAILURES, OUTCOMES, PARTS, RESULTS, SIDE, TRACES, copies, parse_queue};
use crate::api::{Band, Seq};
use crate::message::{self, MessageHead};
use plimsoll::error::Damage;
use plimsoll::{DamagedRecord, Log, Node, Offset, Replacement};

/// The headers of a record that stands for a lost one. Readers pass over it, as over a gap.
const LOST: [u8; 1] = [0];

/// A damaged message keeps the number that it seems to have, unless that is so far from the one before it.
const SEQ_STEP_MAX: u64 = 1 << 20;

/// One whose number is lost gets one from here on, which no other message has.
const SEQ_MADE_UP: u64 = 1 << 52;

/// Whether a record with these headers stands for a lost one.
#[must_use]
pub fn is_lost(headers: &[u8]) -> bool {
    headers == LOST
}

/// Repairs the damage that one reader meets in one log of this node.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    last: Option<Box<Damage>>,
}

impl Repairs {
    /// Looks for the log's copy if it is given the node. Blocks.
    ///
    /// # Errors
    /// The damage, with the next step for an operator.
    pub(super) fn repair(
        &mut self,
        log: &Log,
        damage: Damage,
        node: Option<&Node>,
    ) -> Result<(), Damage> {
        let is_new = self.last.replace(damage.clone().into()).is_none_or(|last| *last != damage);
        if is_new && repair(log, &damage, node) {
            return Ok(());
        }
        let next = match copies::name_of(log.name().as_str()) {
            Some(_) => {
                "its copy cannot replace it: restore this log from a backup, or replace this node of a cluster"
            }
            None => "stop the broker, and run `plimsoll repair` on its data directory",
        };
        Err(Damage { detail: format!("{}; {next}", damage.detail).into(), ..damage })
    }
}

/// Says whether the damage is gone. Blocks.
pub(super) fn repair(log: &Log, damage: &Damage, node: Option<&Node>) -> bool {
    let repaired = log.repair(damage, &[]).and_then(|damaged| {
        let copy = |one: &DamagedRecord| copies::read(node?, log, one.record.offset);
        let mut replacements =
            Vec::from_iter(damaged.iter().filter_map(copy).map(Replacement::Copy));
        let damaged = log.repair(damage, &replacements)?;
        replacements.extend(replace(log.name().as_str(), log, damaged));
        log.repair(damage, &replacements)
    });
    let repaired = repaired.inspect_err(
        |error| tracing::error!(log = %log.name(), %error, "damage cannot be repaired"),
    );
    repaired.is_ok_and(|lacking| lacking.is_empty())
}

/// Replacements for consecutive records of which no copy is left. `name` is the broker's name of the log. Blocks.
///
/// A corrected record is very likely right, but not surely. So it is taken only where its loss would cost more than one message or result.
pub(crate) fn replace(name: &str, log: &Log, damaged: Vec<DamagedRecord>) -> Vec<Replacement> {
    let lane = parse_queue(name).map(|(_, band)| band);
    let has_payloads =
        [PARTS, OUTCOMES, FAILURES, RESULTS, TRACES].iter().any(|start| name.starts_with(start));
    let mut heads = heads(log, lane, &damaged).into_iter();
    let replace = |DamagedRecord { record, is_corrected, .. }| {
        let head = heads.next()?;
        // The side log's other records are pages of dead messages.
        let is_message =
            lane.is_some() || name.starts_with(SIDE) && record.headers.len() >= message::HEAD_LEN;
        let substitute = match (is_message, is_corrected) {
            (true, true) => message::mark_damaged(record.clone())
                .or_else(|| message::mark_damaged_as(&head, record)),
            (true, false) => message::mark_damaged_as(&head, record),
            (false, true) if !has_payloads => return Some(Replacement::Copy(record)),
            // Without a deletion a queue would come back, and without a revocation a token.
            _ if copies::name_of(name).is_some() => None,
            _ => return Replacement::marked(record, &LOST),
        };
        substitute.map(Replacement::Substitute)
    };
    damaged.into_iter().filter_map(replace).collect()
}

/// The fronts of damaged messages, as far as their neighbours in a lane tell them. Blocks.
fn heads(log: &Log, lane: Option<Band>, damaged: &[DamagedRecord]) -> Vec<MessageHead> {
    let head_at = |offset: Option<u64>| {
        let mut reader = log.read_from(Offset(offset.filter(|_| lane.is_some())?)).ok()?;
        reader.next_with(|found| message::decode_known_head(found.headers)).ok()??
    };
    let before = head_at(damaged.first().and_then(|first| first.record.offset.0.checked_sub(1)));
    let after = head_at(damaged.last().map(|last| last.record.offset.0 + 1));
    let (band, count) = (lane.unwrap_or_default(), damaged.len() as u64);
    let head = |(DamagedRecord { record, .. }, nth): (&DamagedRecord, u64)| {
        let front = if record.headers.is_empty() { &record.payload } else { &record.headers };
        let stored = message::decode_head(front)
            .ok()
            .filter(|head| lane.is_none_or(|band| band == head.band));
        let stored = stored.map(|head| head.seq.0);
        let seq = number(stored, [before, after].map(|head| Some(head?.seq.0)), nth, count);
        let made_up = SEQ_MADE_UP + (u64::from(band.get()) << 42) + record.offset.0 % (1 << 42);
        let total = before.or(after).map_or(0, |head| head.total);
        MessageHead { seq: Seq(seq.unwrap_or(made_up)), band, total }
    };
    damaged.iter().zip(0..).map(head).collect()
}

/// The number of the `nth` of `count` damaged messages between two others. Numbers rise within a lane, and skip those of other lanes.
fn number(
    stored: Option<u64>,
    [before, after]: [Option<u64>; 2],
    nth: u64,
    count: u64,
) -> Option<u64> {
    let least = before.map_or(1, |before| before + 1) + nth;
    let most = after
        .map(|after| after.saturating_sub(count - nth))
        .or(before.map(|_| least + SEQ_STEP_MAX));
    let is_possible = |stored: &u64| (least..=most.unwrap_or(SEQ_MADE_UP - 1)).contains(stored);
    stored.filter(is_possible).or(most.filter(|most| *most == least))
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn a_damaged_message_gets_no_number_that_another_lane_may_have() {
        assert_eq!(number(Some(15), [Some(10), Some(20)], 0, 1), Some(15));
        for stored in [None, Some(10), Some(20), Some(u64::MAX)] {
            assert_eq!(number(stored, [Some(10), Some(20)], 0, 1), None);
        }
        assert_eq!(
            [0, 1].map(|nth| number(None, [Some(10), Some(13)], nth, 2)),
            [Some(11), Some(12)]
        );
        assert_eq!(number(None, [None, Some(2)], 0, 1), Some(1));
        assert_eq!(number(Some(1 << 40), [Some(10), None], 0, 1), None);
        assert_eq!(number(None, [None, None], 0, 1), None);
    }
}
