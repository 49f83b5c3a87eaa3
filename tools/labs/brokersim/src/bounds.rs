//! Each run lowers some of the broker's internal bounds, so that its few messages cross every boundary.

use fastrand::Rng;
use std::ops::RangeInclusive;

/// Sets the bounds of this process. Gives those that are not at their default.
pub(crate) fn draw(chance: &mut Rng) -> String {
    // Some stay, because one small bound can keep a run from ever reaching another.
    let lowered_percent = [30, 60, 90][chance.usize(..3)];
    let mut lowered = Vec::new();
    plimsoll_broker_core::failpoints::draw_bounds(|name, range| {
        // A generator for each, so that a seed keeps its values when a bound is added.
        let mix = |seed: u64, byte| Rng::with_seed(seed ^ u64::from(byte)).u64(..);
        let mut own = Rng::with_seed(name.bytes().fold(chance.get_seed(), mix));
        if own.u8(..100) >= lowered_percent {
            return *range.end();
        }
        let value = small(name, range, &mut own);
        lowered.push(format!("{name}={value}"));
        value
    });
    lowered.join(" ")
}

/// Most counts are at the lower end.
fn small(name: &str, range: RangeInclusive<u64>, chance: &mut Rng) -> u64 {
    let (least, most) = range.into_inner();
    // A size at its lower end allows one message, as a count of 1 does, and so hides what that count is.
    let above = if name.ends_with("_bytes") || chance.u8(..6) == 0 {
        // Each order of magnitude is as likely.
        1 << chance.u32(least.ilog2() + 1..=most.ilog2())
    } else if name.ends_with("_ms") {
        // As long as the clients' pauses, so that it ends before some requests and after others.
        1_500
    } else {
        4
    };
    (least + chance.u64(..above)).min(most)
}
