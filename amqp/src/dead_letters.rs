//! Moves dead messages to their queue's dead-letter exchange. A copy is stored before the original is deleted, so a crash in between
//! gives two copies, and never none.

use crate::arguments::Asked;
use crate::envelope::Envelope;
use crate::exception::is_passing;
use crate::lock;
use crate::queues::{Queues, Site, Target};
use crate::server::stopped;
use crate::wire::{Property, Table, Value};
use plimsoll_broker_core::api::{DeadFilter, DeadMessage, DeadReason, NewMessage, Seq};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::QueueFlags;
use plimsoll_broker_core::service::{Error, EventKind};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How often all dead messages are tried, also those that had no route.
const ALL_EVERY: Duration = Duration::from_secs(60);
const PAGE: usize = 256;

#[derive(Debug)]
pub(crate) struct DeadLetters {
    watching: Once,
    /// The queues that a task works on. With each, the earliest time of death that its next pass must look at.
    moving: Mutex<BTreeMap<QueueName, Option<u64>>>,
}

impl Default for DeadLetters {
    fn default() -> Self {
        Self { watching: Once::new(), moving: Mutex::default() }
    }
}

impl DeadLetters {
    /// Listens for deaths from now on. A broker without a dead-letter exchange never does.
    pub(crate) fn watch(&self, queues: &Arc<Queues>) {
        let queues = Arc::clone(queues);
        self.watching.call_once(|| {
            tokio::spawn(async move {
                tokio::select! {
                    () = stopped(&queues.stopping) => {}
                    () = listen(&queues) => {}
                }
            });
        });
    }

    pub(crate) fn is_moving(&self, name: &QueueName) -> bool {
        lock(&self.moving).contains_key(name)
    }
}

async fn listen(queues: &Arc<Queues>) {
    loop {
        let (listener, until) =
            (queues.own.listen(&[EventKind::Dead], "").await, Instant::now() + ALL_EVERY);
        wake_all(queues);
        while let Ok(listener) = &listener
            && let Ok(Ok(events)) = timeout_at(until, listener.next()).await
        {
            for event in events.iter().filter_map(|text| text.parse::<serde_json::Value>().ok()) {
                if let Some(Ok(name)) = event["queue"].as_str().map(QueueName::new) {
                    // An event is sent once the death is durable.
                    wake(
                        queues,
                        &name,
                        event["at_ms"].as_u64().unwrap_or(0).saturating_sub(30_000),
                    );
                }
            }
        }
        if listener.is_err() {
            sleep(Duration::from_secs(1)).await;
        }
        tokio::task::yield_now().await;
    }
}

pub(crate) fn wake_all(queues: &Arc<Queues>) {
    let all = queues.service.topology(|topology| {
        let with_letters =
            topology.queues().filter(|(_, flags)| Asked(flags).dead_letters().is_some());
        Vec::from_iter(with_letters.map(|(name, _)| name.clone()))
    });
    all.iter().for_each(|name| wake(queues, name, 0));
}

fn wake(queues: &Arc<Queues>, name: &QueueName, since_ms: u64) {
    if !queues.service.leads(name)
        || !queues
            .service
            .topology(|of| of.queue(name).is_some_and(|of| Asked(of).dead_letters().is_some()))
    {
        return;
    }
    let mut moving = lock(&queues.dead_letters.moving);
    if let Some(next) = moving.get_mut(name) {
        *next = Some(next.map_or(since_ms, |next| next.min(since_ms)));
        return;
    }
    moving.insert(name.clone(), Some(since_ms));
    let (queues, name) = (Arc::clone(queues), name.clone());
    tokio::spawn(async move {
        let next = || {
            let mut moving = lock(&queues.dead_letters.moving);
            moving.get_mut(&name)?.take().or_else(|| moving.remove(&name)?)
        };
        while let Some(since_ms) = next() {
            if let Err(error) = pass(&queues, &name, since_ms).await {
                tracing::debug!(queue = %name, %error, "dead letters stay for now");
            }
        }
    });
}

