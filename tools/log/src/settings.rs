//! `--settings FILE`: the limits that a command works with, and what `serve` takes beside them.

use crate::json;
use crate::output::failure::Failure;
use crate::storage::text;
use clap::Args;
use plimsoll::{Limits, NodeOptions};
use serde::Deserializer;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::path::{Path, PathBuf};

const LIMITS: &str = "limits";
pub const SECTIONS: [&str; 7] = [LIMITS, "broker", "listen", "access", "http", "rates", "cluster"];

/// The option.
#[derive(Args, Debug, Default)]
pub struct SettingsFile {
    /// Read the limits from the section `limits` of this file: TOML, or JSON if its name ends in .json
    #[arg(long = "settings", value_name = "FILE")]
    path: Option<PathBuf>,
}

/// Settings, and where they are from.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub limits: Limits,
    from: Option<PathBuf>,
}

/// What is in a file. A section that is missing has its defaults.
#[derive(Debug, PartialEq)]
pub struct Sections {
    limits: Limits,
    /// All sections as they are written.
    pub all: Map<String, Value>,
    /// The names of all others.
    pub others: Vec<String>,
}

impl SettingsFile {
    /// Reads the file, if one is given, and checks the limits in it.
    pub fn read(&self) -> Result<Settings, Failure> {
        let Some(path) = &self.path else { return Ok(Settings::default()) };
        Ok(Settings { limits: sections(path)?.limits, from: Some(path.clone()) })
    }
}

pub fn sections(path: &Path) -> Result<Sections, Failure> {
    let text = text(path)?;
    let is_json = path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("json"));
    let sections = if is_json { from_json(path, &text) } else { from_toml(path, &text) }?;
    sections.limits.check().map_err(|error| wrong(path, &error).with("field", error.field))?;
    Ok(sections)
}

impl Settings {
    /// The options of a node with these settings.
    pub fn options(&self) -> NodeOptions {
        let mut options = NodeOptions::default();
        options.limits = self.limits.clone();
        options
    }

    /// Where they are from, for people.
    pub fn source(&self) -> String {
        let note = "a running node may have others";
        match &self.from {
            Some(path) => format!("{}; {note}", path.display()),
            None => format!("the defaults; {note}"),
        }
    }

    /// And for programs: the file, or `default`.
    pub fn name(&self) -> String {
        self.from.as_ref().map_or_else(|| "default".to_owned(), |path| path.display().to_string())
    }
}

fn text(path: &Path) -> Result<String, Failure> {
    // A mark within a line begins a file that was joined to one without a last newline.
    Ok(text::read("settings", path, 1)?.replace("\u{feff}[", "\n[").replace("\u{feff}#", "\n#"))
}

pub fn wrong(path: &Path, what: impl Display) -> Failure {
    let file = path.display();
    Failure::usage(format!("{file}: {what}")).with("file", file.to_string())
}

/// Names what copying from a page has left in a wrong line, which parsers do not.
fn pasted(text: &str, line: usize) -> &'static str {
    match text.lines().nth(line.saturating_sub(1)).unwrap_or_default().trim_ascii_start() {
        line if line.starts_with("```") => "; remove the code fence of Markdown",
        line if line.starts_with("//") => "; comments with // are not allowed",
        line if line.contains('\u{a0}') => "; the line has a no-break space (U+00A0)",
        line if line.contains(['“', '”', '‘', '’']) => "; the line has curly quotes",
        _ => "",
    }
}

fn from_toml(path: &Path, text: &str) -> Result<Sections, Failure> {
    let all: toml::Table = toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        let hint = pasted(text, line);
        wrong(path, format_args!("line {line}: {}{hint}", error.message())).with("line", line)
    })?;
    let others = others(path, all.keys())?;
    let limits =
        all.get(LIMITS).cloned().map_or_else(|| Ok(Limits::default()), |of| read(path, of))?;
    let all = serde_json::to_value(all).and_then(serde_json::from_value);
    Ok(Sections { limits, all: all.map_err(|error| wrong(path, error))?, others })
}

fn from_json(path: &Path, text: &str) -> Result<Sections, Failure> {
    let all: Result<serde_json::Map<_, _>, _> = serde_json::from_str(text);
    let all = all.map_err(|error| {
        let what = format!("{}{}", json::plain(&error.to_string()), pasted(text, error.line()));
        wrong(path, what).with("line", error.line())
    })?;
    let others = others(path, all.keys())?;
    let limits =
        all.get(LIMITS).cloned().map_or_else(|| Ok(Limits::default()), |of| read(path, of))?;
    Ok(Sections { limits, all, others })
}

