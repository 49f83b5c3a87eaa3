//! The public items of the four crates: source that uses each one of the release, with its types, must compile. So a break
//! stops this file from being built, and the compiler names it.
//!
//! It holds paths, functions with what they take and give, fields, variants, constants, traits with what they ask of those who
//! implement them, and which traits types have.
//!
//! What this does not see: a new field, which breaks a literal that names all fields, and a new variant, which breaks a `match`
//! without `_`: adding is free. A function that takes more types than before, where a caller let the compiler infer the one.
//! What a function does. Items behind the features `sim` and `planted`, which are for tests.
//!
//! An item that is taken away on purpose: its line in the stored source becomes `// gone: PATH`, and `corrections.rs` has the
//! reason.
#![allow(deprecated, reason = "what is renamed keeps its old name")]
#![allow(
    dead_code,
    unused_imports,
    unused_parens,
    irrefutable_let_patterns,
    reason = "it is compiled, and never run"
)]
#![allow(clippy::all, reason = "generated")]

#[rustfmt::skip]
#[path = "interface/names/plimsoll.rs"]
mod engine;
#[rustfmt::skip]
#[path = "interface/names/plimsoll_broker.rs"]
mod broker;
#[rustfmt::skip]
#[path = "interface/names/plimsoll_client.rs"]
mod client;
#[rustfmt::skip]
#[path = "interface/names/plimsoll_cluster.rs"]
mod cluster;

#[test]
fn each_name_that_is_gone_has_a_reason() {
    let text = ["plimsoll", "plimsoll_broker", "plimsoll_client", "plimsoll_cluster"].map(|name| {
        std::fs::read_to_string(super::released(&format!("interface/names/{name}.rs"))).unwrap()
    });
    let gone =
        text.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix("// gone: "));
    let gone: Vec<String> = gone.map(str::to_owned).collect();
    super::corrections::hold(&gone, super::corrections::NAMES);
}
