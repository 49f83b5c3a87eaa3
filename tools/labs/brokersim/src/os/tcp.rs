//! Non-blocking TCP between the machines. Bytes come in order. Over a broken link they are sent again, with a backoff.

use super::epoll::FIRST_SOCKET;
use super::{CLIENTS, MILLISECOND, Os, SECOND, Timer};
use fastrand::Rng;
use libc::{EAGAIN, EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

/// In place of a machine: each connection goes to any machine that listens, as through a load balancer.
pub(crate) const BALANCER: usize = 100;
/// Linux's shortest and longest time until a segment is sent again.
const RTO_MIN: u64 = 200 * MILLISECOND;
const RTO_MAX: u64 = 120 * SECOND;

/// Each copy of a descriptor has a number that is higher by so much.
const COPY: i32 = 1 << 24;

/// The error is an `errno`.
type Result<T> = std::result::Result<T, i32>;

/// Addresses are of the loopback network, because a broker wants no token there.
pub(crate) fn address(machine: usize, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, machine as u8), port)
}

/// A fault between two machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// Packets from the first to the second are lost.
    Packets(usize, usize),
    /// All packets are lost of connections that the first has opened to the second, as behind a firewall.
    Connections(usize, usize),
}

#[derive(Debug)]
enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

#[derive(Debug, Default)]
struct Socket {
    machine: usize,
    port: u16,
    peer: Option<usize>,
    /// A process has it, or can accept it.
    is_open: bool,
    /// Copies of its descriptor: how many were made, and how many descriptors were closed.
    copies: i32,
    closed: i32,
    is_connected: bool,
    has_sent_fin: bool,
    has_got_fin: bool,
    is_broken: bool,
    error: Option<i32>,
    backlog: VecDeque<usize>,
    received: VecDeque<u8>,
    /// Each with the time at which it arrives if nothing is lost.
    sending: VecDeque<(u64, Segment)>,
    timer: Option<(u64, u64)>,
    /// Bytes that were written, and that the peer has not read.
    unread: usize,
    wants_room: bool,
    unacknowledged_since: Option<u64>,
    /// `TCP_USER_TIMEOUT`; 0 for none.
    user_timeout: u64,
}

#[derive(Debug)]
pub(crate) struct Net {
    /// The same one may be here several times.
    pub(crate) cuts: Vec<Cut>,
    /// How long the look-up of a name takes.
    pub(crate) lookup: Duration,
    /// Print the bytes that clients send and get.
    pub(crate) is_traced: bool,
    /// The two ends of a connection are made together, so the one that has connected has the lower index.
    sockets: Vec<Socket>,
    listeners: BTreeMap<(usize, u16), usize>,
    latency_max: u64,
    window: usize,
}

fn index(fd: i32) -> usize {
    ((fd - FIRST_SOCKET) % COPY) as usize
}

fn descriptor(index: usize) -> i32 {
    FIRST_SOCKET + index as i32
}

impl Net {
    pub(super) fn new(chance: &mut Rng) -> Self {
        Self {
            cuts: Vec::new(),
            lookup: Duration::from_millis(1),
            is_traced: false,
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            latency_max: [MILLISECOND / 5, 2 * MILLISECOND, 10 * MILLISECOND][chance.usize(..3)],
            window: [16 << 10, 256 << 10][chance.usize(..2)],
        }
    }

    pub(super) fn events(&self, fd: i32) -> i32 {
        let of = &self.sockets[index(fd)];
        let has_ended = of.has_got_fin || of.is_broken;
        let events = [
            (EPOLLIN, has_ended || !of.received.is_empty() || !of.backlog.is_empty()),
            (EPOLLOUT, of.is_broken || (of.is_connected && of.unread < self.window)),
            (EPOLLRDHUP, has_ended),
            (EPOLLHUP, of.is_broken || (of.has_got_fin && of.has_sent_fin)),
            (EPOLLERR, of.error.is_some()),
        ];
        events.into_iter().filter(|(_, is_so)| *is_so).map(|(event, _)| event).sum()
    }

    pub(super) fn duplicate(&mut self, fd: i32) -> i32 {
        self.sockets[index(fd)].copies += 1;
        descriptor(index(fd)) + self.sockets[index(fd)].copies * COPY
    }

    pub(super) fn bind(&mut self, fd: i32, address: SocketAddrV4) {
        self.sockets[index(fd)].port = address.port();
    }

    pub(super) fn listen(&mut self, fd: i32) {
        let Socket { machine, port, .. } = self.sockets[index(fd)];
        assert!(self.listeners.insert((machine, port), index(fd)).is_none(), "{port} is in use");
    }

    pub(super) fn accept(&mut self, fd: i32) -> Result<i32> {
        self.sockets[index(fd)].backlog.pop_front().map(descriptor).ok_or(EAGAIN)
    }

    pub(super) fn own_address(&self, fd: i32) -> SocketAddrV4 {
        address(self.sockets[index(fd)].machine, self.sockets[index(fd)].port)
    }

