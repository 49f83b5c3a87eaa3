//! Signals, also for async code.

use crate::output::failure::Failure;
pub(crate) use plimsoll_log::signals::{Interrupt, on_hangup, on_interrupt};
use std::sync::Arc;
use tokio::sync::Notify;

/// As [`on_interrupt`], for a task to wait for. A signal that comes before anybody waits is kept.
pub(crate) fn interrupt_notice() -> Result<Arc<Notify>, Failure> {
    let signal = Arc::new(Notify::new());
    let told = Arc::clone(&signal);
    on_interrupt(move |_| told.notify_one())?;
    Ok(signal)
}
