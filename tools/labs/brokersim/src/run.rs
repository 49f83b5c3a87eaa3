//! One run, in a process of its own: a cluster or a single broker starts, faults strike under load, and then all must be delivered.

use crate::bounds;
use crate::clients::{
    self, Feature, progress,
    queues::{Queues, TOTALS},
    tokens,
};
use crate::cluster::Cluster;
use crate::mutants;
use crate::node::Settings;
use crate::os;
use crate::plan::Plan;
use crate::scenes::{self, Scene, retention};
use fastrand::Rng;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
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
    #[command(flatten)]
    pub(crate) plan: Plan,
    /// Switch this known mistake on
    #[arg(long, value_parser = mutants::names())]
    pub(crate) mutant: Option<String>,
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
            let play = tokio::time::timeout(Duration::from_secs(1_800), play(&args, chance));
            play.await.expect("the run ends");
            let (confirmed, delivered) = TOTALS.get();
            assert!(confirmed > 0, "the run has tested nothing");
            let (seconds, digest) = (os::when_and_where().0.as_secs(), os::with(|os| os.digest()));
            println!("{HELD}{seconds} seconds, {confirmed} confirmed, {delivered} delivered, digest {digest:016x}");
            exit(0)
        })
    });
    clients.join().unwrap()
}

async fn play(args: &Args, mut chance: Rng) {
    let chance = &mut chance;
    let (plan, mut settings) = (args.plan.clone().complete(chance), Settings::new(chance));
    settings.names |= plan.scenes.contains(&Scene::StaleNames);
    settings.nodes = if plan.small { 3 } else { settings.nodes };
    if plan.scenes.contains(&Scene::OldLender) {
        settings.nodes = 5;
    }
    if plan.single {
        settings.nodes = 1;
    }
    settings.retention = plan.scenes.contains(&Scene::Retention).then_some(retention::RETENTION);
    settings.memory_limit =
        plan.scenes.contains(&Scene::ShortMemory).then_some(scenes::short_memory::LIMIT);
    if plan.draws_bounds() {
        // With other random numbers, so that a run has the same faults without them.
        let side = &mut Rng::with_seed(!args.seed);
        settings.draw_bounds(side);
        settings.compress = Rng::with_seed(args.seed.rotate_left(29) ^ 0x4c).bool()
            && !plan.scenes.iter().any(|scene| scene.needs_plain_records(plan.single));
        say!("bounds: {}", bounds::draw(side));
    }
    say!("{} {settings:?}", plan.flags());
    if plan.features.contains(&Feature::Tokens) {
        tokens::require();
    }
    let cluster = Rc::new(Cluster::start(settings, plan.sets_clocks(), chance).await);
    if settings.nodes > 3 {
        // The first three have all replicas.
        for shard in 0..8 {
            cluster.move_replica(shard, chance).await;
        }
        cluster.healthy().await;
    }
    if settings.retention.is_some() {
        retention::play(&cluster, chance).await;
        cluster.healthy().await;
    }
    let backlog = Queues::backlog(&plan, chance).await;
    let mut ends = Vec::new();
    for feature in &plan.features {
        ends.push(feature.start(&cluster, &plan, chance).await);
    }
    let is_idle = plan.scenes.contains(&Scene::Idle);
    let progress = if is_idle { JoinSet::new() } else { progress::start(&cluster).await };
    // So a seed picks the same faults, whatever the clients have drawn.
    chance.seed(args.seed);
    for scene in &plan.scenes {
        say!("{scene:?}");
        scene.play(&cluster, &backlog, &plan, chance).await;
        cluster.healthy().await;
    }
    drop(progress);

    backlog.consume(0, false, chance);
    let mut ending = JoinSet::new();
    ends.into_iter().for_each(|end| _ = ending.spawn_local(end));
    tokio::join!(backlog.finish(), ending.join_all());
    cluster.healthy().await;
    clients::check_balances().await;
    scenes::missing_queues(&cluster).await;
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
