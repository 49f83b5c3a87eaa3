//! One step of [the scrub](crate::Scrub) in one file.

use super::Shared;
use super::state::Segment;
use crate::error::{Damage, DiskContext, ReadError};
use crate::format::compressed::needs_dictionary;
use crate::format::header::Header;
use crate::format::{RECORDS_POSITION, SECTOR_LEN};
use crate::fs::Write;
use crate::segment::dictionary::{POSITIONS, read_copy};
use crate::segment::{FileId, Found, RangeWalker, Segments, Sought};
use crate::types::Offset;
use std::sync::Arc;

/// A step reads about so many bytes. A commit that waits behind it loses a millisecond on a slow volume.
const STEP: u64 = 64 << 10;

/// How far a file is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checked {
    file: FileId,
    position: u64,
    next: Offset,
    /// A record so far has needed the dictionary. Before that, a crash may have left one copy.
    has_dictionary: bool,
}

impl Shared {
    /// Checks more of the file with this base. Gives the bytes read, and whether any are left. `checked` stays before damage.
    pub(crate) fn scrub(
        self: &Arc<Self>,
        base: Offset,
        checked: &mut Option<Checked>,
        mut show: impl FnMut(&Found<'_>),
    ) -> Result<(u64, bool), ReadError> {
        let range = self.range(Sought::Offset(base))?.filter(|range| range.segment.base == base);
        let Some(range) = range else { return Ok((0, false)) };
        let (file, end) = (range.segment.id, range.end);
        checked.take_if(|known| known.file != file);
        if checked.is_none() {
            self.check_header(&range.segment)?;
        }
        let checked = checked.get_or_insert(Checked {
            file,
            position: RECORDS_POSITION,
            next: base,
            has_dictionary: false,
        });
        let (Checked { position: from, has_dictionary, .. }, segment) =
            (*checked, Arc::clone(&range.segment));
        let mut walker = RangeWalker::open(self, range, (from, checked.next), checked.next)?;
        while checked.next < end && checked.position < from + STEP {
            checked.position += walker.step(self, checked.next, |found| {
                show(found);
                checked.has_dictionary |= needs_dictionary(found.header.flags);
                found.header.record_len()
            })?;
            checked.next = checked.next.plus(1);
        }
        if checked.has_dictionary && !has_dictionary {
            self.check_dictionary(&segment);
        }
        Ok((checked.position - from, checked.next < end))
    }

    /// No reader looks at a header, and the next start would stop there.
    fn check_header(self: &Arc<Self>, segment: &Arc<Segment>) -> Result<(), ReadError> {
        let (path, mut sector) = (&segment.path, [0; SECTOR_LEN]);
        let read = self.open_to_read(segment).and_then(|file| file.read_at(0, &mut sector));
        // A file that was cut short shows at its records.
        if read.disk("read", path)? == SECTOR_LEN
            && let Err(error) = Header::parse(&sector)
        {
            let (file, position, detail) =
                (path.clone(), error.position(), error.to_string().into());
            let damage = Damage { file, position, offset: None, detail };
            let header = segment.header().encode();
            self.restore(segment, Write { position: 0, bytes: &header[..SECTOR_LEN] }, &damage);
        }
        Ok(())
    }

    /// Readers take the good copy of a dictionary, and say nothing of the other. If both are lost, the records show that.
    fn check_dictionary(self: &Arc<Self>, segment: &Arc<Segment>) {
        let (path, key) = (&segment.path, segment.key());
        let Ok(file) = self.open_to_read(segment) else { return };
        let read_at = |at, into: &mut [u8]| file.read_at(at, into);
        let (good, saved, position) =
            match POSITIONS.map(|at| read_copy(&read_at, key, at).unwrap_or_default()) {
                [Some((good, saved)), None] => (good, saved, POSITIONS[1]),
                [None, Some((good, saved))] => (good, saved, POSITIONS[0]),
                _ => return,
            };
        let detail = "one copy of the dictionary is damaged".into();
        let damage = Damage { file: path.clone(), position, offset: None, detail };
        self.restore(segment, Write { position, bytes: &good.encode(key, saved) }, &damage);
    }
}
