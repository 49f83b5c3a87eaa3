//! One data directory: its lock, its layout, its sub-directories, the names of its logs.

use super::NodeOptions;
use super::folders::Folders;
use super::layout::Layout;
use crate::clock::Clock;
use crate::error::{DiskContext, DiskError, OpenError};
use crate::format::name::{LogName, parse_segment_file, segment_file};
use crate::fs::{DirEntry, FileKind, FileSystem, Lock, is_no_space};
use crate::log::Journal;
use crate::planted::{self, Fault};
use crate::pool::{Shelf, SparePool, sync_below};
use crate::recovery::{Contents, DIRS, NotSynced, sync_dirs};
use crate::types::Offset;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// An open data directory. The lock is released when it is dropped.
#[derive(Debug)]
pub(super) struct DataDir {
    pub(super) path: PathBuf,
    pub(super) logs: PathBuf,
    pub(super) trash: PathBuf,
    pub(super) source: Arc<Shelf>,
    pub(super) layout: Arc<Layout>,
    pub(super) has_ballast: bool,
    pub(super) committing: Arc<crate::log::Committing>,
    /// Set while the node is opened.
    pub(super) journal: OnceLock<Arc<Journal>>,
    /// The journal's directory was there at the start.
    pub(super) had_journal: bool,
    lock: Mutex<Option<Arc<dyn Lock>>>,
    /// Held while folders are made, and while empty ones are removed: else a log is made in one that is just going.
    folders: Mutex<Folders>,
}

/// The extension of what is in the trash, but perhaps not durably.
const MOVING: &str = "moving";

/// The number in a name that `bury` gave, with this extension. Anything else in the trash is somebody's files, and stays.
fn buried_as(path: &Path, extension: &str) -> Option<u64> {
    let stem = path.file_stem()?.to_str().filter(|stem| stem.len() == 16)?;
    u64::from_str_radix(stem, 16).ok().filter(|_| path.extension().unwrap_or_default() == extension)
}

pub(super) fn foreign(path: &Path, reason: impl Into<String>) -> OpenError {
    OpenError::Foreign { path: path.to_path_buf(), reason: reason.into() }
}

/// Removes the folders of a deleted log that held only it, innermost first: left, they would look like logs without
/// records. Ends at the first that holds more.
fn remove_folders(
    fs: &dyn FileSystem,
    folders: &mut Folders,
    parents: &[PathBuf],
) -> Result<(), DiskError> {
    for (folder, parent) in parents.iter().zip(parents.iter().skip(1)) {
        folders.changes(folder);
        folders.changes(parent);
        let removed = fs.remove_dir(folder);
        if !removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty) {
            folders.forget(folder);
        }
        if removed.is_err() {
            break;
        }
        fs.sync_dir(parent).disk("sync", parent)?;
    }
    Ok(())
}

