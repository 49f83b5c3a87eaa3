//! The server of `--metrics-listen`.

use crate::output::{self, failure::Failure};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SCRAPES_MAX: usize = 16;
const SCRAPE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Server {
    listener: Option<TcpListener>,
    scrapes: JoinSet<()>,
}

impl Server {
    pub(crate) async fn bind(address: Option<SocketAddr>) -> Result<Self, Failure> {
        let Some(address) = address else { return Ok(Self::default()) };
        let failed = |error| Failure::io("listen on", address, &error);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        output::note(format_args!("metrics are at http://{address}/metrics"));
        Ok(Self { listener: Some(listener), ..Self::default() })
    }

    pub(crate) async fn accept(&mut self) -> TcpStream {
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

    pub(crate) fn answer(&mut self, stream: TcpStream, text: String) {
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
}
