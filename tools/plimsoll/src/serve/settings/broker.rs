//! Every setting of a broker, with its bounds. The defaults are those of the broker's crate. No I/O.

use super::ClusterSettings;
use super::layers::Layers;
use crate::output::duration;
use crate::output::failure::Failure;
use plimsoll::{Limits, Size};
use plimsoll_broker::http::{HttpOptions, Listen};
use plimsoll_broker_core::access::Proxies;
use plimsoll_broker_core::api::{
    AMQP_PAYLOAD_MAX, LARGE_PAYLOAD_MAX, PAYLOAD_FLOOR, PAYLOAD_MAX, PUBLISH_CEILING, PUBLISH_MAX,
    RECEIVE_CEILING, RECEIVE_MAX, Setting,
};
use plimsoll_broker_core::broker::BrokerOptions;
use plimsoll_broker_core::catalogue::QUEUES_MAX;
use plimsoll_broker_core::json;
use plimsoll_broker_core::logs::SHARDS;
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;

pub(super) const DATA: &str = "broker.data";
const DEFAULT_DATA: &str = "./plimsoll-data";

#[derive(Debug)]
pub(crate) struct BrokerSettings {
    pub(crate) broker: BrokerOptions,
    pub(crate) threads: usize,
    /// Its addresses have no certificates yet.
    pub(crate) http: HttpOptions,
    /// For each address.
    pub(crate) tls: Vec<Option<TlsFiles>>,
    /// For each address, whether it speaks AMQP.
    pub(crate) speaks_amqp: Vec<bool>,
    pub(crate) admin_token_file: Option<PathBuf>,
    pub(crate) cluster: Option<ClusterSettings>,
    pub(crate) shown: Vec<Setting>,
    /// About variables that have no effect.
    pub(crate) warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) client_ca: Option<PathBuf>,
}

/// An address with its port; `localhost` is the usual loopback one.
pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let numeric = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    numeric.as_deref().unwrap_or(text).parse().map_err(|_| {
        let port = text.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
        format!("expected an address and a port, such as 127.0.0.1:{}", port.unwrap_or(7272))
    })
}

/// Several threads spend more on each message, and hand every sync over. That pays only with cores to spare, beside those for the disk
/// and the network. More threads than shards would wait for the shards.
fn default_threads(cores: usize) -> usize {
    if cores < 8 { 1 } else { (cores / 2).min(SHARDS.into()) }
}

pub(super) fn take(mut from: Layers) -> Result<BrokerSettings, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut broker, mut threads) = (broker(&mut from)?, default_threads(cores));
    from.number("broker.threads", 1..=256, &mut threads)?;
    // More shards than threads would only sync more often.
    broker.shards_used = SHARDS.min(threads.try_into().unwrap_or(SHARDS));
    from.number("broker.shards_used", 1..=SHARDS, &mut broker.shards_used)?;
    bounds_of_messages(&mut from, &mut broker)?;
    let mut http = http(&mut from)?;
    let admin_token_file = from.file("access.admin_token_file")?;
    access(&mut from, &mut http)?;
    let has_addresses = from.check_addresses();
    let listeners = (0..from.listeners()).map(|at| listen(&mut from, at, http.listen));
    let (listen, files, speaks_amqp): (_, Vec<_>, Vec<_>) = listeners.collect::<Result<_, _>>()?;
    http.addresses = listen;
    broker.node.limits = limits(&mut from)?;
    broker.rates = super::rates::take(&mut from)?;
    let cluster = super::cluster::take(&mut from)?;
    // Before anything is missed, as it may only be misspelt.
    from.check_all_taken()?;
    let mut warnings = from.check_other_variables()?;
    warnings.extend(idle_timeouts_without_effect(&http));
    has_addresses?;
    super::rates::check(&broker.rates, &from)?;
    let tls = files.into_iter().enumerate().map(tls).collect::<Result<_, _>>()?;
    let (cluster, shown) = (cluster?, from.shown);
    if !speaks_amqp.contains(&false) {
        let why = "all listeners are for AMQP; the command and the dashboard need one for HTTP";
        return Err(Failure::usage(why).with("field", "listen"));
    }
    Ok(BrokerSettings {
        broker,
        threads,
        http,
        tls,
        speaks_amqp,
        admin_token_file,
        cluster,
        shown,
        warnings,
    })
}

