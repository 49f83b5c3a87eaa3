//! A group is admitted whole.

use super::{child, counts, follower, inner, member, members, send, with_groups, work};
use broker_tests::common::message;
use broker_tests::scene::{Scene, texts};
use plimsoll_broker_core::api::{NewMessage, Verb};
use serde_json::json;

fn sized(bytes: usize, message: NewMessage) -> NewMessage {
    NewMessage { payload: vec![b'x'; bytes].into(), ..message }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_needs_room_for_one_message_and_then_all_its_members_pass() {
    for limit in ["max_queue_depth", "max_ready", "max_messages"] {
        let scene = with_groups(json!({ limit: 2 })).await;
        assert_eq!(send(&scene, [follower("f", 300)]).await, "new");
        assert_eq!(send(&scene, members(1, 300)).await, ["new"; 300].join(" "));
        for refused in [follower("g", 1), message("plain"), child(2, "of a job that waits", 1)] {
            assert_eq!(send(&scene, [refused]).await, limit);
        }
    }
    let scene = with_groups(json!({ "max_bytes": 1_000 })).await;
    send(&scene, [follower("f", 3)]).await;
    let all = [900, 900, 1_001].into_iter().zip(members(1, 3));
    let said = send(&scene, Vec::from_iter(all.map(|(bytes, one)| sized(bytes, one)))).await;
    assert!(said.starts_with("new new Larger"), "{said}");
}

/// The parent alone fills the limit.
async fn a_tree_gets_through(mut scene: Scene, limit: &str) {
    send(&scene, [sized(1_000, message(""))]).await;
    let parent = scene.take(1).await;
    assert_eq!(send(&scene, [child(1, "top", 1), child(1, "other", 1)]).await, "new new");
    assert_eq!(send(&scene, [inner(2, 2)]).await, "new");
    assert_eq!(send(&scene, members(4, 2)).await, "new new");
    assert_eq!(send(&scene, [message("plain")]).await, limit);
    scene.crash().await;
    scene.settle(Verb::Ack, &parent).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0 m1");
    assert_eq!(counts(&work(&scene, Verb::Ack, 9).await), [2, 0, 0]);
    assert_eq!(counts(&scene.take(9).await), [1, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_limit_of_its_queue_stops_the_groups_of_a_running_job() {
    for overflow in ["drop_oldest", "reject"] {
        for (limit, max) in [("max_messages", 1), ("max_bytes", 1_000)] {
            let scene = with_groups(json!({ limit: max, "overflow": overflow })).await;
            a_tree_gets_through(scene, limit).await;
        }
    }
}

async fn with_prefix_bytes(max: u64) -> Scene {
    let mut scene = with_groups(json!({})).await;
    scene.options.prefix_bytes.insert("jobs".to_owned(), max);
    scene.crash().await;
    scene
}

#[tokio::test(flavor = "multi_thread")]
async fn nor_does_the_limit_of_a_prefix() {
    a_tree_gets_through(with_prefix_bytes(1_000).await, "broker.prefix_bytes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_exceed_a_prefix_only_so_far_and_followers_leave_room_for_members() {
    let scene = with_prefix_bytes(1_000).await;
    let (mut said, mut id) = (send(&scene, [follower("top", 1)]).await, 0);
    while said == "new" && id < 20 {
        id += 1;
        said = send(&scene, [sized(250_000, inner(id, 9))]).await;
    }
    assert_eq!((id, &*said), (13, "broker.prefix_bytes"));
    let large = Vec::from_iter(members(id, 6).into_iter().map(|one| sized(250_000, one)));
    assert_eq!(send(&scene, large).await, "new ".repeat(5) + "broker.prefix_bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_shard_takes_the_groups_that_its_groups_wait_for() {
    let scene = with_groups(json!({})).await;
    scene.publish_all((0..10).map(|nth| follower(&nth.to_string(), 100_000)).collect()).await;
    send(&scene, [member(1, 0), message("parent")]).await;
    scene.take(2).await;
    let all = [child(12, "a", 1), child(11, "b", 100_000), inner(2, 100_000), inner(3, 1)];
    assert_eq!(send(&scene, all).await, "group_members new new group_members");
}
