//! What is wrong with a body is told by its field, and by the name that was meant.

use super::{LineIn, RedriveRequest};
use crate::json::{plain, told};
use serde::de::DeserializeOwned;

fn of<T: DeserializeOwned>(text: &str) -> String {
    told(text.as_bytes(), &serde_json::from_str::<T>(text).map(drop).unwrap_err())
}

#[test]
fn a_line_is_told_by_its_field() {
    for (text, wanted) in [
        (r#"{"payload":"a","delay":5}"#, "unknown field `delay`; did you mean `delay_ms`?"),
        (r#"{"Payload":"a"}"#, "unknown field `Payload`; did you mean `payload`?"),
        (r#"{"payload":{"a":1}}"#, "payload: invalid type: an object, expected a string"),
        (
            r#"{"payload":"a:\"b","priority":"3"}"#,
            "priority: invalid type: string \"3\", expected a small whole number",
        ),
        (
            r#"{"payload":"a","headers":{"b":1}}"#,
            "headers: invalid type: integer `1`, expected a string",
        ),
        (r#"{"payload":"a","payload":"b"}"#, "duplicate field `payload`"),
        (r#"{"payload":"a"},"#, "trailing characters at column 16"),
        // One object over several lines.
        ("{", "it ends before its object does"),
        // As `curl -d @file` sends it.
        (r#"{"payload":"a"}{"payload":"b"}"#, "another object begins at column 16"),
        ("{\n\"payload\":5}", "payload: invalid type: integer `5`, expected a string"),
    ] {
        assert_eq!(of::<LineIn>(text), wanted, "{text}");
    }
    let other = of::<LineIn>(r#"{"colour":1}"#);
    assert!(other.starts_with("unknown field `colour`, expected one of `payload`"), "{other}");
    assert_eq!(
        of::<RedriveRequest>(r#"{"all":1}"#),
        "all: invalid type: integer `1`, expected a boolean"
    );
    assert!(of::<RedriveRequest>("{\n\"all\":true,}").ends_with(" at line 2 column 12"));
}

#[test]
fn a_value_that_is_one_of_some_is_told_so_too() {
    let plain = |said| plain(said);
    let said = "unknown variant `drop-oldest`, expected `reject` or `drop_oldest`";
    assert_eq!(plain(said), "unknown value `drop-oldest`; did you mean `drop_oldest`?");
    let said = "unknown variant `x`, expected `reject` or `drop_oldest`";
    assert_eq!(plain(said), "unknown value `x`, expected `reject` or `drop_oldest`");
    let said = "unknown field ``, there are no fields";
    assert_eq!(plain(said), said);
}
