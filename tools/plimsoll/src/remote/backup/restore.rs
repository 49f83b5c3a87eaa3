//! `plimsoll backup restore`: sends a backup to a broker, a batch at a time.

use super::excess::Excess;
use super::file::Input;
use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::count;
use clap::Args;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll_broker_core::api::Band;
use plimsoll_broker_core::backup::{CHUNK, Frame, Record, Summary};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Change, Routing};
use plimsoll_client::{Advice, Client, Error};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For so long a step is repeated while the broker fails over or restarts.
const RETRY_FOR: Duration = Duration::from_secs(60);

/// Restore a backup into a running broker or cluster that has none of the backup's queues
///
/// The queues are not served until the whole file is stored and verified. After an interruption, run the same command again. The restored
/// queues are paused, because work that was done since the backup will be done again. If the broker has no queues, tokens, limits or rates
/// of its own, it also gets the backup's tokens, limits and rates.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll backup restore monday.backup --dry-run
  zstd -dc monday.backup.zst | plimsoll backup restore - --resume")]
pub(crate) struct Restore {
    /// The file, or - for standard input
    #[arg(required_unless_present = "abort")]
    file: Option<PathBuf>,
    /// Only the queues whose names begin with this prefix, and no tokens, limits or rates
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    queue: String,
    /// Check the file and the broker, count the messages that have expired, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Let the queues deliver at once, except queues that were paused at the time of the backup
    #[arg(long)]
    resume: bool,
    /// Add the age of the backup to all times, so that each delay and time to live has as long left as at the time of the backup
    #[arg(long)]
    shift_times: bool,
    /// Put a queue into this shard of a cluster
    #[arg(long, value_name = "QUEUE=N", value_parser = placement)]
    shard: Vec<(String, u8)>,
    /// Delete the queues that a restore has left unfinished
    #[arg(long, conflicts_with_all = ["file", "dry_run", "resume", "shift_times", "shard"])]
    abort: bool,
}

fn placement(text: &str) -> Result<(String, u8), &'static str> {
    let parsed = text
        .rsplit_once('=')
        .and_then(|(queue, shard)| Some((queue.to_owned(), shard.parse().ok()?)));
    parsed
        .filter(|(_, shard)| *shard < plimsoll_broker_core::logs::SHARDS)
        .ok_or("expected a queue and a shard from 0 to 7, such as jobs=3")
}

/// What is to be restored, as far as the file was read.
#[derive(Default)]
struct Plan {
    name: String,
    shift_ms: u64,
    /// The records of these, as they stand in the file.
    admin: Vec<u8>,
    queues: Vec<(QueueName, Vec<u8>)>,
    /// A subscription whose topic is left out.
    orphan: Option<QueueName>,
    routing: Vec<Change>,
    needs_tokens: bool,
    has_earlier_defaults: bool,
    bytes: u64,
    largest: usize,
    messages: u64,
    expired: u64,
    excess: Excess,
}

impl Plan {
    fn note(&mut self, options: &Restore, frame: &Frame<'_>, now_ms: u64) {
        let is_wanted = |queue: &QueueName| queue.as_str().starts_with(&options.queue);
        match &frame.record {
            Some(Record::Head(head)) => {
                self.name = format!("{}-{}{}", head.source, head.created_ms, options.queue);
                self.has_earlier_defaults =
                    ["0.2.", "0.3.", "0.4."].iter().any(|old| head.version.starts_with(old));
                self.shift_ms =
                    if options.shift_times { now_ms.saturating_sub(head.created_ms) } else { 0 };
            }
            Some(Record::Admin(admin)) if options.queue.is_empty() => {
                (self.admin, self.needs_tokens) = (frame.bytes.to_vec(), admin.needs_tokens);
            }
            Some(Record::Routing(routing)) => {
                let all = routing.clone().additions();
                self.routing.extend(all.filter(|of| of.is_within(&options.queue)));
            }
            Some(Record::Queue(queue)) if is_wanted(&queue.name) => {
                self.bytes = self.bytes.saturating_add(queue.bytes);
                self.excess.add_queue(queue);
                if queue.settings.subscribed_to().is_some_and(|topic| !is_wanted(topic)) {
                    self.orphan = Some(queue.name.clone());
                }
                let mut bytes = frame.bytes.to_vec();
                if self.has_earlier_defaults && queue.settings.has_earlier_max_dead() {
                    let mut queue = queue.clone();
                    queue.settings.max_dead = 0;
                    bytes.clear();
                    plimsoll_broker_core::backup::put(&mut bytes, &Record::Queue(queue), &[]);
                }
                self.queues.push((queue.name.clone(), bytes));
            }
            Some(Record::Message(message)) if is_wanted(&message.queue) => {
                (self.messages, self.largest) =
                    (self.messages + 1, self.largest.max(frame.payload.len()));
                self.excess.add_message(message, frame.payload.len(), now_ms - self.shift_ms);
                self.expired += u64::from(message.has_expired(now_ms - self.shift_ms));
            }
            _ => {}
        }
    }
}

