//! A publish and an ack for queues on two disks, of which one hangs: the healthy queue's line does not wait for the other.

use super::pulse::preload;
use crate::client::{
    Answer, Client, Encoding, Gathered, Publish, Receive, Settled, Stored, Wire, settings,
};
use crate::server::Server;
use anyhow::{Context, ensure};
use std::time::Duration;
use tokio::time::timeout;

/// First in the request and by name, so that a broker that goes by either waits for it.
const HUNG: &str = "straddle-hung";
const WELL: &str = "straddle-well";
/// Less than the 30 s after which the broker gives the hung queue's line too.
const PATIENCE: Duration = Duration::from_secs(20);

/// The two requests, ready to be sent.
pub(super) struct Straddle {
    publisher: Client,
    consumer: Client,
    receipts: Vec<(&'static str, Vec<String>)>,
}

/// Their responses, without the lines of the healthy queue.
pub(super) struct Rest {
    publish: Gathered<Answer<Stored>>,
    ack: Gathered<Settled>,
}

impl Straddle {
    /// Gets a receipt of each queue, while both disks answer.
    pub(super) async fn prepare(server: &Server, wire: Wire) -> anyhow::Result<Self> {
        let (mut publisher, mut consumer) = (server.client(wire), server.client(wire));
        let mut receipts = Vec::new();
        for (queue, data_dir) in [(HUNG, 1), (WELL, 0)] {
            let mut settings = settings();
            settings["data_dir"] = data_dir.into();
            settings["lease_ms"] = 3_600_000.into();
            publisher.declare(queue, &settings).await.done()?;
            preload(&mut publisher, queue, 1, 64).await?;
            let ask = Receive { wait: PATIENCE, ..Receive::now(1) };
            let message = consumer.receive(queue, &ask).await.done()?.0.pop();
            receipts
                .push((queue, vec![message.context("a stored message does not come")?.receipt]));
        }
        Ok(Self { publisher, consumer, receipts })
    }

    /// Sends both, and reads the lines of the healthy queue. The other disk must hang until this returns.
    pub(super) async fn send(&mut self, encoding: Encoding) -> anyhow::Result<Rest> {
        let message = Publish { payload: "on both disks".into(), ..Publish::default() };
        let both = async {
            let messages = [(HUNG, &message), (WELL, &message)];
            let mut publish = self.publisher.publish_gathered(&messages, encoding).await;
            let stored = publish.of(WELL).await.each(1);
            ensure!(matches!(stored[..], [Answer::Done(_)]), "the healthy queue says {stored:?}");
            let mut ack = self.consumer.ack_gathered(&self.receipts).await;
            let acked = ack.of(WELL).await.done().context("the healthy queue's ack")?;
            ensure!(acked == [Settled::Done], "the healthy queue says {acked:?}");
            Ok(Rest { publish, ack })
        };
        timeout(PATIENCE, both).await.context("the healthy queue's line does not come")?
    }
}

impl Rest {
    /// Reads the other lines, when the disk answers again. After a long hang they may say that it failed, but they must come.
    pub(super) async fn read(mut self) -> anyhow::Result<()> {
        let stored = self.publish.of(HUNG).await.each(1);
        let right = self.publish.is_whole() && !matches!(stored[..], [Answer::Wrong(..)]);
        ensure!(right, "the hung queue's publish is answered {stored:?}");
        let acked = self.ack.of(HUNG).await;
        let right = match &acked {
            Answer::Done(answers) => *answers == [Settled::Done],
            Answer::NotDone(_) | Answer::Unknown(_) => self.ack.is_whole(),
            Answer::Limited(_) | Answer::Wrong(..) => false,
        };
        ensure!(right, "the hung queue's ack is answered {acked:?}");
        Ok(())
    }
}
