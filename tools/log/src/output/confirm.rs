//! Questions before something is deleted.

use crate::output;
use crate::output::failure::Failure;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

/// Whether somebody is there to be asked; else the command wants `--yes`.
pub fn check(yes: bool, doing: impl Display) -> Result<(), Failure> {
    if yes || io::stdin().is_terminal() && output::is_watched() {
        return Ok(());
    }
    Err(Failure::usage(format!("{doing} needs --yes, because there is no terminal to ask on")))
}

/// Asks on the terminal, and takes all but a yes for a no.
pub fn ask(question: impl Display) -> Result<bool, Failure> {
    let fail = |error| Failure::io("ask on", "the terminal", &error);
    let mut terminal = anstream::stderr().lock();
    write!(terminal, "{question} [y/N] ").and_then(|()| terminal.flush()).map_err(fail)?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(fail)?;
    Ok(["y", "yes"].iter().any(|yes| yes.eq_ignore_ascii_case(answer.trim())))
}
