//! The public items of the library crates: source that uses each one of each release, with its types, must compile. So a break
//! stops this file from being built, and the compiler names it. `README.md` says how a type can grow.
//!
//! It holds paths, functions with what they take and give, constants, aliases, traits with what they ask of those who implement
//! them, and which traits types have. Patterns have no `..` and matches no `_` unless users need them too, so a new field or
//! variant fails.
//!
//! What this does not see: a function that takes more types than before, where a caller let the compiler infer the one. What a
//! function does, and the value of a constant. Items that no release documented, and those behind the features for tests.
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
#[rustfmt::skip]
#[path = "interface/names/plimsoll_amqp.rs"]
mod amqp;
#[rustfmt::skip]
#[path = "interface/names/plimsoll_dashboard.rs"]
mod dashboard;

#[test]
fn each_name_that_is_gone_has_a_reason() {
    let files = std::fs::read_dir(super::released("interface/names")).unwrap();
    let text = Vec::from_iter(files.map(|of| std::fs::read_to_string(of.unwrap().path()).unwrap()));
    let gone =
        text.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix("// gone: "));
    let gone: Vec<String> = gone.map(str::to_owned).collect();
    super::corrections::hold(&gone, super::corrections::NAMES);
}
