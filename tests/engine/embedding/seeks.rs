//! A read at any offset costs little, also right after a start.

use super::*;
use plimsoll::fs::sim::OpKind;

/// Fills a log with one and a half files, and returns the most bytes that a read takes beside its record, counted in whole blocks.
fn most_read(file: u64, mut len: impl FnMut(&mut fastrand::Rng) -> usize) -> u64 {
    let (fs, mut options, mut random) =
        (SimFileSystem::new(1), options(), fastrand::Rng::with_seed(1));
    (options.segment_size, options.record_max) = (file, 4 << 20);
    let start = || on(&fs).options(options.clone()).without_threads().open().unwrap();
    let (mut lens, payload) = (Vec::new(), vec![7; 2 << 20]);
    // A file goes on after each start.
    for part in 1..=3 {
        let node = start();
        let log = open(&node, "a");
        while log.bytes().held < part * file / 2 {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < 200_000 {
                lens.push(len(&mut random));
                batch.push(NewRecord::new(&payload[..lens[lens.len() - 1]]));
                bytes += 32 + lens[lens.len() - 1];
            }
            log.publish(WriteClass::Publish, &batch).unwrap();
        }
        node.close().unwrap();
    }
    let node = start();
    let log = open(&node, "a");
    // A file that is sealed early ends in unused space.
    log.truncate_from(Offset(log.durable().0 - 1)).unwrap();
    lens.pop();
    node.close().unwrap();
    let node = start();
    let log = open(&node, "a");
    let offsets = (0..100).map(|_| random.usize(..lens.len())).chain([0, lens.len() - 1]);
    let read = offsets.map(|offset| {
        fs.record(true);
        let before = fs.ops();
        let record = log.read_from(Offset(offset as u64)).unwrap().next().unwrap().unwrap();
        assert_eq!((record.offset.0, record.payload.len()), (offset as u64, lens[offset]));
        let reads =
            fs.trace().into_iter().filter(|op| op.number >= before && op.kind == OpKind::Read);
        fs.record(false);
        reads
            .map(|op| op.len.next_multiple_of(4096))
            .sum::<u64>()
            .saturating_sub(lens[offset] as u64)
    });
    read.max().unwrap()
}

fn check_reads(file: u64) {
    let most = [
        most_read(file, |_| 200),
        most_read(file, |_| 100_000),
        most_read(file, |_| 1 << 20),
        most_read(file, |random| random.usize(..2_000)),
        most_read(file, |random| random.usize(..40_000)),
        most_read(file, |random| random.usize(..400_000)),
        most_read(file, |random| if random.u8(..100) == 0 { 50_000 } else { 100 }),
        most_read(file, |random| if random.u16(..2_000) == 0 { 1 << 20 } else { 500 }),
    ];
    assert!(most.iter().all(|bytes| *bytes <= 256 << 10), "{most:?}");
}

#[test]
fn a_read_after_a_start_takes_at_most_256_kib_beside_its_record() {
    check_reads(16 << 20);
}

#[test]
#[ignore = "second tier"]
fn so_it_does_in_files_of_the_default_size() {
    check_reads(NodeOptions::default().segment_size);
}
