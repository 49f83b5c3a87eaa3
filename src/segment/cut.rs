//! The files of `truncate_from` and `reset`. An empty segment under a special name is the commit point: once that name is durable,
//! the segments that it replaces are no part of the log.

use super::install::rename_with_room;
use super::{Reuse, SegmentSource};
use crate::error::{DiskContext, DiskError};
use crate::format::name::{parse_segment_file, segment_file};
use crate::fs::FileSystem;
use crate::planted::{self, Fault};
use crate::types::{Offset, WriteClass};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    /// Where the log goes on.
    pub(crate) at: Offset,
    /// The records before that are dropped too.
    pub(crate) is_reset: bool,
}

impl Cut {
    pub(crate) fn file_name(self) -> String {
        let is_reset = self.is_reset && !planted::is(Fault::ResetNamedAsCut);
        format!("{:020}.{}", self.at.0, if is_reset { "reset" } else { "cut" })
    }

    pub(crate) fn of_file(path: impl AsRef<Path>) -> Option<Self> {
        let path = path.as_ref();
        let is_reset = path.extension().filter(|end| *end == "cut" || *end == "reset")? == "reset";
        Some(Self { at: parse_segment_file(path.with_extension("seg").file_name()?)?, is_reset })
    }

    pub(crate) fn replaces(self, base: Offset) -> bool {
        self.is_reset || base >= self.at
    }

    /// The steps behind the commit point. Gives the new segment's path.
    pub(crate) fn finish(
        self,
        fs: &dyn FileSystem,
        source: &dyn SegmentSource,
        dir: &Path,
        replaced: &[(PathBuf, Reuse)],
    ) -> Result<PathBuf, DiskError> {
        let sync = |dir: &Path| fs.sync_dir(dir).disk("sync", dir);
        let mut gone = Vec::new();
        let mut removed =
            replaced.iter().try_for_each(|(path, reuse)| match source.give_up(path, *reuse) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other.map(|file| gone.push(file)).disk("give up", path),
            });
        // Or a power cut could keep the new name, and bring old files back.
        if !planted::is(Fault::CutRenamedBeforeRemovalIsSynced) {
            removed = removed.and_then(|()| sync(source.spares_dir())).and_then(|()| sync(dir));
        }
        for file in gone {
            if removed.is_ok() { source.given_up(file) } else { source.lost(file) }
        }
        removed?;
        let (from, to) = (dir.join(self.file_name()), dir.join(segment_file(self.at)));
        rename_with_room(fs, source, WriteClass::Coordination, &from, &to).disk("rename", &from)?;
        // Or the special name could come back, and replace later segments.
        if !planted::is(Fault::CutRenameNotSynced) {
            sync(dir)?;
        }
        Ok(to)
    }
}
