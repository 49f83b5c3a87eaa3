//! What a broker and a runner send each other.
//!
//! A request is a length (u64) and so many bytes of [`frames`]: the script, and then the messages. The runner answers
//! with lines of JSON. The first says whether the script loads. If it does, one follows for each message.

use crate::api::NewMessage;
use crate::frames;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};

/// The signal that ends a runner whose script has used up its time: `SIGALRM`.
pub const TIMEOUT_SIGNAL: i32 = 14;

/// The most attributes of a message.
const COUNT_MAX: usize = 16;
/// The most bytes of their names and values together.
const BYTES_MAX: usize = 1_024;
/// Longer errors are cut.
const ERROR_MAX: usize = 256;

/// A message's attributes, or why it has none.
pub type Answer = Result<BTreeMap<String, String>, String>;

/// What a script sees of a message, beside its payload. The fields are those of [`NewMessage`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Input {
    pub headers: crate::api::Headers,
    pub content_type: Option<String>,
    pub fairness_key: Option<String>,
    pub priority: u8,
}

/// Runs scripts, and holds them to their time and memory.
pub trait Interpreter {
    /// A script that is ready to run.
    type Script;

    /// Prepares a script.
    ///
    /// # Errors
    /// Why it can never run.
    fn load(&mut self, source: &[u8]) -> Result<Self::Script, String>;

    /// Runs it for one message.
    ///
    /// # Errors
    /// Why it failed.
    fn run(&mut self, script: &Self::Script, input: Input, payload: &[u8]) -> Answer;
}

pub(super) fn request(source: &str, messages: &[NewMessage]) -> Vec<u8> {
    let mut out = vec![0; 8];
    frames::put(&mut out, &(), source.as_bytes());
    for message in messages {
        let input = Input {
            headers: message.headers.clone(),
            content_type: message.content_type.clone(),
            fairness_key: message.fairness_key.clone(),
            priority: message.priority.shown_priority(),
        };
        // A script has no memory for more.
        let len = message.payload.len().min(crate::api::PAYLOAD_CEILING);
        frames::put(&mut out, &input, &message.payload[..len]);
    }
    let len = out.len() as u64 - 8;
    out[..8].copy_from_slice(&len.to_le_bytes());
    out
}

/// Answers a broker's requests until they end.
///
/// # Errors
/// A pipe failed, or the input is no request.
pub fn serve(
    mut interpreter: impl Interpreter,
    mut input: impl BufRead,
    mut output: impl Write,
) -> io::Result<()> {
    // Each answer leaves at once, so that the broker knows which message ended a runner.
    let mut send = |answer: Answer| {
        let mut line = serde_json::to_vec(&bounded(answer))?;
        line.push(b'\n');
        output.write_all(&line).and_then(|()| output.flush())
    };
    while !input.fill_buf()?.is_empty() {
        let (mut len, mut request) = ([0; 8], Vec::new());
        input.read_exact(&mut len)?;
        input.by_ref().take(u64::from_le_bytes(len)).read_to_end(&mut request)?;
        let (source, mut rest) = frames::split(&request).ok_or(io::ErrorKind::InvalidData)?;
        let script = interpreter.load(source.payload);
        send(script.as_ref().map(|_| BTreeMap::new()).map_err(String::clone))?;
        let Ok(script) = script else { continue };
        while let Some((message, next)) = frames::split(rest) {
            send(interpreter.run(&script, serde_json::from_slice(message.json)?, message.payload))?;
            rest = next;
        }
    }
    Ok(())
}

/// Checks attributes against what a message may have.
///
/// # Errors
/// The limit that they exceed.
pub fn check(attributes: &BTreeMap<String, String>) -> Result<(), String> {
    if attributes.len() > COUNT_MAX {
        return Err(format!("the script returned more than {COUNT_MAX} attributes"));
    }
    if attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > BYTES_MAX {
        return Err(format!("the script returned more than {BYTES_MAX} bytes of attributes"));
    }
    Ok(())
}

/// An answer that fits into a record, or an error that fits into a line of a log.
pub(super) fn bounded(answer: Answer) -> Answer {
    let attributes = answer.map_err(|error| {
        error[..error.floor_char_boundary(ERROR_MAX)].replace(char::is_control, " ")
    })?;
    check(&attributes).map(|()| attributes)
}
