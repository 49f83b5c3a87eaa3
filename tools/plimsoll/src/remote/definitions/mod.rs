//! `plimsoll definitions`: a broker's queues, limits and rates as a file for version control.

mod plan;
mod rabbitmq;
mod routing;
mod schedules;
mod shape;

use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::count;
use crate::remote::queue::{printable, warn};
use crate::remote::{self, Remote};
use crate::storage::text;
use clap::{Args, Subcommand};
use plan::{Change, Existing, File, Step};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll_amqp::import::{Export, Report};
use plimsoll_client::{Client, Counts, Grant, QueueSummary};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Export the queues, schedules, exchanges, limits and rates of a running broker as JSON, and apply such a file
///
/// The file has no messages. docs/operating/definitions.md describes it.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll definitions export > definitions.json
  plimsoll definitions apply definitions.json --dry-run
  plimsoll definitions apply definitions.json")]
pub(crate) enum Command {
    /// Print the queues, their schedules, the exchanges, and the persisted limits and rates as sorted JSON
    #[command(after_help = "Example:\n  plimsoll definitions export > definitions.json")]
    Export {
        /// Also print what each token allows, without its secret value
        #[arg(long)]
        tokens: bool,
    },
    Apply(Apply),
}

/// Change the broker so that it matches a file, and print the differences
///
/// The command checks the whole file first. A setting that a queue leaves out gets its default. A second run changes nothing.
///
/// The file may also be RabbitMQ's export of its definitions. The command then lists what it cannot import and why. For each user it also
/// prints a command that creates a token. docs/operating/rabbitmq-definitions.md describes that.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll definitions apply definitions.json --dry-run")]
pub(crate) struct Apply {
    /// The file; /dev/stdin for a pipe
    file: PathBuf,
    /// Change nothing; the exit code is 1 if something differs, or for RabbitMQ's export, if something cannot be imported
    #[arg(long)]
    dry_run: bool,
    /// For RabbitMQ's export of one virtual host: the virtual host to import it into [default: the file's, or /]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// Delete the queues, schedules, exchanges and bindings that the file does not name. Only empty queues can be deleted. If the file
    /// lacks a whole section, nothing of that kind is deleted
    #[arg(long)]
    prune: bool,
    /// Create the file's tokens that the broker lacks, and print their secret values
    #[arg(long)]
    tokens: bool,
    /// Revoke the tokens that the file's section of tokens does not have
    #[arg(long, requires = "tokens")]
    revoke: bool,
}

pub(crate) type Definitions = remote::Group<Command>;

impl Definitions {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        remote::run(self.remote.client(), async |client| match &self.command {
            Command::Export { tokens } => export(client, *tokens).await,
            Command::Apply(apply) => apply.run(client, &self.remote, as_json).await,
        })
    }
}

/// A queue that cannot be read has unknown counts.
fn is_empty(queue: &QueueSummary) -> bool {
    let is_kept = queue.topic.is_some_and(|topic| topic.messages > 0);
    queue.trouble.is_none() && queue.messages == Counts::default() && !is_kept
}

async fn queues(client: &Client) -> Result<BTreeMap<String, Existing>, Failure> {
    let mut all = BTreeMap::new();
    for QueueSummary { name, .. } in client.queues().await? {
        let mut view = match client.queue(&name).show().await {
            Err(error) if error.code() == Some("QUEUE_NOT_FOUND") => continue,
            view => {
                view.map_err(|error| Failure::from(error).within(format_args!("queue {name:?}: ")))?
            }
        };
        // That is a state of the queue, which nobody can declare.
        view.settings.unknown.remove("restoring");
        let settings = json!(view.settings);
        let (revision, is_empty) = (view.summary.revision, is_empty(&view.summary));
        all.insert(name, Existing { settings, revision, is_empty });
    }
    Ok(all)
}

fn is_valid(grant: &Grant) -> bool {
    grant.expires_ms.is_none_or(|end| SystemClock.unix_millis() < end)
}

async fn grants(client: &Client) -> Result<Vec<Grant>, Failure> {
    Ok(client.tokens().await?.into_iter().map(|token| token.grant).filter(is_valid).collect())
}

