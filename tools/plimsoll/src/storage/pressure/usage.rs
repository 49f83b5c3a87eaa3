//! What the bytes of each data directory are used for.

use super::broker::Told;
use super::files::read_disk_usage;
use crate::output::numbers::{percent, size};
use crate::output::{BOLD, ODD, styled};
use plimsoll::Limits;
use plimsoll::inspect::PoolReport;
use plimsoll_broker::http::responses::UsageResponse;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// A broker that is slow to measure answers with its measurement before, however old that is.
const AGE_MAX_MS: u64 = 60_000;

#[derive(Clone, Debug)]
pub(crate) struct Directory {
    dir: PathBuf,
    told_by: Option<String>,
    usage: Result<UsageResponse, String>,
}

/// Takes a broker's figures, or else reads the files. Blocks on the disks.
pub(super) fn measure(report: &PoolReport, limits: &Limits, told: &[Told]) -> Vec<Directory> {
    let mut all = Vec::new();
    for device in &report.devices {
        let kept_back =
            device.space.map_or(0, |space| limits.pool.allowance(space.total).kept_back);
        for spares in &device.dirs {
            let dir = spares.dir.clone();
            let told = told.iter().find(|told| told.dir == dir);
            if let Some(Told { teller, usage: Some(usage), .. }) = told
                && usage.age_ms <= AGE_MAX_MS
            {
                all.push(Directory { dir, told_by: Some(teller.url.clone()), usage: Ok(*usage) });
                continue;
            }
            let least = spares.usage(device.share(kept_back));
            let reserve = told.map(|told| told.reserve.held);
            let reserve = reserve.unwrap_or(least.kept_back_bytes - least.missing_bytes);
            let usage = read_disk_usage(&dir, reserve).map_err(|error| error.to_string());
            let usage = usage.map(|usage| UsageResponse::new(&usage, Duration::ZERO));
            all.push(Directory { dir, told_by: None, usage });
        }
    }
    all
}

impl Directory {
    pub(super) fn json(&self) -> Value {
        json!({
            "dir": self.dir.display().to_string(),
            "told_by": self.told_by,
            "usage": self.usage.as_ref().ok(),
            "error": self.usage.as_ref().err(),
        })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let title = styled(BOLD, format_args!("directory {}", self.dir.display()));
        let usage = match &self.usage {
            Ok(usage) => usage,
            Err(why) => return vec![format!("{title} cannot be measured: {}", styled(ODD, why))],
        };
        let rows = usage.parts().map(|(name, meaning, bytes)| {
            let share = percent(bytes, usage.total_bytes);
            super::show::row(name, &format!("{:>10}  {share:>6}  {meaning}", size(bytes)))
        });
        let plain = (usage.live_plain_bytes > usage.live_bytes).then(|| {
            let bytes = size(usage.live_plain_bytes);
            super::show::row(
                "plain",
                &format!("{bytes:>10}  {:>6}  the live records before compression", ""),
            )
        });
        [format!("{title}, {}", size(usage.total_bytes))]
            .into_iter()
            .chain(rows)
            .chain(plain)
            .collect()
    }
}
