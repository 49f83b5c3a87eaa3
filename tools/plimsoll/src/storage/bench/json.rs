//! A report for programs.

use super::report::{Report, rate};
use super::turns::{Case, Group};
use super::verdict::{Disk, about};
use serde_json::{Value, json};

/// The object.
pub(crate) fn report(report: &Report) -> Value {
    let machine = &report.machine;
    let (mount, device) = (machine.mount.as_ref(), &machine.device);
    let group = |group| report.of(group).map(|case| row(report, case)).collect::<Vec<Value>>();
    let measured = |group| report.of(group).next().is_some();
    let disk = measured(Group::Ways).then(|| {
        json!({
            "ways": group(Group::Ways),
            "parallel": group(Group::Parallel),
            "sequential": group(Group::Sequential),
        })
    });
    let engine = report.engine.map(|engine| {
        json!({
            "commits_by": engine.commits_by,
            "delayed_ms": u64::try_from(engine.delayed.as_millis()).unwrap_or(u64::MAX),
            "cases": group(Group::Engine),
        })
    });
    let bucket = |bucket: &super::stats::Bucket| {
        json!({
            "from_us": micros(bucket.from), "to_us": bucket.to.map(micros), "count": bucket.count,
        })
    };
    let usage = &report.usage;
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "kernel": machine.kernel,
        "cpus": machine.cpus,
        "file_system": {
            "type": mount.map(|mount| &mount.kind),
            "journal": machine.journal,
            "options": mount.map(|mount| &mount.options),
            "total_bytes": report.space.total,
            "free_bytes": report.space.available,
        },
        "device": {
            "logical_block_bytes": device.logical_block,
            "physical_block_bytes": device.physical_block,
            "write_cache": device.write_cache,
            "fua": device.fua,
            "rotational": device.rotational,
        },
        "seconds": round(report.spent.as_secs_f64(), 1e2),
        "rounds": report.rounds,
        "turn_ms": round(report.turn.as_secs_f64() * 1e3, 1e2),
        "machine": {
            "cpus": usage.cpus,
            "cpu_percent": usage.cpu_percent,
            "memory_total_bytes": usage.memory_total,
            "memory_available_bytes": usage.memory_available,
        },
        "process": {
            "cpu_percent": usage.own_cpu_percent,
            "resident_bytes": usage.resident,
            "memory_used_bytes": report.engine.map(|engine| engine.memory_used),
            "memory_limit_bytes": report.engine.map(|engine| engine.memory_limit),
            "open_files": usage.open_files,
            "open_files_max": usage.open_files_max,
        },
        "quiet": report.quiet.map(|quiet| quiet.is_quiet()),
        "others_share": report.quiet.map(|quiet| round(quiet.others, 1e4)),
        "steal_share": report.quiet.map(|quiet| round(quiet.steal, 1e4)),
        "disk": disk,
        "engine": engine,
        "sync_histogram": report.histogram().iter().map(bucket).collect::<Vec<Value>>(),
        "meaning": report.meaning(),
        "broker": report.disk().map(broker),
    })
}

fn broker(disk: Disk) -> Value {
    let loads = disk.rates().map(|rates| {
        json!({
            "what": rates.load.name,
            "limited_by": rates.cause().name(),
            "messages_per_second": about(rates.lowest()),
            "by_latency": about(rates.by_latency),
            "by_requests": about(rates.by_requests),
            "by_bytes": about(rates.by_bytes),
        })
    });
    json!({
        "write_us": micros(disk.write_nanos),
        "requests_per_second": disk.requests_per_second.round(),
        "bytes_per_second": disk.bytes_per_second.round(),
        "loads": loads,
    })
}

fn row(report: &Report, case: &Case) -> Value {
    let found = case.latencies.percentiles();
    let (beside, ratio) = (report.beside(case), report.ratio(case));
    let per_second = |case| rate(case).map(|rate| round(rate.median, 1e2));
    json!({
        "what": case.what,
        "file": case.file,
        "bytes": case.bytes,
        "threads": case.threads,
        "supported": case.work.is_ok(),
        "why_not": case.work.as_ref().err(),
        "per_second": per_second(case),
        "samples": found.samples,
        "p50_us": found.p50.map(micros),
        "p90_us": found.p90.map(micros),
        "p99_us": found.p99.map(micros),
        "p999_us": found.p999.map(micros),
        "max_us": found.max.map(micros),
        "beside": beside.map(|beside| &beside.what),
        "beside_per_second": beside.and_then(per_second),
        "ratio": ratio.map(|ratio| round(ratio.median, 1e4)),
        "ratio_spread": ratio.map(|ratio| round(ratio.spread, 1e4)),
    })
}

fn micros(nanos: u64) -> f64 {
    round(nanos as f64 / 1e3, 1e2)
}

/// To so many parts of one.
fn round(value: f64, parts: f64) -> f64 {
    (value * parts).round() / parts
}
