//! A connection of AMQP with one channel.

use crate::node::AMQP_PORT;
use crate::os::{self, BALANCER};
use crate::wait;
use anyhow::{Result, bail, ensure};
use brokerlab::client::TOKEN;
use bytes::{Buf, Bytes, BytesMut};
use plimsoll_amqp::wire::{self, Frame, Id, Kind, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const FRAME_MAX: usize = 131_072;
const CONNECTION_START_OK: Id = (10, 11);
const CONNECTION_TUNE_OK: Id = (10, 31);
const CONNECTION_OPEN: Id = (10, 40);
const CHANNEL_OPEN: Id = (20, 10);
/// The codes of a node that cannot serve for now. Any other close is a violation.
const PASSING: [u16; 3] = [320, 506, 541];

pub(super) struct Channel {
    socket: TcpStream,
    input: BytesMut,
}

impl Channel {
    /// To any node, however long that takes.
    pub(super) async fn open() -> Self {
        loop {
            wait::millis(200).await;
            if let Ok(channel) = Self::connect(BALANCER).await {
                return channel;
            }
        }
    }

    pub(super) async fn connect(machine: usize) -> Result<Self> {
        let socket = TcpStream::connect(os::address(machine, AMQP_PORT)).await?;
        let mut new = Self { socket, input: BytesMut::new() };
        new.socket.write_all(wire::PROTOCOL).await?;
        new.expect(wire::CONNECTION_START).await?;
        let login = format!("\0guest\0{}", TOKEN.get().unwrap_or(&"guest"));
        new.send(CONNECTION_START_OK, |to| {
            to.long(b"").short("PLAIN").long(login.as_bytes()).short("en_US")
        })
        .await?;
        new.expect(wire::CONNECTION_TUNE).await?;
        new.send(CONNECTION_TUNE_OK, |to| to.u16(1).u32(FRAME_MAX as u64).u16(0)).await?;
        new.call(CONNECTION_OPEN, |to| to.short("/").short("").bit(false)).await?;
        new.call(CHANNEL_OPEN, |to| to.short("")).await?;
        Ok(new)
    }

    pub(super) async fn send(
        &mut self,
        id: Id,
        fields: impl FnOnce(Writer<'_>) -> Writer<'_>,
    ) -> Result<()> {
        let mut out = Vec::new();
        fields(wire::method(&mut out, u16::from(id.0 != CONNECTION_OPEN.0), id));
        Ok(self.socket.write_all(&out).await?)
    }

    pub(super) async fn call(
        &mut self,
        id: Id,
        fields: impl FnOnce(Writer<'_>) -> Writer<'_>,
    ) -> Result<()> {
        self.send(id, fields).await?;
        self.expect(wire::reply_to(id)).await.map(drop)
    }

    /// Its priority is 9 or 10, by its number.
    pub(super) async fn publish(&mut self, exchange: &str, key: &str, number: u64) -> Result<()> {
        let mut out = Vec::new();
        wire::method(&mut out, 1, wire::PUBLISH).u16(0).short(exchange).short(key).bit(false);
        wire::content(
            &mut out,
            1,
            &[8, 0, 9 + u8::from(number % 2 == 1)],
            &number.to_be_bytes(),
            FRAME_MAX,
        );
        Ok(self.socket.write_all(&out).await?)
    }

    /// Its tag and its number.
    pub(super) async fn delivery(&mut self) -> Result<(u64, u64)> {
        let mut fields = self.expect(wire::DELIVER).await?;
        let tag = fields.short().and_then(|_| fields.u64()).unwrap();
        self.frame(Kind::Header).await?;
        Ok((tag, self.frame(Kind::Body).await?.get_u64()))
    }

    pub(super) async fn expect(&mut self, wanted: Id) -> Result<Reader> {
        let mut fields = self.frame(Kind::Method).await?;
        match (fields.get_u16(), fields.get_u16()) {
            id if id == wanted => Ok(Reader(fields)),
            wire::NACK if wanted == wire::ACK => bail!("it is nacked"),
            wire::CONNECTION_CLOSE if PASSING.contains(&fields.clone().get_u16()) => {
                bail!("{fields:?}")
            }
            id => panic!("AMQP sends {id:?} in place of {wanted:?}: {fields:?}"),
        }
    }

    async fn frame(&mut self, kind: Kind) -> Result<Bytes> {
        loop {
            if let Some(frame) = Frame::take(&mut self.input, FRAME_MAX).unwrap() {
                assert_eq!(frame.kind, kind, "a frame of AMQP");
                return Ok(frame.payload);
            }
            self.input.reserve(1_024);
            ensure!(self.socket.read_buf(&mut self.input).await? > 0, "the connection has ended");
        }
    }
}
