//! The metrics of `--metrics-listen`.

use super::verdict::Verdict;
use crate::output::{self, failure::Failure};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use plimsoll_broker_core::service::MetricsText;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SCRAPES_MAX: usize = 16;
const SCRAPE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Metrics {
    listener: Option<TcpListener>,
    scrapes: JoinSet<()>,
    /// In the order of [`Verdict`].
    deliveries: [u64; 4],
}

impl Metrics {
    pub(super) async fn bind(address: Option<SocketAddr>) -> Result<Self, Failure> {
        let Some(address) = address else { return Ok(Self::default()) };
        let failed = |error| Failure::io("listen on", address, &error);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        output::note(format_args!("metrics are at http://{address}/metrics"));
        Ok(Self { listener: Some(listener), ..Self::default() })
    }

    pub(super) const fn count(&mut self, verdict: Verdict) {
        self.deliveries[verdict as usize] += 1;
    }

    pub(super) async fn accept(&mut self) -> TcpStream {
        let Some(listener) = &self.listener else { return pending().await };
        if self.scrapes.len() >= SCRAPES_MAX {
            self.scrapes.join_next().await;
        }
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return stream,
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    pub(super) fn answer(&mut self, stream: TcpStream, text: String) {
        let service = service_fn(move |request: Request<Incoming>| {
            let response = Response::builder()
                .header(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
            ready(match request.uri().path() {
                "/metrics" => response.body(text.clone()),
                _ => response.status(404).body("see /metrics\n".to_owned()),
            })
        });
        let serving =
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
        self.scrapes.spawn(async move { drop(timeout(SCRAPE_TIME, serving).await) });
    }

    pub(super) fn text(&self, queue: &str, remaining: Option<u64>, failures: u32) -> String {
        let (mut text, queue) = (MetricsText(String::new(), "plimsoll_forward"), ("queue", queue));
        text.family("target_remaining", "gauge", "Calls left of the target's tightest budget.");
        remaining.inspect(|calls| text.sample("target_remaining", &[queue], calls));
        text.family("target_failures", "gauge", "Calls that have failed since the last success.");
        text.sample("target_failures", &[queue], failures);
        text.family("deliveries_total", "counter", "Deliveries by result.");
        for (result, count) in ["done", "held", "failed", "rejected"].iter().zip(self.deliveries) {
            text.sample("deliveries_total", &[queue, ("result", result)], count);
        }
        text.0
    }
}
