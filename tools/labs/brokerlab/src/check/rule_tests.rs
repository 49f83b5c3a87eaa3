//! The checker itself, on queues with rules: an honest broker is believed, and each kind of lie is found.

use super::*;
use crate::client::{Died, Settled, Stored};

/// Queue 0 has rules, queue 1 is its dead-letter queue.
struct Story(Checker);

const LIMITED: Rules = Rules { max_messages: 2, max_bytes: 250, ..NONE };
const LETTERS: Rules = Rules { max_attempts: 2, dead_to: Some(1), ..NONE };
const DROPS: Rules = Rules { max_messages: 2, drops: true, dead_to: Some(1), ..NONE };
const REDRIVEN: Rules = Rules { max_attempts: 2, redriven: true, ..NONE };
const NONE: Rules = Rules::NONE;

fn got(slot: u64, id: u64, attempts: u32, at_ms: u64) -> Got {
    Got { slot: Some(slot), id, attempts, lease_ms: 1_000, at_ms, band: 4, letter: None }
}

impl Story {
    fn new(rules: Rules) -> Self {
        let mut checker = Checker::new(2, 10, 2);
        checker.hold(0, rules);
        Self(checker)
    }

    /// Sent at `at`, confirmed a millisecond later.
    fn publish(&mut self, slot: u64, at: u64, shape: Shape) -> &mut Self {
        self.0.now(at);
        self.0.shape(slot, shape);
        self.0.sending(slot, 0);
        self.0.now(at + 1);
        self.0.confirmed(slot, Stored { id: slot + 1, duplicate: false });
        self
    }

    fn plain(&mut self, slot: u64, at: u64) -> &mut Self {
        self.publish(slot, at, Shape { band: 4, bytes: 100, ttl_ms: 0 })
    }

    fn ranked(&mut self, slot: u64, at: u64, band: u8) -> &mut Self {
        self.publish(slot, at, Shape { band, bytes: 100, ttl_ms: 0 })
    }

    fn mortal(&mut self, slot: u64, at: u64, ttl_ms: u64) -> &mut Self {
        self.publish(slot, at, Shape { band: 4, bytes: 100, ttl_ms })
    }

    fn take(&mut self, queue: u8, asked: u64, got: Got) -> Option<u32> {
        let mut asked = self.0.asking(queue, asked);
        self.0.now(got.at_ms);
        self.0.delivered(&mut asked, got)
    }

    /// Asked for at `asked`, and got a millisecond later.
    fn deliver(&mut self, slot: u64, attempts: u32, asked: u64) -> &mut Self {
        self.take(0, asked, got(slot, slot + 1, attempts, asked + 1));
        self
    }

    /// From the dead-letter queue, where it has another number.
    fn arrive(&mut self, slot: u64, reason: Died, attempts: u32, at: u64) -> &mut Self {
        let letter = Some(Letter { queue: Some(0), id: slot + 1, reason, attempts });
        self.take(1, at - 1, Got { letter, ..got(slot, slot + 100, 1, at) });
        self
    }

    fn settle(&mut self, slot: u64, attempts: u32, verb: Verb, at: u64) -> &mut Self {
        match verb {
            Verb::Ack => self.0.leaving(slot, attempts),
            Verb::Reject => self.0.rejecting(slot, attempts),
            _ => self.0.releasing(slot, attempts),
        }
        let (answer, sent_ms, at_ms) = (Settled::Done, at, at + 1);
        self.0.settled(Told {
            slot,
            attempts,
            verb,
            answer,
            before: None,
            cut: false,
            sent_ms,
            at_ms,
        });
        self
    }

    #[track_caller]
    fn honest(&mut self) {
        self.0.finish();
        assert_eq!(self.0.told, Vec::<String>::new());
    }

    /// Nothing is wrong so far.
    #[track_caller]
    fn found_none(&mut self) -> &mut Self {
        assert_eq!(self.0.told, Vec::<String>::new());
        self
    }

    /// This kind of breach was found, once, and no other.
    #[track_caller]
    fn found(&mut self, breach: Breach) {
        assert_eq!((self.0.count(breach), self.0.breaches()), (1, 1), "{:?}", self.0.told);
    }
}

#[test]
fn q4_more_than_a_strict_limit_allows_is_found() {
    Story::new(LIMITED).plain(0, 0).plain(1, 0).plain(2, 0).found(Breach::Full);
    // What is acknowledged makes room as soon as that was asked for.
    let mut story = Story::new(LIMITED);
    story.plain(0, 0).plain(1, 0).deliver(0, 1, 1).0.leaving(0, 1);
    story.plain(2, 2).found_none();
    // Delivered again it is there for certain.
    story.deliver(0, 2, 1_100).found(Breach::Full);
    // Bytes count as well.
    let large = Shape { band: 4, bytes: 151, ttl_ms: 0 };
    Story::new(LIMITED).plain(0, 0).publish(1, 0, large).found(Breach::Full);
}

