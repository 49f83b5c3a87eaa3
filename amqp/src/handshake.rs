//! From the protocol header to `connection.open-ok`.

use crate::celery;
use crate::exception::{
    ACCESS_REFUSED, COMMAND_INVALID, Exception, FORCED, FRAME_ERROR, NOT_ALLOWED, is_passing,
};
use crate::input::{Input, Io};
use crate::link::{Shared, Terms};
use crate::vhost;
use crate::wire::{self, Field, Frame, Id, Kind, Method, Request, Table, Value};
use bytes::Bytes;
use plimsoll_broker_core::service::{Address, Caller, Counted, Credentials, Seat, Service};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const FRAME_MIN: u32 = 4_096;
const FRAME_MAX: u32 = 128 << 10;
/// Of a frame before the login.
const FIRST_FRAME_MAX: usize = 16 << 10;
const CHANNEL_MAX: u16 = 2_047;
const HEARTBEAT_SECONDS: u16 = 60;

#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) client: SocketAddr,
    pub(crate) is_loopback: bool,
    pub(crate) is_reserved: bool,
    pub(crate) counted: Counted,
}

/// Why a client is not let in.
enum Refused {
    Gone,
    OtherProtocol,
    With(Exception, Id),
}

impl From<io::Error> for Refused {
    fn from(_: io::Error) -> Self {
        Self::Gone
    }
}

fn server_properties() -> Table {
    let capabilities = [
        "publisher_confirms",
        "exchange_exchange_bindings",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "authentication_failure_close",
        "per_consumer_qos",
        "direct_reply_to",
    ];
    Table::of([
        ("product", Value::text("Plimsoll")),
        // Tools such as NServiceBus compare this with RabbitMQ's versions, whatever the product is.
        ("version", Value::text("4.2.0")),
        ("plimsoll_version", Value::text(env!("CARGO_PKG_VERSION"))),
        ("capabilities", Value::table(&Table::of(capabilities.map(|name| (name, Value::truth()))))),
    ])
}

/// The user and the password.
fn credentials(mechanism: &str, response: Bytes) -> Option<(String, String)> {
    match mechanism {
        "PLAIN" => {
            let mut parts = std::str::from_utf8(&response).ok()?.splitn(3, '\0').skip(1);
            Some((parts.next()?.to_owned(), parts.next()?.to_owned()))
        }
        "AMQPLAIN" => {
            let table = Table::parse(response).ok()?;
            let text = |name| Some(table.get(name)?.as_text()?.to_owned());
            text("LOGIN").zip(text("PASSWORD"))
        }
        _ => None,
    }
}

async fn send(io: &mut Io, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
    let mut out = Vec::new();
    write(&mut out);
    io.write_all(&out).await?;
    io.flush().await
}

async fn next(io: &mut Io, input: &mut Input) -> Result<Request, Refused> {
    loop {
        let frame = Frame::take(&mut input.bytes, FIRST_FRAME_MAX);
        match frame.map_err(|why| Refused::With(FRAME_ERROR.because(why.0), (0, 0)))? {
            None => input.fill(io).await?,
            Some(Frame { kind: Kind::Heartbeat, .. }) => {}
            Some(Frame { kind: Kind::Method, channel: 0, payload }) => {
                return Request::parse(payload).map_err(|why| Refused::With(why.into(), (0, 0)));
            }
            Some(_) => return Err(out_of_turn((0, 0))),
        }
    }
}

fn out_of_turn(id: Id) -> Refused {
    Refused::With(COMMAND_INVALID.because("the connection is not open yet"), id)
}

