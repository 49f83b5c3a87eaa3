//! Members and followers that a redrive brings back from a dead-letter queue.

use super::*;

const STEP: Duration = Duration::from_millis(100);

async fn await_letters(scene: &Scene, count: usize) {
    let have_moved = async || {
        scene.broker.peek(&name("dead"), 9).await.unwrap().len() == count
            && scene.broker.dead(&scene.queue, None, 1).await.unwrap().total == 0
    };
    scene.until(STEP, have_moved).await;
}

async fn redrive(scene: &Scene, letter: u64) {
    let moved = scene.broker.redrive_to(&name("dead"), Some(vec![Seq(letter)]), None).await;
    assert_eq!(moved.unwrap().redriven, 1);
}

/// Works as the clients do: it rejects a follower with failed members. Returns what it has acknowledged.
async fn work_off(scene: &Scene) -> Vec<String> {
    let mut done = Vec::new();
    while let got @ [_] = &mut scene.take(1).await[..] {
        let headers = &mut got[0].message.content.headers;
        headers.remove(|header| header == "plimsoll-first-id");
        let is_whole = headers.is_empty() || counts(got)[1..] == [0, 0];
        scene.settle(if is_whole { Verb::Ack } else { Verb::Reject }, got).await;
        done.extend(is_whole.then(|| texts(got)));
    }
    done
}

/// Two members and then their follower are dead letters.
async fn failed_group() -> Scene {
    let scene = with_groups(json!({ "dead_letter_queue": "dead" })).await;
    send(&scene, [follower("f", 3)]).await;
    send(&scene, members(1, 3)).await;
    work(&scene, Verb::Reject, 2).await;
    await_letters(&scene, 2).await;
    assert_eq!(work_off(&scene).await, ["m2"]);
    await_letters(&scene, 3).await;
    scene
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_in_any_order_ends_with_the_follower() {
    for order in [[1, 2, 3], [1, 3, 2], [3, 1, 2]] {
        for has_snapshots in [false, true] {
            let (mut scene, mut done) = (failed_group().await, Vec::new());
            for letter in order {
                redrive(&scene, letter).await;
                if has_snapshots {
                    start_from_snapshot(&mut scene).await
                } else {
                    scene.crash().await
                }
                done.extend(work_off(&scene).await);
            }
            assert_eq!(done, ["m0", "m1", "f"], "{order:?}");
            await_letters(&scene, 0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returned_follower_waits_for_returned_members_through_a_crash() {
    let mut scene = failed_group().await;
    for letter in 1..=3 {
        redrive(&scene, letter).await;
    }
    scene.crash().await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0 m1");
    assert_eq!(work_off(&scene).await, ["f"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_returns_too_early_stays_while_other_dead_messages_move() {
    let scene = failed_group().await;
    redrive(&scene, 3).await;
    assert!(work_off(&scene).await.is_empty());
    send(&scene, [message("plain")]).await;
    work(&scene, Verb::Reject, 1).await;
    let letters = async || scene.broker.peek(&name("dead"), 9).await.unwrap();
    scene.until(STEP, async || letters().await.len() > 2).await;
    assert_eq!(letters().await[2].content.payload, b"plain"[..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_groups_return_too() {
    let scene = with_groups(json!({ "dead_letter_queue": "dead" })).await;
    send(&scene, [follower("outer", 1)]).await;
    send(&scene, [with(follower("inner", 1), "plimsoll-member", "1:0")]).await;
    send(&scene, [member(2, 0)]).await;
    for count in 1..=3 {
        work(&scene, Verb::Reject, 1).await;
        await_letters(&scene, count).await;
    }
    let mut done = Vec::new();
    for letter in [3, 2, 1] {
        redrive(&scene, letter).await;
        done.extend(work_off(&scene).await);
    }
    assert_eq!(done, ["m0", "inner", "outer"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_cannot_pass_for_a_redrive() {
    let scene = failed_group().await;
    let letter = scene.broker.peek(&name("dead"), 1).await.unwrap().remove(0);
    let origin = format!("{}:1", letter.content.dead_letter.unwrap().queue.0);
    send(&scene, [with(follower("forged", 3), "plimsoll-returned", origin)]).await;
    for letter in 1..=3 {
        redrive(&scene, letter).await;
    }
    assert_eq!(work_off(&scene).await, ["m0", "m1", "f"]);
}
