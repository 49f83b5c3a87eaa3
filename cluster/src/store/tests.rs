use super::*;
use crate::disk::Outcome;
use crate::id::{CopyId, NodeId};
use crate::members::Members;

const ME: CopyId = CopyId { node: NodeId(2), since: 3 };

fn entry(index: u64, term: u64, len: usize) -> Entry {
    Entry { at: Position { index, term }, is_change: false, data: vec![7; len].into() }
}

fn load(records: &[Record], head: usize) -> Result<Store, Unreadable> {
    let mut loader = Loader::new(head as u64);
    for (offset, record) in (0..).zip(records).skip(head) {
        loader.push(offset, &record.head, &record.body)?;
    }
    loader.finish(records.len() as u64)
}

/// Writes what is staged, and gives the offset before which the log may be freed.
fn flush(store: &mut Store, log: &mut Vec<Record>) -> usize {
    let mut freed = 0;
    while let Some(work) = store.writer.work() {
        let outcome = match work {
            Work::Write { records, .. } => {
                log.extend(records);
                Outcome::Written(Ok(0))
            }
            Work::Note(ends) => Outcome::Noted(Ok(ends)),
            Work::Free { before, .. } => {
                freed = usize::try_from(before).unwrap();
                Outcome::Freed
            }
            _ => unreachable!(),
        };
        store.writer.done(outcome).unwrap();
    }
    freed
}

fn terms(store: &Store) -> Vec<u64> {
    (2..=store.last_index()).map(|index| store.term(index).unwrap()).collect()
}

/// Entries 2 to 4 of term 1 are durable. Then a leader of term 2 replaces 3 with a long one, and has committed up to 4.
fn overwritten() -> (Store, Vec<Record>, usize) {
    let (mut store, mut log) = (load(&[], 0).unwrap(), Vec::new());
    crate::group::found(&mut store, ME, Bytes::new());
    (2..=4).for_each(|index| store.put(entry(index, 1, 1), 1));
    flush(&mut store, &mut log);
    let durable = log.len();
    store.set_ballot(Ballot { term: 2, vote: Some(ME) });
    store.put(entry(3, 2, item::PIECE + 1), 4);
    store.put(entry(4, 2, 1), 4);
    store.set_commit(4);
    flush(&mut store, &mut log);
    (store, log, durable)
}

#[test]
fn c60_c61_no_prefix_of_a_write_commits_a_void_entry() {
    let (_, log, durable) = overwritten();
    let state = |len| load(&log[..len], 0).map(|of| (of.ballot().term, terms(&of), of.commit()));
    let states: Vec<_> = (durable..=log.len()).map(|len| state(len).unwrap()).collect();
    let expected = [
        (1, vec![1, 1, 1], 1),
        (2, vec![1, 1, 1], 1),
        (2, vec![1, 1, 1], 1),
        (2, vec![1, 2], 2),
        (2, vec![1, 2, 2], 3),
        (2, vec![1, 2, 2], 4),
    ];
    assert_eq!(states, expected);
}

#[test]
fn a_read_skips_void_entries() {
    let (store, log, _) = overwritten();
    let entries = store.pick(2, &(0..).zip(log).collect::<Vec<_>>()).unwrap();
    assert_eq!(entries, [entry(2, 1, 1), entry(3, 2, item::PIECE + 1), entry(4, 2, 1)]);
}

#[test]
fn a_log_opens_wherever_freeing_ends_and_is_refused_beyond_that() {
    let (mut store, mut log, _) = overwritten();
    let at = Position { index: 3, term: 2 };
    store.compact(Snapshot { at, members: Members::alone(ME), state: "state".into() }, 3, false);
    let freed = flush(&mut store, &mut log);
    for head in 0..=freed {
        let opened = load(&log, head).unwrap();
        assert_eq!((opened.snapshot(), opened.ballot()), (store.snapshot(), store.ballot()));
        assert_eq!((opened.last_index(), opened.term(4), opened.commit()), (4, Some(2), 4));
    }
    for head in freed + 1..log.len() {
        assert!(load(&log, head).unwrap_err().0.ends_with("entries are missing"));
    }
}

