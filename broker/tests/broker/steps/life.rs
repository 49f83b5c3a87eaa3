//! One life of a broker on a simulated disk, and its clients' calls, which keep in the book what the answers promise.

use crate::steps::book::{Book, Stands};
use broker_tests::clock::Clock;
use broker_tests::common;
use broker_tests::common::{message, name, on_disk};
use plimsoll::fs::sim::SimFileSystem;
use plimsoll_broker_core::api::{
    Delivered, Fault, NewMessage, QueueSettings, QueueView, Receive, Seq, Settled, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, StartError};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(crate) type Done = Result<(), Fault>;

/// Longer than any scene, its clock's leaps included.
pub(crate) const LONG: Duration = Duration::from_secs(12 * 60 * 60);
const SOON: Duration = Duration::from_secs(5);
/// How long something is waited for that is to come by itself.
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Life {
    pub(crate) broker: Broker,
    pub(crate) fs: SimFileSystem,
    pub(crate) clock: Arc<Clock>,
    pub(crate) book: RefCell<Book>,
}

/// Names that sort as they are published.
pub(crate) fn names(of: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{of}{at:03}")).collect()
}

/// What a message is like, beside its name.
pub(crate) fn sized(bytes: usize) -> NewMessage {
    message(&"x".repeat(bytes))
}

/// The name of a message, which its payload begins with.
pub(crate) fn name_of(payload: &[u8]) -> String {
    let name = payload.split(|byte| *byte == b' ').next().unwrap();
    String::from_utf8(name.to_vec()).unwrap()
}

fn all(names: &[String], to: Stands) -> Vec<(String, Stands)> {
    names.iter().map(|name| (name.clone(), to)).collect()
}

impl Life {
    pub(crate) async fn start(
        fs: &SimFileSystem,
        clock: &Arc<Clock>,
        book: Book,
        set: impl FnOnce(&mut BrokerOptions),
    ) -> Result<Self, StartError> {
        let mut options = on_disk(fs);
        options.node.committers = 2;
        // Hundreds of brokers live here, many at once.
        options.node.limits.pool.kept_back = plimsoll::Size(256 << 10);
        options.clock = Some(Arc::<Clock>::clone(clock));
        set(&mut options);
        let broker = Broker::start(options).await?;
        let (fs, clock) = (fs.clone(), Arc::clone(clock));
        Ok(Self { broker, fs, clock, book: RefCell::new(book) })
    }

    /// Nobody hears of it any more; what runs of it ends in its own time.
    pub(crate) fn leave(self) -> Book {
        let Self { broker, book, .. } = self;
        tokio::spawn(async move { broker.stop().await });
        book.into_inner()
    }

    /// Waits for an answer. Nobody hears from a dead process.
    async fn hear<T>(&self, answer: impl Future<Output = T>) -> T {
        let answer = answer.await;
        if self.fs.is_dead() {
            std::future::pending::<()>().await;
        }
        answer
    }

    pub(crate) async fn declare(&self, queue: &str, settings: QueueSettings) -> Done {
        self.broker.declare(&name(queue), settings, None).await.map(|_| ())
    }

    pub(crate) async fn view(&self, queue: &str) -> Result<QueueView, Fault> {
        self.broker.show(&name(queue)).await
    }

    pub(crate) async fn publish(&self, queue: &str, names: &[String], like: &NewMessage) -> Done {
        self.publish_over(queue, names, like, &[]).await
    }

