//! Catching up by ranges. A record is the same on all copies, so any of them may be asked, and a break costs nothing.

use super::keep::TOGETHER;
use super::log::Reader;
use super::logs::{List, Name};
use super::{Mirror, Mirrors, Replica, State, op};
use crate::id::{GroupId, NodeId, ShardId};
use crate::member::{GroupView, Member};
use crate::net::{Guest, Purpose, Running, Visit, receive, send};
use bytes::Bytes;
use plimsoll::Level;
use plimsoll::error::ReadError;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// An answer ends when it has so many bytes. Confirmations wait while one is encrypted.
const PART: usize = 256 << 10;
/// How long the other node may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two tries, and before the first one for a gap that the next entries may close.
const AGAIN: Duration = Duration::from_millis(500);

/// Two shards catch up on a node at a time, and all that [wait for it](waits_for).
pub(super) fn turns() -> Semaphore {
    Semaphore::new(2)
}

#[derive(Debug, Serialize, Deserialize)]
struct Ask {
    shard: ShardId,
    /// The log exists at this version.
    version: u64,
    /// Empty for the list of all logs.
    name: String,
    from: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    /// If `first` is later than was asked for, all before it is truncated. The log ends at `end`.
    Records {
        first: u64,
        end: u64,
        records: Bytes,
    },
    /// The log is deleted.
    Gone,
    /// Another copy must be asked; why.
    Refused(String),
    List(List),
    /// It has no good copy of the first record. Earlier versions take this for a refusal.
    Unreadable,
}

pub(super) async fn serve(mirrors: &Mirrors, mut guest: Guest) -> io::Result<()> {
    loop {
        let ask: Ask = timeout(6 * PATIENCE, receive(&mut guest)).await??;
        let mirror = mirrors.get(ask.shard).cloned().ok_or(io::ErrorKind::NotFound)?;
        let answer = spawn_blocking(move || {
            answer(&mirror, &ask).unwrap_or_else(|why| {
                match mirror.state().cannot_read(&ask.name, ask.from) {
                    true => Answer::Unreadable,
                    false => Answer::Refused(why),
                }
            })
        });
        timeout(PATIENCE, send(&mut guest, &answer.await?)).await??;
    }
}

/// Blocks.
fn answer(mirror: &Arc<Mirror>, ask: &Ask) -> Result<Answer, String> {
    let (first, end) = {
        let state = mirror.state();
        let logs = state.logs.as_ref().ok_or("that node has no copy of the shard")?;
        match logs.all.get(&*ask.name) {
            Some(held) => (held.floor.max(ask.from), held.end),
            None if ask.name.is_empty() => return Ok(Answer::List(logs.list())),
            None if logs.version >= ask.version => return Ok(Answer::Gone),
            None => return Err("that node's copy is behind".to_owned()),
        }
    };
    if end <= ask.from {
        return Err("that node's copy is behind".to_owned());
    }
    let (mut records, mut next) = (Vec::new(), first);
    let failed = |why: ReadError| format!("{}: {why}", ask.name);
    let mut reader = Reader::new(mirror, ask.name.as_str().into(), first).map_err(failed)?;
    while records.len() < PART {
        let put = |offset: plimsoll::Offset, millis, record: plimsoll::NewRecord<'_>| {
            op::put_record(&mut records, millis, record);
            offset.0
        };
        // Another copy may have the rest, and lack these.
        let read =
            reader.next_with(put).or_else(|why| if next > first { Ok(None) } else { Err(why) });
        match read.map_err(failed)? {
            Some(offset) if offset == next => next += 1,
            Some(_) => {
                return Err(format!("{} has a gap from a repair; empty its queue", ask.name));
            }
            None => break,
        }
    }
    Ok(Answer::Records { first, end, records: records.into() })
}

