//! Numbers for Prometheus, in its text format 0.0.4.

mod activity;
mod amqp;
mod broker;
mod cluster;
mod jobs;
mod process;
mod queues;
mod rates;
mod storage;
mod throttles;

use super::Service;
use crate::access::Grant;
use crate::task::spawn_blocking;
use std::fmt::{Display, Write};
use std::sync::atomic::Ordering::Relaxed;

/// A response. The names of its metrics begin with the second field.
#[derive(Debug)]
pub struct Text(pub String, pub &'static str);

impl Default for Text {
    fn default() -> Self {
        Self(String::new(), "plimsoll")
    }
}

/// A label's value. The format has no escape for other control characters than a newline, so they are spelled out, as `\u{1b}`.
fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for character in value.chars() {
        match character {
            '\\' | '"' | '\n' => text.extend(character.escape_default()),
            _ if crate::name::is_disruptive(character) => {
                text.push('\\');
                text.extend(character.escape_unicode());
            }
            _ => text.push(character),
        }
    }
    text
}

impl Text {
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        let Self(text, prefix) = self;
        // Writing to a string does not fail.
        let _ = write!(text, "# HELP {prefix}_{name} {help}\n# TYPE {prefix}_{name} {kind}\n");
    }

    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels = labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escaped(value)));
        let labels = labels.collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        let _ = writeln!(self.0, "{}_{name}{labels} {value}", self.1);
    }

    fn single(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(name, &[], value);
    }
}

/// All of it, with the queues whose names begin with `prefix` if one is given. A disk that hangs holds it up for less
/// than a second.
pub(super) async fn text(service: &Service, grant: &Grant, prefix: Option<&str>) -> String {
    let mut text = Text::default();
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    text.family("build_info", "gauge", "1, with the version.");
    text.sample("build_info", &version, 1);
    let (broker, mut surveyed) = (&service.broker, service.broker.survey().await);
    throttles::write(&mut text, &broker.throttles_for(grant));
    let records = broker.job_records(grant);
    // Many names take milliseconds: not on a thread that carries publishes.
    text.0 += &spawn_blocking(move || jobs::text(&records)).await.unwrap_or_default();
    if !grant.covers_all() {
        std::sync::Arc::make_mut(&mut surveyed)
            .iter_mut()
            .for_each(super::Figures::conceal_stored_size);
        queues::write(&mut text, broker, &surveyed, grant, prefix).await;
        return text.0;
    }
    storage::write(&mut text, service);
    storage::write_usage(&mut text, broker).await;
    broker::write(&mut text, broker);
    queues::write(&mut text, broker, &surveyed, grant, prefix).await;
    activity::write(&mut text, broker, &surveyed);
    rates::write(&mut text, &broker.limiter().report());
    if let Some(cluster) = broker.cluster() {
        cluster::write(&mut text, service, cluster).await;
    }
    amqp::write(&mut text, service);
    text.0 += &process::text(&service.usage().await);
    process::write_allocator(&mut text).await;
    text.single(
        "http_connections",
        "gauge",
        "Connections now.",
        service.options.connections.open(),
    );
    let name = "memory_account_bytes";
    text.family(name, "gauge", "What the memory is used for, by the broker's estimate.");
    for (purpose, bytes) in service.memory_account().figures() {
        text.sample(name, &[("use", purpose)], bytes);
    }
    let free = service.budget.free();
    let help = "Memory left for the bodies of publishes.";
    text.single("http_body_budget_free_bytes", "gauge", help, free);
    text.single(
        "http_body_budget_bytes",
        "gauge",
        "Memory for the bodies of publishes.",
        service.budget.max(),
    );
    let help = "Bodies of publishes that waited unread, because their queue was behind.";
    text.single("http_bodies_waited_total", "counter", help, service.intake.waits.load(Relaxed));
    let help = "Requests with a token or session that is not valid.";
    text.single("failed_logins_total", "counter", help, service.logins.failed());
    let name = "tls_certificate_expiry_timestamp_seconds";
    text.family(name, "gauge", "When the certificate in use expires.");
    for certificate in &service.options.certificates {
        text.sample(name, &[("cert", certificate.name())], certificate.expires_ms() / 1_000);
    }
    text.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_break_out_of_its_label() {
        let mut text = Text::default();
        text.sample("queue_ready", &[("queue", "a\"} 9\nb\\"), ("x", "y")], 1);
        let whole = r#"plimsoll_queue_ready{queue="a\"} 9\nb\\",x="y"} 1"#;
        assert_eq!(text.0, format!("{whole}\n"));
    }
}
