//! The routes for queues of RabbitMQ's management API, as far as Flower and KEDA read them.

use super::answer::Answer;
use super::error::{Code, Problem};
use crate::api::Fault;
use crate::name::QueueName;
use crate::service::{Caller, Figures, Operation, Order, Selection};
use percent_encoding::percent_decode_str;
use regex_lite::RegexBuilder;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ROOT: &str = "/api/queues";
const PATTERN_MAX: usize = 256;

/// The virtual host and the queue that a path names, still percent-encoded. Flower leaves the root's name empty.
pub(super) fn named(path: &str) -> Option<(&str, Option<&str>)> {
    let rest = path.strip_prefix(ROOT)?;
    let rest = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
    Some(rest.split_once('/').map_or((rest, None), |(vhost, name)| (vhost, Some(name))))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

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
    consumers: &BTreeMap<QueueName, u64>,
    of: &Figures,
    vhost: &str,
    short: &str,
) -> Result<Value, Problem> {
    if let Some(why) = &of.summary.trouble {
        return Err(Fault::Unavailable(format!("queue {short:?}: {why}").into()).into());
    }
    let (counts, rate) = (&of.summary.counts, |at: usize| json!({ "rate": of.rates[at] }));
    Ok(json!({
        "name": short,
        "vhost": vhost,
        "messages": counts.ready + counts.in_flight,
        "messages_ready": counts.ready,
        "messages_unacknowledged": counts.in_flight,
        "consumers": consumers.get(&of.summary.name).unwrap_or(&of.consumers),
        "message_stats": { "publish_details": rate(0), "deliver_get_details": rate(1) },
    }))
}

pub(super) async fn queues(
    caller: &Caller,
    (vhost, name): (&str, Option<&str>),
    query: &str,
) -> Result<Answer, Problem> {
    caller.check(Operation::Monitor, None)?;
    let (vhost, name) = (decoded(vhost), name.map(decoded));
    let (vhost, prefix) = match vhost.strip_prefix('/').unwrap_or(&vhost) {
        "" => ("/", String::new()),
        short => (&*vhost, format!("{short}/")),
    };
    let begin = format!("{prefix}{}", name.as_deref().unwrap_or_default());
    let limit = if name.is_some() { 1 } else { usize::MAX };
    if name.is_some() {
        caller.check(Operation::Monitor, Some(&QueueName::new(&begin).map_err(Fault::from)?))?;
    }
    let wanted =
        Selection { prefix: begin, part: String::new(), order: Order::Name, offset: 0, limit };
    let (all, _) = caller.survey(wanted).await?;
    let consumers = caller.amqp_consumers().await;
    let mut all = all.iter().map(|of| (of, &of.summary.name.as_str()[prefix.len()..]));
    if let Some(name) = name {
        let missing = || Problem::new(Code::NotFound, format!("there is no queue {name:?}"));
        let (of, _) = all.find(|(_, short)| *short == name).ok_or_else(missing)?;
        return Ok(Answer::json(200, &shown(&consumers, of, vhost, &name)?));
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
    let found = found.map(|(of, short)| shown(&consumers, of, vhost, short));
    let found = found.collect::<Result<Vec<_>, _>>()?;
    let Some(page) = number(query, "page")? else { return Ok(Answer::json(200, &found)) };
    let size = number(query, "page_size")?.unwrap_or(100);
    let items = found.chunks(size).nth(page - 1).unwrap_or_default();
    let page_count = found.len().div_ceil(size);
    Ok(Answer::json(200, &json!({ "items": items, "page": page, "page_count": page_count })))
}
