//! Connections, exchanges and bindings of AMQP.

use super::Text;
use crate::service::{Dropped, Service};
use std::sync::atomic::Ordering::Relaxed;

pub(super) fn write(text: &mut Text, service: &Service) {
    let all = service.amqp().map(|of| of.connections()).unwrap_or_default();
    let blocked = all.iter().filter(|of| of.blocked.is_some()).count();
    let (exchanges, bindings) = service.broker.topology().counts();
    for (name, help, value) in [
        ("amqp_connections", "Connections of AMQP now.", all.len()),
        ("amqp_blocked_connections", "Those whose publishes have waited for a second.", blocked),
        ("amqp_exchanges", "Exchanges, without the built-in ones.", exchanges),
        ("amqp_bindings", "Bindings.", bindings),
    ] {
        text.single(name, "gauge", help, value);
    }
    let help = "Publishes over AMQP that were not stored, and whose clients may not know that.";
    text.single("amqp_lost_publishes_total", "counter", help, service.lost.lock().count);
    let help = "Times that a consumer of a stream has gone on after deleted messages.";
    text.single("amqp_stream_gaps_total", "counter", help, service.lost.lock().gaps);
    let help =
        "Messages that AMQP has dropped as asked, and that no metric of a stored queue counts.";
    text.family("amqp_dropped_messages_total", "counter", help);
    for (reason, count) in Dropped::NAMES.into_iter().zip(&service.dropped) {
        text.sample("amqp_dropped_messages_total", &[("reason", reason)], count.load(Relaxed));
    }
}
