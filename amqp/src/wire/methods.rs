//! The methods that clients send, and the numbers of those that the broker sends.

use super::{Malformed, Reader, Table};
use bytes::Bytes;

/// Class and method.
pub type Id = (u16, u16);

pub const CONNECTION_START: Id = (10, 10);
pub const CONNECTION_TUNE: Id = (10, 30);
pub const CONNECTION_CLOSE: Id = (10, 50);
pub(crate) const CONNECTION_BLOCKED: Id = (10, 60);
pub(crate) const CONNECTION_UNBLOCKED: Id = (10, 61);
pub(crate) const CHANNEL_CLOSE: Id = (20, 40);
pub(crate) const CANCEL: Id = (60, 30);
pub const PUBLISH: Id = (60, 40);
pub(crate) const RETURN: Id = (60, 50);
pub const DELIVER: Id = (60, 60);
pub(crate) const GET_OK: Id = (60, 71);
pub(crate) const GET_EMPTY: Id = (60, 72);
pub const ACK: Id = (60, 80);
pub const NACK: Id = (60, 120);
pub(crate) const COMMIT: Id = (90, 20);

/// The method that answers this one.
pub const fn reply_to(id: Id) -> Id {
    match id {
        (40, 40) => (40, 51),
        (class, method) => (class, method + 1),
    }
}

#[derive(Clone, Debug)]
pub(crate) struct DeclareExchange {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) passive: bool,
    pub(crate) durable: bool,
    pub(crate) auto_delete: bool,
    pub(crate) internal: bool,
    pub(crate) arguments: Table,
}

#[derive(Clone, Debug)]
pub(crate) struct DeclareQueue {
    pub(crate) name: String,
    pub(crate) passive: bool,
    pub(crate) durable: bool,
    pub(crate) exclusive: bool,
    pub(crate) auto_delete: bool,
    pub(crate) arguments: Table,
}

/// Any of the four methods that bind and unbind.
#[derive(Clone, Debug)]
pub(crate) struct Bind {
    pub(crate) is_bound: bool,
    pub(crate) to_exchange: bool,
    pub(crate) destination: String,
    pub(crate) source: String,
    pub(crate) key: String,
    pub(crate) arguments: Table,
}

#[derive(Clone, Debug)]
pub(crate) struct Consume {
    pub(crate) queue: String,
    pub(crate) tag: String,
    pub(crate) no_ack: bool,
    pub(crate) exclusive: bool,
    pub(crate) arguments: Table,
}

#[derive(Clone, Debug)]
pub(crate) struct Publish {
    pub(crate) exchange: String,
    pub(crate) key: String,
    pub(crate) mandatory: bool,
}

/// What a client says of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ack,
    Requeue,
    Reject,
}

/// The methods of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tx {
    Select,
    Commit,
    Rollback,
}

#[derive(Clone, Debug)]
pub(crate) enum Method {
    StartOk {
        properties: Table,
        mechanism: String,
        response: Bytes,
    },
    TuneOk {
        channel_max: u16,
        frame_max: u32,
        heartbeat: u16,
    },
    Open {
        vhost: String,
    },
    Close,
    CloseOk,
    OpenChannel,
    Flow,
    CloseChannel,
    CloseChannelOk,
    DeclareExchange(DeclareExchange),
    DeleteExchange {
        name: String,
        if_unused: bool,
    },
    DeclareQueue(DeclareQueue),
    Bind(Bind),
    Purge {
        queue: String,
    },
    DeleteQueue {
        queue: String,
        if_unused: bool,
        if_empty: bool,
    },
    Qos {
        count: u16,
        global: bool,
    },
    Consume(Consume),
    Cancel {
        tag: String,
    },
    Publish(Publish),
    Get {
        queue: String,
        no_ack: bool,
    },
    Settle {
        tag: u64,
        multiple: bool,
        outcome: Outcome,
    },
    Recover,
    Confirm,
    Tx(Tx),
    /// It needs nothing done.
    Ignored,
    /// With a sentence.
    Unsupported(&'static str),
}

impl Method {
    /// RabbitMQ takes a name that was read from a file with its line end.
    pub(crate) fn strip_line_ends(&mut self) {
        let strip = |name: &mut String| name.retain(|of| !matches!(of, '\r' | '\n'));
        match self {
            Self::DeclareExchange(DeclareExchange { name, .. })
            | Self::DeclareQueue(DeclareQueue { name, .. })
            | Self::DeleteExchange { name, .. }
            | Self::DeleteQueue { queue: name, .. } => strip(name),
            Self::Bind(bind) => {
                strip(&mut bind.source);
                strip(&mut bind.destination);
            }
            _ => {}
        }
    }
}

/// A method frame.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: Id,
    pub(crate) method: Method,
    /// The client expects no reply.
    pub(crate) no_wait: bool,
}

impl Request {
    pub(crate) fn parse(payload: Bytes) -> Result<Self, Malformed> {
        let mut from = Reader(payload);
        let id = (from.u16()?, from.u16()?);
        if matches!(id, (40 | 50, _) | (60, 20 | 40 | 70)) {
            // Once an access ticket.
            from.u16()?;
        }
        let (method, no_wait) = match id.0 {
            40 | 50 => topology(id, &mut from)?,
            60 => basic(id.1, &mut from)?,
            85 if id.1 == 10 => (Method::Confirm, from.bits::<1>()?[0]),
            _ => (connection(id, &mut from)?, false),
        };
        Ok(Self { id, method, no_wait })
    }
}

