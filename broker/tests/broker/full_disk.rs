//! A full disk never stops a worker, whatever features are in use.

use broker_tests::checks::full_disk::{Scale, check, check_keys, check_late_throttles};
use std::ops::Range;

/// `BROKER_SEED` plays one seed in their place.
fn play(seeds: Range<u64>, scale: Scale) {
    let chosen = std::env::var("BROKER_SEED").map(|seed| seed.parse::<u64>().unwrap());
    let seeds = chosen.map_or(seeds, |seed| seed..seed + 1);
    let failures: Vec<_> = seeds.filter_map(|seed| check(seed, scale).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn workers_go_on_with_all_features() {
    play(0..1, Scale::SMALL);
}

#[test]
fn workers_go_on_with_the_shard_log() {
    play(1..2, Scale { messages: 1_500, ..Scale::SMALL });
}

#[test]
fn a_broker_is_not_ready_while_a_low_reserve_holds_a_queue_back() {
    check_late_throttles(Scale::SMALL).unwrap();
}

#[test]
#[ignore = "second tier"]
fn workers_go_on_with_any_mix() {
    play(2..10, Scale::SMALL);
}

#[test]
#[ignore = "second tier"]
fn workers_go_on_with_a_large_state() {
    play(0..1, Scale::LARGE);
}

#[test]
#[ignore = "second tier"]
fn workers_go_on_with_a_throttle_key_for_each_message() {
    check_keys(Scale { messages: 400_000, ..Scale::LARGE }).unwrap();
}
