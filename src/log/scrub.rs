//! One step of [the scrub](crate::Scrub) in one file.

use super::Shared;
use super::state::Segment;
use crate::error::{Damage, DiskContext, ReadError};
use crate::format::header::Header;
use crate::format::{RECORDS_POSITION, SECTOR_LEN};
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
        let checked =
            checked.get_or_insert(Checked { file, position: RECORDS_POSITION, next: base });
        let from = checked.position;
        let mut walker = RangeWalker::open(self, range, (from, checked.next), checked.next)?;
        while checked.next < end && checked.position < from + STEP {
            checked.position += walker.step(self, checked.next, |found| {
                show(found);
                found.header.record_len()
            })?;
            checked.next = checked.next.plus(1);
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
            self.damage_stats().scrub_findings += 1;
            if let Err(error) = self.restore_header(segment, &damage) {
                tracing::error!(%damage, %error, "a header cannot be written again");
            }
        }
        Ok(())
    }
}
