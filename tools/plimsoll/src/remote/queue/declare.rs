//! `plimsoll queue declare`. `plimsoll topic` declares in the same way.

use super::list::{changed, printable};
use crate::output;
use crate::output::duration;
use crate::output::failure::Failure;
use crate::storage::text;
use clap::Args;
use plimsoll::Size;
use plimsoll_broker_core::api::{SCRIPT_MAX, TopicSettings};
use plimsoll_client::{Client, Declared, Error, Queue, QueueSettings};
use serde_json::{Map, Value, json};

/// Declare a queue, or change the settings of one
///
/// docs/reference/http/queues.md lists all settings; durations are in milliseconds. Settings that you leave out have their defaults; with
/// --change they stay as they are. Declaring a queue again with the same settings changes nothing. Lists and objects are
/// JSON. on_enqueue=@FILE reads a script from a file, and webhook=@FILE keeps a secret off the command line.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue declare jobs
  plimsoll queue declare jobs max_attempts=3 lease_ms=60000
  plimsoll queue declare jobs --change max_queue_depth=50000
  plimsoll queue declare jobs --change max_payload_bytes=8388608
  plimsoll queue declare jobs --change on_enqueue=@classify.lua
  plimsoll queue declare jobs --change 'fairness_weights={\"acme\":3}'
  plimsoll queue declare jobs --change max_in_flight_per_key=3
  plimsoll queue declare reindex 'unique_key=[{\"header\":\"page\"}]' when_duplicate=debounce
  plimsoll queue declare pushes webhook=@github.json
  plimsoll queue declare bookings 'ordering_key=[{\"header\":\"account\"}]'")]
pub(crate) struct Declare {
    /// Its name
    queue: String,
    /// Its settings
    #[arg(value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Change these settings of an existing one, and no others
    #[arg(long)]
    pub(crate) change: bool,
}

impl Declare {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        self.send(client, &named(&self.settings)?, as_json).await
    }

    /// The named settings. Those among the fields of `defaults` go into the object `setting`.
    pub(crate) fn nested(
        &self,
        setting: &str,
        defaults: &Value,
    ) -> Result<Map<String, Value>, Failure> {
        let mut named = named(&self.settings)?;
        let mut own = Map::new();
        for (name, default) in defaults.as_object().into_iter().flatten() {
            let Some(value) = named.shift_remove(name) else { continue };
            if let Some(text) = value.as_str().filter(|_| default.is_u64()) {
                let message = format!("{name}: {}", expected_number(name, text, default));
                return Err(Failure::usage(message).with("field", &**name));
            }
            own.insert(name.clone(), value);
        }
        if named.insert(setting.to_owned(), own.into()).is_some() {
            let message = format!("{setting}: write each of its fields as NAME=VALUE");
            return Err(Failure::usage(message).with("field", setting));
        }
        Ok(named)
    }

    pub(crate) async fn send(
        &self,
        client: &Client,
        named: &Map<String, Value>,
        as_json: bool,
    ) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let declared = if self.change {
            queue.update(named, None).await
        } else {
            queue.declare_json(named).await
        };
        let mut declared = match declared {
            Ok(declared) => declared,
            Err(error) => return Err(refused(&queue, error, named).await),
        };
        if as_json {
            return output::line(json!(declared));
        }
        warn(&declared);
        // Their defaults are unknown here, so only those that were asked for are worth repeating.
        declared.settings.unknown.retain(|name, _| named.contains_key(name));
        let settings = changed(&declared.settings);
        let did = match declared.result.as_str() {
            "same" => "is there already",
            "changed" => "is changed",
            _ => "is declared",
        };
        output::line(format_args!("{} {did}, with {settings}", self.queue))
    }
}

/// Tells of settings that contradict each other.
pub(crate) fn warn(declared: &Declared) {
    for warning in &declared.warnings {
        output::note(printable(&format!("{}: {warning}", declared.name)));
    }
}

