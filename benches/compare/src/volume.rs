//! A model of a cloud volume, made by `benches/volume/volume.sh`.

use crate::process;
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../volume/volume.sh");

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
}

/// It lasts until the script's input is closed, so it also goes if this program is killed.
#[derive(Debug)]
pub(crate) struct Volume {
    script: Child,
    dir: PathBuf,
}

impl Volume {
    /// Fails if the model is far from its limits. The script says why, on standard error.
    pub(crate) fn new(file_system: FileSystem) -> io::Result<Self> {
        let mut command = Command::new(SCRIPT);
        command.arg(match file_system {
            FileSystem::Ext4 => "ext4",
            FileSystem::Xfs => "xfs",
        });
        command.args(["sh", "-c", r#"echo "$TMPDIR" && exec cat"#]);
        // In a group of its own, so that Ctrl-C does not unmount it below its users.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut script =
            command.spawn().map_err(|error| io::Error::other(format!("{SCRIPT}: {error}")))?;
        let output = BufReader::new(script.stdout.take().unwrap());
        match output.lines().next() {
            Some(dir) => Ok(Self { script, dir: dir?.into() }),
            None => Err(io::Error::other(format!("there is no volume ({})", script.wait()?))),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Gives back the memory of removed files. Mounting with `discard` would do that during the turns.
    pub(crate) fn trim(&self) -> io::Result<()> {
        // Their blocks are free only when the journal has the removal.
        process::sync_file_system(&self.dir);
        let status = Command::new("/sbin/fstrim").arg(&self.dir).status()?;
        if status.success() { Ok(()) } else { Err(io::Error::other(format!("fstrim: {status}"))) }
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.script.wait();
    }
}
