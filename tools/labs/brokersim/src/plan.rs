//! What a run plays: a random subset of the features, the faults and the scenes. With all of them at once, one would hide the other.

use crate::clients::Feature;
use crate::scenes::{Scene, storm::Fault};
use clap::ValueEnum;
use fastrand::Rng;

/// Scenes that are drawn with other random numbers, so that the seeds which tests name keep their runs.
const ON_THE_SIDE: [Scene; 6] = [
    Scene::FollowUps,
    Scene::RollingRestart,
    Scene::StartingNode,
    Scene::ActiveConsumer,
    Scene::ShortMemory,
    Scene::WaitingWorker,
];

/// What is left empty is drawn.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Play these scenes, in this order
    #[arg(long = "scene", value_enum, value_delimiter = ',')]
    pub(crate) scenes: Vec<Scene>,
    /// Use these features, and those that the scenes need
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) features: Vec<Feature>,
    /// Storms and outages have these faults
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) faults: Vec<Fault>,
    /// Three nodes at most, and no features are drawn
    #[arg(long, requires = "scenes")]
    pub(crate) small: bool,
    /// A single broker, and no cluster
    #[arg(long)]
    pub(crate) single: bool,
    /// Draw no small bounds, as in a small run of a cluster
    #[arg(long)]
    default_bounds: bool,
}

/// At least one, in any order. Each has a chance of one in `odds`, or none if that is 0.
fn subset<T: ValueEnum + Copy>(chance: &mut Rng, odds: impl Fn(T) -> u8) -> Vec<T> {
    let mut drawn = Vec::new();
    while drawn.is_empty() {
        drawn.extend(
            T::value_variants().iter().filter(|of| odds(**of) > 0 && chance.u8(..odds(**of)) == 0),
        );
    }
    chance.shuffle(&mut drawn);
    drawn
}

fn flag<T: ValueEnum>(name: &str, values: &[T]) -> Option<String> {
    let names = values.iter().map(|of| of.to_possible_value().unwrap().get_name().to_owned());
    (!values.is_empty()).then(|| format!("--{name}={}", Vec::from_iter(names).join(",")))
}

impl Plan {
    fn draw_for_cluster(chance: &mut Rng) -> (Vec<Scene>, Vec<Feature>, Vec<Fault>) {
        let mut scenes = subset(chance, |scene| match scene {
            Scene::Storm => 2,
            Scene::Outage => 6,
            Scene::OldLender | Scene::Retention => 100,
            Scene::MissingMessage | Scene::FlippedBits | Scene::Forgotten => 0,
            scene if ON_THE_SIDE.contains(&scene) || !scene.suits_cluster() => 0,
            _ => 20,
        });
        let mut features = subset(chance, |feature| match feature {
            Feature::Load => 2,
            Feature::Cancelling
            | Feature::Groups
            | Feature::HeldKeys
            | Feature::Large
            | Feature::Model
            | Feature::Topics => 0,
            _ => 3,
        });
        // Drawn on the side, so that the seeds which tests name keep their runs.
        features
            .extend((Rng::with_seed(!chance.get_seed()).u8(..4) == 0).then_some(Feature::Large));
        features.extend(
            (Rng::with_seed(chance.get_seed() ^ 0x22).u8(..4) == 0).then_some(Feature::Groups),
        );
        let mut side = Rng::with_seed(chance.get_seed().rotate_left(17));
        features.extend((side.u8(..4) == 0).then_some(Feature::Cancelling));
        scenes.extend(ON_THE_SIDE.into_iter().filter(|_| side.u8(..20) == 0));
        features.extend((side.u8(..3) == 0).then_some(Feature::Model));
        let faults = subset(chance, |of| if of == Fault::Crash { 2 } else { 3 });
        (scenes, features, faults)
    }

    /// Few features, so that a run is short.
    fn draw_for_single(chance: &mut Rng) -> (Vec<Scene>, Vec<Feature>, Vec<Fault>) {
        let scenes = subset(chance, |scene: Scene| scene.odds_alone().unwrap_or(0));
        let mut features = subset(chance, |feature| match feature {
            Feature::Model => 2,
            Feature::Load => 4,
            Feature::HeldKeys | Feature::Topics => 0,
            _ => 10,
        });
        features.extend(chance.bool().then_some(Feature::Model));
        (scenes, features, subset(chance, |fault: Fault| fault.odds_alone().unwrap_or(0)))
    }

