//! Topics on real nodes. The simulator tries them through many more faults.

use super::nodes::{Nodes, ask_once};
use nix::sys::signal::Signal;
use testkit::until_long as until;

#[test]
fn an_owner_that_is_cut_off_does_not_say_where_a_topic_begins() {
    let nodes = Nodes::three();
    until("format 4", || (1..=3).all(|node| nodes.view(node)["format"].as_u64() >= Some(4)));
    nodes.ask(1, "PUT /queue/orders", r#"{"topic":{}}"#).has(201);
    let owner = nodes.owner("orders");
    (1..=3).filter(|node| *node != owner).for_each(|node| nodes.signal(node, Signal::SIGSTOP));
    ask_once(nodes.url(owner), "GET /queue/orders/log?from=earliest", "").has(503);
}
