//! A broker in a process of its own.

use super::{Run, command, finish, signal, spawn};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

/// A server on a port of its own, and what it told until it listens.
pub(crate) fn serve(line: &str, dir: &Path) -> (Child, BufReader<ChildStdout>) {
    let mut child = spawn(&format!("serve --listen 127.0.0.1:0 --data {{}} {line}"), dir);
    let told = BufReader::new(child.stdout.take().unwrap());
    (child, told)
}

pub(crate) fn line(told: &mut impl BufRead) -> String {
    let mut line = String::new();
    told.read_line(&mut line).unwrap();
    line
}

/// The address in the line that `--json` gives.
pub(crate) fn address(told: &mut impl BufRead) -> String {
    let told: serde_json::Value = serde_json::from_str(&line(told)).unwrap();
    assert_eq!(told["data"][0]["level"], "ok");
    let threshold = told["data"][0]["hard_bytes"].as_u64().unwrap();
    assert!(threshold < told["data"][0]["free_bytes"].as_u64().unwrap());
    told["url"].as_str().unwrap().strip_prefix("http://").unwrap().to_owned()
}

/// A broker that ends with its test, also if that fails.
pub(crate) struct Running {
    child: Option<Child>,
    pub(crate) urls: Vec<String>,
}

impl Running {
    /// Its data is in `dir/data`. The flags or variables must name its addresses.
    pub(crate) fn new(flags: &str, dir: &Path, variables: &[(&str, &str)]) -> Self {
        let mut command = command(&format!("serve --json --data {{}}/data {flags}"), dir);
        command.envs(variables.iter().copied());
        Self::start(command)
    }

    /// Starts several at once, each with its flags and its `dir`. A node may not serve before the others run.
    pub(crate) fn together(all: &[(String, PathBuf)]) -> Vec<Self> {
        std::thread::scope(|scope| {
            let starting = Vec::from_iter(
                all.iter().map(|(flags, dir)| scope.spawn(|| Self::new(flags, dir, &[]))),
            );
            starting.into_iter().map(|of| of.join().unwrap()).collect()
        })
    }

    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let told = line(&mut BufReader::new(child.stdout.take().unwrap()));
        let Ok(mut told) = serde_json::from_str::<serde_json::Value>(&told) else {
            panic!("{}", finish(child).stderr)
        };
        Self { child: Some(child), urls: serde_json::from_value(told["urls"].take()).unwrap() }
    }

    /// With the default settings, on a port of its own.
    pub(crate) fn over(data: &Path) -> Self {
        Self::start(command("serve --json --listen 127.0.0.1:0 --data {}", data))
    }

    pub(crate) fn url(&self) -> &str {
        &self.urls[0]
    }

    pub(crate) fn signal(&self, which: Signal) {
        signal(self.child.as_ref().unwrap(), which);
    }

    pub(crate) fn stop(mut self) -> Run {
        self.signal(Signal::SIGTERM);
        finish(self.child.take().unwrap()).exits(0)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
