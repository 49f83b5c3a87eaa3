//! What keeps a broker from starting though each file is good: logs that do not fit together.

mod balances;
mod missing;

use crate::output::failure::Failure;
use crate::storage::inspect::settle;
use crate::storage::view::{self, Store};
use plimsoll::error::ReadError;
use plimsoll::fs::OsFileSystem;
use plimsoll::inspect::{Finding, LogReader, Outcome};
use plimsoll::segment::Found;
use plimsoll::{LogName, Offset};
use plimsoll_broker_core::api::{QueueId, QueueSettings};
use plimsoll_broker_core::catalogue::{BadCatalogue, Catalogue, Loader};
use plimsoll_broker_core::event::Entry;
use plimsoll_broker_core::logs::ends::{self, lock};
use plimsoll_broker_core::logs::{self, CATALOGUE, DIRECTORY, Directory, EVENTS};
use plimsoll_broker_core::state::{Frame, Replay};
use plimsoll_broker_core::young::YoungReplay;
use plimsoll_log::storage::broker;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const LOST: &str = "records that the broker needs are lost: bring this log back from a backup";

pub(crate) const ALL: broker::Checks =
    broker::Checks { findings, balances: balances::read, queues };

fn queues(data: &Path) -> BTreeMap<String, String> {
    let catalogue =
        read_catalogue(&data.join("logs")).ok().filter(|_| !broker::is_of_cluster(data));
    let all = catalogue.iter().flat_map(Catalogue::iter);
    all.map(|queue| (queue.id.to_string(), queue.name.as_str().to_owned())).collect()
}

/// What is wrong though each file is good: logs that the broker knows to be missing, and what its start would refuse.
fn findings(dir: &Path) -> Vec<Finding> {
    if broker::is_of_cluster(dir) {
        return Vec::new();
    }
    let mut all = lasting(dir, missing::missing);
    for finding in lasting(dir, look) {
        // Of a log that is missing one sentence is enough.
        if all.iter().all(|known| known.file != finding.file) {
            all.push(finding);
        }
    }
    all
}

/// What `look` finds twice.
///
/// `settle` lets a broker get on that is at work while it is looked at. What cannot be listed or read is for others to tell.
fn lasting(dir: &Path, look: fn(&Store) -> Result<Vec<Finding>, Failure>) -> Vec<Finding> {
    let look = || Store::open_any_layout(dir).and_then(|store| look(&store)).unwrap_or_default();
    let mut found = look();
    if !found.is_empty() {
        settle();
        let again = look();
        found.retain(|finding| again.contains(finding));
    }
    found
}

fn damaged(file: PathBuf, detail: String) -> Finding {
    Finding { outcome: Outcome::Damaged, file, position: None, offset: None, detail }
}

/// What a start of the broker would refuse.
fn look(store: &Store) -> Result<Vec<Finding>, Failure> {
    // First, as it is written last.
    let noted = lock::read(&OsFileSystem, store.dir());
    let (dir, names) = (store.dir().join("logs"), store.names()?);
    let lost = noted.into_keys().filter(|name| is_empty(&dir, &names, name));
    let mut found: Vec<_> = lost.map(|name| damaged(dir.join(&name), lock::lost(&name))).collect();
    let whose = |record: &Found<'_>| Directory::decode(record.payload).map(drop);
    found.extend(take_all(&dir, DIRECTORY, whose).err().flatten());
    for name in names.iter().filter(|name| name.as_str().starts_with(EVENTS)) {
        found.extend(replay(&dir, name.as_str(), BTreeMap::new()).err().flatten());
    }
    // Read after the names: a queue is declared before it has a log.
    let catalogue = read_catalogue(&dir);
    if let Err(wrong) = &catalogue {
        found.extend(wrong.clone());
    }
    if let Ok(catalogue) = catalogue {
        found.extend(names.iter().filter_map(|name| {
            let (queue, _) = logs::parse_queue(name.as_str())?;
            let why = ends::beyond_catalogue(name.as_str(), queue, catalogue.next_id())?;
            Some(damaged(dir.join(name.as_str()), why))
        }));
        let used = shards_without_word(&names, &catalogue).into_iter();
        let lost = used.map(|shard| (shard, logs::events(shard)));
        found.extend(
            lost.filter(|(_, name)| is_empty(&dir, &names, name))
                .map(|(shard, name)| damaged(dir.join(&name), ends::no_events(&name, shard))),
        );
    }
    Ok(found)
}

