//! A queue with a length, priorities and a single active consumer. A confirmed message reaches a consumer or the dead-letter exchange,
//! and two consumers never take turns.

use super::channel::Channel;
use super::{CONFIRM, CONSUME, DECLARE, DURABLE, QOS, REJECT};
use crate::wait::{self, until};
use anyhow::Result;
use fastrand::Rng;
use plimsoll_amqp::wire::{self, Table, Value};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::Instant;

const SHORT: &str = "amqp-short";
const OVERFLOW: &str = "amqp-overflow";
const LENGTH: u8 = 2;
/// A consumer that stays connected is active for longer than this.
const TERM_MIN: Duration = Duration::from_secs(4);

#[derive(Default)]
struct Seen {
    /// By number.
    published: Vec<Instant>,
    confirmed: BTreeSet<u64>,
    arrived: BTreeSet<u64>,
    /// Consumers that were certainly active one after the other, each at some moment between two times.
    turns: Vec<(u64, Instant, Instant)>,
}

impl Seen {
    fn delivered(&mut self, consumer: u64, number: u64) {
        let published = self.published[number as usize];
        if self.turns.last().is_none_or(|(last, _, end)| *last != consumer && *end < published) {
            self.turns.push((consumer, published, Instant::now()));
        }
        if let [.., (first, begin, _), (second, ..), (third, ..), (fourth, _, end)] = self.turns[..]
        {
            assert!(
                (first, second) != (third, fourth) || end - begin >= TERM_MIN,
                "two consumers are active at message {number}"
            );
        }
    }
}

/// Says how many messages are ready.
async fn declare(queue: &str, arguments: &[u8]) -> Result<u32> {
    let mut channel = Channel::open().await;
    channel.send(DECLARE, |to| to.u16(0).short(queue).raw(&[DURABLE]).long(arguments)).await?;
    let mut fields = channel.expect(wire::reply_to(DECLARE)).await?;
    Ok(fields.short().and_then(|_| fields.u32()).unwrap())
}

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    let arguments = Table::of([
        ("x-max-length", Value::integer(LENGTH.into())),
        ("x-max-priority", Value::integer(10)),
        ("x-single-active-consumer", Value::truth()),
        ("x-dead-letter-exchange", Value::text("")),
        ("x-dead-letter-routing-key", Value::text(OVERFLOW)),
    ]);
    while declare(OVERFLOW, b"").await.is_err() {}
    while declare(SHORT, arguments.bytes()).await.is_err() {}
    let seen = Rc::<RefCell<Seen>>::default();
    let [_, workers @ ..] = [OVERFLOW, SHORT, SHORT].map(|queue| {
        let (seen, mut chance) = (seen.clone(), chance.fork());
        spawn_local(async move {
            loop {
                let _ = work(queue, &seen, &mut chance).await;
            }
        })
    });
    let own = seen.clone();
    let publisher = spawn_local(async move {
        loop {
            let mut channel = Channel::open().await;
            while publish(&mut channel, &own, chance.u8(1..5)).await.is_ok() {
                wait::millis(chance.u64(..2_000)).await;
            }
        }
    });
    async move {
        publisher.abort();
        until("all messages of a short queue arrive", 120, async || {
            let Seen { confirmed, arrived, .. } = &*seen.borrow();
            confirmed
                .difference(arrived)
                .next()
                .map_or(Ok(()), |number| Err(format!("{number} is missing")))
        })
        .await;
        workers.iter().for_each(tokio::task::JoinHandle::abort);
        until("a short queue has its length", 60, async || {
            let _ = publish(&mut Channel::open().await, &seen, LENGTH + 1).await;
            match declare(SHORT, b"").await {
                Ok(ready) if ready == u32::from(LENGTH) => Ok(()),
                other => Err(format!("{other:?} are ready")),
            }
        })
        .await;
    }
}

async fn publish(channel: &mut Channel, seen: &RefCell<Seen>, count: u8) -> Result<()> {
    channel.call(CONFIRM, |to| to.bit(false)).await?;
    for _ in 0..count {
        let number = seen.borrow().published.len() as u64;
        seen.borrow_mut().published.push(Instant::now());
        channel.publish("", SHORT, number).await?;
        channel.expect(wire::ACK).await?;
        seen.borrow_mut().confirmed.insert(number);
    }
    Ok(())
}

/// Gives some messages back, and at times leaves with one.
async fn work(queue: &str, seen: &RefCell<Seen>, chance: &mut Rng) -> Result<()> {
    let (mut channel, consumer) = (Channel::open().await, chance.u64(..));
    channel.call(QOS, |to| to.u32(0).u16(chance.u16(..3)).bit(false)).await?;
    channel.call(CONSUME, |to| to.u16(0).short(queue).short("").bit(false).long(b"")).await?;
    loop {
        let (tag, number) = channel.delivery().await?;
        if queue == SHORT {
            seen.borrow_mut().delivered(consumer, number);
            wait::millis(chance.u64(..200)).await;
        }
        match chance.u8(..30) {
            0 => return Ok(()),
            1..4 => channel.send(REJECT, |to| to.u64(tag).bit(true)).await?,
            _ => {
                seen.borrow_mut().arrived.insert(number);
                channel.send(wire::ACK, |to| to.u64(tag).bit(false)).await?;
            }
        }
    }
}