async fn refused(queue: &Queue, error: Error, named: &Map<String, Value>) -> Failure {
    // A broker of another version has other settings.
    if error.code() == Some("INVALID_REQUEST")
        && let Some(known) = queue.known_fields("QueueSettings").await
        && let Some(name) = named.keys().find(|name| known.get(name).is_none())
    {
        if named.contains_key("topic") && name != "topic" {
            return unknown(name, &json!(TopicSettings::default()));
        }
        return unknown(name, &known);
    }
    if error.code() != Some("QUEUE_EXISTS") {
        return error.into();
    }
    let is_other_kind = queue.show().await.is_ok_and(|view| {
        let topic = view.summary.subscription.map(|own| own.topic);
        named.contains_key("topic") && view.summary.topic.is_none()
            || named.get("subscription").is_some_and(|asked| asked["topic"] != json!(topic))
    });
    Failure::from(error).and(if is_other_kind {
        "; that cannot be changed, so use another name"
    } else {
        "; use --change to change the settings"
    })
}

fn unknown(name: &str, known: &Value) -> Failure {
    let meant =
        near(name, known).map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
    Failure::usage(format!("there is no setting {name:?}{meant}")).with("field", name)
}

/// The settings of the command line. Those that this program knows are checked; the broker checks the others.
fn named(settings: &[String]) -> Result<Map<String, Value>, Failure> {
    let defaults = json!(QueueSettings::default());
    let mut named = Map::new();
    for setting in settings {
        let Some((name, value)) = setting.split_once('=') else {
            return Err(Failure::usage(format!(
                "{setting:?} is not a setting: expected NAME=VALUE, without spaces"
            )));
        };
        if named.contains_key(name) {
            return Err(
                Failure::usage(format!("the setting {name:?} is given twice")).with("field", name)
            );
        }
        if let ("on_enqueue", Some(path)) = (name, value.strip_prefix('@')) {
            named.insert(name.to_owned(), script(path)?.into());
            continue;
        }
        if name == "webhook" {
            named.insert(name.to_owned(), webhook(value)?);
            continue;
        }
        let text = Value::String(value.to_owned());
        let read = serde_json::from_str(value).unwrap_or_else(|_| text.clone());
        let Some(default) = defaults.get(name) else {
            named.insert(name.to_owned(), read);
            continue;
        };
        // Each by itself, so that the error is about this one.
        let fits = |value: &Value| serde_json::from_value::<QueueSettings>(json!({ name: value }));
        let read = match fits(&read) {
            Ok(_) => read,
            // The broker checks these: in a change null resets a setting or removes an entry, and a list's items have defaults.
            Err(_) if read.is_null() => read,
            Err(_) if default.is_object() && read.is_object() => read,
            Err(_) if default.is_array() && read.is_array() => read,
            Err(_) if is_kind(name) && read.is_object() => read,
            // A queue's name may look like a number.
            Err(_) if fits(&text).is_ok() => text,
            Err(error) => {
                let message = format!("{name}: {}", expected(name, value, default, &error));
                return Err(Failure::usage(message).with("field", name));
            }
        };
        named.insert(name.to_owned(), read);
    }
    Ok(named)
}

fn is_kind(setting: &str) -> bool {
    matches!(setting, "topic" | "subscription")
}

/// JSON, or `@FILE`. An error does not repeat it, because it has a secret.
fn webhook(value: &str) -> Result<Value, Failure> {
    let file = value.strip_prefix('@').map(|path| text::read("webhook", path.as_ref(), 1));
    serde_json::from_str(file.transpose()?.as_deref().unwrap_or(value)).map_err(|error| {
        Failure::usage(format!("webhook: this is not JSON: {error}")).with("field", "webhook")
    })
}

fn script(path: &str) -> Result<String, Failure> {
    let script = text::read("script", path.as_ref(), 1)?;
    if script.len() > SCRIPT_MAX {
        let why = format!("{path}: a script has at most {SCRIPT_MAX} bytes");
        return Err(Failure::usage(why).with("field", "on_enqueue"));
    }
    Ok(script)
}

