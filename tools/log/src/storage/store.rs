//! Opens data directories and logs, and says which log was perhaps meant.

use crate::output::failure::{Exit, Failure};
use crate::settings::Settings;
use crate::storage::broker::{CATALOGUE, DIRECTORY, EVENTS, is_of_cluster};
use plimsoll::error::OpenError;
use plimsoll::fs::OsFileSystem;
use plimsoll::recovery::Contents;
use plimsoll::{Log, LogName, LogOptions, Node};
use std::ffi::OsString;
use std::path::Path;

/// The most similar names that are told.
const SIMILAR_MAX: usize = 5;

/// The option that lets a command change a broker's logs.
#[derive(clap::Args, Debug)]
pub(crate) struct Force {
    /// Continue even if a broker may then lose messages, or no longer start
    #[arg(long)]
    force: bool,
}

impl Force {
    /// Refuses a broker's log. Other programs may keep theirs in the same directory.
    pub(crate) fn check_log(&self, dir: &Path, log: &LogName) -> Result<(), Failure> {
        let has = |name: &&str| dir.join("logs").join(name).is_dir();
        let is_broker = [CATALOGUE, DIRECTORY, EVENTS].iter().any(has) || is_of_cluster(dir);
        if !is_broker || !matches!(log.parts().next(), Some("broker" | "cluster")) {
            return Ok(());
        }
        self.require(&format!(
            "{log} belongs to a broker, which may lose messages or no longer start: use `plimsoll queue` on the running broker"
        ))
    }

    /// Refuses for this reason, unless forced.
    pub(crate) fn require(&self, why: &str) -> Result<(), Failure> {
        if self.force {
            return Ok(());
        }
        Err(Failure::usage(format!("{why}; --force does it anyway")).with("field", "--force"))
    }
}

/// Opens the node of a data directory that must be there.
pub(crate) fn open(dir: &Path, settings: &Settings) -> Result<Node, Failure> {
    check_ours(dir)?;
    check_user(dir)?;
    let mut options = settings.options();
    options.create = false;
    Ok(Node::open(dir, options)?)
}

/// Opens the node of a data directory, made if it is missing.
pub(crate) fn open_or_create(dir: &Path, settings: &Settings) -> Result<Node, Failure> {
    check_usable(dir)?;
    check_user(dir)?;
    Ok(Node::open(dir, settings.options())?)
}

/// A path from the command line. A link to a directory gets a slash, so that every call follows it.
pub fn followed() -> impl clap::builder::TypedValueParser<Value = std::path::PathBuf> {
    let follow = |path: std::path::PathBuf| {
        if path.is_symlink() && path.is_dir() { path.join("") } else { path }
    };
    clap::builder::TypedValueParser::map(clap::builder::PathBufValueParser::new(), follow)
}

/// The user that a data directory belongs to, if this is root. That user could not open the files that root makes.
pub fn other_user(dir: &Path) -> Option<u32> {
    let owner = std::os::unix::fs::MetadataExt::uid(&dir.join("logs").metadata().ok()?);
    (rustix::process::geteuid().is_root() && owner != 0).then_some(owner)
}

pub fn check_user(dir: &Path) -> Result<(), Failure> {
    let Some(user) = other_user(dir) else { return Ok(()) };
    let quoted = |word: OsString| {
        let word = word.to_string_lossy().into_owned();
        let is_plain = word.bytes().all(|of| of.is_ascii_alphanumeric() || b"/._-=".contains(&of));
        if is_plain { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    let line = Vec::from_iter(std::env::args_os().map(quoted)).join(" ");
    let sentence = format!(
        "{} belongs to user {user}, who could not open files that root creates; run: sudo -u '#{user}' {line}",
        dir.display()
    );
    Err(Failure::new(Exit::Io, sentence).with_file(dir))
}

/// Refuses a directory that holds something else.
pub fn check_usable(dir: &Path) -> Result<(), Failure> {
    // Somebody's home directory is not filled with segment files for a slip of the hand.
    let Some(Contents::Foreign(file)) = contents(dir) else { return Ok(()) };
    let sentence = format!(
        "{} is {}; expected a data directory, an empty directory or a new path",
        dir.display(),
        Contents::refusal(&file)
    );
    Err(Failure::new(Exit::Io, sentence).with_file(dir))
}

/// Refuses a directory that is no data directory.
pub fn check_ours(dir: &Path) -> Result<(), Failure> {
    let found = match contents(dir) {
        Some(Contents::Empty) => "empty, expected a data directory".to_owned(),
        Some(Contents::Foreign(file)) => Contents::refusal(&file),
        Some(Contents::Ours) | None => return Ok(()),
    };
    Err(Failure::new(Exit::Io, format!("{} is {found}", dir.display())).with_file(dir))
}

/// `None` where the engine is to say what is wrong.
fn contents(dir: &Path) -> Option<Contents> {
    Contents::of(&OsFileSystem, &dir.join("")).ok()
}

/// Opens a log that must be there.
pub(crate) fn open_log(node: &Node, dir: &Path, name: &LogName) -> Result<Log, Failure> {
    let mut options = LogOptions::default();
    options.create = false;
    match node.open_log(name, options) {
        Err(OpenError::Missing(_)) => Err(missing(dir, name, &node.logs()?)),
        other => Ok(other?),
    }
}

/// There is no such log; the names that come near it are told.
pub(crate) fn missing(dir: &Path, name: &LogName, all: &[LogName]) -> Failure {
    let failure =
        Failure::from(OpenError::Missing(name.clone())).and(format_args!(" in {}", dir.display()));
    let near = similar(name.as_str(), all.iter().map(LogName::as_str));
    let failure = match (near.as_slice(), all.len()) {
        ([], 0) => failure.and("; it holds no logs"),
        ([], _) => failure.and("; none of its logs has a similar name"),
        (near, _) => failure.and(format_args!("; similar names: {}", near.join(", "))),
    };
    failure.with("similar", near)
}

/// The names nearest to `wanted`, the nearest first.
fn similar<'a>(wanted: &str, all: impl Iterator<Item = &'a str>) -> Vec<String> {
    let score = |name: &str| {
        let inside = name.contains(wanted) || wanted.contains(name);
        let likeness = strsim::jaro_winkler(&wanted.to_lowercase(), &name.to_lowercase());
        if inside { likeness.max(0.9) } else { likeness }
    };
    let mut scored: Vec<(f64, &str)> = all.map(|name| (score(name), name)).collect();
    scored.retain(|(score, _)| *score >= 0.8);
    scored.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(b.1)));
    scored.into_iter().take(SIMILAR_MAX).map(|(_, name)| name.to_owned()).collect()
}

/// Closes the node; an error of it counts only where all else went well.
pub(crate) fn close(node: Node, result: Result<(), Failure>) -> Result<(), Failure> {
    let closed = node.close();
    result?;
    Ok(closed?)
}

#[cfg(test)]
mod tests {
    use super::similar;

    #[test]
    fn similar_names_come_nearest_first() {
        let all = ["audit", "orders", "orders/eu", "order", "payments"];
        assert_eq!(similar("ordres", all.into_iter()), ["orders", "order", "orders/eu"]);
        assert_eq!(similar("Orders", all.into_iter())[0], "orders");
        assert_eq!(similar("eu", all.into_iter()), ["orders/eu"]);
        assert!(similar("zzz", all.into_iter()).is_empty());
    }
}
