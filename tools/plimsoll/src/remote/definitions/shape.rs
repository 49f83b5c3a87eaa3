//! What serde would let pass in a file of definitions, though its meaning is unclear, or would refuse without saying where.

use crate::storage::bytes_json::Pairs;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Checks a text that has been read as JSON, which bounds its depth.
pub(super) fn check(file: &str) -> Result<(), String> {
    walk(file, file.trim_start(), &[])
}

/// `value` is a part of `file`.
fn walk(file: &str, value: &str, path: &[&str]) -> Result<(), String> {
    let wrong = |value: &str, path: &[&str], why: &str| {
        let line = file[..value.as_ptr().addr() - file.as_ptr().addr()].split('\n').count();
        Err(format!("line {line}: {}: {why}", path.join(".").escape_debug()))
    };
    let parts: Vec<(Cow<'_, str>, &RawValue)> = match (value.as_bytes(), path) {
        (
            br#""""#,
            ["amqp", "bindings", _, "source"] | ["amqp", "bindings", _, "destination", "exchange"],
        )
        | (_, ["amqp", "exchanges", ""]) => {
            let why = "the default exchange cannot be declared or bound: it reaches every queue by its name";
            return wrong(value, path, why);
        }
        // Serde would take the items for the fields, in their order.
        (
            [b'[', ..],
            ["amqp"]
            | ["amqp" | "schedules", _, _]
            | ["schedules", _, _, "message"]
            | ["queues", _, "topic" | "subscription"]
            | ["tokens", _],
        ) => {
            return wrong(value, path, "expected a JSON object");
        }
        ([b'[', ..], _) => {
            let items: Vec<_> = serde_json::from_str(value).map_err(|error| error.to_string())?;
            (0_usize..).map(|nth| nth.to_string().into()).zip(items).collect()
        }
        ([b'{', ..], _) => {
            serde_json::from_str::<Pairs<'_, _>>(value).map_err(|error| error.to_string())?.0
        }
        _ => return Ok(()),
    };
    let mut names = BTreeSet::new();
    parts.iter().try_for_each(|(name, part)| {
        let path = [path, &[&**name]].concat();
        match names.insert(name) {
            true => walk(file, part.get(), &path),
            false => wrong(part.get(), &path, "it is in the file twice"),
        }
    })
}
