//! What a node of a cluster reads: frames and questions from other nodes, the records of its logs, and a mirror's entries. No record may make a node panic.
//! A frame must be read the same once it is written again. Frames are only parsed here: no member gets them.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use plimsoll_cluster::disk::{Disk, DiskFault, Record, Visitor};
use plimsoll_cluster::id::Position;
use plimsoll_cluster::identity::Identity;
use plimsoll_cluster::levels::Label;
use plimsoll_cluster::member::Start;
use plimsoll_cluster::meta::{About, Meta};
use plimsoll_cluster::wire::{Frame, Part};
use plimsoll_cluster::{Machine, Member, TICK, Tuning};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Default)]
struct Logs(RefCell<BTreeMap<String, Vec<Record>>>);

impl Disk for Logs {
    fn list(&self) -> Result<Vec<String>, DiskFault> {
        Ok(self.0.borrow().keys().cloned().collect())
    }

    fn open(&self, log: &str) -> Result<Range<u64>, DiskFault> {
        Ok(0..self.0.borrow_mut().entry(log.to_owned()).or_default().len() as u64)
    }

    fn append(&self, log: &str, _: u64, records: &[Record]) -> Result<(), DiskFault> {
        self.0.borrow_mut().get_mut(log).unwrap().extend_from_slice(records);
        Ok(())
    }

    fn read(&self, log: &str, from: u64, each: Visitor<'_>) -> Result<(), DiskFault> {
        let logs = self.0.borrow();
        let mut records = (0..).zip(&logs[log]).skip(from as usize);
        let _ = records.try_for_each(|(offset, record)| each(offset, &record.head, &record.body));
        Ok(())
    }

    fn free(&self, _: &str, _: u64) -> Result<(), DiskFault> {
        Ok(())
    }

    fn delete(&self, _: &str) -> Result<(), DiskFault> {
        Ok(())
    }
}

struct Nothing;

impl Machine for Nothing {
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

/// Only as a frame.
fn frame(bytes: &[u8]) {
    let Ok(frame) = Frame::decode(&[&[1], bytes].concat()) else { return };
    assert_eq!(Frame::decode(&frame.encode()).as_ref(), Ok(&frame));
}

/// As commands, which a frame carries.
fn commands(pieces: &[&[u8]]) {
    let mut meta = Meta::default();
    for piece in pieces {
        let envelope = [&[1, 3][..], &[0; 16], &[1, 1, 0, 0, 0, 0, 0, 1, 2, 1], piece].concat();
        if let Ok(Frame::Member(mut envelope)) = Frame::decode(&envelope)
            && let Some(Part::Request(_, command)) = envelope.parts.pop()
        {
            let before = meta.clone();
            assert!(meta.apply(command).is_ok() || meta == before, "a refusal changes the state");
        }
    }
}

/// As heads and bodies of records behind those of a new cluster, which is then opened.
fn records(pieces: &[&[u8]]) {
    let (disk, about) = (Logs::default(), About::new("a:1".into(), String::new()));
    let identity = Identity::open(&disk, [1; 16]).unwrap().found(&disk, about.clone()).unwrap();
    let record = |two: &[&[u8]]| Record { head: two[0].to_vec(), body: two[1].to_vec().into() };
    disk.append("cluster/meta", 0, &pieces.chunks_exact(2).map(record).collect::<Vec<_>>())
        .unwrap();
    let (key, seat, tuning) = (identity.key, identity.seat.unwrap(), Tuning::default());
    let start = Start { key, seat, about, contacts: Vec::new(), logs: Vec::new(), seed: 1, tuning };
    let mut member = Member::new(start, TICK, |_, _| Nothing);
    for now in (1..8).map(|ticks| TICK * ticks) {
        member.tick(now, Label::default());
        member.turn(now).jobs.into_iter().for_each(|job| member.done(now, job.run(&disk)));
    }
}

fuzz_target!(|bytes: &[u8]| {
    frame(bytes);
    plimsoll_cluster::mirror::parse(bytes);
    plimsoll_broker_core::broker::parse_question(bytes);
    plimsoll_broker_core::broker::parse_shared(bytes);
    let pieces: Vec<_> = bytes.split(|byte| *byte == 0xfe).collect();
    commands(&pieces);
    records(&pieces);
});
