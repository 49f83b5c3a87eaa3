//! The broker as a whole: readiness, tokens and settings.

use crate::client::Client;
use crate::error::Error;
use crate::transport::{Ask, Lane, Reply};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

const TOKENS: &str = "/api/v1/tokens";

/// What a token allows, and whose it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grant {
    /// Some of `watch`, `publish`, `consume`, `declare` and `admin`.
    pub rights: Vec<String>,
    /// It covers the queues whose names begin with this.
    pub prefix: String,
    /// A note for people.
    pub name: Option<String>,
    /// Whose it is.
    pub tenant: Option<String>,
    /// The tenant's class of service.
    pub tier: Option<String>,
    /// When it ends, Unix milliseconds.
    pub expires_ms: Option<u64>,
}

impl Grant {
    /// These rights for all queues, for ever.
    pub fn new(rights: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { rights: rights.into_iter().map(Into::into).collect(), ..Self::default() }
    }
}

/// A token without its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Token {
    /// For [`Client::revoke_token`].
    pub id: String,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// What it allows.
    #[serde(flatten)]
    pub grant: Grant,
}

/// A new token. `Debug` does not show its text.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CreatedToken {
    /// Its text. The broker cannot show it again.
    pub token: String,
    /// Until now requests needed no token.
    pub first: bool,
    /// What the broker keeps of it.
    #[serde(flatten)]
    pub stored: Token,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedToken").field("stored", &self.stored).finish_non_exhaustive()
    }
}

/// A setting of the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Setting {
    /// Its path, such as `limits.disk.hard.share`.
    pub name: String,
    /// Null if it is not set.
    pub value: Value,
    /// Where the value comes from.
    pub source: String,
}

/// See [`Client::change_cluster`]. Nodes and shards go by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterChange {
    /// A node's shards and copies move to active nodes, as far as there are any.
    Drain(u32),
    /// A node drains no more.
    Activate(u32),
    /// A node is removed for good, also a dead one.
    Leave(u32),
    /// A copy moves.
    Move {
        /// Its shard.
        shard: u32,
        /// The node that has it.
        from: u32,
        /// An active node without a copy of that shard.
        to: u32,
    },
}

impl Client {
    pub(crate) async fn get(&self, path: &str) -> Result<Reply, Error> {
        self.ask(Ask::new(Lane::Other, Method::GET, path.to_owned(), "")).await
    }

    /// Asks whether the broker takes work. This needs no token.
    ///
    /// # Errors
    /// It cannot be reached, is starting or stopping, or refuses workers for lack of space.
    pub async fn ready(&self) -> Result<(), Error> {
        let reply = self.get("/readyz").await?;
        if reply.body == "ready\n" { Ok(()) } else { Err(reply.unexpected()) }
    }

    /// Levels, space, memory and counters: the JSON of `GET /api/v1/node`.
    ///
    /// # Errors
    /// The broker does not answer, or the token lacks the right `watch`.
    pub async fn node(&self) -> Result<Value, Error> {
        self.get("/api/v1/node").await?.read()
    }

