//! Nodes on real sockets and disks. The lab tries the failures.

use bytes::Bytes;
use plimsoll::{Node, NodeOptions};
use plimsoll_cluster::id::{GroupId, NodeId, Position, ShardId};
use plimsoll_cluster::member::{CatchUp, Class, Refusal};
use plimsoll_cluster::meta::{About, Command, Role};
use plimsoll_cluster::net::{Options, ProposeError, Running, Secret, StartError};
use plimsoll_cluster::wire::ENTRY_MAX;
use plimsoll_cluster::{Machine, Member, Tuning};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use testkit::asynchronous::until_long;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const SHARD: ShardId = ShardId(7);

/// The first byte of each entry.
#[derive(Debug, Default)]
struct Initials(Vec<u8>);

impl Machine for Initials {
    fn restore(&mut self, _: Position, state: &Bytes) -> Result<(), String> {
        self.0 = state.to_vec();
        Ok(())
    }

    fn apply(&mut self, _: Position, data: &Bytes) -> Result<(), String> {
        self.0.push(data[0]);
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        self.0.clone().into()
    }
}

type Started = (Running<Initials>, String);

/// On a new port each time. The files are so small that a long entry takes many.
async fn start_with(
    dir: &Path,
    join: &[&str],
    change: impl Fn(&mut Options),
) -> Result<Started, StartError> {
    let mut engine = NodeOptions::default();
    engine.segment_size = 1 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut options = Options {
        about: About::new(address.clone(), String::new()),
        secret: Secret::new(&[b'a'; 32]).unwrap(),
        join: join.iter().map(|&address| address.to_owned()).collect(),
        bootstrap: true,
        join_timeout: Duration::from_secs(120),
        tuning: Tuning::default(),
    };
    change(&mut options);
    Ok((Running::start(Node::open(dir, engine).unwrap(), listener, options).await?, address))
}

async fn start(dir: &Path, join: &[&str]) -> Started {
    start_with(dir, join, |_| {}).await.unwrap()
}

async fn until(node: &Running<Initials>, holds: fn(&Member<Initials>) -> bool) {
    let what = format!("a node that began as {:?}", node.look(Member::view).await);
    until_long(&what, async || node.look(holds).await.unwrap()).await;
}

/// A busy machine may cause elections. Commands and entries are repeated then.
async fn request(node: &Running<Initials>, command: Command) {
    use plimsoll_cluster::member::RequestError::{Unavailable, Unknown};
    while let Err(Unavailable | Unknown) = node.request(command.clone()).await {}
}

