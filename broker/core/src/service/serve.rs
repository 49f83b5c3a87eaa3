//! Answers the calls that other nodes forward.

use super::forward::{Identity, REPLACED};
use super::{Error, ErrorKind, Service, backup, calls, consume, nodes, peers, publish, subscribe};
use crate::name::QueueName;
use crate::rpc::{Guard, Handler, Packet, Responder};
use futures_util::future::BoxFuture;
use serde::Serialize;
use std::io;
use std::sync::Arc;

/// The first part of a reply. Fails if the other node should try again.
pub(super) fn reply<T: Serialize>(result: Result<T, Error>) -> io::Result<Packet> {
    match result {
        Err(error) if error.kind == ErrorKind::NotLeader => Err(io::Error::other(REPLACED)),
        result => Ok(Packet::of(&result)),
    }
}

impl Handler for Service {
    fn handle(self: Arc<Self>, call: Packet, responder: Responder) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _running = self.remote_calls.subscribe();
            match self.serve(call, &responder).await {
                Ok((packet, guard)) => responder.finish(packet, guard),
                Err(why) => responder.refuse(why.to_string()),
            }
        })
    }
}

impl Service {
    /// Returns the last reply. An error means that nothing was done.
    async fn serve(
        self: &Arc<Self>,
        mut call: Packet,
        responder: &Responder,
    ) -> io::Result<(Packet, Option<Guard>)> {
        if self.is_stopping() {
            return Err(io::Error::other("it is stopping"));
        }
        let method = call.take()?;
        let (identity, name): (Identity<'_>, Option<QueueName>) = call.take_json()?;
        let caller = self.vouched(identity);
        // Boxed, or each call would carry the largest future of all.
        let packet = match (&method[..], &name) {
            (method, None) if method == backup::METHOD.as_bytes() => {
                Box::pin(backup::serve(&caller, call)).await?
            }
            (method, None) if method == nodes::METHOD.as_bytes() => {
                nodes::serve(self, call).await?
            }
            (method, None) => Box::pin(peers::serve(&caller, method)).await?,
            (b"publish", Some(queue)) => publish::serve(&caller, queue, call).await?,
            (b"receive", Some(queue)) => {
                return Box::pin(consume::serve(&caller, queue, call)).await;
            }
            (b"subscribe", Some(queue)) => {
                Box::pin(subscribe::serve(&caller, queue, call, responder)).await?
            }
            (method, Some(name)) => calls::serve(&caller, method, name, call).await?,
        };
        Ok((packet, None))
    }
}