    pub(super) fn peer_address(&self, fd: i32) -> Result<SocketAddrV4> {
        let peer = self.sockets[index(fd)].peer.ok_or(libc::ENOTCONN)?;
        Ok(self.own_address(descriptor(peer)))
    }

    pub(super) fn take_error(&mut self, fd: i32) -> Option<i32> {
        self.sockets[index(fd)].error.take()
    }

    pub(super) fn set_user_timeout(&mut self, fd: i32, millis: u32) {
        self.sockets[index(fd)].user_timeout = u64::from(millis) * MILLISECOND;
    }
}

impl Os {
    pub(super) fn open_socket(&mut self) -> i32 {
        let port = 32_768 + (self.net.sockets.len() % 28_000) as u16;
        let socket = Socket { machine: self.machine(), port, is_open: true, ..Socket::default() };
        self.net.sockets.push(socket);
        descriptor(self.net.sockets.len() - 1)
    }

    pub(super) fn connect(&mut self, fd: i32, to: SocketAddrV4) -> Result<usize> {
        let (mut machine, port) = (usize::from(to.ip().octets()[3]), to.port());
        if machine == BALANCER {
            let listening = self.net.listeners.keys().filter(|of| of.1 == port);
            machine = self.chance.choice(Vec::from_iter(listening)).ok_or(libc::ECONNREFUSED)?.0;
        }
        self.net.sockets[index(fd)].peer = Some(self.net.sockets.len());
        self.net.sockets.push(Socket { machine, port, peer: Some(index(fd)), ..Socket::default() });
        self.queue(index(fd), Segment::Syn);
        Err(libc::EINPROGRESS)
    }

    pub(super) fn send(&mut self, fd: i32, bytes: &[u8]) -> Result<usize> {
        let of = &mut self.net.sockets[index(fd)];
        if of.is_broken || of.has_sent_fin {
            return Err(of.error.take().unwrap_or(libc::EPIPE));
        }
        let taken = &bytes[..bytes.len().min(self.net.window - of.unread)];
        of.unread += taken.len();
        of.wants_room |= taken.len() < bytes.len();
        if taken.is_empty() {
            return if bytes.is_empty() { Ok(0) } else { Err(EAGAIN) };
        }
        taken.hash(&mut self.history);
        // A reader must not count on getting in one piece what was written in one.
        let first = if self.chance.u8(..16) == 0 { self.chance.usize(..taken.len()) } else { 0 };
        for piece in [&taken[..first], &taken[first..]].into_iter().filter(|of| !of.is_empty()) {
            self.queue(index(fd), Segment::Data(piece.to_vec()));
        }
        Ok(taken.len())
    }

    pub(super) fn receive(&mut self, fd: i32, most: usize) -> Result<Vec<u8>> {
        let of = &mut self.net.sockets[index(fd)];
        if of.received.is_empty() && !of.has_got_fin {
            return of.error.take().or((!of.is_broken).then_some(EAGAIN)).map_or(Ok(vec![]), Err);
        }
        let mut bytes = vec![0; most.min(of.received.len())];
        of.received.read_exact(&mut bytes).unwrap();
        let peer = of.peer.ok_or(libc::ENOTCONN)?;
        self.net.sockets[peer].unread -= bytes.len();
        if std::mem::take(&mut self.net.sockets[peer].wants_room) {
            self.changed(peer);
        }
        Ok(bytes)
    }

    pub(super) fn shut_down(&mut self, fd: i32) {
        let of = &mut self.net.sockets[index(fd)];
        if of.peer.is_some() && !of.is_broken && !std::mem::replace(&mut of.has_sent_fin, true) {
            self.queue(index(fd), Segment::Fin);
        }
    }

    fn changed(&mut self, socket: usize) {
        for copy in 0..=self.net.sockets[socket].copies {
            self.notify(descriptor(socket) + copy * COPY);
        }
    }

    pub(super) fn close_descriptor(&mut self, fd: i32) {
        let of = &mut self.net.sockets[index(fd)];
        of.closed += 1;
        if of.closed > of.copies {
            self.close(fd);
        }
    }

    /// What was written still goes out, unless bytes are unread: that resets the connection (RFC 1122, 4.2.2.13).
    fn close(&mut self, fd: i32) {
        let of = &mut self.net.sockets[index(fd)];
        of.is_open = false;
        if of.peer.is_none() {
            self.net.listeners.retain(|_, listener| *listener != index(fd));
            std::mem::take(&mut of.backlog).into_iter().for_each(|of| self.close(descriptor(of)));
        } else if of.is_connected && of.received.is_empty() {
            self.shut_down(fd);
        } else {
            self.fail(index(fd), libc::ECONNRESET);
            self.queue(index(fd), Segment::Reset);
        }
    }

    fn sockets_of(&self, machine: usize) -> Vec<usize> {
        let all = self.net.sockets.iter().enumerate();
        all.filter(|(_, of)| of.machine == machine && of.is_open).map(|(at, _)| at).collect()
    }

    pub(super) fn close_sockets(&mut self, machine: usize) {
        self.sockets_of(machine).into_iter().for_each(|socket| self.close(descriptor(socket)));
    }

