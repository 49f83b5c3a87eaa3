//! The limits and rates in force. They have three layers: configured, persisted and live.

mod kept;
pub(super) mod layers;
pub(super) mod limits;
pub(super) mod rates;

use crate::api::{AttentionItem, Rates};
use crate::boot::Time;
use crate::catalogue::Admin;
use crate::rates::Limiter;
use layers::{Layers, Misfits};
use parking_lot::Mutex;
use plimsoll::{Limits, Node};
use serde_json::{Map, Value, json};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) limits: Layers<Limits>,
    /// Held while the layers of limits are put in force, so that the last to do so has the latest.
    applying: Mutex<()>,
    /// Their kept patch is locked during each change, so that no change undoes another.
    pub(super) rates: Layers<Rates>,
    rates_misfits: Mutex<Misfits>,
    pub(super) limiter: Arc<Limiter>,
    nodes: Vec<Node>,
    time: Time,
    started_ms: u64,
}

impl Settings {
    /// Sets the first rates. The broker starts even if the kept ones do not fit: only a running one can change them.
    pub(super) fn new(
        (limits, rates): (&Limits, &Rates),
        admin: &Admin,
        limiter: Arc<Limiter>,
        nodes: Vec<Node>,
        time: Time,
    ) -> Self {
        let patched_rates = |now: &Rates, patch: &Value| rates::patched(now, &[patch]);
        let limits = Layers::new("limits", limits::patched, limits.clone(), json!(admin.limits));
        let rates = Layers::new("rates", patched_rates, rates.clone(), json!(admin.rates));
        let ((applying, rates_misfits), started_ms) = (Default::default(), time.wall_ms());
        let new = Self { limits, applying, rates, rates_misfits, limiter, nodes, time, started_ms };
        new.set_rates(&new.rates.kept(), None);
        new
    }

    /// Another node or a restore has changed what is persisted. That replaces the live changes that only this node has.
    pub(super) fn follow_limits(self: &Arc<Self>, new: &Map<String, Value>) {
        let old = std::mem::replace(&mut *self.limits.kept.lock(), json!(new));
        if old.as_object() != Some(new) {
            drop(self.set_limits());
        }
    }

    pub(super) fn follow_rates(&self, new: &Map<String, Value>) {
        let mut kept = self.rates.kept.lock();
        if kept.as_object() != Some(new) {
            *kept = json!(new);
            self.set_rates(&kept, None);
        }
    }

    /// Takes the live changes of a cluster.
    pub(super) async fn follow_live_limits(self: &Arc<Self>, limits: &Map<String, Value>) {
        if self.limits.set_live(limits) {
            let _ = self.set_limits().await;
        }
    }

    pub(super) fn attention(&self) -> impl Iterator<Item = AttentionItem> {
        let (_, limits) = self.limits.merged(self.started_ms);
        let rates = self.rates_misfits.lock().clone();
        limits.into_iter().chain(rates).flatten().chain(self.limiter.attention())
    }
}