impl DataDir {
    pub(super) fn open(
        fs: &Arc<dyn FileSystem>,
        clock: &Arc<dyn Clock>,
        path: &Path,
        options: &NodeOptions,
        pool: &mut SparePool,
    ) -> Result<Self, OpenError> {
        Self::make(&**fs, path, options.create)?;
        check_ours(&**fs, path, options.create)?;
        let lock_path = path.join("LOCK");
        let lock = match fs.lock(&lock_path) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(OpenError::Locked { path: path.to_path_buf() });
            }
            other => other.disk("lock", &lock_path)?,
        };
        // Names first: what a dead process made may be only in the cache.
        for dir in DIRS {
            make_dir(&**fs, &path.join(dir))?;
        }
        fs.sync_dir(path).disk("sync", path)?;
        let spares = path.join("spares");
        if !planted::is(Fault::NamesNotSyncedAtOpen) {
            fs.sync_dir(&spares).disk("sync", &spares)?;
        }
        let (layout, had_journal) = Layout::open(&**fs, path, options)?;
        let logs = path.join("logs");
        let source = pool.add(fs, clock, &spares, &logs, layout.sizes).disk("look at", &spares)?;
        let this = Self {
            path: path.to_path_buf(),
            logs,
            trash: path.join("trash"),
            has_ballast: fs.keep_ballast(path),
            committing: Arc::default(),
            layout: layout.into(),
            source,
            journal: OnceLock::new(),
            had_journal,
            lock: Mutex::new(Some(Arc::from(lock))),
            folders: Mutex::default(),
        };
        this.settle_trash(&**fs)?;
        // Otherwise the journal says first what must stay there.
        if !had_journal {
            this.empty_trash(&**fs)?;
        }
        Ok(this)
    }

    pub(super) fn journal(&self) -> &Arc<Journal> {
        self.journal.get().expect("a node has its journals from its start")
    }

    /// The directory's lock, unless the node is closed. Who can write holds it.
    pub(super) fn lock(&self) -> Result<Arc<dyn Lock>, OpenError> {
        let lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner).clone();
        lock.ok_or(OpenError::Closed)
    }

    /// Lets go of the lock; logs that are still open hold it on.
    pub(super) fn unlock(&self) {
        self.lock.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    fn make(fs: &dyn FileSystem, path: &Path, create: bool) -> Result<(), OpenError> {
        match fs.metadata(path) {
            Ok(found) if found.kind == FileKind::Directory => Ok(()),
            Ok(found) if found.kind == FileKind::Link => {
                Err(foreign(path, "a symbolic link that cannot be followed, expected a directory"))
            }
            Ok(_) => Err(foreign(path, "not a directory")),
            Err(error) if error.kind() == io::ErrorKind::NotFound && create => {
                let made = fs.resolve(path).and_then(|real| make_with_parents(fs, &real));
                Ok(made.disk("make the data directory", path)?)
            }
            Err(error) => Err(DiskError::new("open the data directory", path, error).into()),
        }
    }

    /// Removes a log, with the folders that held only it. `parents` are as [`DataDir::log_dir`] gives them.
    pub(super) fn delete(
        &self,
        fs: &dyn FileSystem,
        log_dir: &Path,
        parents: &[PathBuf],
        unique: u64,
        reusable: &[Offset],
    ) -> Result<(), DiskError> {
        // Or another deletion could remove a folder before it is synced here, and a listing could take an empty one for a log.
        let mut folders = self.hold_folders();
        let parent = parents.first().unwrap_or(&self.logs);
        folders.changes(parent);
        folders.forget_spelling(log_dir);
        self.bury(fs, log_dir, parent, unique, reusable)?;
        remove_folders(fs, &mut folders, parents)
    }

    /// Moves a log's directory to the trash and makes that durable; `unique` names it there.
    ///
    /// It gets the name under which it is emptied only then. If its files went first, a power cut could bring the
    /// directory back to its old place with some of them: a log with a hole, or one that begins again at 0 [R].
    fn bury(
        &self,
        fs: &dyn FileSystem,
        log_dir: &Path,
        parent: &Path,
        unique: u64,
        reusable: &[Offset],
    ) -> Result<(), DiskError> {
        let target = self.trash.join(format!("{unique:016x}"));
        let moving = target.with_extension(MOVING);
        let emptied_early = planted::is(Fault::TrashEmptiedBeforeSync);
        let first = if emptied_early { &target } else { &moving };
        fs.rename(log_dir, first).disk("move to the trash", log_dir)?;
        // Both: a deleted log that is back after a power cut would bring old records back.
        if !planted::is(Fault::DeleteWithoutSync) {
            fs.sync_dir(parent).disk("sync", parent)?;
            fs.sync_dir(&self.trash).disk("sync", &self.trash)?;
        }
        // Before the worker may delete them.
        reusable.iter().for_each(|base| self.source.refill_from(&first.join(segment_file(*base))));
        if emptied_early { Ok(()) } else { fs.rename(&moving, &target).disk("rename", &moving) }
    }

    /// No log is made or deleted until the result is dropped.
    pub(super) fn hold_names(&self) -> impl Sized + '_ {
        self.hold_folders()
    }

    fn hold_folders(&self) -> MutexGuard<'_, Folders> {
        self.folders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the names of a log's parents durable, as [`DataDir::log_dir`] gives them, unless they are. Without the lock, so
    /// that new logs share a commit of the file system.
    pub(super) fn sync_parents(
        &self,
        fs: &dyn FileSystem,
        parents: &[PathBuf],
    ) -> Result<(), NotSynced> {
        for folder in parents {
            let Some(change) = self.hold_folders().unsynced(folder) else { continue };
            sync_dirs(fs, [folder.as_path()])?;
            self.hold_folders().synced(folder, change);
        }
        Ok(())
    }

    /// Makes durable what a process that died was moving to the trash. From where it came is not known, so every
    /// directory that may have held a log's is synced.
    fn settle_trash(&self, fs: &dyn FileSystem) -> Result<(), DiskError> {
        let entries = fs.list(&self.trash).disk("list", &self.trash)?;
        let paths = entries.iter().map(|entry| self.trash.join(&entry.name));
        let moving: Vec<PathBuf> = paths.filter(|path| buried_as(path, MOVING).is_some()).collect();
        if moving.is_empty() {
            return Ok(());
        }
        sync_below(fs, &self.logs, &|| false)
            .map_err(|(path, error)| DiskError::new("sync", &path, error))?;
        fs.sync_dir(&self.trash).disk("sync", &self.trash)?;
        for path in moving {
            match fs.rename(&path, &path.with_extension("")) {
                // Some file systems need room for a name. A full disk stops no start: it is emptied after the next one.
                Err(error) if is_no_space(&error) => {
                    tracing::warn!(path = %path.display(), %error, "the trash cannot be emptied");
                }
                renamed => renamed.disk("rename", &path)?,
            }
        }
        Ok(())
    }

    /// Empties the trash: logs that were deleted, whose files go one by one. An empty directory stays while it makes entries of the
    /// journal void.
    pub(super) fn empty_trash(&self, fs: &dyn FileSystem) -> Result<(), DiskError> {
        let mut removed = false;
        for entry in fs.list(&self.trash).disk("list", &self.trash)? {
            let path = self.trash.join(&entry.name);
            let Some(number) = buried_as(&path, "") else { continue };
            if self.journal.get().is_some_and(|journal| journal.needs_in_trash(number)) {
                empty_dir(fs, &path)?;
            } else {
                remove_tree(fs, &path, entry.kind)?;
                removed = true;
            }
        }
        if removed { fs.sync_dir(&self.trash).disk("sync", &self.trash) } else { Ok(()) }
    }

    /// The directories in a folder of logs, or in the one of all logs. One that holds none is a log, perhaps without records.
    pub(super) fn names_in(
        &self,
        fs: &dyn FileSystem,
        folder: Option<&LogName>,
    ) -> Result<Vec<LogName>, OpenError> {
        let dir = folder.map_or_else(|| self.logs.clone(), |name| self.logs.join(name.as_str()));
        let entries = fs.list(&dir).disk("list", &dir)?;
        let name_of = |entry: &DirEntry| {
            let part = entry
                .name
                .to_str()
                .ok_or_else(|| foreign(&dir, "a name that is not valid UTF-8"))?;
            let name = folder.map_or_else(|| part.to_owned(), |folder| format!("{folder}/{part}"));
            LogName::new(&name).map_err(|error| foreign(&dir.join(part), error.reason))
        };
        entries.iter().filter(is_folder).map(name_of).collect()
    }

    pub(super) fn has_files(&self, fs: &dyn FileSystem, name: &LogName) -> bool {
        fs.list(&self.logs.join(name.as_str())).is_ok_and(|entries| !entries.is_empty())
    }

    /// Refuses the directory of a name that is a folder of other logs, before it is deleted; recovery does it where a log is
    /// opened.
    pub(super) fn check_no_folder(
        &self,
        fs: &dyn FileSystem,
        name: &LogName,
        dir: &Path,
    ) -> Result<(), OpenError> {
        if fs.list(dir).disk("list", dir)?.iter().any(|entry| is_folder(&entry)) {
            let reason = "it is a folder of other logs".to_owned();
            return Err(OpenError::NameTaken { name: name.clone(), reason });
        }
        Ok(())
    }

    /// Finds, or makes, the directory of a log.
    ///
    /// Gives the directory and its parents up to `logs`, innermost first, whose names are still to be made durable; `None` if
    /// it is missing and not to be made.
    pub(super) fn log_dir(
        &self,
        fs: &dyn FileSystem,
        name: &LogName,
        create: bool,
    ) -> Result<Option<(PathBuf, Vec<PathBuf>)>, OpenError> {
        let mut folders = self.hold_folders();
        let taken = |reason: String| OpenError::NameTaken { name: name.clone(), reason };
        let mut parents = vec![self.logs.clone()];
        let mut dir = self.logs.clone();
        let parts: Vec<&str> = name.parts().collect();
        for (at, part) in parts.iter().enumerate() {
            let last = at + 1 == parts.len();
            dir.push(part);
            if !last && folders.knows(&dir) {
                parents.push(dir.clone());
                continue;
            }
            match fs.metadata(&dir) {
                Ok(found) if found.kind == FileKind::Directory => {
                    if !folders.is_stored_as(fs, parent(&dir), part).disk("list", parent(&dir))? {
                        let reason = "exists in another case, and this file system ignores case";
                        return Err(taken(format!("{} {reason}", parts[..=at].join("/"))));
                    }
                }
                Ok(found) if found.kind == FileKind::Link => {
                    return Err(foreign(&dir, "a symbolic link, expected a directory"));
                }
                Ok(_) => return Err(foreign(&dir, "a file, expected a directory")),
                // A folder may be made by the opening of another log in it meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound && create => {
                    folders.changes(parent(&dir));
                    make_dir(fs, &dir)?;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(DiskError::new("open", &dir, error).into()),
            }
            if last {
                // It may have been a folder, whose logs are gone.
                folders.forget(&dir);
                break;
            }
            let entries = fs.list(&dir).disk("list", &dir)?;
            let is_cut = |of: &DirEntry| {
                of.kind == FileKind::File && crate::segment::Cut::of_file(&of.name).is_some()
            };
            if entries
                .iter()
                .any(|entry| parse_segment_file(&entry.name).is_some() || is_cut(entry))
            {
                return Err(taken(format!("{} is a log", parts[..=at].join("/"))));
            }
            parents.push(dir.clone());
        }
        parents.reverse();
        Ok(Some((dir, parents)))
    }
}

