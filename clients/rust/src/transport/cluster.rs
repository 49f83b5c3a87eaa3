//! Several addresses: carries out what [`Routes`] decides, and tells it what happens.

use super::address::Address;
use super::routes::{Look, Routes, Set, Silence};
use super::url::{queue_of, queue_path};
use super::{Ask, Lane, Open};
use crate::error::{Advice, Error};
use http::Method;
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How long a probe waits for its response.
const PROBE: Duration = Duration::from_millis(2_500);
/// How long a stream waits for the probes that look for its owner, and how often it checks.
const SEARCH: Duration = Duration::from_millis(250);
const SEARCH_STEP: Duration = Duration::from_millis(5);

pub(super) struct Cluster {
    pub(super) addresses: Vec<Address>,
    /// Held while an address is [greeted](Self::greet), so that a crowd of callers sends one probe.
    greeting: Vec<tokio::sync::Mutex<()>>,
    routes: Mutex<Routes>,
}

impl Cluster {
    pub(super) fn new(addresses: Vec<Address>) -> Arc<Self> {
        let greeting = addresses.iter().map(|_| ().into()).collect();
        Arc::new(Self { routes: Routes::new(addresses.len()).into(), greeting, addresses })
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock()
    }

    pub(super) fn choose(&self, queue: &str) -> usize {
        self.routes().choose(Some(queue), Set::default(), Instant::now()).unwrap_or_default()
    }

    pub(super) fn failed(&self, at: usize) {
        self.routes().failed(at, Instant::now());
    }

    /// Asks the first address that answers: a dead one would say no, and the subscription would poll.
    pub(super) async fn may_stream(&self, queue: &str) -> bool {
        for _ in &self.addresses {
            let at = self.choose(queue);
            if self.greet(at, Instant::now() + PROBE).await.is_ok() {
                return self.addresses[at].may_stream().await;
            }
        }
        true
    }

    /// Asks who owns the queue first: a stream at another node would pay the hop for as long as it lasts.
    pub(super) async fn open_stream(
        self: &Arc<Self>,
        ask: Ask,
        patience: Duration,
    ) -> Result<Open, Error> {
        let (queue, until) = (queue_of(&ask.path), Instant::now() + patience);
        if let Some(queue) = queue.filter(|_| self.routes().is_cluster()) {
            let look = Ask::new(Lane::Other, Method::GET, queue_path(&queue)?, "");
            if let Ok(mut open) = self.open(look, patience / 2).await {
                let end = Instant::now() + SEARCH;
                let _ = timeout_at(end, open.whole()).await;
                while self.routes().misses(open.head.owner) && Instant::now() < end {
                    sleep(SEARCH_STEP).await;
                }
            }
        }
        self.open(ask, left(until)).await
    }

    /// Tries each address at most once, for as long as the request cannot have taken effect. If none serves it, the first response
    /// says why.
    pub(super) async fn open(
        self: &Arc<Self>,
        ask: Ask,
        patience: Duration,
    ) -> Result<Open, Error> {
        let (queue, until) = (queue_of(&ask.path), Instant::now() + patience);
        let (mut tried, mut told, mut refusal) = (Set::default(), None::<Error>, None);
        // A publish has a result for each message, and tries again by itself. A node that is not ready has answered the question.
        let takes_any_response = ask.lane == Lane::Publish || ask.path == "/readyz";
        loop {
            let next = self.routes().choose(queue.as_deref(), tried, Instant::now());
            let at = match (next, &told) {
                (None, Some(error)) => {
                    return refusal.ok_or_else(|| error.within("no address answers"));
                }
                (_, Some(error)) if Instant::now() >= until => {
                    return refusal.ok_or_else(|| error.clone());
                }
                _ => next.unwrap_or_default(),
            };
            tried.add(at);
            let address = &self.addresses[at];
            let opened = match self.greet(at, until).await {
                Err(error) => Err(error),
                Ok(()) if ask.lane == Lane::Stream && !address.may_stream().await => {
                    let why = format!("no stream from the broker at {}", address.base);
                    return Err(Error::new(Advice::Retry, why));
                }
                Ok(()) => {
                    let mut watch = Watch::new(self, at);
                    let opened = address.open_unless(ask.clone(), left(until), watch.hung()).await;
                    watch.opened(opened, queue.as_deref())
                }
            };
            match opened {
                Err(error) if error.is_unsent() || ask.method == Method::GET => {
                    // One wrong certificate must not end a subscription while the other nodes restart.
                    told = told.filter(|_| error.advice() == Advice::Fix).or(Some(error));
                }
                Ok(mut open) if matches!(open.head.status, 502..=504) && !takes_any_response => {
                    let peeked = timeout_at(until, open.peek_error()).await;
                    let error = peeked.map_err(|_| open.late(patience))??;
                    if !error.passes() || (error.is_unknown() && ask.method != Method::GET) {
                        return Ok(open);
                    }
                    (told, refusal) = (Some(error), refusal.or(Some(open)));
                }
                _ => return opened,
            }
        }
    }

