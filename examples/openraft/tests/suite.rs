//! The storage suite of openraft, and a node on a full disk. Both need a state machine, which is in memory and has no data.

use openraft::error::{InstallSnapshotError, RPCError, RaftError};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::{RaftLogStorage, RaftStateMachine, Snapshot};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{
    BasicNode, Entry, EntryPayload, LogId, Raft, RaftSnapshotBuilder, SnapshotMeta, StorageError,
    StoredMembership,
};
use plimsoll::fs::sim::{NothingPersisted, SimFileSystem};
use plimsoll::permit::Decision;
use plimsoll::{Node, NodeOptions};
use plimsoll_openraft::{Config, Store};
use std::collections::BTreeSet;
use std::io::Cursor;
use std::sync::{Arc, Mutex};
use std::time::Duration;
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

struct NoPeers;

type Answer<T, E = RaftError<u64>> = Result<T, RPCError<u64, BasicNode, E>>;

impl RaftNetworkFactory<Config> for NoPeers {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &BasicNode) -> Self {
        Self
    }
}

impl RaftNetwork<Config> for NoPeers {
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Config>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        unreachable!()
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Config>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        unreachable!()
    }

    async fn vote(&mut self, _: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        unreachable!()
    }
}

async fn start(disk: &SimFileSystem) -> (Node, Store, Raft<Config>) {
    let node = Node::builder("/data").file_system(Arc::new(disk.process())).open().unwrap();
    let store = Store::open(&node, "raft").unwrap();
    let config = openraft::Config { max_in_snapshot_log_to_keep: 0, ..Default::default() };
    let raft = Raft::new(1, config.into(), NoPeers, store.clone(), Machine::default());
    (node, store, raft.await.unwrap())
}

async fn purge(raft: &Raft<Config>) {
    let wait = raft.wait(None);
    let applied = wait.metrics(
        |now| now.last_applied.map(|id| id.index) >= now.last_log_index.max(Some(1)),
        "applied",
    );
    let last = applied.await.unwrap().last_applied;
    raft.trigger().snapshot().await.unwrap();
    wait.metrics(|now| now.purged >= last, "purged").await.unwrap();
}

#[test]
fn the_committed_entry_survives_a_power_cut_with_the_next_one() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let disk = SimFileSystem::new(1);
        let (_node, _, raft) = start(&disk).await;
        raft.initialize(BTreeSet::from([1])).await.unwrap();
        raft.wait(None).current_leader(1, "elected").await.unwrap();
        let first = raft.client_write("first".to_owned()).await.unwrap().log_id;
        let second = raft.client_write("second".to_owned()).await.unwrap().log_id;
        disk.power_cut(&mut NothingPersisted);
        let node = Node::builder("/data").file_system(Arc::new(disk.process())).open().unwrap();
        let mut store = Store::open(&node, "raft").unwrap();
        assert_eq!(store.read_committed().await.unwrap(), Some(first));
        assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(second));
    });
}

#[test]
fn a_node_on_a_full_disk_purges_and_goes_on() {
    let work = async {
        let disk = SimFileSystem::new(1);
        disk.set_capacity(Some(8 << 20));
        let (node, store, raft) = start(&disk).await;
        raft.initialize(BTreeSet::from([1])).await.unwrap();
        raft.wait(None).current_leader(1, "elected").await.unwrap();
        let command = || "x".repeat(20_000);
        while !matches!(store.admit(20_000), Decision::Refuse(_)) {
            raft.client_write(command()).await.unwrap();
        }
        // Another program takes the rest, while entries are on their way.
        disk.set_capacity(Some(disk.used()));
        while node.pressure().level < plimsoll::Level::Reserve {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for _ in 0..10 {
            raft.client_write(command()).await.unwrap();
        }
        purge(&raft).await;
        while matches!(store.admit(20_000), Decision::Refuse(_)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // Without admission the reserve runs out too. The node stops, and a purge is still possible.
        let mut last = raft.client_write(command()).await.unwrap().log_id;
        while let Ok(written) = raft.client_write(command()).await {
            last = written.log_id;
        }
        store.clone().purge(last).await.unwrap();
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let done =
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(60), work).await });
    runtime.shutdown_background();
    done.expect("the node hangs");
}