/// The shards whose queues have logs, and whose events nobody has given up.
fn shards_without_word(names: &[LogName], catalogue: &Catalogue) -> BTreeSet<u8> {
    let given_up = ends::given_up(names.iter().map(LogName::as_str), catalogue.format().shards);
    let queues = names.iter().filter_map(|name| logs::parse_queue(name.as_str()));
    // What is left of a deleted queue needs no events.
    let queues = queues.filter(|(queue, _)| catalogue.get_id(*queue).is_some());
    let used: BTreeSet<_> = queues.map(|(queue, _)| catalogue.shard(queue)).collect();
    &used - &given_up
}

/// Why a log cannot be used: a record that the broker does not start with, or what others tell of it.
type Unused = Option<Finding>;

/// The catalogue, if it is in this data directory.
fn read_catalogue(dir: &Path) -> Result<Catalogue, Unused> {
    let (mut loader, mut is_empty) = (Loader::default(), true);
    take_all(dir, CATALOGUE, |record| {
        is_empty = false;
        let taken = loader.push(record.offset, record.payload);
        taken.map_err(|error| match error {
            BadCatalogue::Record { reason, .. } => reason,
            other => other.to_string(),
        })
    })?;
    loader.finish().map_err(|error| {
        let detail = format!("the broker does not start: {error}");
        (!is_empty).then(|| damaged(dir.join(CATALOGUE), detail))
    })
}

/// The state of these queues and the unmoved messages, unless the broker cannot load the event log.
fn replay(
    dir: &Path,
    name: &str,
    queues: BTreeMap<QueueId, QueueSettings>,
) -> Result<(Replay, YoungReplay), Unused> {
    // Which queues there are and what time it is makes no record wrong.
    let mut replay = Replay::new(queues, Frame { boot: 0, now_ms: 0, wall_ms: 0 });
    let (mut count, mut young) = (0, YoungReplay::default());
    take_all(dir, name, |record| {
        count += 1;
        let taken = Entry::decode(record.payload).and_then(|entry| {
            young.take(record.offset, &entry);
            replay.take(entry)
        });
        taken.map_err(|error| error.to_string())
    })?;
    // After lost records the broker goes on without a snapshot.
    let is_all =
        |view: view::View| view.head() > Offset(0) && view.head().plus(count) >= view.end();
    let is_cut = !replay.restored() && view::look(&dir.join(name), true).is_ok_and(is_all);
    let cut = || {
        let detail = "the broker does not start: the log begins without a whole snapshot";
        damaged(dir.join(name), format!("{detail}; bring back the segments before it"))
    };
    let lost = || {
        Some(damaged(
            dir.join(name),
            ends::no_young(&OsFileSystem, dir, name, young.missing_from()?)?,
        ))
    };
    match is_cut.then(cut).or_else(lost) {
        None => Ok((replay, young)),
        wrong => Err(wrong),
    }
}

/// Hands all records of a log to `take`, until it refuses one.
fn take_all(
    dir: &Path,
    name: &str,
    mut take: impl FnMut(&Found<'_>) -> Result<(), String>,
) -> Result<(), Unused> {
    let file = dir.join(name);
    let view = view::look(&file, true).map_err(|_| None)?;
    let head = view.head();
    let mut records = LogReader::in_view(view, head).map_err(|_| None)?;
    let mut taken = |record: &Found<'_>| match logs::is_lost(record.headers) {
        true => Ok(()),
        false => take(record).map_err(|why| (record.offset, why)),
    };
    let (offset, detail) = loop {
        match records.next_with(&mut taken) {
            Ok(None) => return Ok(()),
            Ok(Some(Ok(()))) => {}
            Ok(Some(Err((offset, why)))) => {
                break (offset, format!("the broker does not start with this record: {why}"));
            }
            Err(ReadError::Gone { wanted, .. }) if !name.starts_with(EVENTS) => {
                break (wanted, LOST.to_owned());
            }
            // As the broker does.
            Err(ReadError::Gone { .. }) => {}
            Err(_) => return Err(None),
        }
    };
    Err(Some(Finding { offset: Some(offset), ..damaged(file, detail) }))
}

/// Whether a log is not there, or never had a record. One that is damaged says so itself.
fn is_empty(logs: &Path, names: &[LogName], name: &str) -> bool {
    let there = names.iter().any(|log| log.as_str() == name);
    !there
        || view::look(&logs.join(name), true)
            .is_ok_and(|view| view.damage().is_none() && view.tail() == Offset(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engines_program_knows_the_names_of_the_brokers_logs() {
        use broker::{CATALOGUE, CLUSTER_META, DIRECTORY, ENDS, EVENTS, QUEUES};
        assert_eq!(
            [CATALOGUE, DIRECTORY, EVENTS],
            [logs::CATALOGUE, logs::DIRECTORY, logs::EVENTS]
        );
        assert_eq!([QUEUES, ENDS, CLUSTER_META], [logs::QUEUES, logs::ENDS, logs::CLUSTER_META]);
    }
}
