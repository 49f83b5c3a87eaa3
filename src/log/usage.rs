//! What an open log's records take.

use super::Shared;
use super::state::Status;
use crate::segment::usage::{LogUsage, by_average, record_bytes};
use std::sync::{Arc, Weak};

impl Shared {
    /// `None` if the log has stopped. Blocks on the disk once for each file that was sealed before the log was opened.
    pub(crate) fn usage(&self) -> Option<LogUsage> {
        let state = self.peek();
        // A damaged log knows nothing of the files behind the damage.
        if matches!(state.status, Status::Stopped(_)) {
            return None;
        }
        let mut usage = LogUsage {
            live: state.journaled.bytes,
            saved: 0,
            waiting: state.retired.iter().map(|file| file.len()).sum(),
            pinned: state.pinned.iter().filter_map(Weak::upgrade).map(|file| file.len()).sum(),
        };
        // Weak, so that a truncation meanwhile can reuse the files.
        let files = state.segments.iter().map(Arc::downgrade).enumerate();
        let files = Vec::from_iter(files.map(|(at, file)| (file, state.end_of(at))));
        let truncated = state.truncated;
        drop(state);
        for (file, end) in files {
            let Some(file) = file.upgrade() else { continue };
            let (mut bytes, mut saved) = (file.held(), file.summary().saved);
            // Recovery does not read sealed files, and takes them for full.
            if file.durable() >= file.len() {
                let known = file.summary().record_bytes;
                let found = known.or_else(|| record_bytes(&*self.fs, &file.path, Some(end)));
                file.summary().record_bytes = found;
                (bytes, saved) = found.unwrap_or((bytes, saved));
            }
            let [gone, all] = [truncated.min(end), end].map(|to| to.0.saturating_sub(file.base.0));
            let waiting = by_average(bytes, gone, all);
            usage.waiting += waiting;
            usage.live += bytes - waiting;
            usage.saved += saved - by_average(saved, gone, all);
        }
        Some(usage)
    }
}
