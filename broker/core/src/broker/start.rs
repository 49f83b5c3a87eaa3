//! Starting: storage, catalogue, shards. Reads little, and writes only what a first start needs, so that a broker starts on a
//! disk without a byte free.

use super::catalogue::Keeper;
use super::cluster::{self, ClusterOptions, Vacant};
use super::outcome::Results;
use super::owners::Owners;
use super::settings::Settings;
use super::survey::Activity;
use super::transfer::Transfers;
use super::{BrokerOptions, Inner, StartError, Writers};
use crate::activity::Histogram;
use crate::api::{Band, QueueId};
use crate::audit::Audit;
use crate::boot::Time;
use crate::catalogue::{Catalogue, DIRECTORIES_MAX, Format, Id, Loader, Newer, QueueMeta, Record};
use crate::event::Place;
use crate::feed::Feed;
use crate::logs::{self, Directory, Reader, Store, ends, ends::lock};
use crate::outcome::{self, Outcomes, Writing};
use crate::owner::{self, Files, Inbox, Layout, Owner, Registry, Shared};
use crate::rates::{Keeping, Limiter, Stored};
use crate::receipt::Receipts;
use crate::reserve::Account;
use crate::schedule::Budget;
use crate::share::{Oversize, Use};
use crate::task::{spawn, spawn_blocking};
use crate::throttle::Grantor;
use parking_lot::Mutex;
use plimsoll::fs::FileSystem;
use plimsoll::{Log, LogName, NewRecord, Node, SpareBudget, WriteClass};
use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Semaphore;

/// Threads that may block on one device at a time.
const BLOCKING: usize = 24;

/// The most bytes of kept results, unless the settings say otherwise.
const RESULTS_MAX: usize = 64 << 20;
/// Stack traces get half of what results get, and at most this.
const TRACES_MAX: usize = 32 << 20;

pub(super) fn data(error: impl std::fmt::Display) -> StartError {
    StartError::Data(error.to_string().into())
}

/// A log that is not whole is refused: a queue that is not seen would be taken for deleted, and its messages with it.
fn open(node: &Node, name: &str) -> Result<Log, StartError> {
    logs::open_whole(node, name, true).map_err(data)
}

/// Opens the nodes. Those whose directories are there come first: if they are a broker's, it has no others, and none is made.
async fn open_nodes(
    options: &BrokerOptions,
    fs: &Arc<dyn FileSystem>,
) -> Result<Vec<Node>, StartError> {
    // Their data directories may be on one device.
    let spares = SpareBudget::default();
    let (dirs, looking) = (options.data.clone(), Arc::clone(fs));
    let look = move || dirs.into_iter().partition(|dir| is_there(&*looking, dir));
    let (there, new): (Vec<_>, Vec<_>) = spawn_blocking(look).await.map_err(data)?;
    let mut nodes = open_all(options, &there, &spares).await?;
    if !there.is_empty() && !new.is_empty() {
        let (known, fs, named) = (nodes.clone(), Arc::clone(fs), new.clone());
        let check = spawn_blocking(move || check_takes_new(known, &fs, &named));
        check.await.map_err(data)??;
    }
    nodes.extend(open_all(options, &new, &spares).await?);
    let mut nodes: Vec<_> = there.iter().chain(&new).zip(nodes).collect();
    nodes.sort_by_key(|(dir, _)| options.data.iter().position(|named| named == *dir));
    Ok(nodes.into_iter().map(|(_, node)| node).collect())
}

