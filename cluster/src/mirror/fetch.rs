//! Catching up by ranges. A record is the same on all copies, so any of them may be asked, and a break costs nothing.

use super::log::Reader;
use super::logs::{List, Name};
use super::{Mirror, Mirrors, Replica, lock, op};
use crate::id::{GroupId, NodeId, ShardId};
use crate::member::Member;
use crate::net::{Guest, Purpose, Running, Visit, receive, send};
use bytes::Bytes;
use plimsoll::Level;
use plimsoll::error::ReadError;
use serde::{Deserialize, Serialize};
use std::io;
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

/// Two shards catch up on a node at a time.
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
}

pub(super) async fn serve(mirrors: &Mirrors, mut guest: Guest) -> io::Result<()> {
    loop {
        let ask: Ask = timeout(6 * PATIENCE, receive(&mut guest)).await??;
        let mirror = mirrors.get(ask.shard).cloned().ok_or(io::ErrorKind::NotFound)?;
        let answer = spawn_blocking(move || answer(&mirror, &ask).unwrap_or_else(Answer::Refused));
        timeout(PATIENCE, send(&mut guest, &answer.await?)).await??;
    }
}

/// Blocks.
fn answer(mirror: &Arc<Mirror>, ask: &Ask) -> Result<Answer, String> {
    let (first, end) = {
        let state = mirror.state();
        let logs = state.logs.as_ref().ok_or("it has no copy")?;
        match logs.all.get(&*ask.name) {
            Some(held) => (held.floor.max(ask.from), held.end),
            None if ask.name.is_empty() => return Ok(Answer::List(logs.list())),
            None if logs.version >= ask.version => return Ok(Answer::Gone),
            None => return Err("it is behind".to_owned()),
        }
    };
    if end <= ask.from {
        return Err("it is behind".to_owned());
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
                tracing::debug!(why, "the copy of {shard} cannot make room");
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
            let turn = turns.acquire().await;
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
                    tracing::warn!(why, "the copy of {shard} is not whole; trying again");
                }
                sleep(AGAIN).await;
            }
            mirror.write.notify_one();
        }
        let mut state = mirror.state();
        (state.is_fetching, state.fetch_trouble) = (false, None);
    }
}

async fn fetch_all(
    mirror: &Arc<Mirror>,
    running: &Running<Replica>,
    node: NodeId,
    address: &str,
) -> io::Result<()> {
    let mut visit = running.visit_node(node, address, Purpose::Fetch).await?;
    let (version, mut lacking) = mirror.state().lacking();
    // A full disk takes only these.
    lacking.sort_by_key(|(name, _)| !(mirror.layout.is_small)(name));
    for (name, range) in lacking {
        let mut ask =
            Ask { shard: mirror.shard, version, name: name.to_string(), from: range.start };
        // Up to where the other copy ends at first. The next snapshot then lacks little.
        let mut goal = None;
        while ask.from < goal.unwrap_or(range.end) {
            let begun = Instant::now();
            let Some((next, end)) = fetch_part(mirror, &mut visit, &name, &ask).await? else {
                break;
            };
            (ask.from, goal) = (next, goal.or(Some(end.max(range.end))));
            mirror.state().fetch_trouble = None;
            // It takes half the time of disk and network, at most.
            if ask.from < end {
                sleep(begun.elapsed()).await;
            }
        }
    }
    Ok(())
}

/// Reads a range of a log from another copy, and keeps nothing. Gives the first offset that this copy has not freed.
pub(super) async fn try_out(
    visit: &mut Visit,
    (shard, version): (ShardId, u64),
    name: &Name,
    range: std::ops::Range<u64>,
) -> io::Result<u64> {
    let (mut ask, mut floor) =
        (Ask { shard, version, name: name.to_string(), from: range.start }, None);
    while ask.from < range.end {
        let begun = Instant::now();
        let (first, mut records) = match exchange(visit, &ask).await? {
            Answer::Records { first, records, .. } => (first, records),
            _ => return Ok(u64::MAX),
        };
        let next = first + std::iter::from_fn(|| op::take_record(&mut records)).count() as u64;
        if next <= ask.from {
            return Err(io::Error::other("it lacks records too"));
        }
        (ask.from, floor) = (next, floor.or(Some(first)));
        sleep(begun.elapsed()).await;
    }
    Ok(floor.unwrap_or(range.start))
}

/// Gives the answers `Records` and `Gone`.
async fn exchange(visit: &mut Visit, ask: &Ask) -> io::Result<Answer> {
    let both = async {
        send(visit, ask).await?;
        receive(visit).await
    };
    match timeout(PATIENCE, both).await?? {
        Answer::Refused(why) => Err(io::Error::other(why)),
        Answer::List(_) => Err(io::Error::other("the answer does not fit the question")),
        answer => Ok(answer),
    }
}

/// Gives the next offset that is needed, and the other copy's end. None if no more is needed.
async fn fetch_part(
    mirror: &Arc<Mirror>,
    visit: &mut Visit,
    name: &Name,
    ask: &Ask,
) -> io::Result<Option<(u64, u64)>> {
    let Answer::Records { first, end, records } = exchange(visit, ask).await? else {
        mirror.state().gone.insert(name.clone());
        return Ok(None);
    };
    let (mirror, name, from) = (mirror.clone(), name.clone(), ask.from);
    let stored = spawn_blocking(move || store(&mirror, &name, (from, first), records)).await?;
    Ok(stored.map_err(io::Error::other)?.map(|next| (next, end)))
}

/// Writes what came for `from`, and gives the log's end. Blocks.
fn store(
    mirror: &Mirror,
    name: &Name,
    (from, first): (u64, u64),
    mut bytes: Bytes,
) -> Result<Option<u64>, String> {
    let (len, mut records) = (bytes.len() as u64, Vec::new());
    while !bytes.is_empty() {
        records.push(op::take_record(&mut bytes).ok_or("a record cannot be read")?);
    }
    let _alone = lock(&mirror.writing);
    {
        let state = mirror.state();
        let listed = state.target.as_ref().and_then(|of| of.lacking.get(name)).map(|of| of.start);
        let held = state.logs.as_ref().and_then(|logs| logs.all.get(name)).map(|held| held.floor);
        let written = state.written_to(name);
        // The log may have been deleted since the question. Only what is truncated may be passed over.
        let is_wanted = listed.or(held).is_some() || written > 0;
        if state.is_retired || !is_wanted || from > written.max(listed.max(held).unwrap_or(0)) {
            return Ok(None);
        }
    }
    let local = mirror.local_for(name, first)?;
    let staged = mirror.stage(name, &local, first, &records);
    match staged {
        Ok(ticket) => mirror.finish(name, ticket)?,
        Err(why) => return mirror.finish(name, None).and(Err(why)),
    }
    let mut state = mirror.state();
    state.fetched_bytes += len;
    Ok(Some(state.written_to(name)))
}
