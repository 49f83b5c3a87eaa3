//! The schedules of a file of definitions.

use super::plan::{Change, Step, differences};
use crate::output::failure::Failure;
use plimsoll_broker_core::api::ScheduleDefinition;
use plimsoll_client::Client;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// By queue, then by name.
pub(super) type Schedules = BTreeMap<String, BTreeMap<String, ScheduleDefinition>>;

/// Those that the broker has.
pub(super) async fn fetch(client: &Client) -> Result<Schedules, Failure> {
    let mut all = Schedules::new();
    for of in client.schedules().await? {
        let view = match client.queue(&of.queue).schedule(&of.name, 0).await {
            Err(error) if error.status() == Some(404) => continue,
            view => view?,
        };
        let mut definition = json!(view.schedule);
        definition["message"] = view.message.into();
        let definition = serde_json::from_value(definition).map_err(|why| {
            Failure::usage(format!(
                "schedule {:?} of {:?} cannot be read: {why}",
                of.name, of.queue
            ))
        })?;
        all.entry(of.queue).or_default().insert(of.name, definition);
    }
    Ok(all)
}

/// `stays` says whether a queue exists after the file is applied.
pub(super) fn plan(
    wanted: &Schedules,
    now: &Schedules,
    prune: bool,
    stays: impl Fn(&str) -> bool,
) -> Result<Vec<Step>, String> {
    let find = |all: &Schedules, queue: &str, name: &str| {
        json!(all.get(queue).and_then(|of| of.get(name)))
    };
    let names = |all: &Schedules| {
        Vec::from_iter(
            all.iter().flat_map(|(queue, of)| of.keys().map(|name| (queue.clone(), name.clone()))),
        )
    };
    let mut steps = Vec::new();
    for (queue, name) in names(now).into_iter().filter(|of| prune && stays(&of.0)) {
        if find(wanted, &queue, &name).is_null() {
            steps.push(Step {
                change: Change::Schedule(name, None),
                name: queue,
                differs: Vec::new(),
            });
        }
    }
    for (queue, name) in names(wanted) {
        if !stays(&queue) {
            return Err(format!("schedule {name:?}: its queue {queue:?} is not in the file"));
        }
        let (old, new) = (find(now, &queue, &name), find(wanted, &queue, &name));
        let gone = differences(&new, &old).into_iter().filter(|of| of.1.is_null());
        let mut differs = differences(&old, &new);
        differs.extend(gone.map(|(field, _, was)| (field, was, Value::Null)));
        if old != new {
            steps.push(Step { change: Change::Schedule(name, Some(new)), name: queue, differs });
        }
    }
    Ok(steps)
}