/// What to write in the place of a value that does not fit a setting.
fn expected(name: &str, value: &str, default: &Value, error: &serde_json::Error) -> String {
    if default.is_boolean() {
        return format!("expected true or false; the default is {default}");
    }
    if is_kind(name) {
        return "expected a JSON object; `plimsoll topic --help` shows a shorter way".to_owned();
    }
    if name == "throttles" {
        return "expected a JSON list".to_owned();
    }
    if default.is_array() {
        return format!(r#"expected a JSON list, such as '{name}=[{{"header":"account"}}]'"#);
    }
    if !default.is_u64() {
        return format!("{error}; the default is {default}");
    }
    expected_number(name, value, default)
}

fn expected_number(name: &str, value: &str, default: &Value) -> String {
    let digits = value.replace([',', '_', '\'', ' '], "");
    let plain = digits.parse::<u64>().ok().filter(|_| digits != value).map(u128::from);
    let (unit, meant) = if name.ends_with("_ms") {
        ("milliseconds", duration::parse(value).ok().map(|time| time.as_millis()))
    } else if name.ends_with("bytes") {
        ("bytes", value.parse::<Size>().ok().map(|size| size.0.into()))
    } else {
        ("", None)
    };
    match (plain, meant) {
        (Some(number), _) => format!("write {name}={number}"),
        (None, Some(number)) => format!("it is in {unit}: write {name}={number}"),
        _ => {
            let of = if unit.is_empty() { String::new() } else { format!(" of {unit}") };
            format!("expected a whole number{of}, such as {default}, and not {value:?}")
        }
    }
}

fn near<'a>(name: &str, all: &'a Value) -> Option<&'a str> {
    let names = all.as_object()?.keys().map(String::as_str);
    // Most leave out a word or the unit.
    let begins_a_word = |known: &str| format!("_{known}").contains(&format!("_{name}"));
    let part = names.clone().filter(|known| name.len() > 2 && begins_a_word(known));
    if let [whole] = part.collect::<Vec<_>>()[..] {
        return Some(whole);
    }
    plimsoll_broker_core::json::nearest(name, names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[&str]) -> Result<Value, String> {
        let settings: Vec<String> = settings.iter().map(|&setting| setting.to_owned()).collect();
        named(&settings).map(Value::Object).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn only_what_is_named_is_sent() {
        let settings = read(&["lease_ms=500", "dead_letter_queue=dead", "max_attempts=5"]);
        let expected = json!({"lease_ms": 500, "dead_letter_queue": "dead", "max_attempts": 5});
        assert_eq!(settings, Ok(expected));
        assert_eq!(read(&["dead_letter_queue=5"]), Ok(json!({"dead_letter_queue": "5"})));
        assert_eq!(read(&["dead_letter_queue=null"]), Ok(json!({"dead_letter_queue": null})));
        assert_eq!(read(&["max_ready_bytes=null"]), Ok(json!({"max_ready_bytes": null})));
        assert_eq!(
            read(&["throttles=[{\"name\":\"a\"}]"]),
            Ok(json!({"throttles": [{"name": "a"}]}))
        );
        assert_eq!(read(&[]), Ok(json!({})));
    }

    #[test]
    fn a_setting_that_the_broker_does_not_know_gets_a_suggestion() {
        let mut known = json!(QueueSettings::default());
        known["new"] = json!({});
        for (name, hint) in [
            ("lease", "; did you mean `lease_ms`?"),
            ("ttl", "; did you mean `message_ttl_ms`?"),
            ("neww", "; did you mean `new`?"),
            ("colour", ""),
        ] {
            let expected = format!("there is no setting {name:?}{hint}");
            assert_eq!(unknown(name, &known).message(), expected);
        }
    }

    #[test]
    fn a_setting_that_makes_no_sense_is_named() {
        for (setting, says) in [
            ("lease_ms", "expected NAME=VALUE"),
            ("lease_ms=5s", "lease_ms: it is in milliseconds: write lease_ms=5000"),
            (
                "lease_ms=five",
                "lease_ms: expected a whole number of milliseconds, such as 30000, and not \"five\"",
            ),
            ("lease_ms=5M", "expected a whole number of milliseconds"),
            ("max_bytes=5MB", "max_bytes: it is in bytes: write max_bytes=5000000"),
            ("max_bytes=1GiB", "write max_bytes=1073741824"),
            ("max_bytes=5M", "expected a whole number of bytes"),
            ("max_queue_depth=10,000", "max_queue_depth: write max_queue_depth=10000"),
            ("max_attempts=-1", "max_attempts: expected a whole number, such as 5, and not \"-1\""),
            ("dead_letter_expired=yes", "dead_letter_expired: expected true or false"),
            ("tenant_fairness=off", "tenant_fairness: expected true or false; the default is true"),
            ("adaptive_prefetch=1", "adaptive_prefetch: expected true or false"),
            ("ordering_key=account", "ordering_key: expected a JSON list"),
            ("on_enqueue=@missing.lua", "missing.lua"),
            ("overflow=drop", "expected `reject` or `drop_oldest`"),
        ] {
            let error = read(&[setting]).unwrap_err();
            assert!(error.contains(says), "{setting}: {error}");
        }
    }
}