/// Whether a log may be below it. A directory with a segment's name is foreign, and in the way of one log only.
fn is_folder(entry: &&DirEntry) -> bool {
    entry.kind == FileKind::Directory && parse_segment_file(&entry.name).is_none()
}

/// Refuses a directory that is somebody else's, before anything is made in it.
fn check_ours(fs: &dyn FileSystem, path: &Path, create: bool) -> Result<(), OpenError> {
    match Contents::of(fs, path)? {
        Contents::Empty if !create => {
            Err(foreign(path, "not a data directory: it has no LAYOUT, LOCK or logs"))
        }
        Contents::Foreign(file) => Err(foreign(path, Contents::refusal(&file))),
        Contents::Empty | Contents::Ours => Ok(()),
    }
}

/// The directory that `path` is in.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn make_with_parents(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    // Another node may be making the same folders.
    let make = || match fs.create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    };
    match (make(), path.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            make_with_parents(fs, parent).and_then(|()| make())
        }
        (made, _) => made,
    }
}

fn make_dir(fs: &dyn FileSystem, path: &Path) -> Result<(), OpenError> {
    match fs.create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            match fs.metadata(path).disk("look at", path)?.kind {
                FileKind::Directory => Ok(()),
                FileKind::Link => Err(foreign(path, "a symbolic link, expected a directory")),
                _ => Err(foreign(path, "not a directory")),
            }
        }
        other => Ok(other.disk("make", path)?),
    }
}

