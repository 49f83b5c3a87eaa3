//! Receipts: what names a delivery in an ack, as text that nobody else can make.

use crate::api::{Band, QueueId, Seq, Settled};
use crate::event::{DeliveryId, Place};
use crate::wire::Bytes;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use plimsoll::Offset;
use siphasher::sip128::SipHasher24;
use std::cmp::Ordering;

/// The delivery: number, band, offset, attempt.
const ID_LEN: usize = 8 + 1 + 8 + 4;
/// Marks a band whose number also takes the highest byte of the offset, which no log reaches.
const WIDE: u8 = 0x80;
/// With the keyed hash behind it.
const LEN: usize = ID_LEN + 16;
/// So many bits of the hash are not mixed with the number of replays.
const CHECKED_BITS: u32 = 96;
/// As text.
const TEXT_LEN: usize = 50;
/// What is hashed begins with this, so that no other use of the key gives a receipt.
const DOMAIN: &[u8; 8] = b"receipt1";

/// Makes and reads receipts. A receipt says which delivery it is for; the keyed hash (SipHash-2-4 with 128 bits, over queue
/// and delivery) keeps one of another queue or of another broker from settling anything here. It is no secret.
#[derive(Clone)]
pub struct Receipts {
    hasher: SipHasher24,
}

impl std::fmt::Debug for Receipts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the key: who has it can make receipts.
        f.write_str("Receipts")
    }
}

impl Receipts {
    /// With this secret of the broker, which stays the same as long as receipts are to be good.
    #[must_use]
    pub fn new(key: [u8; 16]) -> Self {
        Self { hasher: SipHasher24::new_with_key(&key) }
    }

    /// The receipt of a delivery: 50 letters, digits, `-` and `_`.
    #[must_use]
    pub fn issue(&self, queue: QueueId, id: &DeliveryId) -> String {
        self.issue_after(queue, id, 0)
    }

