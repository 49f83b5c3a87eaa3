//! Machines, their clocks and their network, in one thread and in simulated time.

use crate::chain::{Chain, DATA, IS_HUGE, SAVED, STEPS};
use crate::chance::Chance;
use crate::disks::{Disks, Drive};
use crate::oracle::Oracle;
use crate::users::Users;
use plimsoll_cluster::disk::{Disk, Job};
use plimsoll_cluster::id::{GroupId, NodeId};
use plimsoll_cluster::identity::{Identity, JoinError};
use plimsoll_cluster::levels::{Label, Level};
use plimsoll_cluster::member::Start;
use plimsoll_cluster::meta::About;
use plimsoll_cluster::wire::{Body, Frame, Message, Part};
use plimsoll_cluster::{Member, TICK, Tuning};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) const HOSTS_MAX: usize = 7;

/// The label of a machine with room.
pub(crate) const ROOMY: Label =
    Label { level: Level::Ok, is_memory: false, hard_for: Duration::ZERO, room: 1 << 40 };

/// How hostile network and disks are. Rates are "one in so many", and 0 is never.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weather {
    /// The longest usual delay of a frame, and of a job, in milliseconds.
    pub(crate) frame_ms: u64,
    pub(crate) job_ms: u64,
    /// Frames that are lost; as many come twice, and as many seconds late.
    pub(crate) losses: usize,
    /// Jobs in which the machine dies.
    pub(crate) crashes: usize,
    /// Votes, and elections won, right after which the machine dies.
    pub(crate) fatal_votes: usize,
}

pub(crate) const CALM: Weather =
    Weather { frame_ms: 2, job_ms: 3, losses: 0, crashes: 0, fatal_votes: 0 };

#[derive(Debug)]
enum Happening {
    Tick,
    Turn,
    Job(u64),
    Frame(Box<Frame>),
    Start,
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) drive: Drive,
    pub(crate) identity: Option<Identity>,
    pub(crate) member: Option<Box<Member<Chain>>>,
    pub(crate) label: Label,
    pub(crate) zone: String,
    pub(crate) is_up: bool,
    /// It has left, or is lost for good.
    pub(crate) is_gone: bool,
    /// Until when its process is stopped, and until when its disk hangs.
    pub(crate) paused: Duration,
    pub(crate) hangs: Duration,
    /// What each of its jobs takes beyond the usual.
    pub(crate) slowness: Duration,
    /// The speed of its clock, in thousandths.
    pub(crate) speed: u32,
    /// What was scheduled in an earlier life does not happen.
    life: u64,
    jobs: BTreeMap<u64, Job>,
    revision: u64,
}

impl Host {
    pub(crate) fn id(&self) -> Option<NodeId> {
        Some(self.identity?.seat?.node)
    }
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) chance: Chance,
    pub(crate) hosts: Vec<Host>,
    pub(crate) weather: Weather,
    /// Frames from the first machine to the second are lost.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// This machine gets no messages of the meta group, as if only that log were slow.
    pub(crate) lagging: Option<usize>,
    /// Appends arrive without their entries, as if those were slow.
    pub(crate) withholds_entries: bool,
    pub(crate) oracle: Oracle,
    pub(crate) users: Users,
    pub(crate) crashes: u64,
    pub(crate) snapshots_sent: u64,
    /// A hash over all that has happened.
    pub(crate) trace: u64,
    pub(crate) is_verbose: bool,
    disks: Disks,
    tuning: Tuning,
    agenda: BTreeMap<(Duration, u64), (usize, u64, Happening)>,
    count: u64,
}

impl World {
    pub(crate) fn new(seed: u64, disks: Disks, tuning: Tuning) -> Self {
        STEPS.take();
        SAVED.take();
        DATA.take();
        IS_HUGE.set(false);
        Self {
            now: Duration::ZERO,
            chance: Chance(seed),
            hosts: Vec::new(),
            weather: CALM,
            cut: BTreeSet::new(),
            lagging: None,
            withholds_entries: false,
            oracle: Oracle::default(),
            users: Users::default(),
            crashes: 0,
            snapshots_sent: 0,
            trace: 0,
            is_verbose: false,
            disks,
            tuning,
            agenda: BTreeMap::new(),
            count: 0,
        }
    }

    pub(crate) fn say(&self, host: usize, what: std::fmt::Arguments<'_>) {
        if self.is_verbose {
            println!("{:9.4} machine {host}: {what}", self.now.as_secs_f64());
        }
    }

    /// An empty machine. The first founds the cluster, and the others join it.
    pub(crate) fn add_host(&mut self, zone: &str) -> usize {
        self.hosts.push(Host {
            drive: Drive::new(self.disks, self.chance.next()),
            identity: None,
            member: None,
            label: ROOMY,
            zone: zone.to_owned(),
            is_up: false,
            is_gone: false,
            paused: Duration::ZERO,
            hangs: Duration::ZERO,
            slowness: Duration::ZERO,
            speed: 1_000,
            life: 0,
            jobs: BTreeMap::new(),
            revision: 0,
        });
        self.start(self.hosts.len() - 1);
        self.hosts.len() - 1
    }

