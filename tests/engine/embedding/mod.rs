//! The engine as a program that embeds it meets it.

/// Every call of a `FileSystem` but `open_read` goes to `self.call()`.
macro_rules! forward {
    () => {
        forward! {
            open_write(path: &Path) -> Arc<dyn File>;
            create(path: &Path) -> Arc<dyn File>;
            create_dir(path: &Path) -> ();
            rename(from: &Path, to: &Path) -> ();
            remove_file(path: &Path) -> ();
            remove_dir(path: &Path) -> ();
            list(path: &Path) -> Vec<DirEntry>;
            metadata(path: &Path) -> Metadata;
            sync_dir(path: &Path) -> ();
            space(path: &Path) -> Space;
            lock(path: &Path) -> Box<dyn Lock>;
            random(bytes: &mut [u8]) -> ();
        }
    };
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {$(
        fn $name(&self, $($argument: $type),*) -> io::Result<$result> {
            FileSystem::$name(self.call(), $($argument),*)
        }
    )+};
}

mod compression;
mod cuts;
mod damage;
mod handles;
mod journal;
mod many_logs;
mod outside;
mod readers;
mod repairs;
mod retention;
mod seeks;
mod space;
mod surroundings;
mod tasks;

use plimsoll::clock::ManualClock;
use plimsoll::fs::sim::SimFileSystem;
use plimsoll::{
    Log, LogOptions, NewRecord, Node, NodeBuilder, NodeOptions, Offset, Size, WriteClass,
};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const DAY: u64 = 86_400_000;

fn options() -> NodeOptions {
    let mut options = NodeOptions::default();
    // These tests place records by their lengths. The module `compression` switches it on.
    (options.segment_size, options.compress) = (1 << 20, false);
    (options.limits.pool.kept_back, options.limits.pool.prepared) = (Size(0), 0);
    options
}

fn on(fs: &SimFileSystem) -> NodeBuilder {
    Node::builder("/data").options(options()).file_system(Arc::new(fs.process()))
}

/// A disk, a clock and a node without threads.
fn simulated() -> (SimFileSystem, Arc<ManualClock>, Node) {
    let (fs, clock) = (SimFileSystem::new(1), Arc::new(ManualClock::new(1_000 * DAY)));
    let node = on(&fs).clock(clock.clone()).without_threads().open().unwrap();
    (fs, clock, node)
}

fn open(node: &Node, name: &str) -> Log {
    node.open_log(&name.parse().unwrap(), LogOptions::default()).unwrap()
}

fn put(log: &Log, count: usize, payload: &[u8]) -> Offset {
    log.publish(WriteClass::Publish, &vec![NewRecord::new(payload); count]).unwrap().first
}

fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => Some(done),
        Poll::Pending => None,
    }
}
