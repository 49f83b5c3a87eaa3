//! Many short lives of a broker on the simulated disk: publishers and consumers at work, a crash at any disk call (the death of
//! the process, or a power cut that keeps any part of what was not synced), syncs and writes that fail; and then the promises.

mod throttled;

use broker_tests::common;
use broker_tests::common::name;
use broker_tests::common::no_backoff;
use broker_tests::common::sweep;
use bytes::Bytes;
use fastrand::Rng;
use futures_util::StreamExt;
use plimsoll::fs::sim::{Fault, OpKind, Reached, Seeded, SimFileSystem, What};
use plimsoll_broker_core::api::{
    Band, Fault as Refused, NewMessage, Overflow, QueueSettings, Receive, Settled, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::name::QueueName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// What the clients know.
#[derive(Debug, Default)]
struct Known {
    /// Confirmed messages: text, with the number they got.
    confirmed: BTreeMap<String, u64>,
    /// Refused for good: never to be seen.
    refused: BTreeSet<String>,
    /// Acks that were answered *done* or *late*.
    acked: BTreeSet<String>,
    /// Acks that were asked for: the answer may be lost.
    ack_asked: BTreeSet<String>,
    /// Rejections that were asked for: what is redriven then begins anew.
    rejected: BTreeSet<String>,
    /// The most attempts that were seen of a message, since it was rejected.
    attempts: BTreeMap<String, u32>,
    /// Before this, a message must not be delivered.
    due: BTreeMap<String, Instant>,
    faults: Vec<String>,
}

impl Known {
    fn fault(&mut self, said: String) {
        self.faults.push(said);
    }

    fn may_be_repeated(&self, text: &str) -> bool {
        text.starts_with("key-") && !self.confirmed.contains_key(text)
    }

    fn stored(&mut self, text: &str, seq: u64, duplicate: bool) {
        match self.confirmed.insert(text.to_owned(), seq) {
            Some(before) if before != seq => {
                self.fault(format!(
                    "Q2: {text} was stored as {before} and as {seq}, duplicate {duplicate}"
                ));
            }
            _ => {}
        }
    }
}

type Shared = Arc<Mutex<Known>>;

fn hold(known: &Shared) -> std::sync::MutexGuard<'_, Known> {
    known.lock().unwrap()
}

fn options(fs: &SimFileSystem) -> BrokerOptions {
    let mut options = common::defaults(vec!["/data".into()]);
    options.node.segment_size = 64 << 10;
    options.node.committers = 2;
    // Many snapshots, also in short lives.
    options.snapshot_bytes = 2 << 10;
    options.node.limits.pool.kept_back = plimsoll::Size(256 << 10);
    options.fs = Some(Arc::new(fs.clone()));
    options
}

/// Publishes until the broker is gone. A message whose outcome is not known is published again with its key, in the next life if
/// need be: it must be there once.
async fn publisher(
    broker: Broker,
    queue: QueueName,
    known: Shared,
    me: u64,
    life: u64,
    count: u64,
    open: Arc<Mutex<Vec<String>>>,
) {
    let mut chance = Rng::with_seed(me * 31 + life);
    let mut retry: Vec<String> = std::mem::take(&mut open.lock().unwrap());
    for at in 0..count {
        let keyed = chance.u64(..2) == 0;
        let batch: Vec<String> = match retry.pop() {
            Some(text) => vec![text],
            None => (0..=chance.u64(..3))
                .map(|part| {
                    // The journal takes no large one, so the queue changes its way.
                    let len = if chance.u64(..40) == 0 { 33_000 } else { chance.u64(..3_000) };
                    let pad = "x".repeat(usize::try_from(len).unwrap());
                    let kind = match chance.u64(..8) {
                        _ if keyed => "key-",
                        0 => "ttl-",
                        1 => "late-",
                        2 | 3 => "fair-",
                        _ => "",
                    };
                    format!("{kind}{me}-{life}-{at}-{part}-{pad}")
                })
                .collect(),
        };
        let mut delay = |text: &String| {
            let delay = if text.starts_with("late-") { 1 + chance.u64(..300) } else { 0 };
            // The broker counts whole milliseconds.
            let due = Instant::now() + Duration::from_millis(delay.saturating_sub(2));
            hold(&known).due.insert(text.clone(), due);
            delay
        };
        let delays: Vec<_> = batch.iter().map(&mut delay).collect();
        let messages = batch
            .iter()
            .zip(delays)
            .map(|(text, delay_ms)| NewMessage {
                delay_ms,
                fairness_key: text.strip_prefix("fair-").map(|_| format!("{}", chance.u64(..3))),
                payload: Bytes::copy_from_slice(text.as_bytes()),
                // Some are over before they are delivered, some while they are in flight.
                ttl_ms: text.starts_with("ttl-").then(|| 1 + chance.u64(..300)),
                key: text.starts_with("key-").then(|| text.split('x').next().unwrap().to_owned()),
                ..NewMessage::default()
            })
            .collect();
        let unknown = |texts: &[String]| {
            let keyed = texts.iter().filter(|text| text.starts_with("key-")).cloned();
            open.lock().unwrap().extend(keyed);
        };
        match broker.publish(&queue, messages).await {
            Ok(answers) => {
                for (text, answer) in batch.iter().zip(answers) {
                    match answer {
                        Ok(done) => hold(&known).stored(text, done.seq.0, done.duplicate),
                        Err(Refused::Unknown(_)) => unknown(std::slice::from_ref(text)),
                        Err(_) if text.starts_with("key-") => unknown(std::slice::from_ref(text)),
                        Err(_) => {
                            hold(&known).refused.insert(text.clone());
                        }
                    }
                }
            }
            Err(Refused::Unknown(_)) => return unknown(&batch),
            Err(_) => {
                unknown(&batch);
                let texts = batch.into_iter().filter(|text| !text.starts_with("key-"));
                hold(&known).refused.extend(texts);
                return;
            }
        }
    }
    open.lock().unwrap().append(&mut retry);
}