/// The other copies that are alive, with their addresses. The leader comes last, because it has most to do.
pub(super) fn sources(member: &Member<Replica>, shard: ShardId) -> Vec<(NodeId, String)> {
    let view = member.view();
    let leader = view.groups.get(&GroupId::Shard(shard));
    let placed = member.meta().shards.get(&shard).into_iter().flat_map(|of| of.holders());
    let mut nodes: Vec<_> =
        placed.map(|copy| copy.node).filter(|node| *node != member.id()).collect();
    nodes.sort_by_key(|node| leader.is_some_and(|group| group.leader == *node));
    let alive = |node| view.nodes.get(&node).filter(|of| of.label.is_some());
    nodes.into_iter().filter_map(|node| Some((node, alive(node)?.about.address.clone()))).collect()
}

/// While the disk is short of space, frees what the other copies have freed.
pub(super) async fn make_room(mirror: Arc<Mirror>, running: Running<Replica>) {
    let shard = mirror.shard;
    loop {
        sleep(4 * AGAIN).await;
        let is_short = mirror.engine.pressure().disks.iter().any(|disk| disk.level > Level::Ok);
        if !is_short || mirror.state().locals.is_empty() || mirror.state().lead.is_some() {
            continue;
        }
        let Some((leader, address)) =
            running.look(move |member| sources(member, shard).pop()).await.flatten()
        else {
            continue;
        };
        let list = async {
            let mut visit = running.visit_node(leader, &address, Purpose::Fetch).await?;
            send(&mut visit, &Ask { shard, version: 0, name: String::new(), from: 0 }).await?;
            receive(&mut visit).await
        };
        if let Ok(Ok(Answer::List(list))) = timeout(PATIENCE, list).await {
            let mirror = mirror.clone();
            if let Ok(Err(why)) = spawn_blocking(move || mirror.prune(list)).await {
                tracing::debug!(why, "the copy of {shard} cannot free disk space");
            }
        }
    }
}

pub(super) async fn run(mirror: Arc<Mirror>, running: Running<Replica>, turns: Arc<Semaphore>) {
    let shard = mirror.shard;
    loop {
        mirror.fetch.notified().await;
        if mirror.state().target.is_none() {
            sleep(AGAIN).await;
        }
        while !mirror.state().lacking().1.is_empty() {
            mirror.state().is_fetching = true;
            let turn = tokio::select! {
                biased;
                turn = turns.acquire() => turn.ok(),
                () = until_needed(&running, shard) => None,
            };
            let mut trouble = Some("records are missing, and no other copy is alive".to_owned());
            for (node, address) in
                running.look(move |member| sources(member, shard)).await.unwrap_or_default()
            {
                let fetched = fetch_all(&mirror, &running, node, &address).await;
                trouble = fetched.err().map(|why| format!("cannot catch up from {address}: {why}"));
                if trouble.is_none() {
                    break;
                }
            }
            drop(turn);
            let was = std::mem::replace(&mut mirror.state().fetch_trouble, trouble.clone());
            if let Some(why) = trouble {
                if was.is_none() {
                    tracing::warn!(why, "the copy of {shard} is incomplete; trying again");
                }
                sleep(AGAIN).await;
            }
            mirror.write.notify_one();
        }
        let mut state = mirror.state();
        (state.is_fetching, state.fetch_trouble) = (false, None);
    }
}

/// Whether a shard stands still until the copy on this node has caught up.
fn waits_for(group: &GroupView, me: NodeId) -> bool {
    let voters = group.copies.iter().filter(|standing| standing.is_voter);
    let others = voters.clone().filter(|voter| voter.copy.node != me && voter.trouble.is_none());
    group.leader == me || 2 * others.count() <= voters.count()
}

async fn until_needed(running: &Running<Replica>, shard: ShardId) {
    let is_needed = move |member: &Member<Replica>| {
        let group = member.view().groups.remove(&GroupId::Shard(shard));
        group.is_none_or(|group| waits_for(&group, member.id()))
    };
    while running.look(is_needed).await == Some(false) {
        sleep(AGAIN).await;
    }
}

/// The records that came for one log, which was asked for `from`. All before `first` is truncated.
struct Fetched {
    name: Name,
    from: u64,
    first: u64,
    records: Vec<op::Record>,
}