    /// The same after so many replays of a subscription, each of which gives the same deliveries again. Their number is added to the end
    /// of the hash.
    pub(crate) fn issue_after(&self, queue: QueueId, id: &DeliveryId, replays: u64) -> String {
        let front = front(id);
        let mut bytes = [0; LEN];
        bytes[..ID_LEN].copy_from_slice(&front);
        let seal = self.seal(queue, &front) ^ (u128::from(replays) << CHECKED_BITS);
        bytes[ID_LEN..].copy_from_slice(&seal.to_le_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The delivery that a receipt names; `None` for any text that [`Receipts::issue`] did not make for this queue with
    /// this key.
    #[must_use]
    pub fn read(&self, queue: QueueId, text: &str) -> Option<DeliveryId> {
        self.read_after(queue, text, 0).ok()
    }

    /// The same after so many replays. Fails with the answer to the receipt.
    pub(crate) fn read_after(
        &self,
        queue: QueueId,
        text: &str,
        replays: u64,
    ) -> Result<DeliveryId, Settled> {
        let (id, issued_after) = self.parse(queue, text).ok_or(Settled::Foreign)?;
        match issued_after.cmp(&replays.into()) {
            Ordering::Equal => Ok(id),
            Ordering::Less => Err(Settled::Gone),
            Ordering::Greater => Err(Settled::Foreign),
        }
    }

    fn parse(&self, queue: QueueId, text: &str) -> Option<(DeliveryId, u128)> {
        if text.len() != TEXT_LEN {
            return None;
        }
        let mut bytes = [0; LEN];
        // Strict: of the texts that could mean these bytes, only the one that was issued is a receipt.
        let len = URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        let (front, seal) = bytes.get(..len)?.split_first_chunk::<ID_LEN>()?;
        // One comparison, so that the time says nothing about where the first wrong byte is.
        let rest = self.seal(queue, front) ^ u128::from_le_bytes(seal.try_into().ok()?);
        Some((id(front).filter(|_| rest.is_multiple_of(1 << CHECKED_BITS))?, rest >> CHECKED_BITS))
    }

    fn seal(&self, queue: QueueId, front: &[u8; ID_LEN]) -> u128 {
        let mut bytes = [0; 16 + ID_LEN];
        bytes[..8].copy_from_slice(DOMAIN);
        bytes[8..16].copy_from_slice(&queue.0.to_le_bytes());
        bytes[16..].copy_from_slice(front);
        u128::from_le_bytes(self.hasher.hash(&bytes).as_bytes())
    }
}

/// The message that a receipt names. Nothing is checked.
pub(crate) fn claimed_seq(text: &str) -> Option<Seq> {
    Some(id(URL_SAFE_NO_PAD.decode(text).ok()?.first_chunk()?)?.seq)
}

fn front(id: &DeliveryId) -> [u8; ID_LEN] {
    let mut bytes = [0; ID_LEN];
    bytes[..8].copy_from_slice(&id.seq.0.to_le_bytes());
    bytes[9..17].copy_from_slice(&id.place.offset.0.to_le_bytes());
    let [low, high] = id.place.band.get().to_le_bytes();
    bytes[8] = low;
    if id.place.band.get() >= WIDE.into() {
        (bytes[8], bytes[16]) = (WIDE | high, low);
    }
    bytes[17..].copy_from_slice(&id.attempt.to_le_bytes());
    bytes
}

fn id(front: &[u8; ID_LEN]) -> Option<DeliveryId> {
    let mut bytes = Bytes(front);
    let seq = Seq(bytes.u64()?);
    let (first, mut offset) = (bytes.u8()?, bytes.array::<8>()?);
    let wide = || [std::mem::take(&mut offset[7]), first ^ WIDE];
    let number = (first >= WIDE).then(wide).map_or(first.into(), u16::from_le_bytes);
    let (band, offset) = (Band::stored(number)?, Offset(u64::from_le_bytes(offset)));
    Some(DeliveryId { seq, place: Place { band, offset }, attempt: bytes.u32()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KEY: [u8; 16] = *b"0123456789abcdef";

    fn delivery() -> DeliveryId {
        let place = Place { band: Band::DEFAULT, offset: Offset(260) };
        DeliveryId { seq: Seq(258), place, attempt: 3 }
    }

    #[test]
    fn a_receipt_is_the_text_of_the_format_page() {
        let text = Receipts::new(KEY).issue(QueueId(1), &delivery());
        assert_eq!(text, "AgEAAAAAAAAEBAEAAAAAAAADAAAAJmWX1CfUlltYMUyjbmZspA");
        assert_eq!(text.len(), TEXT_LEN);
        assert_eq!(Receipts::new(KEY).read(QueueId(1), &text), Some(delivery()));
    }

    #[test]
    fn every_band_fits_into_a_receipt() {
        for band in Band::all() {
            let id =
                DeliveryId { place: Place { band, offset: Offset(u64::MAX >> 8) }, ..delivery() };
            let text = Receipts::new(KEY).issue(QueueId(1), &id);
            assert_eq!(Receipts::new(KEY).read(QueueId(1), &text), Some(id));
        }
    }

    #[test]
    fn q6_a_receipt_of_another_queue_or_another_broker_is_foreign() {
        let text = Receipts::new(KEY).issue(QueueId(1), &delivery());
        assert_eq!(Receipts::new(KEY).read(QueueId(2), &text), None);
        let mut other = KEY;
        other[15] ^= 1;
        assert_eq!(Receipts::new(other).read(QueueId(1), &text), None);
    }

    #[test]
    fn a_receipt_does_not_show_the_key() {
        assert_eq!(format!("{:?}", Receipts::new(KEY)), "Receipts");
    }

    fn any_delivery() -> impl Strategy<Value = DeliveryId> {
        (any::<u64>(), 0_u8..10, any::<u64>(), any::<u32>()).prop_map(
            |(seq, band, offset, attempt)| {
                let place = Place { band: Band::new(band).unwrap(), offset: Offset(offset) };
                DeliveryId { seq: Seq(seq), place, attempt }
            },
        )
    }

    proptest! {
        #[test]
        fn what_is_issued_is_read_and_anything_else_is_foreign(
            key: [u8; 16],
            queue: u64,
            id in any_delivery(),
            at in 0..TEXT_LEN,
            letter in "[A-Za-z0-9_=+/ .-]",
        ) {
            let receipts = Receipts::new(key);
            let text = receipts.issue(QueueId(queue), &id);
            prop_assert_eq!(receipts.read(QueueId(queue), &text), Some(id));
            let mut changed = text.clone();
            changed.replace_range(at..=at, &letter);
            // The last letter has bits that mean nothing: they must be zero.
            let expected = (changed == text).then_some(id);
            prop_assert_eq!(receipts.read(QueueId(queue), &changed), expected);
            prop_assert_eq!(receipts.read(QueueId(queue), &text[..at]), None);
            prop_assert_eq!(receipts.read(QueueId(queue), &format!("{text}{letter}")), None);
        }

        #[test]
        fn any_text_is_foreign(text: String, letters in "[A-Za-z0-9_-]{50}") {
            prop_assert_eq!(Receipts::new(KEY).read(QueueId(1), &text), None);
            prop_assert_eq!(Receipts::new(KEY).read(QueueId(1), &letters), None);
        }
    }
}