async fn negotiate(
    io: &mut Io,
    input: &mut Input,
    service: &Arc<Service>,
    address: Address,
    seat: &Seat,
) -> Result<(Caller, Terms), Refused> {
    let mut header = [0; 8];
    io.read_exact(&mut header).await?;
    if header != *wire::PROTOCOL {
        send(io, |out| out.extend(wire::PROTOCOL)).await?;
        return Err(Refused::OtherProtocol);
    }
    send(io, |out| {
        let start = wire::method(out, 0, wire::CONNECTION_START).raw(&[0, 9]);
        start.long(server_properties().bytes()).long(b"PLAIN AMQPLAIN").long(b"en_US");
    })
    .await?;

    let Request { id, method, .. } = next(io, input).await?;
    let Method::StartOk { properties, mechanism, response } = method else {
        return Err(out_of_turn(id));
    };
    let refuse = |why: &str| Refused::With(ACCESS_REFUSED.because(why), id);
    let (user, password) = credentials(&mechanism, response)
        .ok_or_else(|| refuse("expected a login by PLAIN or AMQPLAIN"))?;
    // Before the login, because a node that was away may know tokens that are revoked.
    service.check_amqp().await.map_err(|error| {
        Refused::With(if is_passing(&error) { FORCED } else { NOT_ALLOWED }.because(error), id)
    })?;
    service
        .learn_token(password.as_bytes())
        .await
        .map_err(|error| Refused::With(FORCED.because(error), id))?;
    let caller = service.login(Credentials::Token(password.as_bytes()), address);
    let caller = caller.map_err(|why| refuse(&format!("the password must be a token: {why}")))?;
    send(io, |out| {
        let tune = wire::method(out, 0, wire::CONNECTION_TUNE);
        tune.u16(CHANNEL_MAX).u32(FRAME_MAX.into()).u16(HEARTBEAT_SECONDS);
    })
    .await?;

    let Request { id, method, .. } = next(io, input).await?;
    let Method::TuneOk { channel_max, frame_max, heartbeat } = method else {
        return Err(out_of_turn(id));
    };
    if (1..FRAME_MIN).contains(&frame_max) {
        return Err(Refused::With(NOT_ALLOWED.because("frame_max is at least 4096"), id));
    }

    let Request { id, method, .. } = next(io, input).await?;
    let Method::Open { vhost } = method else { return Err(out_of_turn(id)) };
    let capabilities = properties.get("capabilities").and_then(Field::as_table).unwrap_or_default();
    let takes = |name| capabilities.get(name).is_some_and(|value| value.json() == true);
    let name = ["connection_name", "product"].iter().find_map(|of| properties.get(of)?.as_text());
    let terms = Terms {
        user,
        name: name.unwrap_or_default().chars().take(100).collect(),
        prefix: vhost::prefix(&vhost, &caller.grant().prefix)
            .map_err(|why| Refused::With(why, id))?,
        // Zero leaves the limit to the broker.
        frame_max: if frame_max == 0 { FRAME_MAX } else { frame_max.min(FRAME_MAX) } as usize,
        channel_max: if channel_max == 0 { CHANNEL_MAX } else { channel_max.min(CHANNEL_MAX) },
        heartbeat: (heartbeat > 0).then(|| Duration::from_secs(heartbeat.into())),
        takes_blocked: takes("connection.blocked"),
        takes_cancel: takes("consumer_cancel_notify"),
        may_be_celery: properties.get("product").and_then(Field::as_text) == Some(celery::LIBRARY),
    };
    seat.leave_as(&caller, false).map_err(|error| Refused::With(FORCED.because(error), id))?;
    send(io, |out| drop(wire::method(out, 0, wire::reply_to(id)).short(""))).await?;
    Ok((caller.over_amqp(), terms))
}

/// None if the client has left or was refused.
pub(crate) async fn run(
    io: &mut Io,
    input: &mut Input,
    shared: &Shared,
    accepted: &Accepted,
    seat: &Seat,
) -> Option<(Caller, Terms)> {
    let address = Address { client: accepted.client.ip(), is_loopback: accepted.is_loopback };
    match negotiate(io, input, &shared.queues.service, address, seat).await {
        Ok(opened) => return Some(opened),
        Err(Refused::Gone) => {}
        Err(Refused::OtherProtocol) => {
            shared.refusals.log(accepted.client, "the client does not speak AMQP 0-9-1")
        }
        Err(Refused::With(exception, cause)) => {
            shared.refusals.log(accepted.client, &exception.text);
            send(io, |out| exception.write(out, 0, cause)).await.ok()?;
            // Unread bytes would reset the connection before the client has read why.
            while !matches!(next(io, input).await.ok()?.method, Method::CloseOk) {}
        }
    }
    None
}