    /// Publishes messages to which others give way.
    pub(crate) async fn publish_over(
        &self,
        queue: &str,
        names: &[String],
        like: &NewMessage,
        give_way: &[String],
    ) -> Done {
        let messages = names.iter().map(|name| {
            let payload = [name.as_bytes(), b" ", &like.payload].concat().into();
            NewMessage { payload, ..like.clone() }
        });
        let change = [all(names, Stands::Ready), all(give_way, Stands::Gone)].concat();
        self.book.borrow_mut().begin(queue, names);
        match names {
            [_] => self.book.borrow_mut().ask(&change),
            // Of several the disk may have the first ones.
            _ => self.book.borrow_mut().ask_each(&change),
        }
        let answers = self.hear(self.broker.publish(&name(queue), messages.collect())).await;
        let mut book = self.book.borrow_mut();
        let answers = match answers {
            Ok(answers) => answers,
            Err(fault) => {
                let answer = Err::<(), _>(fault);
                book.answered(names, &answer);
                book.answered(give_way, &answer);
                return answer;
            }
        };
        for (name, answer) in names.iter().zip(&answers) {
            book.answered(std::slice::from_ref(name), answer);
            if let Ok(published) = answer {
                book.number(name, queue, published.seq.0);
            }
        }
        let last = answers.into_iter().last().unwrap();
        book.answered(give_way, &last);
        last.map(|_| ())
    }

    /// Receives so many messages, and gives their names.
    pub(crate) async fn receive(
        &self,
        queue: &str,
        count: usize,
        lease: Duration,
    ) -> Result<Vec<String>, Fault> {
        let mut names = Vec::new();
        while names.len() < count {
            let most = (count - names.len()).min(32);
            names.extend(self.receive_once(queue, most, SOON, lease).await?);
        }
        Ok(names)
    }

    /// Receives what there is, at most so many.
    pub(crate) async fn receive_once(
        &self,
        queue: &str,
        max: usize,
        wait: Duration,
        lease: Duration,
    ) -> Result<Vec<String>, Fault> {
        // Which ones it gets is known with the answer. Without one they are in flight to nobody.
        let ready = self.book.borrow().of(queue, &[Stands::Ready]);
        self.book.borrow_mut().ask_each(&all(&ready, Stands::Later));
        let ask = Receive { max, wait, lease: Some(lease), consumer: None, concurrency: None };
        let received = self.hear(self.broker.receive(&name(queue), ask)).await;
        let mut book = self.book.borrow_mut();
        let mut received = match received {
            Ok(received) => received,
            Err(fault) => {
                let answer = Err::<Vec<String>, _>(fault);
                book.answered(&ready, &answer);
                return answer;
            }
        };
        received.hand_off.done();
        let names: Vec<_> = received
            .messages
            .iter()
            .map(|one| {
                let name = name_of(&one.message.content.payload);
                book.number(&name, queue, one.message.seq.0);
                book.held(&name, &one.receipt);
                name
            })
            .collect();
        let others: Vec<_> = ready.into_iter().filter(|name| !names.contains(name)).collect();
        book.answered(&others, &Err::<(), _>(Fault::Invalid("not these".into())));
        Ok(names)
    }

    /// Settles messages that are held.
    pub(crate) async fn settle(&self, queue: &str, verb: Verb, names: &[String]) -> Done {
        let to = match verb {
            Verb::Ack => Stands::Gone,
            Verb::Nack => Stands::Ready,
            Verb::NackAfter(_) => Stands::Later,
            Verb::Reject => Stands::Dead,
            Verb::Extend(_) => Stands::Held,
        };
        let receipts = names.iter().map(|name| self.book.borrow().receipt(name).unwrap()).collect();
        self.book.borrow_mut().ask(&all(names, to));
        // As long as is kept, so that a few of them fill a file of events.
        let error = "what went wrong ".repeat(16);
        let queue = name(queue);
        let answer =
            self.hear(common::settle(&self.broker, &queue, verb, receipts, Some(&error))).await;
        let mut book = self.book.borrow_mut();
        book.answered(names, &answer);
        if answer? != vec![Settled::Done; names.len()] {
            book.fault(format!("Q6: {verb:?} of {names:?} was not done"));
        }
        Ok(())
    }

    pub(crate) async fn purge(&self, queue: &str, dead: bool) -> Done {
        let stands = [Stands::Ready, Stands::Later, Stands::Dead];
        let names = self.book.borrow().of(queue, &stands[..if dead { 3 } else { 2 }]);
        self.book.borrow_mut().ask(&all(&names, Stands::Gone));
        let answer = self.hear(self.broker.purge(&name(queue), dead)).await;
        self.book.borrow_mut().answered(&names, &answer);
        answer.map(|_| ())
    }

