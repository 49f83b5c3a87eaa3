//! RabbitMQ's definitions. Nothing panics, what is taken is within the broker's bounds, and a second import adds nothing.

#![no_main]

use libfuzzer_sys::fuzz_target;
use plimsoll_amqp::import::Export;
use plimsoll_broker_core::routing::Routing;

fuzz_target!(|text: &str| {
    let Ok(Some(export)) = Export::parse(text) else { return };
    let first = export.import(None, &Routing::default()).routing;
    assert!(first.check().is_ok());
    assert_eq!(export.import(None, &first).routing, Routing::default());
});
