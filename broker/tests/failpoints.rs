//! The broker held at each of its named steps, and crashed there; and steps that fail.
//!
//! What is said for a step holds for the whole process, so these tests have a binary of their own and run one after another.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    missing_docs,
    reason = "a test: what it cannot have ends it"
)]

use broker_tests::checks::{http as checks, sharing, throttles};
use broker_tests::common::{
    self, declare, disk, message, name, no_backoff, publish, receive, text,
};
use broker_tests::served::Served;
use plimsoll::fs::sim::{Seeded, SimFileSystem};
use plimsoll_broker_core::api::{QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::failpoints::{STEPS, fail};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testkit::asynchronous::until_long;

const SOON: Duration = testkit::PATIENCE;

/// Holds whoever comes to a step, until it is dropped.
struct Hold {
    step: &'static str,
    came: Arc<AtomicBool>,
    free: Arc<AtomicBool>,
}

impl Hold {
    fn at(step: &'static str) -> Self {
        let (came, free) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let held = (Arc::clone(&came), Arc::clone(&free));
        let wait = move || {
            held.0.store(true, Ordering::Relaxed);
            while !held.1.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        fail::cfg_callback(step, wait).unwrap();
        Self { step, came, free }
    }

    async fn reached(&self) {
        until_long(self.step, async || self.came.load(Ordering::Relaxed)).await;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.free.store(true, Ordering::Relaxed);
        fail::remove(self.step);
    }
}

fn options(fs: &SimFileSystem) -> BrokerOptions {
    BrokerOptions { snapshot_bytes: 1 << 10, ..common::on_disk(fs) }
}

fn settings(dead_letter_queue: Option<&str>) -> QueueSettings {
    let dead_letter_queue = dead_letter_queue.map(str::to_owned);
    QueueSettings { dead_letter_queue, lease_ms: 600_000, ..no_backoff() }
}

/// One message is in flight, one is dead; the receipt of the first.
async fn prepare(broker: &Broker) -> String {
    let jobs = name("jobs");
    declare(broker, &name("grave")).await;
    broker.declare(&jobs, settings(None), None).await.unwrap();
    publish(broker, &jobs, "kept").await;
    publish(broker, &jobs, "dead").await;
    let mut got = receive(broker, &jobs, 2, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["kept", "dead"]);
    let dead = vec![got.remove(1).receipt];
    assert_eq!(
        common::settle(broker, &jobs, Verb::Reject, dead, None).await.unwrap(),
        [Settled::Done]
    );
    got.remove(0).receipt
}

/// Comes to every step but those of a start: the dead message moves, files go behind the one in flight, and many settings are
/// written.
async fn go_on(broker: Broker) {
    let jobs = name("jobs");
    broker.declare(&jobs, settings(Some("grave")), Some(1)).await.unwrap();
    for _ in 0..20 {
        let batch = (0..20).map(|_| message(&"x".repeat(4_000))).collect();
        assert!(broker.publish(&jobs, batch).await.unwrap().iter().all(Result::is_ok));
        let mut left = 20;
        while left > 0 {
            let got = receive(&broker, &jobs, left, SOON).await;
            left -= got.len();
            let receipts = got.into_iter().map(|one| one.receipt).collect();
            common::settle(&broker, &jobs, Verb::Ack, receipts, None).await.unwrap();
        }
    }
    let often = name("often");
    declare(&broker, &often).await;
    for revision in 1.. {
        let max_attempts = 1 + u32::from(revision % 2 == 0);
        let other = QueueSettings { max_attempts, ..no_backoff() };
        broker.declare(&often, other, Some(revision)).await.unwrap();
        // Events are freed only when they have filled a file.
        for paused in [true, false] {
            broker.pause(&often, paused).await.unwrap();
        }
    }
}

/// Waits until the dead message has moved; both are there, once each.
async fn check(broker: &Broker, kept: String, step: &str) {
    let (jobs, grave) = (name("jobs"), name("grave"));
    for _ in 0..600 {
        if broker.show(&jobs).await.unwrap().summary.counts.dead == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let moved = receive(broker, &grave, 9, SOON).await;
    assert_eq!(moved.iter().map(text).collect::<Vec<_>>(), ["dead"], "{step}");
    let given_back = common::settle(broker, &jobs, Verb::Nack, vec![kept], None).await.unwrap();
    assert_eq!(given_back, [Settled::Done], "{step}");
    let mut found = Vec::new();
    while !found.iter().any(|one| one == "kept") {
        let got = receive(broker, &jobs, 32, SOON).await;
        assert!(!got.is_empty(), "{step}: it is lost");
        found.extend(got.iter().map(|one| text(one).to_owned()));
    }
    found.extend(
        receive(broker, &jobs, 32, Duration::ZERO).await.iter().map(|one| text(one).to_owned()),
    );
    assert_eq!(found.iter().filter(|one| *one == "kept").count(), 1, "{step}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q1_a_crash_at_a_step_loses_nothing_and_doubles_nothing() {
    let _alone = fail::FailScenario::setup();
    for (seed, (step, _)) in STEPS.into_iter().enumerate() {
        let fs = disk(seed as u64);
        let broker = Broker::start(options(&fs.process())).await.unwrap();
        let kept = prepare(&broker).await;
        let of_start = step.starts_with("start_");
        if of_start {
            broker.declare(&name("jobs"), settings(Some("grave")), Some(1)).await.unwrap();
            broker.stop().await;
        }
        let hold = Hold::at(step);
        let at_work = if of_start {
            let again = options(&fs.process());
            tokio::spawn(async move { drop(Broker::start(again).await) })
        } else {
            tokio::spawn(go_on(broker))
        };
        hold.reached().await;
        if seed % 2 == 0 {
            fs.power_cut(&mut Seeded::new(seed as u64))
        } else {
            fs.process_death()
        }
        at_work.abort();
        drop(hold);
        let broker = Broker::start(options(&fs.process())).await.unwrap();
        check(&broker, kept, step).await;
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_fails_says_why_and_the_next_one_serves() {
    let _alone = fail::FailScenario::setup();
    let dir = tempfile::tempdir().unwrap();
    let broker = common::start(dir.path()).await;
    let kept = prepare(&broker).await;
    broker.declare(&name("jobs"), settings(Some("grave")), Some(1)).await.unwrap();
    broker.stop().await;
    let steps = STEPS.into_iter().filter(|(step, _)| step.starts_with("start_"));
    for (step, _) in steps {
        fail::cfg(step, "1*return(asked for)").unwrap();
        let refused = Broker::start(common::options(dir.path())).await.unwrap_err();
        assert_eq!(refused.to_string(), "asked for", "{step}");
    }
    let broker = common::start(dir.path()).await;
    check(&broker, kept, "after all").await;
    broker.stop().await;
}

/// Whatever fails of a transfer is told, and done again.
#[tokio::test(flavor = "multi_thread")]
async fn q8_a_dead_letter_whose_step_fails_moves_all_the_same() {
    let _alone = fail::FailScenario::setup();
    for step in ["transfer_begin", "transfer_publish", "transfer_end"] {
        let fs = disk(1);
        let broker = Broker::start(options(&fs.process())).await.unwrap();
        let kept = prepare(&broker).await;
        fail::cfg(step, "1*return(asked for)").unwrap();
        broker.declare(&name("jobs"), settings(Some("grave")), Some(1)).await.unwrap();
        let mut waits = Vec::new();
        while waits.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
            waits = broker.waiting_letters();
        }
        assert!(waits[0].1.contains("asked for"), "{step}: {waits:?}");
        check(&broker, kept, step).await;
        broker.stop().await;
    }
}

/// A check that never fails proves nothing.
#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn each_planted_fault_is_found_by_its_check() {
    async fn finds(fault: &str, check: impl Future<Output = ()> + Send + 'static, says: &str) {
        let _alone = fail::FailScenario::setup();
        fail::cfg(format!("planted_{fault}"), "return").unwrap();
        let found = tokio::spawn(check).await.expect_err(fault).to_string();
        assert!(found.contains(says), "{fault}: {found}");
    }
    finds("answer_before_sync", checks::what_is_answered_survives_a_power_cut(), "life 1").await;
    finds("neighbours_result", checks::each_ack_gets_its_own_result(), "foreign").await;
    finds("late_lines_dropped", checks::slow_queues_get_their_lines_too(), "are missing").await;
    finds("cancel_ignored", checks::a_cancelled_stream_takes_nothing_more(), "still runs").await;
    let check = checks::an_ack_amid_a_batch_leaves_the_other_leases();
    finds("range_start_lost", check, "never ends").await;
    finds("credit_not_taken", checks::a_stream_gets_its_credit_and_no_more(), "before the").await;
    finds("free_before_move", sharing::a_backlog_survives_moves_that_fail(), "the backlog").await;
    let check = sharing::a_lease_is_never_durable_without_its_message();
    finds("lease_beside_message", check, "was lost").await;
    let check = throttles::t2_room_is_back_a_microsecond_after_the_window();
    finds("open_edge", check, "at the edge").await;
    let check = throttles::t2_room_is_back_a_microsecond_after_the_window();
    finds("evicted_early", check, "inside the window").await;
    let check = throttles::t1_a_delivery_counts_from_its_handoff();
    finds("stamp_at_grant", check, "is pending").await;
    let check = throttles::t1_a_delivery_counts_from_its_handoff();
    finds("pending_forgotten", check, "is pending").await;
    let check = throttles::t1_merged_stamps_never_leave_early();
    finds("sub_window_early", check, "first ten").await;
    let check = throttles::t5_a_token_that_is_not_used_is_given_back_once();
    finds("token_kept", check, "failed write").await;
    let check = throttles::t5_an_expired_message_uses_no_token();
    finds("expired_takes_token", check, "an expired one").await;
    let check = throttles::t8_a_free_token_wakes_one_class_and_none_is_forgotten();
    finds("all_woken", check, "one is woken").await;
    let check = throttles::t8_a_free_token_wakes_one_class_and_none_is_forgotten();
    finds("baton_dropped", check, "wakes the next").await;
    let check = throttles::t3_only_a_delivery_is_written_and_its_draw_comes_first();
    finds("drawn_after_delivered", check, "order of events").await;
    let check = throttles::t9_t10_a_crash_keeps_sets_and_counts_also_of_a_fast_queue();
    finds("sets_forgotten", check, "at the start").await;
    let check = throttles::t9_t10_a_crash_keeps_sets_and_counts_also_of_a_fast_queue();
    finds("restart_counts_from_grant", check, "after the handoff").await;
    let check = throttles::t10_a_set_counts_before_its_first_delivery();
    finds("set_after_delivery", check, "first receive").await;
    let check =
        throttles::t14_messages_that_were_passed_stay_over_a_crash_and_the_end_of_their_throttle();
    finds("cursor_skips_held", check, "were passed").await;
    let check = throttles::t10_a_new_throttle_covers_the_backlog();
    finds("index_kept", check, "second throttle").await;
    let check = throttles::t16_a_failed_script_opens_no_throttle();
    finds("unclassified_passes", check, "share a bucket").await;
}

/// What was read ahead is forgotten when nobody receives for two seconds. A read that ended after that took its place, and the next
/// delivery skipped the forgotten messages for good.
#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_slow_read_skips_no_message() {
    let _alone = fail::FailScenario::setup();
    let (broker, jobs) = (Broker::start(options(&disk(1))).await.unwrap(), name("jobs"));
    declare(&broker, &jobs).await;
    broker.publish(&jobs, vec![message("a"); 1_000]).await.unwrap();
    let mut got = receive(&broker, &jobs, 32, SOON).await.len();
    let hold = Hold::at("planted_slow_read");
    while got < 300 {
        got += receive(&broker, &jobs, 32, SOON).await.len();
    }
    hold.reached().await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (next, ()) = tokio::join!(receive(&broker, &jobs, 1, SOON), async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        drop(hold);
    });
    assert_eq!(next[0].message.seq.0, got as u64 + 1);
    broker.stop().await;
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread")]
async fn a_panic_ends_its_request_and_nothing_else() {
    let _alone = fail::FailScenario::setup();
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut conn = served.connect().await;
    fail::cfg("planted_publish_panics", "3*return").unwrap();
    for (status, code) in [(500, "ERR_INTERNAL"); 3].into_iter().chain([(201, "")]) {
        conn.ask("POST", "/api/v1/queue/jobs/messages", "x").await.is(status, code);
    }
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_a_broker_that_hangs_but_who_asked_it() {
    let _alone = fail::FailScenario::setup();
    let served = Served::with(|http| http.timers.stop = Duration::from_millis(200)).await;
    served.declare("jobs").await;
    fail::cfg("planted_calls_hang", "return").unwrap();
    let mut waiting = Vec::new();
    for path in ["pause", "purge"].repeat(30) {
        let mut conn = served.connect().await;
        conn.send(format!("POST /api/v1/queue/jobs/{path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
            .await;
        waiting.push(conn);
    }
    // The one that asks counts too.
    let open = async |count: u32| served.get("/node").await["http"]["connections"] == count + 1;
    until_long("all wait", async || open(60).await).await;
    for path in ["/healthz", "/readyz", "/metrics", "/api/v1/limits"] {
        assert_eq!(served.ask("GET", path, "").await.status, 200, "{path}");
    }
    waiting.truncate(10);
    until_long("whoever leaves takes its request along", async || open(10).await).await;
    // The end waits for nobody longer than it says.
    tokio::time::timeout(Duration::from_secs(60), served.server.stop()).await.unwrap();
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "second tier"]
fn the_full_disk_test_finds_sealed_files_that_are_not_freed() {
    use broker_tests::checks::full_disk::{Scale, space};
    let _alone = fail::FailScenario::setup();
    fail::cfg("planted_sealed_files_not_freed", "return").unwrap();
    let found = space::stuck_messages(Scale::SMALL, 20).unwrap_err();
    assert!(found.contains("files that fit their messages"), "{found}");
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "second tier"]
fn the_full_disk_test_finds_each_planted_fault_of_the_reserve() {
    use broker_tests::checks::full_disk::{Scale, check, growth};
    let _alone = fail::FailScenario::setup();
    let (mix, texts) = (
        || check(0, Scale::SMALL),
        || growth::error_texts(Scale { messages: 12_000, ..Scale::SMALL }),
    );
    mix().and_then(|()| texts()).unwrap_or_else(|failure| panic!("without a fault: {failure}"));
    for (fault, play) in [
        ("planted_snapshot_ignores_reserve", texts as fn() -> _),
        ("planted_reserve_does_not_grow", mix),
        ("planted_new_work_takes_reserve", mix),
    ] {
        fail::cfg(fault, "return").unwrap();
        let found = play().expect_err(fault);
        assert!(found.contains("phase full:"), "{fault}: {found}");
        fail::remove(fault);
    }
}

/// A cursor passes messages by mistake. Their files are kept.
#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread")]
async fn a_running_broker_keeps_the_messages_that_a_cursor_has_passed() {
    use plimsoll_broker_core::api::{Reconcile, Seq};
    for action in [Some(Reconcile::Redeliver), Some(Reconcile::Release), None] {
        let _alone = fail::FailScenario::setup();
        let (fs, jobs) = (disk(1), name("jobs"));
        let start = || Broker::start(options(&fs.process()));
        let mut done = std::collections::BTreeSet::new();
        let mut drain = async |broker: &Broker| {
            while broker.balance(&jobs).await.unwrap().held > 0 {
                for one in receive(broker, &jobs, 32, Duration::ZERO).await {
                    done.insert(one.message.seq.0);
                    common::ack(broker, &jobs, &one.receipt).await;
                }
            }
            // A second delivery of all that is on disk includes the cancelled message.
            done.iter().filter(|seq| **seq != 513).count() as u64
        };
        let fill = async |broker: &Broker, batches| {
            for _ in 0..batches {
                broker.publish(&jobs, vec![message(&"x".repeat(1_000)); 32]).await.unwrap();
            }
        };
        let broker = start().await.unwrap();
        declare(&broker, &jobs).await;
        fill(&broker, 16).await;
        broker.cancel(&jobs, Seq(publish(&broker, &jobs, "cancelled").await)).await.unwrap();
        broker.stop().await;
        drop(broker);

        fail::cfg("planted_read_skips_ahead", "return").unwrap();
        let broker = start().await.unwrap();
        let missing = 512 - drain(&broker).await;
        assert!(missing > 0);
        // Later files would be freed, and snapshots make the mistake last.
        fill(&broker, 4).await;
        drain(&broker).await;
        broker.stop().await;
        drop(broker);
        fail::remove("planted_read_skips_ahead");

        let broker = start().await.unwrap();
        let is_alerted = || broker.attention().iter().any(|item| item.reason == "balance");
        until_long("there is an alert", async || is_alerted()).await;
        assert_eq!(broker.balance(&jobs).await.unwrap().missing, missing.cast_signed());
        fs.set_capacity(Some(fs.used()));
        match action {
            Some(action) => assert_eq!(broker.reconcile(&jobs, action).await.unwrap().missing, 0),
            None => drop(broker.purge(&jobs, false).await.unwrap()),
        }
        let lost = 640 - drain(&broker).await;
        let balance = broker.balance(&jobs).await.unwrap();
        assert_eq!(lost, if action == Some(Reconcile::Redeliver) { 0 } else { missing });
        assert_eq!((balance.released + balance.purged, balance.gaps.min(2)), (lost, balance.gaps));
        until_long("the alert ends and the files are freed", async || {
            !is_alerted() && broker.show(&jobs).await.unwrap().bytes_on_disk < 200_000
        })
        .await;
        broker.stop().await;
    }
}