#[test]
fn q4_a_queue_that_shows_more_than_it_may_store_is_found() {
    for (messages, bytes, right) in [(2, 250, true), (3, 0, false), (1, 251, false)] {
        let mut story = Story::new(LIMITED);
        story.0.shown(0, messages, bytes);
        assert_eq!(story.0.count(Breach::Full) == 0, right, "{messages} messages, {bytes} bytes");
    }
}

#[test]
fn what_a_crash_brings_back_may_be_shown_until_it_is_dropped_again() {
    let shown = |rules, all: &[(u64, u64)]| {
        let mut story = Story::new(rules);
        story.0.now(5_000);
        story.0.restarted();
        for (at, messages) in all {
            story.0.now(*at);
            story.0.shown(0, *messages, 0);
        }
        story.0.count(Breach::Full)
    };
    assert_eq!(shown(DROPS, &[(5_100, 3), (5_200, 2)]), 0);
    assert_eq!(shown(DROPS, &[(5_100, 2), (5_200, 3)]), 1, "it was dropped, and more came");
    assert_eq!(shown(DROPS, &[(15_100, 3)]), 1, "nothing drops it");
    assert_eq!(shown(LIMITED, &[(5_100, 3)]), 1, "nothing gave way there");
}

#[test]
fn numbers_of_a_publisher_that_do_not_rise_are_found() {
    let told = |rules, duplicate| {
        let mut story = Story::new(rules);
        for slot in [0, 1] {
            story.0.shape(slot, Shape { band: 4, bytes: 1, ttl_ms: 0 });
            story.0.sending(slot, 0);
            story.0.unknown(slot);
        }
        story.0.confirmed(0, Stored { id: 9, duplicate: false });
        story.0.confirmed(1, Stored { id: 8, duplicate });
        story.0.count(Breach::Order)
    };
    assert_eq!((told(NONE, false), told(NONE, true)), (1, 1));
    // Those with a delay have a log of their own, and a crash may have cut the publish between the two.
    let loose = Rules { loose: true, ..NONE };
    assert_eq!((told(loose, false), told(loose, true)), (1, 0));
}

#[test]
fn each_band_has_an_order_of_its_own() {
    let mut story = Story::new(NONE);
    story.ranked(0, 0, 1).ranked(1, 0, 9).ranked(2, 0, 9);
    for (slot, band) in [(1, 9), (2, 9), (0, 1)] {
        story.take(0, 10, Got { band, ..got(slot, slot + 1, 1, 11) });
    }
    story.found_none();
    let mut story = Story::new(NONE);
    story.ranked(1, 0, 9).ranked(2, 0, 9);
    story.take(0, 10, Got { band: 9, ..got(2, 3, 1, 11) });
    story.take(0, 12, Got { band: 9, ..got(1, 2, 1, 13) });
    story.found(Breach::Order);
}

#[test]
fn a_lower_priority_before_a_higher_one_is_found() {
    let low_first = |high_at| {
        let mut story = Story::new(NONE);
        story.ranked(0, 0, 1).ranked(1, high_at, 9);
        story.take(0, 10, Got { band: 1, ..got(0, 1, 1, 11) });
        story.take(0, 12, Got { band: 9, ..got(1, 2, 1, 13) });
        story
    };
    low_first(0).found(Breach::Order);
    // It may have come just afterwards.
    low_first(9).found_none();
    // An earlier try had no answer: when it was stored is known with the next one.
    let mut story = Story::new(NONE);
    story.ranked(0, 0, 1).0.shape(1, Shape { band: 9, bytes: 100, ttl_ms: 0 });
    story.0.sending(1, 0);
    story.0.unknown(1);
    story.0.sending(1, 0);
    story.take(0, 10, Got { band: 1, ..got(0, 1, 1, 11) });
    story.take(0, 12, Got { band: 9, ..got(1, 2, 1, 13) });
    story.found_none();
    // Another priority than it was published with.
    let mut story = Story::new(NONE);
    story.ranked(0, 0, 1);
    story.take(0, 10, Got { band: 2, ..got(0, 1, 1, 11) });
    story.found(Breach::Invented);
}

