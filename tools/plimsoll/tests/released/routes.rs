//! The routes of the last release are held to those of today: `openapi.json` of both. A unit test of the broker holds today's file
//! to its code.
//!
//! What this does not see: rules that stand only in descriptions, such as the most bytes of a name, and what a route does.

use super::broker::{ClockFrom, Served};
use super::corrections::{ROUTES, SCHEMAS, hold};
use super::{LAST, read_json, released};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Who reads what a schema describes.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    /// The broker: all that was taken must be taken.
    Request,
    /// The client: all that was given must be given.
    Answer,
}

/// Two documents, and what the second has lost.
struct Comparison<'a> {
    then: &'a Value,
    now: &'a Value,
    lost: Vec<String>,
}

/// Schemas within schemas, beyond what any route has; ends what refers to itself.
const DEPTH_MAX: usize = 12;

/// The ways in which a schema can be met: each with one type or constant. Empty for what takes anything.
fn ways<'a>(document: &'a Value, schema: &'a Value) -> Vec<Map<String, Value>> {
    if let Some(name) = schema["$ref"].as_str() {
        let target = document.pointer(name.trim_start_matches('#'));
        return ways(document, target.unwrap_or_else(|| panic!("{name} is missing")));
    }
    for several in ["oneOf", "anyOf"] {
        if let Some(several) = schema[several].as_array() {
            return several.iter().flat_map(|one| ways(document, one)).collect();
        }
    }
    assert!(schema.get("allOf").is_none(), "allOf is not compared yet");
    let Some(schema) = schema.as_object() else { return Vec::new() };
    let with = |key: &str, value: &Value| {
        let mut one = schema.clone();
        one.insert(key.to_owned(), value.clone());
        one
    };
    if let Some(values) = schema.get("enum").and_then(Value::as_array) {
        return values.iter().map(|value| with("const", value)).collect();
    }
    match schema.get("type") {
        Some(Value::Array(types)) => types.iter().map(|name| with("type", name)).collect(),
        Some(_) => vec![schema.clone()],
        None => Vec::new(),
    }
}

/// As a finding names it.
fn named(one: &Map<String, Value>) -> String {
    one.get("const").or_else(|| one.get("type")).map_or_else(String::new, Value::to_string)
}

