use super::*;
use crate::id::ShardId;
use crate::meta::tests::{SHARD, cluster, nodes};

fn planned(meta: &Meta, has_room: impl Fn(NodeId) -> bool) -> Option<BTreeSet<NodeId>> {
    let Command::Place { nodes, .. } = next_placement(meta, has_room)? else { unreachable!() };
    Some(nodes)
}

#[test]
fn c6_copies_go_to_other_zones_and_to_nodes_with_room() {
    let meta = cluster(&["a", "a", "b", "b", "c"], &[1]);
    assert_eq!(planned(&meta, |_| true), Some(nodes(&[1, 3, 5])));
    assert_eq!(planned(&meta, |node| node.0 != 5), Some(nodes(&[1, 2, 3])));
    assert_eq!(planned(&meta, |_| false), None);
    assert_eq!(planned(&cluster(&["a"; 4], &[1, 2, 3]), |_| true), None);
}

#[test]
fn only_a_node_that_leaves_makes_copies_fewer() {
    let with = |count, role, has_room| {
        let mut meta = cluster(&vec![""; count], &[1, 2, 3]);
        meta.apply(Command::SetRole(NodeId(1), role)).unwrap();
        planned(&meta, |_| has_room)
    };
    assert_eq!(with(3, Role::Draining, true), None);
    assert_eq!(with(3, Role::Leaving, true), Some(nodes(&[2, 3])));
    for role in [Role::Draining, Role::Leaving] {
        assert_eq!(with(4, role, true), Some(nodes(&[2, 3, 4])));
        assert_eq!(with(4, role, false), None, "it waits for room");
    }
}

#[test]
fn c37_two_shards_catch_up_on_a_node_at_a_time() {
    let mut meta = cluster(&["", ""], &[1]);
    for shard in (1..5).map(ShardId) {
        meta.apply(Command::AddShard(shard, NodeId(1))).unwrap();
        meta.apply(Command::Reached { shard, epoch: 1 }).unwrap();
    }
    let mut begun = |ended| {
        let _ = meta.apply(Command::Reached { shard: SHARD, epoch: ended });
        std::iter::from_fn(|| meta.apply(next_placement(&meta, |_| true)?).ok()).count()
    };
    assert_eq!([begun(0), begun(0), begun(3)], [2, 0, 1]);
}

#[test]
fn the_meta_group_has_one_three_or_five_voters() {
    let present = Members::alone(CopyId::of_meta(NodeId(1)));
    for (count, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (9, 5)] {
        let members = meta_members(&cluster(&vec![""; count], &[1]), &present, NodeId(1), |_| true);
        assert_eq!((members.voters.len(), members.all().count()), (voters, count));
    }
    let members = meta_members(&cluster(&[""; 4], &[1]), &present, NodeId(1), |of| of.node.0 != 2);
    assert_eq!(members.learners, [CopyId::of_meta(NodeId(2))].into(), "it is silent");
}