/// Opens the nodes of these directories, all at once.
async fn open_all(
    options: &BrokerOptions,
    dirs: &[PathBuf],
    spares: &SpareBudget,
) -> Result<Vec<Node>, StartError> {
    let opening: Vec<_> = dirs
        .iter()
        .map(|dir| {
            let mut builder = Node::builder(dir)
                .options(options.node.clone())
                .spare_budget(spares)
                .keep_reserve();
            if let Some(fs) = &options.fs {
                builder = builder.file_system(Arc::clone(fs));
            }
            if let Some(clock) = &options.clock {
                builder = builder.clock(Arc::clone(clock));
            }
            spawn_blocking(move || builder.open())
        })
        .collect();
    let mut nodes = Vec::with_capacity(opening.len());
    for node in opening {
        nodes.push(node.await.map_err(data)??);
    }
    Ok(nodes)
}

/// Whether a directory has anything of a node.
fn is_there(fs: &dyn FileSystem, dir: &Path) -> bool {
    let entries = fs.resolve(dir).and_then(|real| fs.list(&real)).unwrap_or_default();
    entries.iter().any(|entry| ["LAYOUT", "LOCK", "logs"].iter().any(|name| entry.name == *name))
}

/// Refuses new directories beside those of a broker that was there before. Blocks.
fn check_takes_new(
    nodes: Vec<Node>,
    fs: &Arc<dyn FileSystem>,
    new: &[PathBuf],
) -> Result<(), StartError> {
    let marked = mark(nodes, fs)?;
    let Some(holder) = holder(&marked)? else { return check_unused(&marked) };
    let new = new.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ");
    match known(marked, holder, fs) {
        Ok((nodes, _)) => Err(too_many(nodes.len(), &new)),
        Err(error) => Err(data(format!("{error}; no data is in {new}"))),
    }
}

fn too_many(all: usize, more: &str) -> StartError {
    let all =
        if all == 1 { "one data directory".to_owned() } else { format!("{all} data directories") };
    data(format!("this broker was created with {all} and has no data in {more}: leave {more} out"))
}

fn read_directory(node: &Node, log: &Log) -> Result<Option<Directory>, StartError> {
    let mut reader = Reader::local(log, log.head(), Some(node)).map_err(data)?;
    let Some(record) = reader.next().map_err(data)? else { return Ok(None) };
    let directory = Directory::decode(&record.payload);
    directory.map(Some).map_err(|error| data(format!("{}: {error}", log.name())))
}

fn random(fs: &Arc<dyn FileSystem>) -> Result<[u8; 16], StartError> {
    let mut bytes = [0; 16];
    fs.random(&mut bytes).map_err(data)?;
    Ok(bytes)
}

/// Where a node has its files.
pub(super) fn files(fs: &Arc<dyn FileSystem>, node: &Node) -> Files {
    let mut dirs = node.pressure().disks.into_iter().flat_map(|disk| disk.dirs);
    let (store, dir) = (Store::Local(node.clone()), dirs.next().unwrap_or_default());
    Files {
        store,
        fs: Arc::clone(fs),
        dir,
        given_up: BTreeSet::new(),
        tenancy: Arc::default(),
        memory: Arc::default(),
    }
}

/// Refuses a directory whose catalogue, or whose mark of whose it is, was there and is not: it would be taken for a new one.
/// Makes nothing in their place.
fn check_not_lost(node: &Node, files: &Files) -> Result<(), StartError> {
    let noted = lock::read(&*files.fs, &files.dir);
    if noted.is_empty() {
        return Ok(());
    }
    let there = node.logs()?;
    for (name, known) in noted {
        let Some(known) = known else { continue };
        let found = match there.iter().any(|log| log.as_str() == name) {
            true => {
                let log = open(node, &name)?;
                Some(ends::Extent { from: log.head(), to: log.durable() })
            }
            false => None,
        };
        if ends::missing(&name, known, found).is_some() {
            return Err(data(format!("{}: {}", files.dir.display(), lock::lost(&name))));
        }
    }
    Ok(())
}