fn read<'de>(path: &Path, from: impl Deserializer<'de>) -> Result<Limits, Failure> {
    serde_path_to_error::deserialize(from).map_err(|error| {
        let field = match error.path().iter().next() {
            Some(_) => format!("{LIMITS}.{}", error.path()),
            None => LIMITS.to_owned(),
        };
        // TOML names the field once more in a second line.
        wrong(path, error.inner().to_string().lines().next().unwrap_or_default())
            .with("field", field)
    })
}

/// Stricter than `json::nearest`, because this refuses a file.
fn is_near(name: &str, section: &str) -> bool {
    strsim::jaro_winkler(&name.to_lowercase(), section) > 0.85
}

/// The names beside those of the known sections. The file may be a broker's with sections of its own, but one that was meant to
/// be `limits` would be passed over in silence, and so would a file of something else.
fn others<'a>(
    path: &Path,
    names: impl Iterator<Item = &'a String>,
) -> Result<Vec<String>, Failure> {
    let names: Vec<&str> = names.map(String::as_str).collect();
    let has_limits = names.contains(&LIMITS);
    let is_known = |name: &str| SECTIONS.contains(&name);
    let others: Vec<&str> = names.iter().copied().filter(|name| !is_known(name)).collect();
    // Beside the section itself only one that differs in nothing but case is surely meant for it.
    let mistaken =
        |name: &&&str| name.eq_ignore_ascii_case(LIMITS) || is_near(name, LIMITS) && !has_limits;
    if let Some(name) = others.iter().find(mistaken) {
        let what = format!("{name}: no such section; did you mean `{LIMITS}`?");
        return Err(wrong(path, what).with("field", *name));
    }
    if let Some(name) = others.first().filter(|_| others.len() == names.len()) {
        let what = format!("{name}: no such section; expected one of {}", SECTIONS.join(", "));
        return Err(wrong(path, what).with("field", *name));
    }
    Ok(others.into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(name: &str, text: &str) -> Result<Sections, String> {
        let path = Path::new(name);
        let read = if name.ends_with("json") { from_json } else { from_toml };
        read(path, text).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn both_formats_give_the_same_and_other_sections_are_left_alone() {
        let toml = "[storage]\nport = 1\n[broker]\nhosts = []\n[limits.disk]\nclear = \"2%\"\n";
        let toml = read_text("a.toml", toml).unwrap();
        let json = r#"{"storage": {"port": 1}, "broker": {"hosts": []}, "limits": {"disk": {"clear": "2%"}}}"#;
        assert_eq!(read_text("a.json", json).as_ref(), Ok(&toml));
        assert_eq!(toml.limits.disk.clear.to_string(), "2%");
        assert_eq!(toml.others, ["storage"]);
    }

    #[test]
    fn every_section_may_be_missing() {
        for (name, text) in [
            ("a.toml", ""),
            ("a.toml", "# [limits.disk]\n# clear = \"2%\"\n"),
            ("a.toml", "[limits]"),
            ("a.toml", "[broker]"),
            ("a.json", "{}"),
            ("a.json", r#"{"broker": {}}"#),
        ] {
            let found = read_text(name, text).unwrap();
            assert_eq!(found.limits, Limits::default(), "{text}");
        }
    }

    #[test]
    fn what_is_wrong_is_named_with_file_and_field_or_line() {
        for (name, text, said) in [
            ("a.toml", "[limits.disk\n", "a.toml: line 1: "),
            ("a.toml", "[limits]\n\nx = = 1\n", "a.toml: line 3: "),
            ("a.json", "{\n\"limits\": {\n,", "at line 3 column 1"),
            ("a.toml", "[broker]\nthreads =\u{a0}1", "no-break space"),
            ("a.toml", "[broker]\nwait_max = “1h”", "curly quotes"),
            ("a.json", "```json\n{}\n```", "code fence"),
            ("a.json", "{\n  // none\n}", "comments"),
            ("a.json", "[]", "a.json: invalid type: an array, expected an object"),
            (
                "a.toml",
                "hosts = []",
                "a.toml: hosts: no such section; expected one of limits, broker, listen",
            ),
            ("a.toml", "[limit.disk]\n", "a.toml: limit: no such section; did you mean `limits`?"),
            ("a.toml", "[limits]\n[Limits]\n", "a.toml: Limits: no such section"),
            ("a.toml", "limits = 5", "a.toml: limits: invalid type: integer `5`"),
            ("a.toml", "[limits.disc]\n", "a.toml: limits.disc: unknown field `disc`, expected"),
            ("a.toml", "[limits.disk]\nhard = { share = 5 }", "a.toml: limits.disk.hard.share: "),
            ("a.json", r#"{"limits": {"slow": {"max_delay": "5"}}}"#, "limits.slow.max_delay: "),
        ] {
            let error = read_text(name, text).unwrap_err();
            assert!(error.contains(said), "{text:?}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }
}
