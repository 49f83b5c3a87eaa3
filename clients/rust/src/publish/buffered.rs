//! Publishes in the background, from a buffer.

use super::Published;
use super::backlog::Backlog;
use crate::client::ANSWER;
use crate::error::{Advice, Error};
use crate::message::{Line, Message};
use crate::queue::Queue;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep};

/// About how much memory a message takes in addition to its bytes.
const OVERHEAD: usize = 512;

/// The results of a publisher's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tally {
    /// Messages that are on the broker's disk.
    pub stored: u64,
    /// All others, by [`Error::reason`].
    pub dropped: BTreeMap<String, u64>,
}

/// A message that a publisher gave up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Dropped {
    /// The message, as it was given.
    pub message: Message,
    /// Why, and whether it may be stored all the same.
    pub error: Error,
}

type Handler = Box<dyn Fn(Dropped) + Send + Sync>;

/// Records the result of each message. There is no other place that does.
struct Books {
    tally: Mutex<Tally>,
    on_dropped: Option<Handler>,
}

impl Books {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    fn tell(&self, message: Message, result: Result<Published, Error>) {
        match result {
            Ok(_) => self.tally().stored += 1,
            Err(error) => {
                *self.tally().dropped.entry(error.reason().to_owned()).or_default() += 1;
                if let Some(on_dropped) = &self.on_dropped {
                    on_dropped(Dropped { message, error });
                }
            }
        }
    }
}

#[allow(clippy::large_enum_variant, reason = "nearly all are messages")]
enum Entry {
    Message(Waiting),
    /// Answered when every message before it has a result.
    Flush(oneshot::Sender<()>),
}

struct Waiting {
    message: Message,
    line: Line,
    given: Instant,
    /// Its part of the buffer.
    room: OwnedSemaphorePermit,
}

/// Publishes in the background, from a buffer, many messages in a request. See [`Queue::publisher`].
pub struct Publisher {
    queue: Queue,
    entries: mpsc::UnboundedSender<Entry>,
    room: Arc<Semaphore>,
    buffer: u32,
    books: Arc<Books>,
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Publisher").field(&self.queue).field(&*self.books.tally()).finish()
    }
}

/// Settings of a [`Publisher`].
pub struct PublisherBuilder {
    queue: Queue,
    buffer: u32,
    on_dropped: Option<Handler>,
}

impl fmt::Debug for PublisherBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublisherBuilder").field("buffer", &self.buffer).finish_non_exhaustive()
    }
}

impl Queue {
    /// A publisher for messages that may be lost, such as measurements and traces. It takes them without waiting for the broker
    /// and sends them in their order. Each is tried for the [publish timeout](crate::ClientBuilder::publish_timeout). A message
    /// is dropped if it is not stored by then, if the buffer is full, or if the broker refuses it for good. Every dropped
    /// message is counted by reason, and given to [`on_dropped`](PublisherBuilder::on_dropped).
    #[must_use]
    pub fn publisher(&self) -> PublisherBuilder {
        PublisherBuilder { queue: self.clone(), buffer: 16 << 20, on_dropped: None }
    }
}

impl PublisherBuilder {
    /// The size of the buffer in bytes, 16 MiB by default. Each message takes some 512 bytes more than its content.
    #[must_use]
    pub fn buffer(mut self, bytes: u32) -> Self {
        self.buffer = bytes;
        self
    }

    /// Called with each dropped message, for example to log it or to keep it. Must not block.
    #[must_use]
    pub fn on_dropped(mut self, told: impl Fn(Dropped) + Send + Sync + 'static) -> Self {
        self.on_dropped = Some(Box::new(told));
        self
    }

    /// Starts the publisher. When it is dropped, the messages in its buffer are still sent, as long as the runtime lives.
    ///
    /// # Panics
    /// Outside of a runtime of tokio.
    #[must_use]
    pub fn start(self) -> Publisher {
        let Self { queue, buffer, on_dropped } = self;
        let books = Arc::new(Books { tally: Mutex::default(), on_dropped });
        let (entries, taken) = mpsc::unbounded_channel();
        tokio::spawn(work(queue.clone(), taken, books.clone()));
        let room = Arc::new(Semaphore::new(buffer as usize));
        Publisher { queue, entries, room, buffer, books }
    }
}

