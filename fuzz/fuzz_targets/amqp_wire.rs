//! What the broker reads of AMQP. Nothing panics, properties go out as they came, and a frame that `amq-protocol` takes too is read alike.

#![no_main]
#![allow(dead_code, unused_imports, reason = "the broker uses the rest of these files")]

#[path = "../../amqp/src/wire/mod.rs"]
mod wire;

use amq_protocol::frame::{AMQPFrame, parse_frame};
use amq_protocol::protocol::{AMQPClass, basic, exchange, queue};
use amq_protocol::types::{AMQPValue, FieldTable};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use wire::{Frame, Kind, Method, Outcome, Property, Request, Table};

/// The methods that have fields, so that the fuzzer need not guess their numbers.
const METHODS: [wire::Id; 12] = [
    (10, 11),
    (40, 10),
    (40, 30),
    (50, 10),
    (50, 20),
    (50, 50),
    (60, 10),
    (60, 20),
    (60, 40),
    (60, 80),
    (60, 90),
    (60, 120),
];

/// The other parser keeps the last value of a name.
fn same_table(ours: &Table, theirs: &FieldTable) {
    ours.json();
    for (name, theirs) in theirs.inner() {
        let Some((_, ours)) = ours.0.iter().rfind(|of| of.0 == name.as_str()) else {
            panic!("{name:?} is missing");
        };
        match theirs {
            AMQPValue::Boolean(value) => assert_eq!(ours.json(), *value),
            AMQPValue::ShortShortInt(value) => assert_eq!(ours.json(), *value),
            AMQPValue::ShortInt(value) => assert_eq!(ours.json(), *value),
            AMQPValue::LongInt(value) => assert_eq!(ours.json(), *value),
            AMQPValue::LongUInt(value) => assert_eq!(ours.json(), *value),
            AMQPValue::LongLongInt(value) => assert_eq!(ours.json(), *value),
            AMQPValue::LongString(text) => {
                assert_eq!(ours.as_text(), std::str::from_utf8(text.as_bytes()).ok());
            }
            AMQPValue::FieldTable(inner) => same_table(&ours.as_table().unwrap(), inner),
            _ => {}
        }
    }
}

fn same_method(Request { method, no_wait, .. }: Request, theirs: AMQPClass) {
    match (method, theirs) {
        (Method::DeclareExchange(a), AMQPClass::Exchange(exchange::AMQPMethod::Declare(b))) => {
            assert_eq!((&*a.name, &*a.kind), (b.exchange.as_str(), b.kind.as_str()));
            let flags = [a.passive, a.durable, a.auto_delete, a.internal, no_wait];
            assert_eq!(flags, [b.passive, b.durable, b.auto_delete, b.internal, b.nowait]);
            same_table(&a.arguments, &b.arguments);
        }
        (Method::DeclareQueue(a), AMQPClass::Queue(queue::AMQPMethod::Declare(b))) => {
            assert_eq!(a.name, b.queue.as_str());
            let flags = [a.passive, a.durable, a.exclusive, a.auto_delete, no_wait];
            assert_eq!(flags, [b.passive, b.durable, b.exclusive, b.auto_delete, b.nowait]);
            same_table(&a.arguments, &b.arguments);
        }
        (Method::Bind(a), AMQPClass::Queue(queue::AMQPMethod::Bind(b))) => {
            let names = [b.queue.as_str(), b.exchange.as_str(), b.routing_key.as_str()];
            assert_eq!([&a.destination, &a.source, &a.key], names);
            assert!(a.is_bound && !a.to_exchange && no_wait == b.nowait);
            same_table(&a.arguments, &b.arguments);
        }
        (Method::Consume(a), AMQPClass::Basic(basic::AMQPMethod::Consume(b))) => {
            assert_eq!((&*a.queue, &*a.tag), (b.queue.as_str(), b.consumer_tag.as_str()));
            assert_eq!([a.no_ack, a.exclusive, no_wait], [b.no_ack, b.exclusive, b.nowait]);
            same_table(&a.arguments, &b.arguments);
        }
        (Method::Publish(a), AMQPClass::Basic(basic::AMQPMethod::Publish(b))) => {
            assert_eq!((&*a.exchange, &*a.key), (b.exchange.as_str(), b.routing_key.as_str()));
            assert_eq!([a.mandatory, false], [b.mandatory, b.immediate]);
        }
        (
            Method::Settle { tag, multiple, outcome },
            AMQPClass::Basic(basic::AMQPMethod::Nack(b)),
        ) => {
            let requeues = outcome == Outcome::Requeue;
            assert_eq!((tag, multiple, requeues), (b.delivery_tag, b.multiple, b.requeue));
        }
        _ => {}
    }
}

/// What is left after a part of a frame is still an incomplete frame.
fn in_parts(bytes: &[u8]) {
    let mut input = [bytes, &[0; 4 << 10]].concat().as_slice().into();
    if matches!(Frame::take(&mut input, 128 << 10), Ok(None))
        && Frame::take_part(&mut input, |_| usize::MAX).is_some()
    {
        assert!(matches!(Frame::take(&mut input, 128 << 10), Ok(None)));
    }
}

fn compare(bytes: &[u8]) {
    in_parts(bytes);
    let Ok(Some(ours)) = Frame::take(&mut bytes.into(), 128 << 10) else { return };
    let theirs = || parse_frame(bytes).ok().map(|(_, frame)| frame);
    if ours.kind == Kind::Method
        && let Ok(request) = Request::parse(ours.payload.clone())
        && let Some(AMQPFrame::Method(channel, method)) = theirs()
    {
        assert_eq!(ours.channel, channel);
        same_method(request, method);
    } else if ours.kind == Kind::Header
        && let Ok((size, properties)) = wire::content_header(ours.payload.clone())
    {
        let mut again = Vec::new();
        properties.encode(&mut again);
        assert_eq!(Bytes::from(again), ours.payload.slice(12..));
        let Some(AMQPFrame::Header(_, header)) = theirs() else { return };
        assert_eq!(size, header.body_size);
        let theirs = header.properties;
        assert_eq!(properties.get(Property::Priority).map(|of| of[0]), *theirs.priority());
        let expiration = theirs.expiration().as_ref().map(|of| of.as_str());
        assert_eq!(properties.text(Property::Expiration), expiration);
        if let Some((ours, theirs)) = properties.headers.as_ref().zip(theirs.headers().as_ref()) {
            same_table(ours, theirs);
        }
    }
}

fuzz_target!(|input: (u8, &[u8])| {
    let (choice, bytes) = (usize::from(input.0) % (METHODS.len() + 3), input.1);
    let mut frame = Vec::new();
    match (METHODS.get(choice), choice % 3) {
        (Some(id), _) => drop(wire::method(&mut frame, 1, *id).raw(bytes)),
        (None, 0) => frame.extend(bytes),
        (None, 1) => wire::content(&mut frame, 1, bytes, b"", 4_096),
        // As the headers of a message.
        (None, _) => drop(
            wire::frame(&mut frame, Kind::Header, 1).u16(60).u16(0).u64(0).u16(0x2000).long(bytes),
        ),
    }
    compare(&frame);
});