/// Records of one queue that go in one request: messages of one lane, or schedules and results.
#[derive(Default)]
struct Batch {
    of: Option<(QueueName, Option<Band>)>,
    first: u64,
    records: Vec<u8>,
}

struct Sender<'a> {
    options: &'a Restore,
    client: &'a Client,
    plan: Plan,
    /// None before the check. Then it says whether an earlier try has stored everything.
    is_stored: Option<bool>,
    batch: Batch,
    /// How many records of each lane are in batches so far.
    sent: BTreeMap<(QueueName, Option<Band>), u64>,
    deleted: Vec<QueueName>,
}

impl Sender<'_> {
    async fn step(
        &self,
        step: &str,
        query: &[(&str, String)],
        records: &[u8],
    ) -> Result<Value, Error> {
        let query = [query, &[("backup", self.plan.name.clone())]].concat();
        self.repeat(|| self.client.restore_step(step, &query, Some(records.to_vec().into()))).await
    }

    /// Repeats a request for as long as the broker has no room, and for a while after other trouble that may pass.
    async fn repeat<T, F: Future<Output = Result<T, Error>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, Error> {
        let (mut until, mut has_told) = (Instant::now() + RETRY_FOR, false);
        loop {
            let error = match request().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            // Before the check, a wrong address is more likely than a restart.
            let is_broker = self.is_stored.is_some() || error.code().is_some();
            match error.advice() {
                Advice::Wait => until = Instant::now() + RETRY_FOR,
                Advice::Retry | Advice::Unknown if Instant::now() < until && is_broker => {}
                _ => return Err(error),
            }
            if !std::mem::replace(&mut has_told, true) {
                output::note(format_args!("the restore waits: {error}"));
            }
            sleep(error.refusal().map_or(Duration::from_millis(250), |of| of.retry_after)).await;
        }
    }

    /// Says whether an earlier try has stored everything.
    async fn check(&self) -> Result<bool, Failure> {
        let Plan { admin, queues, bytes, largest, .. } = &self.plan;
        let is_there = |name: &str| queues.iter().any(|(queue, _)| queue.as_str() == name);
        if let Some((name, _)) = self.options.shard.iter().find(|(name, _)| !is_there(name)) {
            return Err(Failure::usage(format!(
                "--shard names {name:?}, which is not among the queues to restore"
            )));
        } else if let Some(name) = &self.plan.orphan {
            return Err(Failure::usage(format!(
                "--queue covers subscription {:?}, but not its topic",
                name.as_str()
            )));
        } else if queues.is_empty() && !self.options.queue.is_empty() {
            return Err(Failure::usage(format!(
                "no queue of the backup begins with {:?}",
                self.options.queue
            )));
        } else if !self.options.shard.is_empty() && self.client.cluster().await?["node"].is_null() {
            return Err(Failure::usage("--shard needs a cluster, and this broker is in none"));
        }
        let query =
            [("queues", queues.len() as u64), ("bytes", *bytes), ("largest", *largest as u64)];
        let query = query.map(|(name, number)| (name, number.to_string()));
        let mut is_stored = self.step("/check", &query, admin).await?["stored"] == true;
        for some in queues.chunks(50) {
            let records = Vec::from_iter(some.iter().flat_map(|(_, record)| record).copied());
            is_stored |= self.step("/check", &query, &records).await?["stored"] == true;
        }
        Ok(is_stored)
    }

    /// Checks and declares the queues, unless that was done. Says whether messages are to be sent.
    async fn begin(&mut self) -> Result<bool, Failure> {
        if let Some(is_stored) = self.is_stored {
            return Ok(!is_stored);
        }
        let is_stored =
            self.check().await.map_err(|failure| failure.and("; nothing was changed"))?;
        self.is_stored = Some(is_stored);
        for (name, record) in self.plan.queues.iter().filter(|_| !is_stored) {
            let shard = self.options.shard.iter().find(|(queue, _)| queue == name.as_str());
            let mut query = Vec::from_iter(shard.map(|(_, shard)| ("shard", shard.to_string())));
            query.push(("resume", self.options.resume.to_string()));
            query.push(("shift_ms", self.plan.shift_ms.to_string()));
            self.step("", &query, record).await?;
        }
        Ok(!is_stored)
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let Batch { first, records, .. } = std::mem::take(&mut self.batch);
        if self.begin().await? && !records.is_empty() {
            let query =
                [("first", first.to_string()), ("shift_ms", self.plan.shift_ms.to_string())];
            self.step("", &query, &records).await?;
        }
        Ok(())
    }

    async fn send(&mut self, frame: Frame<'_>) -> Result<(), Failure> {
        let of = match frame.record {
            Some(Record::Message(message)) => (message.queue.clone(), Some(message.lane())),
            Some(Record::Result(outcome) | Record::Trace(outcome)) => (outcome.queue, None),
            Some(Record::Schedule(saved)) => (saved.queue, None),
            Some(Record::Unfinished(message)) => (message.queue, None),
            Some(Record::Deleted(deleted))
                if deleted.queue.as_str().starts_with(&self.options.queue) =>
            {
                self.deleted.push(deleted.queue);
                return Ok(());
            }
            _ => return Ok(()),
        };
        if !of.0.as_str().starts_with(&self.options.queue) {
            return Ok(());
        }
        if self.batch.of.as_ref() != Some(&of) || self.batch.records.len() >= CHUNK {
            self.flush().await?;
            (self.batch.first, self.batch.of) =
                (self.sent.get(&of).copied().unwrap_or(0), Some(of.clone()));
        }
        *self.sent.entry(of).or_default() += 1;
        self.batch.records.extend_from_slice(frame.bytes);
        Ok(())
    }

    /// Stores all of a file. With `is_planned` it was read before.
    async fn store(
        &mut self,
        mut input: Input,
        is_planned: bool,
        now_ms: u64,
    ) -> Result<Summary, Failure> {
        while input.fill()? {
            while let Some(frame) = input.frame()? {
                if !is_planned {
                    self.plan.note(self.options, &frame, now_ms);
                }
                self.send(frame).await?;
            }
        }
        let summary = input.finish()?;
        self.flush().await?;
        // Subscriptions come after their topics, and must go before them.
        for queue in self.deleted.iter().rev().filter(|_| self.is_stored == Some(false)) {
            self.delete(queue).await?;
        }
        self.store_routing().await?;
        Ok(summary)
    }

    async fn delete(&self, queue: &QueueName) -> Result<(), Error> {
        let queue = self.client.queue(queue.as_str());
        match self.repeat(|| queue.delete()).await {
            Err(error) if error.code() != Some("QUEUE_NOT_FOUND") => Err(error),
            _ => Ok(()),
        }
    }

    /// Says whether the broker has the tokens, limits and rates of the backup.
    async fn finish(&self) -> Result<bool, Failure> {
        // A cluster takes the tokens and serves the queues in one step.
        let is_atomic = !self.repeat(|| self.client.cluster()).await?["node"].is_null();
        let (query, tries) = ([("backup", self.plan.name.clone())], std::cell::Cell::new(0));
        let finish = || {
            tries.set(tries.get() + 1);
            self.client.restore_step("/finish", &query, Some(self.plan.admin.clone().into()))
        };
        match self.repeat(finish).await {
            // Those tokens have ended this login, so the try whose response was lost has got that far.
            Err(error) if error.status() == Some(401) && self.plan.needs_tokens => {
                let hint = "; run the same command again with a token of the backup";
                if is_atomic && tries.get() > 1 {
                    Ok(true)
                } else {
                    Err(Failure::from(error).and(hint))
                }
            }
            answer => Ok(answer?["admin"] == true),
        }
    }

    async fn store_routing(&self) -> Result<(), Failure> {
        let is_left = |of: &&Change| of.queue().is_none_or(|queue| !self.deleted.contains(queue));
        let all = Vec::from_iter(self.plan.routing.iter().filter(is_left).cloned());
        for some in all.chunks(50) {
            let routing = json!(Routing::from_iter(some.iter().cloned()));
            self.repeat(|| self.client.add_routing(&routing)).await?;
        }
        Ok(())
    }
}

