//! Each run lowers some of the broker's internal bounds, so that its few messages cross every boundary.

use fastrand::Rng;
use std::ops::RangeInclusive;

/// Sets the bounds of this process. Gives those that are not at their default.
pub(crate) fn draw(chance: &mut Rng) -> String {
    // Some stay, because one small bound can keep a run from ever reaching another.
    let lowered_of_four = chance.u8(1..=3);
    let mut lowered = Vec::new();
    plimsoll_broker::failpoints::draw_bounds(|name, range| {
        // A generator for each, so that a seed keeps its values when a bound is added.
        let mix = |seed: u64, byte| Rng::with_seed(seed ^ u64::from(byte)).u64(..);
        let mut own = Rng::with_seed(name.bytes().fold(chance.get_seed(), mix));
        if own.u8(..4) >= lowered_of_four {
            return *range.end();
        }
        let value = small(range, &mut own);
        lowered.push(format!("{name}={value}"));
        value
    });
    lowered.join(" ")
}

/// Half are at the lower end. For the others, each order of magnitude is as likely.
fn small(range: RangeInclusive<u64>, chance: &mut Rng) -> u64 {
    let (least, most) = range.into_inner();
    let bits = if chance.bool() { chance.u32(1..=2) } else { chance.u32(1..=most.ilog2()) };
    (least + chance.u64(..1 << bits)).min(most)
}
