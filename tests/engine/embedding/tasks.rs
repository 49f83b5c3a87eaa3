use super::*;
use plimsoll::error::{PublishError, ReadError, Stopped};
use plimsoll::pressure::{MemorySample, MemorySource};
use std::pin::pin;
use std::time::Duration;

const ONE: &[NewRecord<'_>] = &[NewRecord::new(b"x")];

fn two_threads() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap()
}

#[test]
fn ten_thousand_followers_on_two_threads_miss_no_record() {
    let log = open(&on(&SimFileSystem::new(1)).open().unwrap(), "a");
    two_threads().block_on(async {
        let follow = |_| {
            let mut reader = log.read_from(Offset(0)).unwrap();
            tokio::spawn(async move {
                let mut seen = Vec::new();
                while reader.ready().await.is_ok() {
                    seen.extend(reader.next().unwrap().unwrap().payload);
                }
                seen
            })
        };
        let followers = Vec::from_iter((0..10_000).map(follow));
        tokio::spawn(async move {
            for nth in 0..20 {
                log.publish_async(WriteClass::Publish, &[NewRecord::new(&[nth])]).await.unwrap();
            }
        });
        for follower in followers {
            assert_eq!(follower.await.unwrap(), Vec::from_iter(0..20));
        }
    });
}

#[test]
fn a_reader_keeps_one_waker_and_is_woken_when_its_log_is_closed() {
    struct Task(std::sync::atomic::AtomicBool);
    impl std::task::Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }
    let ((.., node), task) = (simulated(), Arc::new(Task(false.into())));
    let (reader, waker) =
        (open(&node, "a").read_from(Offset(0)).unwrap(), Waker::from(task.clone()));
    let (mut context, mut kept) = (Context::from_waker(&waker), pin!(reader.ready()));
    for _ in 0..5 {
        assert!(
            pin!(reader.ready()).poll(&mut context).is_pending()
                && kept.as_mut().poll(&mut context).is_pending()
        );
    }
    assert_eq!(Arc::strong_count(&task), 3);
    node.close().unwrap();
    assert!(task.0.load(std::sync::atomic::Ordering::Relaxed));
    assert!(matches!(poll(kept), Some(Err(ReadError::Stopped(Stopped::Closed)))));
}

/// So many percent of the memory limit are in use.
#[derive(Debug)]
struct Used(u64);

impl MemorySource for Used {
    fn read(&self) -> std::io::Result<MemorySample> {
        Ok(MemorySample {
            process: (6 * self.0) << 30,
            physical: 1_000 << 30,
            ..MemorySample::default()
        })
    }
}

#[test]
fn a_delay_needs_no_timer_of_the_runtime_and_a_refusal_is_returned() {
    let publish = |used| {
        let node = on(&SimFileSystem::new(1)).memory(Arc::new(Used(used))).open().unwrap();
        assert!(node.pressure().level > plimsoll::Level::Ok);
        two_threads().block_on(open(&node, "a").publish_async(WriteClass::Publish, ONE))
    };
    assert_eq!(publish(89).unwrap().count, 1);
    assert!(matches!(publish(95), Err(PublishError::Limited(_))));
}

#[test]
fn a_publish_is_written_only_if_it_is_dropped_after_staging_and_renews_its_permit() {
    let (_, clock, node) = simulated();
    let log = open(&node, "a");
    // The log has no file yet.
    assert!(poll(pin!(log.publish_async(WriteClass::Publish, ONE))).is_none());
    let mut late = Box::pin(log.publish_async(WriteClass::Publish, ONE));
    assert!(poll(late.as_mut()).is_none());
    clock.advance(Duration::from_secs(6));
    while node.step() {}
    assert_eq!(log.tail(), Offset(0));
    assert!(poll(late.as_mut()).is_none());
    drop(late);
    while node.step() {}
    assert_eq!(log.durable(), Offset(1));
}

/// Stages records on so many logs under a limit of 32 MiB while no commit ends, until each log takes no more. Gives their bytes.
fn staged_in_a_stall(logs: usize, class: WriteClass) -> usize {
    let mut options = options();
    (options.segment_size, options.limits.memory.limit) = (4 << 20, Some(Size(32 << 20)));
    let builder = on(&SimFileSystem::new(1)).options(options).memory(Arc::new(Used(0)));
    let node = builder.clock(Arc::new(ManualClock::new(DAY))).without_threads().open().unwrap();
    let (payload, mut tickets) = (vec![7; 300_000], Vec::new());
    let mut logs = Vec::from_iter((0..logs).map(|nth| open(&node, &nth.to_string())));
    logs.iter().for_each(|log| _ = put(log, 1, &payload.repeat(2)));
    while !logs.is_empty() {
        logs.retain(|log| {
            let staged = poll(pin!(log.stage_async(class, &[NewRecord::new(&payload)])));
            staged.and_then(Result::ok).map(|ticket| tickets.push(ticket)).is_some()
        });
    }
    tickets.len() * payload.len()
}

#[test]
fn what_all_logs_stage_together_stays_below_the_memory_limit() {
    let cases =
        [(1, WriteClass::Publish), (40, WriteClass::Acknowledge), (150, WriteClass::Publish)];
    let staged @ [alone, acks, publishes] =
        cases.map(|(logs, class)| staged_in_a_stall(logs, class));
    assert!(
        alone > 2_000_000 && (40 * 300_000..16 << 20).contains(&acks) && publishes < 29 << 20,
        "{staged:?}"
    );
}
