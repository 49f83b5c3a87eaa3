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
    /// Three nodes, and no features are drawn
    #[arg(long, requires = "scenes")]
    pub(crate) small: bool,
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
    /// All is drawn in any case, so a run stays the same when its plan is given.
    pub(crate) fn complete(mut self, chance: &mut Rng) -> Self {
        let mut scenes = subset(chance, |scene| match scene {
            Scene::Storm => 2,
            Scene::Outage => 6,
            Scene::OldLender | Scene::Retention => 100,
            scene if ON_THE_SIDE.contains(&scene) => 0,
            _ => 20,
        });
        let mut features = subset(chance, |feature| match feature {
            Feature::Load => 2,
            Feature::Cancelling | Feature::Groups | Feature::Large => 0,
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
        let faults = subset(chance, |of| if of == Fault::Crash { 2 } else { 3 });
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
        self.features.extend(self.scenes.iter().filter_map(|scene| scene.needs()));
        let keeps_keys = self.keeps_keys();
        self.features.retain(|feature| keeps_keys || !feature.needs_keys());
        self.features.sort();
        self.features.dedup();
        self
    }

    pub(crate) fn keeps_keys(&self) -> bool {
        self.scenes.iter().all(|scene| scene.keeps_keys())
    }

    /// As a command line.
    pub(crate) fn flags(&self) -> String {
        let lists = [
            flag("scene", &self.scenes),
            flag("features", &self.features),
            flag("faults", &self.faults),
        ];
        Vec::from_iter(lists.into_iter().flatten().chain(self.small.then(|| "--small".into())))
            .join(" ")
    }
}
