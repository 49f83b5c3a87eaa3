//! Makes `broker/http/openapi.json`, which is served as `/openapi.json`, from the table of routes and the types that are read and
//! written. A test holds the file to them, so that no server carries what makes it.

use super::error::{Code, ProblemBody};
use super::route::{Content, Field, IF_MATCH, RETRY_AFTER, ROUTES, Route, RouteMethod, field};
use plimsoll::Limits;
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// What a path can name, in braces.
const IN_PATH: &[Field] = &[
    field(
        "queue",
        "The queue's name, percent-encoded as one segment; `%2F` is a part of the name.",
    ),
    field("throttle", "The name of a throttle, percent-encoded."),
    field("name", "The name of a schedule, percent-encoded."),
    field("id", "The number of a message."),
    field("token_id", "The id of a token, not its text."),
];

fn content(of: &Content, schemas: &mut SchemaGenerator) -> (String, Value) {
    let schema = of.schema.map(|schema| schema(schemas));
    let schema = schema.map_or_else(|| json!({}), Schema::to_value);
    (of.media.to_owned(), json!({ "schema": schema }))
}

fn schema_of(field: &Field) -> Value {
    if field.number {
        json!({ "type": "integer", "minimum": 0 })
    } else {
        json!({ "type": "string" })
    }
}

fn parameter(field: &Field, place: &str) -> Value {
    json!({
        "name": field.name, "in": place, "description": field.meaning, "required": place == "path",
        "schema": schema_of(field),
    })
}

fn headers(fields: &[Field]) -> Map<String, Value> {
    let id = field("X-Request-Id", "Names the request in logs.");
    let each = |field: &Field| {
        let header = json!({ "description": field.meaning, "schema": schema_of(field) });
        (field.name.to_owned(), header)
    };
    fields.iter().chain([&id]).map(each).collect()
}

fn errors(route: &Route, schemas: &mut SchemaGenerator) -> BTreeMap<u16, Value> {
    let mut by_status: BTreeMap<u16, Vec<Code>> = BTreeMap::new();
    for code in route.codes() {
        by_status.entry(code.status()).or_default().push(code);
    }
    let schema = schemas.subschema_for::<ProblemBody>().to_value();
    let answer = |(status, codes): (u16, Vec<Code>)| {
        let lines = codes.iter().map(|code| format!("`{}`: {}", code.name(), code.meaning()));
        let hint: &[Field] = if matches!(status, 429 | 503) { &[RETRY_AFTER] } else { &[] };
        let names: Vec<&str> = codes.iter().map(|code| code.name()).collect();
        let answer = json!({
            "description": lines.collect::<Vec<_>>().join("\n\n"),
            "headers": headers(hint),
            "content": { "application/json": { "schema": schema } },
            "x-codes": names,
        });
        (status, answer)
    };
    by_status.into_iter().map(answer).collect()
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let path = IN_PATH.iter().filter(|field| route.path.contains(&format!("{{{}}}", field.name)));
    let path = path.map(|field| parameter(field, "path"));
    let query = route.query.iter().map(|field| parameter(field, "query"));
    let is_webhook = route.endpoint.role == super::route::Role::Webhook;
    let condition = (route.changes() && !is_webhook).then_some(&IF_MATCH);
    let sent = route.headers.iter().chain(condition).map(|field| parameter(field, "header"));
    let parameters: Vec<Value> = path.chain(query).chain(sent).collect();
    let mut answers: BTreeMap<u16, Value> = errors(route, schemas);
    for success in route.successes {
        let (media, body) = content(&success.content, schemas);
        let content = Map::from_iter([(media, body)]);
        let answer = json!({
            "description": success.meaning, "headers": headers(success.headers), "content": content,
        });
        answers.insert(success.status, answer);
    }
    for (status, answer) in answers.iter_mut().filter(|_| route.cost().is_some()) {
        if let (200..300 | 429, Some(all)) = (status, answer["headers"].as_object_mut()) {
            all.extend(headers(&super::rates::FIELDS));
        }
    }
    let answers: Map<String, Value> =
        answers.into_iter().map(|(status, answer)| (status.to_string(), answer)).collect();
    let mut operation = json!({
        "operationId": route.endpoint.name,
        "summary": route.summary,
        "parameters": parameters,
        "responses": answers,
    });
    if let Some(cost) = route.cost() {
        operation["x-rate-limit"] = json!({
            "cost": cost, "algorithm": "token bucket", "key": "tenant", "settings": "/api/v1/rates",
        });
    }
    if !route.endpoint.is_probed() && !is_webhook {
        // The empty one stands for a broker without tokens.
        operation["security"] = json!([{ "token": [] }, {}]);
    }
    if !route.body.is_empty() {
        let mut body: Map<String, Value> =
            route.body.iter().map(|of| content(of, schemas)).collect();
        if route.method == RouteMethod::Patch {
            for of in body.values_mut() {
                of["schema"] = patch_of(&of["schema"], schemas.definitions());
            }
        }
        operation["requestBody"] = json!({ "content": body });
    }
    operation
}

