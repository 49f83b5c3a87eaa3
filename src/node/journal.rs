//! The node's part in a data directory's journal: opening it, and opening the closed logs whose records are in it.

use super::Inner;
use super::data_dir::DataDir;
use super::upkeep::VISITS_A_TURN;
use crate::error::OpenError;
use crate::format::journal::DIR;
use crate::format::name::LogName;
use crate::inspect::journal::{JournalView, noted_end};
use crate::log::{Journal, MakeDir, Shared, Sharing};
use crate::segment::SegmentSource;
use crate::types::WriteClass;
use std::sync::Arc;

impl Inner {
    /// A directory without a journal gets one when that is first used.
    pub(super) fn open_journal(&self, dir: &DataDir, memory: u64) -> Result<(), OpenError> {
        let name = LogName::new(DIR).expect("a valid name");
        let mut parts = self.parts(&name, dir, dir.path.clone())?;
        parts.dir.push(DIR);
        let (fs, layout, source) =
            (Arc::clone(&self.fs), Arc::clone(&dir.layout), Arc::clone(&dir.source));
        let make = move |class: WriteClass| loop {
            match layout.make_journal(&*fs) {
                Err(error) if error.is_no_space() && source.make_room(class) => {}
                made => return made,
            }
        };
        let log = Shared::of_journal(parts, (!dir.had_journal).then(|| MakeDir(Box::new(make))));
        let sharing = match (self.options.journal, self.options.always_journal) {
            (false, _) => Sharing::Never,
            (true, false) => Sharing::WhenBusy,
            (true, true) => Sharing::Always,
        };
        let journal = Journal::new(log, sharing, memory, self.options.idle_checkpoint);
        let journal = dir.journal.get_or_init(|| Arc::new(journal));
        if dir.had_journal {
            self.load_journal(dir)?;
            dir.empty_trash(&*self.fs)?;
        } else if let Some(damage) = JournalView::read(&*self.fs, &dir.path)?.damage {
            return Err(OpenError::Damaged(damage));
        }
        journal.set_headroom(self.headroom(journal));
        journal.note_room();
        Ok(())
    }

    pub(super) fn load_journal(&self, dir: &DataDir) -> Result<(), OpenError> {
        dir.journal().load(noted_end(&*self.fs, &dir.path)?, || {
            let JournalView { mut replay, deleted, damage, .. } =
                JournalView::read(&*self.fs, &dir.path)?;
            if let Some(damage) = damage {
                return Err(OpenError::Damaged(damage));
            }
            let count = replay.logs.len();
            replay.logs.retain(|name, _| {
                let found = self.fs.metadata(&name.dir(&dir.logs));
                !found.is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
            });
            let has_strays = replay.logs.len() < count;
            Ok((replay, deleted, has_strays))
        })
    }

    /// The bytes that the journal's disk has left before level soft.
    pub(super) fn headroom(&self, journal: &Journal) -> u64 {
        let disks = self.watch.pressure().disks;
        let disk = disks.iter().find(|disk| disk.device == journal.device());
        disk.map_or(0, |disk| disk.free.saturating_sub(disk.thresholds.soft))
    }

    /// This part of the worker's turn.
    pub(super) fn keep_up_journal(&self, dir: &DataDir) {
        let journal = dir.journal();
        journal.set_headroom(self.headroom(journal));
        for name in journal.keep_up().iter().take(VISITS_A_TURN) {
            self.with_log(name, |log| log.shared().write_out_now());
            journal.retry_later(name);
        }
    }
}
