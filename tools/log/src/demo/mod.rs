//! `plimsoll-log demo`: what a publisher meets when a disk fills up.

mod disk;
mod run;
mod svg;

use clap::Args;
use plimsoll_log::output;
use plimsoll_log::output::failure::Failure;
use plimsoll_log::storage::store;
use plimsoll_log::storage::view::Store;
use std::path::PathBuf;

/// Show what happens when a log fills its disk
///
/// A log that nobody reads fills 64 MiB. Its publisher is slowed, and then refused with a reason, while acknowledgements go on. A
/// truncation frees files, the pool reuses them, and publishing resumes.
///
/// The files are real, and the thresholds are the defaults. The engine is told that the disk has 64 MiB, less the files in DIR.
/// The directory stays, for the other commands.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll-log demo\n  plimsoll-log inspect plimsoll-demo")]
pub(crate) struct Demo {
    /// A new or empty directory, or that of an earlier demo
    #[arg(default_value = "plimsoll-demo", value_parser = store::followed())]
    dir: PathBuf,
    /// Draw the run as a chart
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
}

impl Demo {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        self.check_dir()?;
        let told = run::run(&self.dir, as_json)?;
        if let Some(path) = &self.plot {
            let written = std::fs::write(path, svg::draw(&told));
            written.map_err(|error| Failure::io("write", path.display(), &error))?;
        }
        if as_json {
            return Ok(());
        }
        output::line(format_args!("\nThe files stay in {}, for `inspect`.", self.dir.display()))
    }

    /// Other logs would count against the small disk, and get its limits.
    fn check_dir(&self) -> Result<(), Failure> {
        store::check_usable(&self.dir)?;
        store::check_user(&self.dir)?;
        if !self.dir.join("logs").exists() {
            return Ok(());
        }
        let names = Store::open_any_layout(&self.dir)?.names()?;
        let Some(other) = names.iter().find(|name| !run::LOGS.contains(&name.as_str())) else {
            return Ok(());
        };
        let sentence = format!("{} has the log {other}; name a new directory", self.dir.display());
        Err(Failure::usage(sentence).with_file(&self.dir))
    }
}
