//! What `GET /api/v1/node` tells of the machine and of the broker's process.

use broker_tests::served::Served;
use std::time::{Duration, Instant};

/// What each figure is held against is in `machine.rs` of the crate.
#[tokio::test(flavor = "multi_thread")]
async fn the_node_tells_what_machine_and_process_use_at_most_once_a_second() {
    let served = Served::new().await;
    let look = async || {
        let node = served.ask("GET", "/api/v1/node", "").await.json();
        (node["machine"].clone(), node["process"].clone(), node["data"][0]["memory"].clone())
    };
    let (machine, process, memory) = look().await;
    for name in ["cpus", "memory_total_bytes", "memory_available_bytes"] {
        assert!(machine[name].as_u64().unwrap() > 0, "{name}: {machine}");
    }
    for name in ["resident_bytes", "open_files", "open_files_max"] {
        assert!(process[name].as_u64().unwrap() > 0, "{name}: {process}");
    }
    assert_eq!(process["memory_limit_bytes"], memory["limit_bytes"]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (begun, mut seen) = (Instant::now(), Vec::new());
    for _ in 0..30 {
        let (machine, process, _) = look().await;
        assert!(machine["cpu_percent"].is_f64() && process["cpu_percent"].is_f64(), "{process}");
        seen.push((machine, process["open_files"].clone(), process["resident_bytes"].clone()));
    }
    seen.dedup();
    assert!(seen.len() as u64 <= begun.elapsed().as_secs() + 2, "{seen:?}");
}
