//! What a client knows about the messages of one queue, and what the manual therefore allows.

use crate::clients::queues::add_to_totals;
use brokerlab::client::{Answer, Message, Publish, Settled, Stored};
use serde_json::Value;

/// For clocks that run at different rates, and times that are rounded.
const SLACK_MS: u64 = 50;

/// The clients' wall clock. Unlike their timers, it counts the days for which all machines are suspended.
pub(super) fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// A request without a response leaves things open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Known {
    No,
    Perhaps,
    Yes,
}

#[derive(Debug)]
pub(super) struct Entry {
    /// None until a response shows that it is stored.
    pub(super) id: Option<u64>,
    /// It was refused, acknowledged, cancelled or purged.
    pub(super) gone: Known,
    pub(super) dead: Known,
    /// Its delay ends between these two times. Days may pass between a publish and its response.
    pub(super) due_ms: (u64, u64),
    /// Its time to live ends between these two times.
    expires_ms: (u64, u64),
    /// The receipt of its last delivery, until that is settled.
    pub(super) receipt: Option<String>,
    /// It is in flight until this time at least.
    leased_ms: u64,
    len: usize,
}

impl Entry {
    /// The queue must hold it.
    pub(super) fn is_owed(&self) -> bool {
        self.id.is_some() && self.gone == Known::No && now_ms() < self.expires_ms.0
    }

    pub(super) fn is_leased(&self) -> bool {
        now_ms() < self.leased_ms
    }

    pub(super) fn may_be_gone(&mut self) {
        self.gone = self.gone.max(Known::Perhaps);
    }

    /// Notes the result of an `ack`, `nack` or `reject`, or that it had none.
    pub(super) fn settled(&mut self, verb: &str, result: Option<Settled>) {
        let effect = match result {
            Some(Settled::Done | Settled::Late | Settled::Already) => Known::Yes,
            Some(result) => {
                assert!(!self.is_leased(), "{verb} gets {result:?} within the lease: {self:?}");
                Known::No
            }
            None => Known::Perhaps,
        };
        (self.receipt, self.leased_ms) = (None, 0);
        match verb {
            "ack" => self.gone = self.gone.max(effect),
            "reject" => {
                self.dead = self.dead.max(effect);
                // What is redriven no longer expires.
                self.expires_ms.1 = u64::MAX;
            }
            _ => {}
        }
    }
}

/// It begins with the message's number. Runs of messages compress well, and others not at all.
pub(super) fn payload(number: usize, len: usize) -> String {
    let mut random = fastrand::Rng::with_seed(number as u64);
    let letters = (0..if number / 40 % 3 == 1 { len.saturating_sub(12) } else { 0 })
        .map(|_| random.alphabetic());
    format!("{:<len$}", format!("{number} {}", String::from_iter(letters)).trim_end())
}

#[derive(Debug)]
pub(super) struct Book {
    pub(super) queue: String,
    /// By the number in the payload.
    pub(super) entries: Vec<Entry>,
    pub(super) paused: Known,
    /// The broker's clocks are good enough for delays and times to live.
    pub(super) keeps_times: bool,
}

impl Book {
    pub(super) fn published(&mut self, message: &Publish, sent_ms: u64, answer: Answer<Stored>) {
        let is_refused = answer.refused();
        let id = crate::wait::done(answer).ok().map(|stored| stored.id);
        add_to_totals(id.is_some().into(), 0);
        let delay_ms = message.delay_ms.unwrap_or(0);
        let due_ms = match delay_ms {
            0 => (0, 0),
            _ if self.keeps_times => (sent_ms + delay_ms - SLACK_MS, now_ms() + delay_ms),
            _ => (0, u64::MAX),
        };
        let expires_ms = match message.ttl_ms.map(|ttl_ms| delay_ms + ttl_ms) {
            None => (u64::MAX, u64::MAX),
            Some(life_ms) if self.keeps_times && id.is_some() => {
                (sent_ms + life_ms - SLACK_MS, now_ms() + life_ms + SLACK_MS)
            }
            Some(_) => (0, u64::MAX),
        };
        self.entries.push(Entry {
            id,
            gone: if is_refused { Known::Yes } else { Known::No },
            dead: Known::No,
            due_ms,
            expires_ms,
            receipt: None,
            leased_ms: 0,
            len: message.payload.len(),
        });
    }

