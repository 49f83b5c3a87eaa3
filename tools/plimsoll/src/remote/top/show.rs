//! One view as lines. Pure.

use crate::output::numbers::{count, size, thousands};
use crate::output::table::{self, Cell, Lean};
use crate::output::{BAD, BOLD, GOOD, ODD, styled};
use crate::remote::queue::{in_words, kind, printable};
use serde_json::Value;
use std::time::Duration;

/// The most items of attention that are shown.
const ATTENTION_MAX: usize = 5;
/// The most columns of a name on a terminal, so that its numbers stay in sight. Elsewhere it has twice as many.
const NAME_MAX: usize = 32;
const NAME_MIN: usize = 12;

fn all(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Whatever the broker sends, it moves no cursor.
fn text(value: &Value) -> String {
    printable(value.as_str().unwrap_or_default())
}

fn bytes(value: &Value) -> String {
    value.as_u64().map_or_else(|| "?".to_owned(), size)
}

fn age(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

fn level(of: &Value) -> String {
    let style = match of["level"].as_str() {
        Some("ok") => GOOD,
        Some("soft") => ODD,
        _ => BAD,
    };
    styled(style, text(&of["level"]))
}

fn gauges(node: &Value) -> Vec<String> {
    let disks = all(&node["data"]).iter().flat_map(|dir| all(&dir["disks"])).map(|disk| {
        let [free, soft, hard] =
            ["free_bytes", "soft_bytes", "hard_bytes"].map(|of| bytes(&disk[of]));
        let full = disk["hard_in_ms"].as_u64().filter(|ms| *ms > 0);
        let full = full.map(|ms| format!(", full in {}", age(ms)));
        let (full, dir) = (full.unwrap_or_default(), text(&disk["dirs"][0]));
        format!(
            "disk    {}: {free} free{full}; slowed below {soft}, refused below {hard}  {dir}",
            level(disk)
        )
    });
    let memory = all(&node["data"]).first().map(|dir| &dir["memory"]).map(|of| {
        format!(
            "memory  {}: {} of {}",
            level(of),
            bytes(&of["used_bytes"]),
            bytes(&of["limit_bytes"])
        )
    });
    disks.chain(memory).collect()
}

/// At most `max` items, and a line that counts the others.
fn attention(items: &[Value], max: usize) -> Vec<String> {
    let shown = items.iter().take(max).map(|item| {
        let queue = item["queue"].as_str().map(|name| format!("{}: ", printable(name)));
        format!("{}       {}{}", styled(BAD, "!"), queue.unwrap_or_default(), text(&item["detail"]))
    });
    let more = items.len().checked_sub(max).filter(|more| *more > 0);
    shown.chain(more.map(|more| format!("        and {more} more that need attention"))).collect()
}

fn state(queue: &Value) -> Cell {
    let (style, words) = in_words(&plimsoll_client::Client::concerns_in(&queue["figures"]));
    Cell::styled(style, words + &kind(queue["topic"]["messages"].as_u64(), None))
}

fn row(queue: &Value, name_max: usize) -> Vec<Cell> {
    let (counts, figures) = (&queue["messages"], &queue["figures"]);
    let number = |of: &Value| match queue.get("topic") {
        Some(_) => Cell::new("-"),
        None => Cell::new(of.as_u64().map_or_else(|| "?".to_owned(), thousands)),
    };
    let rate = |name: &str| match figures[name].as_f64().unwrap_or(0.0) {
        rate if rate > 0.0 && rate < 10.0 => Cell::new(format!("{rate:.1}")),
        rate => Cell::new(format!("{rate:.0}")),
    };
    vec![
        Cell::new(console::truncate_str(&text(&queue["name"]), name_max, "…")),
        number(&counts["ready"]),
        Cell::new(figures["oldest_ready_ms"].as_u64().map_or_else(|| "-".to_owned(), age)),
        number(&counts["in_flight"]),
        number(&counts["dead"]),
        number(&figures["consumers"]),
        rate("published_per_second"),
        rate("acked_per_second"),
        state(queue),
    ]
}

/// The table of queues in at most `width` columns. Numbers give way to the state, and then names do.
fn table(queues: &[Value], width: usize, shows_size: bool) -> Vec<String> {
    let numbers = ["READY", "OLDEST", "IN FLIGHT", "DEAD", "CONSUMERS", "IN/S", "ACK/S"];
    let mut name_max = if width == usize::MAX { 2 * NAME_MAX } else { NAME_MAX };
    let mut shown = numbers.len();
    loop {
        let mut columns = vec![("NAME", Lean::Left)];
        columns.extend(numbers[..shown].iter().map(|of| (*of, Lean::Right)));
        columns.push(("STATE", Lean::Left));
        let mut rows: Vec<_> = queues.iter().map(|queue| row(queue, name_max)).collect();
        rows.iter_mut().for_each(|row| drop(row.drain(1 + shown..=numbers.len())));
        // Last, so that scripts find the other columns where they always are.
        if shows_size {
            columns.push(("ON DISK", Lean::Right));
            for (row, queue) in rows.iter_mut().zip(queues) {
                row.push(Cell::new(bytes(&queue["figures"]["bytes_on_disk"])));
            }
        }
        let lines = table::lines(&columns, &rows);
        match lines.iter().any(|line| console::measure_text_width(line) > width) {
            true if shown > 1 => shown -= 1,
            true if name_max > NAME_MIN => name_max -= 1,
            _ => return lines,
        }
    }
}

/// The view in at most `height` lines, as far as leaving out queues can do that.
pub(super) fn lines(look: &Value, height: usize, width: usize) -> Vec<String> {
    let mut lines = gauges(&look["node"]);
    // Alerts leave half of the free lines to the queues. The other lines are a gap, two for the table, and the count of alerts.
    let alerts_max = (height.saturating_sub(lines.len() + 4) / 2).clamp(1, ATTENTION_MAX);
    lines.extend(attention(all(&look["attention"]), alerts_max));
    lines.extend((!lines.is_empty()).then(String::new));
    let queues = all(&look["queues"]);
    let queues = &queues[..queues.len().min(height.saturating_sub(lines.len() + 2))];
    lines.extend(table(queues, width, look["sort"] == "size"));
    let total = count(look["total"].as_u64().unwrap_or(0), "queue");
    lines.push(format!("{} of {total}, by {}", queues.len(), text(&look["sort"])));
    lines
}

/// The view for a terminal of so many rows and columns, if it is one. `stale_for` is how long the broker has not answered.
pub(super) fn frame(
    look: &Value,
    size: Option<(u16, u16)>,
    stale_for: Option<Duration>,
) -> Vec<String> {
    let stale = stale_for.map(|time| {
        styled(
            BAD,
            format_args!("The broker does not answer. This view is {} s old.", time.as_secs()),
        )
    });
    let Some((height, width)) = size else {
        return stale.into_iter().chain(lines(look, usize::MAX, usize::MAX)).collect();
    };
    let title =
        stale.unwrap_or_else(|| format!("{}   s: order   q: quit", styled(BOLD, "Plimsoll")));
    // The last row stays empty, or the terminal would scroll.
    let height = usize::from(height).saturating_sub(1);
    // The last column too: erasing the rest of a full line would erase it.
    let width = usize::from(width).saturating_sub(1);
    let all = [title].into_iter().chain(lines(look, height.saturating_sub(1), width)).take(height);
    all.map(|line| console::truncate_str(&line, width, "…").into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_state_stays_in_sight_in_a_narrow_terminal() {
        let figures = json!({ "concerns": ["retrying", "no_consumer"] });
        let look = json!({ "queues": [{ "name": "n".repeat(29), "figures": figures }] });
        for width in [50, 80, 120] {
            let frame = frame(&look, Some((24, width)), None);
            assert!(frame[2].contains("retrying, no consumer"), "{frame:?}");
        }
    }

    #[test]
    fn alerts_leave_room_for_queues_in_a_short_terminal() {
        let alerts = vec![json!({ "detail": "failed" }); 9];
        let look = json!({ "attention": alerts, "queues": vec![json!({}); 9], "total": 9 });
        let frame = frame(&look, Some((10, 80)), None);
        assert!(
            frame[3].contains("and 7 more that") && frame[8].starts_with("2 of 9"),
            "{frame:?}"
        );
    }

    #[test]
    fn queues_that_are_sorted_by_size_show_their_sizes() {
        let queue = json!({ "name": "mail", "figures": { "bytes_on_disk": 300 << 20 } });
        let shown = |sort, width| {
            frame(&json!({ "queues": [queue], "sort": sort }), Some((24, width)), None).remove(2)
        };
        for width in [50, 120] {
            assert!(shown("size", width).ends_with("300 MiB"), "{}", shown("size", width));
        }
        assert!(!shown("ready", 120).contains("MiB"));
    }

    #[test]
    fn a_frame_fits_its_terminal_and_text_moves_no_cursor() {
        let figures = json!({ "concerns": ["no_consumer"], "oldest_ready_ms": 150_000 });
        let queue =
            json!({ "name": "注".repeat(80), "messages": { "ready": 7 }, "figures": figures });
        let item = json!({ "queue": "a\u{9b}2J\u{202e}", "detail": "\u{1b}[2J\r\nfailed" });
        let look =
            json!({ "attention": [item], "queues": vec![queue; 50], "total": 50, "sort": "rate" });
        let plain = |lines: Vec<String>| lines.join("\n").replace("\u{1b}[0m", "");
        let small = frame(&look, Some((10, 60)), None);
        assert_eq!(small.len(), 9);
        assert!(small.iter().all(|line| console::measure_text_width(line) < 60));
        assert!(small[8].starts_with("4 of 50 queues, by rate"), "{small:?}");
        let whole = plain(lines(&look, usize::MAX, usize::MAX));
        assert!(whole.contains("2 min") && whole.contains("no consumer"), "{whole}");
        assert!(
            !whole.contains("\u{1b}[2J") && !whole.contains(['\u{9b}', '\r', '\u{202e}']),
            "{whole:?}"
        );
    }
}