fn broker(from: &mut Layers) -> Result<BrokerOptions, Failure> {
    let data = from.list(DATA, &[DEFAULT_DATA], "the path of a directory", |text| {
        (!text.is_empty()).then(|| text.into())
    })?;
    let mut broker = BrokerOptions::new(data.unwrap_or_else(|| vec![DEFAULT_DATA.into()]));
    broker.payload_max = payload_max(from, "broker.payload_max", PAYLOAD_MAX)?;
    // Clients rely on the defaults of these four, so they can only grow.
    from.number("broker.publish_max", PUBLISH_MAX..=PUBLISH_CEILING, &mut broker.publish_max)?;
    from.number("broker.receive_max", RECEIVE_MAX..=RECEIVE_CEILING, &mut broker.receive_max)?;
    from.time("broker.wait_max", ["1m", "1h"], &mut broker.wait_max)?;
    from.time("broker.key_window", ["5m", "1h"], &mut broker.key_window)?;

    from.time("broker.scrub_period", ["1s", "365d"], &mut broker.scrub_period)?;
    from.number("broker.queues_max", 1..=QUEUES_MAX, &mut broker.queues_max)?;
    from.number("broker.in_flight_max", 1..=u64::MAX, &mut broker.in_flight_max)?;
    // Clients wait 35 s.
    from.time("broker.disk_timeout", ["1s", "30s"], &mut broker.answer_max)?;
    let snapshot =
        from.size("broker.snapshot_after", 64 << 10..=1 << 30, Some(broker.snapshot_bytes))?;
    broker.snapshot_bytes = snapshot.unwrap_or(broker.snapshot_bytes);
    broker.node.compress = from.switch("broker.compress", broker.node.compress)?;
    broker.results_max = from.size("broker.results_max", 1 << 20..=64 << 30, None)?;
    Ok(broker)
}

fn payload_max(from: &mut Layers, name: &str, default: usize) -> Result<usize, Failure> {
    let allowed = PAYLOAD_FLOOR as u64..=LARGE_PAYLOAD_MAX as u64;
    let max = from.size(name, allowed, Some(default as u64))?;
    Ok(max.and_then(|max| max.try_into().ok()).unwrap_or(default))
}

fn bounds_of_messages(from: &mut Layers, broker: &mut BrokerOptions) -> Result<(), Failure> {
    let what = "a time from 1s to 365d, without months or years, or \"off\"";
    let read = |text: &str| match text {
        "off" => Some(None),
        time if duration::has_calendar_unit(time) => None,
        time => duration::within("1s", "365d")(time).ok().map(Some),
    };
    broker.retention = from.text("broker.retention", json!("off"), what, read)?.flatten();
    let bound = |text: &str| {
        let (prefix, size) = text.rsplit_once('=')?;
        let size = size.trim().parse::<Size>().ok().filter(|size| size.0 > 0)?;
        Some((prefix.trim().to_owned(), size.0))
    };
    let what = "a prefix and a size, such as \"acme.=10GiB\"";
    for (prefix, max) in from.list("broker.prefix_bytes", &[], what, bound)?.unwrap_or_default() {
        if broker.prefix_bytes.insert(prefix.clone(), max).is_some() {
            return Err(Failure::usage(format!("broker.prefix_bytes has {prefix:?} twice")));
        }
    }
    let default =
        if broker.payload_max < PAYLOAD_MAX { broker.payload_max } else { AMQP_PAYLOAD_MAX };
    broker.amqp_payload_max = Some(payload_max(from, "broker.amqp_payload_max", default)?);
    Ok(())
}

fn http(from: &mut Layers) -> Result<HttpOptions, Failure> {
    let what = "a name such as \"queue.example.com\"";
    let hosts = from.list("broker.hosts", &[], what, |text| Some(text.into()))?;
    let mut http = HttpOptions { hosts: hosts.unwrap_or_default(), ..HttpOptions::default() };
    from.number("http.connections", 32..=1_000_000, &mut http.connections)?;
    http.connections_kept = http.connections_kept.min(http.connections / 4);
    from.number("http.connections_kept", 0..=http.connections / 2, &mut http.connections_kept)?;
    // The client opens up to 100 streams of deliveries on one connection.
    from.number("http.streams", 100..=10_000, &mut http.streams)?;
    http.body_budget = from.size("http.body_budget", 8 << 20..=64 << 30, None)?;
    let (default, what) = (json!("both"), "\"both\", \"x\", \"ietf\" or \"off\"");
    let headers = from.text("http.ratelimit_headers", default, what, |text| text.parse().ok())?;
    http.ratelimit_headers = headers.unwrap_or_default();
    let timers = &mut http.timers;
    for (name, least, timer) in [
        ("header", "1s", &mut timers.header),
        ("body", "1s", &mut timers.body),
        ("body_idle", "1s", &mut timers.body_idle),
        ("response", "1s", &mut timers.answer),
        ("response_idle", "1s", &mut timers.answer_idle),
        // The client reuses a connection for 30 s.
        ("idle", "35s", &mut timers.idle),
        ("stop", "1s", &mut timers.stop),
    ] {
        from.time(&format!("http.{name}_timeout"), [least, "1h"], timer)?;
    }
    Ok(http)
}

