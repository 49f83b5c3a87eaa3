//! A consumer's turn with a stream: it opens one, works for some rounds, and reads it to its last line.

use super::{Consumer, Held, PATIENCE, check_answer, got};
use crate::check::{Breach, StreamId};
use crate::client::{Answer, Client, Stream, Streamed, Subscribe, Wire};
use crate::scenario::load::Load;
use crate::scenario::ways::{STREAMS, Way};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};

/// How long a round waits for a message.
const WAIT: Duration = Duration::from_millis(200);

/// Tells the checker of each delivery as it comes, whatever the consumer is busy with: so one beyond the credit shows.
struct Reader {
    load: Arc<Load>,
    queue: u8,
    id: StreamId,
    lease_ms: u64,
    way: Way,
}

impl Consumer {
    pub(super) async fn stream(&mut self, lease_ms: u64) {
        let (load, queue) = (Arc::clone(&self.load), self.plan.queue);
        let (wire, encoding) = STREAMS[self.chance.usize(..STREAMS.len())];
        // Except over HTTP/1.1, a stream and its settlements share a connection.
        let shared = match (wire, self.plan.wire) {
            (Wire::H2, Wire::H2) | (Wire::Binary, Wire::Binary) => self.client.share().await.ok(),
            _ => None,
        };
        let mut client = shared.unwrap_or_else(|| Client::new(load.addr, wire));
        let credit = self.chance.usize(1..=self.plan.max);
        let ask = Subscribe { credit, lease_ms, consumer: self.plan.name.clone(), encoding };
        let id = load.check().opening(queue, credit);
        let stream = match client.stream(load.queue(queue), &ask).await {
            Answer::Done(stream) => stream,
            failed => {
                match failed {
                    Answer::Unknown(_) => load.check().ended(id, false),
                    _ => load.check().not_opened(id),
                }
                check_answer(&load, queue, "a stream", &failed);
                return sleep(Duration::from_millis(20)).await;
            }
        };
        let name = stream.name.clone();
        let (sender, mut deliveries) = unbounded_channel();
        let reader = Reader { load, queue, id, lease_ms, way: Way::Stream(wire, encoding) };
        let work = async {
            let mut held = self.rounds(&mut deliveries, lease_ms).await;
            self.end(id, &name, &deliveries).await;
            while let Some(one) = deliveries.recv().await {
                held.push(one);
            }
            // Receipts stay valid without their stream.
            self.work(held, lease_ms).await;
        };
        tokio::join!(reader.read(stream, sender), work);
    }

    /// Works on what comes; gives what is left to settle.
    async fn rounds(
        &mut self,
        deliveries: &mut UnboundedReceiver<Held>,
        lease_ms: u64,
    ) -> Vec<Held> {
        let mut held = Vec::new();
        for _ in 0..self.chance.u8(1..=6) {
            self.work(std::mem::take(&mut held), lease_ms).await;
            sleep(self.plan.pause).await;
            let came = timeout(WAIT, deliveries.recv_many(&mut held, self.plan.max)).await;
            if came == Ok(0) || self.load.stopped() {
                break;
            }
        }
        // Fresh credit makes the end race with deliveries. It is rare, because the checker must then excuse some disorder.
        if self.plan.mischief && self.chance.u8(..100) < 10 {
            self.work(std::mem::take(&mut held), lease_ms).await;
        }
        held
    }

    /// Asks the stream to end, unless it has.
    async fn end(&mut self, id: StreamId, name: &str, deliveries: &UnboundedReceiver<Held>) {
        let queue = self.plan.queue;
        self.load.check().ending(id);
        while !deliveries.is_closed() {
            match self.client.end_stream(self.load.queue(queue), name).await {
                Answer::NotDone(_) | Answer::Unknown(_) => sleep(Duration::from_millis(20)).await,
                answer => return check_answer(&self.load, queue, "the end of a stream", &answer),
            }
        }
    }
}

impl Reader {
    async fn read(self, mut stream: Stream, deliveries: UnboundedSender<Held>) {
        let Self { load, queue, id, lease_ms, way } = self;
        let (mut count, mut latest) = (0, Instant::now());
        let last = loop {
            match stream.next().await {
                Answer::Done(Streamed::Message(message)) => {
                    (count, latest) = (count + 1, Instant::now());
                    let got = got(&load, &message, lease_ms);
                    let attempts = load.check().streamed(id, &message.receipt, got);
                    if let Some(held) = Held::new(got, attempts, message.receipt, Some(id)) {
                        // The consumer listens until this is over.
                        let _ = deliveries.send(held);
                    }
                }
                Answer::Done(Streamed::Reason(_)) if latest.elapsed() < PATIENCE => {}
                last => break last,
            }
        };
        if matches!(last, Answer::Done(Streamed::Reason(_))) {
            load.check().found(Breach::Stream, format!("a stream does not end for {PATIENCE:?}"));
        }
        load.check().ended(id, matches!(last, Answer::Done(Streamed::Requested)));
        // A stream that another node forwards may end so.
        let is_cut = matches!(&last, Answer::Wrong(_, why) if why == Stream::NO_LAST_LINE);
        if !(is_cut && load.check().is_cluster()) {
            check_answer(&load, queue, "a stream", &last);
        }
        load.ways().add(way, &[count]);
    }
}
