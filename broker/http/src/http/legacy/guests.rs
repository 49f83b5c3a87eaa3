//! Requests from other nodes. They come over the cluster's port, whose TLS has shown that the sender knows the cluster's secret.

use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::http::front::{Entry, Front};
use crate::http::link::Link;
use crate::http::options::Listen;
use crate::http::server::serve;
use crate::http::watch::Peer;
use crate::service::legacy::{self, Guest};
use crate::service::{Caller, Service};
use http::request::Parts;
use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto::Builder;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The paths that only nodes can ask for begin with this.
pub(in crate::http) const NODE_PATHS: &str = "/node/";

/// Whose request a node has forwarded. It counts only on the connection of a node.
pub(in crate::http) fn login(service: &Arc<Service>, parts: &Parts) -> Option<Caller> {
    legacy::login(service, parts.headers.get(legacy::IDENTITY)?.as_bytes())
}

/// Answers what only nodes ask.
pub(in crate::http) async fn answer(front: &Front, path: &str) -> Result<Answer, Problem> {
    match legacy::answer(&front.service, path.trim_start_matches(NODE_PATHS)).await {
        Ok(json) => Ok(Answer::typed("application/json", json)),
        Err(why) => Err(Problem::new(Code::NotFound, why.to_string())),
    }
}

/// Serves other nodes until the server stops.
pub(in crate::http) async fn welcome(entry: Arc<Entry>, mut builder: Builder<TokioExecutor>) {
    let front = entry.serving().await;
    let Some(mut guests) = front.and_then(|of| legacy::take_connections(&of.service)) else {
        return;
    };
    // A client's head may be as large as it can be, and the node adds to it.
    builder.http1().max_buf_size(64 << 10).max_headers(512);
    let (builder, mut connections) = (Arc::new(builder), JoinSet::new());
    loop {
        let guest = tokio::select! {
            biased;
            () = entry.common.stopped() => break,
            guest = guests.recv() => guest,
        };
        let Some(guest) = guest else { break };
        while connections.try_join_next().is_some() {}
        connections.spawn(connection(guest, Arc::clone(&entry), Arc::clone(&builder)));
    }
    drop(guests);
    let _ = tokio::time::timeout(entry.common.timers.stop, connections.join_all()).await;
}

async fn connection(
    guest: Guest,
    entry: Arc<Entry>,
    builder: Arc<Builder<TokioExecutor>>,
) -> io::Result<()> {
    let socket = guest.get_ref().0;
    let (remote, local) = (socket.peer_addr()?.ip(), socket.local_addr()?);
    // A second handle, to ask whether the other node has left.
    let stream = Arc::new(TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?);
    let (seat, _) = entry.common.connections.enter(remote);
    seat.leave();
    let (listen, upgrade) = (Listen::new(local), Default::default());
    let link =
        Arc::new(Link { listen, remote, local: local.ip(), seat, upgrade, is_legacy_node: true });
    let (peer, timers) = (Arc::new(Peer::new(false)), entry.common.timers);
    serve(Box::new(guest), &stream, &peer, &link, entry, &builder, &timers).await;
    Ok(())
}
