//! One rule, from one disk, with a crash at every call.

use crate::steps::book::Book;
use crate::steps::life::{Done, Life};
use broker_tests::clock::Clock;
use broker_tests::common;
use broker_tests::common::sweep;
use futures_util::StreamExt;
use plimsoll::fs::sim::{Fault as Broken, NothingPersisted, Reached, Seeded, SimFileSystem, What};
use plimsoll_broker_core::api::Fault;
use plimsoll_broker_core::broker::BrokerOptions;
use std::sync::Arc;
use std::time::Duration;

/// So many calls of a rule are tried by default.
const LIVES: u64 = 48;
const AT_ONCE: usize = 12;
/// No rule has so many calls.
const NEVER: u64 = 1 << 40;

/// One call that fails can hold up the steps for a while. The process dies then.
const STUCK: Duration = Duration::from_secs(3);

/// A rule of several steps.
pub(crate) trait Rule {
    /// The power goes again while the broker goes on after the crash, at one of so many calls.
    const SECOND_CRASH: u64 = 0;

    /// Of a main file. A directory keeps the size that it was made with.
    const SEGMENT_SIZE: u64 = 64 << 10;

    /// Of the disk.
    const CAPACITY: Option<u64> = None;

    /// What the broker is started with, after [`Rule::prepare`].
    fn set(&self, _: &mut BrokerOptions) {}

    /// Makes what the rule is about, once, on a disk that works.
    async fn prepare(&self, life: &Life) -> Done;

    /// What is interrupted. Ends when all steps are over, those behind the last answer too.
    async fn steps(&self, life: &Life) -> Done;

    /// Waits for what the broker goes on with after a start.
    async fn go_on(&self, _: &Life) -> Done {
        Ok(())
    }
}

/// What strikes at a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strike {
    /// The process is dead; what it has written can be read.
    Death,
    /// The power is gone, and any part of what was not synced.
    PowerCut,
    /// The same, and nothing is left of that.
    AllLost,
    /// That call fails, and the process dies later.
    Failure,
}

/// A disk that a rule begins with.
struct Before {
    fs: SimFileSystem,
    ahead_ms: u64,
    book: Book,
}

