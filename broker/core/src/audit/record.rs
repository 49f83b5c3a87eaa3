//! An entry as a record: one JSON object on one line, so that `plimsoll read` shows it as it is.

use crate::api::Audited;
use serde::{Deserialize, Serialize};

const VERSION: u64 = 1;

#[derive(Serialize, Deserialize)]
struct Line {
    v: u64,
    #[serde(flatten)]
    entry: Audited,
}

pub(super) fn encode(entry: &Audited) -> Vec<u8> {
    // Numbers and strings: nothing of this can fail to be JSON.
    serde_json::to_vec(&Line { v: VERSION, entry: entry.clone() }).unwrap_or_default()
}

/// None for what is no entry that is known here. Nothing but the entry is lost by that.
pub(super) fn decode(bytes: &[u8]) -> Option<Audited> {
    let line: Line = serde_json::from_slice(bytes).ok()?;
    (line.v == VERSION).then_some(line.entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_is_that_of_the_format_page() {
        let line = r#"{"v":1,"id":1700000000000,"at_ms":1700000000000,"action":"pause","queue":"orders é","detail":""}"#;
        let entry = decode(line.as_bytes()).unwrap();
        assert_eq!((entry.action.as_str(), entry.queue.as_deref()), ("pause", Some("orders é")));
        assert_eq!(String::from_utf8(encode(&entry)).unwrap(), line);
        assert!(include_str!("../../../FORMAT.md").contains(line));
        assert_eq!(decode(line.replace("\"v\":1", "\"v\":2").as_bytes()), None);
        assert_eq!(decode(b"{"), None);
    }
}
