//! What `plimsoll relay` needs: single requests, which nothing repeats or splits.

use super::Published;
use crate::error::Error;
use crate::gather::Item;
use crate::message::Line;
use crate::queue::Queue;
use crate::transport::{Ask, LINES, Lane, queue_path};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[doc(hidden)]
impl Queue {
    /// Holds the keys of some rows, and releases those of others. Returns all rows that are held.
    pub async fn hold_keys(
        &self,
        holder: &str,
        hold: &BTreeMap<i64, &str>,
        release: &[i64],
    ) -> Result<Vec<i64>, Error> {
        #[derive(serde::Deserialize)]
        struct Rows {
            held: Vec<i64>,
        }
        let body = json!({ "holder": holder, "hold": hold, "release": release });
        Ok(self.ask(Method::POST, "/held-keys", Some(body)).await?.read::<Rows>()?.held)
    }

    /// Publishes lines as the HTTP API has them.
    pub async fn publish_lines(
        &self,
        lines: &[&Value],
    ) -> Result<Vec<Result<Published, Error>>, Error> {
        let body: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let ask =
            Ask::new(Lane::Publish, Method::POST, queue_path(&self.name)? + "/messages", body);
        let (ask, patience) = (Ask { kind: LINES, ..ask }, self.client.publish_timeout());
        let reply = self.client.transport().call(ask, patience).await?;
        Ok(Line::results(&reply, lines.len()))
    }
}
