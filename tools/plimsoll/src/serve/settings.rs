//! What `serve` takes beside the limits, from a file, variables and flags.

mod broker;
mod cluster;
mod flags;
mod layers;
mod rates;
mod show;

pub(crate) use broker::{BrokerSettings, TlsFiles};
pub(crate) use cluster::ClusterSettings;
pub(crate) use flags::BrokerFlags;
use plimsoll_log::settings::{SECTIONS, sections, wrong};
pub(crate) use plimsoll_log::settings::{Settings, SettingsFile};
pub(crate) use show::ShowSettings;
