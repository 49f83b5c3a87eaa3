//! `plimsoll forward`. `request` makes a request of a message, `verdict` judges the response, `breaker` pauses the calls to a
//! failing API, and `call` joins them.

mod breaker;
mod call;
mod job;
mod metrics;
mod options;
mod proxy;
mod request;
mod vendors;
mod verdict;

use crate::output::failure::Failure;
use crate::output::{duration, numbers};
use crate::remote::{self, Remote};
use crate::{output, signals};
use call::{Caller, Event};
use clap::Args;
use http::HeaderName;
use metrics::Metrics;
use plimsoll_client::{Client, Target, Throttle};
use request::Template;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinError;
use tokio::time::timeout;

/// How often it looks whether the broker is lost.
const LOOK: Duration = Duration::from_secs(2);
/// How long it waits for deliveries before it stops. One that is cut off would use an attempt.
const ON_THE_WAY: Duration = Duration::from_millis(500);

/// Post each message of a queue to a URL: a worker without code
///
/// The HTTP status of the response decides what happens to the message. 2xx acknowledges the message. After a rate limit, a refused
/// connection, 401 to 405, 407, 410 or 503 the message waits, and uses no attempt. 400, 409, 413, 415 and 422 make it dead. Anything else
/// uses an attempt. When five messages fail in a row, calls pause, and the command probes the API with one call at a time. Calls go through
/// the proxy of https_proxy or http_proxy, except as no_proxy says. Prints a line for each call, and runs until SIGINT or SIGTERM, also if
/// the broker restarts.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll forward mails http://127.0.0.1:8000/send
  plimsoll forward mails https://api.example.com/send --header Authorization=@key.txt --throttle mail-api=9/100ms
  plimsoll forward syncs https://api.example.com/sync --pass-header customer --throttle crm=100/1m,by=customer")]
pub(crate) struct Forward {
    /// The queue
    queue: String,
    /// Where to post: http:// or https://
    #[arg(value_name = "URL")]
    target: String,
    /// How many calls at once, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = numbers::within::<usize>(1, 1000))]
    concurrency: usize,
    /// How long a call may take, 100ms to 1h
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::within("100ms", "1h"))]
    timeout: Duration,
    /// A throttle with one or more limits, shared by all workers that declare it; by=HEADER counts separately for each value of that
    /// message header. Can be given several times
    #[arg(long, value_name = "NAME=COUNT/TIME[,by=HEADER]", value_parser = options::throttle)]
    throttle: Vec<Throttle>,
    /// A header for every request; can be given several times. NAME=@FILE reads a secret value from a file
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Send this header of the message along; can be given several times
    #[arg(long, value_name = "NAME", value_parser = options::header_name)]
    pass_header: Vec<HeaderName>,
    /// For the URL, trust the certificates in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    target_ca_file: Option<PathBuf>,
    /// Statuses that are always the message's fault, even if all messages get them, such as 400,404 or 4xx. A 5xx or 408 then uses an
    /// attempt, and any other makes the message dead. These statuses never pause the calls. A call without a response counts as 408
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = options::statuses)]
    message_error: Vec<RangeInclusive<u16>>,
    /// The longest wait between probes of a failing API, 100ms to 1h [default: 30s, or more under a slow throttle]
    #[arg(long, value_name = "TIME", value_parser = duration::within("100ms", "1h"))]
    probe_interval: Option<Duration>,
    /// Serve /metrics for Prometheus on this address, without a token
    #[arg(long, value_name = "IP:PORT")]
    metrics_listen: Option<SocketAddr>,
    #[command(flatten, next_help_heading = "The broker")]
    remote: Remote,
}

impl Forward {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let target =
            Target::new(&self.target, self.target_ca_file.clone(), proxy::of(&self.target)?)?;
        let fixed = self.header.iter().map(|text| options::header(text));
        let fixed = fixed.collect::<Result<_, _>>()?;
        let template = Template::new(&self.queue, fixed, self.pass_header.clone());
        remote::run(self.remote.client(), async |client| {
            self.forward(client, target, template, as_json).await
        })
    }

    async fn forward(
        &self,
        client: &Client,
        target: Target,
        template: Template,
        as_json: bool,
    ) -> Result<(), Failure> {
        let signal = signals::interrupt_notice()?;
        let log = output::Log::start(as_json)?;
        let queue = client.queue(&self.queue);
        let view = queue.show().await?;
        let mut caller = Caller::new(self, target, template, view);
        let mut server = remote::metrics::Server::bind(self.metrics_listen).await?;
        let mut metrics = Metrics::default();
        // The credit is the bound on calls at once. Nothing is fetched ahead, because a throttle counts deliveries.
        let subscribe = queue.subscribe().credit(self.concurrency).consumer("forward");
        let throttles = self.throttle.iter().cloned();
        let mut messages = throttles.fold(subscribe, |all, of| all.throttle(of)).await?;
        let (mut looks, mut trouble) = (tokio::time::interval(LOOK), None);
        let handle = |caller: &mut Caller<'_>,
                      metrics: &mut Metrics,
                      event: Result<Event, JoinError>| {
            let event = event.map_err(|error| Failure::io("wait for", "a call", &error.into()))?;
            if let Some(report) = caller.handle(event) {
                metrics.count(report.result);
                report.print(&log, as_json);
            }
            Ok(())
        };
        let mut ended: Result<(), Failure> = Ok(());
        while ended.is_ok() {
            tokio::select! {
                biased;
                () = signal.notified() => break,
                Some(event) = caller.tasks.join_next() => ended = handle(&mut caller, &mut metrics, event),
                next = messages.next() => match next {
                    Some(Ok(delivery)) => caller.arrive(delivery),
                    Some(Err(error)) => ended = Err(error.into()),
                    None => break,
                },
                stream = server.accept() => {
                    let text = metrics.text(&self.queue, caller.remaining(), caller.failures);
                    server.answer(stream, text);
                }
                _ = looks.tick() => {
                    let now = messages.trouble();
                    if let (None, Some(reason)) = (&trouble, &now) {
                        output::note(format_args!("{}: {reason}; trying again", self.queue));
                    }
                    trouble = now;
                }
            }
        }
        let mut unread = Vec::new();
        while let Ok(Some(Ok(delivery))) = timeout(ON_THE_WAY, messages.next()).await {
            unread.push(delivery);
        }
        messages.close().await;
        caller.give_back(unread);
        // A call that is cut off would be made again.
        while let Some(event) = caller.tasks.join_next().await {
            ended = ended.and(handle(&mut caller, &mut metrics, event));
        }
        ended
    }
}