#[test]
fn a_gap_and_a_record_of_a_later_version_are_refused() {
    let (_, log, _) = overwritten();
    let gap = Loader::new(0).push(1, &log[1].head, &log[1].body);
    assert_eq!(gap.unwrap_err().0, "at offset 0: records are missing");
    let later = Loader::new(5).push(5, &[0, 9, 0], &[]);
    assert_eq!(
        later.unwrap_err().0,
        "at offset 5: a record is damaged, or was written by a newer version"
    );
}

#[test]
fn a_write_that_found_no_room_is_tried_again_in_small_parts() {
    let mut store = load(&[], 0).unwrap();
    store.put(entry(1, 1, 3 * item::PIECE), 0);
    let mut next = |has_ticked| {
        if has_ticked {
            store.writer.tick();
        }
        let Work::Write { first: 0, records, .. } = store.writer.work()? else { unreachable!() };
        let full = crate::disk::DiskFault::NoRoom("full".to_owned());
        store.writer.done(Outcome::Written(Err(full))).unwrap();
        Some(records.len())
    };
    assert_eq!([next(false), next(false), next(true)], [Some(3), None, Some(1)]);
}

#[test]
fn a_new_file_and_a_new_term_count_only_when_they_are_noted() {
    let (mut store, ..) = overwritten();
    let mut waits_for_note = |newest_file: fn(u64) -> u64, term| {
        let first = store.writer.end();
        store.set_ballot(Ballot { term, vote: None });
        let mut works = Vec::from_iter(std::iter::from_fn(|| store.writer.work()));
        store.writer.done(Outcome::Written(Ok(newest_file(first)))).unwrap();
        let waits = store.writer.durable() == first;
        works.extend(store.writer.work());
        for work in works {
            let Work::Note(ends) = work else { continue };
            store.writer.done(Outcome::Noted(Ok(ends))).unwrap();
        }
        assert!(store.writer.is_idle());
        waits
    };
    assert!(!waits_for_note(|_| 0, 2));
    assert!(waits_for_note(|_| 0, 3));
    assert!(waits_for_note(|first| first, 3));
}

/// The examples of `FORMAT.md`.
#[test]
fn records_have_the_bytes_that_the_format_gives() {
    let (_, log, durable) = overwritten();
    let heads: Vec<_> = log.iter().map(|record| &record.head[..]).collect();
    assert_eq!(heads[1], [0, 2, 1, 1, 3, 1, 2, 3, 0, 0, 1, 0]);
    assert_eq!(heads[durable], [0, 0, 2, 1, 2, 3, 1, 0]);
    assert_eq!(heads[durable + 1], [0, 1, 3, 2, 2, 0, 0x81, 0x80, 2]);
    assert_eq!(heads[durable + 2], [1]);
}

#[test]
fn a_lost_record_does_no_harm_only_if_a_later_snapshot_covers_it() {
    for index in [4, 5] {
        let (mut store, mut log, _) = overwritten();
        store.put(entry(5, 2, 1), 4);
        flush(&mut store, &mut log);
        let covered = log.len() - usize::from(index < 5);
        let (at, members) = (Position { index, term: 2 }, Members::alone(ME));
        store.compact(Snapshot { at, members, state: Bytes::new() }, 0, false);
        flush(&mut store, &mut log);
        for lost in 0..log.len() {
            let mut log = log.clone();
            log[lost].head = LOST.to_vec();
            let state = |store: Store| (store.ballot(), store.last_index(), store.commit());
            let expected = (lost < covered).then_some((store.ballot(), 5, index));
            assert_eq!(load(&log, 0).map(state).ok(), expected, "snapshot {index}, record {lost}");
        }
    }
}
