//! This process, under the names that all of Prometheus's client libraries use, and its allocator.

use super::Text;
use crate::machine::Usage;
use crate::task::spawn_blocking;
use plimsoll::fs::allocator_bytes;

pub(super) fn text(usage: &Usage) -> String {
    let mut text = Text(String::new(), "process");
    let (cpu, number) = (usage.own_cpu_time, |value: Option<u64>| value.map(|value| value as f64));
    for (name, kind, help, value) in [
        ("cpu_seconds_total", "counter", "Processor time used.", cpu.map(|of| of.as_secs_f64())),
        ("resident_memory_bytes", "gauge", "Memory in RAM.", number(usage.resident)),
        ("open_fds", "gauge", "Open file descriptors.", number(usage.open_files)),
        ("max_fds", "gauge", "The limit of file descriptors.", number(usage.open_files_max)),
        ("start_time_seconds", "gauge", "When it started, Unix time.", number(usage.started)),
    ] {
        value.inspect(|value| text.single(name, kind, help, value));
    }
    text.0
}

pub(super) async fn write_allocator(text: &mut Text) {
    let Ok(Some((used, free))) = spawn_blocking(allocator_bytes).await else {
        return;
    };
    text.single("allocator_used_bytes", "gauge", "Memory that the allocator has handed out.", used);
    let help = "Memory that the allocator holds for later use. It may still be resident.";
    text.single("allocator_free_bytes", "gauge", help, free);
}
