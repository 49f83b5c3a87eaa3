use super::*;

pub(crate) const SHARD: ShardId = ShardId(0);

pub(crate) fn nodes(numbers: &[u32]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn join(key: u8, zone: &str) -> Command {
    Command::Join([key; 16], About::new(format!("host{key}:7273"), zone.to_owned()))
}

/// A node in each of these zones, and a shard that has reached these nodes.
pub(crate) fn cluster(zones: &[&str], copies: &[u32]) -> Meta {
    let mut meta = Meta::default();
    for (key, zone) in (1..).zip(zones) {
        meta.apply(join(key, zone)).unwrap();
    }
    meta.apply(Command::AddShard(SHARD, NodeId(copies[0]))).unwrap();
    meta.apply(Command::Reached { shard: SHARD, epoch: 1 }).unwrap();
    meta.apply(Command::Place { shard: SHARD, epoch: 1, nodes: nodes(copies) }).unwrap();
    meta.apply(Command::Reached { shard: SHARD, epoch: 2 }).unwrap();
    meta
}

/// The refusal, which must have changed nothing.
fn refusal(meta: &mut Meta, command: Command) -> String {
    let before = meta.clone();
    let why = meta.apply(command).unwrap_err();
    assert_eq!(*meta, before);
    why.to_string()
}

const fn moving(from: u32, to: u32) -> Command {
    Command::Move { shard: SHARD, from: NodeId(from), to: NodeId(to) }
}

#[test]
fn a_format_is_written_when_all_nodes_read_it_and_older_nodes_stay_out_then() {
    let reading = |key, format| {
        Command::Join([key; 16], About { format, ..About::new(String::new(), String::new()) })
    };
    let mut meta = cluster(&["", "", "", ""], &[1, 2, 3]);
    // Node 2 goes back, and forward again.
    for (key, format) in [(1, 1), (2, 1), (2, 0), (2, 2), (3, 1)] {
        meta.apply(reading(key, FORMAT + format)).unwrap();
        assert_eq!(meta.format, FORMAT);
    }
    meta.apply(Command::SetRole(NodeId(4), Role::Leaving)).unwrap();
    assert_eq!(meta.format, FORMAT);
    meta.apply(Command::SetRole(NodeId(4), Role::Left)).unwrap();
    assert_eq!(meta.format, FORMAT + 1);
    for key in [1, 5] {
        assert!(refusal(&mut meta, reading(key, FORMAT)).ends_with("upgrade this node"));
    }
}

#[test]
fn a_node_joins_once_and_never_after_it_has_left() {
    let mut meta = cluster(&["", "", "", ""], &[1, 2, 3]);
    meta.apply(join(2, "north")).unwrap();
    assert_eq!((meta.nodes.len(), &*meta.nodes[&NodeId(2)].about.zone), (4, "north"));
    assert_eq!(
        refusal(&mut meta, Command::SetRole(NodeId(4), Role::Left)),
        "node 4 is not leaving"
    );
    for role in [Role::Leaving, Role::Left] {
        meta.apply(Command::SetRole(NodeId(4), role)).unwrap();
        assert!(refusal(&mut meta, Command::SetRole(NodeId(4), Role::Active)).contains("leaving"));
    }
    assert!(refusal(&mut meta, join(4, "")).contains("only an empty node can join"));
    meta.apply(join(9, "")).unwrap();
    assert_eq!(meta.find(&[9; 16]), Some(NodeId(5)));
}

#[test]
fn no_node_leaves_with_a_copy_and_the_last_one_stays() {
    let mut meta = cluster(&["", ""], &[1, 2]);
    meta.apply(Command::SetRole(NodeId(1), Role::Leaving)).unwrap();
    assert_eq!(
        refusal(&mut meta, Command::SetRole(NodeId(1), Role::Left)),
        "node 1 has a copy of shard 0"
    );
    assert_eq!(
        refusal(&mut meta, Command::SetRole(NodeId(2), Role::Leaving)),
        "node 2 is the last node"
    );
}

#[test]
fn a_move_that_does_not_fit_says_why() {
    let mut meta = cluster(&[""; 5], &[1, 2, 3]);
    assert_eq!(refusal(&mut meta, moving(1, 2)), "node 2 has a copy of shard 0");
    assert_eq!(refusal(&mut meta, moving(4, 5)), "node 4 has no copy of shard 0");
    assert_eq!(refusal(&mut meta, moving(4, 4)), "node 4 has no copy of shard 0");
    assert_eq!(refusal(&mut meta, moving(1, 6)), "there is no node 6");
    meta.apply(Command::SetRole(NodeId(5), Role::Draining)).unwrap();
    assert_eq!(refusal(&mut meta, moving(1, 5)), "node 5 is not active");
    meta.apply(moving(1, 4)).unwrap();
    assert_eq!(refusal(&mut meta, moving(2, 1)), "shard 0 is being moved");
}

#[test]
fn c2_a_copy_is_retired_only_by_a_move_that_has_ended() {
    let mut meta = cluster(&[""; 4], &[1, 2, 3]);
    let copy = |node, since| CopyId { node: NodeId(node), since };
    assert!(!meta.shards[&SHARD].has_retired(copy(4, 3)), "this node may only be behind");
    meta.apply(moving(1, 4)).unwrap();
    assert!(!meta.shards[&SHARD].has_retired(copy(1, 1)));
    // A move that is taken back keeps the old copy.
    let mut back = meta.clone();
    back.apply(Command::Place { shard: SHARD, epoch: 3, nodes: nodes(&[1, 2, 3]) }).unwrap();
    assert!(back.shards[&SHARD].copies.contains(&copy(1, 1)));
    refusal(&mut back, Command::Reached { shard: SHARD, epoch: 3 });
    meta.apply(Command::Reached { shard: SHARD, epoch: 3 }).unwrap();
    assert!(meta.shards[&SHARD].has_retired(copy(1, 1)));
    meta.apply(moving(4, 1)).unwrap();
    assert!(meta.shards[&SHARD].copies.contains(&copy(1, 4)), "a new copy is another member");
}

#[test]
fn a_value_changes_only_from_the_revision_that_was_seen() {
    let mut meta = Meta::default();
    let put = |name: usize, expected, len: Option<usize>| Command::Put {
        name: name.to_string(),
        expected,
        value: len.map(|len| vec![0; len].into()),
    };
    let first = meta.apply(put(0, None, Some(1))).unwrap();
    assert_eq!(meta.apply(put(0, None, Some(2))), Err(Refused::OtherRevision(Some(first))));
    meta.apply(put(0, Some(first), None)).unwrap();
    assert_eq!(meta.apply(put(0, Some(first), Some(2))), Err(Refused::OtherRevision(None)));
    assert!(refusal(&mut meta, put(0, None, Some(VALUE_MAX + 1))).contains("at most 1048576"));
    let fitting = (0..).take_while(|name| meta.apply(put(*name, None, Some(VALUE_MAX))).is_ok());
    assert_eq!(fitting.count(), 47);
    meta.apply(put(0, Some(meta.values["0"].revision), None)).unwrap();
    meta.apply(put(47, None, Some(VALUE_MAX))).unwrap();
}
