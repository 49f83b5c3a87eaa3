//! What a broker has noted of where its logs end, against what is there.

use crate::output::failure::Failure;
use crate::storage::view::{self, Store, View};
use plimsoll::error::ReadError;
use plimsoll::inspect::{Finding, LogReader, Outcome};
use plimsoll::{LogName, Offset};
use plimsoll_broker_core::logs::ENDS;
use plimsoll_broker_core::logs::ends::{self, Ends, Extent};
use std::path::Path;

/// Logs that are missing, or end before records that they are known to have had. Only a broker notes that.
pub(crate) fn missing(store: &Store) -> Result<Vec<Finding>, Failure> {
    let logs = store.dir().join("logs");
    let names = store.names()?;
    let mut known = Ends::new();
    for name in names.iter().filter(|name| name.as_str().starts_with(ENDS)) {
        read(&logs.join(name.as_str()), &mut known);
    }
    let (journal, mut findings) = (view::Journal::read(store.dir())?, Vec::new());
    for (name, end) in known {
        let (Ok(log), Some(end)) = (LogName::new(&name), end) else { continue };
        let file = logs.join(&name);
        let found = match names.binary_search(&log) {
            Err(_) => None,
            // What is damaged ends early, and says so itself.
            Ok(_) => match look(&journal, &file, end) {
                Ok(view) if view.damage().is_none() => Some(extent(&view)),
                _ => continue,
            },
        };
        if let Some(detail) = ends::missing(&name, end, found) {
            let detail = format!("{detail}: bring its files back");
            let outcome = Outcome::Damaged;
            findings.push(Finding { outcome, file, position: None, offset: None, detail });
        }
    }
    Ok(findings)
}

/// A running broker may have given up all of a log's files since the journal was read, so an empty log is looked at anew.
fn look(journal: &view::Journal, dir: &Path, noted: Extent) -> Result<View, Failure> {
    let view = journal.look(dir, true)?;
    if view.tail() == Offset::ZERO && noted.to > Offset::ZERO {
        view::look(dir, true)
    } else {
        Ok(view)
    }
}

/// What a log holds, what a repair has declared lost before it included.
fn extent(view: &View) -> Extent {
    let first = view.found().segments.first();
    let from = first.map_or(view.head(), |first| first.previous_end.min(first.base));
    Extent { from, to: view.tail() }
}

/// Adds what a log of ends says. What cannot be read of it is told as any damage is.
fn read(dir: &Path, known: &mut Ends) {
    let Ok(view) = view::look(dir, true) else { return };
    let head: Offset = view.head();
    let Ok(mut records) = LogReader::in_view(view, head) else { return };
    loop {
        match records.next_with(|record| drop(ends::apply(known, record.payload))) {
            Ok(Some(())) | Err(ReadError::Gone { .. }) => {}
            Ok(None) | Err(_) => return,
        }
    }
}