    pub(crate) async fn delete(&self, queue: &str) -> Done {
        let stands = [Stands::Ready, Stands::Held, Stands::Later, Stands::Dead];
        let names = self.book.borrow().of(queue, &stands);
        self.book.borrow_mut().ask(&all(&names, Stands::Gone));
        self.book.borrow_mut().is_deleted(&names);
        let answer = self.hear(self.broker.delete(&name(queue), None)).await;
        self.book.borrow_mut().answered(&names, &answer);
        answer.map(|_| ())
    }

    /// Redrives dead messages, the first so many.
    pub(crate) async fn redrive(&self, queue: &str, count: usize) -> Done {
        let mut names = self.book.borrow().of(queue, &[Stands::Dead]);
        names.truncate(count);
        self.book.borrow_mut().ask(&all(&names, Stands::Ready));
        let dead = self.broker.dead(&name(queue), None, 1_000).await?.dead;
        let ids: Vec<Seq> = dead.iter().take(count).map(|dead| dead.seq).collect();
        let answer = self.hear(self.broker.redrive(&name(queue), Some(ids))).await;
        self.book.borrow_mut().answered(&names, &answer);
        answer.map(|_| ())
    }

    /// Lets the leases of so many messages end, which no event says.
    pub(crate) async fn let_lapse(&self, queue: &str, count: usize) -> Done {
        let held = self.book.borrow().of(queue, &[Stands::Held]).len() as u64;
        // If a crash comes first, it must not end by itself while the next lives look.
        let lease = Duration::from_secs(3_600);
        let names = self.receive(queue, count, lease).await?;
        // The handoff is taken by now: the lease runs.
        self.view(queue).await?;
        self.book.borrow_mut().becomes(&names, Stands::Ready);
        // What a restart adds to a lease is over too.
        self.clock.advance(lease + Duration::from_secs(10));
        let is_over = async || Ok(self.view(queue).await?.summary.counts.in_flight <= held);
        self.wait(Duration::ZERO, is_over).await
    }

    /// Waits until something is so, while the clock goes on by `step` with each look.
    pub(crate) async fn wait(
        &self,
        step: Duration,
        is: impl AsyncFn() -> Result<bool, Fault>,
    ) -> Done {
        let until = tokio::time::Instant::now() + PATIENCE;
        while !is().await? {
            if tokio::time::Instant::now() > until {
                return Err(Fault::Unavailable("what was waited for did not come".into()));
            }
            self.clock.advance(step);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Waits until logs of these names have at most so many files.
    pub(crate) async fn few_files(&self, logs: &str, most: usize, step: Duration) -> Done {
        self.wait(step, async || Ok(self.files(logs) <= most)).await
    }

    /// How many files logs of these names have.
    pub(crate) fn files(&self, logs: &str) -> usize {
        self.file_names(logs).len()
    }

    pub(crate) fn file_names(&self, logs: &str) -> BTreeSet<PathBuf> {
        let part = format!("/logs/broker/{logs}");
        let files = self.fs.files().into_iter();
        let files = files.filter(|file| file.extension().is_some_and(|end| end == "seg"));
        files.filter(|file| file.to_str().unwrap().contains(&part)).collect()
    }

    /// Fills a queue with fourteen messages: the first three are held, two wait for a retry, one was given back, two are dead, and
    /// nobody has had the others.
    pub(crate) async fn publish_some_of_each(&self, queue: &str) -> Done {
        let all = names("m", 14);
        self.publish(queue, &all, &sized(9_000)).await?;
        self.receive(queue, 8, LONG).await?;
        self.settle(queue, Verb::NackAfter(LONG), &all[3..5]).await?;
        self.settle(queue, Verb::Nack, &all[5..6]).await?;
        self.settle(queue, Verb::Reject, &all[6..8]).await
    }
}

/// The name of a delivered message.
pub(crate) fn delivered(one: &Delivered) -> String {
    name_of(&one.message.content.payload)
}
