//! A cluster as tables. No I/O.

use crate::numbers::size;
use crate::table::{self, Cell, Lean};
use serde_json::Value;

pub(super) fn all(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => text.escape_debug().to_string(),
        other => other.to_string(),
    }
}

/// Its node, and what is wrong with it.
fn copy(copy: &Value, has_owner: bool) -> String {
    let mut notes = Vec::new();
    if copy["voter"] == false {
        notes.push("new".to_owned());
    } else if has_owner && copy["in_sync"] == false {
        notes.push("out of sync".to_owned());
    }
    notes.extend(copy["trouble"].as_str().map(|_| text(&copy["trouble"])));
    let news = &copy["catching_up"];
    if let Some(records) = news["records"].as_u64().filter(|records| *records > 0) {
        let fetched = size(news["fetched_bytes"].as_u64().unwrap_or(0));
        notes.push(format!("{records} records to fetch, {fetched} so far"));
    }
    notes.extend(news["error"].as_str().map(|_| text(&news["error"])));
    if notes.is_empty() {
        text(&copy["node"])
    } else {
        format!("{} ({})", copy["node"], notes.join("; "))
    }
}

/// Whether every shard has an owner and so many copies in sync.
pub(super) fn is_whole(view: &Value, copies: usize) -> bool {
    let is_well = |copy: &&Value| copy["in_sync"] == true && copy["trouble"].is_null();
    let is_whole = |shard: &Value| {
        shard["moving"] == false && all(&shard["copies"]).filter(is_well).count() >= copies
    };
    view["trouble"].is_null()
        && all(&view["meta"]["voters"]).count() >= copies
        && all(&view["shards"]).all(is_whole)
}

pub(super) fn lines(view: &Value) -> Vec<String> {
    if view["node"].is_null() {
        return vec![
            "This broker is in no cluster. docs/cluster.md says how to found one.".to_owned(),
        ];
    }
    let state = match &view["trouble"] {
        Value::String(_) => text(&view["trouble"]),
        _ if all(&view["shards"]).any(|shard| shard["owner"].is_null()) => {
            "some shards have no owner".to_owned()
        }
        _ if is_whole(view, 3) => "every shard has three copies in sync".to_owned(),
        _ => "all shards are served, but some have fewer than three copies in sync".to_owned(),
    };
    let node = |node: &Value| {
        let owned = all(&view["shards"]).filter(|shard| shard["owner"] == node["node"]).count();
        let copies = all(&view["shards"]).flat_map(|shard| all(&shard["copies"]));
        let level =
            if node["level"].is_null() { "silent".to_owned() } else { text(&node["level"]) };
        let counts = [owned, copies.filter(|copy| copy["node"] == node["node"]).count()];
        let cells = ["node", "address", "zone", "version", "role"]
            .map(|field| text(&node[field]))
            .into_iter()
            .chain([level]);
        cells.chain(counts.map(|count| count.to_string())).map(Cell::new).collect()
    };
    let shard = |shard: &Value| {
        let copies: Vec<_> =
            all(&shard["copies"]).map(|of| copy(of, !shard["owner"].is_null())).collect();
        let moving = if shard["moving"] == true { "; moving" } else { "" };
        let cells = ["shard", "queues", "owner", "term"].map(|field| text(&shard[field]));
        cells.into_iter().chain([copies.join(", ") + moving]).map(Cell::new).collect()
    };
    let table = |titles: &[&str], rows: Vec<Vec<Cell>>| {
        table::lines(&titles.iter().map(|title| (*title, Lean::Left)).collect::<Vec<_>>(), &rows)
    };
    let mut lines = vec![format!("As node {} sees it: {state}.", view["node"]), String::new()];
    let titles = ["NODE", "ADDRESS", "ZONE", "VERSION", "ROLE", "LEVEL", "OWNS", "COPIES"];
    lines.extend(table(&titles, all(&view["nodes"]).map(node).collect()));
    lines.push(String::new());
    lines.extend(table(
        &["SHARD", "QUEUES", "OWNER", "TERM", "COPIES"],
        all(&view["shards"]).map(shard).collect(),
    ));
    lines
}
