//! At a full disk gathered publishes are refused with a reason, and streams and gathered acks go on.

use super::ways::STREAMS;
use crate::client::{Answer, Client, Encoding, Publish, Settled, Streamed, Subscribe, Wire};
use crate::report::Report;
use crate::server::Server;
use anyhow::{Context, bail, ensure};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(60);

/// Tries every way. The first queue must have 12 messages to spare. For `refill`, a publish may find room that has just come free.
pub(super) async fn check(server: &Server, queues: &[&str], refill: Duration, report: &mut Report) {
    for (wire, encoding) in STREAMS {
        let both = async {
            let mut client = server.client(wire);
            refused(&mut client, queues, encoding, refill).await.context("a gathered publish")?;
            let consumed = timeout(PATIENCE, consume(server, queues[0], wire, encoding)).await;
            consumed.context("a stream stands still")?
        };
        let way = format!("full, {wire}, {encoding}");
        match both.await {
            Ok(()) => {
                report.line(&way, "gathered publishes refused; stream and gathered acks go on")
            }
            Err(error) => report.broken(format!("{way}: {error:#}")),
        }
    }
}

async fn refused(
    client: &mut Client,
    queues: &[&str],
    encoding: Encoding,
    refill: Duration,
) -> anyhow::Result<()> {
    let message = Publish { payload: "refused".into(), ..Publish::default() };
    let messages: Vec<_> = queues.iter().chain(queues).map(|queue| (*queue, &message)).collect();
    let begun = Instant::now();
    loop {
        let mut response = client.publish_gathered(&messages, encoding).await;
        let mut stored = false;
        for queue in queues {
            for answer in response.of(queue).await.each(2) {
                match answer {
                    Answer::Limited(refusal) => {
                        let for_disk = refusal.reason == "disk" && refusal.code == "ERR_LIMITED";
                        ensure!(for_disk && refusal.fault().is_none(), "{queue} says {refusal:?}");
                    }
                    Answer::Done(_) if begun.elapsed() < refill => stored = true,
                    other => bail!("{queue} says {other:?}"),
                }
            }
        }
        if !stored {
            return Ok(());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Three messages on a credit of one: each ack must bring the next.
async fn consume(
    server: &Server,
    queue: &str,
    wire: Wire,
    encoding: Encoding,
) -> anyhow::Result<()> {
    let (mut reader, mut client) = (server.client(wire), server.client(wire));
    let ask = Subscribe { credit: 1, lease_ms: 120_000, consumer: None, encoding };
    let mut stream = reader.stream(queue, &ask).await.done().context("a stream")?;
    let mut left = 3;
    loop {
        let message = match stream.next().await.done().context("a stream")? {
            Streamed::Message(message) if left > 0 => message,
            Streamed::Reason(_) => continue,
            Streamed::Requested if left == 0 => return Ok(()),
            other => bail!("a stream says {other:?}"),
        };
        left -= 1;
        if left == 0 {
            let ended = client.end_stream(queue, &stream.name).await.done()?;
            ensure!(ended, "an open stream is not known");
        }
        let mut response = client.ack_gathered(&[(queue, vec![message.receipt])]).await;
        let answers = response.of(queue).await.done().context("a gathered ack")?;
        ensure!(answers == [Settled::Done], "a gathered ack is answered {answers:?}");
    }
}