fn list(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn members(value: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    value.and_then(Value::as_object).into_iter().flatten()
}

impl Comparison<'_> {
    fn lost(&mut self, place: &str, what: impl std::fmt::Display) {
        self.lost.push(format!("{place}: {what}"));
    }

    fn schema(&mut self, place: &str, then: &Value, now: &Value, way: Way, depth: usize) {
        if way == Way::Request && then["default"] != now["default"] {
            self.lost(place, format_args!("the default was {}", then["default"]));
        }
        let (old, new) = (ways(self.then, then), ways(self.now, now));
        if depth == DEPTH_MAX || (old.is_empty() && (new.is_empty() || way == Way::Answer)) {
            return;
        }
        if new.is_empty() {
            if way == Way::Answer {
                self.lost(place, "is of any type now");
            }
            return;
        }
        if old.is_empty() {
            return self.lost(place, "took any type");
        }
        if way == Way::Answer {
            // A new value of an enumeration is an addition; a number that can be null is none.
            for one in &new {
                if old.iter().all(|old| old["type"] != one["type"]) {
                    self.lost(place, format_args!("may be {} now", named(one)));
                }
            }
        }
        for one in &old {
            // The nearest of those that could stand for it says what is lost.
            let mut nearest: Option<Vec<String>> = None;
            for other in new.iter().filter(|new| stands_for(one, new, way)) {
                let mut inner = Comparison { then: self.then, now: self.now, lost: Vec::new() };
                inner.one(place, one, other, way, depth);
                if nearest.as_ref().is_none_or(|lost| inner.lost.len() < lost.len()) {
                    nearest = Some(inner.lost);
                }
            }
            match nearest {
                Some(lost) => self.lost.extend(lost),
                None => self.lost(place, format_args!("{} is gone", named(one))),
            }
        }
    }

    /// Two of the same type.
    fn one(
        &mut self,
        place: &str,
        then: &Map<String, Value>,
        now: &Map<String, Value>,
        way: Way,
        depth: usize,
    ) {
        let (was, is) = (list(then.get("required")), list(now.get("required")));
        match way {
            Way::Request => {
                for name in is.iter().filter(|name| !was.contains(name)) {
                    self.lost(place, format_args!("{name} must be given now"));
                }
                for bound in [
                    "minimum",
                    "maximum",
                    "format",
                    "pattern",
                    "minLength",
                    "maxLength",
                    "maxItems",
                ] {
                    let number = |of: Option<&Value>| of.and_then(Value::as_u64);
                    let is_wider = bound.starts_with("max")
                        && number(then.get(bound))
                            .zip(number(now.get(bound)))
                            .is_some_and(|(old, new)| new > old);
                    if !is_wider && now.get(bound).is_some_and(|new| then.get(bound) != Some(new)) {
                        self.lost(place, format_args!("{bound} is {} now", now[bound]));
                    }
                }
            }
            Way::Answer => {
                for name in was.iter().filter(|name| !is.contains(name)) {
                    self.lost(place, format_args!("{name} may be missing now"));
                }
            }
        }
        for (name, then) in members(then.get("properties")) {
            let place = format!("{place}.{name}");
            match now.get("properties").and_then(|fields| fields.get(name)) {
                Some(now) => {
                    self.schema(&place, then, now, way, depth + 1);
                }
                None => self.lost(&place, "is gone"),
            }
        }
        for (inner, key) in [("[]", "items"), (".*", "additionalProperties")] {
            let (old, new) = (then.get(key), now.get(key));
            if new == Some(&Value::Bool(false)) && old != new {
                self.lost(place, "takes no other fields now");
            } else if let (Some(old), Some(new)) = (old, new) {
                self.schema(&format!("{place}{inner}"), old, new, way, depth + 1);
            }
        }
    }

    fn content(&mut self, place: &str, then: &Value, now: &Value, way: Way) {
        for (kind, then) in members(then.get("content")) {
            match now["content"].get(kind) {
                Some(now) => self.schema(place, &then["schema"], &now["schema"], way, 0),
                None => self.lost(place, format_args!("{kind} is gone")),
            }
        }
    }

    fn parameters(&mut self, place: &str, then: &Value, now: &Value) {
        let key =
            |one: &Value| format!("{} {}", one["in"], one["name"]).replace('"', "").to_lowercase();
        let (old, new) = (list(then.get("parameters")), list(now.get("parameters")));
        for one in old {
            let place = format!("{place}: {}", key(one));
            match new.iter().find(|new| key(new) == key(one)) {
                Some(new) => self.schema(&place, &one["schema"], &new["schema"], Way::Request, 0),
                None => self.lost(&place, "is gone"),
            }
        }
        for one in new.iter().filter(|one| one["required"] == true) {
            if !old.iter().any(|old| key(old) == key(one) && old["required"] == true) {
                self.lost(place, format_args!("{} must be given now", key(one)));
            }
        }
    }

    fn operation(&mut self, place: &str, then: &Value, now: &Value) {
        if then["operationId"] != now["operationId"] {
            // Generated clients name their functions after it.
            self.lost(place, format_args!("was called {}", then["operationId"]));
        }
        self.parameters(place, then, now);
        let (old, new) = (&then["requestBody"], &now["requestBody"]);
        if new["required"] == true && old["required"] != true {
            self.lost(place, "a body must be given now");
        }
        self.content(&format!("{place}: body"), old, new, Way::Request);
        for (status, then) in members(then.get("responses")) {
            let place = format!("{place}: {status}");
            let Some(now) = now["responses"].get(status) else {
                self.lost(&place, "is gone");
                continue;
            };
            for (name, _) in members(then.get("headers")) {
                if now["headers"].get(name).is_none() {
                    self.lost(&place, format_args!("header {name} is gone"));
                }
            }
            for code in list(then.get("x-codes")) {
                if !list(now.get("x-codes")).contains(code) {
                    self.lost(&place, format_args!("{code} is gone"));
                }
            }
            self.content(&place, then, now, Way::Answer);
        }
    }
}

/// Whether the one can be read or given where the other was.
fn stands_for(then: &Map<String, Value>, now: &Map<String, Value>, way: Way) -> bool {
    let same_value = match (then.get("const"), now.get("const")) {
        (Some(then), Some(now)) => then == now,
        (None, Some(_)) => way == Way::Answer,
        (_, None) => true,
    };
    then.get("type") == now.get("type") && same_value
}

/// All that the first document promises and the second does not.
fn narrowed(then: &Value, now: &Value) -> Vec<String> {
    let mut comparison = Comparison { then, now, lost: Vec::new() };
    for (path, methods) in members(then.get("paths")) {
        for (method, operation) in members(Some(methods)) {
            let place = format!("{} {path}", method.to_uppercase());
            match now["paths"][path].get(method) {
                Some(now) => comparison.operation(&place, operation, now),
                None => comparison.lost(&place, "is gone"),
            }
        }
    }
    for (code, then) in members(then.get("x-codes")) {
        if now["x-codes"][code]["status"] != then["status"] {
            comparison.lost(code, format_args!("was an error code of status {}", then["status"]));
        }
    }
    comparison.lost
}

fn today() -> Value {
    serde_json::from_str(include_str!("../../../../broker/http/openapi.json")).unwrap()
}

fn last_release() -> Value {
    read_json(&released("stored").join(LAST).join("openapi.json"))
}

#[test]
fn every_released_route_is_documented() {
    hold(&narrowed(&last_release(), &today()), ROUTES);
}

