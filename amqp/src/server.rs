//! Accepts connections, and follows the cluster.

use crate::connection;
use crate::dead_letters::DeadLetters;
use crate::exception::FORCED;
use crate::handshake::Accepted;
use crate::link::Shared;
use crate::nodes::CUT_OFF_MAX;
use plimsoll_broker_core::service::Service;
use plimsoll_broker_core::tls::Certificate;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a stop waits for publishes and acks that were read already.
const STOP_WAIT: Duration = Duration::from_secs(10);
/// How long consumers have to settle their deliveries before that.
const DRAIN_WAIT: Duration = Duration::from_secs(5);
/// Between two looks at the cluster.
const ROUND: Duration = Duration::from_secs(1);
/// So often all queues of a cluster are looked at though nothing has changed, because a deletion may have failed.
const ALL_EVERY: u32 = 60;

/// An address that is taken until the last clone is dropped. Connections wait until it is served.
#[derive(Clone, Debug)]
pub struct Listener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    tls: Option<Arc<Certificate>>,
}

impl Listener {
    /// Takes an address. With a certificate it speaks TLS only. Beyond loopback every login needs a token.
    ///
    /// # Errors
    /// What the system refuses.
    pub fn bind(address: SocketAddr, tls: Option<Arc<Certificate>>) -> io::Result<Self> {
        // Left to the kernel, a connection could hold megabytes of deliveries that nobody reads.
        const BUFFER: u32 = 128 << 10;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.set_recv_buffer_size(BUFFER)?;
        socket.set_send_buffer_size(BUFFER)?;
        socket.bind(address)?;
        Ok(Self { address: socket.local_addr()?, socket: socket.listen(1024)?.into(), tls })
    }

    /// Its URL, with the port that it got.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "amqps" } else { "amqp" }, self.address)
    }
}

/// Serves AMQP until it is stopped.
#[derive(Debug)]
pub struct Server {
    shared: Arc<Shared>,
    listeners: JoinSet<()>,
}

impl Server {
    /// Each node of a cluster needs one, even without listeners: it moves the dead letters of the queues that it leads.
    #[must_use]
    pub fn start(listeners: Vec<Listener>, service: &Arc<Service>) -> Self {
        let ports = listeners.iter().map(|of| (of.address.port(), of.tls.clone()));
        service.set_amqp_ports(ports.collect());
        let shared = Arc::new(Shared::new(service, !listeners.is_empty()));
        service.set_amqp(
            Arc::<Shared>::downgrade(&shared),
            Arc::<DeadLetters>::downgrade(&shared.dead_letters),
        );
        if shared.queues.node.is_none() {
            shared.lifetimes.adopt();
        } else {
            let shared = Arc::clone(&shared);
            tokio::spawn(async move {
                tokio::select! {
                    () = shared.queues.stopped() => {}
                    () = follow(&shared) => {}
                }
            });
        }
        let serve = |listener| accept(listener, Arc::clone(&shared));
        Self { listeners: listeners.into_iter().map(serve).collect(), shared }
    }

    /// Ends deliveries for good, and gives consumers up to 5 s to settle what they hold, because a close costs each of those
    /// messages an attempt. Call it before this server and that of HTTP stop.
    pub async fn drain(&self) {
        self.shared.is_draining.store(true, Relaxed);
        let settled = async {
            let mut links = self.shared.links.all();
            while !links.is_empty() {
                // Also at first, for a delivery that is just being written.
                sleep(Duration::from_millis(20)).await;
                for link in &links {
                    link.output.drained(0).await;
                }
                links.retain(|link| link.owes_acks());
            }
        };
        let _ = timeout(DRAIN_WAIT, settled).await;
    }

    /// Closes all connections, and gives their unacknowledged messages back. Call it while the broker still runs.
    pub async fn stop(self) {
        self.shared.is_draining.store(true, Relaxed);
        self.shared.queues.stopping.send_replace(true);
        self.listeners.join_all().await;
    }
}

/// Follows the cluster until the server stops.
async fn follow(shared: &Shared) {
    let Shared { queues, lifetimes, links, .. } = shared;
    let service = &queues.service;
    let (mut seen, mut cut_off) = (None, Duration::ZERO);
    for round in (1..=ALL_EVERY).cycle() {
        sleep(ROUND).await;
        if let Err(error) = service.check_ready() {
            // Other nodes are about to take its clients for gone.
            cut_off += ROUND;
            if cut_off >= CUT_OFF_MAX {
                links.all().iter().for_each(|link| link.fail(&FORCED.because(&error), (0, 0)));
            }
            continue;
        }
        cut_off = Duration::ZERO;
        queues.check_priorities().await;
        let now = (service.topology_revision(), queues.nodes.living(), service.led_shards());
        if round == ALL_EVERY || seen.as_ref() != Some(&now) {
            lifetimes.adopt();
        }
        seen = Some(now);
        if round == ALL_EVERY {
            // Their last consumer may have ended with its node.
            for name in queues.consumed_from_elsewhere() {
                let lifetimes = Arc::clone(lifetimes);
                tokio::spawn(async move { lifetimes.auto_delete(&name, None).await });
            }
        }
    }
}

async fn accept(Listener { socket, address, tls }: Listener, shared: Arc<Shared>) {
    let queues = &shared.queues;
    let (mut tasks, connections) = (JoinSet::new(), queues.service.connections());
    loop {
        let accepted = tokio::select! {
            biased;
            () = queues.stopped() => break,
            Some(_) = tasks.join_next() => continue,
            accepted = socket.accept() => accepted,
        };
        let Ok((stream, client)) = accepted else {
            // Out of descriptors, or the client has left already.
            sleep(Duration::from_millis(20)).await;
            continue;
        };
        // Further clients wait in the port's backlog meanwhile.
        while !queues.service.memory_account().admits_connection(false)
            && !*queues.stopping.borrow()
        {
            shared.refusals.log(client, "it waits until there is memory for another connection");
            sleep(Duration::from_secs(1)).await;
        }
        let (mut counted, count) = connections.count();
        counted.speaks(false, tls.is_some());
        let made_room = connections.are_many() && connections.make_room();
        if made_room {
            // Lets that connection close before more descriptors are taken.
            tokio::task::yield_now().await;
        } else if count > connections.max() {
            shared.refusals.log(client, "too many connections are open (http.connections)");
            continue;
        }
        let accepted = Accepted {
            client,
            is_loopback: address.ip().to_canonical().is_loopback(),
            is_reserved: connections.are_many() && !made_room,
            counted,
        };
        let _ = stream.set_nodelay(true);
        tasks.spawn(connection::serve(stream, tls.clone(), accepted, Arc::clone(&shared)));
    }
    drop(socket);
    let _ = timeout(STOP_WAIT, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}
