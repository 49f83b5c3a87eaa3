//! AMQP with bindings that change. A confirmed publish is in its queue if that was bound before, and not if it was unbound. A worker
//! passes each message on, by a publish without confirm before its ack or as a dead letter, and none is lost on that way.

mod channel;
pub(crate) mod order;
mod short;

use crate::wait::{self, until};
use anyhow::Result;
use channel::Channel;
use fastrand::Rng;
use plimsoll_amqp::wire::{self, Id};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::task::spawn_local;

const EXCHANGE: &str = "amq.direct";
const FIRST: &str = "amqp-first";
const SECOND: &str = "amqp-second";

const DECLARE: Id = (50, 10);
const DURABLE: u8 = 2;
const BIND: Id = (50, 20);
const UNBIND: Id = (50, 50);
const QOS: Id = (60, 10);
const CONSUME: Id = (60, 20);
const REJECT: Id = (60, 90);
const CONFIRM: Id = (85, 10);

/// Even numbers are published while their key is bound, and odd ones afterwards.
#[derive(Default)]
struct Numbers {
    last: u64,
    confirmed: BTreeSet<u64>,
    arrived: BTreeSet<u64>,
}

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    let mut dead_letters = Vec::new();
    for (name, value) in [("x-dead-letter-exchange", ""), ("x-dead-letter-routing-key", SECOND)] {
        wire::put_short(&mut dead_letters, name);
        dead_letters
            .extend([b"S", &(value.len() as u32).to_be_bytes()[..], value.as_bytes()].concat());
    }
    let numbers = Rc::<RefCell<Numbers>>::default();
    for (queue, arguments) in [(SECOND, &[][..]), (FIRST, &dead_letters)] {
        while Channel::open()
            .await
            .call(DECLARE, |to| to.u16(0).short(queue).raw(&[DURABLE]).long(arguments))
            .await
            .is_err()
        {}
        let (numbers, mut chance) = (numbers.clone(), chance.fork());
        spawn_local(async move { while work(queue, &numbers, &mut chance).await.is_err() {} });
    }
    let short = short::start(chance.fork()).await;
    let own = numbers.clone();
    let publisher = spawn_local(async move { while publish(&own, &mut chance).await.is_err() {} });
    async move {
        let first = async || numbers.borrow().confirmed.first().copied().ok_or_else(String::new);
        until("AMQP confirms a publish", 60, first).await;
        publisher.abort();
        until("all that AMQP has confirmed arrives", 90, async || {
            let Numbers { confirmed, arrived, .. } = &*numbers.borrow();
            confirmed
                .difference(arrived)
                .next()
                .map_or(Ok(()), |number| Err(format!("{number} is missing")))
        })
        .await;
        short.await;
    }
}

/// Each key is used once, so a change whose reply was lost cannot come late.
async fn publish(numbers: &RefCell<Numbers>, chance: &mut Rng) -> Result<()> {
    let (mut binder, mut publisher) = (Channel::open().await, Channel::open().await);
    publisher.call(CONFIRM, |to| to.bit(false)).await?;
    loop {
        numbers.borrow_mut().last += 2;
        let number = numbers.borrow().last;
        let key = &number.to_string();
        binder
            .call(BIND, |to| to.u16(0).short(FIRST).short(EXCHANGE).short(key).bit(false).long(b""))
            .await?;
        publisher.publish(EXCHANGE, key, number).await?;
        publisher.expect(wire::ACK).await?;
        numbers.borrow_mut().confirmed.insert(number);
        binder
            .call(UNBIND, |to| to.u16(0).short(FIRST).short(EXCHANGE).short(key).long(b""))
            .await?;
        publisher.publish(EXCHANGE, key, number + 1).await?;
        publisher.expect(wire::ACK).await?;
        wait::millis(chance.u64(..1_500)).await;
    }
}

async fn work(queue: &str, numbers: &RefCell<Numbers>, chance: &mut Rng) -> Result<()> {
    let mut channel = Channel::open().await;
    channel.call(CONSUME, |to| to.u16(0).short(queue).short("").bit(false).long(b"")).await?;
    loop {
        let (tag, number) = channel.delivery().await?;
        assert!(number % 2 == 0, "message {number} was routed by a binding that was gone");
        wait::millis(chance.u64(..600)).await;
        let verb = if queue == FIRST && chance.bool() { REJECT } else { wire::ACK };
        if queue == SECOND {
            numbers.borrow_mut().arrived.insert(number);
        } else if verb == wire::ACK {
            channel.publish("", SECOND, number).await?;
        }
        channel.send(verb, |to| to.u64(tag).bit(false)).await?;
    }
}