/// Receives and settles until the broker is gone, or nothing comes for a while.
async fn consumer(
    broker: Broker,
    queue: QueueName,
    known: Shared,
    me: u64,
    life: u64,
    patience: Duration,
    steady: bool,
) {
    let mut chance = Rng::with_seed(me * 77 + life);
    let mut last_first = 0;
    loop {
        let ask = Receive {
            max: 1 + usize::try_from(chance.u64(..8)).unwrap(),
            wait: patience,
            lease: Some(Duration::from_millis(100 + chance.u64(..500))),
            consumer: None,
            concurrency: None,
        };
        let Ok(mut received) = broker.receive(&queue, ask).await else { return };
        if received.messages.is_empty() {
            return;
        }
        if !steady && chance.u64(..10) == 0 {
            // It vanishes: this must cost nothing.
            continue;
        }
        received.hand_off.done();
        let mut receipts = Vec::new();
        for delivered in &received.messages {
            let text = String::from_utf8(delivered.message.content.payload.to_vec()).unwrap();
            let mut known = hold(&known);
            if known.acked.contains(&text) {
                known.fault(format!("an acknowledged message came back: {text}"));
            }
            if known.refused.contains(&text) {
                known.fault(format!("Q2: a refused message was delivered: {text}"));
            }
            if known.due.get(&text).is_some_and(|due| Instant::now() < *due) {
                known.fault(format!("Q5: delivered before its time: {text}"));
            }
            let in_order = !text.starts_with("late-") && !text.starts_with("fair-");
            let seen = known.attempts.insert(text.clone(), delivered.attempts).unwrap_or(0);
            if delivered.attempts <= seen {
                let said =
                    format!("Q5: delivery {} of {text} after delivery {seen}", delivered.attempts);
                known.fault(said);
            }
            if steady
                && in_order
                && delivered.attempts == 1
                && seen == 0
                && !known.rejected.contains(&text)
            {
                // One consumer sees first deliveries in the order of publishing.
                if delivered.message.seq.0 <= last_first {
                    let said = format!("order: {} after {last_first}", delivered.message.seq.0);
                    known.fault(said);
                }
                last_first = delivered.message.seq.0;
            }
            receipts.push((delivered.receipt.clone(), text));
        }
        let verb = match chance.u64(..12) {
            0 => Verb::Nack,
            1 => Verb::NackAfter(Duration::from_millis(chance.u64(..300))),
            // The key of a dead message is free again, so a publisher that still repeats it would store it twice.
            2 if receipts.iter().all(|(_, text)| !hold(&known).may_be_repeated(text)) => {
                Verb::Reject
            }
            _ => Verb::Ack,
        };
        if verb == Verb::Reject {
            let mut known = hold(&known);
            for (_, text) in &receipts {
                known.attempts.remove(text);
                known.rejected.insert(text.clone());
            }
        }
        if verb == Verb::Ack {
            hold(&known).ack_asked.extend(receipts.iter().map(|(_, text)| text.clone()));
        }
        let names = receipts.iter().map(|(receipt, _)| receipt.clone()).collect();
        let Ok(settled) = common::settle(&broker, &queue, verb, names, None).await else { return };
        for ((_, text), settled) in receipts.iter().zip(settled) {
            match settled {
                Settled::Done | Settled::Late if verb == Verb::Ack => {
                    hold(&known).acked.insert(text.clone());
                }
                Settled::Foreign => {
                    hold(&known).fault(format!("Q6: a receipt is foreign, of {text}"))
                }
                Settled::Already => {
                    hold(&known).fault(format!("Q6: settled already, at once: {text}"))
                }
                _ => {}
            }
        }
    }
}

