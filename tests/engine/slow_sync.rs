//! What waits for a slow disk costs no processor time: a hanging sync is when everything else needs it.

use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, OsFileSystem, Space};
use plimsoll::permit::Decision;
use plimsoll::{LogName, LogOptions, NewRecord, Node, WriteClass};
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

/// The machine's file system, whose files take a while to sync once that is said.
#[derive(Clone, Debug, Default)]
struct SlowSyncs(Arc<AtomicBool>);

#[derive(Debug)]
struct SlowFile(Arc<dyn File>, SlowSyncs);

impl SlowSyncs {
    fn file(&self, file: io::Result<Arc<dyn File>>) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(SlowFile(file?, self.clone())))
    }
}

impl FileSystem for SlowSyncs {
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        OsFileSystem.open_read(path)
    }

    fn open_write(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.file(OsFileSystem.open_write(path))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.file(OsFileSystem.create(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        OsFileSystem.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsFileSystem.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        OsFileSystem.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        OsFileSystem.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        OsFileSystem.list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        OsFileSystem.metadata(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        OsFileSystem.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        OsFileSystem.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        OsFileSystem.lock(path)
    }

    fn random(&self, bytes: &mut [u8]) -> io::Result<()> {
        OsFileSystem.random(bytes)
    }
}

impl File for SlowFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_raw(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.0.read_raw(position, into)
    }

    fn write_raw(&self, position: u64, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_raw(position, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        if self.1.0.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(50));
        }
        self.0.sync()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future in this thread and counts how often it was polled.
fn block_on<T>(future: impl Future<Output = T>, polls: &AtomicUsize) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    loop {
        polls.fetch_add(1, Ordering::Relaxed);
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        std::thread::park();
    }
}

/// Who polled an append while another was synced had a committer look, which found nothing to do and woke all who waited,
/// who polled again: two processors for 80 appends a second.
#[test]
fn awaited_appends_are_polled_a_few_times_while_a_sync_is_slow() {
    let (dir, fs) = (tempfile::tempdir().unwrap(), SlowSyncs::default());
    let node = Node::builder(dir.path()).file_system(Arc::new(fs.clone())).open().unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    log.publish(WriteClass::Publish, &[NewRecord::new(b"first")]).unwrap();
    fs.0.store(true, Ordering::Relaxed);
    const TASKS: usize = 8;
    const APPENDS: usize = 5;
    let polls = AtomicUsize::new(0);
    let append = async || {
        let Decision::Admit(permit) = log.admit(WriteClass::Publish, 6) else {
            panic!("the gate is open")
        };
        let ticket = log.append_async(permit, &[NewRecord::new(b"record")]).await.unwrap();
        ticket.await.unwrap();
    };
    std::thread::scope(|scope| {
        for _ in 0..TASKS {
            scope.spawn(|| (0..APPENDS).for_each(|_| block_on(append(), &polls)));
        }
    });
    let polls = polls.into_inner();
    // Each is woken by its own commit and by those that end meanwhile.
    assert!(polls <= 20 * TASKS * APPENDS, "{polls} polls of {} appends", TASKS * APPENDS);
    fs.0.store(false, Ordering::Relaxed);
    drop(log);
    node.close().unwrap();
}

#[test]
fn an_offered_commit_is_made_by_its_taker_or_when_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path()).open().unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    let (offer, offered) = std::sync::mpsc::channel();
    node.offer_commits(move |commit| offer.send(commit).unwrap());
    let polled = || {
        let Decision::Admit(permit) = log.admit(WriteClass::Publish, 1) else { panic!("refused") };
        let mut ticket = log.append(permit, &[NewRecord::new(b"a")]).unwrap();
        let _ = pin!(&mut ticket).poll(&mut Context::from_waker(Waker::noop()));
        ticket
    };
    let tickets = [polled(), polled()];
    let [commit] = offered.try_iter().collect::<Vec<_>>().try_into().unwrap();
    assert_eq!(log.durable().0, 0);
    commit.run();
    assert_eq!(log.durable().0, 2, "one commit for both");
    drop(tickets);
    let ticket = polled();
    offered.try_iter().for_each(drop);
    assert_eq!(block_on(ticket, &AtomicUsize::new(0)).unwrap().first.0, 2);
}

#[test]
fn large_batches_do_not_wait_for_good_for_a_commit_that_the_program_holds() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path()).open().unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    let (offer, offered) = std::sync::mpsc::channel();
    node.offer_commits(move |commit| offer.send(commit).unwrap());
    let payload = vec![7; 256 << 10];
    let tickets = [(); 7].map(|()| {
        let admitted = log.admit(WriteClass::Publish, payload.len() as u64);
        let Decision::Admit(permit) = admitted else { panic!("refused") };
        let mut ticket = log.append(permit, &[NewRecord::new(&payload)]).unwrap();
        let _ = pin!(&mut ticket).poll(&mut Context::from_waker(Waker::noop()));
        ticket
    });
    assert_eq!(log.durable().0, 0);
    offered.try_iter().for_each(drop);
    assert_eq!(tickets.map(|ticket| ticket.wait().unwrap().first.0), [0, 1, 2, 3, 4, 5, 6]);
}