/// Of chance: what is on the disk after a crash or a failed call.
fn seed() -> u64 {
    std::env::var("BROKER_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
        .map_or(1, |seed: u64| seed.max(1))
}

async fn prepare<R: Rule>(rule: &R) -> Before {
    let fs = common::disk(seed());
    fs.set_capacity(R::CAPACITY);
    let clock = Arc::new(Clock::default());
    let sized = |options: &mut BrokerOptions| options.node.segment_size = R::SEGMENT_SIZE;
    let life = Life::start(&fs.process(), &clock, Book::default(), sized).await.unwrap();
    rule.prepare(&life).await.unwrap();
    life.broker.stop().await;
    Before { fs, ahead_ms: clock.ahead_ms(), book: life.book.into_inner() }
}

async fn died(process: &SimFileSystem) {
    while !process.is_dead() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// One life, struck at that call. Says how many calls there were, and what is wrong after it.
async fn live(rule: &impl Rule, before: &Before, at: u64, strike: Strike) -> (u64, Vec<String>) {
    let fs = before.fs.fork();
    let process = fs.process();
    let clock = Arc::new(Clock::new(before.ahead_ms));
    let life = Life::start(&process, &clock, before.book.clone(), |to| rule.set(to)).await.unwrap();
    let begun = fs.ops();
    let chance = at.wrapping_add((seed() - 1).wrapping_mul(1_000_003));
    match strike {
        Strike::Failure => {
            let what = What::FailedSync { errno: 5, reached: Reached::Some(chance) };
            process.inject(Broken::at_op(begun + at, what));
        }
        _ => process.crash_at(begun + at),
    }
    let patience = if at == NEVER { 20 * STUCK } else { STUCK };
    let ended = tokio::select! {
        // The broker's own calls may have killed it already. The steps must still begin, because they say what is to expire.
        biased;
        ended = rule.steps(&life) => ended,
        () = died(&process) => Ok(()),
        () = tokio::time::sleep(patience) => Err(Fault::Invalid("they are stuck".into())),
    };
    let calls = fs.ops() - begun;
    let left = fs.fork();
    let book = life.leave();
    match strike {
        Strike::Death | Strike::Failure => left.process_death(),
        Strike::PowerCut => left.power_cut(&mut Seeded::new(chance)),
        Strike::AllLost => left.power_cut(&mut NothingPersisted),
    }
    let mut wrong = match check(rule, &left, &clock, book, at).await {
        Ok(wrong) => wrong,
        Err(error) => vec![error],
    };
    if let (NEVER, Err(fault)) = (at, ended) {
        wrong.push(format!("the steps did not end: {fault}"));
    }
    (calls, wrong)
}

/// Starts the broker twice on what is left, and looks for all messages. Says what is wrong.
async fn check<R: Rule>(
    rule: &R,
    left: &SimFileSystem,
    clock: &Arc<Clock>,
    mut book: Book,
    at: u64,
) -> Result<Vec<String>, String> {
    let start = async |book: Book| {
        let life = Life::start(&left.process(), clock, book, |to| rule.set(to)).await;
        life.map_err(|error| format!("it does not start: {error}"))
    };
    let said = |what: &'static str| move |fault| format!("{what}: {fault}");
    if let Some(calls) = (at * 7).checked_rem(R::SECOND_CRASH) {
        let short = start(book).await?;
        short.fs.crash_at(left.ops() + calls);
        tokio::select! {
            _ = rule.go_on(&short) => {}
            () = died(&short.fs) => {}
        }
        left.power_cut(&mut Seeded::new(at));
        book = short.leave();
    }
    let first = start(book).await?;
    let over = first.over_limits(true).await.map_err(said("limits"))?;
    rule.go_on(&first).await.map_err(said("it does not go on"))?;
    let rest =
        async |life: &Life| life.wait(Duration::ZERO, async || life.is_at_rest().await).await;
    if let Err(fault) = rest(&first).await {
        let (seen, book) = (first.seen().await, first.leave());
        return Err(format!("it does not come to rest: {fault}, {seen:#?}, {book:#?}"));
    }
    let seen = first.seen().await.map_err(said("it cannot be seen"))?;
    // What a start has shown is there for good.
    if at.is_multiple_of(2) {
        left.process_death();
    } else {
        left.power_cut(&mut NothingPersisted);
    }
    let second = start(first.leave()).await?;
    rule.go_on(&second).await.map_err(said("it does not go on again"))?;
    rest(&second).await.map_err(said("it does not come to rest again"))?;
    let again = second.seen().await.map_err(said("it cannot be seen again"))?;
    let taking = tokio::time::timeout(Duration::from_secs(60), second.take_all());
    let found = taking.await.map_err(|_| format!("not all can be taken: {again:#?}"))?;
    let found = found.map_err(said("it cannot be taken"))?;
    second.numbers_go_on().await.map_err(said("nothing can be published"))?;
    let mut wrong = second.leave().judge(&found);
    wrong.extend(over);
    if seen != again {
        wrong.push(format!("a second start shows {again:#?}, the first {seen:#?}"));
    }
    Ok(wrong)
}

/// Holds a rule at each of its calls, or at some.
pub(crate) async fn holds_at_every_call<R: Rule>(rule: &R) {
    let before = prepare(rule).await;
    let (calls, wrong) = live(rule, &before, NEVER, Strike::Death).await;
    assert!(wrong.is_empty(), "without a crash: {wrong:#?}");
    assert!(calls >= 20, "{calls} calls are no rule of several steps");
    let full = std::env::var_os("PLIMSOLL_FULL").is_some();
    let crashes = [Strike::Death, Strike::PowerCut, Strike::AllLost, Strike::Failure];
    let strikes: Vec<_> = if full {
        (0..calls).flat_map(|at| crashes.iter().map(move |strike| (at, *strike))).collect()
    } else {
        let some = (0..calls).step_by(usize::try_from(calls.div_ceil(LIVES)).unwrap());
        sweep(some.zip(crashes.iter().copied().cycle())).collect()
    };
    let count = strikes.len();
    let lives = strikes.into_iter().map(|(at, strike)| {
        let before = &before;
        async move { (at, strike, live(rule, before, at, strike).await.1) }
    });
    let wrong: Vec<_> = futures_util::stream::iter(lives)
        .buffer_unordered(AT_ONCE)
        .filter(|(_, _, wrong)| std::future::ready(!wrong.is_empty()))
        .collect()
        .await;
    println!("{calls} calls, {count} lives");
    assert!(wrong.is_empty(), "{calls} calls, {} of {count} lives: {wrong:#?}", wrong.len());
}