/// Moves the messages that have died since then.
async fn pass(queues: &Queues, name: &QueueName, since_ms: u64) -> Result<(), Error> {
    let (filter, mut after) =
        (DeadFilter { since_ms: Some(since_ms), ..DeadFilter::default() }, None);
    let mut stays = None;
    while let Some(flags) = queues.flags(name).filter(|_| queues.service.leads(name)) {
        let filter = (since_ms > 0).then(|| filter.clone());
        let (page, _) = queues.own.dead(name, filter, after, PAGE).await?.result?;
        let (mut copies, mut moved) =
            (BTreeMap::<QueueName, Vec<(Seq, NewMessage)>>::new(), BTreeMap::new());
        let mut bytes = 0;
        after = page.next;
        for dead in &page.dead {
            // An operator may have redriven or deleted it.
            let Ok(view) = queues.own.message(name, dead.seq).await else { continue };
            let (message, targets) = match letter(queues, name, &flags, dead, &view.message.content)
            {
                Ok(letter) => letter,
                Err(why) => {
                    stays = Some(why);
                    continue;
                }
            };
            bytes += message.size();
            for (target, priority) in targets {
                copies
                    .entry(target)
                    .or_default()
                    .push((dead.seq, NewMessage { priority, ..message.clone() }));
            }
            if bytes > 1 << 20 {
                after = Some(dead.seq);
                break;
            }
        }
        for (target, copies) in copies {
            stays = store(queues, (name, &target), copies, &mut moved).await?.or(stays);
        }
        let moved =
            Vec::from_iter(moved.into_iter().filter_map(|(seq, is_whole)| is_whole.then_some(seq)));
        if !moved.is_empty() {
            queues.own.remove_moved(name, moved).await?;
        }
        if after.is_none() {
            break;
        }
    }
    // Only a look at all of them shows that none stays.
    let has_seen_all = since_ms == 0 || queues.own.show(name).await?.view.summary.counts.dead == 0;
    if stays.is_some() || has_seen_all {
        queues.service.note_letters_wait(name, stays);
    }
    Ok(())
}

/// Waits until a queue has taken these copies or cannot ever. Notes for each original whether all its copies so far are stored.
/// Returns why one is not.
async fn store(
    queues: &Queues,
    (source, target): (&QueueName, &QueueName),
    mut copies: Vec<(Seq, NewMessage)>,
    moved: &mut BTreeMap<Seq, bool>,
) -> Result<Option<String>, Error> {
    let (mut stays, mut waits) = (None, None);
    let refused = |why: &dyn Display| format!("queue {:?} refuses them: {why}", target.as_str());
    let mut note = |seq, refusal: Option<String>| {
        *moved.entry(seq).or_insert(true) &= refusal.is_none();
        stays = refusal.or(stays.take());
    };
    while !copies.is_empty() {
        let messages = copies.iter().map(|(_, message)| message.clone()).collect();
        let mut results = queues.store(&queues.own, target, messages).await.into_iter();
        copies.retain(|(seq, _)| match results.next() {
            Some(Err(error)) if is_passing(&error) => {
                waits = Some(refused(&error));
                true
            }
            Some(Ok(false)) => {
                note(*seq, Some(refused(&"it is full")));
                false
            }
            result => {
                note(*seq, result.and_then(Result::err).map(|error| refused(&error)));
                false
            }
        });
        if !copies.is_empty() {
            queues.service.note_letters_wait(source, waits.take());
            tokio::select! {
                () = sleep(Duration::from_secs(1)) => {}
                () = stopped(&queues.stopping) => return Err(Error::stopping()),
            }
        }
    }
    Ok(stays)
}