    /// All is drawn in any case, so a run stays the same when its plan is given.
    pub(crate) fn complete(mut self, chance: &mut Rng) -> Self {
        // With this number, the seeds that tests name draw no topics.
        let mut for_topics = Rng::with_seed(chance.get_seed() ^ 0xb1);
        let draw = if self.single { Self::draw_for_single } else { Self::draw_for_cluster };
        let (mut scenes, mut features, faults) = draw(chance);
        let mut side = Rng::with_seed(chance.get_seed() ^ 0x0d);
        scenes.extend((side.u8(..20) == 0).then_some(Scene::MissingMessage));
        scenes.extend((side.u8(..20) == 0).then_some(Scene::FlippedBits));
        features.extend((side.u8(..4) == 0).then_some(Feature::HeldKeys));
        features.extend((for_topics.u8(..4) == 0).then_some(Feature::Topics));
        scenes.extend((for_topics.u8(..20) == 0).then_some(Scene::Forgotten));
        if self.scenes.is_empty() {
            self.scenes = scenes;
            // After other faults, leaders still move for a while, and nodes are on probation.
            self.scenes.sort_by_key(|of| (*of != Scene::ClockSteps, *of != Scene::SlowLeader));
        }
        if self.faults.is_empty() {
            self.faults = faults;
        }
        if self.features.is_empty() && !self.small {
            self.features = features;
        }
        if self.scenes.contains(&Scene::Retention) {
            (self.scenes, self.features) = (vec![Scene::Retention], Vec::new());
            self.faults = vec![Fault::Crash];
        }
        if self.scenes.contains(&Scene::Days) {
            self.scenes.retain(|scene| !scene.needs().is_some_and(Feature::needs_short_run));
        }
        self.features.extend(self.scenes.iter().filter_map(|scene| scene.needs()));
        let keeps_keys = self.keeps_keys();
        self.features.retain(|feature| keeps_keys || !feature.needs_keys());
        if self.scenes.contains(&Scene::Days) {
            self.features.retain(|feature| !feature.needs_short_run());
        }
        if self.scenes.contains(&Scene::Idle) {
            // The clients of the others never rest.
            self.features = vec![Feature::Model];
            self.scenes.retain(|scene| scene.needs().is_none_or(|needed| needed == Feature::Model));
        }
        self.features.sort();
        self.features.dedup();
        self
    }

    pub(crate) fn keeps_keys(&self) -> bool {
        self.scenes.iter().all(|scene| scene.keeps_keys())
    }

    pub(crate) fn sets_clocks(&self) -> bool {
        self.faults.contains(&Fault::Clock) || self.scenes.contains(&Scene::ClockSteps)
    }

    /// Whether delays and times to live are exact. A cluster measures them by wall clocks, and a single broker does across a reboot.
    pub(crate) fn keeps_times(&self) -> bool {
        let only_faults =
            self.scenes.iter().all(|scene| matches!(scene, Scene::Storm | Scene::Outage));
        let never_reboots = only_faults && !self.faults.contains(&Fault::Crash);
        !self.sets_clocks() || self.single && never_reboots
    }

    /// The seeds that are stored for small runs of clusters need the defaults. So do the 45,000 jobs that fill the memory.
    pub(crate) fn draws_bounds(&self) -> bool {
        let is_small_cluster = self.small && !self.single;
        !self.default_bounds && !is_small_cluster && !self.scenes.contains(&Scene::ShortMemory)
    }

    /// Whether the named scenes and faults suit the number of brokers.
    pub(crate) fn is_possible(&self) -> bool {
        if !self.single {
            return self.scenes.iter().all(|scene| scene.suits_cluster());
        }
        self.scenes.iter().all(|scene| scene.odds_alone().is_some())
            && self.faults.iter().all(|fault| fault.odds_alone().is_some())
    }

    /// As a command line.
    pub(crate) fn flags(&self) -> String {
        let lists = [
            flag("scene", &self.scenes),
            flag("features", &self.features),
            flag("faults", &self.faults),
            self.small.then(|| "--small".into()),
            self.single.then(|| "--single".into()),
            self.default_bounds.then(|| "--default-bounds".into()),
        ];
        Vec::from_iter(lists.into_iter().flatten()).join(" ")
    }
}
