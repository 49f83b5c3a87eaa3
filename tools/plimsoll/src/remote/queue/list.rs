//! `plimsoll queue list`, `show` and `explain`.

use super::messages::labelled;
use crate::output::failure::Failure;
use crate::output::numbers::{count, size, thousands};
use crate::output::table::{self, Cell, Lean};
use crate::output::{self, BAD, BOLD, GOOD, ODD, styled};
use crate::remote::throttle;
use clap::Args;
use plimsoll_broker_core::service::Concern;
use plimsoll_client::{Client, Explained, QueueSettings, QueueSummary, QueueView, Totals, Waits};
use serde_json::{Value, json};

const COLUMNS: [(&str, Lean); 6] = [
    ("NAME", Lean::Left),
    ("READY", Lean::Right),
    ("IN FLIGHT", Lean::Right),
    ("DELAYED", Lean::Right),
    ("DEAD", Lean::Right),
    ("STATE", Lean::Left),
];

/// List all queues and how many messages they hold
///
/// Ready messages wait for a receiver, messages in flight are leased to one, delayed messages wait for their time, and dead
/// messages are not delivered any more. If the broker cannot read or write a queue, its state says why, and its numbers are
/// unknown. A topic delivers nothing itself, so its state says how many messages it keeps.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue list")]
pub(crate) struct List {}

impl List {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queues = client.queues().await?;
        if as_json {
            let queues: Vec<Value> = queues.iter().map(|queue| known(json!(queue))).collect();
            return output::line(json!(queues));
        }
        let concerns = client.concerns().await?;
        let row = |of: &QueueSummary| row(of, concerns.get(&of.name).map_or(&[], Vec::as_slice));
        table::print(&COLUMNS, queues.iter().map(row))?;
        // Too long for a cell: it names files and what is wrong with them.
        let troubled =
            queues.iter().filter_map(|queue| Some((&queue.name, queue.trouble.as_ref()?)));
        troubled.map(|(name, trouble)| (printable(name), printable(trouble))).try_for_each(
            |(name, trouble)| output::line(format_args!("{}: {trouble}", styled(BAD, name))),
        )
    }
}

/// The JSON of a queue, with null for numbers that the broker does not know.
fn known(mut queue: Value) -> Value {
    if queue.get("trouble").is_none() {
        return queue;
    }
    for name in ["depth", "bytes"] {
        queue.get_mut(name).map(Value::take);
    }
    let counts = queue.get_mut("messages").and_then(Value::as_object_mut);
    counts.into_iter().flatten().for_each(|(_, count)| *count = Value::Null);
    queue
}

fn row(queue: &QueueSummary, concerns: &[String]) -> Vec<Cell> {
    let is_known = queue.trouble.is_none();
    let number = |number| match (queue.topic, is_known) {
        (Some(_), _) => Cell::new("-"),
        (None, true) => Cell::new(thousands(number)),
        (None, false) => Cell::new("?"),
    };
    let messages = &queue.messages;
    let (style, state) = state(queue, concerns);
    vec![
        Cell::new(printable(&queue.name)),
        number(messages.ready),
        number(messages.in_flight),
        number(messages.delayed),
        number(messages.dead),
        Cell::styled(style, state),
    ]
}

fn state(queue: &QueueSummary, concerns: &[String]) -> (anstyle::Style, String) {
    if queue.trouble.is_some() {
        return (BAD, "trouble".to_owned());
    }
    let (style, words) = in_words(concerns);
    let topic = queue.subscription.as_ref().map(|own| &*own.topic);
    (style, words + &kind(queue.topic.map(|own| own.messages), topic))
}

/// What follows the state of a topic with so many messages, or of a subscription of a topic.
pub(crate) fn kind(messages: Option<u64>, topic: Option<&str>) -> String {
    match (messages, topic) {
        (Some(messages), _) => format!("; topic with {}", count(messages, "message")),
        (_, Some(topic)) => format!("; subscription of {}", printable(topic)),
        _ => String::new(),
    }
}