#[test]
fn what_is_dropped_must_arrive_and_be_the_oldest() {
    // Dropped and in the dead-letter queue: finished there.
    let mut story = Story::new(DROPS);
    story.plain(0, 0).plain(1, 10).plain(2, 20).arrive(0, Died::Dropped, 0, 30);
    story.deliver(1, 1, 40).deliver(2, 1, 41);
    story.settle(0, 1, Verb::Ack, 42).settle(1, 1, Verb::Ack, 43).settle(2, 1, Verb::Ack, 44);
    story.honest();
    // Never seen again.
    let mut story = Story::new(DROPS);
    story.plain(0, 0).0.finish();
    story.found(Breach::Lost);
    // An older one was ready, and stayed.
    let mut story = Story::new(DROPS);
    story.plain(0, 0).plain(1, 10).arrive(1, Died::Dropped, 0, 30).deliver(0, 1, 40);
    story.found(Breach::Order);
    // In flight, and dropped all the same.
    let mut story = Story::new(DROPS);
    story.plain(0, 0).deliver(0, 1, 10).arrive(0, Died::Dropped, 1, 30).found(Breach::Lease);
}

#[test]
fn a_dead_letter_arrives_once_and_says_the_truth() {
    let rejected = || {
        let mut story = Story::new(LETTERS);
        story.plain(0, 0).deliver(0, 1, 10).settle(0, 1, Verb::Reject, 12);
        story
    };
    rejected().arrive(0, Died::Rejected, 1, 20).settle(0, 2, Verb::Ack, 21).honest();
    let mut story = rejected();
    story.0.finish();
    story.found(Breach::Lost);
    // Moved twice: a second copy has a number of its own.
    let mut story = rejected();
    story.arrive(0, Died::Rejected, 1, 20);
    let letter = Some(Letter { queue: Some(0), id: 1, reason: Died::Rejected, attempts: 1 });
    story.take(1, 2_000, Got { letter, ..got(0, 150, 2, 2_001) });
    story.found(Breach::Twice);
    // Still in its own queue.
    rejected().arrive(0, Died::Rejected, 1, 20).deliver(0, 2, 30).found(Breach::Risen);
    rejected().deliver(0, 2, 30).found(Breach::Risen);
    // Wrong reasons.
    rejected().arrive(0, Died::Attempts, 1, 20).found(Breach::Dead);
    rejected().arrive(0, Died::Rejected, 0, 20).found(Breach::Dead);
    rejected().arrive(0, Died::Dropped, 1, 20).found(Breach::Dead);
    rejected().arrive(0, Died::Expired, 1, 20).found(Breach::Dead);
    rejected().arrive(0, Died::Unreadable, 1, 20).found(Breach::Dead);
    let acked = |story: &mut Story| {
        story.plain(0, 0).deliver(0, 1, 10).settle(0, 1, Verb::Ack, 12);
        story.arrive(0, Died::Attempts, 2, 3_000);
    };
    let mut story = Story::new(LETTERS);
    acked(&mut story);
    assert!(story.0.count(Breach::Dead) == 1, "{:?}", story.0.told);
}

#[test]
fn what_had_all_its_attempts_is_not_delivered_once_more() {
    let mut story = Story::new(LETTERS);
    story.plain(0, 0).deliver(0, 1, 10).deliver(0, 2, 1_100).deliver(0, 3, 2_200);
    story.found(Breach::Attempts);
}

#[test]
fn what_is_redriven_begins_anew_and_must_be_finished() {
    let exhausted = || {
        let mut story = Story::new(REDRIVEN);
        story.plain(0, 0).deliver(0, 1, 10).deliver(0, 2, 1_100);
        story
    };
    let mut story = exhausted();
    story.0.now(2_500);
    assert!(!story.0.listed(0, Some(0), 1), "somebody may still read it");
    story.0.now(2_700);
    assert!(story.0.listed(0, Some(0), 1));
    story.0.redriving(0);
    assert_eq!(story.take(0, 3_000, got(0, 1, 1, 3_001)), Some(3));
    story.settle(0, 3, Verb::Ack, 3_010).honest();
    // Not redriven, its attempts cannot begin anew.
    let mut story = exhausted();
    story.deliver(0, 1, 3_000);
    assert_eq!(story.0.count(Breach::Attempts), 1, "{:?}", story.0.told);
    // Redriven, and never seen again.
    let mut story = exhausted();
    story.0.redriving(0);
    story.0.finish();
    story.found(Breach::Lost);
    // Dead, and acknowledged before; or never published.
    let mut story = exhausted();
    story.settle(0, 2, Verb::Ack, 1_110).0.listed(0, Some(0), 1);
    story.found(Breach::Risen);
    let mut story = exhausted();
    story.0.listed(0, None, 9);
    story.found(Breach::Invented);
}

