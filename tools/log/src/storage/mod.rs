//! The subcommands that work on a data directory.

mod append;
pub mod broker;
pub mod bytes_json;
mod cost;
mod delete;
pub mod holder;
pub mod inspect;
pub mod lines;
mod logs;
pub mod pool;
mod read;
mod repair;
pub mod stdin;
pub mod store;
pub mod text;
mod truncate;
mod verify;
pub mod view;

use crate::output::failure::Failure;

// A doc comment here would replace the help of the program.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Append(append::Append),
    Read(read::Read),
    Logs(logs::Logs),
    Truncate(truncate::Truncate),
    Delete(delete::Delete),
    Inspect(inspect::Inspect),
    Pool(pool::Pool),
    Verify(verify::Verify),
    Repair(repair::Repair),
}

impl Command {
    /// Runs it. Without `checks`, the commands that judge a whole directory refuse a broker's.
    pub fn run(&self, as_json: bool, checks: Option<broker::Checks>) -> Result<(), Failure> {
        match self {
            Self::Append(append) => append.run(as_json),
            Self::Read(read) => read.run(as_json, checks),
            Self::Logs(logs) => logs.run(as_json),
            Self::Truncate(truncate) => truncate.run(as_json),
            Self::Delete(delete) => delete.run(as_json),
            Self::Inspect(inspect) => inspect.run(as_json, checks),
            Self::Pool(pool) => pool.run(as_json),
            Self::Verify(verify) => verify.run(as_json, checks),
            Self::Repair(repair) => repair.run(as_json, checks),
        }
    }
}
