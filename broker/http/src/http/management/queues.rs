//! The routes for queues, as far as Flower, KEDA and NServiceBus read them.

use super::{beginning_with, decoded, prefix};
use crate::api::Fault;
use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::name::QueueName;
use crate::service::{Caller, Figures, Operation, Service};
use regex_lite::RegexBuilder;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const PATTERN_MAX: usize = 256;

fn field(query: &str, name: &str) -> Option<String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    value.map(|value| decoded(&value.replace('+', " ")))
}

fn number(query: &str, name: &str) -> Result<Option<usize>, Problem> {
    let wrong = || Problem::invalid(format!("{name}: expected a whole number from 1 on"));
    field(query, name).map(|of| of.parse().ok().filter(|of| *of > 0).ok_or_else(wrong)).transpose()
}

/// Unknown counts are an error, because an autoscaler would stop all workers for a 0.
fn shown(
    service: &Service,
    consumers: &BTreeMap<QueueName, u64>,
    of: &Figures,
    vhost: &str,
    short: &str,
) -> Result<Value, Problem> {
    if let Some(why) = &of.summary.trouble {
        return Err(Fault::Unavailable(format!("queue {short:?}: {why}").into()).into());
    }
    let (counts, rate) = (&of.summary.counts, |at: usize| json!({ "rate": of.rates[at] }));
    let flags = service.topology(|all| all.queue(&of.summary.name).cloned());
    let durable = flags.as_ref().is_none_or(|of| of.durable);
    let mut flags = flags.unwrap_or_default();
    flags.arguments.0.retain(|name, _| !name.starts_with("x-plimsoll-"));
    let declared = flags.arguments.0.get("x-queue-type").and_then(Value::as_str);
    let (kind, ready) = match &of.summary.topic {
        Some(topic) => ("stream", topic.messages),
        None => (declared.unwrap_or("classic"), counts.ready),
    };
    Ok(json!({
        "name": short,
        "vhost": vhost,
        "type": kind,
        "state": "running",
        "durable": durable,
        "auto_delete": flags.auto_delete,
        "arguments": flags.arguments,
        // NServiceBus waits a minute for this.
        "effective_policy_definition": {},
        "messages": ready + counts.in_flight,
        "messages_ready": ready,
        "messages_unacknowledged": counts.in_flight,
        "consumers": consumers.get(&of.summary.name).unwrap_or(&of.consumers),
        "message_stats": { "publish_details": rate(0), "deliver_get_details": rate(1) },
    }))
}

/// `path` has the virtual host and the queue. Flower leaves the root's name empty.
pub(super) async fn answer(
    service: &Service,
    caller: &Caller,
    path: &str,
    query: &str,
) -> Result<Answer, Problem> {
    caller.check(Operation::Monitor, None)?;
    let (vhost, name) = path.split_once('/').unwrap_or((path, ""));
    let (vhost, name) = (decoded(vhost), Some(decoded(name)).filter(|name| !name.is_empty()));
    let prefix = prefix(&vhost);
    let vhost = if prefix.is_empty() { "/" } else { &vhost };
    let begin = format!("{prefix}{}", name.as_deref().unwrap_or_default());
    let limit = if name.is_some() { 1 } else { usize::MAX };
    if name.is_some() {
        caller.check(Operation::Monitor, Some(&QueueName::new(&begin).map_err(Fault::from)?))?;
    }
    let all = beginning_with(caller, begin, limit).await?;
    let consumers = caller.amqp_consumers().await;
    let mut all = all.iter().map(|of| (of, &of.summary.name.as_str()[prefix.len()..]));
    if let Some(name) = name {
        let missing = || Problem::new(Code::NotFound, format!("there is no queue {name:?}"));
        let (of, _) = all.find(|(_, short)| *short == name).ok_or_else(missing)?;
        return Ok(Answer::json(200, &shown(service, &consumers, of, vhost, &name)?));
    }
    let mut pattern = field(query, "name").unwrap_or_default();
    if pattern.len() > PATTERN_MAX {
        return Err(Problem::invalid(format!("name has at most {PATTERN_MAX} bytes")));
    } else if field(query, "use_regex").as_deref() != Some("true") {
        pattern = regex_lite::escape(&pattern);
    }
    let pattern = RegexBuilder::new(&pattern).case_insensitive(true).size_limit(32 << 10).build();
    let pattern = pattern.map_err(|why| Problem::invalid(format!("name: {why}")))?;
    let found = all.filter(|(_, short)| pattern.is_match(short));
    let found = found.map(|(of, short)| shown(service, &consumers, of, vhost, short));
    let found = found.collect::<Result<Vec<_>, _>>()?;
    let Some(page) = number(query, "page")? else { return Ok(Answer::json(200, &found)) };
    let size = number(query, "page_size")?.unwrap_or(100);
    let items = found.chunks(size).nth(page - 1).unwrap_or_default();
    let page_count = found.len().div_ceil(size);
    Ok(Answer::json(200, &json!({ "items": items, "page": page, "page_count": page_count })))
}