/// Another copy, and what it is still to be asked for.
struct Source {
    visit: Visit,
    version: u64,
    lacking: VecDeque<(Name, Range<u64>)>,
    /// Where its version of the present log ended at first. With all up to there, the next snapshot lacks little.
    goal: Option<u64>,
}

impl Source {
    /// Fetches about `max` bytes, with one item for each log. What came before an error is of use too.
    async fn fill(
        &mut self,
        mirror: &Mirror,
        batch: &mut Vec<Fetched>,
        max: u64,
    ) -> io::Result<()> {
        let (shard, version, mut bytes) = (mirror.shard, self.version, 0);
        while bytes < max
            && batch.len() < TOGETHER
            && let Some((name, range)) = self.lacking.pop_front()
        {
            let (from, goal) = (range.start, self.goal.take());
            let ask = Ask { shard, version, name: name.to_string(), from };
            let Some(Part { first, end, records }) = exchange(&mut self.visit, &ask).await? else {
                mirror.state().gone.insert(name);
                continue;
            };
            let (next, goal) = (first + records.len() as u64, goal.unwrap_or(end.max(range.end)));
            if next < goal {
                self.lacking.push_front((name.clone(), next..goal));
                self.goal = Some(goal);
            }
            bytes += records.iter().map(op::Record::size).sum::<u64>();
            match batch.last_mut().filter(|last| last.name == name) {
                Some(last) if first == from => last.records.extend(records),
                Some(last) => (last.first, last.records) = (first, records),
                None => batch.push(Fetched { name, from, first, records }),
            }
        }
        Ok(())
    }
}

/// Ends early if what is lacking has changed.
async fn fetch_all(
    mirror: &Arc<Mirror>,
    running: &Running<Replica>,
    node: NodeId,
    address: &str,
) -> io::Result<()> {
    let visit = running.visit_node(node, address, Purpose::Fetch).await?;
    let (version, mut lacking) = mirror.state().lacking();
    // A full disk takes only these.
    lacking.sort_by_key(|(name, _)| !(mirror.layout.is_small)(name));
    let mut source = Source { visit, version, lacking: lacking.into(), goal: None };
    // A full disk refuses a batch again and again.
    let max = || if mirror.is_at(Level::Hard) { PART as u64 } else { mirror.buffers.fetch };
    let mut batch = Vec::new();
    let mut filled = source.fill(mirror, &mut batch, PART as u64).await;
    while !batch.is_empty() {
        let (own, full) = (mirror.clone(), std::mem::take(&mut batch));
        let stored = spawn_blocking(move || store(&own, &full));
        if filled.is_ok() {
            filled = source.fill(mirror, &mut batch, max()).await;
        }
        if !stored.await?.map_err(io::Error::other)? {
            break;
        }
        mirror.state().fetch_trouble = None;
    }
    filled
}

/// Reads a range of a log from another copy, and keeps nothing. Gives the first offset that this copy has not freed.
pub(super) async fn try_out(
    visit: &mut Visit,
    (shard, version): (ShardId, u64),
    name: &Name,
    range: Range<u64>,
) -> io::Result<u64> {
    let (mut ask, mut floor) =
        (Ask { shard, version, name: name.to_string(), from: range.start }, None);
    while ask.from < range.end {
        let begun = Instant::now();
        let Some(Part { first, records, .. }) = exchange(visit, &ask).await? else {
            return Ok(u64::MAX);
        };
        (ask.from, floor) = (first + records.len() as u64, floor.or(Some(first)));
        sleep(begun.elapsed()).await;
    }
    Ok(floor.unwrap_or(range.start))
}

/// An [`Answer::Records`] that gets beyond what was asked for.
struct Part {
    first: u64,
    end: u64,
    records: Vec<op::Record>,
}

/// What another copy says of one record.
pub(super) enum Single {
    Record(op::Record),
    Freed,
    Unreadable,
    /// It cannot tell yet.
    Refused,
}

