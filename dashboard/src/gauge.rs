//! The load line: how full a device or the memory is, against the marks of its levels.

use crate::format::{bytes, duration};
use crate::text::line;
use maud::{Markup, html};
use plimsoll_broker::http::responses::{DataResponse, DiskResponse, MemoryResponse};

fn percent(part: u64, total: u64) -> String {
    format!("{:.2}%", (100.0 * part as f64 / total.max(1) as f64).min(100.0))
}

/// Sizes are attributes of an SVG, because the content security policy forbids `style`.
fn bar(level: &str, used: u64, total: u64, marks: &[(&str, u64)]) -> Markup {
    let share = |part| percent(part, total);
    html! {
        svg.gauge width="100%" height="30" role="img" aria-label={ (share(used)) " used" } {
            rect.track y="6" width="100%" height="18" rx="3" {}
            @for (level, from) in marks {
                rect class={ "zone " (level) } x=(share(*from)) y="6" width="100%" height="18" {}
            }
            rect class={ "load " (level) } y="6" width=(share(used)) height="18" rx="3" {}
            @for (level, from) in marks {
                line class={ "mark " (level) } x1=(share(*from)) x2=(share(*from)) y1="0" y2="30" {}
            }
        }
    }
}

/// One bar of a histogram.
pub(crate) fn share(part: u64, most: u64) -> Markup {
    html! {
        svg.run width="100%" height="12" aria-hidden="true" { rect.load width=(percent(part, most)) height="12" rx="2" {} }
    }
}

pub(crate) fn disk(disk: &DiskResponse, largest: &Markup) -> Markup {
    let (level, total) = (&*disk.level, disk.total_bytes);
    let free = disk.free_bytes;
    let lines =
        [("soft", disk.soft_bytes), ("hard", disk.hard_bytes), ("reserve", disk.reserve_bytes)];
    let marks = lines.map(|(level, free)| (level, total.saturating_sub(free)));
    html! {
        section.card.device {
            header {
                h2 { "Disk " span.quiet { (line(&disk.dirs.join(", "))) } }
                span class={ "badge " (level) } { (level) }
            }
            p {
                strong.large { (bytes(free)) } " free of " (bytes(total)) " · "
                @match (level, disk.hard_in_ms) {
                    ("hard" | "reserve", _) => strong { "full" },
                    (_, Some(ms)) => strong { "full in " (duration(ms)) },
                    (_, None) => span.quiet { "not filling up" },
                }
            }
            (bar(level, total.saturating_sub(free), total, &marks))
            ul.legend {
                @for (level, free) in lines { li class=(level) { (level) " below " (bytes(free)) } }
            }
            (largest)
        }
    }
}

/// What the bytes of a data directory are used for.
pub(crate) fn usage(data: &DataResponse) -> Markup {
    let Some(usage) = &data.usage else { return html! {} };
    let dir = data.disks.iter().flat_map(|disk| &disk.dirs).next().map_or("", String::as_str);
    let (parts, total) = (usage.parts(), usage.total_bytes);
    let before = |at: usize| parts[..at].iter().map(|(_, _, size)| size).sum();
    html! {
        section.card.usage {
            header { h2 { "Data directory " span.quiet { (line(dir)) } } }
            p { strong.large { (bytes(total)) } " on disk" }
            svg.gauge width="100%" height="30" aria-hidden="true" {
                @for (at, (name, _, size)) in parts.into_iter().enumerate() {
                    rect class=(name) x=(percent(before(at), total)) y="6" width=(percent(size, total)) height="18" {}
                }
            }
            ul.legend {
                @for (name, meaning, size) in parts {
                    li class=(name) { b { (bytes(size)) " " (name) } ": " (meaning) }
                }
            }
            @if usage.live_plain_bytes > usage.live_bytes {
                p.quiet { "The live records are compressed from about " (bytes(usage.live_plain_bytes)) "." }
            }
        }
    }
}

pub(crate) fn memory(memory: &MemoryResponse) -> Markup {
    let (used, limit) = (memory.used_bytes, memory.limit_bytes);
    let level = &*memory.level;
    let marks = [("soft", memory.soft_bytes), ("hard", memory.hard_bytes)];
    html! {
        section.card {
            header { h2 { "Memory" } span class={ "badge " (level) } { (level) } }
            p { strong.large { (bytes(used)) } " used of " (bytes(limit)) }
            (bar(level, used, limit, &marks))
            ul.legend {
                @for (level, from) in marks { li class=(level) { (level) " above " (bytes(from)) } }
            }
            p.largest { "Limit: " (line(&memory.limit_from)) }
        }
    }
}
