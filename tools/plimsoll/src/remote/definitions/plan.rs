//! A file of definitions, and the steps that make a broker match it. No I/O.

use super::schedules::Schedules;
use crate::storage::bytes_json::Pairs;
use plimsoll::Limits;
use plimsoll_broker_core::access;
use plimsoll_broker_core::api::{
    KeyPart, Position, QueueSettings, Rates, TopicSettings, Webhook, WhenBehind,
};
use plimsoll_broker_core::json::{self, leaves};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::Routing;
use plimsoll_client::{Grant, Setting, Token};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// A file whose queues and tokens are valid, each by itself.
pub(super) struct File {
    /// With all their settings.
    pub(super) queues: BTreeMap<String, Value>,
    /// None if it has no such section, as is the next.
    pub(super) schedules: Option<Schedules>,
    pub(super) amqp: Option<Routing>,
    pub(super) limits: Map<String, Value>,
    pub(super) rates: Map<String, Value>,
    pub(super) tokens: Vec<Grant>,
    /// As it is written.
    whole: Value,
}

/// A queue that the broker has.
pub(super) struct Existing {
    pub(super) settings: Value,
    pub(super) revision: u64,
    pub(super) is_empty: bool,
}

pub(super) enum Change {
    /// A merge patch for the limits or the rates.
    Keep(Value),
    Declare(Value),
    /// A merge patch for a queue at this revision.
    Update(Value, u64),
    Delete,
    Token(Grant),
    /// The token with this id.
    Revoke(String),
    /// Sets a schedule of a queue, or deletes it.
    Schedule(String, Option<Value>),
    /// Adds an exchange, a binding or the flags of a queue, or else removes it.
    Routing(bool, Value),
}

impl Change {
    pub(super) const fn action(&self) -> &'static str {
        match self {
            Self::Keep(_) => "persist",
            Self::Declare(_) | Self::Routing(true, _) => "declare",
            Self::Update(..) => "change",
            Self::Delete | Self::Schedule(_, None) | Self::Routing(false, _) => "delete",
            Self::Schedule(..) => "set",
            Self::Token(_) => "create",
            Self::Revoke(_) => "revoke",
        }
    }
}

/// One request.
pub(super) struct Step {
    pub(super) change: Change,
    /// That of a queue, or what else it is about.
    pub(super) name: String,
    /// Settings, each with its value before and after.
    pub(super) differs: Vec<(String, Value, Value)>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.change {
            Change::Schedule(name, _) => {
                write!(f, "{} schedule {name:?} of queue {:?}", self.change.action(), self.name)
            }
            Change::Revoke(id) => write!(f, "revoke token {id}"),
            Change::Keep(_) | Change::Token(_) | Change::Routing(..) => {
                write!(f, "{} {}", self.change.action(), self.name)
            }
            _ => write!(f, "{} queue {:?}", self.change.action(), self.name),
        }
    }
}

/// Of the name of a setting, such as `limits.disk.clear`. Only the names of tenants may have dots.
fn parts(name: &str) -> impl Iterator<Item = &str> {
    name.splitn(if name.starts_with("rates.tenants.") { 3 } else { usize::MAX }, '.')
}

/// Whether one setting is the other, or contains it.
fn overlap(one: &str, other: &str) -> bool {
    parts(one).zip(parts(other)).all(|(one, other)| one == other)
}

/// The value in force of a setting that a file removes. None for a tier or a tenant that is gone already.
fn removable<'a>(now: &'a Value, name: &str) -> Result<Option<&'a Value>, String> {
    let found = parts(name).try_fold(now, |of, part| of.get(part));
    match Vec::from_iter(parts(name))[..] {
        ["rates", "tiers" | "tenants", _] => Ok(found),
        ["rates", "tiers", _, _] => {
            Err(format!("{name}: write 0 for no limit, or null for the whole tier"))
        }
        _ => found.map(Some).ok_or_else(|| format!("there is no setting {name}")),
    }
}

pub(super) fn place<'a>(all: &'a mut Value, name: &str) -> &'a mut Value {
    parts(name).fold(all, |of, part| {
        if !of.is_object() {
            *of = json!({});
        }
        &mut of[part]
    })
}

fn fields(of: &Value) -> impl Iterator<Item = (&String, &Value)> {
    of.as_object().into_iter().flatten()
}

