//! The checker and streams: what an honest one may show is believed, and each kind of lie is found.

use super::*;
use crate::client::Stored;

/// One queue, in which each message has its slot as its number and its receipt. Each step takes 10 ms.
struct Story(Checker);

impl Story {
    /// Messages 0 to 3 are stored.
    fn new() -> Self {
        let mut story = Self(Checker::new(1, 10, 1));
        (0..4).for_each(|slot| story.publish(slot, 0));
        story
    }

    fn step(&mut self) -> &mut Checker {
        self.0.now(self.0.now_ms + 10);
        &mut self.0
    }

    fn publish(&mut self, slot: u64, band: u8) {
        self.step().shape(slot, Shape { band, bytes: 32, ttl_ms: 0 });
        self.0.sending(slot, 0);
        self.0.confirmed(slot, Stored { id: slot, duplicate: false });
    }

    fn open(&mut self, credit: usize) -> StreamId {
        self.step().opening(0, credit)
    }

    fn bring(&mut self, stream: StreamId, slots: &[u64]) -> &mut Self {
        for &id in slots {
            let (known, at_ms) = (*self.0.known(id), self.step().now_ms);
            let (attempts, band) = (u32::from(known.attempts) + 1, known.band);
            let got =
                Got { slot: Some(id), id, attempts, lease_ms: 1_000, at_ms, band, letter: None };
            self.0.streamed(stream, &id.to_string(), got);
        }
        self
    }

    fn settle(&mut self, stream: StreamId, slot: u64) -> &mut Self {
        self.step().crediting(stream, &slot.to_string());
        self
    }

    /// A stream comes and goes without using its credit.
    fn leave(&mut self, credit: usize) {
        let stream = self.open(credit);
        self.step().ended(stream, false);
    }

    /// These breaches were found so far, and no others.
    #[track_caller]
    fn found(&mut self, breaches: &[Breach]) {
        self.0.finish_streams();
        let once = breaches.iter().map(|breach| (*breach, 1)).collect();
        assert_eq!(self.0.breaches, once, "{:?}", self.0.told);
    }
}

#[test]
fn a_settlement_gives_credit_for_one_message_however_often_it_is_sent() {
    let mut story = Story::new();
    let stream = story.open(2);
    story.bring(stream, &[0, 1]).settle(stream, 0).settle(stream, 0).bring(stream, &[2]).found(&[]);
    story.bring(stream, &[3]).found(&[Breach::Stream]);
}

#[test]
fn a_lease_that_runs_out_gives_no_credit() {
    let mut story = Story::new();
    let stream = story.open(1);
    story.bring(stream, &[0]).0.now(5_000);
    story.bring(stream, &[0]).found(&[Breach::Stream]);
}

#[test]
fn a_stream_keeps_order_and_priorities_within_itself() {
    for slots in [[1, 0], [0, 4]] {
        let mut story = Story::new();
        story.publish(4, 9);
        let stream = story.open(2);
        story.bring(stream, &slots).found(&[Breach::Order]);
    }
}

#[test]
fn a_slow_stream_is_behind_another_only_with_old_credit() {
    let mut story = Story::new();
    let (slow, fast) = (story.open(2), story.open(1));
    story.bring(fast, &[3]).bring(slow, &[0]).settle(slow, 0).bring(slow, &[1]);
    story.bring(slow, &[2]).found(&[Breach::Order]);
    assert!(story.0.told[0].contains("message 2"));
}

#[test]
fn a_pause_holds_for_credit_that_was_given_after_it() {
    let mut story = Story::new();
    let stream = story.open(2);
    story.step().paused(0, true);
    story.bring(stream, &[0]).settle(stream, 0).bring(stream, &[1]).found(&[]);
    story.bring(stream, &[2]).found(&[Breach::Paused]);
}

#[test]
fn a_lease_runs_for_certain_from_its_credit() {
    let mut story = Story::new();
    let (one, other) = (story.open(1), story.open(2));
    story.0.now(5_000);
    story.bring(one, &[0]).bring(other, &[0]).found(&[]);
    story.settle(one, 0).bring(one, &[1]).bring(other, &[1]).found(&[Breach::Lease]);
}

#[test]
fn a_stream_that_ends_explains_as_many_out_of_turn_as_it_had_credit() {
    for (credit, breaches) in [(2, &[][..]), (1, &[Breach::Order])] {
        let mut story = Story::new();
        let (ends, stays) = (story.open(credit), story.open(3));
        story.bring(stays, &[2, 0, 1]).step().ended(ends, false);
        story.found(breaches);
    }
}

#[test]
fn a_failed_receive_explains_as_many_as_it_asked_for_and_only_in_a_cluster() {
    for (is_cluster, max, breaches) in [(true, 2, 0), (true, 1, 1), (false, 2, 2)] {
        let mut story = Story::new();
        if is_cluster {
            story.0.expect_cluster();
        }
        let (asked, stream) = (story.0.asking(0, story.0.now_ms), story.open(3));
        story.bring(stream, &[2, 0, 1]).step().receive_failed(asked, max);
        story.0.finish_streams();
        assert_eq!(story.0.count(Breach::Order), breaches);
    }
}

#[test]
fn a_stream_explains_nothing_before_or_after_its_time() {
    let mut story = Story::new();
    story.leave(5);
    story.publish(4, 0);
    story.publish(5, 0);
    let stream = story.open(2);
    story.bring(stream, &[5, 4]).leave(5);
    story.found(&[Breach::Order]);
}

#[test]
fn what_a_stream_held_outlives_a_purge_and_not_a_deletion() {
    for (reborn, breaches) in [(false, &[][..]), (true, &[Breach::Risen])] {
        let mut story = Story::new();
        story.0.hold(0, Rules { reborn, ..Rules::NONE });
        story.leave(1);
        let sent_ms = story.0.now_ms;
        story.step().emptied(0, sent_ms, 3, false);
        let stream = story.open(1);
        story.bring(stream, &[0]).found(breaches);
    }
}

#[test]
fn only_the_stream_that_was_asked_ends_as_requested() {
    let mut story = Story::new();
    let (asked, other) = (story.open(1), story.open(1));
    story.0.ending(asked);
    story.0.ended(asked, true);
    story.found(&[]);
    story.0.ended(other, true);
    story.found(&[Breach::Stream]);
}
