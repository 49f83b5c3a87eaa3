//! A queue's balance as one line.

use crate::output::numbers::thousands;
use serde_json::Value;

/// It takes JSON, because the client and the broker each have their own type.
pub(crate) fn line(balance: &Value) -> String {
    let number = |name: &str| balance[name].as_i64().unwrap_or(0);
    let shown = |name: &str| {
        let sign = if number(name) < 0 { "-" } else { "" };
        format!("{sign}{} {name}", thousands(number(name).unsigned_abs()))
    };
    let causes = [
        "acknowledged",
        "cancelled",
        "purged",
        "expired",
        "dropped",
        "moved",
        "released",
        "missing",
    ];
    let terms = ["held"].into_iter().chain(causes.into_iter().filter(|name| number(name) != 0));
    let gaps = match number("gaps").unsigned_abs() {
        0 => String::new(),
        gaps => format!("; places without a message: {}", thousands(gaps)),
    };
    format!("{} = {}{gaps}", shown("confirmed"), Vec::from_iter(terms.map(shown)).join(" + "))
}