/// The fields of `new` that `old` has otherwise.
pub(super) fn differences(old: &Value, new: &Value) -> Vec<(String, Value, Value)> {
    let differing = fields(new).filter(|(name, value)| old[name] != **value);
    differing.map(|(name, value)| (name.clone(), old[name].clone(), value.clone())).collect()
}

const WEBHOOK: &str = "webhook";
const TOPIC: &str = "topic";
const SUBSCRIPTION: &str = "subscription";

fn all_of(settings: &QueueSettings) -> Value {
    settings.all_fields().into()
}

pub(super) fn without_defaults(mut settings: Value) -> Value {
    let strip = |object: Option<&mut Value>, defaults: Value| {
        if let Some(Value::Object(all)) = object {
            all.retain(|name, value| defaults[name] != *value);
        }
    };
    strip(Some(&mut settings), all_of(&QueueSettings::default()));
    strip(settings.get_mut(TOPIC), json!(TopicSettings::default()));
    let own = json!({ "start": Position::default(), "when_behind": WhenBehind::default() });
    strip(settings.get_mut(SUBSCRIPTION), own);
    settings
}

/// The topic of a subscription.
fn topic_of(settings: &Value) -> Option<&str> {
    settings[SUBSCRIPTION][TOPIC].as_str()
}

/// Refuses a change of kind or topic, and takes over what counts only when a subscription is created.
fn keep_kind(settings: &mut Value, before: &Value) -> Result<(), &'static str> {
    if settings[TOPIC].is_null() != before[TOPIC].is_null() {
        return Err("whether it is a topic cannot be changed");
    } else if topic_of(settings) != topic_of(before) {
        return Err("whether it is a subscription, and of which topic, cannot be changed");
    } else if topic_of(settings).is_some() {
        settings[SUBSCRIPTION]["start"] = before[SUBSCRIPTION]["start"].clone();
        settings["data_dir"] = before["data_dir"].clone();
    }
    Ok(())
}

/// A token as a file has it.
pub(super) fn written(grant: &Grant) -> Value {
    let all = json!(grant);
    fields(&all)
        .filter(|(_, of)| !of.is_null() && *of != "")
        .map(|(name, of)| (name, of.clone()))
        .collect()
}

