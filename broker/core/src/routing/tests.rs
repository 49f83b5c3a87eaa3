use super::*;
use serde_json::json;

fn name(text: &str) -> QueueName {
    QueueName::new(text).unwrap()
}

fn bind(source: &str, destination: Destination, key: &str, arguments: Value) -> Change {
    let arguments = serde_json::from_value(arguments).unwrap();
    Change::Bind(Binding { source: name(source), destination, key: key.to_owned(), arguments })
}

fn queue(text: &str) -> Destination {
    Destination::Queue(name(text))
}

fn routed(topology: &Topology, exchange: &str, key: &str, headers: &Value) -> String {
    let route = Route { keys: &[key.to_owned()], header: &|name| headers.get(name).cloned() };
    let queues = topology.route(&name(exchange), &route);
    Vec::from_iter(queues.iter().map(QueueName::as_str)).join(" ")
}

/// The definition, word by word.
fn matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => (0..=key.len()).any(|skipped| matches(rest, &key[skipped..])),
        ([first, rest @ ..], [word, others @ ..]) => {
            (*first == "*" || first == word) && matches(rest, others)
        }
        _ => pattern.is_empty() && key.is_empty(),
    }
}

fn all_of(words: &[&'static str], longest: usize) -> Vec<Vec<&'static str>> {
    let longer = |texts: &Vec<Vec<&'static str>>| {
        let each =
            texts.iter().flat_map(|text| words.iter().map(|word| [&text[..], &[*word]].concat()));
        Some(each.collect())
    };
    let all = std::iter::successors(Some(vec![vec![]]), longer).take(longest + 1).flatten();
    // That is written like no word at all.
    all.filter(|text| text != &[""]).collect()
}

#[test]
fn every_short_pattern_matches_as_defined() {
    let (patterns, mut topology) = (all_of(&["a", "", "*", "#"], 4), Topology::default());
    for (at, pattern) in patterns.iter().enumerate() {
        topology.apply(bind(
            "amq.topic",
            queue(&format!("{at:03}")),
            &pattern.join("."),
            json!({}),
        ));
    }
    for key in all_of(&["a", "a-", "", "#"], 4) {
        let expected = patterns.iter().enumerate().filter(|(_, pattern)| matches(pattern, &key));
        let expected = Vec::from_iter(expected.map(|(at, _)| format!("{at:03}"))).join(" ");
        assert_eq!(routed(&topology, "amq.topic", &key.join("."), &json!({})), expected, "{key:?}");
    }
}

#[test]
fn the_longest_pattern_of_wildcards_ends() {
    let mut topology = Topology::default();
    topology.apply(bind("amq.topic", queue("q"), &("#.".repeat(127) + "b"), json!({})));
    assert_eq!(routed(&topology, "amq.topic", &("a.".repeat(127) + "a"), &json!({})), "");
}

#[test]
fn headers_match_all_or_any() {
    let mut topology = Topology::default();
    for (to, arguments) in [
        ("all", json!({ "a": 1, "b": null, "x-c": 1 })),
        ("any", json!({ "x-match": "any", "a": 1, "b": "x" })),
        ("x", json!({ "x-match": "all-with-x", "x-c": 1 })),
    ] {
        topology.apply(bind("amq.match", queue(to), "", arguments));
    }
    for (headers, expected) in [
        (json!({ "a": 1, "b": 2 }), "all any"),
        (json!({ "a": 2, "b": "x", "x-c": 1 }), "any x"),
        (json!({ "a": "1" }), ""),
    ] {
        assert_eq!(routed(&topology, "amq.match", "", &headers), expected);
    }
}

#[test]
fn a_cycle_gives_one_copy_and_deletions_leave_nothing() {
    let mut topology = Topology::default();
    let fanout = Exchange { kind: Kind::Fanout, auto_delete: true, ..Exchange::default() };
    let direct = Exchange { alternate: Some(name("amq.fanout")), ..Exchange::default() };
    for change in [
        Change::Exchange(name("a"), direct),
        Change::Exchange(name("b"), fanout),
        bind("a", Destination::Exchange(name("b")), "k", json!({})),
        bind("b", Destination::Exchange(name("a")), "", json!({})),
        bind("a", queue("q"), "k", json!({})),
        bind("b", queue("q"), "", json!({})),
        bind("amq.fanout", queue("rest"), "", json!({})),
    ] {
        assert!(!topology.has(&change) && topology.apply(change.clone()).is_empty());
        assert!(topology.has(&change));
    }
    assert_eq!(routed(&topology, "a", "k", &json!({})), "q");
    assert_eq!(routed(&topology, "a", "other", &json!({})), "rest");
    assert!(topology.delete_queue(&name("q"), false).is_empty());
    assert_eq!(topology.apply(Change::DeleteExchange(name("a"))), [name("b")]);
    topology.apply(Change::DeleteExchange(name("b")));
    topology.delete_queue(&name("rest"), false);
    assert_eq!(topology, Topology::default());
}

#[test]
fn an_equal_binding_with_another_text_takes_away_what_was_counted() {
    let mut topology = Topology::default();
    let with = |x: f64| bind("amq.headers", queue("q"), "", json!({ "x": x }));
    topology.apply(with(0.0));
    let Change::Bind(binding) = with(-0.0) else { unreachable!() };
    topology.apply(Change::Unbind(binding));
    assert_eq!(topology, Topology::default());
}

#[test]
fn a_prefix_counts_its_own_entries_and_bytes() {
    let mut topology = Topology::default();
    for exchange in ["a.x", "b.x"] {
        topology.apply(Change::Exchange(name(exchange), Exchange::default()));
        topology.apply(bind(exchange, queue("q"), "", json!({})));
    }
    assert_eq!(topology.used_by("a.", |_| true), (2, topology.bytes() / 2));
    topology.apply(Change::DeleteExchange(name("a.x")));
    assert_eq!(
        ["a.", "b."].map(|of| topology.used_by(of, |_| true)),
        [(0, 0), (2, topology.bytes())]
    );
}
