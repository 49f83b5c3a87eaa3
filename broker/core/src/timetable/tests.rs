use super::times::Due;
use super::*;
use crate::api::Missed;
use serde_json::{Value, json};

fn at(text: &str) -> u64 {
    text.parse::<jiff::Timestamp>().unwrap().as_millisecond().try_into().unwrap()
}

fn times(definition: Value) -> Times {
    Times::of(&serde_json::from_value(definition).unwrap()).unwrap()
}

#[test]
fn a_fixed_time_comes_once_a_day_when_the_clocks_change() {
    let next = |cron: &str, from: &str| {
        let times = times(json!({ "cron": cron, "time_zone": "Europe/Berlin" }));
        Vec::from_iter(times.all_after(at(from)).take(2))
    };
    let spring = ["2027-03-28T03:00+02", "2027-03-29T02:30+02"];
    assert_eq!(next("30 2 * * *", "2027-03-28T00:00+01"), spring.map(at));
    let autumn = ["2027-10-31T02:30+02", "2027-11-01T02:30+01"];
    assert_eq!(next("30 2 * * *", "2027-10-31T00:00+02"), autumn.map(at));
    let listed = ["2027-10-31T02:30+02", "2027-10-31T14:30+01"];
    assert_eq!(next("30 2,14 * * *", "2027-10-31T00:00+02"), listed.map(at));
    let hourly = ["2027-10-31T02:30+02", "2027-10-31T02:30+01"];
    assert_eq!(next("30 * * * *", "2027-10-31T02:00+02"), hourly.map(at));
    assert_eq!(next("30 0/1 * * *", "2027-10-31T02:00+02"), hourly.map(at));
    let hourly = ["2027-03-28T01:30+01", "2027-03-28T03:30+02"];
    assert_eq!(next("30 * * * *", "2027-03-28T01:00+01"), hourly.map(at));
}

#[test]
fn missed_times_are_those_that_would_have_come() {
    let days = [("Europe/Berlin", "2027-03-27"), ("Europe/Berlin", "2027-10-30")];
    for (zone, day) in days.into_iter().chain([("Australia/Lord_Howe", "2027-04-02")]) {
        for cron in ["30 2 * * *", "0,45 1,2,3 * * *", "*/20 * * * *", "15 */2 * * *"] {
            let times = times(json!({ "cron": cron, "time_zone": zone }));
            let done = at(&format!("{day}T12:00:00.5Z"));
            for now in (0..100).map(|nth| done + nth * 1_234_567) {
                let all = Vec::from_iter(times.all_after(done).take_while(|at| *at <= now));
                assert_eq!(times.due(Missed::All, done, now).times, all, "{cron} {zone} {now}");
            }
        }
    }
}

#[test]
fn what_is_more_than_a_minute_late_follows_the_rule() {
    const HOUR: u64 = 3_600_000;
    let hourly = times(json!({ "every_ms": HOUR }));
    let due = |missed, now| {
        let Due { skipped, times } = hourly.due(missed, HOUR, now);
        (skipped.map(|at| at / HOUR), Vec::from_iter(times.iter().map(|at| at / HOUR)))
    };
    for missed in [Missed::Latest, Missed::All, Missed::Skip] {
        assert_eq!(due(missed, 0), (None, vec![]), "the clock was set back");
        assert_eq!(due(missed, 2 * HOUR - 1), (None, vec![]));
        assert_eq!(due(missed, 2 * HOUR + 59_999), (None, vec![2]));
    }
    assert_eq!(due(Missed::Latest, 4 * HOUR + 60_000), (Some(3), vec![4]));
    assert_eq!(due(Missed::Latest, 4 * HOUR), (Some(3), vec![4]));
    assert_eq!(due(Missed::Skip, 4 * HOUR + 60_000), (Some(4), vec![]));
    assert_eq!(due(Missed::All, 4 * HOUR), (None, vec![2, 3, 4]));
    assert_eq!(due(Missed::All, 9_000 * HOUR - 1), (Some(7_999), Vec::from_iter(8_000..9_000)));
}

#[test]
fn a_definition_that_cannot_work_is_refused() {
    let every = |message| json!({ "every_ms": 1_000, "message": message });
    for (definition, said) in [
        (json!({}), "either cron or every_ms"),
        (json!({ "cron": "@daily", "every_ms": 1_000 }), "either cron or every_ms"),
        (json!({ "every_ms": 999 }), "every_ms is 999"),
        (json!({ "every_ms": 1_000, "time_zone": "UTC" }), "time_zone needs cron"),
        (json!({ "cron": "61 * * * *" }), "cannot be read"),
        (json!({ "cron": "0 0 0 1 1 * 2030" }), "cannot be read"),
        (json!({ "cron": "0 0 30 2 *" }), "no date matches"),
        (json!({ "cron": "@daily", "time_zone": "Berlin" }), "no time zone \"Berlin\""),
        (every(json!({ "payload": "x".repeat(16_384) })), "at most 16384"),
        (every(json!({ "payload_base64": "?" })), "not base64"),
        (every(json!({ "priority": 10 })), "0 to 9"),
        (every(json!({ "ttl_ms": 0 })), "time to live"),
        (every(json!({ "headers": { "plimsoll-due-ms": "1" } })), "the broker sets"),
    ] {
        let (name, definition) = (QueueName::new("s").unwrap(), serde_json::from_value(definition));
        let why = check(&name, &definition.unwrap(), 1 << 20, at("2027-01-01T00:00Z")).unwrap_err();
        assert!(why.to_string().contains(said), "{why}");
    }
}

#[test]
fn changes_have_the_bytes_that_the_format_gives() {
    let format = include_str!("../../../FORMAT.md");
    let section = format.split("### Schedules").nth(1).unwrap().split("```").nth(1).unwrap();
    assert_eq!(section.trim().lines().count(), 4);
    for line in section.trim().lines() {
        assert_eq!(Change::decode(KIND, line.as_bytes()).unwrap().encode(), line.as_bytes());
    }
    assert_eq!(Change::decode(KIND, br#"{"progress":["a",{"done_ms":1,"later":2}]}"#), None);
}
