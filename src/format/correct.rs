//! Finds a single flipped bit by the checksum that it breaks.
//!
//! Any other damage passes for such a bit with a chance of 1 in 2^32 for each bit that is tried.

/// That of CRC-32, reflected.
const POLYNOMIAL: u32 = 0xEDB8_8320;

/// Flips the bit that makes a few bytes right. They stay as they are if there is none.
pub(crate) fn by_trying(bytes: &mut [u8], is_right: impl Fn(&[u8]) -> bool) -> bool {
    (0..bytes.len() * 8).any(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let is_found = is_right(bytes);
        bytes[bit / 8] ^= u8::from(!is_found) << (bit % 8);
        is_found
    })
}

/// The same in linear time, for bytes at the end of what a CRC-32 covers. `difference` is the stored checksum XOR the computed one.
pub(crate) fn by_checksum(bytes: &mut [u8], difference: u32) -> bool {
    // What a flip of the last bit does to the checksum, of the one before it, and so on.
    let changes = std::iter::successors(Some(POLYNOMIAL), |change| {
        Some(change >> 1 ^ if change & 1 == 1 { POLYNOMIAL } else { 0 })
    });
    let found = (0..bytes.len() * 8).rev().zip(changes).find(|(_, change)| *change == difference);
    found.inspect(|(bit, _)| bytes[bit / 8] ^= 1 << (bit % 8)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_single_bit_is_found_and_no_pair_is_taken_for_one() {
        let right = Vec::from_iter(0..40_u8);
        let stored = crc32fast::hash(&right);
        for (first, second) in (0..320).flat_map(|first| (0..=first).map(move |to| (first, to))) {
            let mut damaged = right.clone();
            damaged[first / 8] ^= 1 << (first % 8);
            damaged[second / 8] ^= u8::from(first != second) << (second % 8);
            let (mut bytes, difference) = (damaged.clone(), stored ^ crc32fast::hash(&damaged));
            assert_eq!(by_checksum(&mut bytes, difference), first == second);
            assert_eq!(bytes, if first == second { &right[..] } else { &damaged[..] });
            if first - second < 2 {
                let is_found = by_trying(&mut damaged, |tried| crc32fast::hash(tried) == stored);
                assert_eq!((is_found, damaged), (first == second, bytes));
            }
        }
    }
}
