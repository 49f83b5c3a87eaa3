//! `plimsoll logs`.

use crate::output;
use crate::output::failure::Failure;
use crate::output::table::{Cell, Lean};
use crate::output::{numbers, table};
use crate::storage::cost::Cost;
use crate::storage::view::{self, Store, Unsettled, View};
use anstyle::Style;
use clap::Args;
use plimsoll::LogName;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Logs are looked at by so many threads: most of the time is waiting for the disk.
const THREADS: usize = 8;

/// List the logs of a data directory
///
/// Shows for each log its first offset (head), its next offset (tail), the end of its durable records, the bytes of its records, the size
/// of its files, their space on the disk, how much of that holds records, the number of segments, and its state. The command does not read
/// full segments: it uses the size of the file as the size of their records.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll logs /var/lib/plimsoll")]
pub struct Logs {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
}

/// What is told of a log.
struct Row {
    name: LogName,
    view: Result<(View, Cost), Failure>,
    unsettled: Option<Unsettled>,
}

impl Logs {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let store = Store::open(&self.dir)?;
        let mut rows = look_at_all(&store, store.names()?)?;
        recover(&store, &mut rows)?;
        if as_json {
            output::line(Value::Array(rows.iter().map(Row::json).collect()))?;
        } else {
            print_table(&rows)?;
        }
        worst(rows)
    }
}

fn look(store: &Store, journal: &view::Journal, name: LogName) -> Row {
    let view = store.log_dir(&name).and_then(|dir| {
        let view = journal.look(&dir, false)?;
        let cost = view::cost(&view)?;
        Ok((view, cost))
    });
    Row { name, view, unsettled: None }
}

fn look_at_all(store: &Store, names: Vec<LogName>) -> Result<Vec<Row>, Failure> {
    let (journal, next) = (view::Journal::read(store.dir())?, AtomicUsize::new(0));
    let work = || {
        let mut rows = Vec::new();
        while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
            rows.push(look(store, &journal, name.clone()));
        }
        rows
    };
    let mut rows = std::thread::scope(|scope| {
        let threads: Vec<_> = (1..THREADS.min(names.len())).map(|_| scope.spawn(work)).collect();
        let mut rows = work();
        for thread in threads {
            rows.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        rows
    });
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

/// Recovers the logs whose end is not known to be durable, if this process may, and looks at them again.
fn recover(store: &Store, rows: &mut [Row]) -> Result<(), Failure> {
    let open = |row: &Row| row.view.as_ref().is_ok_and(|(view, _)| !view.is_settled());
    let names: Vec<&LogName> = rows.iter().filter(|row| open(row)).map(|row| &row.name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let why = view::recover(store, &names)?;
    let journal = view::Journal::read(store.dir())?;
    for row in rows.iter_mut().filter(|row| open(row)) {
        *row = look(store, &journal, row.name.clone());
        row.unsettled = why.or(open(row).then_some(Unsettled::NotRecovered));
    }
    Ok(())
}

/// The damaged logs decide the exit code, then those that cannot be read.
fn worst(rows: Vec<Row>) -> Result<(), Failure> {
    let mut unreadable = None;
    for row in rows {
        let within = format!("{}: ", row.name);
        match row.view {
            Ok((view, _)) => {
                if let Some(damage) = view.damage() {
                    return Err(Failure::from(damage.clone()).within(within));
                }
            }
            Err(failure) => {
                unreadable.get_or_insert(failure.within(within));
            }
        }
    }
    unreadable.map_or(Ok(()), Err)
}

impl Row {
    fn state(&self) -> (&'static str, Style) {
        match (&self.view, self.unsettled) {
            (Err(failure), _) if failure.field("outcome") == Some(view::FOREIGN) => {
                (view::FOREIGN, output::BAD)
            }
            (Err(_), _) => ("unreadable", output::BAD),
            (Ok((view, _)), _) if view.damage().is_some() => ("damaged", output::BAD),
            (_, Some(Unsettled::BeingWritten)) => ("being written", output::GOOD),
            (_, Some(Unsettled::NotRecovered)) => ("not recovered", output::ODD),
            (_, None) => ("ok", output::GOOD),
        }
    }

    fn json(&self) -> Value {
        let view = self.view.as_ref().ok().map(|(view, _)| view);
        let cost = self.view.as_ref().ok().map(|(_, cost)| cost);
        let mut object = json!({
            "name": self.name.as_str(),
            "head": view.map(|view| view.head().0),
            "tail": view.map(|view| view.tail().0),
            "durable": view.map(|view| view.end().0),
            "segments": view.map(|view| view.found().segments.len()),
            "state": self.state().0,
        });
        Cost::insert(cost, &mut object);
        object
    }

    fn cells(&self) -> Vec<Cell> {
        let mut cells = vec![Cell::new(self.name.as_str())];
        match &self.view {
            Err(_) => cells.extend(vec![Cell::new("-"); 8]),
            Ok((view, cost)) => cells.extend([
                Cell::new(view.head().to_string()),
                Cell::new(view.tail().to_string()),
                Cell::new(view.end().to_string()),
                Cell::new(numbers::size(cost.held.bytes)),
                Cell::new(numbers::size(cost.files)),
                Cell::new(numbers::size(cost.on_disk)),
                Cell::new(cost.used()),
                Cell::new(numbers::thousands(view.found().segments.len() as u64)),
            ]),
        }
        let (state, style) = self.state();
        cells.push(Cell::styled(style, state));
        cells
    }
}

fn print_table(rows: &[Row]) -> Result<(), Failure> {
    use Lean::{Left, Right};
    let columns = [
        ("NAME", Left),
        ("HEAD", Right),
        ("TAIL", Right),
        ("DURABLE", Right),
        ("HELD", Right),
        ("FILES", Right),
        ("ON DISK", Right),
        ("USED", Right),
        ("SEGMENTS", Right),
        ("STATE", Left),
    ];
    table::print(&columns, rows.iter().map(Row::cells))?;
    let costs = rows.iter().filter_map(|row| row.view.as_ref().ok()).map(|(_, cost)| *cost);
    output::line(format_args!(
        "{}: {}",
        numbers::count(rows.len() as u64, "log"),
        Cost::sum(costs).text()
    ))
}