/// Notes outside of the logs that they are there. It comes after the catalogue's first record is durable, and before there is a
/// queue: so no end of a first start leaves a directory that is refused. Without space it starts all the same, and the next
/// start tries again.
fn note_not_lost(nodes: &[Node], fs: &Arc<dyn FileSystem>) {
    for (at, node) in nodes.iter().enumerate() {
        let (files, noted) = (files(fs, node), lock::noted(at == 0));
        if lock::read(&*files.fs, &files.dir) == noted {
            continue;
        }
        if let Err(error) = lock::write(&*files.fs, &files.dir, &noted) {
            let dir = files.dir.display();
            tracing::warn!(%dir, %error, "the next start cannot detect it if all logs are missing");
        }
    }
}

/// Brings the nodes into the catalogue's order and gives the catalogue. Blocks.
fn open_catalogue(
    nodes: Vec<Node>,
    fs: &Arc<dyn FileSystem>,
) -> Result<(Vec<Node>, Keeper), StartError> {
    let marked = mark(nodes, fs)?;
    let (nodes, keeper) = match holder(&marked)? {
        Some(at) => known(marked, at, fs),
        None => first_start(marked, fs),
    }?;
    note_not_lost(&nodes, fs);
    Ok((nodes, keeper))
}

type Marked = (Node, Log, Option<Directory>);

/// Reads whose each directory is.
fn mark(nodes: Vec<Node>, fs: &Arc<dyn FileSystem>) -> Result<Vec<Marked>, StartError> {
    for node in &nodes {
        check_not_lost(node, &files(fs, node))?;
    }
    let mut marked = Vec::with_capacity(nodes.len());
    for node in nodes {
        let log = open(&node, logs::DIRECTORY)?;
        let directory = read_directory(&node, &log)?;
        marked.push((node, log, directory));
    }
    Ok(marked)
}

/// Which of them has the catalogue, if any: of several directories it need not be the first one that was named.
fn holder(marked: &[Marked]) -> Result<Option<usize>, StartError> {
    let catalogue = LogName::new(logs::CATALOGUE).map_err(data)?;
    let mut holder = None;
    for (at, (node, _, _)) in marked.iter().enumerate() {
        if node.logs()?.contains(&catalogue) && open(node, logs::CATALOGUE)?.tail().0 > 0 {
            holder = Some(at);
        }
    }
    Ok(holder)
}

/// A broker that was there before.
fn known(
    mut marked: Vec<Marked>,
    holder: usize,
    fs: &Arc<dyn FileSystem>,
) -> Result<(Vec<Node>, Keeper), StartError> {
    let node = marked[holder].0.clone();
    let log = open(&node, logs::CATALOGUE)?;
    let mut loader = Loader::default();
    let mut reader = Reader::local(&log, log.head(), Some(&node)).map_err(data)?;
    let mut is_marked = false;
    while let Some(record) = reader.next().map_err(data)? {
        is_marked |= record.payload == cluster::MARK;
        if !is_marked {
            loader.push(record.offset, &record.payload).map_err(data)?;
        }
    }
    let since = loader.records_since();
    let catalogue = loader.finish().map_err(data)?;
    let format = catalogue.format();
    let mut nodes = Vec::with_capacity(format.directories.len());
    for id in &format.directories {
        let is_it = |(_, _, directory): &Marked| {
            directory.as_ref().is_some_and(|directory| {
                directory.directory == id.to_string()
                    && directory.broker == format.broker.to_string()
            })
        };
        let at = marked.iter().position(is_it).ok_or_else(|| {
            data(format!(
                "directory {id} of broker {} is missing: name all its data directories",
                format.broker
            ))
        })?;
        nodes.push(marked.swap_remove(at).0);
    }
    if !marked.is_empty() {
        let more = marked.iter().map(|(node, _, _)| files(fs, node).dir.display().to_string());
        return Err(too_many(format.directories.len(), &more.collect::<Vec<_>>().join(", ")));
    }
    Ok((nodes, Keeper { is_marked, ..Keeper::new(catalogue, log, node, since) }))
}