    pub(crate) fn clock(&self, host: usize) -> Duration {
        Duration::from_micros(
            self.now.as_micros() as u64 * u64::from(self.hosts[host].speed) / 1_000,
        )
    }

    fn about(&self, host: usize) -> About {
        About::new(host.to_string(), self.hosts[host].zone.clone())
    }

    fn schedule(&mut self, after: Duration, host: usize, what: Happening) {
        self.count += 1;
        self.agenda.insert((self.now + after, self.count), (host, self.hosts[host].life, what));
    }

    pub(crate) fn start(&mut self, at: usize) {
        let (about, key) = (self.about(at), u128::from(self.chance.next()).to_le_bytes());
        let host = &mut self.hosts[at];
        if host.is_up || host.is_gone {
            return;
        }
        host.drive.start();
        (host.is_up, host.life, host.revision) = (true, host.life + 1, 0);
        let identity = Identity::open(&host.drive, key);
        let identity =
            identity.and_then(|of| if at == 0 { of.found(&host.drive, about) } else { Ok(of) });
        self.take_seat(at, identity);
        self.say(at, format_args!("starts as {:?}", self.hosts[at].id()));
        self.schedule(Duration::ZERO, at, Happening::Tick);
    }

    fn take_seat(&mut self, at: usize, identity: Result<Identity, JoinError>) {
        let (about, seed, now) = (self.about(at), self.chance.next(), self.clock(at));
        let contacts = (0..HOSTS_MAX).map(|other| other.to_string()).collect();
        let host = &mut self.hosts[at];
        let both = identity.and_then(|identity| Ok((identity, host.drive.list()?)));
        let (identity @ Identity { key, seat }, logs) = match both {
            Ok(both) => both,
            // It was told to leave before it had heard its welcome.
            Err(JoinError::Refused(_)) => return self.lose(at),
            Err(_) => return self.crash_for(at, TICK),
        };
        host.identity = Some(identity);
        let start = |seat| Start { key, seat, about, contacts, logs, seed, tuning: self.tuning };
        host.member = seat.map(|seat| Member::new(start(seat), now, Chain::new).into());
    }

    /// Of the jobs under way, some are done, one is done in part, and the others are not.
    pub(crate) fn crash(&mut self, at: usize) {
        self.say(at, format_args!("crashes"));
        let host = &mut self.hosts[at];
        if !host.is_up {
            return;
        }
        for job in std::mem::take(&mut host.jobs).into_values() {
            let outcome = self.chance.below(4);
            if outcome > 1 {
                host.drive.doom(&mut self.chance);
            }
            if outcome > 0 {
                job.run(&host.drive);
            }
        }
        host.drive.cut(&mut self.chance);
        (host.is_up, host.member, host.life) = (false, None, host.life + 1);
        (host.paused, self.crashes) = (Duration::ZERO, self.crashes + 1);
        self.users.forget(at);
        self.look_at_disk(at);
    }

    pub(crate) fn crash_for(&mut self, at: usize, time: Duration) {
        self.crash(at);
        self.schedule(time, at, Happening::Start);
    }

    /// The machine never comes back.
    pub(crate) fn lose(&mut self, at: usize) {
        self.crash(at);
        self.hosts[at].is_gone = true;
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.agenda.first_entry().filter(|next| next.key().0 <= end) {
            let ((now, _), (at, life, what)) = next.remove_entry();
            self.now = now;
            self.trace =
                (self.trace.rotate_left(5) ^ now.as_nanos() as u64).wrapping_mul(31) ^ at as u64;
            // A frame may reach a later life.
            if life == self.hosts[at].life || matches!(what, Happening::Frame(_)) {
                self.happen(at, what);
            }
        }
        self.now = end;
    }

    fn happen(&mut self, at: usize, what: Happening) {
        let (clock, host) = (self.clock(at), &mut self.hosts[at]);
        let held = match what {
            // A timer that is overdue comes before the frames that have waited.
            Happening::Tick => host.paused,
            Happening::Job(_) => host.paused.max(host.hangs),
            _ => host.paused + Duration::from_micros(u64::from(!host.paused.is_zero())),
        };
        if held > self.now {
            return self.schedule(held - self.now, at, what);
        }
        match (what, &mut host.member) {
            (Happening::Start, _) => return self.start(at),
            (_, None) if !host.is_up => return,
            (Happening::Tick, Some(member)) => {
                DATA.with_borrow_mut(|data| match host.label.level {
                    Level::Reserve => data.refusing.insert(member.id()),
                    _ => data.refusing.remove(&member.id()),
                });
                member.tick(clock, host.label);
                host.drive.tidy();
                let wait = member.next_tick().saturating_sub(clock) * 1_000 / host.speed;
                self.schedule(wait + Duration::from_micros(10), at, Happening::Tick);
            }
            (Happening::Tick, None) => {
                let ask = host.identity.map(|identity| identity.ask(self.about(at)));
                let to = self.chance.below(self.hosts.len());
                ask.into_iter().for_each(|frame| self.send(at, to, frame));
                return self.schedule(TICK, at, Happening::Tick);
            }
            (Happening::Frame(frame), Some(member)) => member.receive(clock, *frame),
            (Happening::Frame(frame), None) => {
                let answered = host.identity.map(|identity| identity.answered(&host.drive, *frame));
                return answered.into_iter().for_each(|identity| self.take_seat(at, identity));
            }
            (Happening::Job(_), _) if self.chance.one_in(self.weather.crashes) => {
                let time = self.chance.millis(1..1_500);
                return self.crash_for(at, time);
            }
            (Happening::Job(id), Some(member)) => {
                member.done(clock, host.jobs.remove(&id).unwrap().run(&host.drive));
                self.look_at_disk(at);
            }
            (Happening::Turn, _) => return self.turn(at),
            (_, None) => return,
        }
        self.turn_soon(at);
    }

