//! Calls between nodes. A connection carries many at once, and each may have a stream of replies. `cluster/FORMAT.md` has the bytes.

mod client;
mod frame;
mod method;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use client::{Call, Client, Failed, Reply};
pub(crate) use frame::{PACKET_MAX, Packet, parse_frames};
pub(crate) use method::{Method, methods};
pub(crate) use server::{Guard, Responder, serve};

use futures_util::future::BoxFuture;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) node: u32,
    pub(crate) address: Arc<str>,
}

/// A node has a connection for each of these to every other node, so that small calls never wait behind large ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Acks, and other calls that are small in both directions.
    Urgent,
    Publish,
    Other,
    /// Takes the place of the others for a call that has a large part.
    Large,
}

/// The bytes of a connection.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Opens connections to other nodes.
pub(crate) trait Network: Debug + Send + Sync {
    /// Fails within seconds if the node does not answer.
    fn connect(&self, peer: &Peer) -> BoxFuture<'static, io::Result<Box<dyn Io>>>;
}

/// Answers the calls of other nodes.
pub(crate) trait Handler: Send + Sync {
    /// The future is dropped if the caller leaves.
    fn handle(self: Arc<Self>, call: Packet, responder: Responder) -> BoxFuture<'static, ()>;
}
