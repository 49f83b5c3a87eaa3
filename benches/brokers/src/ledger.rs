//! Makes the messages of a turn, and checks that each arrives once and unchanged. Pure.

use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use std::sync::Mutex;
use std::time::Instant;

/// A message is its number and then a piece of noise. The pieces differ, so that nothing compresses.
const PIECES: usize = 256;

pub(crate) struct Ledger {
    size: usize,
    noise: Vec<u8>,
    /// When each message was made, until it arrives.
    made: Mutex<Vec<Option<Instant>>>,
}

pub(crate) fn micros(from: Instant, to: Instant) -> u32 {
    (to - from).as_micros().try_into().unwrap_or(u32::MAX)
}

impl Ledger {
    pub(crate) fn new(seed: u64, size: usize) -> Self {
        let mut noise = vec![0; (size - size_of::<u64>()) * PIECES];
        fastrand::Rng::with_seed(seed).fill(&mut noise);
        Self { size, noise, made: Mutex::default() }
    }

    fn piece(&self, number: usize) -> &[u8] {
        let len = self.noise.len() / PIECES;
        &self.noise[number % PIECES * len..][..len]
    }

    /// How many messages were made.
    pub(crate) fn count(&self) -> usize {
        self.made.lock().unwrap().len()
    }

    pub(crate) fn make(&self, count: usize, now: Instant) -> Vec<Bytes> {
        let mut made = self.made.lock().unwrap();
        let numbers = made.len()..made.len() + count;
        made.resize(numbers.end, Some(now));
        drop(made);
        numbers
            .map(|number| [&(number as u64).to_be_bytes(), self.piece(number)].concat().into())
            .collect()
    }

    /// Returns the microseconds since the message was made.
    pub(crate) fn arrive(&self, mut payload: &[u8], now: Instant) -> Result<u32> {
        ensure!(payload.len() == self.size, "a message came with {} bytes", payload.len());
        let number = usize::try_from(payload.get_u64())?;
        ensure!(payload == self.piece(number), "a message was changed, or is of an earlier turn");
        let mut made = self.made.lock().unwrap();
        let made = made.get_mut(number).context("a message came that nobody published")?;
        Ok(micros(made.take().context("a message came twice")?, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const SIZE: usize = 1024;

    #[test]
    fn a_message_arrives_once() {
        let (ledger, now) = (Ledger::new(1, SIZE), Instant::now());
        let messages = [ledger.make(300, now), ledger.make(1, now)].concat();
        assert_eq!(ledger.count(), 301);
        for message in messages.iter().rev() {
            assert_eq!(ledger.arrive(message, now + Duration::from_micros(7)).unwrap(), 7);
            assert!(ledger.arrive(message, now).is_err());
        }
    }

    #[test]
    fn what_was_not_published_is_refused() {
        let (ledger, now) = (Ledger::new(1, SIZE), Instant::now());
        let mut message = ledger.make(1, now)[0].to_vec();
        assert!(ledger.arrive(&message[..3], now).is_err());
        assert!(Ledger::new(1, SIZE).arrive(&message, now).is_err());
        assert!(ledger.arrive(&Ledger::new(2, SIZE).make(1, now)[0], now).is_err());
        message[SIZE - 1] ^= 1;
        assert!(ledger.arrive(&message, now).is_err());
    }
}