/// Removes what stands at `path`; a link is removed and not followed.
fn remove_tree(fs: &dyn FileSystem, path: &Path, kind: FileKind) -> Result<(), DiskError> {
    if kind != FileKind::Directory {
        return fs.remove_file(path).disk("remove", path);
    }
    empty_dir(fs, path)?;
    fs.remove_dir(path).disk("remove", path)
}

fn empty_dir(fs: &dyn FileSystem, path: &Path) -> Result<(), DiskError> {
    let entries = fs.list(path).disk("list", path)?;
    entries.iter().try_for_each(|entry| remove_tree(fs, &path.join(&entry.name), entry.kind))
}

/// Makes the path of a data directory that has no `LAYOUT` yet durable: it may have been made by a process that died
/// before it could, and with the name all would be gone that is ever confirmed in it [R]. Where there is a `LAYOUT`, this
/// was done.
pub(super) fn sync_own_name(fs: &dyn FileSystem, path: &Path) -> Result<(), DiskError> {
    if planted::is(Fault::DataDirNotSynced) {
        return Ok(());
    }
    let real = fs.resolve(path).disk("look at", path)?;
    for parent in real.ancestors().filter(|dir| dir.file_name().is_some()).map(parent) {
        use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
        // With the dot a folder that is a link is followed, as `/data` often is.
        match fs.sync_dir(&parent.join(".")) {
            // Nothing was made in a folder that this user cannot read, or that takes no writes.
            Err(error)
                if matches!(error.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem) =>
            {
                break;
            }
            other => other.disk("sync", parent)?,
        }
    }
    Ok(())
}