/// Makes what is dead ready again, until the broker is gone.
async fn operator(broker: Broker, queue: QueueName) {
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(15)).await;
        if broker.redrive(&queue, None).await.is_err() {
            return;
        }
    }
}

/// One disk through some lives. Gives what was found wrong.
async fn disk(seed: u64) -> Vec<String> {
    let mut chance = Rng::with_seed(seed);
    let fs = SimFileSystem::new(seed);
    fs.prepare_dir("/").unwrap();
    let known = Shared::default();
    let queue = name("work");
    let settings = QueueSettings { max_attempts: 1_000, max_dead: 0, ..no_backoff() };
    let open: Vec<_> = (0..3).map(|_| Arc::new(Mutex::new(Vec::new()))).collect();
    let lives = 2 + chance.u64(..4);
    for life in 0..lives {
        let process = fs.process();
        if life > 0 || chance.u64(..3) == 0 {
            process.crash_at(fs.ops() + 1 + chance.u64(..1_500));
        }
        // Without deliveries that are undone, first ones come in order.
        let steady = chance.u64(..3) == 0;
        for _ in 0..if steady { 0 } else { chance.u64(..3) } {
            let what = match chance.u64(..3) {
                0 => What::FailedSync { errno: 5, reached: Reached::Some(seed) },
                1 => What::Errno(5),
                _ => What::Errno(28),
            };
            let kind = if chance.u64(..2) == 0 { OpKind::Sync } else { OpKind::Write };
            process.inject(Fault::nth(kind, chance.u64(..400), what));
        }
        if let Ok(broker) = Broker::start(options(&process)).await {
            // It may be declared already; it may be dead.
            let _ = broker.declare(&queue, settings.clone(), None).await;
            let mut at_work = Vec::new();
            for (me, open) in (0..).zip(&open) {
                let (broker, queue, known) = (broker.clone(), queue.clone(), Arc::clone(&known));
                let count = 5 + chance.u64(..40);
                at_work.push(tokio::spawn(publisher(
                    broker,
                    queue,
                    known,
                    me,
                    life,
                    count,
                    Arc::clone(open),
                )));
            }
            for me in 0..2 {
                let (broker, queue, known) = (broker.clone(), queue.clone(), Arc::clone(&known));
                at_work.push(tokio::spawn(consumer(
                    broker,
                    queue,
                    known,
                    me,
                    life,
                    Duration::from_millis(20),
                    steady,
                )));
            }
            at_work.push(tokio::spawn(operator(broker.clone(), queue.clone())));
            let hands: Vec<_> = at_work.iter().map(tokio::task::JoinHandle::abort_handle).collect();
            let all = futures_util::future::join_all(at_work);
            let died = async {
                while !process.is_dead() {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            };
            tokio::select! {
                _ = all => {}
                // Nobody hears from a dead process.
                () = died => hands.iter().for_each(tokio::task::AbortHandle::abort),
                () = tokio::time::sleep(testkit::LONG_PATIENCE) => {
                    hold(&known).fault(format!("life {life}: work did not end"));
                    hands.iter().for_each(tokio::task::AbortHandle::abort);
                }
            }
            if !process.is_dead() && chance.u64(..3) == 0 {
                broker.stop().await;
            }
        }
        fs.clear_faults();
        match chance.u64(..2) {
            0 => fs.process_death(),
            _ => fs.power_cut(&mut Seeded::new(seed * 100 + life)),
        }
    }
    // A last one, on a disk that works: all that is left comes, and nothing else.
    let broker = match Broker::start(options(&fs.process())).await {
        Ok(broker) => broker,
        Err(error) => return vec![format!("it does not start: {error}")],
    };
    let _ = broker.declare(&queue, settings, None).await;
    for (me, open) in (0..).zip(&open) {
        let count = open.lock().unwrap().len() as u64;
        publisher(
            broker.clone(),
            queue.clone(),
            Arc::clone(&known),
            me,
            99,
            count,
            Arc::clone(open),
        )
        .await;
    }
    for round in 0..40 {
        broker.redrive(&queue, None).await.unwrap();
        consumer(
            broker.clone(),
            queue.clone(),
            Arc::clone(&known),
            9,
            99 + round,
            Duration::from_millis(600),
            false,
        )
        .await;
        let left = broker.show(&queue).await.unwrap().summary.counts;
        if left.stored() == 0 && left.dead == 0 {
            break;
        }
    }
    let view = broker.show(&queue).await.unwrap();
    broker.stop().await;
    let mut known = hold(&known);
    if view.summary.counts.stored() > 0 || view.bytes > 0 {
        known.fault(format!("left: {view:?}"));
    }
    let lost: Vec<String> = known
        .confirmed
        .iter()
        .filter(|(text, _)| !text.starts_with("ttl-"))
        .filter(|(text, _)| !known.acked.contains(*text) && !known.ack_asked.contains(*text))
        .map(|(text, seq)| format!("Q1: message {seq} was lost: {}", &text[..text.len().min(20)]))
        .collect();
    known.faults.extend(lost);
    std::mem::take(&mut known.faults)
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q2_q5_q6_hold_over_crashes_and_failing_disks() {
    let seeds = std::env::var("BROKER_LIVES").ok().and_then(|text| text.parse().ok()).unwrap_or(60);
    let first = std::env::var("BROKER_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    // Most of the time is waiting: for leases, and for their ends after a restart.
    let disks = (first..first + seeds).map(|seed| async move { (seed, disk(seed).await) });
    let found: Vec<_> = futures_util::stream::iter(sweep(disks))
        .buffer_unordered(16)
        .filter(|(_, faults)| std::future::ready(!faults.is_empty()))
        .collect()
        .await;
    assert!(found.is_empty(), "{found:#?}");
}

/// A queue that drops its oldest, through crashes at any disk call. Gives what was found wrong.
async fn dropping_disk(seed: u64) -> Vec<String> {
    const MAX: usize = 8;
    let mut chance = Rng::with_seed(seed);
    let fs = SimFileSystem::new(seed);
    fs.prepare_dir("/").unwrap();
    let queue = name("latest");
    let settings =
        QueueSettings { max_messages: MAX as u64, overflow: Overflow::DropOldest, ..no_backoff() };
    let mut faults = Vec::new();
    let mut next = 0_u64;
    let mut confirmed = BTreeSet::new();
    for life in 0..6 {
        let process = fs.process();
        if life > 0 {
            process.crash_at(fs.ops() + 1 + chance.u64(..400));
        }
        if let Ok(broker) = Broker::start(options(&process)).await {
            let _ = broker.declare(&queue, settings.clone(), None).await;
            while !process.is_dead() && (life > 0 || next < 40) {
                let batch: Vec<u64> = (next..=next + chance.u64(..4)).collect();
                next += batch.len() as u64;
                let messages = batch.iter().map(|at| NewMessage {
                    payload: Bytes::from(at.to_string()),
                    priority: Band::new(u8::try_from(at % 2).unwrap()).unwrap(),
                    ..NewMessage::default()
                });
                let answers = broker.publish(&queue, messages.collect());
                let answers = tokio::time::timeout(Duration::from_millis(500), answers).await;
                let Ok(Ok(answers)) = answers else { continue };
                let stored = batch.into_iter().zip(answers).filter(|(_, answer)| answer.is_ok());
                confirmed.extend(stored.map(|(at, _)| at));
                if let Ok(view) = broker.show(&queue).await
                    && view.summary.counts.stored() > MAX as u64
                {
                    faults.push(format!("Q4: life {life}: {:?}", view.summary.counts));
                }
            }
        }
        match chance.u64(..2) {
            0 => fs.process_death(),
            _ => fs.power_cut(&mut Seeded::new(seed * 100 + life)),
        }
    }
    let broker = match Broker::start(options(&fs.process())).await {
        Ok(broker) => broker,
        Err(error) => return vec![format!("it does not start: {error}")],
    };
    let mut left = BTreeSet::new();
    loop {
        let ask = Receive {
            max: 32,
            wait: Duration::from_millis(300),
            lease: None,
            consumer: None,
            concurrency: None,
        };
        let mut received = broker.receive(&queue, ask).await.unwrap();
        received.hand_off.done();
        if received.messages.is_empty() {
            break;
        }
        let payloads = received.messages.iter().map(|one| one.message.content.payload.to_vec());
        left.extend(payloads.map(|text| String::from_utf8(text).unwrap().parse::<u64>().unwrap()));
    }
    broker.stop().await;
    // Only a full queue drops, and only what is older than all that it keeps.
    let oldest = left.first().copied().unwrap_or(u64::MAX);
    let lost =
        confirmed.iter().filter(|at| !left.contains(at) && (**at > oldest || left.len() < MAX));
    faults.extend(lost.map(|at| format!("Q1: {at} was lost; left: {left:?}")));
    if left.len() > MAX {
        faults.push(format!("Q4: after a start there are {left:?}"));
    }
    faults
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_q4_a_queue_that_drops_its_oldest_keeps_its_newest_over_crashes() {
    let disks = (1..=40).map(|seed| async move { (seed, dropping_disk(seed).await) });
    let found: Vec<_> = futures_util::stream::iter(sweep(disks))
        .buffer_unordered(16)
        .filter(|(_, faults)| std::future::ready(!faults.is_empty()))
        .collect()
        .await;
    assert!(found.is_empty(), "{found:#?}");
}

/// A queue with a strict limit, its publishers always at the limit, through crashes at any disk call: room that an ack makes is
/// there only when the ack is durable. Gives what was found wrong.
async fn strict_disk(seed: u64) -> Vec<String> {
    const MAX: u64 = 4;
    let mut chance = Rng::with_seed(seed);
    let fs = SimFileSystem::new(seed);
    fs.prepare_dir("/").unwrap();
    let queue = name("strict");
    let settings = QueueSettings { max_messages: MAX, ..no_backoff() };
    let mut faults = Vec::new();
    for life in 0..6 {
        let process = fs.process();
        if let Ok(broker) = Broker::start(options(&process)).await {
            let _ = broker.declare(&queue, settings.clone(), None).await;
            let counts = broker.show(&queue).await.map(|view| view.summary.counts);
            if let Ok(counts) = counts
                && counts.stored() > MAX
            {
                faults.push(format!("Q4: life {life} begins with {counts:?}"));
            }
            process.crash_at(fs.ops() + 50 + chance.u64(..200));
            let publishers = (0..4).map(|_| async {
                while !process.is_dead() {
                    let one =
                        NewMessage { payload: Bytes::from_static(b"m"), ..Default::default() };
                    let answer = broker.publish(&queue, vec![one]);
                    let _ = tokio::time::timeout(Duration::from_millis(200), answer).await;
                    // A refusal costs no disk call: without a pause nothing else gets anywhere.
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            });
            let consumer = async {
                while !process.is_dead() {
                    let ask = common::ask(2, Duration::from_millis(20));
                    let Ok(Ok(mut got)) = tokio::time::timeout(
                        Duration::from_millis(200),
                        broker.receive(&queue, ask),
                    )
                    .await
                    else {
                        continue;
                    };
                    got.hand_off.done();
                    let receipts = got.messages.iter().map(|one| one.receipt.clone()).collect();
                    let acks = common::settle(&broker, &queue, Verb::Ack, receipts, None);
                    let _ = tokio::time::timeout(Duration::from_millis(200), acks).await;
                }
            };
            futures_util::future::join(futures_util::future::join_all(publishers), consumer).await;
        }
        match chance.u64(..2) {
            0 => fs.process_death(),
            _ => fs.power_cut(&mut Seeded::new(seed * 100 + life)),
        }
    }
    faults
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q4_a_strict_limit_holds_over_crashes() {
    let disks = (1..=16).map(|seed| async move { (seed, strict_disk(seed).await) });
    let found: Vec<_> = futures_util::stream::iter(sweep(disks))
        .buffer_unordered(16)
        .filter(|(_, faults)| std::future::ready(!faults.is_empty()))
        .collect()
        .await;
    assert!(found.is_empty(), "{found:#?}");
}