async fn append(nodes: &[&Running<Initials>], data: Vec<u8>) {
    let data = Bytes::from(data);
    for node in nodes.iter().cycle().take(6_000) {
        if node.propose(SHARD, Class::Acknowledge, data.clone()).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    unreachable!("nobody leads");
}

fn has(member: &Member<Initials>, initials: &[u8]) -> bool {
    let mut seen = member.machine(SHARD).map(|machine| machine.0.clone()).unwrap_or_default();
    seen.dedup();
    seen == initials
}

fn has_three_copies(member: &Member<Initials>) -> bool {
    let placement = member.meta().shards.get(&SHARD);
    let meta = member.view().groups.remove(&GroupId::Meta);
    placement.is_some_and(|of| of.reached == of.epoch && of.copies.len() == 3)
        && meta.is_some_and(|meta| meta.copies.iter().filter(|of| of.is_voter).count() == 3)
}

#[tokio::test]
async fn one_node_grows_to_three_and_outlives_its_founder() {
    let dir = tempfile::tempdir().unwrap();
    let dir = |name: &str| dir.path().join(name);
    let (first, address) = start(&dir("1"), &[]).await;
    request(&first, Command::AddShard(SHARD, first.id())).await;
    append(&[&first], b"alone".to_vec()).await;
    let (second, contact) = start(&dir("2"), &[&address]).await;
    let (third, _) = start(&dir("3"), &[&contact]).await;
    request(
        &third,
        Command::Put { name: "queue".into(), expected: None, value: Some("{}".into()) },
    )
    .await;
    until(&third, has_three_copies).await;
    append(&[&first, &second, &third], vec![b'b'; ENTRY_MAX]).await;
    let too_large = first.propose(SHARD, Class::Publish, vec![0; ENTRY_MAX + 1].into()).await;
    assert_eq!(too_large, Err(ProposeError::Refused(Refusal::Size(ENTRY_MAX + 1))));

    first.stop().await;
    append(&[&second, &third], b"c".to_vec()).await;
    until(&second, |member| has(member, b"abc") && member.meta().values["queue"].bytes == "{}")
        .await;

    // It comes back at another address, and founds nothing again.
    let (first, _) = start(&dir("1"), &[]).await;
    until(&first, |member| member.id() == NodeId(1) && has(member, b"abc")).await;
    request(&second, Command::SetRole(first.id(), Role::Leaving)).await;
    let (fourth, _) = start(&dir("4"), &[&contact]).await;
    tokio::time::timeout(Duration::from_secs(120), first.ended()).await.unwrap();
    until(&fourth, |member| has_three_copies(member) && has(member, b"abc")).await;
}

#[tokio::test]
async fn a_node_that_has_lost_its_meta_log_and_the_note_of_it_ends_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let (node, _) = start(dir.path(), &[]).await;
    request(&node, Command::AddShard(SHARD, node.id())).await;
    node.stop().await;
    for log in ["logs/cluster/meta", "logs/cluster/ends/meta"] {
        for file in std::fs::read_dir(dir.path().join(log)).unwrap() {
            let file = std::fs::File::options().write(true).open(file.unwrap().path());
            file.unwrap().set_len(4_096).unwrap();
        }
    }
    for _ in 0..2 {
        let (node, _) = start(dir.path(), &[]).await;
        tokio::time::timeout(Duration::from_secs(20), node.ended()).await.unwrap();
        let said = node.refusal().unwrap();
        assert!(
            said.contains("logs/cluster/meta/") && said.contains("replace this node"),
            "{said}"
        );
    }
}

#[tokio::test]
async fn a_node_that_cannot_join_is_told_why() {
    let dir = tempfile::tempdir().unwrap();
    let (first, address) = start(&dir.path().join("1"), &[]).await;
    let refusal = async |name: &str, join: &str, change: fn(&mut Options)| {
        start_with(&dir.path().join(name), &[join], change).await.unwrap_err().to_string()
    };
    let other_secret = |options: &mut Options| {
        (options.secret, options.join_timeout) =
            (Secret::new(&[b'b'; 32]).unwrap(), Duration::from_secs(5));
    };
    let said = refusal("2", &address, other_secret).await;
    assert_eq!(
        said,
        format!("cannot join the cluster: {address}: it has a different cluster secret")
    );
    for wrong in ["", "host", "host:0", "0.0.0.0:7273", "http://host:7273"] {
        assert!(refusal("3", wrong, |_| {}).await.ends_with("write it as host:port"), "{wrong}");
    }
    assert_eq!(first.look(|member| member.meta().nodes.len()).await, Some(1));
}

#[tokio::test]
async fn a_node_that_gave_a_wrong_address_joins_with_the_right_one() {
    let dir = tempfile::tempdir().unwrap();
    let (first, address) = start(&dir.path().join("1"), &[]).await;
    // It takes connections, and never answers.
    let deaf = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let wrong = |options: &mut Options| {
        options.about.address = deaf.local_addr().unwrap().to_string();
        options.join_timeout = Duration::from_secs(1);
    };
    while first.look(|member| member.meta().nodes.len()).await != Some(2) {
        start_with(&dir.path().join("2"), &[&address], wrong).await.unwrap_err();
    }
    let (second, _) = start(&dir.path().join("2"), &[&address]).await;
    until(&second, |member| member.id() == NodeId(2) && member.meta().nodes.len() == 2).await;
}

