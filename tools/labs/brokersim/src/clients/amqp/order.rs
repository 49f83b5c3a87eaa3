//! A single active consumer gets each message once and in order, while the nodes other than its own crash or stop.

use super::channel::Channel;
use super::{CONFIRM, CONSUME, DECLARE, DURABLE, QOS};
use crate::cluster::Cluster;
use crate::wait::{self, until};
use anyhow::Result;
use fastrand::Rng;
use plimsoll_amqp::wire::{self, Table, Value};
use std::time::Duration;
use tokio::time::timeout;

const MESSAGES: u64 = 40;
/// Less than a lease, so a lost delivery must come back before its lease ends.
const PAUSE_MAX: Duration = Duration::from_secs(15);

async fn prepare(machine: usize, queue: &str) -> Result<Channel> {
    let arguments = Table::of([("x-single-active-consumer", Value::truth())]).bytes().to_vec();
    let mut channel = Channel::connect(machine).await?;
    channel.call(DECLARE, |to| to.u16(0).short(queue).raw(&[DURABLE]).long(&arguments)).await?;
    channel.call(CONFIRM, |to| to.bit(false)).await?;
    for number in 0..MESSAGES {
        // Even numbers have the same priority.
        channel.publish("", queue, 2 * number).await?;
        channel.expect(wire::ACK).await?;
    }
    Ok(channel)
}

/// Fails if the connection ends, as it may while its node has no majority.
async fn consume(mut channel: Channel, queue: &str, prefetch: u16) -> Result<()> {
    channel.call(QOS, |to| to.u32(0).u16(prefetch).bit(false)).await?;
    channel.call(CONSUME, |to| to.u16(0).short(queue).short("").bit(false).long(b"")).await?;
    for expected in 0..MESSAGES {
        let delivery = timeout(PAUSE_MAX, channel.delivery()).await;
        let (tag, number) = delivery.expect("a single active consumer goes on")?;
        assert_eq!(number / 2, expected, "a single active consumer keeps its order");
        channel.send(wire::ACK, |to| to.u64(tag).bit(false)).await?;
    }
    Ok(())
}

pub(crate) async fn play(cluster: &Cluster, chance: &mut Rng) {
    for _ in 0..4 {
        let (nodes, mut queues) = (cluster.shuffled(chance), Vec::new());
        for _ in 0..4 {
            let prepared = until("an ordered queue is filled", 30, async || {
                let queue = format!("amqp-order-{}", chance.u64(..));
                let channel = prepare(nodes[0].machine, &queue).await;
                Ok((channel.map_err(|why| why.to_string())?, queue, chance.u16(1..4)))
            });
            queues.push(prepared.await);
        }
        let mut consumers = tokio::task::JoinSet::new();
        for (channel, queue, prefetch) in queues {
            consumers.spawn_local(async move { consume(channel, &queue, prefetch).await });
        }
        wait::millis(chance.u64(..100)).await;
        match chance.u8(..4) {
            0 => nodes[1].stop().await,
            _ => nodes[1].crash(chance),
        }
        wait::millis(2_000).await;
        nodes[1].start();
        consumers.join_all().await;
        cluster.healthy().await;
    }
}
