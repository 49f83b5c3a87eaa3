//! The reserve of a data directory, as its user sets and reads it.

use super::ledger::Freed;
use super::shelf::{Shelf, lock};
use super::take::LAST_TINY;
use crate::segment::{Spare, TakeError, Want};
use crate::types::{SizeClass, WriteClass};
use std::io;
use std::path::Path;

/// So many reserved files may go without bringing space: a new file needs some for itself, and another program may take some.
const LOST_MAX: u64 = 4;

/// The files that a data directory sets aside for a full disk. All figures are bytes.
///
/// See [`Node::set_reserve`](crate::Node::set_reserve).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reserve {
    /// What it has now.
    pub held: u64,
    /// What it should have. 0 if the limits allow no reserve, or if the file system cannot keep one.
    pub target: u64,
    /// The smallest target, which comes from the limits.
    pub minimum: u64,
    /// The size of each of its files.
    pub file_size: u64,
    /// Larger files that were freed on a full disk, and replace missing ones. The log that takes one has all of it, so they are not
    /// in `held`. [`WriteClass::Recovery`](crate::WriteClass::Recovery) takes them first, and other classes when few files are left.
    pub substitutes: u64,
    /// What the disk had free at its last sample, less what the reserve is missing.
    pub disk_free: u64,
}

impl Shelf {
    pub(crate) fn reserve(&self) -> Reserve {
        self.with(|state| {
            let (holding, file_size) = (state.holding(self.at), self.sizes.tiny);
            let substitutes = |class| holding.substitutes(class) * self.sizes.of(class);
            let space = state.space.filter(|_| !state.starved(0));
            let free = space.map_or(0, |space| space.available.saturating_add(state.releasable()));
            Reserve {
                held: holding.held.tiny.min(holding.kept_back) * file_size,
                target: holding.kept_back * file_size,
                minimum: state.least_kept_back(self.at) * file_size,
                file_size,
                substitutes: substitutes(SizeClass::Small) + substitutes(SizeClass::Main),
                disk_free: free.saturating_sub(state.kept_back_missing()),
            }
        })
    }

    pub(crate) fn set_reserve(&self, bytes: u64) {
        self.with(|state| {
            let before = state.holding(self.at).counted(SizeClass::Tiny);
            state.books[self.at].reserve = bytes;
            let after = state.holding(self.at).counted(SizeClass::Tiny);
            let book = &mut state.books[self.at];
            book.surplus = (book.surplus + after).saturating_sub(before);
            book.is_reserve_unknown = false;
        });
        self.bell.ring();
    }

    /// Reserves all tiny spares that are there, and those that logs give up.
    pub(crate) fn keep_reserve(&self) {
        self.set_reserve(self.with(|state| state.holding(self.at).held.tiny) * self.sizes.tiny);
        self.with(|state| state.books[self.at].is_reserve_unknown = true);
    }

    /// Makes a larger file out of the space of reserved ones, for a record that fits none of them.
    ///
    /// # Errors
    /// `error`, if too few are left. If another program takes their space, this ends after a few.
    pub(super) fn join_reserved(
        &self,
        want: &Want<'_>,
        error: io::Error,
    ) -> Result<Spare, TakeError> {
        // The worker would make them again meanwhile.
        let _no_refill = lock(&self.making);
        let class = SizeClass::ALL.into_iter().find(|class| self.sizes.room(*class) >= want.room);
        let (class, tiny) = (class.unwrap_or(SizeClass::Tiny), self.sizes.tiny);
        let (needed, held) = (
            self.sizes.of(class).div_ceil(tiny),
            self.with(|state| state.holding(self.at).held.tiny),
        );
        // A copy that frees a file must not use up what acknowledgements need.
        if class == SizeClass::Tiny
            || want.purpose == WriteClass::Recovery
            || held < needed + LOST_MAX + LAST_TINY
        {
            return Err(error.into());
        }
        let mut deleted = 0;
        let mut delete_one = |had: u64| {
            let path = self.with(|state| {
                (deleted < had + LOST_MAX).then(|| state.give_away(self.at, SizeClass::Tiny))?
            });
            deleted += u64::from(path.is_some());
            path.map(|path| self.remove(&path, tiny, Freed::File)).is_some()
        };
        delete_one(0);
        let making = self.begin_making(&self.dir, class, want.purpose)?;
        for nth in 1..=needed {
            while let Err(error) = making.file.allocate(making.capacity.min(nth * tiny)) {
                if !delete_one(nth) {
                    self.discard(making, &error);
                    return Err(error.into());
                }
            }
        }
        Ok(Spare { kept_back: true, ..self.finish_making(making, want.purpose)? })
    }

    /// Takes a file of a deleted log, if the reserve lacks files and the disk has no room for new ones. Nobody may have it open.
    pub(crate) fn refill_from(&self, path: &Path) {
        if self.with(|state| state.starved(0)) {
            self.put_back_from_log(path);
        }
    }
}