#[tokio::test]
async fn strangers_are_sent_away_and_keep_no_node_out() {
    let dir = tempfile::tempdir().unwrap();
    let (_first, address) = start(&dir.path().join("1"), &[]).await;
    let mut strangers = Vec::new();
    for _ in 0..200 {
        strangers.push(TcpStream::connect(&address).await.unwrap());
    }
    let _ = strangers[199].write_all(b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(start(&dir.path().join("2"), &[&address]).await.0.id(), NodeId(2));
    for mut stranger in strangers {
        let mut said = Vec::new();
        let _ = stranger.read_to_end(&mut said).await;
        assert!(said.len() < 16, "it was told more than an alert");
    }
}

#[tokio::test]
async fn a_node_is_reached_when_its_address_stops_leading_to_another() {
    let dir = tempfile::tempdir().unwrap();
    let (first, address) = start(&dir.path().join("1"), &[]).await;
    // As a name does, it decides when a connection is opened.
    let (name, leads_to) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(String::new())));
    let (named, target, (opened, mut connections)) =
        (name.local_addr().unwrap().to_string(), leads_to.clone(), watch::channel(0));
    tokio::spawn(async move {
        while let Ok((mut near, _)) = name.accept().await {
            let to = target.lock().unwrap().clone();
            opened.send_modify(|count| *count += u32::from(!to.is_empty()));
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut near, &mut TcpStream::connect(to).await?).await
            });
        }
    });
    let behind_name = |options: &mut Options| {
        *leads_to.lock().unwrap() = std::mem::replace(&mut options.about.address, named.clone());
    };
    let (second, _) = start_with(&dir.path().join("2"), &[&address], behind_name).await.unwrap();
    until(&second, |member| member.meta().nodes.len() == 2).await;
    leads_to.lock().unwrap().clone_from(&address);
    connections.mark_unchanged();
    second.stop().await;
    connections.changed().await.unwrap();
    let (second, _) = start_with(&dir.path().join("2"), &[], behind_name).await.unwrap();
    request(&first, Command::Put { name: "a".into(), expected: None, value: Some("".into()) })
        .await;
    until(&second, |member| member.meta().values.contains_key("a")).await;
}

async fn three_with_a_shard(dir: &Path) -> Vec<Started> {
    let mut nodes = vec![start(&dir.join("0"), &[]).await];
    request(&nodes[0].0, Command::AddShard(SHARD, NodeId(1))).await;
    for name in ["1", "2"] {
        nodes.push(start(&dir.join(name), &[&nodes[0].1]).await);
    }
    for (node, _) in &nodes {
        until(node, has_three_copies).await;
    }
    nodes
}

fn has_caught_up(member: &Member<Initials>) -> bool {
    member.catch_up().into_values().eq([CatchUp::Done; 2])
}

#[tokio::test]
async fn nodes_that_all_have_new_addresses_meet_at_those_to_join() {
    let dir = tempfile::tempdir().unwrap();
    for (node, _) in three_with_a_shard(dir.path()).await {
        node.stop().await;
    }
    // One of two must know where the other is.
    let mut nodes = Vec::<Started>::new();
    for name in ["0", "1", "2"] {
        let join = Vec::from_iter(nodes.iter().map(|(_, address)| address.as_str()));
        nodes.push(start(&dir.path().join(name), &join).await);
    }
    for (node, address) in &nodes {
        until(node, has_caught_up).await;
        let agreed = |member: &Member<_>| member.meta().nodes[&member.id()].about.address.clone();
        until_long("a new address", async || node.look(agreed).await.unwrap() == *address).await;
    }
}

#[tokio::test]
async fn a_second_secret_is_accepted_and_never_shown() {
    let dir = tempfile::tempdir().unwrap();
    let start = async |name: &str, join: &[&str], [own, second]: [u8; 2], seconds| {
        let change = |options: &mut Options| {
            options.secret = Secret::new(&[own; 32]).unwrap().accepting(&[second; 32]).unwrap();
            options.join_timeout = Duration::from_secs(seconds);
        };
        start_with(&dir.path().join(name), join, change).await
    };
    let (_first, address) = start("1", &[], *b"ab", 120).await.unwrap();
    let (second, _) = start("2", &[&address], *b"ba", 120).await.unwrap();
    until(&second, |member| member.meta().nodes.len() == 2).await;
    until_long("a refusal with its reason", async || {
        let said = start("3", &[&address], *b"ca", 1).await.unwrap_err().to_string();
        said.ends_with("it does not accept this node's secret")
    })
    .await;
}
