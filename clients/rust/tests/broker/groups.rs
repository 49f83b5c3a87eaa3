//! A group of large messages, over a subscription.

use broker_tests::served::Served;
use plimsoll_client::{Client, Group, Message};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_stored_once_and_its_follower_has_the_counts() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "groups": true, "max_payload_bytes": 2 << 20 })).await;
    let queue = Client::builder(served.url()).payload_max(2 << 20).build().unwrap().queue("jobs");
    let (group, large) = (Group::new("import", 2).keep(), Message::new(vec![b'x'; 1_100_000]));
    let publish =
        || queue.publish_group(&group, large.clone(), vec![large.clone(), Message::new("b")]);
    let first = publish().await.unwrap();
    let mut deliveries = queue.subscribe().start();
    for expected in [None, None, Some(2)] {
        let one = deliveries.next().await.unwrap().unwrap();
        assert_eq!(one.group_counts().map(|of| of.acked), expected);
        assert_eq!(one.headers.len(), usize::from(expected.is_some()));
        one.ack().await.unwrap();
    }
    assert_eq!(publish().await.map(|of| (of.id, of.duplicate)).unwrap(), (first.id, true));
}
