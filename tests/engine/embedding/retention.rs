use super::*;
use plimsoll::Retention;
use std::time::Duration;

fn week() -> Retention {
    Retention::default().age(Duration::from_millis(7 * DAY))
}

#[test]
fn a_slow_log_keeps_a_week_and_little_more_whatever_one_stamp_says() {
    let (_, clock, node) = simulated();
    let log = open(&node, "a");
    for day in 1_000..1_060 {
        clock.set_wall(if day == 1_010 { 1_040 } else { day } * DAY);
        put(&log, 10, &[0; 2_000]);
        clock.set_wall(day * DAY);
        let days = (log.durable().0 - log.retain(week()).unwrap().head.0) / 10;
        assert!((8.min(day - 999)..=11).contains(&days), "{days} days on day {day}");
        assert!(log.bytes().on_disk < 1 << 20);
    }
    clock.set_wall(1_070 * DAY);
    assert_eq!((log.retain(week()).unwrap().head, log.bytes().on_disk), (Offset(600), 64 << 10));
}

#[test]
fn a_clock_that_is_far_behind_frees_nothing() {
    let (_, clock, node) = simulated();
    let log = open(&node, "a");
    put(&log, 300, &[0; 1_000]);
    for day in [0, 900] {
        clock.set_wall(day * DAY);
        assert_eq!(log.retain(week()).unwrap().head, Offset(0));
    }
}

#[test]
fn a_size_is_kept_through_reopening_though_files_are_mostly_empty() {
    let (.., node) = simulated();
    for round in 1..40 {
        let log = open(&node, "a");
        put(&log, 5, &[0; 992]);
        let kept =
            log.durable().0 - log.retain(Retention::default().bytes(40 << 10)).unwrap().head.0;
        assert!((40.min(5 * round)..=80).contains(&kept), "{kept} KiB in round {round}");
        node.close_log(log.name()).unwrap();
        assert!(log.stopped().is_some() && node.open_files() == 0);
    }
}

#[test]
fn retention_frees_a_full_disk_and_takes_no_reserved_file() {
    let mut world = faultlab::sim::pool::full_disk();
    world.start();
    world.open("a");
    assert!(world.append_as(WriteClass::Acknowledge, "a", &[512]));
    let done = world.log("a").retain(Retention::default().bytes(0)).unwrap();
    world.work();
    assert_eq!((done.head, world.pool().ready), (Offset(4), [2, 0, 0]));
}