impl Publisher {
    /// Adds a message to the buffer; waits while the buffer is full.
    pub async fn send(&self, message: impl Into<Message>) {
        let message = message.into();
        let Some((message, line, cost)) = self.line(message) else { return };
        match self.room.clone().acquire_many_owned(cost).await {
            Ok(room) => self.give(message, line, room),
            Err(_) => self.ended(message),
        }
    }

    /// Adds a message to the buffer; if that is full, drops the message as `BUFFER_FULL`. Never waits.
    pub fn try_send(&self, message: impl Into<Message>) {
        let message = message.into();
        let Some((message, line, cost)) = self.line(message) else { return };
        match self.room.clone().try_acquire_many_owned(cost) {
            Ok(room) => self.give(message, line, room),
            Err(_) => {
                let why =
                    format!("not stored: {} bytes of messages are waiting already", self.buffer);
                self.books.tell(message, Err(Error::coded(Advice::Wait, "BUFFER_FULL", why)));
            }
        }
    }

    /// Waits until every message that was added before is stored or dropped. Returns the results of all messages so far.
    pub async fn flush(&self) -> Tally {
        let (done, all_told) = oneshot::channel();
        // After the end of the runtime there is nothing to wait for.
        if self.entries.send(Entry::Flush(done)).is_ok() {
            let _ = all_told.await;
        }
        self.tally()
    }

    /// The results of its messages so far.
    #[must_use]
    pub fn tally(&self) -> Tally {
        self.books.tally().clone()
    }

    /// The message with its line and the room that it needs; none if it is already dropped.
    fn line(&self, message: Message) -> Option<(Message, Line, u32)> {
        match message.line(self.queue.client.payload_max(), || self.queue.client.key()) {
            Ok(line) => {
                // The largest one must fit the smallest buffer, if only alone.
                let cost = u32::try_from(line.len() + OVERHEAD).unwrap_or(u32::MAX);
                Some((message, line, cost.min(self.buffer)))
            }
            Err(error) => {
                self.books.tell(message, Err(error));
                None
            }
        }
    }

    fn give(&self, message: Message, line: Line, room: OwnedSemaphorePermit) {
        let waiting = Waiting { message, line, given: Instant::now(), room };
        if let Err(mpsc::error::SendError(Entry::Message(waiting))) =
            self.entries.send(Entry::Message(waiting))
        {
            self.ended(waiting.message);
        }
    }

    fn ended(&self, message: Message) {
        let why = "not stored: the runtime that the publisher was started in has ended";
        self.books.tell(message, Err(Error::new(Advice::Fix, why)));
    }
}

/// A message that is being sent: its number, itself, and its part of the buffer.
type Held = (u64, Message, OwnedSemaphorePermit);

async fn work(queue: Queue, mut entries: mpsc::UnboundedReceiver<Entry>, books: Arc<Books>) {
    let timeout = queue.client.publish_timeout();
    // Each message has its own timeout. Without a shared last try, a refused publisher would send one request after another.
    let mut backlog: Backlog<Held> = Backlog::buffered(queue, timeout / 10);
    // Flushes that wait until all messages before this number have a result.
    let mut flushes: VecDeque<(u64, oneshot::Sender<()>)> = VecDeque::new();
    let mut next = 0;
    loop {
        let mut entry = match backlog.first() {
            Some(_) => entries.try_recv().ok(),
            None => match entries.recv().await {
                None => return,
                entry => entry,
            },
        };
        while let Some(taken) = entry {
            match taken {
                Entry::Message(Waiting { message, line, given, room }) => {
                    backlog.push((next, message, room), line, given, timeout);
                    next += 1;
                }
                Entry::Flush(done) => flushes.push_back((next, done)),
            }
            entry = entries.try_recv().ok();
        }
        let wait = match backlog.first() {
            // No caller waits for it, so a late response is better than a second try.
            Some(_) => {
                let tell = |(_, message, room): Held, result| {
                    drop(room);
                    books.tell(message, result);
                };
                backlog.round(ANSWER, tell).await
            }
            None => None,
        };
        let first = backlog.first().map_or(next, |(number, ..)| *number);
        while let Some((_, done)) = flushes.pop_front_if(|(number, _)| *number <= first) {
            let _ = done.send(());
        }
        if let Some(wait) = wait {
            sleep(wait).await;
        }
    }
}
