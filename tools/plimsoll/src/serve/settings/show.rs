//! `plimsoll settings`: each value with its source.

use super::BrokerFlags;
use crate::output;
use crate::output::failure::Failure;
use crate::output::table::{self, Cell, Lean};
use crate::remote::{self, Remote};
use clap::Args;
use plimsoll_broker_core::api::Setting;
use serde_json::{Value, json};

/// Show each setting of a broker, and where it comes from
///
/// With --url or PLIMSOLL_URL the command asks the running broker, so the result includes persisted and live changes. Otherwise, or with
/// any flag of `plimsoll serve`, the command checks and shows the settings that a new broker would get from the file, the environment and
/// those flags.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll settings --settings plimsoll.toml
  plimsoll settings --url http://127.0.0.1:7272")]
pub(crate) struct ShowSettings {
    #[command(flatten)]
    remote: Remote,
    #[command(flatten)]
    flags: BrokerFlags,
}

impl ShowSettings {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let url = self.remote.url().filter(|_| self.flags == BrokerFlags::default());
        let settings = if url.is_some() {
            let all = remote::run(self.remote.client(), async |of| Ok(of.settings().await?))?;
            all.into_iter()
                .map(|of| Setting { name: of.name, value: of.value, source: of.source })
                .collect()
        } else {
            let settings = self.flags.read()?;
            settings.warnings.iter().for_each(output::note);
            settings.shown
        };
        if as_json {
            return output::line(json!({ "url": url, "settings": settings }));
        }
        output::line(match url {
            Some(url) => format!("The settings of the running broker at {url}:"),
            None => "What a start here would use (--url alone asks a running broker):".to_owned(),
        })?;
        let row = |Setting { name, value, source }| {
            let value = match value {
                Value::Null => "-".to_owned(),
                Value::String(text) => text.escape_debug().to_string(),
                other => other.to_string(),
            };
            [name, value, source.escape_debug().to_string()].map(Cell::new).to_vec()
        };
        let columns = ["SETTING", "VALUE", "SOURCE"].map(|title| (title, Lean::Left));
        table::print(&columns, settings.into_iter().map(row))
    }
}
