//! Backups: their bytes from a broker, and back.

use crate::client::Client;
use crate::error::Error;
use crate::transport::{Ask, BACKUP, Lane, Open, segment};
use bytes::Bytes;
use http::Method;
use serde_json::Value;
use std::time::Duration;

/// How long a broker may be silent during a backup.
const PATIENCE: Duration = Duration::from_secs(120);
/// The last step of a restore, and its abort, write once for each queue.
const RESTORE_PATIENCE: Duration = Duration::from_secs(900);

/// The bytes of a backup as they come. Only `plimsoll backup verify` tells that they are whole.
#[derive(Debug)]
pub struct Backup(Open);

impl Backup {
    /// The next bytes, or none after the last.
    ///
    /// # Errors
    /// The connection is lost, or silent for two minutes.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let chunk = tokio::time::timeout(PATIENCE, self.0.chunk()).await;
        chunk.map_err(|_| self.0.late(PATIENCE))?
    }
}

impl Client {
    /// Begins a backup of the queues whose names have this prefix. With `skip_damaged`, queues that cannot be read whole do not fail it.
    ///
    /// # Errors
    /// The token lacks the right `admin`, another backup is running, or a queue cannot be read.
    pub async fn backup(&self, prefix: &str, skip_damaged: bool) -> Result<Backup, Error> {
        let path = format!("/api/v1/backup?queue={}&skip_damaged={skip_damaged}", segment(prefix));
        let mut open =
            self.transport().open(Ask::new(Lane::Other, Method::GET, path, ""), PATIENCE).await?;
        if open.is(BACKUP) {
            return Ok(Backup(open));
        }
        let reply = tokio::time::timeout(PATIENCE, open.whole()).await;
        Err(reply.map_err(|_| open.late(PATIENCE))??.unexpected())
    }

    /// Sends one step of a restore, for `plimsoll backup restore`. Without records it aborts.
    #[doc(hidden)]
    pub async fn restore_step(
        &self,
        step: &str,
        query: &[(&str, String)],
        records: Option<Bytes>,
    ) -> Result<Value, Error> {
        let query =
            Vec::from_iter(query.iter().map(|(name, value)| format!("{name}={}", segment(value))));
        let path = format!("/api/v1/restore{step}?{}", query.join("&"));
        let method = if records.is_some() { Method::POST } else { Method::DELETE };
        let ask = Ask {
            kind: BACKUP,
            ..Ask::new(Lane::Other, method, path, records.unwrap_or_default())
        };
        self.ask_within(ask, RESTORE_PATIENCE).await?.read()
    }
}