/// The broker counts waiting jobs and refused webhooks as `other`.
fn concerns(explained: &Explained) -> Vec<String> {
    let all = explained.receive.iter().chain(&explained.publish).chain(&explained.also);
    let other = all
        .map(|waits| &waits.reason)
        .find(|reason| matches!(reason.as_str(), "balance" | "jobs_wait" | "missed" | "webhook"));
    let name = |concern| other.filter(|_| concern == "other").unwrap_or(concern).clone();
    explained.concerns.iter().map(name).collect()
}

/// A queue's concerns, in the colour of the worst.
pub(crate) fn in_words(concerns: &[String]) -> (anstyle::Style, String) {
    let Some(worst) = concerns.first() else { return (GOOD, "ok".to_owned()) };
    let is_hard =
        serde_json::from_value(json!(worst)).is_ok_and(|of: Concern| of.level() == "hard");
    (if is_hard { BAD } else { ODD }, printable(&concerns.join(", ").replace('_', " ")))
}

/// Text in one line without control characters, which could do anything to a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(plimsoll_broker_core::name::is_disruptive, "\u{fffd}")
}

/// Show a queue: messages, throughput, settings, and why publishers or receivers wait
///
/// For a topic it also lists the subscriptions, each with its backlog and the messages that it has missed.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue show jobs")]
pub(crate) struct Show {
    /// The queue
    queue: String,
}

impl Show {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let view = queue.show().await?;
        let explained = match queue.explain().await {
            Ok(explained) => Some(explained),
            // The view says why already.
            Err(_) if view.summary.trouble.is_some() => None,
            Err(error) => return Err(error.into()),
        };
        if as_json {
            let mut view = known(json!(view));
            view["explain"] = json!(explained);
            return output::line(view);
        }
        let (style, state) =
            state(&view.summary, &explained.as_ref().map(concerns).unwrap_or_default());
        let name = styled(BOLD, printable(&view.summary.name));
        output::line(format_args!("{name}  {}", styled(style, state)))?;
        if let Some(trouble) = &view.summary.trouble {
            output::line(format_args!("  trouble     {}", printable(trouble)))?;
        }
        about(&view).iter().try_for_each(output::line)?;
        for active in &view.throttles {
            let (name, rule) = (printable(&active.throttle.name), throttle::rule(&active.throttle));
            output::line(format_args!("  throttle    {name}: {rule}"))?;
        }
        explained.iter().flat_map(reasons).try_for_each(output::line)?;
        subscriptions(&view.subscriptions)
    }
}

fn subscriptions(all: &[QueueSummary]) -> Result<(), Failure> {
    if all.is_empty() {
        return Ok(());
    }
    let mut columns = COLUMNS;
    (columns[0].0, columns[5]) = ("SUBSCRIPTION", ("MISSED", Lean::Right));
    let backlog = |queue: &QueueSummary| {
        let mut cells = row(queue, &[]);
        cells[5] = Cell::new(thousands(queue.subscription.as_ref().map_or(0, |own| own.missed)));
        if queue.paused {
            cells[0] = Cell::new(format!("{} (paused)", printable(&queue.name)));
        }
        cells
    };
    output::line("")?;
    table::print(&columns, all.iter().map(backlog))
}

/// Explain why a queue refuses publishes, or why its messages are not delivered
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue explain jobs")]
pub(crate) struct Explain {
    /// The queue
    queue: String,
}

impl Explain {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let explained = client.queue(&self.queue).explain().await?;
        if as_json {
            return output::line(json!(explained));
        }
        let (name, (style, state)) = (printable(&self.queue), in_words(&concerns(&explained)));
        output::line(format_args!("{}  {}", styled(BOLD, name), styled(style, state)))?;
        reasons(&explained).try_for_each(output::line)
    }
}

