//! Fan-outs that are larger than their queue, and repeated: each member is stored once, and each follower comes after all of them.

use super::{declare, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message, Publish};
use fastrand::Rng;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::spawn_local;

const QUEUE: &str = "groups";
const PUBLISHERS: usize = 3;

#[derive(Debug, Default)]
struct Group {
    size: usize,
    /// The id that each index was delivered with. Its worker settles it at once.
    members: BTreeMap<usize, u64>,
    follower: Option<u64>,
}

#[derive(Debug, Default)]
struct Groups {
    all: RefCell<Vec<Group>>,
    is_ending: Cell<bool>,
}

fn is_rejected(nth: usize, index: usize) -> bool {
    (nth + index).is_multiple_of(7)
}

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    declare(QUEUE, json!({ "groups": true, "max_queue_depth": 12, "max_attempts": 0 })).await;
    let groups = Rc::<Groups>::default();
    for _ in 0..PUBLISHERS {
        spawn_local(groups.clone().fan_out(chance.fork()));
    }
    spawn_local(groups.clone().work(chance));
    async move {
        groups.is_ending.set(true);
        let find = |lacks: fn(&Group) -> bool| {
            groups
                .all
                .borrow()
                .iter()
                .find(|of| lacks(of))
                .map_or(Ok(()), |of| Err(format!("{of:?}")))
        };
        until("each member is delivered", 120, async || find(|of| of.members.len() < of.size))
            .await;
        until("each follower is delivered", 30, async || find(|of| of.follower.is_none())).await;
    }
}

/// Gives the id; none if the group has ended, or has another name.
async fn publish(client: &mut Client, payload: Value, headers: Value) -> Option<u64> {
    let message = Publish { payload: payload.to_string().into(), ..Publish::default() };
    loop {
        match client.publish_with(QUEUE, &message, Some(&headers.to_string())).await {
            Answer::Wrong(409, _) => return None,
            Answer::Wrong(400, why) if why.contains("group of another name") => return None,
            answer => match done(answer) {
                Ok(stored) => return Some(stored.id),
                Err(_) => wait::millis(250).await,
            },
        }
    }
}

impl Groups {
    async fn fan_out(self: Rc<Self>, mut chance: Rng) {
        let (mut client, origin) = (client(BALANCER), chance.u64(..).to_string());
        while !self.is_ending.get() {
            let (nth, size) =
                (self.all.borrow().len(), if chance.u8(..8) == 0 { 16 } else { chance.usize(..4) });
            self.all.borrow_mut().push(Group { size, ..Group::default() });
            let from = |origin: &str, name: String| {
                let group = json!({ "name": name, "size": size, "check": nth + 1, "keep": true, "origin": origin, "concurrent": 0 });
                json!({ "plimsoll-group": group.to_string() })
            };
            let follower = |name| from(&origin, name);
            // Without its members, the group is still open when another job first publishes it.
            let is_shared = size > 0 && nth % 2 == 1;
            let mut first = None;
            for _ in 0..chance.u8(1..=2) {
                let id = publish(&mut client, json!([nth, null]), follower(nth.to_string())).await;
                let id = id.expect("a repeated follower has the same size");
                if first.is_some() {
                    let other = publish(&mut client, json!([nth, null]), follower("other".into()));
                    assert_eq!(other.await, None, "group {nth} has two names");
                }
                assert_eq!(*first.get_or_insert(id), id, "group {nth} is stored twice");
                if is_shared {
                    let same =
                        publish(&mut client, json!([nth, null]), from("other", nth.to_string()));
                    assert_eq!(same.await, Some(id), "another job doubles group {nth}");
                }
                for index in 0..size {
                    let headers = json!({ "plimsoll-member": format!("{id}:{index}") });
                    let stored = publish(&mut client, json!([nth, index]), headers).await;
                    assert!(
                        stored.is_some() || self.all.borrow()[nth].follower.is_some(),
                        "group {nth} ends early"
                    );
                }
                wait::millis(chance.u64(..600)).await;
            }
        }
    }

    /// Checks a delivery, and says whether it is rejected.
    fn check(&self, message: &Message) -> bool {
        let (nth, index): (usize, Option<usize>) =
            serde_json::from_slice(&message.payload).unwrap();
        let (id, group) = (message.id, &mut self.all.borrow_mut()[nth]);
        if let Some(index) = index {
            assert!(
                group.follower.is_none(),
                "member {index} of group {nth} comes after its follower"
            );
            assert_eq!(
                *group.members.entry(index).or_insert(id),
                id,
                "member {index} of group {nth} is stored twice"
            );
            return is_rejected(nth, index);
        }
        assert_eq!(group.members.len(), group.size, "the follower of group {nth} comes early");
        assert_eq!(*group.follower.get_or_insert(id), id, "group {nth} has two followers");
        let failed = (0..group.size).filter(|index| is_rejected(nth, *index)).count();
        let counts: Value = message.headers["plimsoll-group-counts"].parse().unwrap();
        assert_eq!(
            counts,
            json!({ "acked": group.size - failed, "failed": failed, "open": 0 }),
            "group {nth}"
        );
        false
    }

    async fn work(self: Rc<Self>, mut chance: Rng) {
        let mut client = client(BALANCER);
        loop {
            let messages = receive(&mut client, QUEUE, 8, 1_500).await;
            let (rejected, others): (Vec<_>, _) =
                messages.into_iter().partition(|of| self.check(of));
            let verb = if chance.u8(..8) == 0 { "nack" } else { "ack" };
            for (verb, some) in [("reject", rejected), (verb, others)] {
                if !some.is_empty() {
                    // If this fails, the lease ends.
                    let _ = done(client.settle(QUEUE, verb, &receipts(&some)).await);
                }
            }
            wait::millis(chance.u64(..400)).await;
        }
    }
}
