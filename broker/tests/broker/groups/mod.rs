//! Groups: followers and their members.

mod retries;
mod returns;
mod room;

use crate::backup::{restore, save, serve};
use broker_tests::common::Journal;
use broker_tests::common::{self, message, name, no_backoff};
use broker_tests::scene::{DAY, Scene, texts};
use plimsoll::fs::sim::{Fault as Bad, OpKind, What};
use plimsoll::{NewRecord, WriteClass};
use plimsoll_broker_core::api::{Delivered, Fault, NewMessage, QueueId, Seq, Verb};
use plimsoll_broker_core::event::Entry;
use plimsoll_broker_core::state::{Frame, Replay};
use serde_json::{Value, json};
use std::time::Duration;
use testkit::asynchronous::until;

pub(crate) async fn change(scene: &Scene, settings: Value) -> bool {
    let (served, caller) = serve(&scene.broker);
    let is_changed = caller.change(&scene.queue, settings, None).await.is_ok();
    served.leave_broker();
    is_changed
}

async fn with_groups(mut settings: Value) -> Scene {
    let scene = Scene::with(json!({}), |_| ()).await;
    scene.beside("dead", json!({})).await;
    settings["groups"] = true.into();
    assert!(change(&scene, settings).await);
    scene
}

fn with(mut message: NewMessage, name: &str, value: impl ToString) -> NewMessage {
    message.headers.push(name, &value.to_string());
    message
}

fn follower(name: &str, size: usize) -> NewMessage {
    with(message(name), "plimsoll-group", json!({ "name": name, "size": size }))
}

fn kept(name: &str, how: &str, value: Value) -> NewMessage {
    with(message(name), "plimsoll-group", json!({ "name": name, "size": 1, how: value }))
}

fn member(group: u64, index: usize) -> NewMessage {
    with(message(&format!("m{index}")), "plimsoll-member", format!("{group}:{index}"))
}

fn members(group: u64, size: usize) -> Vec<NewMessage> {
    (0..size).map(|index| member(group, index)).collect()
}

fn by(tenant: &str, message: NewMessage) -> NewMessage {
    NewMessage { tenant: Some(tenant.into()), ..message }
}

/// For each message `new`, `=` with the id of a repeat, or its fault.
async fn send(scene: &Scene, messages: impl Into<Vec<NewMessage>>) -> String {
    let answers = scene.broker.publish(&scene.queue, messages.into()).await.unwrap();
    let said = answers.into_iter().map(|answer| match answer {
        Ok(of) if of.duplicate => format!("={}", of.seq),
        Ok(_) => "new".to_owned(),
        Err(Fault::Full(full)) => full.limit.to_owned(),
        Err(Fault::OwnGroup { id, is_complete: true, .. }) => format!("complete {id}"),
        Err(Fault::OwnGroup { id, .. }) => format!("incomplete {id}"),
        Err(fault) => format!("{fault:?}").split('(').next().unwrap().to_owned(),
    });
    Vec::from_iter(said).join(" ")
}

/// Acked, failed and open, of a follower that came alone.
fn counts(got: &[Delivered]) -> [u64; 3] {
    let [one] = got else { panic!("{}", texts(got)) };
    let [(_, counts)] = Vec::from_iter(&one.message.content.headers)[..] else { panic!("{one:?}") };
    ["acked", "failed", "open"].map(|of| counts.parse::<Value>().unwrap()[of].as_u64().unwrap())
}

/// The header of a plain message that has moved.
fn first_id(id: u64) -> (String, String) {
    ("plimsoll-first-id".to_owned(), format!("{id}:jobs:0"))
}

async fn work(scene: &Scene, verb: Verb, max: usize) -> Vec<Delivered> {
    let got = scene.take(max).await;
    scene.settle(verb, &got).await;
    got
}

