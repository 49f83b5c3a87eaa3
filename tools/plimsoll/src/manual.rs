//! `plimsoll completions` and `plimsoll man`, both made from the definition of the command line.

use crate::output;
use crate::output::failure::Failure;
use clap::{Args, Command};
use clap_complete::Shell;
use std::io::{self, Write};

/// Print the completions for a shell
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  source <(plimsoll completions bash)")]
pub(crate) struct Completions {
    /// The shell
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(&self, mut command: Command) -> Result<(), Failure> {
        // Into memory first: the generator panics if it cannot write.
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut command, "plimsoll", &mut text);
        output::line(String::from_utf8_lossy(&text).trim_end())
    }
}

/// Print the manual page, as roff
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll man | man -l -")]
pub(crate) struct Man {}

/// Prints one page for all commands.
pub(crate) fn print(command: Command) -> Result<(), Failure> {
    let mut out = output::bulk()?;
    page(&mut command.disable_help_subcommand(true), &mut out)
        .map_err(|error| Failure::output(&error))
}

fn page(command: &mut Command, out: &mut impl Write) -> io::Result<()> {
    command.build();
    let man = clap_mangen::Man::new(command.clone());
    man.render_title(out)?;
    man.render_name_section(out)?;
    out.write_all(sections(command)?.as_bytes())?;
    subcommands(command, out)?;
    out.flush()
}

fn sections(command: &Command) -> io::Result<String> {
    let (man, mut text) = (clap_mangen::Man::new(command.clone()), Vec::new());
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    man.render_extra_section(&mut text)?;
    Ok(String::from_utf8_lossy(&text).replace("\n.SH EXTRA", "\n.SH NOTES"))
}

fn subcommands(command: &Command, out: &mut impl Write) -> io::Result<()> {
    for command in command.get_subcommands() {
        writeln!(out, ".SH {}", command.get_bin_name().unwrap_or_default().to_uppercase())?;
        out.write_all(sections(command)?.replace("\n.SH ", "\n.SS ").as_bytes())?;
        subcommands(command, out)?;
    }
    Ok(())
}