/// Refuses directories without a catalogue that were a broker's.
fn check_unused(marked: &[Marked]) -> Result<(), StartError> {
    for (node, _, directory) in marked {
        // A first start that did not end has made nothing else. What has more is a broker's whose catalogue is not here: as
        // a new one it would know no queue, and take their logs for those of deleted ones.
        let used = |name: &&LogName| {
            let name = name.as_str();
            name.starts_with(logs::QUEUES) || name.starts_with(logs::EVENTS)
        };
        if let Some(log) = node.logs()?.iter().find(used) {
            let whose = directory.as_ref().map_or("a broker", |directory| &directory.broker);
            return Err(data(format!(
                "the log {log} of {whose} exists, but there is no catalogue: name all data directories of that broker, or bring its \
                 catalogue back"
            )));
        }
    }
    Ok(())
}

/// A new broker, or one whose first start did not end.
fn first_start(
    marked: Vec<Marked>,
    fs: &Arc<dyn FileSystem>,
) -> Result<(Vec<Node>, Keeper), StartError> {
    check_unused(&marked)?;
    let mut brokers = marked.iter().filter_map(|(_, _, of)| Some(&of.as_ref()?.broker));
    let broker = match brokers.next() {
        Some(first) if brokers.any(|other| other != first) => {
            return Err(data("the data directories belong to different brokers"));
        }
        Some(text) => {
            Id::parse(text).ok_or_else(|| data(format!("{text:?} is not a broker id")))?
        }
        None => Id(random(fs)?),
    };
    let mut directories = Vec::new();
    let mut nodes = Vec::new();
    for (node, log, directory) in marked {
        let id = match directory {
            Some(known) => {
                Id::parse(&known.directory).ok_or_else(|| data("a directory's id is damaged"))?
            }
            None => {
                let id = Id(random(fs)?);
                let line = Directory::new(broker.to_string(), id.to_string()).encode();
                log.publish(WriteClass::Coordination, &[NewRecord::new(&line)]).map_err(data)?;
                id
            }
        };
        directories.push(id);
        nodes.push(node);
    }
    let format = Format { broker, shards: logs::SHARDS, receipt_key: random(fs)?, directories };
    let catalogue = Catalogue::new(format.clone()).map_err(data)?;
    let first = nodes.first().ok_or_else(|| data("no data directory is named"))?;
    let log = open(first, logs::CATALOGUE)?;
    let line = Record::Format(format).encode();
    log.publish(WriteClass::Coordination, &[NewRecord::new(&line)]).map_err(data)?;
    let node = first.clone();
    Ok((nodes, Keeper::new(catalogue, log, node, 0)))
}

/// The logs of queues that are there.
type Present = HashSet<(QueueId, Band)>;

/// The logs of queues that are on a node, and the shards whose events were given up. Logs of queues that are not in the catalogue
/// are deleted.
fn sweep(
    node: &Node,
    catalogue: &Catalogue,
    dir: u16,
) -> Result<(Present, BTreeSet<u8>), StartError> {
    let (mut present, mut left) = (Present::new(), Vec::new());
    let names = node.logs()?;
    // A crash may come between joining and the mark.
    if names.iter().any(|name| name.as_str() == logs::CLUSTER_META) {
        return Err(cluster::not_alone());
    }
    let given_up = ends::given_up(names.iter().map(LogName::as_str), catalogue.format().shards);
    for name in names {
        let Some(id) = logs::queue_of(name.as_str()) else { continue };
        if let Some(why) = ends::beyond_catalogue(name.as_str(), id, catalogue.next_id()) {
            return Err(data(why));
        }
        match catalogue.get_id(id) {
            Some(meta) if meta.settings.data_dir == dir => {
                present.extend(logs::parse_queue(name.as_str()));
            }
            Some(meta) => {
                let queue = &meta.name;
                tracing::error!(log = %name, %queue, "ignoring a log that is not in its queue's data directory");
            }
            None => left.push((catalogue.shard(id), name)),
        }
    }
    left.sort();
    for logs in left.chunk_by(|one, next| one.0 == next.0) {
        owner::forget(
            &Store::Local(node.clone()),
            logs[0].0,
            logs.iter().map(|(_, name)| name.as_str().to_owned()),
        );
    }
    for (_, name) in left {
        match node.delete_log(&name) {
            Ok(()) => tracing::info!(log = %name, "removed a leftover log of a deleted queue"),
            Err(error) => {
                tracing::warn!(log = %name, %error, "the log of a deleted queue cannot be removed");
            }
        }
    }
    Ok((present, given_up))
}

