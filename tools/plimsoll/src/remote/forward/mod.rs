//! `plimsoll forward`. `request` makes a request of a message, `verdict` judges the response, and `call` does both for one delivery.

mod call;
mod options;
mod request;
mod verdict;

use crate::output::failure::Failure;
use crate::output::{duration, numbers};
use crate::remote::{self, Remote};
use crate::{output, signals};
use call::{Caller, Report};
use clap::Args;
use http::HeaderName;
use plimsoll_client::{Client, Target, Throttle};
use request::Template;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};

/// How often it looks whether the broker is lost.
const LOOK: Duration = Duration::from_secs(2);

/// Post each message of a queue to a URL: a worker without code
///
/// A response of 2xx acknowledges the message. A 429 holds it for as long as the API asks, and uses no attempt. A 5xx, a 408 or
/// no response retries it with back-off. Any other status makes it dead. Calls also pause when the API's rate headers say that
/// none remain. Prints a line for each delivery, and runs until SIGINT or SIGTERM, also if the broker restarts.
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
    /// A throttle that all its workers share, with one or more limits; by=HEADER counts each value of a message's header apart.
    /// Can be given several times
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
    #[command(flatten, next_help_heading = "The broker")]
    remote: Remote,
}

impl Forward {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let target = Target::new(&self.target, self.target_ca_file.clone())?;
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
        let keys = view.throttles.iter().map(|of| &of.throttle).chain(&self.throttle);
        let key = keys.flat_map(|of| of.key.clone()).collect();
        let caller = Arc::new(Caller::new(target, template, self.timeout, view.settings, key));
        // The credit is the bound on calls at once. Nothing is fetched ahead, because a throttle counts deliveries.
        let subscribe = queue.subscribe().credit(self.concurrency).consumer("forward");
        let throttles = self.throttle.iter().cloned();
        let mut messages = throttles.fold(subscribe, |all, of| all.throttle(of)).await?;
        let (mut calls, mut looks, mut trouble) =
            (JoinSet::new(), tokio::time::interval(LOOK), None);
        let print = |done: Result<Report, JoinError>| {
            done.map(|report| report.print(&log, as_json))
                .map_err(|error| Failure::io("wait for", "a call", &error.into()))
        };
        let mut ended = Ok(());
        while ended.is_ok() {
            tokio::select! {
                biased;
                () = signal.notified() => break,
                Some(done) = calls.join_next() => ended = print(done),
                next = messages.next() => match next {
                    Some(Ok(delivery)) => drop(calls.spawn(Arc::clone(&caller).handle(delivery))),
                    Some(Err(error)) => ended = Err(error.into()),
                    None => break,
                },
                _ = looks.tick() => {
                    let now = messages.trouble();
                    if let (None, Some(reason)) = (&trouble, &now) {
                        output::note(format_args!("{}: {reason}; trying again", self.queue));
                    }
                    trouble = now;
                }
            }
        }
        messages.close().await;
        // A call that is cut off would be made again.
        while let Some(done) = calls.join_next().await {
            ended = ended.and(print(done));
        }
        ended
    }
}
