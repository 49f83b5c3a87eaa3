//! Reads a topic without a subscription. Nothing is stored of that.

use super::{Sink, unreadable};
use crate::api::{Fault, LogPage, Position, QueueId, RECEIVE_BYTES_MAX, Seq};
use crate::owner::command::ReplyTo;
use crate::owner::shard::{Loaded, Read, Retained, Shard, read_range};
use crate::state::position::TOPIC_BAND;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use tokio::sync::watch;

/// Answers with a page, and with what ends when there may be more.
pub(crate) fn read_log(
    shard: &mut Shard<impl Sink>,
    topic: QueueId,
    (from, max): (Position, usize),
    answer: ReplyTo<(LogPage, watch::Receiver<()>)>,
) {
    let retained = shard.retained(topic);
    let tails = match shard.queues.get_mut(&topic).filter(|runtime| runtime.is_topic()) {
        Some(runtime) => Ok(runtime.tails.get_or_insert_default().subscribe()),
        None => Err(Fault::Invalid("only a topic has a log to read".into())),
    };
    let work = shard.read(move || {
        let (retained, tails) = (retained?, tails?);
        Ok((page(topic, &retained, from, max)?, tails))
    });
    shard.spawn(async move {
        let _ = answer.send(work.await.unwrap_or_else(|| Err(unreadable("no thread has read it"))));
    });
}

/// A page ends before a message that is lost. The read that would begin with it fails, and says where to go on. Blocks.
fn page(topic: QueueId, retained: &Retained, from: Position, max: usize) -> Result<LogPage, Fault> {
    if retained.lacks(from) && !planted!("tail_skips_deleted") {
        return Err(Fault::MessagesDeleted(retained.first.next_id()));
    }
    let start = retained.locate(from).map_err(unreadable)?;
    let found = read(topic, retained, start.offset, max).map_err(unreadable)?;
    let Some(Loaded { place, message, .. }) = found.first() else {
        let next = if let Position::Id(id) = from { id } else { start.next_id() };
        return Ok(LogPage { messages: Vec::new(), next });
    };
    if place.offset > start.offset
        && ![Position::Earliest, Position::Id(message.seq)].contains(&from)
    {
        return Err(Fault::MessagesDeleted(message.seq));
    }
    let in_a_row =
        (place.offset.0..).zip(found).take_while(|(offset, one)| one.place.offset.0 == *offset);
    let messages = Vec::from_iter(in_a_row.map(|(_, one)| one.message));
    let next = Seq(messages.last().map_or(0, |last| last.seq.0 + 1));
    Ok(LogPage { messages, next })
}

/// At least one message, unless none is left. Blocks.
fn read(
    topic: QueueId,
    retained: &Retained,
    mut from: Offset,
    max: usize,
) -> Result<Vec<Loaded>, ReadError> {
    while let Some(log) = retained.log.as_ref().filter(|_| from < retained.end) {
        let mut read = read_range(topic, log, TOPIC_BAND, from, (max, RECEIVE_BYTES_MAX));
        read.found.retain(|one| one.place.offset < retained.end);
        match (read.error, read.what) {
            _ if !read.found.is_empty() => return Ok(read.found),
            (Some(error), _) => return Err(error),
            (None, Read::Ahead { next, .. }) if next > from => from = next,
            _ => break,
        }
    }
    Ok(Vec::new())
}