pub(super) async fn start(
    mut options: BrokerOptions,
    cluster: Option<ClusterOptions>,
) -> Result<Inner, StartError> {
    if cluster.is_some() && options.data.len() > 1 {
        return Err(data("a node of a cluster has one data directory"));
    }
    if options.data.is_empty() {
        return Err(data("no data directory is named"));
    }
    if options.data.len() > DIRECTORIES_MAX {
        return Err(data(format!("a broker has at most {DIRECTORIES_MAX} data directories")));
    }
    options.rates.check().map_err(data)?;
    let clock = options.clock.clone().unwrap_or_else(|| Arc::new(plimsoll::clock::SystemClock));
    let time = Time::new(clock);
    let fs = options.fs.clone().unwrap_or_else(|| Arc::new(plimsoll::fs::OsFileSystem));
    // In a cluster, the queues of a shard share its Raft log.
    options.node.journal &= cluster.is_none();
    // A node of a cluster waits for `Feature::Compression`.
    let compress = options.node.compress;
    options.node.compress &= cluster.is_none();
    let nodes = open_nodes(&options, &fs).await?;
    options.node.compress = compress;
    step!("start_catalogue");
    let of_logs = Arc::clone(&fs);
    let opened = spawn_blocking(move || open_catalogue(nodes, &of_logs));
    let (nodes, mut keeper) = opened.await.map_err(data)??;
    let cluster = match cluster {
        Some(cluster) => {
            let files = files(&fs, &keeper.node);
            Some(Box::pin(cluster::join(&mut keeper, files, cluster, &options)).await?)
        }
        None if keeper.is_marked => return Err(cluster::not_alone()),
        None => None,
    };
    step!("start_shards");
    let format = keeper.catalogue.format().clone();
    let first = nodes.first().ok_or_else(|| data("no data directory is named"))?;
    let memory = Arc::new(crate::share::MemoryAccount::of(first));
    let registry = Arc::new(Registry::new(Arc::clone(&memory)));
    super::catalogue::Store::note_tenants(&keeper.catalogue, &registry.tenancy, &time);
    if !options.prefix_bytes.is_empty() {
        registry.stored.get_or_init(|| crate::share::StoredBytes::new(&options.prefix_bytes));
    }
    let in_flight = Arc::new(AtomicU64::new(0));
    let (audit, audit_writer) = Audit::open(first.clone(), nodes.clone(), time.clone()).await;

    let grantor = Grantor::new(format.receipt_key, memory.part(8), time.clone(), cluster.is_some());
    grantor.set_tenancy(Arc::clone(&registry.tenancy));
    grantor.ledger().charge_to(&memory);
    let index_budget = Budget::new(&memory, options.index_bytes.unwrap_or(memory.part(3)));
    let results_max = options.results_max.and_then(|max| usize::try_from(max).ok());
    let results_max = results_max.unwrap_or(RESULTS_MAX.min(memory.part(16)));
    let (node, clock, catalogue) = (first.clone(), time.clone(), keeper.catalogue.clone());
    let budgets =
        [(outcome::RESULTS, results_max), (outcome::TRACES, TRACES_MAX.min(results_max / 2))];
    let tenancy = Arc::clone(&registry.tenancy);
    let open = move || {
        let exists = |id| catalogue.get_id(id).is_some();
        budgets.map(|(subject, max)| {
            Outcomes::open(subject, &node, clock.clone(), (max, &tenancy), exists)
        })
    };
    let [(outcomes, results_log), (traces, traces_log)] =
        spawn_blocking(open).await.map_err(data)?;
    let node = first.clone();
    let quotas = spawn_blocking(move || Stored::read(&node)).await.map_err(data)?;
    let number = cluster.as_ref().map_or(0, |cluster| cluster.node());
    let limiter = Limiter::new(&quotas, number, time.clone(), audit.clone());
    let (configured, admin) = ((&options.node.limits, &options.rates), keeper.catalogue.admin());
    let settings = Arc::new(Settings::new(configured, admin, limiter, nodes.clone(), time.clone()));
    let (feed, waits) = (Arc::new(Feed::default()), Arc::new(Histogram::for_waits()));
    let large = Arc::new(super::large::limits(&nodes, &options, &memory));
    registry.awaits_format_4.store(cluster.is_some(), std::sync::atomic::Ordering::Relaxed);
    let (mut loading, mut owners) = (Vec::new(), Vec::new());
    for (dir, node) in nodes.iter().enumerate() {
        let dir = u16::try_from(dir).map_err(data)?;
        let account =
            Arc::new(Account::new(node.clone(), time.clone(), format.shards, cluster.is_some()));
        if dir == 0 {
            account.set_catalogue(keeper.catalogue.records());
            keeper.account = Some(Arc::clone(&account));
        }
        let shared = Arc::new(Shared {
            has_system_clock: options.clock.is_none(),
            node: node.clone(),
            account,
            receipts: Receipts::new(format.receipt_key),
            time: time.clone(),
            blocking: Arc::new(Semaphore::new(BLOCKING)),
            reads: memory.pool(Use::Workers, memory.limit() / 8, Oversize::Waits),
            in_flight: Arc::clone(&in_flight),
            in_flight_max: options.in_flight_max,
            snapshot_bytes: options.snapshot_bytes,
            // In a cluster all logs of a shard share the syncs of its group anyway.
            dedup_bytes: AtomicU64::new(0),
            registry: Arc::clone(&registry),
            audit: audit.clone(),
            feed: Arc::clone(&feed),
            large: Arc::clone(&large),
            outcomes: Arc::clone(&outcomes),
            traces: Arc::clone(&traces),
            waits: Arc::clone(&waits),
            limiter: Arc::clone(&settings.limiter),
            grantor: Arc::clone(&grantor),
            index_budget: index_budget.share(),
        });
        let layout = |shard| Layout {
            dir,
            shard,
            key: format.receipt_key,
            key_window_ms: options.key_window_ms(),
        };
        let files = Files {
            tenancy: Arc::clone(&registry.tenancy),
            memory: Arc::clone(&memory),
            ..files(&fs, node)
        };
        if let Some(cluster) = &cluster {
            for shard in 0..format.shards {
                let ((handle, inbox), shared) = (Inbox::open(), Arc::clone(&shared));
                cluster.add(Vacant { shared, layout: layout(shard), files: files.clone(), inbox });
                owners.push(handle);
            }
            let owner_of = |meta: &QueueMeta| &owners[usize::from(keeper.catalogue.shard(meta.id))];
            keeper.catalogue.iter().for_each(|meta| registry.put(meta, owner_of(meta)));
            continue;
        }
        let (sweeping, catalogue) = (node.clone(), keeper.catalogue.clone());
        let present = spawn_blocking(move || sweep(&sweeping, &catalogue, dir));
        let (present, given_up) = present.await.map_err(data)??;
        let present = Arc::new(present);
        let files = Files { given_up, ..files };
        for shard in 0..format.shards {
            let (layout, catalogue) = (layout(shard), &keeper.catalogue);
            let listed: Vec<(QueueMeta, _)> = catalogue
                .iter()
                .filter(|meta| {
                    meta.settings.data_dir == dir && logs::shard(meta.id, format.shards) == shard
                })
                .map(|meta| (meta.clone(), catalogue.newer(meta.id).map(Newer::why)))
                .collect();
            let (shared, present, files) =
                (Arc::clone(&shared), Arc::clone(&present), files.clone());
            let time = time.clone();
            loading.push(spawn_blocking(move || {
                let loaded = owner::load(&time, layout, listed.clone(), &present, files);
                (shared, layout, listed, loaded)
            }));
        }
    }
    // All have ended before the first error is told: who starts again then finds the directories free.
    let ended = futures_util::future::join_all(loading).await;
    let mut shards = Vec::with_capacity(ended.len());
    for shard in ended {
        let (shared, layout, listed, loaded) = shard.map_err(data)?;
        let loaded = loaded.map_err(|error| data(format!("shard {layout}: {error}")))?;
        shards.push((shared, layout, listed, loaded));
    }
    // The owners run on other threads, which cannot reuse the memory that the loads have freed.
    plimsoll::fs::trim_allocator();
    step!("start_owners");
    owner::expect_again(shards.iter_mut().map(|shard| &mut shard.3));
    for (shared, layout, listed, loaded) in shards {
        // Listed first, so that the owner's first word about its queues is heard.
        let handle = Owner::spawn(shared, layout, loaded, |handle| {
            listed.iter().for_each(|(meta, _)| registry.put(meta, handle));
        });
        owners.push(handle);
    }
    grantor.begin_evicting();
    let owners = Arc::new(Owners::new(owners, large, format.shards));
    let queues_max = if cluster.is_some() { cluster::QUEUES_MAX } else { usize::MAX };
    let catalogue = super::catalogue::Store::new(
        keeper,
        (options.queues_max.min(queues_max), options.shards_used),
        (Arc::clone(&owners), Arc::clone(&registry), Arc::clone(&grantor)),
        Arc::clone(&settings),
        cluster.clone().map(|of| of as _),
        audit.clone(),
        time.clone(),
    );
    let courier = cluster.clone().map(|of| of as _);
    let mirrors = cluster.as_ref().map(|cluster| cluster.mirrors.clone());
    let queues = Arc::clone(&registry);
    let report: logs::upkeep::Report = Arc::new(move |queue, band, offset, record| {
        // The scrub's next pass tells a shard that is busy now.
        if let Some(listed) = queues.by_id(queue) {
            let _ = listed.owner.commands.try_send(crate::owner::Command::end_damaged(
                queue,
                Place { band, offset },
                record,
            ));
        }
    });
    let upkeep = nodes
        .iter()
        .map(|node| {
            logs::upkeep::start(node, options.scrub_period, mirrors.clone(), Arc::clone(&report))
        })
        .collect();
    let meters = nodes.iter().map(|_| Default::default()).collect();
    Ok(Inner {
        catalogue: catalogue.into(),
        transfers: Transfers::start(Arc::clone(&registry), courier, time.clone()),
        writers: Writers {
            outcomes: Writing::start(Arc::clone(&outcomes), first.clone(), results_log),
            traces: Writing::start(Arc::clone(&traces), first.clone(), traces_log),
            quotas: Keeping::start(Arc::clone(&settings.limiter), first.clone(), &quotas),
            audit: Mutex::new(Some(spawn(audit_writer))),
            upkeep,
        },
        results: Results { outcomes, traces, receipts: Receipts::new(format.receipt_key) },
        activity: Activity {
            feed,
            in_flight,
            confirms: Histogram::for_confirms(),
            waits,
            last_survey: Default::default(),
            meters,
        },
        bootstrap_failure: Mutex::default(),
        digests: crate::dedup::Digests::new(format.receipt_key),
        searches: Default::default(),
        backups: Default::default(),
        bounds: options.bounds(),
        settings,
        nodes,
        registry,
        grantor,
        owners,
        time,
        audit,
        cluster,
        options,
    })
}