const UNKNOWN: Method = Method::Unsupported("the broker does not support this method");

fn connection(id: Id, from: &mut Reader) -> Result<Method, Malformed> {
    Ok(match id {
        (10, 11) => Method::StartOk {
            properties: from.table()?,
            mechanism: from.text()?,
            response: from.long()?,
        },
        (10, 31) => Method::TuneOk {
            channel_max: from.u16()?,
            frame_max: from.u32()?,
            heartbeat: from.u16()?,
        },
        (10, 40) => Method::Open { vhost: from.text()? },
        (10, 50) => Method::Close,
        (10, 51) => Method::CloseOk,
        (10, 60 | 61) | (20, 21) => Method::Ignored,
        (10, 70) => Method::Unsupported("a token cannot be replaced; connect again"),
        (20, 10) => Method::OpenChannel,
        (20, 20) if from.bits()? == [true] => Method::Flow,
        (20, 20) => Method::Unsupported("channel.flow cannot stop deliveries; use basic.cancel"),
        (20, 40) => Method::CloseChannel,
        (20, 41) => Method::CloseChannelOk,
        (90, 10) => Method::Tx(Tx::Select),
        COMMIT => Method::Tx(Tx::Commit),
        (90, 30) => Method::Tx(Tx::Rollback),
        _ => UNKNOWN,
    })
}

fn topology(id: Id, from: &mut Reader) -> Result<(Method, bool), Malformed> {
    let name = from.text()?;
    Ok(match id {
        (40, 10) => {
            let kind = from.text()?;
            let [passive, durable, auto_delete, internal, no_wait] = from.bits()?;
            let arguments = from.table()?;
            let declare =
                DeclareExchange { name, kind, passive, durable, auto_delete, internal, arguments };
            (Method::DeclareExchange(declare), no_wait)
        }
        (40, 20) => {
            let [if_unused, no_wait] = from.bits()?;
            (Method::DeleteExchange { name, if_unused }, no_wait)
        }
        (50, 10) => {
            let [passive, durable, exclusive, auto_delete, no_wait] = from.bits()?;
            let arguments = from.table()?;
            let declare =
                DeclareQueue { name, passive, durable, exclusive, auto_delete, arguments };
            (Method::DeclareQueue(declare), no_wait)
        }
        (40, 30 | 40) | (50, 20 | 50) => {
            let (source, key) = (from.text()?, from.text()?);
            // Only queue.unbind lacks this flag.
            let no_wait = id != (50, 50) && from.bits()? == [true];
            let (is_bound, to_exchange, arguments) = (id.1 <= 30, id.0 == 40, from.table()?);
            let bind = Bind { is_bound, to_exchange, destination: name, source, key, arguments };
            (Method::Bind(bind), no_wait)
        }
        (50, 30) => (Method::Purge { queue: name }, from.bits()? == [true]),
        (50, 40) => {
            let [if_unused, if_empty, no_wait] = from.bits()?;
            (Method::DeleteQueue { queue: name, if_unused, if_empty }, no_wait)
        }
        _ => (UNKNOWN, false),
    })
}

fn basic(method: u16, from: &mut Reader) -> Result<(Method, bool), Malformed> {
    let method = match method {
        10 => match (from.u32()?, from.u16()?, from.bits()?) {
            (0, count, [global]) => Method::Qos { count, global },
            _ => Method::Unsupported("prefetch_size must be 0; use prefetch_count"),
        },
        20 => {
            let (queue, tag) = (from.text()?, from.text()?);
            let [_no_local, no_ack, exclusive, no_wait] = from.bits()?;
            let consume = Consume { queue, tag, no_ack, exclusive, arguments: from.table()? };
            return Ok((Method::Consume(consume), no_wait));
        }
        30 => return Ok((Method::Cancel { tag: from.text()? }, from.bits()? == [true])),
        31 => Method::Ignored,
        40 => match (from.text()?, from.text()?, from.bits()?) {
            (exchange, key, [mandatory, false]) => {
                Method::Publish(Publish { exchange, key, mandatory })
            }
            _ => Method::Unsupported("the flag immediate is not supported"),
        },
        70 => Method::Get { queue: from.text()?, no_ack: from.bits()? == [true] },
        80 | 90 | 120 => {
            let (tag, [first, second]) = (from.u64()?, from.bits()?);
            let (multiple, outcome) = match (method, first, second) {
                (80, ..) => (first, Outcome::Ack),
                (90, true, _) => (false, Outcome::Requeue),
                (90, false, _) => (false, Outcome::Reject),
                (_, _, true) => (first, Outcome::Requeue),
                (_, _, false) => (first, Outcome::Reject),
            };
            Method::Settle { tag, multiple, outcome }
        }
        100 | 110 if from.bits()? == [true] => return Ok((Method::Recover, method == 100)),
        100 | 110 => Method::Unsupported("basic.recover needs the flag requeue"),
        _ => UNKNOWN,
    };
    Ok((method, false))
}