    pub(super) async fn open_gathered(
        self: &Arc<Self>,
        at: usize,
        ask: Ask,
        patience: Duration,
    ) -> Result<Open, Error> {
        let until = Instant::now() + patience;
        self.greet(at, until).await?;
        let mut watch = Watch::new(self, at);
        let opened = self.addresses[at].open_gathered(ask, left(until), watch.hung()).await;
        watch.opened(opened, None)
    }

    /// Probes an address that is new or has failed. A node that hangs would take the request, and leave its outcome unknown.
    async fn greet(&self, at: usize, until: Instant) -> Result<(), Error> {
        if self.routes().answers(at) {
            return Ok(());
        }
        let until = until.min(Instant::now() + PROBE);
        let _alone = timeout_at(until, self.greeting[at].lock()).await;
        if self.routes().answers(at) {
            return Ok(());
        }
        let Err(error) = Box::pin(self.probe(at, left(until))).await else { return Ok(()) };
        self.failed(at);
        Err(if error.is_unknown() { Error::new(Advice::Retry, error.to_string()) } else { error })
    }

    /// Any response shows that the node does not hang.
    async fn probe(&self, at: usize, patience: Duration) -> Result<(), Error> {
        let until = Instant::now() + patience;
        let ask = Ask::new(Lane::Probe, Method::GET, "/healthz".to_owned(), "");
        let mut open = self.addresses[at].open(ask, patience).await?;
        self.routes().met(at, open.head.node, Instant::now());
        // A connection of HTTP/1.1 is used again only if its response was read to the end.
        let _ = timeout_at(until, open.whole()).await;
        Ok(())
    }

    fn probe_aside(self: &Arc<Self>, at: usize) {
        let cluster = Arc::clone(self);
        tokio::spawn(async move { cluster.probe(at, PROBE).await });
    }
}

/// In whole milliseconds, because errors name it.
fn left(until: Instant) -> Duration {
    let left = until - Instant::now();
    Duration::new(left.as_secs(), left.subsec_nanos().next_multiple_of(1_000_000))
}

/// Goes with a request until the end of its response.
pub(super) struct Watch {
    cluster: Arc<Cluster>,
    at: usize,
    silence: Silence,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&self.at).finish()
    }
}

impl Watch {
    fn new(cluster: &Arc<Cluster>, at: usize) -> Self {
        Self { cluster: Arc::clone(cluster), at, silence: Silence::since(Instant::now()) }
    }

    /// Ready when the node hangs. It loses nothing when it is dropped.
    async fn hung(&mut self) {
        loop {
            sleep_until(self.silence.next).await;
            let look = self.cluster.routes().look(self.at, &mut self.silence, Instant::now());
            match look {
                Look::Wait => {}
                Look::Probe => self.cluster.probe_aside(self.at),
                Look::Hung => return,
            }
        }
    }

    /// Waits for more of a body; none if the node hangs.
    pub(super) async fn unless_hung<T>(&mut self, read: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            read = read => {
                self.cluster.routes().heard(self.at, Instant::now());
                Some(read)
            }
            () = self.hung() => None,
        }
    }

    fn opened(self, opened: Result<Open, Error>, queue: Option<&str>) -> Result<Open, Error> {
        let mut open = opened.inspect_err(|_| self.failed())?;
        self.cluster.routes().met(self.at, open.head.node, Instant::now());
        // A binary response does not say whether it was forwarded.
        let queue = queue.filter(|_| open.head.numbered.is_none());
        self.answered(queue, open.head.status, open.head.owner);
        open.watch = Some(Box::new(self));
        Ok(open)
    }

    pub(super) fn answered(&self, queue: Option<&str>, status: u16, owner: Option<u64>) {
        let probes = self.cluster.routes().answered(self.at, queue, status, owner, Instant::now());
        for at in (0..self.cluster.addresses.len()).filter(|at| probes.has(*at)) {
            self.cluster.probe_aside(at);
        }
    }

    pub(super) fn failed(&self) {
        self.cluster.failed(self.at);
    }
}
