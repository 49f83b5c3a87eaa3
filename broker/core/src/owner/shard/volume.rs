//! A band's parts are in a series of logs, its *volumes*. A log is freed only from its start, and a full disk has no room to copy a
//! large message out of the way. So such a message keeps its own volume, and no other.

use super::{LaneLog, Sources};
use crate::api::Band;
use crate::event::Place;
use crate::logs::Log;
use crate::message::Reference;
use crate::state::Queue;
use plimsoll::Offset;
use std::collections::BTreeSet;
use std::ops::Range;

/// The place of a part has its offset in so many low bits, and its volume above them.
const OFFSET_BITS: u32 = 36;
/// The fewest files of the largest size that fill a volume. Each volume leaves some of its last one unused.
const FILES_MIN: u64 = 4;
/// So many full volumes fill a large disk.
const DISK_SHARES: u64 = 256;

#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) number: u32,
    pub(crate) log: Log,
}

impl Volume {
    /// The volume of a place, and the offset there.
    pub(crate) const fn locate(place: Offset) -> (u32, Offset) {
        ((place.0 >> OFFSET_BITS) as u32, Offset(place.0 % (1 << OFFSET_BITS)))
    }

    pub(crate) fn place(&self, offset: Offset) -> Offset {
        offset.plus(u64::from(self.number) << OFFSET_BITS)
    }

    pub(crate) fn places(&self) -> Range<Offset> {
        self.place(Offset::ZERO)..self.place(Offset(1 << OFFSET_BITS))
    }

    /// The place after its durable parts.
    pub(crate) fn end(&self) -> Offset {
        self.place(self.log.durable())
    }

    /// Whether so many more bytes belong into the next one. Only a backlog fills it, since freed files do not count.
    pub(super) fn is_full(&self, more: u64, size: VolumeSize) -> bool {
        let (log, VolumeSize { file, files }) = (&self.log, size);
        // The engine takes the next file at three quarters of the last. A log's first files are smaller.
        let is_long =
            log.bytes().held + more > files * file - file / 8 && more + file / 4 > log.room();
        match log.durable().0 {
            0 => false,
            end => is_long || end >= 1 << (OFFSET_BITS - 1),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VolumeSize {
    file: u64,
    files: u64,
}

impl VolumeSize {
    /// From the bytes of a disk and of its largest files.
    pub(crate) fn new(disk: u64, file: u64) -> Self {
        Self { file, files: (disk / DISK_SHARES / file).max(FILES_MIN) }
    }
}

impl Sources {
    /// The volumes that a band's unfinished messages name, as far as their records can be read. Blocks.
    pub(crate) fn needed_volumes(
        &self,
        state: &Queue,
        band: Band,
        lane: &LaneLog,
    ) -> BTreeSet<u32> {
        let mut reader = lane.own.read_from(state.floor(band).max(lane.own.head())).ok();
        let own = std::iter::from_fn(|| reader.as_mut()?.next().ok()?).filter(|record| {
            let place = Place { band, offset: record.offset };
            !state.is_finished(place) && state.relocated_at(place).is_none()
        });
        let copies = state.kept_relocated().filter(|of| of.id.place.band == band);
        let copies = copies.filter_map(|of| self.read_relocated(of.id.place, of.at).ok()?);
        let parts = own.chain(copies).filter_map(|of| Reference::of(&of.headers, &of.payload));
        parts.map(|of| Volume::locate(of.first).0).collect()
    }
}