async fn start_from_snapshot(scene: &mut Scene) {
    let (node, log) = scene.open("broker/events/01").await;
    let frame = Frame { boot: 1, now_ms: 0, wall_ms: 0 };
    let mut replay = Replay::new([1, 2].map(|id| (QueueId(id), no_backoff())).into(), frame);
    let mut reader = log.read_from(log.head()).unwrap();
    while let Some(record) = reader.next().unwrap() {
        replay.take(Entry::decode(&record.payload).unwrap()).unwrap();
    }
    for entry in Entry::snapshot(replay.finish().snapshot()) {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        log.publish(WriteClass::Acknowledge, &[NewRecord::new(&bytes)]).unwrap();
    }
    scene.crash().await;
    drop(node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fan_out_larger_than_its_queue_stores_each_member_once_through_crashes() {
    let mut scene = with_groups(json!({ "max_messages": 3 })).await;
    assert_eq!(
        send(&scene, [follower("f", 3), follower("f", 3), follower("f", 4)]).await,
        "new =1 OtherGroup"
    );
    assert_eq!(send(&scene, members(1, 2)).await, "new new");
    assert_eq!(send(&scene, [member(1, 0), message("plain")]).await, "=0 max_messages");
    let got = scene.take(9).await;
    assert!(got.iter().all(|of| of.message.content.headers.is_empty()));
    scene.crash().await;
    scene.settle(Verb::Ack, &got).await;
    assert_eq!(scene.after(DAY).await, "");
    assert_eq!(send(&scene, members(1, 4)).await, "=0 =0 new Invalid");
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m2");
    scene.crash().await;
    assert_eq!(counts(&work(&scene, Verb::NackAfter(DAY), 9).await), [3, 0, 0]);
    scene.crash().await;
    assert_eq!((&*scene.all().await, &*send(&scene, [follower("f", 3)]).await), ("", "=1"));
    scene.pass(DAY * 2).await;
    assert_eq!(counts(&work(&scene, Verb::Ack, 9).await), [3, 0, 0]);
    assert_eq!(send(&scene, [member(1, 0), follower("f", 0)]).await, "GroupEnded new");
    assert_eq!(counts(&scene.take(9).await), [0; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_other_end_counts_as_failed_and_a_dead_letter_is_no_member() {
    let settings = json!({ "dead_letter_queue": "dead", "max_messages": 5, "overflow": "drop_oldest", "max_attempts": 1 });
    let scene = with_groups(settings).await;
    send(&scene, [follower("f", 5)]).await;
    send(&scene, members(1, 4)).await;
    send(&scene, [NewMessage { delay_ms: 60_000, ..message("drops the first") }]).await;
    send(&scene, [NewMessage { ttl_ms: Some(5), ..member(1, 4) }]).await;
    scene.broker.cancel(&scene.queue, Seq(3)).await.unwrap();
    work(&scene, Verb::Reject, 1).await;
    work(&scene, Verb::Nack, 1).await;
    scene.pass(Duration::from_secs(1)).await;
    assert_eq!(counts(&scene.take(9).await), [0, 5, 0]);
    let letters = async || scene.broker.peek(&name("dead"), 9).await.unwrap();
    scene.until(Duration::from_millis(100), async || letters().await.len() >= 3).await;
    for NewMessage { headers, dead_letter, payload, .. } in
        letters().await.into_iter().map(|of| of.content)
    {
        let member = ("plimsoll-ended-member".to_owned(), format!("1:{}", char::from(payload[1])));
        assert_eq!(headers, vec![member, first_id(dead_letter.unwrap().seq.0)].into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_member_counts_again_also_for_a_redriven_follower() {
    let scene = with_groups(json!({})).await;
    let redrive =
        async |id| scene.broker.redrive(&scene.queue, Some([Seq(id)].into())).await.unwrap();
    send(&scene, [follower("f", 2)]).await;
    send(&scene, members(1, 2)).await;
    let got = scene.take(2).await;
    scene.settle(Verb::Reject, &got[..1]).await;
    redrive(2).await;
    scene.settle(Verb::Ack, &got[1..]).await;
    assert_eq!(texts(&work(&scene, Verb::Reject, 9).await), "m0");
    assert_eq!(counts(&work(&scene, Verb::Reject, 9).await), [1, 1, 0]);
    redrive(2).await;
    work(&scene, Verb::Ack, 9).await;
    redrive(1).await;
    assert_eq!(counts(&scene.take(9).await), [2, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_and_a_purge_end_the_wait() {
    let scene = with_groups(json!({})).await;
    send(&scene, [follower("f", 3)]).await;
    assert_eq!(scene.after(DAY * 6).await, "");
    scene.pass(DAY * 2).await;
    let got = scene.take(9).await;
    assert_eq!(counts(&got), [0, 0, 3]);
    send(&scene, [follower("g", 1), member(1, 0)]).await;
    scene.broker.purge(&scene.queue, false).await.unwrap();
    scene.settle(Verb::Nack, &got).await;
    assert_eq!(counts(&scene.take(9).await), [0, 1, 2]);
    assert_eq!(send(&scene, [member(2, 0), follower("g", 2)]).await, "GroupEnded new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_retry_of_the_parent_starts_no_second_group() {
    let mut scene = with_groups(json!({})).await;
    scene.publish("parent").await;
    work(&scene, Verb::NackAfter(DAY * 10), 1).await;
    let both = [kept("a", "parent", json!("1")), kept("b", "keep", json!(true))];
    send(&scene, both.clone()).await;
    send(&scene, [member(2, 0), member(3, 0)]).await;
    work(&scene, Verb::Ack, 9).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "a b");
    scene.broker.stop().await;
    scene.crash().await;
    assert_eq!(send(&scene, both.clone()).await, "=2 =3");
    assert_eq!(
        send(&scene, [member(2, 0), kept("a", "check", json!(7))]).await,
        "GroupEnded OtherGroup"
    );
    scene.pass(DAY * 11).await;
    assert_eq!(send(&scene, both.clone()).await, "=2 =3");
    scene.pass(DAY * 4).await;
    assert_eq!(send(&scene, both).await, "=2 new");
    work(&scene, Verb::Ack, 1).await;
    assert_eq!(send(&scene, [follower("a", 1)]).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_follower_cancels_its_tree_but_not_what_runs() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, [follower("top", 1)]).await;
    let inner = with(follower("inner", 1_200), "plimsoll-member", "1:0");
    assert_eq!(send(&scene, [inner.clone(), inner]).await, "new =2");
    scene.publish_all(members(2, 1_200)).await;
    scene.publish("other").await;
    let running = scene.take(1).await;
    scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
    scene.crash().await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "other");
    scene.settle(Verb::Ack, &running).await;
    assert_eq!(scene.broker.show(&scene.queue).await.unwrap().summary.counts.stored(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finds_a_member_that_has_not_joined() {
    let mut scene = Scene::with(json!({}), |of| Journal::Never.set(&mut of.node)).await;
    assert!(change(&scene, json!({ "groups": true })).await);
    send(&scene, [follower("f", 2)]).await;
    // Faults go by the names that files have after a start.
    scene.crash().await;
    send(&scene, [member(1, 0)]).await;
    scene.fs.inject(Bad::nth(OpKind::Write, 0, What::Errno(5)).on("events/").forever());
    let lost = scene.clone();
    tokio::spawn(async move { lost.broker.publish(&lost.queue, vec![member(1, 1)]).await });
    until("its event to fail", async || scene.broker.stats().reloads > 0).await;
    let lost = scene.fs.clone();
    scene.crash().await;
    lost.clear_faults();
    scene.fs.clear_faults();
    assert_eq!(send(&scene, members(1, 2)).await, "=0 =0");
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0 m1");
    assert_eq!(counts(&scene.take(9).await), [2, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_group_goes_on_where_it_was() {
    let (source, scene) = (with_groups(json!({})).await, Scene::with(json!({}), |_| ()).await);
    let all = Vec::from_iter(members(1, 4).into_iter().map(|of| by("acme", of)));
    send(&source, [by("acme", follower("f", 4))]).await;
    send(&source, all.clone()).await;
    work(&source, Verb::Ack, 1).await;
    work(&source, Verb::Reject, 1).await;
    source.take(1).await;
    scene.broker.delete(&scene.queue, None).await.unwrap();
    let ((_source, from), (_target, to)) = (serve(&source.broker), serve(&scene.broker));
    restore(&to, &save(&from).await).await.unwrap();
    scene.broker.pause(&scene.queue, false).await.unwrap();
    assert_eq!(send(&scene, [by("acme", follower("f", 4))]).await, "=1");
    assert_eq!(send(&scene, all).await, "=0 =0 =0 =0");
    scene.broker.redrive(&scene.queue, None).await.unwrap();
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m1 m2 m3");
    assert_eq!(counts(&scene.take(9).await), [4, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_have_their_own_groups_and_shares() {
    let scene = with_groups(json!({ "tenant_fairness": false })).await;
    let large = |tenant, count| {
        Vec::from_iter((0..count).map(|nth: u8| by(tenant, follower(&nth.to_string(), 100_000))))
    };
    assert_eq!(send(&scene, large("a", 8)).await, "new ".repeat(7) + "group_members");
    assert_eq!(send(&scene, large("b", 3)).await, "new new group_members");
    let claimed = with(member(1, 0), "plimsoll-tenant", "a");
    assert_eq!(
        send(&scene, [by("b", member(1, 0)), claimed, by("a", member(1, 0))]).await,
        "Invalid Invalid new"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn one_tenant_pushes_out_only_its_own_kept_names() {
    let scene = with_groups(json!({})).await;
    let one = |tenant, nth: usize| by(tenant, kept(&nth.to_string(), "keep", json!(true)));
    send(&scene, [one("quiet", 0)]).await;
    for first in [0, 6_000] {
        scene.publish_all((first..first + 6_000).map(|nth| one("busy", nth)).collect()).await;
        scene.broker.purge(&scene.queue, false).await.unwrap();
    }
    send(&scene, [one("busy", 12_000)]).await;
    assert_eq!(
        send(&scene, [one("quiet", 0), one("busy", 0), one("busy", 11_999)]).await,
        "=1 new =12001"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_uses_are_refused_one_by_one() {
    let scene = Scene::with(json!({}), |_| ()).await;
    let unique = with(message("u"), "plimsoll-unique", "u");
    assert_eq!(send(&scene, [follower("f", 1), unique.clone()]).await, "GroupsOff new");
    assert!(change(&scene, json!({ "groups": true })).await);
    assert_eq!(send(&scene, [message("x"), message("x")]).await, "new new");
    let key = json!({ "unique_key": [{ "header": "plimsoll-unique" }], "max_queue_depth": 99 });
    assert!(change(&scene, key).await);
    let both = with(follower("f", 1), "plimsoll-unique", "f");
    let wrong = [follower("", 1), follower("f", 100_001), member(99, 0), both, unique];
    assert_eq!(send(&scene, wrong).await, "Invalid ".repeat(4) + "=1");
    let ordered = scene.beside("ordered", json!({ "ordering_key": ["fairness_key"] })).await;
    assert!(!change(&ordered, json!({ "groups": true })).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relocated_follower_is_released() {
    let mut scene = Scene::with(json!({}), |of| Journal::Never.set(&mut of.node)).await;
    assert!(change(&scene, json!({ "groups": true })).await);
    send(&scene, [follower("f", 1)]).await;
    for _ in 0..20 {
        send(&scene, [NewMessage { delay_ms: 1, ..message(&"x".repeat(30_000)) }]).await;
    }
    scene.pass(DAY).await;
    work(&scene, Verb::Ack, 99).await;
    let on_disk = async || scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk;
    scene.until(Duration::from_secs(1), async || on_disk().await < 300_000).await;
    common::events_written(&scene.broker, &scene.queue).await;
    scene.crash().await;
    send(&scene, [member(1, 0)]).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
    assert_eq!(counts(&scene.take(9).await), [1, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_all_that_the_events_say_of_a_group() {
    let mut scene = with_groups(json!({ "max_in_flight_per_key": 9 })).await;
    send(&scene, [kept("ended", "keep", json!(true)), follower("f", 9_000), follower("g", 3)])
        .await;
    send(&scene, [member(2, 8_999), member(3, 2), member(3, 0), member(3, 1)]).await;
    scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
    work(&scene, Verb::Ack, 2).await;
    work(&scene, Verb::Reject, 1).await;
    start_from_snapshot(&mut scene).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m1");
    assert_eq!(counts(&scene.take(9).await), [2, 1, 0]);
    assert_eq!(
        send(&scene, [follower("ended", 1), member(2, 8_999), member(2, 999), member(1, 0)]).await,
        "=1 =0 new Invalid"
    );
}

fn child(parent: u64, name: &str, size: usize) -> NewMessage {
    let group = json!({ "name": name, "size": size, "parent": parent.to_string() });
    with(message(name), "plimsoll-group", group)
}

fn inner(outer: u64, size: usize) -> NewMessage {
    with(follower(&format!("in{outer}"), size), "plimsoll-member", format!("{outer}:0"))
}

async fn next(scene: &Scene) -> Vec<Delivered> {
    let has_one = async || !scene.broker.peek(&scene.queue, 1).await.unwrap().is_empty();
    scene.until(Duration::from_millis(100), has_one).await;
    scene.take(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_parent_cancels_the_groups_that_it_has_not_stored_in_full() {
    for crashes in [false, true] {
        let mut scene = with_groups(json!({})).await;
        scene.publish("parent").await;
        work(&scene, Verb::NackAfter(DAY), 1).await;
        send(&scene, [child(1, "whole", 1), child(1, "half", 2), child(1, "tree", 1)]).await;
        send(&scene, [inner(4, 2)]).await;
        send(&scene, [member(2, 0), member(3, 1), member(5, 1)]).await;
        scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
        if crashes {
            scene.crash().await;
        }
        assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
        assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "whole");
        assert_eq!(scene.broker.show(&scene.queue).await.unwrap().summary.counts.stored(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_cannot_leave_one_group_after_another_unfinished() {
    let mut scene = with_groups(json!({})).await;
    scene.publish("parent").await;
    work(&scene, Verb::NackAfter(DAY), 1).await;
    let beside = |concurrent: usize, name: &str, size: usize| {
        let group = json!({ "name": name, "size": size, "parent": "1", "concurrent": concurrent });
        [with(message(name), "plimsoll-group", group)]
    };
    assert_eq!(send(&scene, beside(0, "a", 1)).await, "new");
    scene.crash().await;
    for (name, size, said) in
        [("b", 1, "Invalid"), ("b", 2, "new"), ("c", 3, "Invalid"), ("a", 1, "=2")]
    {
        assert_eq!(send(&scene, beside(0, name, size)).await, said);
    }
    send(&scene, [member(2, 0)]).await;
    assert_eq!(send(&scene, beside(0, "c", 1)).await, "new");
    assert_eq!(send(&scene, beside(1, "d", 1)).await, "new");
    assert_eq!(send(&scene, beside(1, "e", 1)).await, "Invalid");
    assert_eq!(send(&scene, [child(1, "e", 1)]).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_of_another_queue_is_known_by_its_origin() {
    let mut scene = with_groups(json!({})).await;
    let from = |origin: &str, name: &str, check: u32| {
        let group = json!({ "name": name, "size": 1, "check": check, "keep": true, "origin": origin, "concurrent": 0 });
        [with(message(name), "plimsoll-group", group)]
    };
    assert_eq!(send(&scene, from("x", "a", 1)).await, "new");
    scene.crash().await;
    assert_eq!(send(&scene, from("x", "b", 2)).await, "Invalid");
    assert_eq!(send(&scene, from("y", "c", 1)).await, "new");
    send(&scene, [member(1, 0)]).await;
    assert_eq!(send(&scene, from("x", "b", 1)).await, "Invalid");
    assert_eq!(send(&scene, from("x", "b", 2)).await, "new");
    assert_eq!(send(&scene, from("z", "a", 1)).await, "=1");
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "a");
    assert_eq!(send(&scene, from("w", "a", 1)).await, "new");
    scene.crash().await;
    assert_eq!(send(&scene, from("x", "a", 1)).await, "=1");
    assert_eq!(send(&scene, from("z", "a", 1)).await, "=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_was_given_anothers_group_gets_it_again_after_its_end() {
    let mut scene = with_groups(json!({ "dead_letter_queue": "dead" })).await;
    let dead = scene.beside("dead", json!({})).await;
    let group = json!({ "name": "f", "size": 0, "parent": "1", "origin": "x" });
    let again = [with(message("f"), "plimsoll-group", group)];
    send(&scene, [message("parent")]).await;
    let parent = scene.take(1).await;
    send(&scene, [follower("f", 0)]).await;
    assert_eq!(send(&scene, again.clone()).await, "=2");
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "f");
    let restored = Scene::with(json!({}), |_| ()).await;
    restored.broker.delete(&scene.queue, None).await.unwrap();
    let ((_source, from), (_target, to)) = (serve(&scene.broker), serve(&restored.broker));
    restore(&to, &save(&from).await).await.unwrap();
    assert_eq!(send(&restored, again.clone()).await, "=2");
    scene.settle(Verb::Reject, &parent).await;
    assert_eq!(next(&dead).await[0].message.content.headers, vec![first_id(1)].into());
    drop(dead);
    for _ in 0..2 {
        scene.crash().await;
        assert_eq!(send(&scene, again.clone()).await, "=2");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_expired_parent_has_not_stored_counts_as_failed() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, [NewMessage { ttl_ms: Some(1_000), ..message("parent") }]).await;
    work(&scene, Verb::NackAfter(DAY), 1).await;
    send(&scene, [child(1, "f", 3)]).await;
    send(&scene, [member(2, 0)]).await;
    scene.pass(DAY * 2).await;
    assert_eq!(texts(&work(&scene, Verb::Ack, 9).await), "m0");
    scene.crash().await;
    assert_eq!(send(&scene, [member(2, 1), follower("f", 3)]).await, "Invalid new");
    assert_eq!(counts(&scene.take(9).await), [1, 2, 0]);
}

fn from(job: &str) -> NewMessage {
    let group = json!({ "name": "f", "size": 3, "parent": job, "origin": job });
    with(message("f"), "plimsoll-group", group)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_learns_that_its_shared_group_was_cancelled_before_it_was_complete() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, [message("a")]).await;
    work(&scene, Verb::NackAfter(DAY), 1).await;
    assert_eq!(send(&scene, [follower("f", 3), from("1")]).await, "new =2");
    scene.broker.cancel(&scene.queue, Seq(2)).await.unwrap();
    for _ in 0..3 {
        assert_eq!(scene.after(DAY / 8).await, "");
        assert_eq!(send(&scene, [from("1"), member(2, 0)]).await, "=2 Invalid");
        scene.crash().await;
    }
    let restored = Scene::with(json!({}), |_| ()).await;
    restored.broker.delete(&scene.queue, None).await.unwrap();
    let ((_source, source), (_target, target)) = (serve(&scene.broker), serve(&restored.broker));
    restore(&target, &save(&source).await).await.unwrap();
    assert_eq!(send(&restored, [from("1"), member(2, 0)]).await, "=2 Invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_group_is_cancelled_only_with_its_last_job() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, [message("a"), message("b")]).await;
    work(&scene, Verb::NackAfter(DAY), 2).await;
    assert_eq!(send(&scene, [from("1"), from("2")]).await, "new =3");
    scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
    scene.crash().await;
    assert_eq!(send(&scene, [from("2"), member(3, 0)]).await, "=3 new");
    scene.broker.cancel(&scene.queue, Seq(2)).await.unwrap();
    assert!(scene.take(9).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_has_its_counts_wherever_it_is_redriven() {
    let scene = with_groups(json!({})).await;
    let other = scene.beside("other", json!({ "dead_letter_queue": "dead" })).await;
    let dead = scene.beside("dead", json!({})).await;
    let moved = |mut got: Vec<Delivered>| {
        let headers = &mut got[0].message.content.headers;
        assert_eq!(headers.iter().filter(|(name, _)| *name == first_id(1).0).count(), 1);
        assert_eq!(headers.remove(|name| name == first_id(1).0), Some(first_id(1).1));
        got
    };
    send(&scene, [follower("f", 1)]).await;
    send(&scene, [member(1, 0)]).await;
    work(&scene, Verb::Reject, 1).await;
    work(&scene, Verb::Reject, 1).await;
    scene.broker.redrive_to(&scene.queue, Some(vec![Seq(1)]), Some(name("other"))).await.unwrap();
    assert_eq!(counts(&moved(work(&other, Verb::Reject, 1).await)), [0, 1, 0]);
    let letter = moved(next(&dead).await);
    assert_eq!(letter[0].message.content.headers.iter().next().unwrap().0, "plimsoll-ended-counts");
    dead.settle(Verb::Nack, &letter).await;
    scene.broker.redrive_to(&dead.queue, None, Some(name("jobs"))).await.unwrap();
    assert_eq!(counts(&moved(scene.take(1).await)), [0, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_group_is_forgotten_does_not_pass_for_complete() {
    let scene = with_groups(json!({})).await;
    for _ in 0..4 {
        scene.publish_all((0..10).map(|nth| follower(&nth.to_string(), 100_000)).collect()).await;
        scene.pass(DAY * 8).await;
        work(&scene, Verb::Reject, 10).await;
    }
    scene.broker.redrive(&scene.queue, Some(vec![Seq(1)])).await.unwrap();
    assert_eq!(counts(&scene.take(1).await), [0, 0, 100_000]);
}

#[tokio::test(flavor = "multi_thread")]
async fn open_groups_go_on_when_the_setting_is_turned_off() {
    let mut scene = with_groups(json!({})).await;
    send(&scene, [follower("f", 1)]).await;
    assert!(change(&scene, json!({ "groups": false })).await);
    let all = [follower("g", 1), follower("f", 1), inner(1, 1)];
    assert_eq!(send(&scene, all).await, "GroupsOff =1 new");
    scene.crash().await;
    assert_eq!(send(&scene, [member(2, 0)]).await, "new");
    let restored = Scene::with(json!({}), |_| ()).await;
    restored.broker.delete(&scene.queue, None).await.unwrap();
    let ((_source, from), (_target, to)) = (serve(&scene.broker), serve(&restored.broker));
    restore(&to, &save(&from).await).await.unwrap();
    restored.broker.pause(&scene.queue, false).await.unwrap();
    for scene in [&scene, &restored] {
        assert_eq!(texts(&work(scene, Verb::Ack, 9).await), "m0");
        assert_eq!(texts(&work(scene, Verb::Ack, 9).await), "in1");
        assert_eq!(counts(&work(scene, Verb::Ack, 9).await), [1, 0, 0]);
    }
    scene.crash().await;
    assert_eq!(send(&scene, [member(1, 0)]).await, "GroupsOff");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_job_keeps_its_first_id_and_time_wherever_it_moves() {
    for settings in [json!({}), json!({ "dead_letter_queue": "dead" })] {
        let scene = with_groups(settings.clone()).await;
        let dead = scene.beside("dead", json!({})).await;
        send(&scene, [with(message("parent"), "job", "mail")]).await;
        let at_ms = work(&scene, Verb::Reject, 1).await[0].message.published_ms;
        if settings == json!({}) {
            scene.broker.redrive_to(&scene.queue, None, Some(name("dead"))).await.unwrap();
        }
        dead.settle(Verb::Reject, &next(&dead).await).await;
        scene.broker.redrive_to(&dead.queue, None, Some(name("jobs"))).await.unwrap();
        let first = ("plimsoll-first-id".to_owned(), format!("1:jobs:{at_ms}"));
        let got = scene.take(1).await;
        assert_eq!(Vec::from_iter(&got[0].message.content.headers)[1..], [(&*first.0, &*first.1)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_delivery_of_a_job_has_the_same_time_of_publishing() {
    for way in [Journal::Never, Journal::Always] {
        let mut scene = Scene::with(json!({}), |of| way.set(&mut of.node)).await;
        let clock = scene.clock.clone();
        let ticks = tokio::spawn(async move {
            loop {
                clock.advance(Duration::from_millis(1));
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let mut first = Vec::new();
        for _ in 0..30 {
            scene.publish_all(vec![with(message("a"), "job", "mail"); 3]).await;
            first.extend(scene.take(3).await);
        }
        ticks.abort();
        scene.settle(Verb::Nack, &first).await;
        scene.crash().await;
        let times =
            |all: &[Delivered]| Vec::from_iter(all.iter().map(|of| of.message.published_ms));
        assert_eq!(times(&scene.take(90).await), times(&first));
    }
}