    /// Nodes, shards and copies: the JSON of `GET /api/v1/cluster`.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn cluster(&self) -> Result<Value, Error> {
        self.get("/api/v1/cluster").await?.read()
    }

    /// Asks the cluster for a change, and gives the same JSON. Copies move afterwards.
    ///
    /// # Errors
    /// The change does not fit, the cluster has no majority, or the token lacks the right `admin`.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<Value, Error> {
        let (verb, body) = match change {
            ClusterChange::Drain(node) => ("drain", json!({ "node": node })),
            ClusterChange::Activate(node) => ("activate", json!({ "node": node })),
            ClusterChange::Leave(node) => ("leave", json!({ "node": node })),
            ClusterChange::Move { shard, from, to } => {
                ("move", json!({ "shard": shard, "from": from, "to": to }))
            }
        };
        let path = format!("/api/v1/cluster/{verb}");
        self.ask(Ask::new(Lane::Other, Method::POST, path, body.to_string())).await?.read()
    }

    /// What an operator should know now: the JSON of `GET /api/v1/attention`.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn attention(&self) -> Result<Value, Error> {
        self.get("/api/v1/attention").await?.read()
    }

    /// The first `limit` queues with their rates, ages and concerns: the JSON of `GET /api/v1/queue?sort=`. `sort` is `trouble`,
    /// `ready`, `oldest`, `rate`, `size` or `name`. Only queues whose names have the text `part` are listed.
    ///
    /// # Errors
    /// The broker does not answer, does not know the order, or `limit` is not 1 to 1,000.
    pub async fn queue_figures(
        &self,
        sort: &str,
        part: &str,
        limit: usize,
    ) -> Result<Value, Error> {
        let [sort, part] = [sort, part].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
        self.get(&format!("/api/v1/queue?sort={sort}&q={part}&limit={limit}")).await?.read()
    }

    /// The response of `GET /api/v1/ROUTE`, with those of the fields that have a value.
    #[doc(hidden)]
    pub async fn figures<T: DeserializeOwned>(
        &self,
        route: &str,
        fields: &[(&str, Option<&str>)],
    ) -> Result<T, Error> {
        let pairs = fields.iter().filter_map(|(name, value)| {
            Some(format!("{name}={}", utf8_percent_encode((*value)?, NON_ALPHANUMERIC)))
        });
        self.get(&format!("/api/v1/{route}?{}", Vec::from_iter(pairs).join("&"))).await?.read()
    }

    /// The problems in a queue's figures. `other` gets the name of its reason.
    #[doc(hidden)]
    #[must_use]
    pub fn concerns_in(figures: &Value) -> Vec<String> {
        let mut all = Vec::<String>::deserialize(&figures["concerns"]).unwrap_or_default();
        let reason =
            figures["reasons"].as_array().into_iter().flatten().find(|of| of["concern"] == "other");
        if let Some(other) = all.iter_mut().find(|of| *of == "other") {
            reason.and_then(|of| of["reason"].as_str()).unwrap_or("other").clone_into(other);
        }
        all
    }

    /// The problems of each queue, the worst first.
    ///
    /// # Errors
    /// The broker does not answer.
    pub async fn concerns(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let (mut all, mut offset) = (BTreeMap::new(), 0);
        loop {
            let path = format!("/api/v1/queue?sort=name&limit=1000&offset={offset}");
            let page: Value = self.get(&path).await?.read()?;
            for queue in page["queues"].as_array().into_iter().flatten() {
                let concerns = Self::concerns_in(&queue["figures"]);
                all.insert(queue["name"].as_str().unwrap_or_default().to_owned(), concerns);
            }
            offset += 1_000;
            if page["total"].as_u64().is_none_or(|total| offset >= total) {
                return Ok(all);
            }
        }
    }

    /// The limits in force, as a settings file has them.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn limits(&self) -> Result<Value, Error> {
        self.get("/api/v1/limits").await?.read()
    }

    /// The rates in force, as a settings file has them.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn rates(&self) -> Result<Value, Error> {
        self.get("/api/v1/rates").await?.read()
    }

    /// Changes the limits by a JSON merge patch, now and for later starts. Returns those in force.
    ///
    /// # Errors
    /// As [`Client::settings`], or a value is invalid.
    pub async fn keep_limits(&self, patch: &Value) -> Result<Value, Error> {
        self.keep("limits", patch).await
    }

    /// The same for the rates.
    ///
    /// # Errors
    /// As [`Client::keep_limits`].
    pub async fn keep_rates(&self, patch: &Value) -> Result<Value, Error> {
        self.keep("rates", patch).await
    }

    async fn keep(&self, section: &str, patch: &Value) -> Result<Value, Error> {
        let path = format!("/api/v1/{section}?keep=true");
        self.ask(Ask::new(Lane::Other, Method::PATCH, path, patch.to_string())).await?.read()
    }

    /// Up to 1,000 connections of AMQP, as the HTTP API shows them.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn amqp_connections(&self) -> Result<Value, Error> {
        self.get("/api/v1/amqp/connections?limit=1000").await?.read()
    }

    /// The exchanges and bindings of AMQP, as the HTTP API shows them.
    ///
    /// # Errors
    /// The broker does not answer, or the token has only the right `publish`.
    pub async fn routing(&self, only_durable: bool) -> Result<Value, Error> {
        self.get(&format!("/api/v1/amqp/routing?durable={only_durable}")).await?.read()
    }

    /// Adds such exchanges and bindings. Those that exist stay as they are.
    ///
    /// # Errors
    /// An end of a binding is missing, the disk is full, or the token lacks the right `admin`.
    pub async fn add_routing(&self, routing: &Value) -> Result<(), Error> {
        let path = "/api/v1/amqp/routing/add".to_owned();
        let ask = Ask::new(Lane::Other, Method::POST, path, routing.to_string());
        self.ask(ask).await?.read::<IgnoredAny>().map(drop)
    }

    /// Removes such exchanges and bindings.
    ///
    /// # Errors
    /// As [`Client::add_routing`].
    pub async fn remove_routing(&self, routing: &Value) -> Result<(), Error> {
        let path = "/api/v1/amqp/routing/remove".to_owned();
        let ask = Ask::new(Lane::Other, Method::POST, path, routing.to_string());
        self.ask(ask).await?.read::<IgnoredAny>().map(drop)
    }

    /// Each setting with its source.
    ///
    /// # Errors
    /// The broker does not answer, or the token lacks the right `admin`.
    pub async fn settings(&self) -> Result<Vec<Setting>, Error> {
        #[derive(Deserialize)]
        struct All {
            settings: Vec<Setting>,
        }
        Ok(self.get("/api/v1/settings").await?.read::<All>()?.settings)
    }

    /// All tokens, the oldest first.
    ///
    /// # Errors
    /// As [`Client::settings`].
    pub async fn tokens(&self) -> Result<Vec<Token>, Error> {
        #[derive(Deserialize)]
        struct All {
            tokens: Vec<Token>,
        }
        Ok(self.get(TOKENS).await?.read::<All>()?.tokens)
    }

    /// Creates a token. After the first one, which needs the right `admin`, every client needs a token.
    ///
    /// # Errors
    /// As [`Client::settings`], or the grant is invalid.
    pub async fn create_token(&self, grant: &Grant) -> Result<CreatedToken, Error> {
        let body = json!(grant).to_string();
        self.ask(Ask::new(Lane::Other, Method::POST, TOKENS.to_owned(), body)).await?.read()
    }

    /// Revokes the token with this id.
    ///
    /// # Errors
    /// As [`Client::settings`], or there is no such token.
    pub async fn revoke_token(&self, id: &str) -> Result<Token, Error> {
        // The text of a token must not get into a URL by mistake.
        if id.len() != 16 || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(Error::invalid(&"expected the id of a token: 16 hexadecimal digits"));
        }
        self.ask(Ask::new(Lane::Other, Method::DELETE, format!("{TOKENS}/{id}"), "")).await?.read()
    }
}