impl File {
    /// `known` has the broker's queue settings as its keys. Those that only the broker knows pass unchecked.
    pub(super) fn parse(text: &str, known: &Value) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Written<Q> {
            queues: Option<Q>,
            schedules: Option<Schedules>,
            amqp: Option<Routing>,
            #[serde(default)]
            limits: Map<String, Value>,
            #[serde(default)]
            rates: Map<String, Value>,
            #[serde(default)]
            tokens: Vec<access::Grant>,
        }
        // Serde would read an object from an array, by the order of its fields.
        fn object<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
            if !text.trim_start().starts_with('{') {
                return Err("expected a JSON object".to_owned());
            }
            serde_json::from_str(text).map_err(|error| json::told(text.as_bytes(), &error))
        }
        let whole: Value = object(text)?;
        super::shape::check(text)?;
        // These are nested, so the name of the section would not say where.
        serde_path_to_error::deserialize::<_, Option<Schedules>>(&whole["schedules"]).map_err(
            |error| {
                format!(
                    "schedules: {}: {}",
                    error.path().to_string().escape_debug(),
                    json::plain(&error.inner().to_string())
                )
            },
        )?;
        let Written { queues: pairs, schedules, amqp, limits, rates, tokens } =
            object::<Written<Pairs<'_, &RawValue>>>(text)?;
        let (mut queues, own) = (BTreeMap::new(), all_of(&QueueSettings::default()));
        let is_newer = |name: &str| {
            known.get(name).is_some() && own.get(name).is_none() && name != "restoring"
        };
        for (name, settings) in pairs.map(|of| of.0).unwrap_or_default() {
            QueueName::new(&name).map_err(|error| error.to_string())?;
            let wrong = |why: String| format!("queue {name:?}: {why}");
            let (newer, rest): (Map<_, _>, Map<_, _>) = fields(&whole["queues"][&*name])
                .map(|(name, value)| (name.clone(), value.clone()))
                .partition(|(name, _)| is_newer(name));
            let rest = (!newer.is_empty()).then(|| Value::from(rest).to_string());
            let settings: QueueSettings =
                object(rest.as_deref().unwrap_or(settings.get())).map_err(wrong)?;
            settings.check().map_err(|error| wrong(error.to_string()))?;
            if settings.restoring.is_some() {
                return Err(wrong("only the broker sets restoring".to_owned()));
            }
            queues
                .insert(name.to_string(), settings.all_fields().into_iter().chain(newer).collect());
        }
        for (queue, all) in schedules.iter().flatten() {
            for (name, definition) in all {
                let name = QueueName::new(name).map_err(|error| error.to_string())?;
                plimsoll_broker_core::broker::check_schedule(&name, definition).map_err(|why| {
                    format!("schedule {:?} of queue {queue:?}: {why}", name.as_str())
                })?;
            }
        }
        for (grant, number) in tokens.iter().zip(1..) {
            grant.check_fields().map_err(|error| format!("token {number}: {error}"))?;
        }
        let tokens = serde_json::from_value(json!(tokens)).map_err(|error| error.to_string())?;
        Ok(Self { queues, schedules, amqp, limits, rates, tokens, whole })
    }

    /// Whether it has a section such as `/amqp/bindings`. One that it lacks prunes nothing.
    pub(super) fn has(&self, section: &str) -> bool {
        self.whole.pointer(section).is_some_and(|of| !of.is_null())
    }

    /// `now` has the limits and rates in force, and `settings` says where each comes from.
    pub(super) fn plan_settings(
        &self,
        now: &Value,
        settings: &[Setting],
    ) -> Result<Vec<Step>, String> {
        let sources = BTreeMap::from_iter(settings.iter().map(|of| (&*of.name, &*of.source)));
        let source = |name: &str| sources.get(name).copied();
        let (file, mut new) = (json!({ "limits": self.limits, "rates": self.rates }), now.clone());
        let named = [leaves("limits", &file["limits"]), leaves("rates", &file["rates"])].concat();
        // A tier without settings has no leaves.
        for (tier, _) in fields(&file["rates"]["tiers"])
            .filter(|(tier, of)| !of.is_null() && now["rates"]["tiers"].get(tier).is_none())
        {
            new["rates"]["tiers"][tier] = json!({});
        }
        // A name with dots says the same as nested objects.
        let mut names = Vec::from_iter(named.iter().map(|of| &of.0));
        names.sort_by(|one, other| parts(one).cmp(parts(other)));
        if let Some(two) = names.windows(2).find(|two| overlap(two[0], two[1])) {
            return Err(format!("{}: it is in the file twice", two[0]));
        }
        // Those that are null, and that the broker has a change of; each with its value.
        let mut removed = Vec::new();
        for (name, value) in &named {
            if value.is_array() {
                return Err(format!("{name}: expected a number, text or null"));
            } else if name == "limits.memory.limit" {
                return Err(format!("{name} can only be set at the start"));
            } else if !value.is_null() {
                *place(&mut new, name) = (*value).clone();
            } else if let Some(was) = removable(now, name)? {
                let is_changed =
                    |of: &(String, &Value)| matches!(source(&of.0), Some("kept" | "live"));
                let all = leaves(name, was);
                removed.extend(all.iter().any(is_changed).then_some((name, was)));
                // Otherwise the broker's own settings have it too, and it stays.
                if name.starts_with("rates.") && all.iter().all(is_changed) {
                    let path = Vec::from_iter(parts(name));
                    let parent =
                        path[..path.len() - 1].iter().fold(&mut new, |of, part| &mut of[part]);
                    if let Value::Object(parent) = parent {
                        parent.remove(path[path.len() - 1]);
                    }
                }
            }
        }
        // Read and written again, so that 1024MiB is 1GiB.
        let limits: Limits =
            serde_json::from_value(new["limits"].take()).map_err(|error| error.to_string())?;
        // Only the broker knows what a removed limit goes back to. It checks the first step itself.
        if !removed.iter().any(|of| of.0.starts_with("limits.")) {
            limits.check().map_err(|error| error.to_string())?;
        }
        let text = new["rates"].to_string();
        let rates: Rates = serde_json::from_str(&text)
            .map_err(|error| format!("rates: {}", json::told(text.as_bytes(), &error)))?;
        rates.check().map_err(|error| error.to_string())?;
        let step = |(section, new): (&str, Value)| {
            let old = BTreeMap::from_iter(leaves(section, &now[section]));
            let (mut patch, mut differs) = (json!({}), Vec::new());
            for (name, value) in leaves(section, &new) {
                let was = old.get(&name).copied().unwrap_or(&Value::Null);
                // A live value would not outlast a restart.
                let is_due = was != value
                    || source(&name) == Some("live") && named.iter().any(|of| of.0 == name);
                if is_due && !removed.iter().any(|of| overlap(of.0, &name)) {
                    *place(&mut patch, &name) = value.clone();
                    differs.push((name, was.clone(), value.clone()));
                }
            }
            for (name, was) in removed.iter().filter(|of| overlap(of.0, section)) {
                *place(&mut patch, name) = Value::Null;
                differs.push(((*name).clone(), (*was).clone(), Value::Null));
            }
            let change = Change::Keep(patch.get_mut(section)?.take());
            Some(Step { change, name: section.to_owned(), differs })
        };
        Ok([("limits", json!(limits)), ("rates", json!(rates))]
            .into_iter()
            .filter_map(step)
            .collect())
    }

    /// Declares topics and dead-letter queues before the queues that name them, and deletes last.
    pub(super) fn plan_queues(
        &self,
        now: &BTreeMap<String, Existing>,
        prune: bool,
    ) -> Result<Vec<Step>, String> {
        let after = |name: &str| {
            self.queues.get(name).or(now.get(name).filter(|_| !prune).map(|of| &of.settings))
        };
        let defaults = all_of(&QueueSettings::default());
        let mut steps = Vec::new();
        for (name, settings) in &self.queues {
            let wrong = |why: &str| Err(format!("queue {name:?}: {why}"));
            let old = now.get(name);
            let before = old.map_or_else(
                || defaults.clone(),
                |old| {
                    fields(&defaults)
                        .chain(fields(&old.settings))
                        .map(|(name, of)| (name, of.clone()))
                        .collect()
                },
            );
            let mut settings = settings.clone();
            if let Some(Err(why)) = old.map(|_| keep_kind(&mut settings, &before)) {
                return wrong(why);
            }
            let settings = &settings;
            let is_topic = |name: &str| after(name).is_some_and(|found| !found[TOPIC].is_null());
            if let Some(topic) = topic_of(settings).filter(|topic| !is_topic(topic)) {
                return wrong(&format!("there is no topic {topic:?} in the file"));
            }
            if let Some(letters) = settings[LETTERS].as_str()
                && (is_topic(letters) || after(letters).and_then(topic_of).is_some())
            {
                return wrong(&format!("{LETTERS}: {letters:?} is a topic or a subscription"));
            }
            let hook = |of: &Value| Webhook::deserialize(&of[WEBHOOK]).ok();
            if let Some(Err(why)) = hook(settings).map(|mut of| of.unhide(hook(&before).as_ref())) {
                return wrong(&format!("{WEBHOOK}: {why}"));
            }
            let mut differs = differences(&before, settings);
            // What clients have set must not break a file that was right before.
            differs.retain(|(field, was, _)| {
                !is_set_by_clients(field, was) || !self.whole["queues"][name][field].is_null()
            });
            let is_changed = |field: &str| differs.iter().any(|of| of.0 == field);
            // One that was deleted earlier keeps no queue from staying as it is.
            if let Some(letters) = settings[LETTERS].as_str()
                && after(letters).is_none()
                && (is_changed(LETTERS) || now.contains_key(letters))
            {
                return wrong(&format!("its dead-letter queue {letters:?} is not in the file"));
            }
            let way = std::iter::successors(Some(settings), |of| after(of[LETTERS].as_str()?));
            let most = self.queues.len() + now.len();
            let depth = way.take(most + 1).count();
            if depth > most {
                return wrong("its dead letters would go round in a circle");
            }
            let change = match old {
                None => {
                    differs.iter_mut().for_each(|of| of.1 = Value::Null);
                    // A broker without topics would refuse these two even as null.
                    let named = fields(settings).filter(|(name, value)| {
                        !value.is_null() || ![TOPIC, SUBSCRIPTION].contains(&name.as_str())
                    });
                    Change::Declare(named.map(|(name, value)| (name, value.clone())).collect())
                }
                Some(_) if differs.is_empty() => continue,
                Some(old) => {
                    let read = |of: &Value| {
                        QueueSettings::deserialize(json!({ "unique_key": of["unique_key"] })).ok()
                    };
                    let may = read(&before)
                        .zip(read(settings))
                        .is_some_and(|(was, new)| was.may_get_unique_key(&new.unique_key));
                    match ["data_dir", "ordering_key"]
                        .into_iter()
                        .chain((!may).then_some("unique_key"))
                        .find(|of| is_changed(of))
                    {
                        Some(fixed) => return wrong(&format!("{fixed} cannot be changed")),
                        None => Change::Update(differs.iter().map(patched).collect(), old.revision),
                    }
                }
            };
            // From here on they are only shown.
            for (_, _, hook) in differs.iter_mut().filter(|of| of.0 == WEBHOOK) {
                let mut read = serde_json::from_value::<Webhook>(hook.take()).ok();
                read.iter_mut().for_each(Webhook::hide);
                *hook = json!(read);
            }
            // A topic has no dead-letter queue, so its depth is the lowest.
            let depth = depth + usize::from(topic_of(settings).is_some());
            steps.push((depth, Step { change, name: name.clone(), differs }));
        }
        for (name, queue) in now.iter().filter(|(name, _)| after(name).is_none()) {
            if !queue.is_empty {
                return Err(format!(
                    "queue {name:?} is not in the file, and --prune deletes only empty queues"
                ));
            }
            steps.push((
                usize::MAX - usize::from(topic_of(&queue.settings).is_some()),
                Step { change: Change::Delete, name: name.clone(), differs: Vec::new() },
            ));
        }
        steps.sort_by_key(|(depth, _)| *depth);
        Ok(steps.into_iter().map(|(_, step)| step).collect())
    }
}

