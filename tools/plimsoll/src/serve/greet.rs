//! What `serve` prints when it serves: where, over which disks, and how to try it.

use crate::output::numbers::size;
use crate::output::{BOLD, ODD, styled};
use plimsoll::pressure::DiskReading;
use serde_json::{Value, json};

/// Debug assertions mark the builds that are not for release. Cargo does not tell the code its level of optimisation.
const IS_DEBUG: bool = cfg!(debug_assertions);
const DEBUG_BUILD: &str = "a debug build, not for production or for measuring";

/// For programs.
pub(crate) fn as_json(urls: &[String], disks: &[DiskReading], node: Option<u32>) -> String {
    let disks: Vec<Value> = disks.iter().map(disk_json).collect();
    let mut all = json!({ "url": urls.first(), "urls": urls, "data": disks });
    if let Some(node) = node {
        all["node"] = node.into();
    }
    if IS_DEBUG {
        all["warning"] = DEBUG_BUILD.into();
    }
    all.to_string()
}

/// For people; `examples` adds the lines to try.
pub(crate) fn as_text(
    urls: &[String],
    disks: &[DiskReading],
    node: Option<u32>,
    examples: bool,
) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let mut lines = vec![styled(BOLD, format_args!("Plimsoll {version} at {}", urls.join(", ")))];
    lines.extend(IS_DEBUG.then(|| format!("  note   {}", styled(ODD, DEBUG_BUILD))));
    lines.extend(disks.iter().flat_map(disk_text));
    lines.extend(node.map(|node| format!("  node   {node} of its cluster")));
    lines.extend(urls.first().map(|url| format!("  watch  {url}/ui/")));
    if examples {
        lines.extend(urls.first().map(|url| try_it(url)));
    }
    lines.join("\n")
}

fn disk_json(disk: &DiskReading) -> Value {
    json!({
        "dirs": disk.dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<String>>(),
        "level": disk.level.name(),
        "free_bytes": disk.free,
        "total_bytes": disk.total,
        "soft_bytes": disk.thresholds.soft,
        "hard_bytes": disk.thresholds.hard,
    })
}

fn disk_text(disk: &DiskReading) -> Vec<String> {
    let mut lines: Vec<String> =
        disk.dirs.iter().map(|dir| format!("  data   {}", dir.display())).collect();
    let [free, total, soft, hard] =
        [disk.free, disk.total, disk.thresholds.soft, disk.thresholds.hard].map(size);
    lines.push(format!(
        "  level  {}: {free} of {total} are free; publishes are slowed below {soft}, refused below {hard}",
        disk.level
    ));
    lines
}

/// Four lines that can be pasted into a shell: declare, publish, receive, acknowledge.
fn try_it(url: &str) -> String {
    let queue = format!("{url}/api/v1/queue/jobs");
    let receipt = r#"$(echo "$got" | sed 's/.*"receipt":"\([^"]*\)".*/\1/')"#;
    format!(
        "\nTry it:\n  \
         curl -X PUT {queue}\n  \
         curl -H 'Content-Type: text/plain' -d 'hello' {queue}/messages\n  \
         got=$(curl -s -X POST {queue}/receive); echo \"$got\"\n  \
         curl -d \"{{\\\"receipt\\\":\\\"{receipt}\\\"}}\" {queue}/ack\n"
    )
}
