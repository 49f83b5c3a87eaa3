//! The golden data directory with a journal.

use crate::image::{CAPACITY, Image, LOG, header, in_use};
use plimsoll::format::header::InUse;
use plimsoll::format::journal::{Entry, Kind, Label, Tag};
use plimsoll::format::layout::{self, ClassSizes};
use plimsoll::format::{JOURNAL_VERSION, headers};
use plimsoll::types::{LogId, Offset};

pub(super) const LOGS: [&str; 6] = ["cursor", "cut", "damaged", "deleted", "jobs", "orders"];

/// Paths and contents. Git keeps no empty directory, so those have a file that readers ignore.
pub(super) fn files() -> Vec<(String, Vec<u8>)> {
    let sizes = ClassSizes { tiny: CAPACITY, small: CAPACITY, main: 16_384 };
    let mut orders = Image::new(&header(1, Some(in_use(0))));
    orders.record(&[], b"order 0");
    let mut journal = Image::new(&header(1, Some(InUse { log: LogId([9; 16]), ..in_use(0) })));
    let (tag, mut previous, mut number) = (Tag::of(LOG), Vec::new(), 0);
    let mut add = |kind, name, offset, flags: u8, headers: &[u8], payload: &[u8]| {
        let (continues, is_continued) = (flags & 1 != 0, flags & 2 != 0);
        let label = Label { kind, continues, is_continued, offset: Offset(offset), tag, name };
        let mut own = Vec::new();
        Entry::encode_headers(&mut own, (number, headers.len() as u16), &label, &mut previous);
        let position = journal.record(&own, &[headers, payload].concat());
        if !is_continued {
            journal.synced();
        }
        if payload == b"flipped" {
            journal.flip(position + 32 + own.len() as u64, 1);
        }
        number += 1;
    };
    let pairs = headers::encode([("type", &b"order"[..])]).unwrap();
    add(Kind::Record, "orders", 0, 0, &[], b"order 0");
    add(Kind::Record, "cursor", 0, 2, &[], b"1");
    add(Kind::Record, "orders", 1, 1, &pairs, b"order 1");
    add(Kind::Record, "cut", 0, 0, &[], b"dropped by a cut");
    add(Kind::Cut, "cut", 0, 2, &[], b"");
    add(Kind::Cut, "cut", 0, 1, &[], b"");
    add(Kind::Record, "deleted", 0, 0, &[], b"of a deleted log of this name");
    add(Kind::Record, "damaged", 0, 0, &[], b"intact");
    add(Kind::Record, "damaged", 1, 0, &[], b"flipped");
    add(Kind::Record, "jobs", 7, 0, &[], b"truncated");
    add(Kind::Record, "jobs", 8, 0, &[], b"job 8");
    add(Kind::Head, "jobs", 8, 2, &[], b"");
    add(Kind::Head, "jobs", 8, 1, &[], b"");
    add(Kind::Record, "orders", 2, 0, &[], b"order 2");
    add(Kind::Record, "cursor", 1, 2, &[], b"the first half of a commit");
    let empty = LOGS[..5].iter().map(|log| format!("logs/{log}/.keep"));
    let empty = empty.chain([format!("trash/{:016x}/.keep", tag.in_trash("deleted"))]);
    let mut files = Vec::from_iter(empty.chain(["LOCK".to_owned()]).map(|path| (path, Vec::new())));
    files.extend([
        ("LAYOUT".to_owned(), layout::encode_version(&sizes, JOURNAL_VERSION).into_bytes()),
        ("logs/orders/00000000000000000000.seg".to_owned(), orders.bytes),
        ("journal/00000000000000000000.seg".to_owned(), journal.bytes),
    ]);
    files
}
