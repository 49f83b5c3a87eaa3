//! `plimsoll top`: the dashboard's overview in a terminal.

mod keys;
mod show;

use crate::output;
use crate::output::failure::Failure;
use crate::output::screen::Screen;
use crate::output::{duration, numbers};
use crate::remote::{self, Remote};
use crate::signals::Interrupt;
use clap::Args;
use console::Term;
use keys::Keys;
use plimsoll_client::Client;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ORDERS: [&str; 6] = ["trouble", "ready", "oldest", "rate", "size", "name"];
/// How often keys and signals are looked for.
const POLL: Duration = Duration::from_millis(30);

/// Watch a broker: its disks, what needs attention, and the queues in most trouble
///
/// On a terminal the view is updated in place: `s` changes the order and `q` quits. In a pipe or file, each update is a new block of text,
/// or with --json a new line. OLDEST is the age of the oldest ready message. IN/S and ACK/S are publishes and acknowledgements per second.
///
/// To show alerts and disks, the command needs a token with the right `watch`. For disks, the token must also have no prefix. The view
/// leaves out what the token does not allow.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll top
  plimsoll top --once --sort oldest --filter mail
  plimsoll top --once --json | jq '.queues[] | select(.figures.concerns != []) | .name'")]
pub(crate) struct Top {
    /// Print one view and end, for scripts
    #[arg(long)]
    once: bool,
    /// The order of the queues; `size` also adds the column ON DISK
    #[arg(long, default_value = "trouble", value_parser = ORDERS)]
    sort: String,
    /// List only queues whose names contain this text, in any case. Alerts are shown for all queues
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// How many queues to show at most, 1 to 1000. A terminal shows as many of them as fit
    #[arg(long, value_name = "N", default_value = "100", value_parser = numbers::within(1_usize, 1_000))]
    limit: usize,
    /// The time between two views
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration::within("100ms", "1h"))]
    interval: Duration,
    #[command(flatten)]
    remote: Remote,
}

/// Null for what the token does not allow.
fn if_allowed(answer: Result<Value, plimsoll_client::Error>) -> Result<Value, Failure> {
    match answer {
        Err(error) if error.status() == Some(403) => Ok(Value::Null),
        other => Ok(other?),
    }
}

impl Top {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        remote::run(self.remote.client(), async |client| {
            // A wrong address or token is told before the screen is taken.
            let first = self.look(client, &self.sort).await?;
            match (self.once, as_json) {
                (true, true) => output::line(first),
                (true, false) => {
                    show::lines(&first, usize::MAX, usize::MAX).iter().try_for_each(output::line)
                }
                (false, _) => self.watch(client, first, as_json).await,
            }
        })
    }

    async fn look(&self, client: &Client, sort: &str) -> Result<Value, Failure> {
        let filter = self.filter.as_deref().unwrap_or_default();
        let (list, node, attention) = tokio::join!(
            client.queue_figures(sort, filter, self.limit),
            client.node(),
            client.attention()
        );
        let list = list?;
        Ok(json!({
            "node": if_allowed(node)?,
            "attention": if_allowed(attention)?["items"],
            "sort": sort,
            "total": list["total"],
            "queues": list["queues"],
        }))
    }

    async fn watch(&self, client: &Client, mut look: Value, as_json: bool) -> Result<(), Failure> {
        let interrupt = Interrupt::watch()?;
        let mut screen = (!as_json).then(Screen::new).transpose()?;
        let terminal = || Term::stdout().size_checked().filter(|_| !as_json);
        let keys = terminal().and_then(|_| Keys::take());
        let mut order = ORDERS.iter().position(|name| *name == self.sort).unwrap_or(0);
        let mut answered = Instant::now();
        let mut is_stale = false;
        loop {
            match &mut screen {
                None if is_stale => output::note("the broker does not answer"),
                None => output::line(&look)?,
                Some(screen) => {
                    let stale_for = is_stale.then(|| answered.elapsed());
                    screen.draw(show::frame(&look, terminal(), stale_for))?;
                }
            }
            let mut wait = self.interval;
            let next = loop {
                let next = async {
                    sleep(wait).await;
                    tokio::time::timeout(Duration::from_secs(5), self.look(client, ORDERS[order]))
                        .await
                };
                match tokio::select! { next = next => Ok(next), key = key(keys.as_ref(), &interrupt) => Err(key) }
                {
                    Ok(next) => break next,
                    Err(b's') => (order, wait) = ((order + 1) % ORDERS.len(), Duration::ZERO),
                    Err(_) => return screen.map_or(Ok(()), Screen::close),
                }
            };
            // A broker that restarts is waited for.
            is_stale = !matches!(next, Ok(Ok(_)));
            if let Ok(Ok(next)) = next {
                (look, answered) = (next, Instant::now());
            }
        }
    }
}

/// Waits for `s` or `q`. A signal counts as `q`.
async fn key(keys: Option<&Keys>, interrupt: &Interrupt) -> u8 {
    while !interrupt.is_up() {
        match keys.and_then(Keys::pressed) {
            Some(key @ (b's' | b'q')) => return key,
            _ => sleep(POLL).await,
        }
    }
    b'q'
}
