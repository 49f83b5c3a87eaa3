//! Founding a cluster, joining one, or going on in it.

use super::calls::{self, Dialer};
use super::{Cluster, ClusterOptions};
use crate::api::QueueId;
use crate::boot::Time;
use crate::broker::catalogue::{Agreed, Keeper, load};
use crate::broker::start::data;
use crate::broker::{BrokerOptions, StartError};
use crate::catalogue::{Admin, Catalogue, Record};
use crate::logs::{self, ends};
use crate::owner::{self, Files, LoadedShard};
use crate::rpc;
use crate::task::spawn_blocking;
use parking_lot::Mutex;
use plimsoll::clock::SystemClock;
use plimsoll::{LogName, NewRecord, Node, WriteClass};
use plimsoll_cluster::id::{NodeId, ShardId};
use plimsoll_cluster::identity::Identity;
use plimsoll_cluster::meta::{About, Command, FORMAT};
use plimsoll_cluster::mirror::{Layout, Mirrors};
use plimsoll_cluster::net::{Options, Running};
use plimsoll_cluster::{TICK, Tuning};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

/// The last record of a node's own catalogue. Versions that know no cluster quote its kind when they refuse it.
pub(in crate::broker) const MARK: &[u8] =
    br#"{"kind":"this directory belongs to a cluster, and needs a version with --cluster","v":1}"#;

/// How often a start says that it still waits.
const SAY_EVERY: Duration = Duration::from_secs(10);

/// The queues that declare each throttle.
type Claims = BTreeMap<String, BTreeSet<QueueId>>;

/// Why a directory of a cluster does not start by itself.
pub(in crate::broker) fn not_alone() -> StartError {
    data("this data directory belongs to a cluster: start it with --cluster, as before")
}

/// Refuses a broker whose queues would not work in a cluster as they did.
fn check_founder(catalogue: &Catalogue) -> Result<(), StartError> {
    if catalogue.format().shards != logs::SHARDS || catalogue.len() > super::QUEUES_MAX {
        return Err(data(format!(
            "a cluster has {} shards, and at most {} queues",
            logs::SHARDS,
            super::QUEUES_MAX
        )));
    }
    for queue in catalogue.iter() {
        let name = queue.name.as_str();
        if let Some(newer) = catalogue.newer(queue.id) {
            return Err(data(format!("queue {name:?}: {}", newer.why())));
        }
    }
    Ok(())
}

/// Loads a shard as a broker without a cluster would. Blocks.
fn load_alone(
    catalogue: &Catalogue,
    shard: u8,
    names: &[LogName],
    files: &Files,
) -> Result<LoadedShard, StartError> {
    let names = || names.iter().map(LogName::as_str);
    let queues = catalogue.iter().filter(|queue| catalogue.shard(queue.id) == shard);
    let listed = queues.map(|queue| (queue.clone(), None)).collect();
    let present = names().filter_map(logs::parse_queue).collect();
    let files = Files { given_up: ends::given_up(names(), logs::SHARDS), ..files.clone() };
    // Nobody asks for its keys, so few are read.
    let layout =
        owner::Layout { dir: 0, shard, key: catalogue.format().receipt_key, key_window_ms: 1_000 };
    owner::load(&Time::new(Arc::new(SystemClock)), layout, listed, &present, files)
        .map_err(|why| data(format!("shard {layout}: {why}")))
}

/// Refuses a broker with one of these. Blocks.
///
/// - A queue that lacks files. The cluster would agree on the logs as they are, and the files could never come back.
/// - A transfer across shards that was stopped in the middle, which has no [arrival](crate::owner::Arrivals).
///
/// Gives the claims of the throttles that are declared at present.
fn check_shards(catalogue: &Catalogue, engine: &Node, files: &Files) -> Result<Claims, StartError> {
    let (mut claims, names) = (Claims::new(), engine.logs()?);
    for shard in BTreeSet::from_iter(catalogue.iter().map(|queue| catalogue.shard(queue.id))) {
        let loaded = load_alone(catalogue, shard, &names, files)?;
        let state = loaded.state();
        for queue in catalogue.iter().filter(|queue| catalogue.shard(queue.id) == shard) {
            if let Some(why) = loaded.why_not_served(queue.id) {
                return Err(data(format!(
                    "a cluster cannot copy queue {:?}: {why}",
                    queue.name.as_str()
                )));
            }
            let to = state.queue(queue.id).and_then(|of| Some(of.transfer()?.to));
            if to.is_some_and(|to| catalogue.shard(to) != shard) {
                return Err(data(format!(
                    "messages of queue {:?} were moving to another queue: run once more without --cluster, for a few seconds",
                    queue.name.as_str()
                )));
            }
            let sets = state.queue(queue.id).into_iter().flat_map(|of| of.sets().values());
            let declared = sets.flat_map(|set| &set.throttles).map(|of| &of.name);
            for name in declared.chain(queue.settings.throttles.iter().map(|of| &of.name)) {
                claims.entry(name.clone()).or_default().insert(queue.id);
            }
        }
    }
    Ok(claims)
}

