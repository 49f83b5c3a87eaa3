//! The faults of a run. Each scene begins on a healthy cluster, and undoes its faults before it ends.

mod damage;
mod follow_ups;
mod forwarding;
mod full_disks;
mod identity;
mod missing;
mod old_lender;
mod restarts;
pub(crate) mod retention;
mod service;
pub(crate) mod short_memory;
mod single;
mod slow;
pub(crate) mod storm;
mod topics;
mod waiting_worker;
mod witness;

use crate::clients::{Feature, amqp, queues::Queues};
use crate::cluster::Cluster;
use crate::plan::Plan;
use fastrand::Rng;
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, clap::ValueEnum)]
pub(crate) enum Scene {
    /// The run's faults, several at a time
    Storm,
    /// One of the run's faults, on one node and for long
    Outage,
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
    /// The leader of the schedules is killed just after a due time
    DueTimes,
    /// The wall clock of one node after the other is set an hour ahead, and an hour behind
    ClockSteps,
    /// Workers wait at a node that is paused or cut off, or whose leader hands over
    Forwarding,
    /// Only damaged replicas can take over, and a publish is retried
    DamagedLeader,
    /// The disk, the link or the processor of a leader becomes slow
    SlowLeader,
    /// A lender of shared throttles runs again after it was replaced; always with five nodes
    OldLender,
    /// Messages outlive the broker's retention during a storm; always alone
    Retention,
    /// A job enqueues its next steps at level hard, while each node in turn crashes
    FollowUps,
    /// Each node restarts as soon as the one before it is ready, and no publish may fail
    RollingRestart,
    /// A starting node is asked with no token, a new one and a revoked one
    StartingNode,
    /// The leaders of single active consumers crash or stop
    ActiveConsumer,
    /// The whole run has a small memory limit, and jobs fail until it is reached
    ShortMemory,
    /// The power fails just after a publish for which a worker waits
    WaitingWorker,
    /// A queue passes a message by mistake, and the operator has it delivered again
    MissingMessage,
    /// A message is damaged on each node, at times the same one, and at times on full disks
    FlippedBits,
    /// Nobody reads a subscription until its topic is refused at level soft
    Forgotten,
    /// A single broker restarts again and again
    Restarts,
    /// The disk of a single broker goes from level to level
    Levels,
    /// A single broker is suspended or down for days
    Days,
    /// A single broker gets no requests for minutes
    Idle,
}

impl Scene {
    /// The manual allows a replica whose clock is far ahead to store a retried publish twice. After days, any broker does.
    pub(crate) fn keeps_keys(self) -> bool {
        !matches!(self, Self::ClockSteps | Self::Days)
    }

    /// One in so many runs of a single broker has it. None if it needs a cluster.
    pub(crate) fn odds_alone(self) -> Option<u8> {
        match self {
            Self::Storm | Self::Restarts => Some(3),
            Self::Levels | Self::Days => Some(5),
            Self::Idle | Self::WaitingWorker | Self::Outage | Self::DueTimes => Some(30),
            Self::FullDisks | Self::FollowUps | Self::Retention => Some(60),
            // They are drawn on the side.
            Self::MissingMessage | Self::FlippedBits | Self::Forgotten => Some(0),
            _ => None,
        }
    }

    /// It looks for a message's text in a file, or fills files with one letter.
    pub(crate) fn needs_plain_records(self, is_single: bool) -> bool {
        matches!(
            self,
            Self::BitRot | Self::DamagedLeader | Self::FlippedBits | Self::MissingMessage
        ) || self == Self::FullDisks && !is_single
    }

    pub(crate) fn suits_cluster(self) -> bool {
        !matches!(self, Self::Restarts | Self::Levels | Self::Days | Self::Idle)
    }

    /// What it makes no sense without. The others bring their own requests, or check only that the cluster heals.
    pub(crate) fn needs(self) -> Option<Feature> {
        match self {
            Self::LostEntries | Self::DamagedFiles => Some(Feature::Load),
            Self::StartingNode => Some(Feature::Tokens),
            Self::DueTimes => Some(Feature::Schedules),
            Self::Idle => Some(Feature::Model),
            _ => None,
        }
    }

    pub(crate) async fn play(
        self,
        cluster: &Rc<Cluster>,
        backlog: &Queues,
        plan: &Plan,
        chance: &mut Rng,
    ) {
        match self {
            Self::Storm => storm::storm(cluster, &plan.faults, chance).await,
            Self::Outage => storm::outage(cluster, &plan.faults, chance).await,
            Self::LostEntries => damage::while_down(cluster, backlog, true, chance).await,
            Self::DamagedFiles => damage::while_down(cluster, backlog, false, chance).await,
            Self::BitRot => damage::while_running(cluster, backlog, chance).await,
            Self::FullDisks if cluster.single().is_none() && chance.bool() => {
                witness::play(cluster, chance).await
            }
            Self::FullDisks => full_disks::play(cluster, chance).await,
            Self::FollowUps => follow_ups::play(cluster, chance).await,
            Self::RollingRestart => restarts::rolling(cluster, chance).await,
            Self::StartingNode => restarts::starting(cluster, chance).await,
            Self::ActiveConsumer => amqp::order::play(cluster, chance).await,
            Self::ShortMemory => short_memory::play(cluster, chance).await,
            Self::WaitingWorker => waiting_worker::play(cluster, chance).await,
            Self::MissingMessage => missing::play(cluster, chance).await,
            Self::FlippedBits => damage::on_all_nodes(cluster, chance).await,
            Self::Forgotten => topics::forgotten(cluster, chance.bool(), chance).await,
            Self::BrokenLink => service::broken_link(cluster, chance).await,
            Self::Handovers => service::handovers(cluster, chance).await,
            Self::StaleNames => identity::stale_names(cluster, chance).await,
            Self::DueTimes => {
                for _ in 0..4 {
                    service::due_time(cluster, chance).await;
                }
            }
            Self::ClockSteps => service::clock_steps(cluster).await,
            Self::SlowLeader => slow::play(cluster, chance).await,
            Self::Forwarding => forwarding::play(cluster, chance).await,
            Self::DamagedLeader => damage::of_successors(cluster, chance).await,
            Self::OldLender => old_lender::play(cluster, chance).await,
            // It would take the backlog too, so it is played before that is published.
            Self::Retention => {}
            Self::Restarts => single::restarts(&cluster.nodes[0], chance).await,
            Self::Levels => single::levels(&cluster.nodes[0], chance).await,
            Self::Days => single::days(&cluster.nodes[0], chance).await,
            Self::Idle => single::idle(cluster, chance).await,
            Self::LostDisk => identity::lost_disk(cluster, chance).await,
        }
        let has_topic = matches!(self, Self::FullDisks | Self::BitRot | Self::FlippedBits);
        if has_topic && plan.features.contains(&Feature::Topics) {
            cluster.healthy().await;
            match self {
                Self::FullDisks => topics::forgotten(cluster, true, chance).await,
                _ => topics::damaged(cluster, self == Self::FlippedBits, chance).await,
            }
        }
    }
}

pub(crate) use service::missing_queues;