#[test]
fn every_released_path_takes_its_methods() {
    let scratch = tempfile::tempdir().unwrap();
    let broker = Served::start(&scratch.path().join("data"), &ClockFrom::new(2_000_000_000_000));
    for (path, methods) in members(last_release().get("paths")) {
        // No route has this method, so the answer lists the others.
        let reply = testkit::http::ask(&broker.url(), "TRACE", &path.replace(['{', '}'], ""), "");
        let allowed = reply.header("allow").unwrap_or_default().to_lowercase();
        assert!(
            members(Some(methods)).all(|(method, _)| allowed.contains(method)),
            "{path}: {reply:?}"
        );
    }
    broker.stop();
}

/// Generated clients name their types by these. A name must stay with its fields or its values.
#[test]
fn schemas_keep_their_names() {
    let now = today();
    let marks = |document: &Value, name: &str| {
        let ways = ways(document, &document["components"]["schemas"][name]);
        let fields = ways
            .iter()
            .flat_map(|way| members(way.get("properties")))
            .map(|(name, _)| name.clone());
        BTreeSet::from_iter(
            fields.chain(ways.iter().filter_map(|way| Some(way.get("const")?.to_string()))),
        )
    };
    let then = last_release();
    let all = members(then.pointer("/components/schemas"));
    for (name, _) in all.filter(|(name, _)| !SCHEMAS.contains(&name.as_str())) {
        assert!(now["components"]["schemas"][name].is_object(), "{name} is gone");
        assert!(marks(&then, name).is_subset(&marks(&now, name)), "{name} is another schema now");
    }
}

/// Each kind of break, made in the release's own document.
#[test]
fn a_break_is_found() {
    const QUEUE: &str = "/paths/~1api~1v1~1queue~1{queue}";
    let then = last_release();
    assert_eq!(narrowed(&then, &then), [""; 0]);
    let schema = |name: &str| format!("/components/schemas/{name}");
    let cases = [
        (QUEUE.to_owned(), "delete", None, "DELETE /api/v1/queue/{queue}: is gone"),
        (format!("{QUEUE}~1receive/post/responses"), "404", None, "receive: 404: is gone"),
        (
            format!("{QUEUE}~1messages/post"),
            "parameters",
            Some(json!([])),
            "header plimsoll-delay-ms: is gone",
        ),
        (schema("Published/properties"), "duplicate", None, "201.duplicate: is gone"),
        (schema("Published"), "required", Some(json!([])), "\"id\" may be missing now"),
        (
            schema("Published/properties/id"),
            "type",
            Some(json!("integer")),
            "201.id: \"string\" is gone",
        ),
        (
            schema("Published/properties/id"),
            "type",
            Some(json!(["string", "null"])),
            "201.id: may be \"null\" now",
        ),
        (schema("Receive/properties"), "max", None, "body.max: is gone"),
        (
            schema("Receive"),
            "required",
            Some(json!(["consumer"])),
            "\"consumer\" must be given now",
        ),
        (
            schema("QueueSettings/properties/max_attempts"),
            "default",
            Some(json!(6)),
            "the default was 5",
        ),
        (
            schema("QueueSettings/properties/max_attempts"),
            "minimum",
            Some(json!(1)),
            "minimum is 1 now",
        ),
        (
            schema("Overflow/oneOf/1"),
            "const",
            Some(json!("oldest")),
            "overflow: \"drop_oldest\" is gone",
        ),
        ("/x-codes".to_owned(), "QUEUE_FULL", None, "QUEUE_FULL: was an error code of status 429"),
    ];
    for (place, key, value, expected) in cases {
        let mut now = then.clone();
        let object = now.pointer_mut(&place).and_then(Value::as_object_mut).expect(&place);
        match value {
            Some(value) => object.insert(key.to_owned(), value),
            None => object.remove(key),
        };
        let lost = narrowed(&then, &now);
        assert!(lost.iter().any(|lost| lost.contains(expected)), "{expected}: {lost:#?}");
    }
}

#[test]
fn an_addition_is_free() {
    let then = last_release();
    let mut now = then.clone();
    let text = json!({"type": "string"});
    let mut add = |place: &str, key: &str, value: &Value| {
        let object = now.pointer_mut(place).and_then(Value::as_object_mut).expect(place);
        object.insert(key.to_owned(), value.clone());
    };
    add("/paths", "/api/v2", &json!({"get": {"responses": {}}}));
    add("/components/schemas/Published/properties", "new", &text);
    add("/components/schemas/Receive/properties", "new", &text);
    add(
        "/components/schemas/Receive/properties",
        "max",
        &json!({"type": ["integer", "string", "null"]}),
    );
    let why = now.pointer_mut("/components/schemas/Why/oneOf").and_then(Value::as_array_mut);
    why.unwrap().push(json!({"type": "string", "const": "new"}));
    assert_eq!(narrowed(&then, &now), [""; 0]);
}