fn about(view: &QueueView) -> Vec<String> {
    let QueueView { settings, bytes, bytes_on_disk, waiting, published, delivered, acked, .. } =
        view;
    let messages = &view.summary.messages;
    let mut held = format!("{} ready", thousands(messages.ready));
    for (number, what) in [
        (messages.redelivered, "of them delivered before"),
        (
            messages.throttled,
            if view.throttled_whole { "of them throttled" } else { "or more throttled" },
        ),
        (messages.unclassified, "unclassified"),
        (messages.delayed, "delayed"),
        (messages.in_flight, "in flight"),
        (messages.dead, "dead"),
        (view.summary.subscription.as_ref().map_or(0, |own| own.missed), "missed"),
    ] {
        if number > 0 {
            held += &format!(", {} {what}", thousands(number));
        }
    }
    if let Some(topic) = view.summary.topic {
        held = format!("{} kept, from id {} on", thousands(topic.messages), topic.first_id);
    }
    let passed = view.totals.map(passed).unwrap_or_default();
    let mut size_held = size(*bytes);
    if view.summary.trouble.is_some() {
        (held, size_held) = ("unknown".to_owned(), "unknown".to_owned());
    }
    let balance =
        view.balance.map_or("unknown".to_owned(), |known| crate::balance::line(&json!(known)));
    let on_disk = match settings.subscription {
        Some(_) => "stored in its topic".to_owned(),
        None => format!("{} on disk", size(*bytes_on_disk)),
    };
    let mut since_start = format!("{} published", thousands(*published));
    if settings.topic.is_none() {
        let (delivered, acked) = (thousands(*delivered), thousands(*acked));
        since_start += &format!(", {delivered} delivered, {acked} acknowledged{passed}");
    }
    labelled([
        ("messages", Some(held)),
        ("balance", Some(balance)),
        ("size", Some(format!("{size_held}, {on_disk}"))),
        ("since start", Some(since_start)),
        ("waiting", settings.topic.is_none().then(|| count(*waiting, "receive"))),
        ("settings", Some(changed(settings))),
    ])
}

/// The rest of what happened to a queue's messages, where there is any.
fn passed(of: Totals) -> String {
    let all = [
        (of.nacked, "given back"),
        (of.expired, "leases expired"),
        (of.outlived, "expired"),
        (of.dead, "died"),
        (of.dropped, "dropped to make room"),
        (of.dead_trimmed, "deleted for max_dead"),
    ];
    let seen = all.into_iter().filter(|(number, _)| *number > 0);
    seen.map(|(number, what)| format!(", {} {what}", thousands(number))).collect()
}

/// The settings that are not the defaults, or whose defaults only the broker knows.
pub(super) fn changed(settings: &QueueSettings) -> String {
    let (all, defaults) = (json!(settings), json!(QueueSettings::default()));
    let fields = all.as_object().into_iter().flatten();
    let changed = fields.filter(|(name, value)| defaults.get(name) != Some(value));
    let written = changed.map(|(name, value)| match value {
        Value::String(text) if name == "on_enqueue" => {
            format!("{name}=({})", count(text.lines().count() as u64, "line"))
        }
        Value::String(text) => format!("{name}={text}"),
        value => format!("{name}={value}"),
    });
    let written: Vec<String> = written.collect();
    if written.is_empty() { "the defaults".to_owned() } else { printable(&written.join(" ")) }
}

fn reasons(of: &Explained) -> impl Iterator<Item = String> {
    let lists = [
        ("publishers wait", &of.publish),
        ("receivers wait", &of.receive),
        ("dead letters wait", &of.dead_letters),
        ("also", &of.also),
    ];
    lists.into_iter().flat_map(|(who, all)| all.iter().map(move |waits| reason(who, waits)))
}

fn reason(who: &str, waits: &Waits) -> String {
    let ends =
        waits.ends_in_ms.map(|ms| format!("; the wait may end in {:.1} s", ms as f64 / 1000.0));
    let who = match waits.reason.as_str() {
        // Here it is the other way round.
        "no_consumer" | "none_waiting" | "busy" | "retrying" | "target" | "group" => {
            "messages wait"
        }
        "jobs_wait" => "workers wait",
        _ => who,
    };
    let (reason, detail) = (styled(ODD, printable(&waits.reason)), printable(&waits.detail));
    format!("  {who}: {reason}: {detail}{}", ends.unwrap_or_default())
}
