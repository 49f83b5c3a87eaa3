//! Connections to other nodes. Each carries one request at a time, so that closing it tells the leader that its client has left.

use crate::service::legacy::{Failed, Leader};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A connection is used again within so long. Its other end closes it much later, so that the two never cross.
const IDLE: Duration = Duration::from_secs(5);
/// The most connections that wait for a request.
const IDLE_MAX: usize = 256;

pub(super) type Connection = SendRequest<Full<Bytes>>;

/// Idle connections by node. The latest comes last.
#[derive(Debug, Default)]
pub(in crate::http) struct Pool(Mutex<Vec<(u32, Connection, Instant)>>);

impl Pool {
    fn idle(&self, node: u32) -> Option<Connection> {
        let (mut pool, now) =
            (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let old = pool.partition_point(|(_, _, since)| *since + IDLE <= now);
        pool.drain(..old);
        let at = pool.iter().rposition(|(of, ..)| *of == node)?;
        Some(pool.remove(at).1)
    }

    /// Keeps a connection whose response was read to its end.
    pub(super) fn keep(&self, node: u32, connection: Connection) {
        let mut pool = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if pool.len() == IDLE_MAX {
            pool.remove(0);
        }
        pool.push((node, connection, Instant::now()));
    }

    /// A connection that takes a request.
    pub(super) async fn connect(&self, leader: &Leader) -> Result<Connection, Failed> {
        while let Some(mut connection) = self.idle(leader.node()) {
            if connection.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        let not_sent = |why: &dyn std::fmt::Display| Failed::NotDone(why.to_string());
        let visit = Box::pin(leader.connect()).await.map_err(|why| not_sent(&why))?;
        let (mut connection, carry) =
            handshake(TokioIo::new(visit)).await.map_err(|why| not_sent(&why))?;
        tokio::spawn(carry);
        connection.ready().await.map_err(|why| not_sent(&why))?;
        Ok(connection)
    }
}

pub(super) async fn send(
    connection: &mut Connection,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, Failed> {
    connection.try_send_request(request).await.map_err(|mut failed| match failed.take_message() {
        Some(_) => Failed::NotDone(failed.into_error().to_string()),
        None => Failed::Unanswered(failed.into_error().to_string()),
    })
}