/// The copy of a dead message, and where it goes. Or why it stays.
fn letter(
    queues: &Queues,
    name: &QueueName,
    flags: &QueueFlags,
    dead: &DeadMessage,
    message: &NewMessage,
) -> Result<(NewMessage, Vec<Target>), String> {
    let short = |name: &QueueName| {
        name.as_str().strip_prefix(&flags.prefix).unwrap_or(name.as_str()).to_owned()
    };
    let (exchange, key) =
        Asked(flags).dead_letters().ok_or("the queue has no dead-letter exchange")?;
    let mut envelope = Envelope::of(message, &short(name));
    let deaths =
        note_death(&mut envelope, &short(name), dead).ok_or("a dead message cannot be read")?;
    exchange.clone_into(&mut envelope.exchange);
    if let Some(key) = key {
        key.clone_into(&mut envelope.key);
        envelope.properties.headers.iter_mut().for_each(|headers| headers.remove("CC"));
    }
    let (mut targets, _) = queues.route(&flags.prefix, &envelope).map_err(|why| why.text)?;
    targets.retain(|(target, _)| {
        !matches!(queues.site(target), Site::Stored) || queues.service.has_queue(target)
    });
    if targets.is_empty() {
        return Err(format!("exchange {exchange:?} has no route for the key {:?}", envelope.key));
    }
    targets.retain(|(target, _)| !is_endless(&deaths, &short(target)));
    if targets.is_empty() {
        return Err("they would go round a cycle in which nobody rejects them".to_owned());
    }
    Ok((envelope.message(message.payload.clone()).map_err(|why| why.text)?, targets))
}

fn text<'a>(death: &'a Table, name: &str) -> Option<&'a str> {
    death.get(name)?.as_text()
}

/// Whether a message would come back to a queue without a consumer having seen it since.
fn is_endless(deaths: &[Table], target: &str) -> bool {
    let mut unseen = deaths.iter().take_while(|death| text(death, "reason") != Some("rejected"));
    unseen.any(|death| text(death, "queue") == Some(target))
}

/// Counts a death in the header `x-death`, and returns its entries, the newest first.
fn note_death(envelope: &mut Envelope, queue: &str, dead: &DeadMessage) -> Option<Vec<Table>> {
    let reason = match dead.reason {
        DeadReason::Rejected => "rejected",
        DeadReason::Attempts => "delivery_limit",
        DeadReason::Expired => "expired",
        DeadReason::Dropped => "maxlen",
        DeadReason::Unreadable => return None,
    };
    let (keys, properties) = (envelope.keys(), &mut envelope.properties);
    let earlier = properties.header("x-death").and_then(Value::as_array).unwrap_or_default();
    let (same, others): (Vec<_>, Vec<_>) =
        earlier.iter().filter_map(Value::as_table).partition(|death| {
            text(death, "queue") == Some(queue) && text(death, "reason") == Some(reason)
        });
    let count = same.first().and_then(|death| death.get("count")?.as_integer()).unwrap_or(0);
    let mut death = Table::of([
        ("count", Value::integer(count.saturating_add(1))),
        ("reason", Value::text(reason)),
        ("queue", Value::text(queue)),
        ("time", Value::timestamp(dead.died_ms / 1_000)),
        ("exchange", Value::text(&envelope.exchange)),
        ("routing-keys", Value::array(keys.iter().map(|key| Value::text(key)))),
    ]);
    if let Some(expiration) = properties.text(Property::Expiration) {
        death.set("original-expiration", Value::text(expiration));
    }
    properties.set(Property::Expiration, None);
    let deaths = Vec::from_iter(std::iter::once(death).chain(others));
    let headers = properties.headers.get_or_insert_default();
    headers.set("x-death", Value::array(deaths.iter().map(Value::table)));
    for (part, value) in [("reason", reason), ("queue", queue), ("exchange", &envelope.exchange)] {
        if headers.get(&format!("x-first-death-{part}")).is_none() {
            headers.set(&format!("x-first-death-{part}"), Value::text(value));
        }
        headers.set(&format!("x-last-death-{part}"), Value::text(value));
    }
    Some(deaths)
}
