//! One run, in a process of its own: a cluster starts, faults strike under load, and then all must be delivered.

use crate::clients::{
    ordered::Ordered, queues::Queues, throttled::Throttled, transfers::Transfers, unique::Unique,
};
use crate::cluster::Cluster;
use crate::mutants;
use crate::node::Settings;
use crate::os;
use crate::scenes::{self, Scene, storm::storm};
use brokerlab::check::Seen;
use fastrand::Rng;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tracing::Level;
use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

/// The last line of a run that has held begins with this, and the first line of a violation with the other.
pub(crate) const HELD: &str = "held: ";
pub(crate) const BROKEN: &str = "BROKEN";
/// Processor seconds after which a run is taken to spin. Unlike a time limit, this does not depend on the machine's load.
const PROCESSOR_SECONDS: u64 = 120;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// It decides everything that happens
    pub(crate) seed: u64,
    /// Play this scene, and not the one that the seed picks
    #[arg(long, value_enum)]
    pub(crate) scene: Option<Scene>,
    /// Switch this known mistake on
    #[arg(long, value_parser = mutants::names())]
    pub(crate) mutant: Option<String>,
    /// Three nodes, no storm before the scene, and only the clients that it needs
    #[arg(long, requires = "scene")]
    pub(crate) small: bool,
    /// Print the nodes' logs up to this level
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log: Option<Level>,
    /// Print all bytes that clients send and get
    #[arg(long)]
    pub(crate) requests: bool,
}

struct TimeAndMachine;

impl FormatTime for TimeAndMachine {
    fn format_time(&self, to: &mut Writer<'_>) -> fmt::Result {
        let (time, machine) = os::when_and_where();
        write!(to, "{:8.3} [{machine}]", time.as_secs_f64())
    }
}

/// Ends the process: with 0 if all held, else with 1.
pub(crate) fn run(args: &Args) -> ! {
    prepare_process();
    // A check that fails panics. So does a fault of the product, which tokio would otherwise catch.
    std::panic::set_hook(Box::new(|panic| {
        let ((time, machine), place) = (os::when_and_where(), panic.location().unwrap());
        let why = panic.payload_as_str().unwrap_or_default();
        println!("{BROKEN} at {:.3} s on machine {machine}: {why} ({place})", time.as_secs_f64());
        exit(1);
    }));
    if let Some(level) = args.log {
        tracing_subscriber::fmt().with_max_level(level).with_timer(TimeAndMachine).init();
    }
    mutants::choose(args.mutant.as_deref());
    let (mut chance, args) = (Rng::with_seed(args.seed), args.clone());
    os::start(chance.u64(..), mutants::plant);
    os::with(|os| os.net.is_traced = args.requests);
    // This thread's hash maps already have keys from the real machine.
    let clients = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let play = tokio::time::timeout(Duration::from_secs(900), play(&args, chance));
            let (confirmed, delivered) = play.await.expect("the run ends");
            let (seconds, digest) = (os::when_and_where().0.as_secs(), os::with(|os| os.digest()));
            println!("{HELD}{seconds} seconds, {confirmed} confirmed, {delivered} delivered, digest {digest:016x}");
            exit(0)
        })
    });
    clients.join().unwrap()
}

/// Gives the numbers of confirmed and delivered messages.
async fn play(args: &Args, mut chance: Rng) -> (u64, u64) {
    let chance = &mut chance;
    let (scene, mut settings) = (args.scene.unwrap_or(Scene::pick(chance)), Settings::new(chance));
    settings.names |= scene == Scene::StaleNames;
    let is_large = !args.small;
    settings.nodes = if is_large { settings.nodes } else { 3 };
    say!("{scene:?}, {settings:?}");
    let is_skewed = chance.u8(..3) == 0 || scene == Scene::ClockSteps;
    let cluster = Rc::new(Cluster::start(settings, is_skewed, chance).await);
    if settings.nodes > 3 {
        // The first three have all replicas.
        for shard in 0..8 {
            cluster.move_replica(shard, chance).await;
        }
        cluster.healthy().await;
    }
    let backlog = Queues::backlog(chance).await;
    let throttled =
        if is_large && chance.bool() { Some(Throttled::start(chance).await) } else { None };
    let transfers =
        if is_large && chance.bool() { Some(Transfers::start(chance).await) } else { None };
    let is_ordered = is_large && chance.bool() && scene.keeps_keys();
    let ordered = if is_ordered { Some(Ordered::start(chance).await) } else { None };
    let unique = if scene == Scene::Storm { Some(Unique::start(chance).await) } else { None };
    let busy = match is_large || scene.needs_load() {
        true => Some(Queues::busy(scene.keeps_keys(), cluster.is_skewed, chance).await),
        false => None,
    };
    // Leaders still move for a while after a storm.
    if is_large && !matches!(scene, Scene::Storm | Scene::ClockSteps) && chance.u8(..3) == 0 {
        storm(&cluster, 2, chance).await;
        cluster.healthy().await;
    }
    if args.small {
        // So a stored seed picks the same faults, whatever the clients have drawn.
        chance.seed(args.seed);
    }
    scene.play(&cluster, &backlog, chance).await;

    cluster.healthy().await;
    backlog.consume(0, false, chance);
    let others = async {
        if let Some(transfers) = transfers {
            transfers.finish().await;
        }
        if let Some(ordered) = ordered {
            ordered.finish().await;
        }
        if let Some(unique) = unique {
            unique.finish().await;
        }
        if let Some(throttled) = throttled {
            throttled.finish().await;
        }
    };
    let busy = async {
        let Some(busy) = busy else { return Seen::default() };
        busy.finish().await
    };
    let (busy, backlog, ()) = tokio::join!(busy, backlog.finish(), others);
    assert!(backlog.confirmed > 0, "the run has tested nothing");
    cluster.healthy().await;
    scenes::missing_queues(&cluster).await;
    (busy.confirmed + backlog.confirmed, busy.delivered + backlog.delivered)
}

fn prepare_process() {
    let limit = libc::rlimit { rlim_cur: PROCESSOR_SECONDS, rlim_max: PROCESSOR_SECONDS };
    // SAFETY: all pointers are to locals of the sizes given, and zeroes are a valid set. No result depends on these calls.
    unsafe {
        libc::setrlimit(libc::RLIMIT_CPU, &raw const limit);
        // Only one thread runs at a time, and a turn passes fastest on one processor.
        let mut processors = std::mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().max(0) as usize, &mut processors);
        libc::sched_setaffinity(0, size_of_val(&processors), &raw const processors);
        #[cfg(target_env = "gnu")]
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

/// No destructor runs, because frozen threads hold what they would need.
fn exit(code: i32) -> ! {
    // SAFETY: it has no conditions. Standard output is flushed with each line.
    unsafe { libc::_exit(code) }
}