/// Refuses a broker that has anything, and deletes what its deleted queues have left. The cluster's queues have the same numbers. Blocks.
fn empty_out(catalogue: &Catalogue, engine: &Node) -> Result<(), StartError> {
    let has_exchanges = catalogue.topology().records() > 0;
    if !catalogue.is_empty() || has_exchanges || *catalogue.admin() != Admin::default() {
        return Err(data(
            "only an empty node can join a cluster, and this one has queues, exchanges, tokens or persisted settings",
        ));
    }
    let names = engine.logs()?;
    let is_of_queues = |name: &str| {
        logs::shard_of(name).is_some() || [logs::RESULTS, logs::TRACES].contains(&name)
    };
    let mut left = names.iter().filter(|name| is_of_queues(name.as_str()));
    Ok(left.try_for_each(|name| engine.delete_log(name))?)
}

/// Every copy must be able to write what an owner accepts, and files are smaller on small disks. Those of a side log have at least a
/// 512th of the disk, rounded down to a power of two: `ClassSizes::for_file_system`.
fn check_disk(total: u64, payload_max: usize) -> Result<(), StartError> {
    let least = 512 * (payload_max as u64 + (20 << 10)).next_power_of_two();
    if total < least {
        let (has, needs) = (total >> 20, least >> 20);
        return Err(data(format!(
            "this file system has {has} MiB, and a node of a cluster needs {needs} MiB with this broker.payload_max"
        )));
    }
    Ok(())
}

/// Which logs a cluster mirrors.
pub(in crate::broker) fn layout(record_max: u64) -> Layout {
    Layout {
        shards: logs::SHARDS.into(),
        shard_of: |name| logs::shard_of(name).map(|shard| ShardId(shard.into())),
        is_small: |name| {
            ![logs::QUEUES, logs::PARTS, logs::OUTCOMES, logs::FAILURES]
                .iter()
                .any(|of| name.starts_with(of))
        },
        record_max,
        replace: logs::replace,
        is_substitute: |headers| logs::is_lost(headers) || crate::message::is_damaged(headers),
    }
}

