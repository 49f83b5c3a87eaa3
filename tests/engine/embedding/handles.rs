use super::*;
use plimsoll::error::{AppendError, OpenError, PublishError};
use plimsoll::fs::FileSystem;
use plimsoll::permit::Decision;
use std::pin::pin;
use testkit::until;

pub(super) fn stage(log: &Log) -> plimsoll::Ticket {
    let Decision::Admit(permit) = log.admit(WriteClass::Coordination, 1) else { panic!() };
    log.append(permit, &[NewRecord::new(b"x")]).unwrap()
}

#[test]
fn a_ticket_is_confirmed_after_its_node_and_its_log_are_dropped() {
    let fs = SimFileSystem::new(1);
    let log = open(&on(&fs).open().unwrap(), "a");
    let mut ticket = Box::pin(stage(&log));
    drop(log);
    until("the commit", || poll(ticket.as_mut())).unwrap();
    let second = on(&fs).open().unwrap_err().to_string();
    assert!(second.contains("in this process"), "{second}");
    drop(ticket);
    assert_eq!(open(&on(&fs).open().unwrap(), "a").durable(), Offset(1));
}

#[test]
fn the_last_handle_may_be_dropped_on_a_thread_of_the_node() {
    struct Holds(
        Node,
        std::sync::Mutex<std::sync::mpsc::Receiver<()>>,
        std::sync::mpsc::Sender<()>,
    );
    impl std::task::Wake for Holds {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().recv().unwrap();
            let Self(node, _, done) = Arc::into_inner(self).unwrap();
            drop(node);
            done.send(()).unwrap();
        }
    }
    let (fs, (go, may_go), (done, is_done)) =
        (SimFileSystem::new(1), std::sync::mpsc::channel(), std::sync::mpsc::channel());
    {
        let node = on(&fs).open().unwrap();
        let ticket = pin!(stage(&open(&node, "a")));
        let waker = Waker::from(Arc::new(Holds(node, may_go.into(), done)));
        assert!(ticket.poll(&mut Context::from_waker(&waker)).is_pending());
    }
    go.send(()).unwrap();
    is_done.recv().unwrap();
    until("the directory to be free", || on(&fs).open().is_ok());
}

#[test]
fn options_apply_to_a_log_that_is_open_already() {
    let (fs, _, node) = simulated();
    put(&open(&node, "a"), 1, b"x");
    node.close().unwrap();
    fs.process()
        .open_write("/data/logs/a/00000000000000000000.seg".as_ref())
        .unwrap()
        .set_len(20_480)
        .unwrap();
    let (node, name, mut options) =
        (on(&fs).open().unwrap(), "a".parse().unwrap(), LogOptions::default());
    node.open_all().unwrap();
    options.small = true;
    let large = node
        .open_log(&name, options.clone())
        .unwrap()
        .publish(WriteClass::Publish, &[NewRecord::new(&[0; 200_000])]);
    assert!(matches!(large, Err(PublishError::Append(AppendError::RecordTooLarge { .. }))));
    options.refuse_cut = true;
    assert!(matches!(node.open_log(&name, options), Err(OpenError::Cut { len: 20_480, .. })));
}

#[test]
fn handles_print_in_a_line() {
    let (.., node) = simulated();
    let log = open(&node, "orders");
    let printed = format!("{:?}", (&node, &log, stage(&log), log.read_from(Offset(0))));
    assert!(printed.contains("orders") && printed.len() < 500, "{} bytes", printed.len());
}

#[test]
fn a_log_opens_although_a_temporary_file_goes_meanwhile() {
    use plimsoll::fs::sim::{Fault, OpKind, What};
    let (fs, _, node) = simulated();
    fs.prepare_dir("/data/logs/a").unwrap();
    fs.process().create("/data/logs/a/1.tmp".as_ref()).unwrap();
    fs.inject(Fault::nth(OpKind::RemoveFile, 0, What::DoneThen(libc::ENOENT)));
    assert_eq!(put(&open(&node, "a"), 1, b"x"), Offset(0));
}
