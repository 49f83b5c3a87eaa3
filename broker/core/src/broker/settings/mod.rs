//! The limits and rates in force. They have three layers: configured, persisted and live.

mod kept;
pub(super) mod limits;
pub(super) mod rates;

use crate::api::{AttentionItem, Rates};
use crate::boot::Time;
use crate::catalogue::Admin;
use crate::rates::Limiter;
use plimsoll::{Limits, Node};
use serde_json::{Map, Value};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) kept: Arc<kept::Kept>,
    pub(super) rates: rates::Sources,
    pub(super) limiter: Arc<Limiter>,
    nodes: Vec<Node>,
    time: Time,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Settings {
    pub(super) fn new(
        (limits, rates): (&Limits, &Rates),
        admin: &Admin,
        limiter: Arc<Limiter>,
        nodes: Vec<Node>,
        time: Time,
    ) -> Self {
        let rates = rates::Sources::new(rates.clone(), admin, &limiter, time.wall_ms());
        Self { kept: kept::Kept::new(limits, admin, &time).into(), rates, limiter, nodes, time }
    }

    /// Another node or a restore has changed what is persisted.
    pub(super) fn follow(&self, old: &Admin, new: &Admin) {
        if old.limits != new.limits {
            self.kept.follow(&new.limits, &self.nodes);
        }
        if old.rates != new.rates {
            self.rates.follow(new, &self.limiter, self.time.wall_ms());
        }
    }

    /// Takes the live changes of a cluster.
    pub(super) async fn follow_live(&self, limits: Map<String, Value>, rates: Map<String, Value>) {
        self.rates.follow_live(rates, &self.limiter, self.time.wall_ms());
        self.kept.follow_live(limits, &self.nodes).await;
    }

    pub(super) fn attention(&self) -> impl Iterator<Item = AttentionItem> {
        self.kept.attention().chain(self.rates.attention()).chain(self.limiter.attention())
    }
}