/// Gives this node's part, and makes the keeper that of the cluster's catalogue.
pub(in crate::broker) async fn join(
    keeper: &mut Keeper,
    files: Files,
    options: ClusterOptions,
    broker @ BrokerOptions { node: engine_options, payload_max, .. }: &BrokerOptions,
) -> Result<Arc<Cluster>, StartError> {
    let ClusterOptions {
        listener,
        address,
        zone,
        join,
        bootstrap,
        join_timeout,
        sync_after,
        secret,
    } = options;
    let (engine, own) = (keeper.node.clone(), keeper.catalogue.clone());
    let disk = engine.pressure().disks.first().map_or(0, |disk| disk.total);
    check_disk(disk, crate::broker::large::inline_max(*payload_max))?;
    let layout = layout(engine_options.record_max);
    let (founds, of) = (join.is_empty(), engine.clone());
    let is_listed = join.contains(&address);
    let mirrors = spawn_blocking(move || {
        let is_new = !Identity::is_seated(&of).map_err(data)?;
        let mut claims = Claims::new();
        if bootstrap && !is_new {
            tracing::warn!(
                "this node already belongs to a cluster; remove --bootstrap, or it may start a second cluster if it loses its data"
            );
        } else if !bootstrap && is_new && is_listed {
            tracing::info!(
                "this node waits for its cluster; to start a new one, give the nodes --bootstrap once"
            );
        }
        if is_new && founds && !bootstrap {
            return Err(data(
                "this node belongs to no cluster: give --join with the address of a member, or --bootstrap once to start a new cluster",
            ));
        } else if is_new && founds {
            check_founder(&own)?;
            claims = check_shards(&own, &of, &files)?;
        } else if is_new {
            empty_out(&own, &of)?;
        }
        let mirrors = Mirrors::open(&of, layout).map_err(data)?;
        if is_new {
            let hint =
                "a cluster cannot copy that: let workers empty its queue, or delete the queue";
            mirrors.check_whole().map_err(|why| data(format!("{why}; {hint}")))?;
        }
        Ok::<_, StartError>((mirrors, claims))
    });
    let (mirrors, claims) = mirrors.await.map_err(data)??;
    // Its groups run first, and the start may still fail or wait.
    mirrors.set_trouble(Some("its broker is starting"));
    let usual = Tuning::default();
    // A group's log holds up to twice as much, beside the messages themselves.
    let snapshot_bytes =
        (disk / 512).min(engine_options.segment_size / 2).clamp(256 << 10, usual.snapshot_bytes);
    let tuning = Tuning { snapshot_bytes, sync_after, ..usual };
    let options =
        Options { about: About::new(address, zone), secret, join, bootstrap, join_timeout, tuning };
    let machines = mirrors.clone();
    let make = move |shard, copy| machines.machine(shard, copy);
    let (running, visits) =
        Running::start_with(engine, listener, options, make).await.map_err(data)?;
    let ((work, to_do), (unread, replies)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
    let cluster = Arc::new(Cluster {
        running: running.clone(),
        mirrors: mirrors.clone(),
        inner: Default::default(),
        account: Default::default(),
        routes: watch::Sender::default(),
        rpc: rpc::Client::new(Dialer(running.clone()), unread),
        service: Mutex::default(),
        barrier: Default::default(),
        claims: Default::default(),
        handoffs: super::handoffs::Handoffs::new(work),
        following: super::settings::Following::new(broker),
        lending: Mutex::default(),
        concerns: Mutex::default(),
        vacant: Mutex::default(),
        tasks: Mutex::default(),
    });
    cluster.tasks.lock().spawn(calls::accept(visits, Arc::clone(&cluster)));
    cluster.tasks.lock().spawn(super::handoffs::run(Arc::clone(&cluster), to_do, replies));
    cluster.tasks.lock().spawn(async move { mirrors.run(&running).await });
    match settle(&cluster, keeper, &claims).await {
        Ok(()) => Ok(cluster),
        Err(error) => {
            cluster.stop().await;
            Err(error)
        }
    }
}

/// Marks the directory, and waits for the cluster's catalogue. The founder makes it from its own.
async fn settle(cluster: &Cluster, keeper: &mut Keeper, claims: &Claims) -> Result<(), StartError> {
    if !keeper.is_marked {
        let log = keeper.log.clone();
        let marked =
            spawn_blocking(move || log.publish(WriteClass::Coordination, &[NewRecord::new(MARK)]));
        marked.await.map_err(data)?.map_err(data)?;
    }
    let (running, mut say_at) = (&cluster.running, Instant::now() + SAY_EVERY);
    loop {
        let agreed = running.look(|member| {
            member.meta().check_format(FORMAT).map(|()| member.meta().journal.clone())
        });
        let left = || {
            data(
                running
                    .refusal()
                    .as_deref()
                    .unwrap_or("this node has left its cluster; only an empty one can join"),
            )
        };
        let journal = agreed.await.ok_or_else(left)?.map_err(data)?;
        if journal.end() > 0 {
            keeper.catalogue = load(&journal).map_err(data)?;
            keeper.since = journal.records.len() as u64;
            keeper.agreed = Some(Agreed { running: running.clone(), next: journal.end() });
            return Ok(());
        }
        if running.id() == NodeId(1) {
            found(cluster, &keeper.catalogue, claims).await;
        }
        if Instant::now() >= say_at {
            say_at += SAY_EVERY;
            tracing::warn!(
                "waiting for the cluster's catalogue; a majority of its nodes must be up"
            );
        }
        sleep(TICK / 4).await;
    }
}

/// Each step is refused if it was done before.
async fn found(cluster: &Cluster, own: &Catalogue, claims: &Claims) {
    let running = &cluster.running;
    let add = |shard: u8| running.request(Command::AddShard(ShardId(shard.into()), running.id()));
    futures_util::future::join_all((0..logs::SHARDS).map(add)).await;
    for (throttle, queues) in claims {
        let _ = running.request(super::claims::put(throttle, None, queues)).await;
    }
    let counts = running.look(|member| (member.meta().shards.len(), super::claims::count(member)));
    if counts.await.is_some_and(|(shards, values)| {
        shards == usize::from(logs::SHARDS) && values >= claims.len()
    }) {
        let records = own.compaction().iter().map(Record::encode).map(Into::into).collect();
        if let Err(error) =
            running.request(Command::Append { at: 0, records, replaces: true }).await
        {
            tracing::debug!(%error, "the catalogue is not the cluster's yet");
        }
    }
}