impl Restore {
    async fn abort(&self, client: &Client) -> Result<u64, Failure> {
        let answer = client.restore_step("", &[("queue", self.queue.clone())], None).await?;
        Ok(answer["deleted"].as_u64().unwrap_or(0))
    }

    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let Some(path) = &self.file else {
            let deleted = self.abort(client).await?;
            let text = format!("deleted {}", count(deleted, "unfinished queue"));
            return output::line(if as_json {
                json!({ "deleted": deleted }).to_string()
            } else {
                text
            });
        };
        let (plan, is_stored, batch, sent, deleted) = Default::default();
        let mut sender = Sender { options: self, client, plan, is_stored, batch, sent, deleted };
        let (mut input, now_ms) = (Input::open(path, as_json)?, SystemClock.unix_millis());
        let is_planned = input.is_file || self.dry_run;
        if is_planned {
            let summary = input.verify(|frame| sender.plan.note(self, frame, now_ms))?;
            if self.dry_run {
                sender.check().await?;
                return self.report(&sender, &summary, None, as_json);
            }
            input = Input::open(path, as_json)?;
        }
        let summary = match sender.store(input, is_planned, now_ms).await {
            Ok(summary) => summary,
            Err(failure) if sender.is_stored != Some(false) => return Err(failure),
            // A stream shows its damage only when it gets there.
            Err(failure) if failure.exit() == Exit::Damage => {
                for (queue, _) in sender.plan.queues.iter().rev() {
                    sender.delete(queue).await?;
                }
                return Err(failure.and("; nothing was restored"));
            }
            Err(failure) => {
                return Err(failure
                    .and("; run the same command again to go on, or with --abort to give up"));
            }
        };
        self.report(&sender, &summary, Some(sender.finish().await?), as_json)
    }

    /// `has_admin` is none after a dry run.
    fn report(
        &self,
        sender: &Sender<'_>,
        summary: &Summary,
        has_admin: Option<bool>,
        as_json: bool,
    ) -> Result<(), Failure> {
        super::warn_of_damage(summary);
        let Plan { admin, needs_tokens, messages, expired, .. } = &sender.plan;
        let queues = (sender.plan.queues.len() - sender.deleted.len()) as u64;
        let excess = sender.plan.excess.found().filter(|of| !sender.deleted.contains(of.0));
        if as_json {
            let mut all = json!({ "queues": queues, "messages": messages, "expired": expired, "admin": has_admin });
            for (queue, setting, over) in excess {
                all["excess"][queue.as_str()][setting] = over.into();
            }
            return output::line(all);
        }
        for (queue, setting, over) in excess {
            output::note(format_args!(
                "queue {:?} is {over} above its {setting}; once resumed, it drops its oldest messages down to that limit",
                queue.as_str()
            ));
        }
        if *expired > 0 {
            let hint = if self.shift_times {
                ""
            } else {
                "; --shift-times keeps the messages that had not expired at the time of the backup"
            };
            output::note(format_args!(
                "{} of the backup expired{hint}",
                count(*expired, "message")
            ));
        }
        if has_admin == Some(false) && !admin.is_empty() {
            output::note("the broker was not empty, so it keeps its own tokens, limits and rates");
        }
        if has_admin == Some(true) && *needs_tokens {
            output::note(
                "the backup's tokens are restored, so every command now needs one of them, or the broker's admin token",
            );
        }
        if has_admin.is_some() && !self.resume && queues > 0 {
            output::note("the queues are paused; `plimsoll queue resume NAME` resumes a queue");
        }
        let done = if has_admin.is_some() { "restored" } else { "would restore" };
        let (queues, messages) = (count(queues, "queue"), count(*messages, "message"));
        output::line(format_args!(
            "{done} {queues} and {messages} as of {}",
            super::moment(summary.head.created_ms)
        ))
    }
}