#[test]
fn q5_a_delivery_before_its_delay_is_over_is_found() {
    let given_back = |verb| {
        let mut story = Story::new(Rules { retry_ms: 200, retry_max_ms: 300, ..NONE });
        story.plain(0, 0).deliver(0, 1, 10).settle(0, 1, verb, 20);
        story
    };
    given_back(Verb::NackAfter(500)).deliver(0, 2, 516).found(Breach::Early);
    given_back(Verb::NackAfter(500)).deliver(0, 2, 517).found_none();
    // Half of what its queue says at least, then twice as much, up to the most.
    given_back(Verb::Nack).deliver(0, 2, 116).found(Breach::Early);
    let mut story = given_back(Verb::Nack);
    story.deliver(0, 2, 117).settle(0, 2, Verb::Nack, 200).deliver(0, 3, 346);
    story.found(Breach::Early);
    // The next delivery may be read before the answer to what it followed from.
    let mut story = Story::new(NONE);
    story.plain(0, 0).deliver(0, 1, 10).0.releasing(0, 1);
    story.deliver(0, 2, 30).settle(0, 1, Verb::NackAfter(100), 20).found(Breach::Early);
}

#[test]
fn q5_a_delivery_after_its_time_to_live_is_found() {
    Story::new(NONE).mortal(0, 0, 100).deliver(0, 1, 104).found(Breach::Expired);
    Story::new(NONE).mortal(0, 0, 100).deliver(0, 1, 103).found_none();
    // It may be gone when its time is over, and no sooner.
    for (at, right) in [(599, false), (600, true)] {
        let mut story = Story::new(NONE);
        story.mortal(0, 0, 600).0.now(at);
        story.0.finish();
        assert_eq!(story.0.count(Breach::Lost) == 0, right, "{at}");
    }
    // Where what expires is kept, it must arrive; and not before.
    let kept = Rules { keeps_expired: true, dead_to: Some(1), ..NONE };
    let mut story = Story::new(kept);
    story.mortal(0, 0, 100).0.now(1_000);
    story.0.finish();
    story.found(Breach::Lost);
    let mut story = Story::new(kept);
    story.mortal(0, 0, 100).arrive(0, Died::Expired, 0, 100).settle(0, 1, Verb::Ack, 101).honest();
    Story::new(kept).mortal(0, 0, 100).arrive(0, Died::Expired, 0, 97).found(Breach::Dead);
}

#[test]
fn a_delivery_from_a_paused_queue_is_found() {
    let paused = || {
        let mut story = Story::new(NONE);
        story.plain(0, 0).0.now(10);
        story.0.paused(0, true);
        story
    };
    paused().deliver(0, 1, 11).found(Breach::Paused);
    // Asked for before the answer, or after it may go on.
    paused().deliver(0, 1, 10).found_none();
    let mut story = paused();
    story.0.paused(0, false);
    story.deliver(0, 1, 12).found_none();
}

#[test]
fn what_was_purged_stays_away_and_nothing_else_goes() {
    let purged = |count| {
        let mut story = Story::new(Rules { emptied: true, ..NONE });
        story.plain(0, 0).0.emptying(0);
        story.0.now(20);
        story.0.emptied(0, 10, count, false);
        story
    };
    purged(1).honest();
    purged(1).deliver(0, 1, 30).found(Breach::Risen);
    // Published afterwards, and gone; or gone, and not counted.
    let mut story = purged(1);
    story.plain(1, 30).0.finish();
    story.found(Breach::Lost);
    for count in [0, 2] {
        let mut story = purged(count);
        story.0.finish();
        story.found(Breach::Lost);
    }
    // Delivered before, it was in flight, and comes again.
    let mut story = Story::new(Rules { emptied: true, ..NONE });
    story.plain(0, 0).deliver(0, 1, 5).0.emptying(0);
    story.0.now(20);
    story.0.emptied(0, 10, 0, false);
    story.deliver(0, 2, 1_100).settle(0, 2, Verb::Ack, 1_110).honest();
}

#[test]
fn a_queue_that_is_declared_again_shows_nothing_of_the_old_one() {
    let mut story = Story::new(Rules { emptied: true, reborn: true, ..NONE });
    story.plain(0, 0).deliver(0, 1, 5).0.emptying(0);
    story.0.now(20);
    story.0.emptied(0, 10, 0, true);
    // Numbers begin anew.
    story.0.sending(1, 0);
    story.0.shape(1, Shape { band: 4, bytes: 100, ttl_ms: 0 });
    story.0.confirmed(1, Stored { id: 1, duplicate: false });
    story.found_none();
    story.deliver(0, 2, 1_100).found(Breach::Risen);
}

#[test]
fn a_delivery_before_its_time_is_found() {
    let rules = Rules { waits: true, loose: true, ..NONE };
    let late = |asked| {
        let mut story = Story::new(rules);
        story.mortal(0, 10, 500).mortal(1, 20, 0).deliver(1, 1, 30).deliver(0, 1, asked);
        story
    };
    late(400).found(Breach::Early);
    assert_eq!(late(520).0.breaches(), 0, "in its time, and in no order");
}
