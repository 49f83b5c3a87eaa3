//! Runs the real command.

pub(crate) mod mounted;
pub(crate) mod scripted;
pub(crate) mod served;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

pub(crate) use testkit::until;

/// How a run ended.
pub(crate) struct Run {
    pub(crate) code: i32,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Run {
    fn new(output: Output) -> Self {
        use std::os::unix::process::ExitStatusExt;
        let status = output.status;
        // As a shell tells it, for a process that a signal ended.
        let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!stderr.contains("panicked"), "no panic, whatever happens: {stderr}");
        Self { code, stdout: output.stdout, stderr }
    }

    /// Standard output as text.
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.stdout).unwrap()
    }

    /// Standard output as one JSON value.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.stdout)
            .unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// Standard output as a JSON value a line.
    pub(crate) fn json_lines(&self) -> Vec<serde_json::Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The last line of standard error, as with --json.
    pub(crate) fn error(&self) -> serde_json::Value {
        let line = self.stderr.lines().last().unwrap_or_default();
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {}", self.stderr))
    }

    /// Requires an exit code.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        assert_eq!(
            self.code,
            code,
            "stdout: {}\nstderr: {}",
            String::from_utf8_lossy(&self.stdout),
            self.stderr
        );
        self
    }

    /// Requires texts in standard error.
    #[track_caller]
    pub(crate) fn says(self, texts: &[&str]) -> Self {
        for text in texts {
            assert!(self.stderr.contains(text), "{text:?} is not in: {}", self.stderr);
        }
        self
    }
}

/// The command with some arguments, split at spaces; `{}` stands for `path`.
pub(crate) fn command(line: &str, path: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll"));
    for word in line.split_whitespace() {
        command.arg(word.replace("{}", path.to_str().unwrap()));
    }
    command.env_remove("PLIMSOLL_URL").env_remove("PLIMSOLL_TOKEN").env_remove("PLIMSOLL_CA_FILE");
    for name in ["http_proxy", "https_proxy", "all_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command.env_remove("NO_COLOR").env_remove("CLICOLOR_FORCE").stdin(Stdio::null());
    command
}

/// Random text, which takes its full length on the disk.
pub(crate) fn letters(len: usize) -> String {
    let mut random = vec![0; len];
    fastrand::fill(&mut random);
    random.iter_mut().for_each(|byte| *byte = b'a' + *byte % 26);
    String::from_utf8(random).unwrap()
}

/// Runs it to its end without input.
pub(crate) fn run(line: &str, path: &Path) -> Run {
    Run::new(command(line, path).output().unwrap())
}

/// Runs it to its end with input.
pub(crate) fn feed(line: &str, path: &Path, input: &[u8]) -> Run {
    let mut child = spawn(line, path);
    let mut stdin = child.stdin.take().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            // It may end before it has read all, where the input is wrong.
            let _ = stdin.write_all(input);
        });
        Run::new(child.wait_with_output().unwrap())
    })
}

/// Starts it with pipes.
pub(crate) fn spawn(line: &str, path: &Path) -> Child {
    let mut command = command(line, path);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits for the end of a child.
pub(crate) fn finish(child: Child) -> Run {
    Run::new(child.wait_with_output().unwrap())
}

/// Sends a signal.
pub(crate) fn signal(child: &Child, signal: nix::sys::signal::Signal) {
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).unwrap());
    nix::sys::signal::kill(pid, signal).unwrap();
    if signal == nix::sys::signal::Signal::SIGSTOP {
        // Its threads go on until one of them is scheduled to take the signal.
        nix::sys::wait::waitpid(pid, Some(nix::sys::wait::WaitPidFlag::WUNTRACED)).unwrap();
    }
}

/// A place for data directories.
pub(crate) struct Dir {
    temporary: tempfile::TempDir,
}

impl Dir {
    pub(crate) fn new() -> Self {
        Self { temporary: tempfile::tempdir().unwrap() }
    }

    /// The data directory, which is not there at first.
    pub(crate) fn data(&self) -> PathBuf {
        self.temporary.path().join("data")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.temporary.path().join(name)
    }

    /// Writes a file beside the data directory.
    pub(crate) fn file(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, bytes).unwrap();
        path
    }
}

/// Every name below with its times and content. What a running node removes meanwhile is left out.
pub(crate) fn remember(dir: &Path) -> Vec<(PathBuf, i64, i64, i64, Vec<u8>)> {
    use std::os::unix::fs::MetadataExt;
    let mut seen = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let Some(found) = unless_gone(std::fs::symlink_metadata(&path)) else { continue };
        let content = if found.is_dir() {
            seen.extend(remember(&path));
            Vec::new()
        } else {
            let Some(content) = unless_gone(std::fs::read(&path)) else { continue };
            content
        };
        seen.push((path, found.mtime(), found.mtime_nsec(), found.ctime_nsec(), content));
    }
    seen.sort();
    seen
}

fn unless_gone<T>(result: std::io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        other => Some(other.unwrap()),
    }
}

/// The segment files of a log, in order.
pub(crate) fn segments(data: &Path, log: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(data.join("logs").join(log))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "seg"))
        .collect();
    files.sort();
    files
}

/// A stored segment file of the engine's tests.
pub(crate) fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden").join(name)
}

/// Lines of 1,000 bytes, which begin with their numbers and take their full length on the disk.
pub(crate) fn long_lines(count: u64) -> Vec<u8> {
    String::from_iter((0..count).map(|number| format!("{number:08} {}\n", letters(991))))
        .into_bytes()
}

/// Lines `0`, `1`, ... up to `count`.
pub(crate) fn numbered(count: u64) -> Vec<u8> {
    (0..count).flat_map(|number| format!("{number}\n").into_bytes()).collect()
}
