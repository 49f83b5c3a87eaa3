//! Guards the logs of a node against damage, in the background: it scrubs them, repairs what that finds, and keeps the copies.

use super::background::{Task, new_failure};
use super::{copies, damage, parse_queue};
use crate::api::{Band, QueueId};
use crate::message::is_damaged;
use crate::task::spawn_blocking;
use plimsoll::{NewRecord, Node, Offset, Scrub};
use plimsoll_cluster::mirror::{Mirrors, parse_name};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The scrub leaves the disk to a start for so long.
const FIRST_REST: Duration = Duration::from_secs(1);
/// The shortest rest between two passes of a single broker, and of a node whose damage a replica can still repair.
const PAUSE: Duration = Duration::from_secs(600);
const CLUSTER_PAUSE: Duration = Duration::from_secs(5);
const COPY_EVERY: Duration = Duration::from_secs(5);

/// Is shown each damaged message that the scrub passes: its queue, lane, offset and record.
pub(crate) type Report = Arc<dyn Fn(QueueId, Band, Offset, NewRecord<'_>) + Send + Sync>;

/// Starts it. When the task is stopped, it brings the copies up to date once more.
pub(crate) fn start(
    node: &Node,
    period: Duration,
    mirrors: Option<Mirrors>,
    report: Report,
) -> Task {
    let node = node.clone();
    Task::start(move |mut stop| async move {
        let copying = async {
            let (mut is_stopped, mut has_failed) = (false, false);
            while !is_stopped {
                is_stopped = timeout(COPY_EVERY, &mut stop).await.is_ok();
                let node = node.clone();
                let Ok(updated) = spawn_blocking(move || copies::update(&node)).await else {
                    return;
                };
                if let Some(error) = new_failure(&mut has_failed, &updated) {
                    tracing::warn!(%error, "the second copy of the catalogue cannot be written");
                }
            }
        };
        tokio::select! { biased;
            () = copying => {}
            () = scrub(node.clone(), period, mirrors, report) => {}
        }
    })
}

async fn scrub(node: Node, period: Duration, mirrors: Option<Mirrors>, report: Report) {
    let pause = if mirrors.is_some() { CLUSTER_PAUSE } else { PAUSE };
    let (mut scrub, mut rest) = (Scrub::new(node.clone(), period, pause), FIRST_REST);
    loop {
        sleep(rest).await;
        let (node, mirrors, report) = (node.clone(), mirrors.clone(), Arc::clone(&report));
        let step = move || {
            let (found, rest) = scrub.step_with(|log, found| {
                if is_damaged(found.headers)
                    && let (name, base) = parse_name(log.name().as_str())
                    && let Some((queue, band)) = parse_queue(name)
                {
                    report(
                        queue,
                        band,
                        found.offset.plus(base),
                        NewRecord { headers: found.headers, payload: found.payload },
                    );
                }
            });
            match found {
                Some((log, found))
                    if mirrors.is_some_and(|mirrors| mirrors.repair(&log, &found)) => {}
                Some((log, _)) if copies::is_copy(log.name().as_str()) => {
                    drop(node.delete_log(log.name()))
                }
                Some((log, found)) => _ = damage::repair(&log, &found, Some(&node)),
                None => {}
            }
            (scrub, rest)
        };
        let Ok(next) = spawn_blocking(step).await else { return std::future::pending().await };
        (scrub, rest) = next;
    }
}
