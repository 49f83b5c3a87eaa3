//! Makes the messages of a turn, and checks that each arrives unchanged, and once at each subscription.

use crate::payloads::Payload;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::sync::Mutex;
use std::time::Instant;

/// A message is its number, in so many bytes, and then a payload.
const NUMBER: usize = size_of::<u64>();

pub(crate) struct Ledger {
    payload: Payload,
    made: Mutex<Made>,
}

#[derive(Default)]
struct Made {
    messages: Vec<Entry>,
    bytes: usize,
}

#[derive(Clone, Copy)]
struct Entry {
    payload: &'static [u8],
    made: Instant,
    /// A bit for each subscription at which it has arrived.
    arrived: u64,
}

pub(crate) fn micros(from: Instant, to: Instant) -> u32 {
    (to - from).as_micros().try_into().unwrap_or(u32::MAX)
}

impl Ledger {
    /// The size of noise is that of the whole message.
    pub(crate) fn new(payload: Payload) -> Self {
        let payload = match payload {
            Payload::Noise(size) => Payload::Noise(size - NUMBER),
            Payload::Job => Payload::Job,
        };
        payload.prepare();
        Self { payload, made: Mutex::default() }
    }

    /// How many messages were made.
    pub(crate) fn count(&self) -> usize {
        self.made.lock().unwrap().messages.len()
    }

    /// Of all messages that were made.
    pub(crate) fn bytes(&self) -> usize {
        self.made.lock().unwrap().bytes
    }

    pub(crate) fn make(&self, count: usize, now: Instant) -> Vec<Bytes> {
        let payloads = self.payload.take(count);
        let mut made = self.made.lock().unwrap();
        let first = made.messages.len() as u64;
        made.messages.extend(payloads.iter().map(|&payload| Entry {
            payload,
            made: now,
            arrived: 0,
        }));
        made.bytes += payloads.iter().map(|payload| NUMBER + payload.len()).sum::<usize>();
        drop(made);
        (first..)
            .zip(payloads)
            .map(|(number, payload)| [&number.to_be_bytes(), payload].concat().into())
            .collect()
    }

    /// Returns the microseconds since the message was made. A queue counts as subscription 0.
    pub(crate) fn arrive(&self, subscription: usize, message: &[u8], now: Instant) -> Result<u32> {
        let (number, payload) = message.split_first_chunk().context("a message was cut short")?;
        let (number, bit) = (usize::try_from(u64::from_be_bytes(*number))?, 1 << subscription);
        let mut made = self.made.lock().unwrap();
        let entry =
            made.messages.get_mut(number).context("a message came that nobody published")?;
        let sent = *entry;
        entry.arrived |= bit;
        drop(made);
        ensure!(sent.arrived & bit == 0, "a message came twice");
        ensure!(payload == sent.payload, "a message was changed, or is of an earlier turn");
        Ok(micros(sent.made, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const PAYLOADS: [Payload; 2] = [Payload::Noise(1024), Payload::Job];

    #[test]
    fn a_message_arrives_once() {
        for payload in PAYLOADS {
            let (ledger, now) = (Ledger::new(payload), Instant::now());
            let messages = [ledger.make(300, now), ledger.make(1, now)].concat();
            assert_eq!((ledger.count(), ledger.bytes()), (301, messages.concat().len()));
            for message in messages.iter().rev() {
                assert_eq!(ledger.arrive(0, message, now + Duration::from_micros(7)).unwrap(), 7);
                assert!(ledger.arrive(0, message, now).is_err());
                assert!(ledger.arrive(1, message, now).is_ok());
                assert!(ledger.arrive(1, message, now).is_err());
            }
        }
    }

    #[test]
    fn what_was_not_published_is_refused() {
        for payload in PAYLOADS {
            let (ledger, now) = (Ledger::new(payload), Instant::now());
            let messages = ledger.make(3, now);
            assert!(ledger.arrive(0, &messages[0][..3], now).is_err());
            assert!(Ledger::new(payload).arrive(0, &messages[0], now).is_err());
            assert!(ledger.arrive(0, &Ledger::new(payload).make(1, now)[0], now).is_err());
            assert!(ledger.arrive(0, &messages[1][..100], now).is_err());
            let mut changed = messages[2].to_vec();
            *changed.last_mut().unwrap() ^= 1;
            assert!(ledger.arrive(0, &changed, now).is_err());
        }
    }
}
