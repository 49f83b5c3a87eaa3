//! Says why a publish takes long.

use super::printable;
use crate::output;
use plimsoll_client::Queue;
use std::sync::Once;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(2);

/// Waits for a publish. The first one that takes long gets a note, unless standard error is for JSON.
pub(super) async fn with_note<T>(
    queue: &Queue,
    as_json: bool,
    publish: impl Future<Output = T>,
) -> T {
    static NOTED: Once = Once::new();
    let note = async {
        tokio::time::sleep(PATIENCE).await;
        // The token may lack the right to ask, or the broker may be down.
        let explained =
            tokio::time::timeout(PATIENCE, queue.explain()).await.ok().and_then(Result::ok);
        let why = explained.and_then(|of| of.publish.into_iter().next());
        let why = why
            .map(|of| printable(&format!(" ({}: {})", of.reason, of.detail)))
            .unwrap_or_default();
        NOTED.call_once(|| {
            output::note(format_args!("the publish waits{why}; --timeout says for how long"))
        });
        std::future::pending().await
    };
    tokio::select! {
        biased;
        done = publish => done,
        never = note, if !as_json && !NOTED.is_completed() => never,
    }
}
