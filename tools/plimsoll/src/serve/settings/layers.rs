//! Values from the file, the environment and flags, by their paths. A later one replaces an earlier one. No I/O.

use crate::output::duration;
use crate::output::failure::Failure;
use plimsoll::limits::Size;
use plimsoll_broker_core::api::Setting;
use plimsoll_broker_core::json::leaves;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) enum Source {
    File(PathBuf),
    Variable(String),
    Flag(&'static str),
}

impl Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Variable(name) => write!(f, "environment {name}"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

impl Source {
    fn wrong(&self, field: &str, why: impl Display) -> Failure {
        let what = format!("{}: {why}", field.escape_debug());
        let failure = match self {
            Self::File(path) => super::wrong(path, what),
            _ => Failure::usage(format!("{self}: {what}")),
        };
        failure.with("field", field)
    }
}

/// See the top of the file. Each setting is taken once, and is shown from then on.
#[derive(Debug, Default)]
pub(super) struct Layers {
    given: BTreeMap<String, (Value, Source)>,
    /// The names of variables that begin like ours, and are not settings.
    other_variables: Vec<String>,
    pub(super) shown: Vec<Setting>,
}

/// The number of the address that a path belongs to.
fn listener(path: &str) -> Option<usize> {
    path.strip_prefix("listen.")?.split('.').next()?.parse::<u8>().ok().map(usize::from)
}

/// Variables and flags are always text, so each kind of value is also read from text.
fn parse<T: FromStr>(value: &Value) -> Option<T> {
    // Some programs write whole numbers with a point.
    let plain = || value.to_string().trim_end_matches(".0").parse();
    value.as_str().map_or_else(plain, |text| text.trim().parse()).ok()
}

fn expected(found: &Value, what: impl Display) -> String {
    /// Enough to find it again.
    const SHOWN_MAX: usize = 60;
    let mut shown = found.to_string();
    if let Some((end, _)) = shown.char_indices().nth(SHOWN_MAX) {
        shown.replace_range(end.., "…");
    }
    format!("found {shown}, expected {what}")
}

/// Whether a variable is for another part of this program, or is one that Kubernetes sets for a service named `plimsoll…`.
fn is_for_others(name: &str, text: &str) -> bool {
    let of_links = ["_SERVICE_HOST", "_SERVICE_PORT", "_TCP_", "_UDP_"];
    matches!(name, "PLIMSOLL_URL" | "PLIMSOLL_TOKEN" | "PLIMSOLL_CA_FILE" | "PLIMSOLL_LOG_FORMAT")
        || of_links.iter().any(|part| name.contains(part))
        || name.contains("_PORT") && (text.starts_with("tcp://") || text.starts_with("udp://"))
}

fn variable_of(setting: &str) -> String {
    format!("PLIMSOLL_{}", setting.to_uppercase().replace('.', "__"))
}

/// Whether a variable has the words of a setting, or of its last parts, and at least so many.
fn resembles(variable: &str, setting: &str, least: usize) -> bool {
    let is_word = |of: &&str| !of.bytes().all(|byte| byte.is_ascii_digit());
    let words: Vec<_> = variable.split(['_', '.']).skip(1).filter(is_word).collect();
    let parts: Vec<_> = setting.split('.').filter(is_word).collect();
    let meant = words.join("_").to_lowercase();
    let mut ends = (0..parts.len()).map(|from| parts[from..].join("_"));
    words.len() >= least
        && ends.any(|end| end.trim_end_matches("_file") == meant.trim_end_matches("_file"))
}

impl Layers {
    /// Sets a value, or all values of a section. `listen.x` is short for `listen.0.x`, and text in the place of a listener is its
    /// address.
    pub(super) fn set(&mut self, path: &str, value: &Value, source: &Source) {
        if let ("listen", Value::Array(all)) = (path, value) {
            for (at, one) in all.iter().enumerate() {
                self.set(&format!("listen.{at}"), one, source);
            }
            return;
        }
        // A tier without settings has no limits, and would leave no trace among the values.
        let tiers = value["tiers"].as_object().filter(|_| path == "rates").into_iter().flatten();
        for (name, _) in tiers.filter(|(_, tier)| **tier == json!({})) {
            self.set(&format!("rates.tiers.{name}.per_second"), &json!(0), source);
        }
        for (path, value) in leaves(path, value) {
            let path = match (path.strip_prefix("listen."), listener(&path)) {
                (Some(field), None) => format!("listen.0.{field}"),
                (Some(field), Some(_)) if !field.contains('.') => format!("{path}.address"),
                _ if path == "listen" => "listen.0.address".to_owned(),
                _ => path,
            };
            self.given.insert(path, (value.clone(), source.clone()));
        }
    }

    /// Only names with `__` are settings: Kubernetes sets `PLIMSOLL_PORT` and more for a service of that name.
    pub(super) fn set_variable(&mut self, name: &str, text: &str) {
        // From a file of variables that Windows has saved, or from `echo`.
        let text = text.trim_end_matches(['\r', '\n']);
        if let Some(path) = name.strip_prefix("PLIMSOLL_").filter(|path| path.contains("__")) {
            let path = path.to_lowercase().replace("__", ".");
            self.set(&path, &text.into(), &Source::Variable(name.to_owned()));
        } else if name.to_uppercase().starts_with("PLIMSOLL_") && !is_for_others(name, text) {
            self.other_variables.push(name.to_owned());
        }
    }

    /// How many addresses there are; at least one.
    pub(super) fn listeners(&self) -> usize {
        self.given.keys().filter_map(|path| listener(path)).max().unwrap_or(0) + 1
    }

    /// Only a single listener has a default address. Otherwise a gap in the numbers would open a port that nobody asked for.
    pub(super) fn check_addresses(&self) -> Result<(), Failure> {
        let last = self.listeners() - 1;
        let mut paths = (0..=last).map(|at| format!("listen.{at}.address"));
        let missing = paths.find(|path| last > 0 && !self.given.contains_key(path));
        let cause = self.given.iter().find(|(path, _)| listener(path) == Some(last));
        let Some((missing, (_, (_, source)))) = missing.zip(cause) else { return Ok(()) };
        let why = format!("is missing; with listen.{last}, each one from 0 on needs an address");
        Err(source.wrong(&missing, why))
    }

    /// The paths below a section that are given and not taken yet, without the section.
    pub(super) fn below(&self, section: &str) -> Vec<String> {
        let paths =
            self.given.keys().filter_map(|path| path.strip_prefix(section)?.strip_prefix('.'));
        paths.map(str::to_owned).collect()
    }

    /// Refuses a path if it is given.
    pub(super) fn refuse(&self, path: &str, why: &str) -> Result<(), Failure> {
        self.given.get(path).map_or(Ok(()), |(_, source)| Err(source.wrong(path, why)))
    }

    /// Gives a single listener its default address, before a second one is added.
    pub(super) fn set_first_address(&mut self, address: &Value, source: &Source) {
        if self.listeners() == 1 {
            self.given
                .entry("listen.0.address".to_owned())
                .or_insert((address.clone(), source.clone()));
        }
    }

    pub(super) fn keep_listeners(&mut self, count: usize) {
        self.given.retain(|path, _| listener(path).is_none_or(|at| at < count));
    }

    /// Takes a setting. `read` returns the value, and how it is shown.
    pub(super) fn take<T>(
        &mut self,
        path: &str,
        default: Value,
        read: impl FnOnce(&Value) -> Result<(T, Value), String>,
    ) -> Result<Option<T>, Failure> {
        let (taken, value, source) = match self.given.remove(path) {
            None => (None, default, Setting::BUILT_IN.to_owned()),
            Some((value, source)) => {
                let (taken, value) = read(&value).map_err(|why| source.wrong(path, why))?;
                (Some(taken), value, source.to_string())
            }
        };
        self.shown.push(Setting { name: path.to_owned(), value, source });
        Ok(taken)
    }

    pub(super) fn number<T>(
        &mut self,
        path: &str,
        allowed: RangeInclusive<T>,
        into: &mut T,
    ) -> Result<(), Failure>
    where
        T: Copy + Display + FromStr + PartialOrd + Into<Value>,
    {
        let what = format!("a whole number from {} to {}", allowed.start(), allowed.end());
        let read = |value: &Value| match parse::<T>(value) {
            Some(number) if allowed.contains(&number) => Ok((number, number.into())),
            _ => Err(expected(value, what)),
        };
        *into = self.take(path, (*into).into(), read)?.unwrap_or(*into);
        Ok(())
    }

    pub(super) fn size(
        &mut self,
        path: &str,
        allowed: RangeInclusive<u64>,
        default: Option<u64>,
    ) -> Result<Option<u64>, Failure> {
        let what = format!("a size from {} to {}", Size(*allowed.start()), Size(*allowed.end()));
        self.take(path, json!(default.map(Size)), |value| {
            match parse(value).map(Size).or_else(|| parse(value)) {
                Some(size) if allowed.contains(&size.0) => Ok((size.0, json!(size))),
                _ => Err(expected(value, what)),
            }
        })
    }

    pub(super) fn time(
        &mut self,
        path: &str,
        [min, max]: [&'static str; 2],
        into: &mut Duration,
    ) -> Result<(), Failure> {
        let default = humantime::format_duration(*into).to_string();
        let what = format!("a time from {min} to {max}");
        let read = |text: &str| duration::within(min, max)(text).ok();
        *into = self.text(path, default.into(), &what, read)?.unwrap_or(*into);
        Ok(())
    }

    pub(super) fn switch(&mut self, path: &str, default: bool) -> Result<bool, Failure> {
        let read = |value: &Value| match &*parse::<String>(value).unwrap_or_default().to_lowercase()
        {
            "true" | "yes" | "y" | "on" | "1" => Ok((true, true.into())),
            "false" | "no" | "n" | "off" | "0" => Ok((false, false.into())),
            _ => Err(expected(value, "true or false")),
        };
        Ok(self.take(path, default.into(), read)?.unwrap_or(default))
    }

    pub(super) fn text<T>(
        &mut self,
        path: &str,
        default: Value,
        what: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        self.take(path, default, |value| {
            Ok((value.as_str().and_then(read).ok_or_else(|| expected(value, what))?, value.clone()))
        })
    }

    /// `none` takes back the file of an earlier layer. Empty text does not: a shell gives that for a variable that is not set.
    pub(super) fn file(&mut self, path: &str) -> Result<Option<PathBuf>, Failure> {
        let file = self.take(path, Value::Null, |value| match value.as_str() {
            // It would be shown and logged.
            Some(text)
                if text.contains("PRIVATE KEY")
                    || text.starts_with("plim_") && text.len() == 48 =>
            {
                Err("found a secret, expected the path of a file that holds it".to_owned())
            }
            Some(text) if !text.is_empty() => {
                Ok(((text != "none").then(|| text.into()), value.clone()))
            }
            _ => Err(expected(value, "the path of a file, or \"none\"")),
        });
        Ok(file?.flatten())
    }

    /// A list; in a variable or a flag, text with commas.
    pub(super) fn list<T>(
        &mut self,
        path: &str,
        default: &[&str],
        what: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<Vec<T>>, Failure> {
        let is_text = !matches!(self.given.get(path), Some((_, Source::File(_))));
        self.take(path, json!(default), |value| {
            let items = match value {
                Value::Array(items) => items.clone(),
                Value::String(text) if is_text => {
                    text.split_terminator(',').map(|of| of.trim().into()).collect()
                }
                _ => return Err(expected(value, format_args!("a list, each item {what}"))),
            };
            let one =
                |item: &Value| item.as_str().and_then(&read).ok_or_else(|| expected(item, what));
            Ok((items.iter().map(one).collect::<Result<_, _>>()?, items.into()))
        })
    }

    /// Refuses what nobody has taken. Its value is not shown: it may be a secret.
    pub(super) fn check_all_taken(&self) -> Result<(), Failure> {
        let Some((path, (_, source))) = self.given.first_key_value() else { return Ok(()) };
        let known = self.shown.iter().map(|setting| &setting.name);
        let near =
            known.min_by_key(|name| (!name.starts_with(path), strsim::levenshtein(name, path)));
        let field = path.rsplit('.').next().unwrap_or_default().escape_debug();
        let near = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        Err(source.wrong(path, format_args!("unknown field `{field}`{near}")))
    }

    /// Refuses a variable that was probably meant for a setting, unless something else has set that. One word is too little for this:
    /// `PLIMSOLL_DATA` may be a script's. Returns a warning for each other one, without its value, which may be a secret.
    pub(super) fn check_other_variables(&self) -> Result<Vec<String>, Failure> {
        let check = |variable: &String| {
            let meant =
                |least| self.shown.iter().filter(move |of| resembles(variable, &of.name, least));
            let unset = |least| {
                meant(least)
                    .next()
                    .filter(|_| meant(least).all(|of| of.source == Setting::BUILT_IN))
            };
            if let Some(Setting { name, .. }) = unset(2) {
                let why =
                    format!("its variable is {}; use that, or unset this one", variable_of(name));
                return Err(Source::Variable(variable.clone()).wrong(name, why));
            }
            let hint = unset(1).map(|of| format!("; did you mean {}?", variable_of(&of.name)));
            Ok(format!(
                "the variable {} has no effect{}",
                variable.escape_debug(),
                hint.unwrap_or_default()
            ))
        };
        self.other_variables.iter().map(check).collect()
    }
}