/// A merge patch of what has this schema. Null is the default; there are no others, as generated clients would send them for
/// all that their callers leave out.
fn patch_of(schema: &Value, definitions: &Map<String, Value>) -> Value {
    let name = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
    let named = name.and_then(|name| definitions.get(name));
    let mut patch = named.unwrap_or(schema).clone();
    let fields = patch.get_mut("properties").and_then(Value::as_object_mut);
    for field in fields.into_iter().flat_map(Map::values_mut) {
        let mut of = patch_of(field, definitions);
        if let Some(of) = of.as_object_mut() {
            of.remove("default");
        }
        *field = json!({ "anyOf": [of, { "type": "null" }] });
    }
    patch
}

/// The shape of a value.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields: Map<String, Value> =
                fields.iter().map(|(name, value)| (name.clone(), shape(value))).collect();
            json!({ "type": "object", "properties": fields, "additionalProperties": false })
        }
        Value::Number(_) => json!({ "type": "integer", "minimum": 0 }),
        value => json!({ "type": "string", "default": value }),
    }
}

/// The schema of all limits, from the defaults: the engine's type knows no schemas.
pub(super) fn limits(_: &mut SchemaGenerator) -> Schema {
    let mut limits = serde_json::to_value(Limits::default()).unwrap_or_default();
    if let Some(Value::Object(memory)) = limits.get_mut("memory") {
        // Not shown where there is none.
        memory.entry("limit").or_insert_with(|| json!(""));
    }
    let mut shape = shape(&limits);
    if let Some(limit) = shape.pointer_mut("/properties/memory/properties/limit") {
        *limit = json!({ "type": "string" });
    }
    Schema::try_from(shape).unwrap_or_default()
}

/// The document.
pub(super) fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();
    let mut paths = Map::new();
    for route in ROUTES {
        let operation = operation(route, &mut schemas);
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method.name().to_ascii_lowercase()] = operation;
    }
    let codes: Map<String, Value> = Code::ALL
        .iter()
        .map(|code| {
            let of = json!({ "status": code.status(), "description": code.meaning() });
            (code.name().to_owned(), of)
        })
        .collect();
    let schemas = schemas.take_definitions(true);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Plimsoll",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Durable work queues. Every answer has `X-Request-Id`; every error has a body of `Error`. \
                            `HEAD` is answered wherever `GET` is. A path that is not here is 404 `NOT_FOUND`, a method \
                            that is not here 405 `METHOD_NOT_ALLOWED`.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
        "x-codes": codes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.get("$ref").and_then(Value::as_str));
                fields.values().for_each(|value| references(value, found));
            }
            Value::Array(values) => values.iter().for_each(|value| references(value, found)),
            _ => {}
        }
    }

    /// `PLIMSOLL_WRITE=1 cargo test -p plimsoll-broker openapi` writes it anew.
    #[test]
    #[allow(clippy::disallowed_methods, reason = "a file of the sources, and no data")]
    fn the_file_that_is_served_is_what_the_code_says() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        let made = document();
        if std::env::var_os("PLIMSOLL_WRITE").is_some() {
            std::fs::write(path, serde_json::to_string_pretty(&made).unwrap() + "\n").unwrap();
        }
        // As values: the order of fields is up to other crates of the build.
        let there: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert!(there == made, "openapi.json is not what the code says: write it anew, see above");
    }

    /// OpenAPI leaves out header parameters of these names: generators look for a body's type at its content.
    #[test]
    fn no_parameter_is_one_that_generators_pass_over() {
        let document = document();
        for route in ROUTES {
            let method = route.method.name().to_ascii_lowercase();
            let operation = &document["paths"][route.path][method];
            for parameter in operation["parameters"].as_array().unwrap() {
                let name = parameter["name"].as_str().unwrap();
                assert!(!matches!(name, "Accept" | "Content-Type" | "Authorization"), "{name}");
            }
        }
        let publish = &document["paths"]["/api/v1/queue/{queue}/messages"]["post"]["requestBody"];
        assert!(publish["content"]["application/x-ndjson"].is_object());
    }

    /// A generated client sent all settings when one was to be changed.
    #[test]
    fn a_patch_has_no_defaults_and_takes_null() {
        let document = document();
        for path in ["/api/v1/queue/{queue}", "/api/v1/limits"] {
            let content = &document["paths"][path]["patch"]["requestBody"]["content"];
            let patch = &content["application/json"]["schema"];
            let fields = patch["properties"].as_object().unwrap();
            assert!(fields.len() > 4 && !patch.to_string().contains("\"default\""), "{patch}");
            for (name, field) in fields {
                assert_eq!(field["anyOf"][1], json!({ "type": "null" }), "{name}");
            }
        }
    }

    #[test]
    fn every_route_is_in_the_document_with_its_errors_and_every_reference_leads_somewhere() {
        let document = document();
        for route in ROUTES {
            let method = route.method.name().to_ascii_lowercase();
            let operation = &document["paths"][route.path][method];
            for code in route.codes() {
                let codes = &operation["responses"][code.status().to_string()]["x-codes"];
                let named = codes.as_array().is_some_and(|all| all.contains(&json!(code.name())));
                assert!(named, "{:?} {}: {code:?}", route.method, route.path);
            }
            for success in route.successes {
                assert!(operation["responses"][success.status.to_string()].is_object());
            }
        }
        let mut found = Vec::new();
        references(&document, &mut found);
        assert!(found.len() > ROUTES.len());
        for reference in found {
            let at = reference.strip_prefix('#').unwrap();
            assert!(document.pointer(at).is_some(), "{reference}");
        }
    }
}