/// Clients turn groups on, and add the key of unique jobs to a queue that has none.
fn is_set_by_clients(field: &str, value: &Value) -> bool {
    let is_added =
        |key: Vec<KeyPart>| !key.is_empty() && QueueSettings::default().may_get_unique_key(&key);
    field == "groups" || field == "unique_key" && Vec::deserialize(value).is_ok_and(is_added)
}

const LETTERS: &str = "dead_letter_queue";

/// A difference as a field of a merge patch, which removes an object's entries only by null.
fn patched((name, was, now): &(String, Value, Value)) -> (String, Value) {
    let mut value = now.clone();
    fields(was)
        .filter(|(key, _)| now.is_object() && now.get(key).is_none())
        .for_each(|(key, _)| value[key] = Value::Null);
    (name.clone(), value)
}

/// Creates the tokens that the broker lacks. Admins come first, because a broker's first token must be one.
pub(super) fn tokens(mut wanted: Vec<Grant>, mut now: Vec<Grant>) -> Vec<Step> {
    wanted.retain(|grant| {
        now.iter().position(|of| of == grant).map(|at| now.swap_remove(at)).is_none()
    });
    wanted.sort_by_key(|grant| !is_admin(grant));
    let step = |grant: Grant| {
        let differs = differences(&Value::Null, &written(&grant));
        Step { change: Change::Token(grant), name: "token".to_owned(), differs }
    };
    wanted.into_iter().map(step).collect()
}

fn is_admin(grant: &Grant) -> bool {
    grant.rights.iter().any(|right| right == "admin")
}

/// Revokes the tokens whose grants are not `wanted`. Admins come last, because the command may be using one of them.
pub(super) fn revocations(wanted: &[Grant], mut now: Vec<Token>) -> Result<Vec<Step>, String> {
    now.retain(|of| !wanted.contains(&of.grant));
    now.sort_by_key(|of| is_admin(&of.grant));
    if now.iter().any(|of| is_admin(&of.grant)) && !wanted.iter().any(is_admin) {
        return Err("tokens: --revoke would leave no token with the right admin".to_owned());
    }
    let step = |token: Token| {
        let differs = differences(&Value::Null, &written(&token.grant));
        let differs = differs.into_iter().map(|(name, none, was)| (name, was, none)).collect();
        Step { change: Change::Revoke(token.id), name: "token".to_owned(), differs }
    };
    Ok(now.into_iter().map(step).collect())
}