/// A default that is cut short by a chosen timeout surprises nobody.
fn idle_timeouts_without_effect(http: &HttpOptions) -> impl Iterator<Item = String> {
    let (now, default) = (&http.timers, HttpOptions::new(http.listen).timers);
    let pairs = [
        ("body", now.body, now.body_idle, default.body_idle),
        ("response", now.answer, now.answer_idle, default.answer_idle),
    ];
    let in_vain = pairs.into_iter().filter(|(_, all, idle, default)| idle > all && idle != default);
    in_vain.map(|(name, ..)| {
        format!("http.{name}_idle_timeout has no effect, because http.{name}_timeout is shorter")
    })
}

fn access(from: &mut Layers, http: &mut HttpOptions) -> Result<(), Failure> {
    let what = "a network such as \"10.0.0.0/8\"";
    let proxies = from.list("access.trusted_proxies", &[], what, |text| text.parse().ok())?;
    http.trusted_proxies = Proxies(proxies.unwrap_or_default());
    from.time("access.session", ["1m", "30d"], &mut http.session)?;
    from.number("access.failed_logins", 1..=10_000, &mut http.failed_logins)?;
    from.time("access.failed_login_every", ["10ms", "1h"], &mut http.failed_login_every)?;
    Ok(())
}

/// `cert`, `key` and `client_ca`.
type Files = [Option<PathBuf>; 3];

fn listen(
    from: &mut Layers,
    at: usize,
    default: SocketAddr,
) -> Result<(Listen, Files, bool), Failure> {
    let path = |field| format!("listen.{at}.{field}");
    let what = "an address and a port, such as \"0.0.0.0:7272\"";
    let address = from.text(&path("address"), json!(default), what, |text| address(text).ok())?;
    let is_amqp = |text: &str| matches!(text, "http" | "amqp").then_some(text == "amqp");
    let is_amqp = from.text(&path("protocol"), json!("http"), "\"http\" or \"amqp\"", is_amqp)?;
    let mut listen = Listen::new(address.unwrap_or(default));
    listen.plain = from.switch(&path("plain"), false)?;
    let mut file = |field| from.file(&path(field));
    Ok((
        listen,
        [file("tls.cert")?, file("tls.key")?, file("tls.client_ca")?],
        is_amqp == Some(true),
    ))
}

fn tls((at, files): (usize, Files)) -> Result<Option<TlsFiles>, Failure> {
    match files {
        [None, None, None] => Ok(None),
        [Some(cert), Some(key), client_ca] => Ok(Some(TlsFiles { cert, key, client_ca })),
        _ => {
            let why = format!("listen.{at}.tls needs both cert and key (--tls-cert, --tls-key)");
            Err(Failure::usage(why).with("field", "listen"))
        }
    }
}

