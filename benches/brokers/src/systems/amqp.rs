//! A client of AMQP, with publisher confirms, and a channel for each publisher and consumer.

use super::{Client, Consumer, Publisher, arrived};
use crate::rows::PREFETCH;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use lapin::options::{BasicAckOptions, ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection, ExchangeKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

const PERSISTENT: u8 = 2;

pub(super) async fn connect(port: u16, queue_type: &'static str) -> Result<Arc<dyn Client>> {
    let url = format!("amqp://127.0.0.1:{port}/%2f");
    let connection = Connection::connect(&url, Default::default()).await?;
    Ok(Arc::new(Connected {
        connection,
        queue_type,
        admin: OnceCell::new(),
        channels: Mutex::default(),
    }))
}

struct Connected {
    connection: Connection,
    queue_type: &'static str,
    admin: OnceCell<Channel>,
    /// Kept for `close`.
    channels: Mutex<Vec<Channel>>,
}

impl Connected {
    async fn channel(&self) -> Result<Channel> {
        let channel = self.connection.create_channel().await?;
        self.channels.lock().unwrap().push(channel.clone());
        Ok(channel)
    }

    async fn admin(&self) -> Result<&Channel> {
        self.admin.get_or_try_init(|| self.channel()).await
    }

    async fn writer(&self, exchange: &str, key: &str) -> Result<Arc<dyn Publisher>> {
        let channel = self.channel().await?;
        channel.confirm_select(Default::default()).await?;
        Ok(Arc::new(Writer { channel, exchange: exchange.into(), key: key.into() }))
    }

    /// Returns how many messages are ready.
    async fn declared(&self, queue: &str, passive: bool) -> Result<u64> {
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(self.queue_type.into()));
        let options = QueueDeclareOptions { passive, ..QueueDeclareOptions::durable() };
        let queue = self.admin().await?.queue_declare(queue.into(), options, arguments).await?;
        Ok(queue.message_count().into())
    }
}

#[async_trait]
impl Client for Connected {
    async fn declare(&self, queue: &str) -> Result<()> {
        self.declared(queue, false).await.map(drop)
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        self.admin().await?.queue_delete(queue.into(), Default::default()).await?;
        Ok(())
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        self.declared(queue, true).await
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        self.writer("", queue).await
    }

    /// A fanout exchange, with a queue for each subscription.
    async fn declare_topic(&self, topic: &str, subscriptions: &[String]) -> Result<()> {
        let admin = self.admin().await?;
        let durable = ExchangeDeclareOptions { durable: true, ..Default::default() };
        admin
            .exchange_declare(topic.into(), ExchangeKind::Fanout, durable, Default::default())
            .await?;
        for queue in subscriptions {
            self.declare(queue).await?;
            let (key, options, arguments) = Default::default();
            admin.queue_bind(queue.as_str().into(), topic.into(), key, options, arguments).await?;
        }
        Ok(())
    }

    async fn delete_topic(&self, topic: &str, subscriptions: &[String]) -> Result<()> {
        for queue in subscriptions {
            self.delete(queue).await?;
        }
        Ok(self.admin().await?.exchange_delete(topic.into(), Default::default()).await?)
    }

    async fn topic_publisher(&self, topic: &str) -> Result<Arc<dyn Publisher>> {
        self.writer(topic, "").await
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        let channel = self.channel().await?;
        channel.basic_qos(PREFETCH as u16, Default::default()).await?;
        Ok(Box::new(Reader { channel, queue: queue.into(), stream: None, last: 0 }))
    }

    async fn close(&self) -> Result<()> {
        // Acks have no answer, and the last ones may still be on their way to the queue.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let channels = std::mem::take(&mut *self.channels.lock().unwrap());
        for channel in channels {
            channel.close(200, "done".into()).await?;
        }
        Ok(self.connection.close(200, "done".into()).await?)
    }
}

struct Writer {
    channel: Channel,
    exchange: ShortString,
    key: ShortString,
}

#[async_trait]
impl Publisher for Writer {
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()> {
        let sent = payloads.iter().map(|payload| {
            let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
            let (exchange, key) = (self.exchange.clone(), self.key.clone());
            self.channel.basic_publish(exchange, key, Default::default(), payload, properties)
        });
        for confirm in try_join_all(sent).await? {
            ensure!(confirm.await?.is_ack(), "a publish was refused");
        }
        Ok(())
    }
}

struct Reader {
    channel: Channel,
    queue: ShortString,
    stream: Option<lapin::Consumer>,
    last: u64,
}

#[async_trait]
impl Consumer for Reader {
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => {
                let (queue, (tag, options, arguments)) = (self.queue.clone(), Default::default());
                none.insert(self.channel.basic_consume(queue, tag, options, arguments).await?)
            }
        };
        let taken = arrived(stream).await?;
        self.last = taken.last().map_or(self.last, |delivery| delivery.delivery_tag);
        Ok(taken.into_iter().map(|delivery| delivery.data.into()).collect())
    }

    async fn ack(&mut self) -> Result<()> {
        Ok(self.channel.basic_ack(self.last, BasicAckOptions { multiple: true }).await?)
    }
}
