//! What is wrong with a request is told in words that its writer can use.

use broker_tests::served::Served;
use serde_json::{Value, json};

/// Words of Rust and of its libraries.
const RUST: &[&str] = &[
    "struct", "variant", "enum", "tuple", "sequence", " map", "u8", "u16", "u32", "u64", "i64",
    "usize", "f64", "Option", "Limits", "Settings", "borrowed",
];

/// The fields of a schema, those of others that it names or offers too.
fn fields(document: &Value, schema: &Value, found: &mut Vec<String>) {
    if let Some(path) = schema["$ref"].as_str() {
        return fields(document, document.pointer(&path[1..]).unwrap(), found);
    }
    found.extend(schema["properties"].as_object().into_iter().flat_map(|all| all.keys().cloned()));
    for other in schema["oneOf"].as_array().into_iter().flatten() {
        fields(document, other, found);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_error_has_a_name_of_rust() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let document = served.ask("GET", "/openapi.json", "").await.json();
    let wrong = [
        json!(-1),
        json!(1.5),
        json!(1e30),
        json!("x"),
        json!(true),
        json!(null),
        json!([]),
        json!([{}]),
        json!({ "x": 1 }),
    ];
    let mut asked = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let contents = operation["requestBody"]["content"].as_object();
            for (media, content) in contents.into_iter().flatten() {
                let mut names = Vec::new();
                fields(&document, &content["schema"], &mut names);
                let path = path.replace("{queue}", "jobs");
                for (name, value) in
                    names.iter().flat_map(|name| wrong.iter().map(move |of| (name, of)))
                {
                    let body = json!({ name: value }).to_string();
                    let headers = format!("Content-Type: {media}\r\n");
                    let mut conn = served.connect().await;
                    let reply = conn.ask_with(&method.to_uppercase(), &path, &headers, &body).await;
                    asked += 1;
                    if reply.status < 300 {
                        continue;
                    }
                    let said = reply.json()["message"].as_str().unwrap().to_owned();
                    let rust = RUST.iter().find(|word| said.contains(**word));
                    assert_eq!(rust, None, "{method} {path} {body}: {said}");
                }
            }
        }
    }
    assert!(asked > 300, "{asked}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_is_not_there_is_told_in_a_sentence() {
    let served = Served::new().await;
    let reply = served.ask("PUT", "/api/v1/queue/jobs", r#"{"data_dir":3}"#).await;
    let said = "data_dir is 3, but this broker has one data directory, number 0";
    assert_eq!(reply.is(400, "INVALID_REQUEST").json()["message"], said);
}
