//! A log store for openraft. An entry's index is its record's offset, so the store keeps no index, and opens without reading its entries.
//!
//! A second log holds the vote, the last committed entry and the last purged one. Only its last record counts. The committed entry
//! changes with nearly every append, so it is stored with the next entries: an atomic commit writes both logs with one sync.
//!
//! openraft cannot purge while an append waits, and stops if one fails. So a full disk must refuse a command before it becomes an
//! entry: see [`Store::admit`]. Appends are never refused, and may use the engine's reserved files. If those run out too, the node stops.

#![allow(clippy::result_large_err, reason = "the error type is openraft's")]

use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, Entry, LogId, RaftLogReader, StorageError, StorageIOError, Vote};
use plimsoll::error::ReadError;
use plimsoll::permit::Decision;
use plimsoll::{AtomicCommit, Log, LogOptions, NewRecord, Node, Offset, WriteClass};
use serde::{Deserialize, Serialize};
use std::io::Cursor;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, PoisonError};

openraft::declare_raft_types!(pub Config: D = String, R = ());

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Stored<T> = Result<T, StorageError<u64>>;

/// The records of one append must fit into 2 MiB, but for the last.
const BATCH_BYTES: usize = 1 << 20;

/// Larger batches go straight to the entries' own files, and are written only once.
const ATOMIC_BYTES: usize = 16 << 10;

/// Enough for a dozen votes and purges.
const STATE_ROOM: u64 = 3 << 10;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct State {
    vote: Option<Vote<u64>>,
    committed: Option<LogId<u64>>,
    purged: Option<LogId<u64>>,
}

#[derive(Clone, Debug)]
pub struct Store {
    entries: Log,
    states: Log,
    state: Arc<Mutex<State>>,
}

impl Store {
    pub fn open(node: &Node, name: &str) -> Fallible<Self> {
        let mut options = LogOptions::default();
        options.refuse_cut = true;
        let entries = node.open_log(&format!("{name}/entries").parse()?, options.clone())?;
        options.small = true;
        let states = node.open_log(&format!("{name}/state").parse()?, options)?;
        let state = states.last()?.map(|last| serde_json::from_slice(&last.payload)).transpose()?;
        let store =
            Self { entries, states, state: Arc::new(Mutex::new(state.unwrap_or_default())) };
        // A crash may have interrupted a purge.
        store.free()?;
        Ok(store)
    }

    /// Ask before `Raft::client_write`, and pass a delay or a refusal on to the client. On a refusal also trigger a snapshot, so that
    /// entries are purged. A follower's server asks before it hands new commands to `Raft::append_entries`.
    pub fn admit(&self, bytes: u64) -> Decision {
        self.entries.admit(WriteClass::Publish, bytes)
    }

    fn state(&self) -> State {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, state: State) -> Fallible<()> {
        let saved = self
            .states
            .publish(WriteClass::Coordination, &[NewRecord::new(&serde_json::to_vec(&state)?)])?;
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
        self.states.truncate_before(saved.first)?;
        Ok(())
    }

    /// Only whole files are freed, so the log may still hold earlier entries.
    fn first(&self) -> Offset {
        Offset(self.state().purged.map_or(0, |id| id.index + 1))
    }

    fn free(&self) -> Fallible<()> {
        match self.first() {
            first if first > self.entries.durable() => self.entries.reset(first)?,
            first => _ = self.entries.truncate_before(first)?,
        }
        Ok(())
    }

    fn read(&self, range: (Bound<u64>, Bound<u64>)) -> Fallible<Vec<Entry<Config>>> {
        let from = match range.0 {
            Bound::Included(index) => index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let mut found = Vec::new();
        let mut reader =
            match self.entries.read_from(Offset(from).max(self.first()).max(self.entries.head())) {
                Err(ReadError::Beyond { .. }) => return Ok(found),
                reader => reader?,
            };
        while range.contains(&reader.position().0)
            && let Some(record) = reader.next()?
        {
            found.push(serde_json::from_slice(&record.payload)?);
        }
        Ok(found)
    }

    fn write(&self, entries: &[Entry<Config>]) -> Fallible<()> {
        // Entries may take the last file, so the state gets its next one first.
        while self.states.room() < STATE_ROOM {
            self.save(self.state())?;
        }
        for run in entries.chunk_by(|one, next| one.log_id.index + 1 == next.log_id.index) {
            // Raft leaves out only entries that a snapshot covers.
            match Offset(run[0].log_id.index) {
                first if first > self.entries.durable() => self.entries.reset(first)?,
                first => self.entries.truncate_from(first)?,
            }
            let encoded = run.iter().map(serde_json::to_vec).collect::<Result<Vec<_>, _>>()?;
            let records = Vec::from_iter(encoded.iter().map(|entry| NewRecord::new(entry)));
            let largest = encoded.iter().map(Vec::len).max().unwrap_or(1);
            for batch in records.chunks(BATCH_BYTES.div_ceil(largest)) {
                if batch.len() * largest <= ATOMIC_BYTES {
                    self.write_with_state(batch)?;
                } else {
                    self.entries.publish(WriteClass::Coordination, batch)?;
                }
            }
        }
        Ok(())
    }

    fn write_with_state(&self, entries: &[NewRecord<'_>]) -> Fallible<()> {
        let state = serde_json::to_vec(&self.state())?;
        let saved = AtomicCommit::new()
            .append(&self.states, &[NewRecord::new(&state)])
            .append(&self.entries, entries)
            .publish(WriteClass::Coordination)?;
        self.states.truncate_before(saved[0].first)?;
        Ok(())
    }

    /// Runs calls that block on the disk.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Fallible<T> + Send + 'static,
    ) -> Stored<T> {
        let store = self.clone();
        let done = tokio::task::spawn_blocking(|| work(store))
            .await
            .unwrap_or_else(|error| Err(error.into()));
        done.map_err(|error| StorageIOError::write_logs(AnyError::error(error)).into())
    }
}

impl RaftLogReader<Config> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> Stored<Vec<Entry<Config>>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.run(move |store| store.read(range)).await
    }
}

impl RaftLogStorage<Config> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Stored<LogState<Config>> {
        self.run(|store| {
            let last = store.entries.last()?.filter(|last| last.offset >= store.first());
            let last = last
                .map(|last| serde_json::from_slice::<Entry<Config>>(&last.payload))
                .transpose()?;
            let purged = store.state().purged;
            Ok(LogState {
                last_purged_log_id: purged,
                last_log_id: last.map(|last| last.log_id).or(purged),
            })
        })
        .await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, &vote: &Vote<u64>) -> Stored<()> {
        self.run(move |store| store.save(State { vote: Some(vote), ..store.state() })).await
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(self.state().vote)
    }

    /// After a crash this may be older, and openraft then applies the rest when it learns again that it is committed.
    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Stored<()> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Stored<Option<LogId<u64>>> {
        Ok(self.state().committed)
    }

    /// Entries must be readable when this returns, and only durable records are. So it waits for the sync.
    async fn append<I: IntoIterator<Item = Entry<Config>> + Send>(
        &mut self,
        entries: I,
        flushed: LogFlushed<Config>,
    ) -> Stored<()> {
        let entries = Vec::from_iter(entries);
        self.run(move |store| store.write(&entries)).await?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> Stored<()> {
        self.run(move |store| Ok(store.entries.truncate_from(Offset(from.index))?)).await
    }

    async fn purge(&mut self, last: LogId<u64>) -> Stored<()> {
        self.run(move |store| {
            store.save(State { purged: Some(last), ..store.state() })?;
            store.free()
        })
        .await
    }
}
