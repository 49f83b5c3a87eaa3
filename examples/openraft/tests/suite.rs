//! The storage suite of openraft. It also needs a state machine, which is in memory and has no data.

use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{
    BasicNode, Entry, EntryPayload, LogId, RaftSnapshotBuilder, SnapshotMeta, StorageError,
    StoredMembership,
};
use plimsoll::{Node, NodeOptions};
use plimsoll_openraft::{Config, Store};
use std::io::Cursor;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

type Stored<T> = Result<T, StorageError<u64>>;
type Meta = SnapshotMeta<u64, BasicNode>;

#[derive(Clone, Default)]
struct Machine {
    applied: Meta,
    snapshot: Arc<Mutex<Option<Meta>>>,
}

impl RaftSnapshotBuilder<Config> for Machine {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Config>> {
        *self.snapshot.lock().unwrap() = Some(self.applied.clone());
        Ok(Snapshot { meta: self.applied.clone(), snapshot: Box::default() })
    }
}

impl RaftStateMachine<Config> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Stored<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<I: IntoIterator<Item = Entry<Config>> + Send>(
        &mut self,
        entries: I,
    ) -> Stored<Vec<()>> {
        let apply = |entry: Entry<Config>| {
            self.applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(members) = entry.payload {
                self.applied.last_membership = StoredMembership::new(Some(entry.log_id), members);
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, _: Box<Cursor<Vec<u8>>>) -> Stored<()> {
        self.applied = meta.clone();
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Config>>> {
        Ok(self
            .snapshot
            .lock()
            .unwrap()
            .clone()
            .map(|meta| Snapshot { meta, snapshot: Box::default() }))
    }
}

struct Builder;

impl StoreBuilder<Config, Store, Machine, TempDir> for Builder {
    async fn build(&self) -> Stored<(TempDir, Store, Machine)> {
        let dir = TempDir::new().unwrap();
        let store =
            Store::open(&Node::open(dir.path(), NodeOptions::private()).unwrap(), "raft").unwrap();
        Ok((dir, store, Machine::default()))
    }
}

#[test]
fn the_whole_storage_suite() {
    Suite::test_all(Builder).unwrap();
}