    /// Sometimes several things happen before a turn.
    pub(crate) fn turn_soon(&mut self, at: usize) {
        if self.chance.one_in(8) {
            let wait = self.chance.millis(0..self.weather.frame_ms);
            return self.schedule(wait, at, Happening::Turn);
        }
        self.turn(at);
    }

    fn look_at_disk(&mut self, at: usize) {
        let host = &self.hosts[at];
        host.drive.written.take().iter().for_each(|data| self.oracle.written(at, data));
        for (log, node) in host.drive.deleted.take().iter().zip(host.id().into_iter().cycle()) {
            self.say(at, format_args!("deletes {log}"));
            self.oracle.deleted(node, log);
        }
    }

    fn turn(&mut self, at: usize) {
        let (clock, host) = (self.clock(at), &mut self.hosts[at]);
        let Some(member) = &mut host.member else { return };
        let turn = member.turn(clock);
        if std::mem::replace(&mut host.revision, member.meta().revision) != host.revision {
            self.oracle.agreed(member.meta());
        }
        STEPS.with_borrow_mut(|steps| steps.drain(..).for_each(|step| self.oracle.applied(step)));
        for job in turn.jobs {
            let (id, wait) = (self.count, self.chance.millis(0..self.weather.job_ms));
            self.hosts[at].jobs.insert(id, job);
            self.schedule(wait + self.hosts[at].slowness, at, Happening::Job(id));
        }
        let mut has_voted = false;
        for (address, frame) in turn.frames {
            self.oracle.sent(&frame);
            has_voted |= self.note(at, &frame);
            self.send(at, address.parse().unwrap(), frame);
        }
        turn.events.into_iter().for_each(|event| self.take_event(at, event));
        if has_voted && self.chance.one_in(self.weather.fatal_votes) {
            let time = self.chance.millis(0..20);
            self.crash_for(at, time);
        }
    }

    /// Whether a frame has a vote, or the first entry of a term.
    fn note(&mut self, at: usize, frame: &Frame) -> bool {
        let Frame::Member(envelope) = frame else { return false };
        let mut has_voted = false;
        for part in &envelope.parts {
            let Part::Raft(group, message) = part else { continue };
            match &message.body {
                // A report of health.
                _ if message.term == 0 => continue,
                Body::Heartbeat { .. } | Body::Heard { .. } => continue,
                Body::Snapshot(_) => self.snapshots_sent += 1,
                Body::Vote { is_pre_vote: false, is_granted: true, .. } => has_voted = true,
                Body::Append { after, .. } => has_voted |= after.term < message.term,
                _ => {}
            }
            if self.is_verbose {
                let text: String = format!("{group:?} {message:?}").chars().take(400).collect();
                self.say(at, format_args!("{text}"));
            }
        }
        has_voted
    }

    fn send(&mut self, from: usize, to: usize, mut frame: Frame) {
        let Weather { frame_ms, losses, .. } = self.weather;
        if to >= self.hosts.len() || self.cut.contains(&(from, to)) || self.chance.one_in(losses) {
            return;
        }
        if let Frame::Member(envelope) = &mut frame
            && self.lagging == Some(to)
        {
            envelope.parts.retain(|part| !matches!(part, Part::Raft(GroupId::Meta, _)));
        }
        if let (Frame::Member(envelope), true) = (&mut frame, self.withholds_entries) {
            for part in &mut envelope.parts {
                if let Part::Raft(_, Message { body: Body::Append { entries, .. }, .. }) = part {
                    entries.clear();
                }
            }
        }
        if self.disks == Disks::Engine || self.chance.one_in(16) {
            let read = Frame::decode(&frame.encode()).expect("a frame cannot be read");
            assert!(read == frame, "a frame is read as another");
            frame = read;
        }
        if self.chance.one_in(losses) {
            let (mut again, wait) = (frame.clone(), self.chance.millis(0..3_000));
            if let Frame::Member(envelope) = &mut again {
                envelope
                    .parts
                    .retain(|part| !matches!(part, Part::Request(..) | Part::Declined(_)));
            }
            self.schedule(wait, to, Happening::Frame(again.into()));
        }
        let longest = if self.chance.one_in(losses) { 3_000 } else { frame_ms };
        let wait = self.chance.millis(0..longest);
        self.schedule(wait, to, Happening::Frame(frame.into()));
    }
}