    /// Only clients hear of it, from their load balancer.
    pub(super) fn forget_sockets(&mut self, machine: usize) {
        self.net.listeners.retain(|(of, _), _| *of != machine);
        for socket in self.sockets_of(machine) {
            self.net.sockets[socket].is_open = false;
            self.fail(socket, libc::ECONNRESET);
            let peer = self.net.sockets[socket].peer;
            if let Some(client) = peer.filter(|peer| self.net.sockets[*peer].machine == CLIENTS) {
                self.fail(client, libc::ECONNRESET);
            }
        }
    }

    /// Resets both ends of all connections of a machine.
    pub(crate) fn reset_connections(&mut self, machine: usize) {
        for socket in self.sockets_of(machine) {
            if let Some(peer) = self.net.sockets[socket].peer {
                [socket, peer].into_iter().for_each(|end| self.fail(end, libc::ECONNRESET));
            }
        }
    }

    fn fail(&mut self, socket: usize, error: i32) {
        let of = &mut self.net.sockets[socket];
        of.sending.clear();
        of.timer.take().and_then(|timer| self.timers.remove(&timer));
        if !std::mem::replace(&mut of.is_broken, true) {
            of.error = Some(error);
            self.changed(socket);
        }
    }

    fn queue(&mut self, socket: usize, segment: Segment) {
        let mut at = self.now + self.chance.u64(self.net.latency_max / 10..self.net.latency_max);
        let ends = [socket, self.net.sockets[socket].peer.unwrap()]
            .map(|end| self.net.sockets[end].machine);
        if !ends.contains(&CLIENTS) {
            at += ends.iter().map(|end| self.machines[*end].latency_ms * MILLISECOND).sum::<u64>();
        }
        self.net.sockets[socket].sending.push_back((at, segment));
        if self.net.sockets[socket].timer.is_none() {
            self.transmit_at(socket, at);
        }
    }

    fn transmit_at(&mut self, socket: usize, at: u64) {
        self.net.sockets[socket].timer = Some(self.set_timer(at, Timer::Socket(socket)));
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        let machine = |socket: usize| self.net.sockets[socket].machine;
        let cuts = [
            Cut::Packets(machine(from), machine(to)),
            Cut::Connections(machine(from.min(to)), machine(from.max(to))),
        ];
        !cuts.iter().any(|cut| self.net.cuts.contains(cut)) && !self.machines[machine(to)].is_off
    }

    /// Delivers the segments of a socket that are due, if they get through.
    pub(super) fn transmit(&mut self, socket: usize) {
        let (now, peer) = (self.now, self.net.sockets[socket].peer.unwrap());
        let (there, back) = (self.passes(socket, peer), self.passes(peer, socket));
        let of = &mut self.net.sockets[socket];
        of.timer = None;
        of.unacknowledged_since = (!there || !back).then(|| of.unacknowledged_since.unwrap_or(now));
        let waited = now - of.unacknowledged_since.unwrap_or(now);
        let patience = if of.user_timeout > 0 { of.user_timeout } else { u64::MAX };
        if waited >= patience {
            return self.fail(socket, libc::ETIMEDOUT);
        }
        // If only acknowledgements are lost, segments arrive until the sender misses them.
        if !there || waited >= RTO_MIN {
            let backoff = waited.clamp(RTO_MIN, RTO_MAX).min(patience - waited);
            return self.transmit_at(socket, now + backoff);
        }
        while let Some((_, segment)) =
            self.net.sockets[socket].sending.pop_front_if(|of| of.0 <= now)
        {
            self.arrive(socket, peer, segment);
        }
        if let Some(&(at, _)) = self.net.sockets[socket].sending.front() {
            self.transmit_at(socket, at);
        }
    }

    fn arrive(&mut self, from: usize, socket: usize, segment: Segment) {
        let sender = self.net.sockets[from].machine;
        let of = &mut self.net.sockets[socket];
        match (segment, self.net.listeners.get(&(of.machine, of.port))) {
            (Segment::Reset, _) if of.is_connected => self.fail(socket, libc::ECONNRESET),
            (Segment::Reset, _) => self.fail(socket, libc::ECONNREFUSED),
            (Segment::Syn, Some(&listener)) => {
                (of.is_open, of.is_connected) = (true, true);
                self.net.sockets[listener].backlog.push_back(socket);
                self.changed(listener);
                self.queue(socket, Segment::SynAck);
            }
            (Segment::SynAck, _) if of.is_open => of.is_connected = true,
            (Segment::Fin, _) if !of.is_broken => of.has_got_fin = true,
            (Segment::Data(bytes), _) if of.is_open && !of.is_broken => {
                if self.net.is_traced && [sender, of.machine].contains(&CLIENTS) {
                    let (at, name) = (Duration::from_nanos(self.now), from.min(socket));
                    let (to, text) = (of.machine, bytes.escape_ascii());
                    println!("{:8.3} {sender} > {to} #{name} {text}", at.as_secs_f64());
                }
                of.received.extend(&bytes);
            }
            _ => self.queue(socket, Segment::Reset),
        }
        self.changed(socket);
    }
}
