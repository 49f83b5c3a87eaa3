//! A compressed record: any stored bytes decode to their stated length or are refused, and what is compressed comes back unchanged.

#![no_main]

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use plimsoll::RecordHeader;
use plimsoll::format::compressed::{self, ALONE, BLOCK_AT, Dictionary, FRONT_LEN, PLAIN_MAX};
use plimsoll::types::Generation;

#[derive(Arbitrary, Debug)]
struct Input<'a> {
    /// Repeated, it is the dictionary. There is none if it is empty.
    sample: &'a [u8],
    headers: &'a [u8],
    /// Which stored bytes are changed, and how.
    changes: Vec<(u16, u8)>,
    payload: &'a [u8],
}

fn decode(stored: &[u8], dictionary: Option<&Dictionary>) -> Option<(Vec<u8>, Vec<u8>)> {
    let header = RecordHeader {
        payload_len: u32::try_from(stored.len()).unwrap(),
        headers_len: 0,
        generation: Generation::FIRST,
        unsynced: 0,
        relative: 0,
        flags: dictionary.map_or(ALONE, Dictionary::flags),
        millis: 0,
    };
    // What an earlier record has left in the buffer must not show.
    let [first, second] = [0, 0xff].map(|left| {
        let mut plain = vec![left; 1 << 10];
        let decoded = compressed::decode(&header, (&[], stored), dictionary, &mut plain);
        let decoded = decoded.ok().map(|(headers, payload)| (headers.to_vec(), payload.to_vec()));
        assert!(plain.len() <= PLAIN_MAX);
        decoded
    });
    assert_eq!(first, second);
    first.inspect(|(headers, payload)| {
        let stated = compressed::plain_lens(stored.first_chunk::<BLOCK_AT>().unwrap());
        assert_eq!((headers.len(), payload.len()), stated);
    })
}

fuzz_target!(|input: Input<'_>| {
    let Input { sample, headers, changes, payload } = input;
    let repeated = || std::array::from_fn(|at| sample[at % sample.len()]);
    let dictionary = (!sample.is_empty()).then(|| Dictionary::new(&repeated()));
    let (dictionary, len) = (dictionary.as_ref(), headers.len() + payload.len());
    decode(payload, dictionary);

    let mut scratch = vec![0; compressed::scratch_len(len)];
    let Some((_, stored)) = compressed::encode((headers, payload), dictionary, &mut scratch) else {
        assert!(!(FRONT_LEN..=PLAIN_MAX).contains(&len) || headers.len() > u16::MAX.into());
        return;
    };
    assert_eq!(decode(stored, dictionary), Some((headers.to_vec(), payload.to_vec())));
    let mut changed = stored.to_vec();
    changes.into_iter().for_each(|(at, xor)| changed[usize::from(at) % stored.len()] ^= xor);
    decode(&changed, dictionary);
});