fn limits(from: &mut Layers) -> Result<Limits, Failure> {
    let (mut limits, first) = (Limits::default(), from.shown.len());
    let mut all = json!({ "limits": limits });
    all["limits"]["memory"]["limit"] = Value::Null;
    for (path, default) in json::leaves("limits", &all["limits"].clone()) {
        let read = |value: &Value| {
            // Only the limit of memory has no default.
            let is_size = default.is_null() || Size::deserialize(default).is_ok();
            let value = match value.as_str().and_then(|text| text.trim().parse::<u64>().ok()) {
                Some(number) if default.is_number() => number.into(),
                Some(bytes) if is_size => json!(Size(bytes)),
                _ => value.clone(),
            };
            *path.split('.').fold(&mut all, |of, name| &mut of[name]) = value.clone();
            let why =
                |error: serde_json::Error| error.to_string().replacen(&format!("{path}: "), "", 1);
            Ok((Deserialize::deserialize(&all["limits"]).map_err(why)?, value))
        };
        limits = from.take(&path, default.clone(), read)?.unwrap_or(limits);
    }
    limits.check().map_err(|error| {
        // Two values that do not fit together may have two sources.
        let sources = from.shown[first..].iter().map(|of| &*of.source);
        let mut sources: Vec<_> = sources.filter(|source| *source != Setting::BUILT_IN).collect();
        sources.sort_unstable();
        sources.dedup();
        Failure::usage(format!("{}: {error}", sources.join(", "))).with("field", error.field)
    })?;
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_follow_the_cores() {
        assert_eq!([1, 7, 8, 12, 16, 256].map(default_threads), [1, 1, 4, 6, 8, 8]);
    }

    fn with(name: &str, text: &str) -> Result<BrokerSettings, Failure> {
        let mut layers = Layers::default();
        layers.set_variable(&format!("PLIMSOLL_{name}"), text);
        take(layers)
    }

    #[test]
    fn every_setting_is_documented_and_takes_its_default_from_a_variable() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/settings.md");
        let page = std::fs::read_to_string(page).unwrap();
        let defaults = with("PORT", "tcp://10.0.0.1:7272").unwrap();
        for Setting { name, value, .. } in &defaults.shown {
            assert!(name.starts_with("limits.") || page.contains(&format!("`{name}`")), "{name}");
            let text = match value {
                Value::Null => continue,
                other => other.to_string().replace(['"', '[', ']'], ""),
            };
            let mut set = with(&name.to_uppercase().replace('.', "__"), &text).unwrap();
            let shown = set.shown.iter_mut().find(|of| of.name == *name).unwrap();
            assert!(shown.source.starts_with("environment PLIMSOLL_"), "{name}");
            shown.source = Setting::BUILT_IN.to_owned();
            assert_eq!(format!("{set:?}"), format!("{defaults:?}"));
        }
    }

    #[test]
    fn a_wrong_value_is_told_with_its_source_and_what_is_expected() {
        let secret = format!("plim_{}", "s".repeat(43));
        for (name, text, said) in [
            ("BROKER__IN_FLIGHT_MAX", "0", "expected a whole number from 1 to"),
            ("BROKER__IN_FLIGHT_MAX", &*"ä".repeat(100), "äää…, expected"),
            ("BROKER__PAYLOAD_MAX", "33MiB", "a size from 32KiB to 32MiB"),
            ("HTTP__IDLE_TIMEOUT", "5", "a time from 35s to 1h"),
            ("LISTEN__PLAIN", "ja", "listen.0.plain: found \"ja\", expected true or false"),
            ("LISTEN__1__ADRESS", "", "did you mean listen.1.address?"),
            ("LISTEN__2__ADDRESS", "127.0.0.1:0", "listen.0.address: is missing"),
            ("LISTEN__1__PLAIN", "true", "listen.0.address: is missing"),
            ("ACCESS__ADMIN_TOKEN_FILE", "", "expected the path of a file, or"),
            ("LISTEN__TLS__CLIENT_CA", "", "expected the path of a file, or"),
            ("ACCESS_ADMIN_TOKEN_FILE", "a", "PLIMSOLL_ACCESS__ADMIN_TOKEN_FILE"),
            ("ADMIN_TOKEN", &secret, "PLIMSOLL_ACCESS__ADMIN_TOKEN_FILE"),
            ("LISTEN_0_TLS_CLIENT_CA", "a", "PLIMSOLL_LISTEN__0__TLS__CLIENT_CA"),
            ("TLS_CERT", "a", "PLIMSOLL_LISTEN__0__TLS__CERT"),
            ("BROKER_DATA", "a", "PLIMSOLL_BROKER__DATA"),
            ("BROKER__KEY_WINDOW", "4m", "a time from 5m to 1h"),
            (
                "BROKER__RETENTION",
                "0s",
                "a time from 1s to 365d, without months or years, or \"off\"",
            ),
            ("RATES__DEFAULT_TIER", "free", "there is no tier \"free\"; rates.tiers has none"),
            ("RATES__TIERS__FREE__PER_SEC", "1", "did you mean rates.tiers.free.per_second?"),
            ("RATES__TIERS__FREE__PER_SECOND", "0.5", "expected a whole number from 0"),
            ("RATES__TIERS__FREE__BURST", "5", "has no effect without per_second"),
            ("RATES__TIER__FREE__BURST", "5", "such as [rates.tiers.free]"),
            ("RATES__TENANTS__ACME__TIER", "free", "the section [rates.tenants]"),
            ("LISTEN__PROTOCOL", "mqtt", "expected \"http\" or \"amqp\""),
            ("ACCESS__TRUSTED_PROXIES", "::1, proxy", "found \"proxy\", expected a network"),
            ("ACCESS__ADMIN_TOKEN", &secret, "did you mean access.admin_token_file?"),
            ("ACCESS__ADMIN_TOKEN_FILE", &secret, "found a secret"),
            ("LIMITS__DISK__HARD__SHARE", "5", "limits.disk.hard.share: "),
            ("LIMITS__DISK__HARD__SHARE", "50%", "limits.disk"),
        ] {
            let error = with(name, text).unwrap_err().message().to_owned();
            assert!(error.starts_with(&format!("environment PLIMSOLL_{name}: ")), "{error}");
            assert!(error.contains(said) && !error.contains(&secret), "{error}");
        }
        assert!(
            with("LISTEN__TLS__CERT", "a").unwrap_err().message().contains("both cert and key")
        );
    }

    #[test]
    fn variables_take_the_usual_spellings_and_a_line_end() {
        for (name, usual, texts) in [
            ("LISTEN__PLAIN", "true", &["True", "YES", "on", "1", "true\r"][..]),
            ("LISTEN__PLAIN", "false", &["FALSE", "no", "Off", "0"]),
            ("LIMITS__MEMORY__LIMIT", "2GiB", &["2Gi", "2147483648", "2147483648\n"]),
            ("LIMITS__POOL__KEPT_BACK", "0B", &["0"]),
            ("BROKER__PAYLOAD_MAX", "512KiB", &["512Ki", "524288\r\n", " 524288"]),
            ("ACCESS__ADMIN_TOKEN_FILE", "/a b", &["/a b\r"]),
            ("LISTEN__0", "127.0.0.1:80", &["localhost:80\n"]),
        ] {
            let taken = |text| {
                format!("{:?}", BrokerSettings { shown: vec![], ..with(name, text).unwrap() })
            };
            for text in texts {
                assert_eq!(taken(text), taken(usual), "{name}={text:?}");
            }
        }
    }

    #[test]
    fn a_listener_may_be_just_its_address() {
        for (listen, count) in
            [(json!("127.0.0.1:80"), 1), (json!(["localhost:80", "[::1]:80"]), 2)]
        {
            let mut layers = Layers::default();
            layers.set("listen", &listen, &super::super::layers::Source::Flag("--set"));
            let all = take(layers).unwrap().http.addresses;
            assert_eq!(Vec::from_iter(all.iter().map(|of| of.address.port())), vec![80; count]);
        }
    }

    #[test]
    fn a_tier_without_settings_exists_and_a_tenant_may_have_dots() {
        let mut layers = Layers::default();
        let rates = json!({ "tiers": { "open": {} }, "tenants": { "acme.example": "open" } });
        layers.set("rates", &rates, &super::super::layers::Source::Flag("--set"));
        assert_eq!(take(layers).unwrap().broker.rates.tenants["acme.example"], "open");
    }

    #[test]
    fn an_address_is_read_as_people_write_it_or_shown_as_it_should_be() {
        assert_eq!(address("localhost:80"), Ok(([127, 0, 0, 1], 80).into()));
        assert_eq!(address("[::1]:0").map(|address| address.port()), Ok(0));
        for (text, says) in [
            ("8080", "such as 127.0.0.1:8080"),
            (":8080", "such as 127.0.0.1:8080"),
            ("127.0.0.1", "such as 127.0.0.1:7272"),
            ("queue.example.com:80", "such as 127.0.0.1:80"),
            ("", "such as 127.0.0.1:7272"),
        ] {
            assert!(address(text).unwrap_err().ends_with(says), "{text}: {:?}", address(text));
        }
    }

    #[test]
    fn variables_without_an_effect_are_named_unless_they_are_for_clients_or_from_kubernetes() {
        let mut layers = Layers::default();
        layers.set_variable("PLIMSOLL_ACCESS__ADMIN_TOKEN_FILE", "none");
        layers.set_variable("PLIMSOLL_BROKER_PORT_7272_TCP", "tcp://10.0.0.1:7272");
        for name in [
            "TOKEN",
            "CA_FILE",
            "SERVICE_HOST",
            "PORT_7272_TCP_ADDR",
            "PORT",
            "DATA",
            "ADMIN_TOKEN",
        ] {
            layers.set_variable(&format!("PLIMSOLL_{name}"), "a");
        }
        let settings = take(layers).unwrap();
        assert_eq!(settings.admin_token_file, None);
        let warnings = [
            "the variable PLIMSOLL_PORT has no effect",
            "the variable PLIMSOLL_DATA has no effect; did you mean PLIMSOLL_BROKER__DATA?",
            "the variable PLIMSOLL_ADMIN_TOKEN has no effect",
        ];
        assert_eq!(settings.warnings, warnings);
    }
}
