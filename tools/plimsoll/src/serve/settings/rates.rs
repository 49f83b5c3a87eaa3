//! The section `rates`. Its tiers and tenants have names that users choose. No I/O.

use super::layers::Layers;
use crate::output::failure::Failure;
use plimsoll_broker_core::api::{RATE_MAX, Rates, Setting};
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) fn take(from: &mut Layers) -> Result<Rates, Failure> {
    refuse_other_shapes(from)?;
    let mut rates = Rates::default();
    let tier_name = |from: &mut Layers, path: &str| {
        from.text(path, Value::Null, "the name of a tier", |name| Some(name.to_owned()))
    };
    rates.default_tier = tier_name(from, "rates.default_tier")?;
    from.number("rates.node.per_second", 0..=RATE_MAX, &mut rates.node.per_second)?;
    from.number("rates.node.burst", 0..=RATE_MAX, &mut rates.node.burst)?;
    from.time("rates.demote_after", ["0s", "1d"], &mut rates.demote_after)?;
    from.time("rates.demote_for", ["1s", "1d"], &mut rates.demote_for)?;
    let paths = from.below("rates.tiers");
    let names: BTreeSet<_> =
        paths.iter().filter_map(|path| Some(path.rsplit_once('.')?.0)).collect();
    for name in names {
        let tier = rates.tiers.entry(name.to_owned()).or_default();
        let path = |field| format!("rates.tiers.{name}.{field}");
        from.number(&path("per_second"), 0..=RATE_MAX, &mut tier.per_second)?;
        from.number(&path("burst"), 0..=RATE_MAX, &mut tier.burst)?;
        from.number(&path("messages_per_day"), 0..=u64::MAX, &mut tier.messages_per_day)?;
        tier.bytes_per_day = from.size(&path("bytes_per_day"), 0..=1 << 50, Some(0))?.unwrap_or(0);
    }
    for tenant in from.below("rates.tenants") {
        let tier = tier_name(from, &format!("rates.tenants.{tenant}"))?;
        rates.tenants.extend(tier.map(|tier| (tenant.trim_matches('"').to_owned(), tier)));
    }
    Ok(rates)
}

/// Names the right shape where a similar setting would be a useless hint, or a mistake would pass.
fn refuse_other_shapes(from: &Layers) -> Result<(), Failure> {
    for path in from.below("rates") {
        let why = match path.split('.').collect::<Vec<_>>()[..] {
            ["tier", ..] | ["tiers"] | ["tiers", _] => {
                "expected a section such as [rates.tiers.free], with per_second = 10"
            }
            ["tenant", ..] | ["tenants"] | ["tenants", _, .., "tier"] => {
                "expected the section [rates.tenants], with lines such as acme = \"pro\""
            }
            _ => continue,
        };
        from.refuse(&format!("rates.{path}"), why)?;
    }
    Ok(())
}

/// Refuses settings that do not fit together, and names the source of the first.
pub(super) fn check(rates: &Rates, from: &Layers) -> Result<(), Failure> {
    rates.check().map_err(|error| {
        let mut given = from.shown.iter().filter(|of| of.source != Setting::BUILT_IN);
        let source = given.find(|of| of.name.starts_with(&error.field)).map(|of| &*of.source);
        Failure::usage(format!("{}: {error}", source.unwrap_or("settings")))
            .with("field", error.field)
    })
}
