//! Fails the test if it leaves out a route or a kind of event.

use super::run::Run;
use plimsoll_broker_core::event::{Entry, Event};
use serde_json::Value;
use std::collections::BTreeSet;
use testkit::until;

/// The beginnings of routes that are not played.
const EXEMPT: [&str; 6] = [
    // Only a cluster has them.
    "POST /api/v1/cluster/",
    // Endless feeds, which only read.
    "GET /api/v1/events",
    "GET /ws/events",
    // Another framing of requests that are played.
    "GET /api/v1/connection",
    // They only set a cookie.
    "POST /api/v1/session",
    "DELETE /api/v1/session",
];

/// The method and path of each route that must be played.
pub(super) fn routes() -> Vec<String> {
    let api: Value = include_str!("../../../../http/openapi.json").parse().unwrap();
    let mut routes = Vec::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys().filter(|key| *key != "parameters");
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    routes.retain(|route| !EXEMPT.iter().any(|exempt| route.starts_with(exempt)));
    routes
}

pub(super) fn require_routes(run: &Run) {
    let fits = |route: &str, line: &str| {
        route.split('/').count() == line.split('/').count()
            && route.split('/').zip(line.split('/')).all(|(a, b)| a == b || a.starts_with('{'))
    };
    let mut missing = routes();
    missing.retain(|route| !run.played.iter().any(|line| fits(route, line)));
    assert!(missing.is_empty(), "never played on the full disk: {missing:?}");
}

/// One list makes both, so a new kind of event does not compile until it is required too.
macro_rules! kinds {
    ($($kind:ident)*) => {
        const KINDS: &[&str] = &[$(stringify!($kind)),*];

        fn kind(event: &Event) -> &'static str {
            match event {
                $(Event::$kind { .. } => stringify!($kind),)*
            }
        }
    };
}
kinds!(Delivered Ended Extended Returned PutOff Purged Removed SetAside Redriven Moving Moved Withdrawn Paused Throttle);

/// For a disk with room, before the first snapshot. On a full one, copies may wait, and a reader would keep files from the reserve.
pub(super) fn require_events(run: &Run) {
    let (logs, mut seen) = (run.logs("broker/events/"), BTreeSet::new());
    for wanted in KINDS {
        until(&format!("the event {wanted}"), || {
            for log in &logs {
                let mut reader = log.read_from(log.head()).unwrap();
                while let Some(record) = reader.next().unwrap() {
                    if let Ok(Entry::Event(event)) = Entry::decode(&record.payload) {
                        seen.insert(kind(&event));
                    }
                }
            }
            seen.contains(wanted)
        });
    }
}
