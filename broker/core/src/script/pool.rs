//! The runners that all queues share. They start when they are first needed.

use super::protocol::Answer;
use super::runner::Runner;
use crate::api::{Fault, NewMessage};
use parking_lot::Mutex;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// A queue uses one at a time, so one slow script leaves a runner to the other queues.
const RUNNERS: usize = 2;
/// A turn at a runner ends after so many messages, or so many bytes.
const TURN_MESSAGES: usize = 32;
const TURN_BYTES: u64 = 256 << 10;
/// A runner limits its own processor time. This limit is for one that is stopped.
const TURN_MAX: Duration = Duration::from_secs(10);
/// When so many messages of one publish have ended their runners, the others fail without a try.
const CRASHES_MAX: usize = 10;

const NOT_BUILT: &str = "this program cannot run scripts: it was built without the default feature `scripts`, which needs a C++ compiler";

#[derive(Debug)]
pub(crate) struct Pool {
    command: Option<fn() -> Command>,
    turns: Semaphore,
    idle: Mutex<Vec<Runner>>,
    /// Messages that scripts got, and those that they failed on.
    pub(crate) runs: AtomicU64,
    pub(crate) failures: AtomicU64,
}

/// Why a turn ended early.
enum Stop {
    /// The script can run for no message.
    Unusable(String),
    /// The runner failed at the first message that has no answer.
    Crashed(String),
    /// No process can be started. That is not the script's fault, so the caller should try again.
    NoRunner(Fault),
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(super::RUNNER.get().copied())
    }
}

impl Pool {
    pub(super) fn new(command: Option<fn() -> Command>) -> Self {
        Self {
            command,
            turns: Semaphore::new(RUNNERS),
            idle: Mutex::default(),
            runs: 0.into(),
            failures: 0.into(),
        }
    }

    pub(crate) const fn can_run(&self) -> bool {
        self.command.is_some()
    }

    /// Refuses a script that does not load.
    pub(crate) async fn check(&self, source: &str) -> Result<(), Fault> {
        self.turn(source, &[], &mut Vec::new()).await.map_err(|stop| match stop {
            Stop::Unusable(why) | Stop::Crashed(why) => {
                Fault::Invalid(format!("on_enqueue: {why}").into())
            }
            Stop::NoRunner(fault) => fault,
        })
    }

    /// Gives an answer for each message.
    pub(super) async fn run(
        &self,
        source: &str,
        messages: &[NewMessage],
    ) -> Result<Vec<Answer>, Fault> {
        let (mut answers, mut crashes) = (Vec::with_capacity(messages.len()), 0);
        while answers.len() < messages.len() {
            match self.turn(source, one_turn(&messages[answers.len()..]), &mut answers).await {
                Ok(()) => {}
                Err(Stop::Crashed(why)) if crashes + 1 < CRASHES_MAX => {
                    crashes += 1;
                    answers.push(Err(why));
                }
                Err(Stop::Crashed(why) | Stop::Unusable(why)) => {
                    answers.resize(messages.len(), Err(why));
                }
                Err(Stop::NoRunner(fault)) => return Err(fault),
            }
        }
        let failures = answers.iter().filter(|answer| answer.is_err()).count();
        self.runs.fetch_add(answers.len() as u64, Ordering::Relaxed);
        self.failures.fetch_add(failures as u64, Ordering::Relaxed);
        Ok(answers)
    }

    async fn turn(
        &self,
        source: &str,
        messages: &[NewMessage],
        answers: &mut Vec<Answer>,
    ) -> Result<(), Stop> {
        let command = self.command.ok_or_else(|| Stop::Unusable(NOT_BUILT.to_owned()))?;
        let _turn = self.turns.acquire().await;
        let (first, mut idle) = (answers.len(), self.idle.lock().pop());
        // A crash gets a second try in a new process. Somebody may have killed the runner, or a virtual machine may have counted
        // a pause as processor time.
        let mut crashed_at = None;
        loop {
            let mut runner = idle.take().map_or_else(|| start(command), Ok)?;
            let asked = runner.ask(source, &messages[answers.len() - first..], answers);
            if let Ok(Ok(loaded)) = tokio::time::timeout(TURN_MAX, asked).await {
                self.idle.lock().push(runner);
                return loaded.map_err(Stop::Unusable);
            }
            let why = runner.end().await;
            if crashed_at.replace(answers.len()) == Some(answers.len()) {
                return Err(Stop::Crashed(why));
            }
        }
    }
}

fn start(command: fn() -> Command) -> Result<Runner, Stop> {
    Runner::start(command()).map_err(|error| {
        let why = format!("no process can be started for the queue's script: {error}");
        Stop::NoRunner(Fault::Unavailable(why.into()))
    })
}

/// The first messages that make one turn, at least one.
fn one_turn(messages: &[NewMessage]) -> &[NewMessage] {
    let mut bytes = 0;
    let fitting = messages.iter().take(TURN_MESSAGES).take_while(|message| {
        bytes += message.size();
        bytes <= TURN_BYTES
    });
    &messages[..fitting.count().max(1)]
}
