//! The faults of a run. Each scene begins on a healthy cluster, and undoes its faults before it ends.

mod damage;
mod full_disks;
mod identity;
mod schedules;
mod service;
pub(crate) mod storm;
mod witness;

use crate::clients::queues::Queues;
use crate::cluster::Cluster;
use fastrand::Rng;
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
pub(crate) enum Scene {
    /// Crashes, pauses, partitions, full and hanging disks, and moves of shards, several at a time
    Storm,
    /// A node comes back with damaged Raft logs, while a second lags and a third is down
    LostEntries,
    /// The same with other files
    DamagedFiles,
    /// A file of a backlog is damaged while its node runs
    BitRot,
    /// Workers go on while one disk or all are at 0 bytes, also through restarts
    FullDisks,
    /// Two nodes cannot reach each other for long
    BrokenLink,
    /// Shards change their leaders again and again
    Handovers,
    /// After a restart, names lead to the wrong nodes for a while
    StaleNames,
    /// A node comes back with an empty disk, or with an old copy of its directory
    LostDisk,
    /// Schedules publish while their leader is killed, and through a storm
    Schedules,
    /// The wall clock of one node after the other is set an hour ahead, and an hour behind
    ClockSteps,
}

impl Scene {
    /// Storms have the most variety, so they get half of the runs.
    pub(crate) fn pick(chance: &mut Rng) -> Self {
        let all = <Self as clap::ValueEnum>::value_variants();
        // The last two are played only by name.
        let any = *chance.choice(&all[..all.len() - 2]).unwrap();
        if chance.u8(..16) < 7 { Self::Storm } else { any }
    }

    /// The manual allows a replica with a damaged queue, or with a clock far ahead, to store a retried publish twice.
    pub(crate) fn keeps_keys(self) -> bool {
        !matches!(self, Self::DamagedFiles | Self::ClockSteps)
    }

    /// The others bring their own requests, or check only that the cluster heals.
    pub(crate) fn needs_load(self) -> bool {
        matches!(self, Self::Storm | Self::LostEntries | Self::DamagedFiles | Self::ClockSteps)
    }

    pub(crate) async fn play(self, cluster: &Rc<Cluster>, backlog: &Queues, chance: &mut Rng) {
        match self {
            Self::Storm => storm::storm(cluster, chance.usize(3..10), chance).await,
            Self::LostEntries => damage::while_down(cluster, backlog, true, chance).await,
            Self::DamagedFiles => damage::while_down(cluster, backlog, false, chance).await,
            Self::BitRot => damage::while_running(cluster, backlog, chance).await,
            Self::FullDisks if chance.bool() => witness::play(cluster, chance).await,
            Self::FullDisks => full_disks::play(cluster, chance).await,
            Self::BrokenLink => service::broken_link(cluster, chance).await,
            Self::Handovers => service::handovers(cluster, chance).await,
            Self::StaleNames => identity::stale_names(cluster, chance).await,
            Self::Schedules => schedules::play(cluster, chance).await,
            Self::ClockSteps => service::clock_steps(cluster).await,
            Self::LostDisk => identity::lost_disk(cluster, chance).await,
        }
    }
}

pub(crate) use service::missing_queues;
