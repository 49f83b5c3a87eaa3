//! A field of `ExtraSettings` is all that a new setting needs. Only tests have the field `trial`.

use super::{Caller, IfMatch, Options, RestorePart, Service};
use crate::api::{Declared, QueueConfig, QueueSettings};
use crate::broker::{Broker, BrokerOptions};
use crate::name::QueueName;
use crate::{backup, json};
use plimsoll::fs::sim::SimFileSystem;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

async fn start(fs: &SimFileSystem, stop: &watch::Sender<bool>) -> Caller {
    let mut options = BrokerOptions::new(vec!["/data".into()]);
    options.node.segment_size = 64 << 10;
    options.fs = Some(Arc::new(fs.clone()));
    let (broker, minute) = (Broker::start(options).await.unwrap(), Duration::from_secs(60));
    let options = Options {
        body_budget: None,
        memory_wait: minute,
        session: minute,
        failed_logins: 1,
        failed_login_every: minute,
        certificates: Vec::new(),
        settings: Vec::new(),
        connections: super::Connections::new(1, 0),
        stopping: stop.subscribe(),
    };
    Service::new(broker, options).own_caller()
}

#[tokio::test]
async fn it_survives_released_calls_a_restart_and_a_restore() {
    let (fs, stop) = (SimFileSystem::new(1), watch::Sender::new(false));
    fs.prepare_dir("/data").unwrap();
    let (caller, name) = (start(&fs, &stop).await, &QueueName::new("jobs").unwrap());
    let lease = |lease_ms| QueueSettings { lease_ms, ..QueueSettings::default() };
    caller.declare(name, lease(100), Vec::new(), None).await.unwrap();
    caller.change(name, json!({ "trial": 7 }), None).await.unwrap();
    assert_eq!(caller.broker().declare(name, lease(100), None).await.unwrap(), Declared::Same(2));
    caller.broker().declare(name, lease(200), Some(2)).await.unwrap();
    caller.declare(name, lease(300), Vec::new(), Some(IfMatch::Any)).await.unwrap();
    caller.broker().stop().await;
    drop(caller);

    let caller = start(&fs, &stop).await;
    let (mut saving, mut file) = (caller.backup("", false).await.unwrap(), Vec::new());
    while let Some(bytes) = saving.next().await {
        file.extend(bytes);
    }
    caller.delete(name, None).await.unwrap();
    let mut rest = file.strip_prefix(b"plimsoll backup 1\n").unwrap();
    let records = loop {
        let frame = backup::split(rest).unwrap().unwrap();
        if let Some(backup::Record::Queue(_)) = frame.record {
            break frame.bytes.to_vec().into();
        }
        rest = &rest[frame.bytes.len()..];
    };
    let part = RestorePart { backup: "b".into(), records, ..RestorePart::default() };
    caller.restore(part.clone(), None).await.unwrap();
    caller.finish_restore(part).await.unwrap();
    let report = caller.report(name).await.unwrap();
    assert_eq!((report.view.settings, report.extra.trial), (lease(300), 7));

    caller.change(name, json!({ "trial": null }), None).await.unwrap();
    assert_eq!(json!(caller.report(name).await.unwrap()).get("extra"), None);
    caller.broker().stop().await;
}

#[test]
fn it_is_not_written_at_its_default() {
    let all = serde_json::to_string(&QueueConfig::default()).unwrap();
    assert_eq!(all, serde_json::to_string(&QueueSettings::default()).unwrap());
}

#[test]
fn an_error_names_it_like_any_other_setting() {
    for (text, says) in [
        (r#"{"trial":"7","lease_ms":500}"#, "trial: invalid type: string"),
        (r#"{"trial":7,"lease_ms":"5s","max_dead":1}"#, "lease_ms: invalid type: string"),
        (r#"{"trials":7}"#, "unknown field `trials`; did you mean `trial`?"),
        (r#"{"trial":7,"trial":8}"#, "duplicate field `trial`"),
    ] {
        let error = serde_json::from_str::<QueueConfig>(text).unwrap_err();
        let said = json::told(text.as_bytes(), &error);
        assert!(said.starts_with(says), "{said}");
    }
}
