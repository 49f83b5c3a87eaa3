//! Moves dead messages to their queue's dead-letter exchange. A copy is stored before the original is deleted, so a crash in between
//! gives two copies, and never none.

mod pass;

use crate::arguments::Asked;
use crate::exception::is_passing;
use crate::nodes::Question;
use crate::queues::{POLL, Queues};
use parking_lot::Mutex;
use pass::{Unmoved, Work};
use plimsoll_broker_core::api::{Receive, Seq};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::EventKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How often all dead messages are listed, and some of those without a route are tried again.
const ALL_EVERY: Duration = Duration::from_secs(60);
/// Between two tries at a queue that refuses for now.
const AGAIN: Duration = Duration::from_secs(1);
/// So many queues have a page of letters in memory at once.
const PAGES_MAX: usize = 16;

/// How far the dead letters of a queue are. Those without a route do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Letters {
    #[default]
    Moved,
    Moving,
    /// A queue refuses them for now.
    Waiting,
}

#[derive(Debug, Default)]
struct Mover {
    /// It has a task unless they are moved.
    letters: Letters,
    next: Option<Work>,
    /// Between two tasks.
    unmoved: Unmoved,
}

#[derive(Debug)]
pub(crate) struct DeadLetters {
    queues: Arc<Queues>,
    watching: Once,
    movers: Mutex<BTreeMap<QueueName, Mover>>,
    pages: Semaphore,
}

impl DeadLetters {
    pub(crate) fn new(queues: Arc<Queues>) -> Self {
        Self {
            queues,
            watching: Once::new(),
            movers: Mutex::default(),
            pages: Semaphore::new(PAGES_MAX),
        }
    }

    /// Listens for deaths from now on. A broker without a dead-letter exchange never does.
    pub(crate) fn watch(self: &Arc<Self>) {
        self.watching.call_once(|| {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                tokio::select! {
                    () = this.queues.stopped() => {}
                    () = this.listen() => {}
                }
            });
        });
    }

    fn letters(&self, name: &QueueName) -> Letters {
        self.movers.lock().get(name).map_or(Letters::Moved, |of| of.letters)
    }

    /// What a queue's task does next. Without anything it must end.
    fn next(&self, name: &QueueName, unmoved: &mut Unmoved) -> Option<Work> {
        let mut movers = self.movers.lock();
        let work = movers.get_mut(name)?.next.take();
        match work {
            Some(_) => {}
            None if unmoved.is_empty() => drop(movers.remove(name)),
            None => drop(movers.insert(
                name.clone(),
                Mover { unmoved: std::mem::take(unmoved), ..Mover::default() },
            )),
        }
        work
    }

    /// Moves what is dead or has expired in a queue that is about to be deleted. Waits for that for about a second.
    pub(crate) async fn pass_on(self: &Arc<Self>, name: &QueueName) -> Letters {
        if !self.queues.has_letters(name) {
            return Letters::Moved;
        } else if self.queues.service.leads(name) {
            return self.pass_on_here(name).await;
        }
        let own = self.queues.own.clone();
        let Some(leader) = own.show(name).await.ok().and_then(|_| own.forwarded_to()) else {
            return Letters::Waiting;
        };
        self.queues
            .nodes
            .ask(leader, name, Question::PassOn)
            .await
            .ok()
            .flatten()
            .unwrap_or(Letters::Waiting)
    }

    pub(crate) async fn pass_on_here(self: &Arc<Self>, name: &QueueName) -> Letters {
        let moved = async {
            // A receive first removes what has expired. Its own delivery is undone.
            let ask = Receive {
                max: 1,
                wait: Duration::ZERO,
                lease: None,
                consumer: None,
                concurrency: None,
            };
            let has_failed =
                self.queues.own.receive(name, ask, None).await.is_err_and(|of| is_passing(&of));
            self.move_letters(name, 0).await;
            if has_failed || !self.queues.service.leads(name) {
                Letters::Waiting
            } else {
                self.letters(name)
            }
        };
        timeout(AGAIN, moved).await.unwrap_or(Letters::Moving)
    }

    /// Waits for about a second for a queue's letters from this message on, if this node moves them. True if that has ended.
    pub(crate) async fn await_letters(self: &Arc<Self>, name: &QueueName, from: Seq) -> bool {
        let is_mover = self.queues.has_letters(name) && self.queues.service.leads(name);
        is_mover && timeout(AGAIN, self.move_letters(name, from.0)).await.is_ok()
    }

    async fn move_letters(self: &Arc<Self>, name: &QueueName, from: u64) {
        self.wake(name, Work { from, retries: false });
        while self.letters(name) == Letters::Moving {
            sleep(POLL).await;
        }
    }

    async fn listen(self: &Arc<Self>) {
        loop {
            let (listener, until) =
                (self.queues.own.listen(&[EventKind::Dead], "").await, Instant::now() + ALL_EVERY);
            self.wake_all();
            while let Ok(listener) = &listener
                && let Ok(Ok(events)) = timeout_at(until, listener.next()).await
            {
                for event in events.iter().filter_map(|text| text.parse::<serde_json::Value>().ok())
                {
                    if let Some(Ok(name)) = event["queue"].as_str().map(QueueName::new) {
                        let from = event["id"].as_str().and_then(|id| id.parse().ok()).unwrap_or(0);
                        self.wake(&name, Work { from, retries: false });
                    }
                }
            }
            if listener.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
            tokio::task::yield_now().await;
        }
    }

    pub(crate) fn wake_all(self: &Arc<Self>) {
        let all = self.queues.service.topology(|topology| {
            let with_letters =
                topology.queues().filter(|(_, flags)| Asked(flags).dead_letters().is_some());
            Vec::from_iter(with_letters.map(|(name, _)| name.clone()))
        });
        let is_led =
            |name: &QueueName| all.binary_search(name).is_ok() && self.queues.service.leads(name);
        self.movers.lock().retain(|name, mover| mover.letters != Letters::Moved || is_led(name));
        all.iter().for_each(|name| self.wake(name, Work { from: 0, retries: true }));
    }

    fn wake(self: &Arc<Self>, name: &QueueName, work: Work) {
        if !self.queues.service.leads(name) || !self.queues.has_letters(name) {
            return;
        }
        let mut movers = self.movers.lock();
        let mover = movers.entry(name.clone()).or_default();
        mover.next = Some(mover.next.map_or(work, |next| next.and(work)));
        if mover.letters == Letters::Moved {
            mover.letters = Letters::Moving;
            tokio::spawn(Arc::clone(self).run(name.clone(), std::mem::take(&mut mover.unmoved)));
        }
    }

    async fn run(self: Arc<Self>, name: QueueName, mut unmoved: Unmoved) {
        while let Some(work) = self.next(&name, &mut unmoved) {
            let begun = Instant::now();
            let passed = pass::run(&self.queues, &self.pages, &name, work, &mut unmoved).await;
            let waits_from = passed.unwrap_or_else(|error| {
                tracing::debug!(queue = %name, %error, "dead letters cannot be moved yet");
                is_passing(&error).then_some(work.from)
            });
            let letters = if waits_from.is_some() { Letters::Waiting } else { Letters::Moving };
            self.movers.lock().entry(name.clone()).and_modify(|mover| mover.letters = letters);
            let Some(from) = waits_from else { continue };
            tokio::select! {
                () = sleep((5 * begun.elapsed()).clamp(AGAIN, 5 * AGAIN)) => {}
                () = self.queues.stopped() => return,
            }
            self.wake(&name, Work { from, retries: false });
        }
    }
}
