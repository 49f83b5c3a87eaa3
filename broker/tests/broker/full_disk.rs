//! A full disk never stops a worker, whatever features are in use.

use broker_tests::checks::full_disk::{Scale, check, follow_ups, groups, growth, large, space};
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
#[ignore = "second tier"]
fn workers_go_on_with_the_journal() {
    play(1..2, Scale { messages: 1_500, ..Scale::SMALL });
}

#[test]
fn a_broker_is_not_ready_while_a_low_reserve_holds_a_queue_back() {
    growth::low_reserve(0, Scale::SMALL).unwrap();
}

#[test]
fn it_is_ready_again_if_its_first_events_met_the_journal() {
    growth::low_reserve(3, Scale::SMALL).unwrap();
}

#[test]
fn workers_go_on_with_throttles_that_are_declared_on_the_full_disk() {
    growth::throttle_keys(Scale::SMALL, 8, true).unwrap();
}

#[test]
fn large_messages_that_cannot_be_copied_keep_only_their_volume() {
    large::stuck_messages(Scale::SMALL, 700_000, 10, 6 << 20).unwrap();
}

#[test]
fn the_reserve_pays_for_copies_of_large_messages() {
    large::stuck_messages(Scale { disk: 1 << 30, ..Scale::SMALL }, 270_000, 2, 5 << 19).unwrap();
}

#[test]
fn queues_with_one_dead_message_leave_the_disk_to_others() {
    space::stuck_messages(Scale::SMALL, 60).unwrap();
}

#[test]
fn a_long_dead_message_leaves_a_small_disk_to_others() {
    space::long_stuck_message(Scale::SMALL).unwrap();
}

#[test]
#[ignore = "second tier"]
fn hundreds_of_queues_with_one_dead_message_leave_the_disk_to_others() {
    space::stuck_messages(Scale { disk: 256 << 20, ..Scale::SMALL }, 300).unwrap();
}

#[test]
#[ignore = "second tier"]
fn the_keys_of_a_tenant_outlast_their_files() {
    space::keys_of_a_tenant(Scale::SMALL).unwrap();
}

#[test]
fn a_start_frees_the_snapshots_that_crashes_have_left_unfinished() {
    growth::unfinished_snapshots(Scale { messages: 200, ..Scale::SMALL }).unwrap();
}

#[test]
fn a_full_disk_refuses_settings_that_keep_more_dead_messages() {
    growth::dead_messages(Scale { messages: 10, ..Scale::SMALL }).unwrap();
}

#[test]
#[ignore = "second tier"]
fn workers_go_on_when_all_messages_die_and_are_kept() {
    growth::dead_messages(Scale { messages: 600_000, disk: 512 << 20, ..Scale::LARGE }).unwrap();
}

#[test]
#[ignore = "second tier"]
fn workers_go_on_with_a_large_catalogue() {
    play(0..1, Scale { disk: 512 << 20, records: 9_000, ..Scale::SMALL });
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
    growth::throttle_keys(Scale { messages: 400_000, ..Scale::LARGE }, 1, false).unwrap();
}

#[test]
#[ignore = "second tier"]
fn followers_run_on_a_small_disk_with_as_many_groups_as_a_shard_takes() {
    groups::at_their_bounds(Scale { messages: 50_000, ..Scale::SMALL }).unwrap();
}

#[test]
#[ignore = "second tier"]
fn jobs_enqueue_their_next_steps_beside_one_that_never_ends() {
    follow_ups::chains(1).unwrap();
}
