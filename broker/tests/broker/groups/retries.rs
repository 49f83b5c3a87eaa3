//! A retry whose members differ, and a redrive in any order.

use super::{counts, follower, inner, member, members, send, with, with_groups, work};
use broker_tests::common::message;
use broker_tests::scene::{DAY, Scene, texts};
use plimsoll_broker_core::api::{NewMessage, Seq, Verb};
use serde_json::json;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn of_job(origin: &str, size: usize, replace: bool) -> [NewMessage; 1] {
    let group =
        json!({ "name": "f", "size": size, "keep": true, "origin": origin, "replace": replace });
    [with(message("f"), "plimsoll-group", group)]
}

fn delayed(member: NewMessage) -> NewMessage {
    NewMessage { delay_ms: 1, ..member }
}

async fn until_ready(scene: &Scene, count: u64) {
    let ready = async || scene.broker.show(&scene.queue).await.unwrap().summary.counts.ready;
    scene.until(SECOND, async || ready().await == count).await;
}

async fn redrive(scene: &Scene, id: u64) {
    scene.broker.redrive(&scene.queue, Some([Seq(id)].into())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_replaces_its_incomplete_group_and_learns_of_its_complete_one() {
    for crashes in [false, true] {
        let mut scene = with_groups(json!({})).await;
        send(&scene, of_job("x", 3, false)).await;
        send(&scene, members(1, 2)).await;
        assert_eq!(send(&scene, of_job("x", 1, false)).await, "incomplete 1");
        assert_eq!(send(&scene, of_job("another", 1, true)).await, "OtherGroup");
        assert_eq!(send(&scene, of_job("x", 1, true)).await, "new");
        if crashes {
            scene.crash().await;
        }
        assert_eq!(send(&scene, of_job("x", 1, true)).await, "=4");
        assert_eq!(send(&scene, [member(1, 2), member(4, 0)]).await, "Invalid new");
        assert_eq!(send(&scene, of_job("x", 3, true)).await, "complete 4");
        assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
        assert_eq!(counts(&work(&scene, Verb::Ack, 9).await), [1, 0, 0]);
        scene.crash().await;
        assert_eq!(send(&scene, of_job("x", 3, true)).await, "complete 4");
        assert_eq!(scene.broker.show(&scene.queue).await.unwrap().summary.counts.stored(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_replace_a_group_that_was_cancelled() {
    let scene = with_groups(json!({})).await;
    send(&scene, of_job("x", 3, false)).await;
    scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
    assert_eq!(send(&scene, of_job("x", 2, true)).await, "OtherGroup");
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_members_of_a_job_wait_until_their_whole_tree_is_stored() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, of_job("x", 2, false)).await;
    send(&scene, [inner(1, 2), delayed(member(1, 1))]).await;
    send(&scene, [delayed(member(2, 0))]).await;
    assert_eq!(send(&scene, of_job("x", 1, false)).await, "incomplete 1");
    assert_eq!(scene.after(DAY).await, "");
    scene.crash().await;
    assert_eq!(scene.after(DAY).await, "");
    send(&scene, [NewMessage { delay_ms: 3_600_000, ..member(2, 1) }]).await;
    until_ready(&scene, 2).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m1 m0");
    assert_eq!(scene.after(DAY).await, "m1");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_delayed_member_of_a_replaced_group_runs_and_other_groups_hold_none() {
    let scene = with_groups(json!({})).await;
    send(&scene, [follower("of no job", 9)]).await;
    send(&scene, of_job("x", 3, false)).await;
    send(&scene, [member(1, 8), member(2, 1), member(2, 2)].map(delayed)).await;
    scene.pass(DAY).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m8");
    send(&scene, of_job("x", 1, true)).await;
    assert_eq!(scene.after(DAY).await, "");
    send(&scene, [delayed(member(6, 0))]).await;
    assert_eq!(scene.after(DAY).await, "m0");
}

/// The follower is 1, and the members are 2 and 3. Only the last of these is acknowledged.
async fn failed_group() -> Scene {
    let scene = with_groups(json!({})).await;
    send(&scene, [follower("f", 2)]).await;
    send(&scene, members(1, 2)).await;
    work(&scene, Verb::Reject, 1).await;
    work(&scene, Verb::Ack, 1).await;
    assert_eq!(counts(&work(&scene, Verb::Reject, 1).await), [1, 1, 0]);
    scene
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_follower_comes_back_once_when_its_last_member_is_acknowledged() {
    let mut scene = failed_group().await;
    redrive(&scene, 1).await;
    assert_eq!(counts(&work(&scene, Verb::Reject, 9).await), [1, 1, 0]);
    redrive(&scene, 2).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
    assert_eq!(counts(&work(&scene, Verb::Reject, 9).await), [2, 0, 0]);
    assert_eq!(scene.after(DAY).await, "");
    scene.crash().await;
    assert_eq!(scene.after(DAY).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn so_does_one_that_dies_of_the_counts_that_it_got_before() {
    let mut scene = failed_group().await;
    scene.broker.redrive(&scene.queue, None).await.unwrap();
    let mut both = scene.take(9).await;
    both.sort_by_key(|one| one.message.seq);
    scene.settle(Verb::Ack, &both[1..]).await;
    scene.crash().await;
    scene.settle(Verb::Reject, &both[..1]).await;
    assert_eq!(counts(&scene.take(9).await), [2, 0, 0]);
}