async fn export(client: &Client, with_tokens: bool) -> Result<(), Failure> {
    let mut file = json!({ "limits": {}, "rates": {} });
    for setting in client.settings().await? {
        match &*setting.source {
            "kept" => *plan::place(&mut file, &setting.name) = setting.value,
            "live" => output::note(format_args!(
                "{} is left out: its current value is not persisted",
                setting.name
            )),
            _ => {}
        }
    }
    let all = queues(client).await?.into_iter();
    file["queues"] =
        all.map(|(name, queue)| (name, plan::without_defaults(queue.settings))).collect();
    let schedules = schedules::fetch(client).await?;
    if !schedules.is_empty() {
        file["schedules"] = json!(schedules);
    }
    let routing = routing::fetch(client, true).await?;
    if routing != Default::default() {
        file["amqp"] = json!(routing);
    }
    if with_tokens {
        let mut tokens = Vec::from_iter(grants(client).await?.iter().map(plan::written));
        tokens.iter_mut().for_each(Value::sort_all_objects);
        tokens.sort_by_cached_key(Value::to_string);
        file["tokens"] = tokens.into();
    }
    file.sort_all_objects();
    output::line(format_args!("{file:#}"))
}

impl Apply {
    fn wrong(&self, why: &str) -> Failure {
        let name = self.file.display();
        Failure::usage(format!("{name}: {why}; nothing was changed")).with("file", name.to_string())
    }

    async fn plan_import(
        &self,
        client: &Client,
        export: &Export,
    ) -> Result<(Vec<Step>, Report), Failure> {
        if self.prune || self.tokens {
            return Err(self.wrong("--prune and --tokens are not for RabbitMQ's export"));
        }
        // Bindings need the right admin, and come last.
        if !self.dry_run {
            client.settings().await?;
        }
        let (queues, routing) = (queues(client).await?, routing::fetch(client, false).await?);
        let mut import = export.import(self.vhost.as_deref(), &routing);
        if client.amqp_connections().await?["enabled"] == false {
            import.report.note("the broker", "it does not listen for AMQP; start it with --amqp");
        }
        let is_cluster = !client.cluster().await?["node"].is_null();
        let steps = rabbitmq::check_room(&import, (&queues, &routing), is_cluster)
            .and_then(|()| rabbitmq::plan(&import, &queues));
        Ok((steps.map_err(|why| self.wrong(&why))?, import.report))
    }

    async fn plan(&self, client: &Client, text: &str) -> Result<Vec<Step>, Failure> {
        let wrong = |why: String| self.wrong(&why);
        let mut file = File::parse(text, &Value::Null);
        // The broker may be newer than this command.
        if file.as_ref().is_err_and(|why| why.contains("unknown field"))
            && let Some(known) = client.queue("").known_fields("QueueSettings").await
        {
            file = File::parse(text, &known);
        }
        let file = file.map_err(wrong)?;
        if self.vhost.is_some() {
            return Err(self.wrong("--vhost is only for RabbitMQ's export"));
        }
        let mut steps = Vec::new();
        // A token without the right admin can apply a file of queues.
        if !file.limits.is_empty() || !file.rates.is_empty() {
            let settings = client.settings().await?;
            let now = json!({ "limits": client.limits().await?, "rates": client.rates().await? });
            steps = file.plan_settings(&now, &settings).map_err(wrong)?;
        }
        let now = queues(client).await?;
        let prunes = |section| self.prune && file.has(section);
        steps.extend(file.plan_queues(&now, prunes("/queues")).map_err(wrong)?);
        let stays =
            |of: &str| file.queues.contains_key(of) || !prunes("/queues") && now.contains_key(of);
        if let Some(wanted) = &file.amqp {
            let (durable, all) =
                (routing::fetch(client, true).await?, routing::fetch(client, false).await?);
            let prune = ["/amqp/exchanges", "/amqp/bindings"].map(prunes);
            steps.extend(routing::plan(wanted, (&durable, &all), prune, stays).map_err(wrong)?);
            for name in durable.queues.keys().filter(|of| !wanted.queues.contains_key(*of)) {
                if prunes("/amqp/queues") && stays(name.as_str()) {
                    output::note(format_args!(
                        "queue {:?} keeps its flags: only deleting the queue removes them",
                        name.as_str()
                    ));
                }
            }
        }
        if let Some(wanted) = &file.schedules {
            let there = schedules::fetch(client).await?;
            steps.extend(schedules::plan(wanted, &there, self.prune, stays).map_err(wrong)?);
        }
        if self.tokens {
            let mut tokens = file.tokens.clone();
            tokens.retain(is_valid);
            steps.extend(plan::tokens(tokens.clone(), grants(client).await?));
            if self.revoke && file.has("/tokens") {
                steps.extend(plan::revocations(&tokens, client.tokens().await?).map_err(wrong)?);
            }
        } else if !file.tokens.is_empty() {
            output::note("the file's tokens are ignored without --tokens");
        }
        Ok(steps)
    }