    pub(super) fn delivered(&mut self, message: Message, asked_ms: u64, lease_ms: u64) {
        let text = String::from_utf8_lossy(&message.payload);
        let number = text.split(' ').next().and_then(|first| first.parse::<usize>().ok());
        let number = number.expect("somebody has published it");
        let entry = &mut self.entries[number];
        let faults = [
            (text != payload(number, entry.len), "with another payload"),
            (entry.id.is_some_and(|id| id != message.id), "with another id"),
            (entry.gone == Known::Yes, "after it has left"),
            (entry.dead == Known::Yes, "while it is dead"),
            (entry.is_leased(), "while it is in flight"),
            (now_ms() < entry.due_ms.0, "before its delay is over"),
            (asked_ms > entry.expires_ms.1, "after its time to live"),
            (self.paused == Known::Yes, "while its queue is paused"),
        ];
        if let Some((_, fault)) = faults.iter().find(|(is_broken, _)| *is_broken) {
            panic!("{} delivers message {} {fault}: {entry:?}", self.queue, message.id);
        }
        add_to_totals(0, 1);
        (entry.id, entry.receipt) = (Some(message.id), Some(message.receipt));
        entry.leased_ms = asked_ms + lease_ms - SLACK_MS;
    }

    /// A purge has spared so many messages in flight. It took the dead ones if `dead`, and the waiting ones if `waiting`.
    pub(super) fn purged(&mut self, waiting: bool, dead: bool, in_flight: u64) {
        let leased = self.entries.iter().filter(|entry| entry.is_leased()).count() as u64;
        // Otherwise any message may be in flight, by a receive without a response or a lease that a restart has prolonged.
        let knows_leases = in_flight == leased;
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_leased()) {
            let is_taken = match entry.dead {
                Known::No => Some(waiting),
                Known::Yes => Some(dead),
                Known::Perhaps => (waiting == dead).then_some(dead),
            };
            match is_taken {
                Some(false) => {}
                Some(true) if knows_leases && entry.id.is_some() => entry.gone = Known::Yes,
                _ => entry.may_be_gone(),
            }
        }
    }

    pub(super) fn owed(&self) -> Vec<u64> {
        self.entries.iter().filter(|entry| entry.is_owed()).filter_map(|entry| entry.id).collect()
    }

    /// Each message that is surely dead must be listed once.
    pub(super) fn listed_dead(&self, ids: &[u64]) {
        let dead = self.entries.iter().filter(|entry| entry.dead == Known::Yes && entry.is_owed());
        for entry in dead {
            let times = ids.iter().filter(|id| Some(**id) == entry.id).count();
            assert!(times == 1, "{} lists a dead message {times} times: {entry:?}", self.queue);
        }
    }

    /// Compares the counts that the queue shows.
    pub(super) fn shown(&self, counts: &Value) {
        let kinds = ["ready", "in_flight", "delayed", "dead"];
        let held: Option<u64> = kinds.iter().map(|kind| counts[kind].as_u64()).sum();
        // A queue with trouble shows none.
        let Some(held) = held else { return };
        let (queue, owed) = (&self.queue, self.owed());
        assert!(held >= owed.len() as u64, "{queue} has lost some of {owed:?}: it shows {counts}");
        let most = self.entries.iter().filter(|entry| entry.gone != Known::Yes).count() as u64;
        assert!(held <= most, "{queue} can hold {most} messages, and shows {counts}");
    }
}
