//! What three copies cost: a replicated shard beside one log of the engine, in turns. All nodes share this machine and its disk.

use crate::processes::{SHARD, is_whole, start};
use bytes::Bytes;
use plimsoll::permit::Decision;
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
use plimsoll_cluster::id::Position;
use plimsoll_cluster::member::Class;
use plimsoll_cluster::{Machine, Tuning};
use std::time::{Duration, Instant};

const TURN: Duration = Duration::from_millis(300);
static PAYLOAD: [u8; 1024] = [7; 1024];

#[derive(Debug, Default)]
pub(crate) struct Forgetful;

impl Machine for Forgetful {
    fn restore(&mut self, _: Position, _: &Bytes) -> Result<(), String> {
        Ok(())
    }

    fn apply(&mut self, _: Position, _: &Bytes) -> Result<(), String> {
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }
}

/// Confirmations a second, of writers that each wait for their own.
async fn rate<F: Future<Output = bool> + Send>(
    writers: usize,
    write: impl Fn() -> F + Clone + Send + 'static,
) -> f64 {
    let (begun, mut all) = (Instant::now(), tokio::task::JoinSet::new());
    for write in std::iter::repeat_n(write, writers) {
        all.spawn(async move {
            let mut count = 0.0;
            while begun.elapsed() < TURN {
                count += f64::from(u8::from(write().await));
            }
            count
        });
    }
    all.join_all().await.iter().sum::<f64>() / begun.elapsed().as_secs_f64()
}

fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|nth| values[(values.len() - 1) * nth / 4])
}

pub(crate) async fn run(rounds: u64) {
    let dir = tempfile::tempdir().unwrap();
    let engine = |name: &str| Node::open(dir.path().join(name), NodeOptions::default()).unwrap();
    let (mut nodes, mut join) = (Vec::new(), Vec::new());
    for name in ["1", "2", "3"] {
        let (node, address) =
            start::<Forgetful>(engine(name), "127.0.0.1:0", join.clone(), Tuning::default()).await;
        nodes.push(node);
        join.push(address);
    }
    while nodes[0].look(is_whole).await != Some(true) {
        tokio::time::sleep(TURN).await;
    }
    let (alone, leader) = (engine("alone"), nodes[0].clone());
    let log = alone.open_log(&LogName::new("log").unwrap(), LogOptions::default()).unwrap();
    let append = move || {
        let log = log.clone();
        async move {
            let Decision::Admit(permit) = log.admit(WriteClass::Acknowledge, 1024) else {
                return false;
            };
            log.append_async(permit, &[NewRecord::new(&PAYLOAD)]).await.unwrap().await.is_ok()
        }
    };
    let propose = move || {
        let leader = leader.clone();
        async move {
            leader.propose(SHARD, Class::Acknowledge, Bytes::from_static(&PAYLOAD)).await.is_ok()
        }
    };
    println!("writers   one log  three copies  ratio, with quartiles");
    for writers in [1, 16, 64] {
        let mut pairs = Vec::new();
        for _ in 0..rounds {
            pairs.push([rate(writers, append.clone()).await, rate(writers, propose.clone()).await]);
        }
        let [one, three] = [0, 1].map(|side| quartiles(pairs.iter().map(|pair| pair[side]))[1]);
        let [low, ratio, high] = quartiles(pairs.iter().map(|[one, three]| three / one));
        println!("{writers:>7}{one:>8.0}/s{three:>12.0}/s  {ratio:.2} ({low:.2} to {high:.2})");
    }
    for node in nodes {
        node.stop().await;
    }
}