    async fn take_all(
        &self,
        steps: &[Step],
        client: &Client,
        remote: &Remote,
        as_json: bool,
    ) -> Result<(), Failure> {
        let (mut client, mut batch_end, mut is_taken) = (client.clone(), 0, self.dry_run);
        for (done, step) in steps.iter().enumerate() {
            // The broker looks at all queues after each such request. The steps of a batch that fails go singly, to name the cause.
            if !self.dry_run && done >= batch_end {
                let (len, batch) = routing::batch(&steps[done..]);
                (batch_end, is_taken) =
                    (done + len, len > 1 && client.add_routing(&batch).await.is_ok());
            }
            let mut token = None;
            if !is_taken {
                let before = format!("; {} made before it", count(done as u64, "change"));
                let failed = |failure: Failure| {
                    failure.within(format_args!("{step}: ")).and(before).with("changed", done)
                };
                token = take(step, &mut client, remote).await.map_err(failed)?;
            }
            print(step, token, as_json)?;
        }
        Ok(())
    }

    async fn run(&self, client: &Client, remote: &Remote, as_json: bool) -> Result<(), Failure> {
        let text = text::read("definitions", &self.file, 256)?;
        if let Some(export) = Export::parse(&text).map_err(|why| self.wrong(&printable(&why)))? {
            let (steps, report) = self.plan_import(client, &export).await?;
            self.take_all(&steps, client, remote, as_json).await?;
            return rabbitmq::print(&report, steps.len() as u64, self.dry_run, as_json);
        }
        let steps = self.plan(client, &text).await?;
        self.take_all(&steps, client, remote, as_json).await?;
        match steps.len() as u64 {
            0 if !as_json => output::line("nothing differs"),
            found @ 1.. if self.dry_run => Err(Failure::new(
                Exit::Differs,
                format!("{} would be made", count(found, "change")),
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the text of a new token.
async fn take(
    step: &Step,
    client: &mut Client,
    remote: &Remote,
) -> Result<Option<String>, Failure> {
    let queue = client.queue(&step.name);
    match &step.change {
        Change::Keep(patch) if step.name == "limits" => drop(client.keep_limits(patch).await?),
        Change::Keep(patch) => drop(client.keep_rates(patch).await?),
        Change::Declare(settings) => warn(&queue.declare_json(settings).await?),
        Change::Update(patch, revision) => warn(&queue.update(patch, Some(*revision)).await?),
        Change::Delete => queue.delete_if_empty().await?,
        Change::Schedule(name, Some(new)) => drop(queue.set_schedule_json(name, new).await?),
        Change::Schedule(name, None) => drop(queue.delete_schedule(name).await?),
        Change::Routing(true, routing) => client.add_routing(routing).await?,
        Change::Routing(false, routing) => client.remove_routing(routing).await?,
        Change::Revoke(id) => drop(client.revoke_token(id).await?),
        Change::Token(grant) => {
            let made = client.create_token(grant).await?;
            if made.first {
                *client = remote.client().token(&made.token).build()?;
            }
            return Ok(Some(made.token));
        }
    }
    Ok(None)
}

fn print(step: &Step, token: Option<String>, as_json: bool) -> Result<(), Failure> {
    if as_json {
        let differs = step
            .differs
            .iter()
            .map(|(name, was, now)| (name.clone(), json!({ "from": was, "to": now })));
        let (action, differs) = (step.change.action(), Map::from_iter(differs));
        let mut line =
            json!({ "action": action, "name": step.name, "differs": differs, "token": token });
        if let Change::Schedule(name, _) = &step.change {
            line["schedule"] = json!(name);
        }
        return output::line(line);
    }
    output::line(printable(&step.to_string()))?;
    for (name, was, now) in &step.differs {
        let was = if was.is_null() { String::new() } else { format!("{was} -> ") };
        output::line(printable(&format!("  {name}: {was}{now}")))?;
    }
    token.map_or(Ok(()), |token| output::line(format_args!("  text: {token}")))
}
