//! The thread that reads standard input.

use super::decode::{Decoder, Sink, Wrong};
use super::handover::Handover;
use crate::output::failure::Failure;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::sync::Arc;

const CHUNK_LEN: usize = 256 * 1024;

/// Starts the thread. It is never joined, because its input may never end.
pub(crate) fn spawn(
    decoder: Box<dyn Decoder + Send>,
    handover: Arc<Handover>,
) -> Result<(), Failure> {
    let read = move || {
        handover.end(match feed(decoder, &handover) {
            Ok(()) | Err(Wrong::Unwanted) => Ok(()),
            Err(Wrong::Input(failure)) => Err(failure),
        });
    };
    let fail = |error| Failure::io("start a thread for", "standard input", &error);
    std::thread::Builder::new().name("input".into()).spawn(read).map_err(fail)?;
    Ok(())
}

fn feed(mut decoder: Box<dyn Decoder + Send>, handover: &Handover) -> Result<(), Wrong> {
    let fail = |error| Failure::io("read", "standard input", &error);
    // Past the standard library's buffer: a read gives what is there, and only an empty pipe makes it wait.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned().map_err(fail)?);
    let mut sink = Sink::new(handover);
    let mut chunk = vec![0; CHUNK_LEN];
    loop {
        let read = match input.read(&mut chunk) {
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(fail(error).into()),
        };
        let fed = if read == 0 {
            decoder.finish(&mut sink)
        } else {
            decoder.feed(&chunk[..read], &mut sink)
        };
        // The records before one that is wrong are appended all the same.
        sink.flush()?;
        if fed.is_err() || read == 0 {
            return fed;
        }
    }
}
