//! The steps that apply an export of RabbitMQ, and the report on what they leave out.

use super::plan::{Existing, File, Step, without_defaults};
use super::routing;
use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::count;
use crate::remote::queue::printable;
use plimsoll_amqp::import::{Import, Report, Severity, Token};
use plimsoll_broker_core::catalogue::{CLUSTER_QUEUES_MAX, QUEUES_MAX};
use plimsoll_broker_core::routing::{CLUSTER_BYTES_MAX, ENTRIES_MAX, Routing};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A dry run must not promise a move that would stop half way.
pub(super) fn check_room(
    import: &Import,
    (queues, routing): (&BTreeMap<String, Existing>, &Routing),
    is_cluster: bool,
) -> Result<(), String> {
    let new = import.settings.keys().filter(|name| !queues.contains_key(name.as_str())).count();
    let both = |size: fn(&Routing) -> usize| size(routing) + size(&import.routing);
    let (queues_max, bytes_max) =
        if is_cluster { (CLUSTER_QUEUES_MAX, CLUSTER_BYTES_MAX) } else { (QUEUES_MAX, usize::MAX) };
    let bounds = [
        ("queues", queues.len() + new, queues_max),
        ("exchanges and bindings", both(|of| of.exchanges.len() + of.bindings.len()), ENTRIES_MAX),
        (
            "bytes of exchanges, bindings and arguments",
            both(|of| json!(of).to_string().len()),
            bytes_max,
        ),
    ];
    bounds.into_iter().find(|(_, needed, most)| needed > most).map_or(
        Ok(()),
        |(what, needed, most)| {
            Err(format!("there would be {needed} {what}, and at most {most} are allowed"))
        },
    )
}

pub(super) fn plan(import: &Import, now: &BTreeMap<String, Existing>) -> Result<Vec<Step>, String> {
    let mut queues = Map::new();
    for (name, decided) in &import.settings {
        // The import takes a setting that is present for one that was set.
        let old = now.get(name.as_str()).map(|queue| without_defaults(queue.settings.clone()));
        if old.as_ref().is_some_and(|old| old["topic"].is_object() != decided.is_stream()) {
            let (name, side) = (name.as_str(), if decided.is_stream() { "file" } else { "broker" });
            return Err(format!(
                "queue {name:?} exists, and is a stream only in the {side}; delete it first"
            ));
        }
        let settings = decided.applied_to(old.as_ref().and_then(Value::as_object));
        queues.insert(name.to_string(), settings.into());
    }
    let mut steps = File::parse(&json!({ "queues": queues }).to_string(), &Value::Null)?
        .plan_queues(now, false)?;
    let mut changes = Vec::from_iter(import.routing.clone().additions());
    // A queue's `x-expires` runs from its flags on, so its bindings follow them at once.
    changes.sort_by(|one, other| one.queue().cmp(&other.queue()));
    steps.extend(changes.into_iter().map(|change| routing::step(true, change)));
    Ok(steps)
}

/// For a POSIX shell.
fn quoted(text: &str) -> String {
    match text.chars().all(|of| of.is_ascii_alphanumeric() || "-_./@".contains(of)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn command(Token { user, rights, prefix }: &Token) -> String {
    let user = printable(user);
    let options = [("name", &user[..user.floor_char_boundary(64)]), ("prefix", prefix.as_str())];
    let options = options.into_iter().filter(|(_, value)| !value.is_empty());
    options.fold(
        format!("plimsoll token create --rights={}", rights.join(",")),
        |line, (name, value)| format!("{line} --{name}={}", quoted(value)),
    )
}

/// A dry run fails if applications may miss something.
pub(super) fn print(
    report: &Report,
    changes: u64,
    is_dry: bool,
    as_json: bool,
) -> Result<(), Failure> {
    for (severity, what, why) in &report.findings {
        let action = match severity {
            Severity::Skipped => "not needed",
            Severity::Note => "note",
            Severity::Lost => "not taken",
        };
        match as_json {
            true => output::line(
                json!({ "action": action.replace(' ', "_"), "name": what, "why": why }),
            )?,
            false => output::line(printable(&format!("{action}: {what}: {why}")))?,
        }
    }
    if !as_json && !report.tokens.is_empty() {
        output::line(
            "Users get tokens as their passwords. A broker's first token must have the right admin; put it into PLIMSOLL_TOKEN for the others.",
        )?;
    }
    for token in &report.tokens {
        match as_json {
            true => output::line(
                json!({ "action": "suggest", "name": token.user, "command": command(token) }),
            )?,
            false => output::line(printable(&format!("  {}", command(token))))?,
        }
    }
    let made = match changes {
        0 => "nothing differs".to_owned(),
        _ if is_dry => format!("{} would be made", count(changes, "change")),
        _ => format!("{} made", count(changes, "change")),
    };
    let lost = report.findings.iter().filter(|of| of.0 == Severity::Lost).count() as u64;
    let verdict = match lost {
        0 => format!("{made}; all that is needed can move"),
        _ => format!("{made}; {} of the file cannot move", count(lost, "part")),
    };
    if is_dry && lost > 0 {
        return Err(Failure::new(Exit::Differs, verdict).with("not_taken", lost));
    }
    if as_json { Ok(()) } else { output::line(verdict) }
}