pub(super) async fn single(
    visit: &mut Visit,
    (shard, version): (ShardId, u64),
    name: &Name,
    from: u64,
) -> io::Result<Single> {
    Ok(match request(visit, &Ask { shard, version, name: name.to_string(), from }).await? {
        Answer::Records { first, mut records, .. } if first == from => {
            op::take_record(&mut records).map_or(Single::Refused, Single::Record)
        }
        Answer::Records { .. } | Answer::Gone => Single::Freed,
        Answer::Unreadable => Single::Unreadable,
        Answer::Refused(_) | Answer::List(_) => Single::Refused,
    })
}

async fn request(visit: &mut Visit, ask: &Ask) -> io::Result<Answer> {
    let both = async {
        send(visit, ask).await?;
        receive(visit).await
    };
    timeout(PATIENCE, both).await?
}

/// None if the log is deleted.
async fn exchange(visit: &mut Visit, ask: &Ask) -> io::Result<Option<Part>> {
    let (first, end, mut bytes) = match request(visit, ask).await? {
        Answer::Records { first, end, records } => (first, end, records),
        Answer::Gone => return Ok(None),
        Answer::Refused(why) => return Err(io::Error::other(why)),
        Answer::Unreadable => {
            return Err(io::Error::other("that node cannot read the records either"));
        }
        Answer::List(_) => {
            return Err(io::Error::other(
                "that node sent a list of logs instead of the requested records",
            ));
        }
    };
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let record = op::take_record(&mut bytes);
        records.push(record.ok_or_else(|| io::Error::other("a record cannot be read"))?);
    }
    if first + records.len() as u64 <= ask.from {
        return Err(io::Error::other("that node lacks the records too"));
    }
    Ok(Some(Part { first, end, records }))
}

/// Writes a batch, whose logs wait for their syncs together. Says whether all of it was still wanted. Blocks.
fn store(mirror: &Mirror, batch: &[Fetched]) -> Result<bool, String> {
    let _alone = mirror.writing.lock();
    let stage = |Fetched { name, first, records, .. }: &Fetched| {
        mirror.stage(name, &mirror.local_for(name, *first)?, *first, records)
    };
    let wanted = batch.iter().filter(|fetched| is_wanted(&mirror.state(), fetched));
    let (mut staged, mut result) = (Vec::new(), Ok(()));
    for fetched in wanted {
        match stage(fetched) {
            Ok(ticket) => staged.push((fetched, ticket)),
            Err(why) => {
                result = mirror.finish(&fetched.name, None).and(Err(why));
                break;
            }
        }
    }
    let is_whole = staged.len() == batch.len();
    for (Fetched { name, records, .. }, ticket) in staged {
        let bytes: u64 = records.iter().map(op::Record::size).sum();
        let finished = mirror.finish(name, ticket);
        result = result.and(finished.map(|()| mirror.state().fetched_bytes += bytes));
    }
    result.map(|()| is_whole)
}

/// The log may have been deleted since the question. Only what is truncated may be passed over.
fn is_wanted(state: &State, Fetched { name, from, .. }: &Fetched) -> bool {
    let listed = state.target.as_ref().and_then(|target| Some(target.lacking.get(name)?.start));
    let held = state.logs.as_ref().and_then(|logs| Some(logs.all.get(name)?.floor));
    let (floor, written) = (listed.max(held), state.written_to(name));
    !state.is_retired
        && (floor.is_some() || written > 0)
        && *from <= written.max(floor.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{CopyId, Position};
    use crate::levels::{Standing, Trouble};

    #[test]
    fn a_shard_waits_for_its_leader_and_for_a_copy_that_its_majority_needs() {
        let waits = |leader, voters: &[Option<Trouble>]| {
            let voter = |(node, &trouble)| {
                let copy = CopyId::of_meta(NodeId(node));
                Standing { copy, is_voter: true, matched: 1, trouble, is_in_sync: true }
            };
            let (committed, copies) = (Position::default(), (1..).zip(voters).map(voter).collect());
            waits_for(&GroupView { leader: NodeId(leader), committed, copies }, NodeId(3))
        };
        assert!(!waits(1, &[None]) && !waits(1, &[None, None, Some(Trouble::Behind)]));
        assert!(waits(3, &[None; 3]) && waits(1, &[None, Some(Trouble::Silent), None]));
    }
}
