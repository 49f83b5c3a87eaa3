//! Throttles: declared, held, looked at.

use super::caller::Local;
use super::{Error, rights};
use crate::api::{ActiveThrottle, BucketView, Declaration, Fault, ThrottleView};
use std::time::Duration;

impl Local<'_> {
    /// Names are shared by the whole broker. So a token's prefix covers them, or one tenant could slow down another.
    pub(super) fn check_throttles(&self, declaration: Option<&Declaration>) -> Result<(), Error> {
        let mut all = declaration.iter().flat_map(|of| &of.throttles);
        all.try_for_each(|throttle| rights::check_name(self.grant, &throttle.name))
    }

    /// Takes the queues that the caller does not see out of a conflict.
    pub(super) fn conceal_queues(&self, mut fault: Fault) -> Fault {
        if let Fault::ThrottleConflict(conflict) = &mut fault {
            conflict.queues.retain(|queue| self.grant.covers(queue));
        }
        fault
    }

    pub(super) async fn declare_throttles(
        &self,
        declaration: Declaration,
    ) -> Result<Vec<ActiveThrottle>, Error> {
        self.check_throttles(Some(&declaration))?;
        let declared = self.broker.declare_throttles(self.name, declaration).await;
        declared.map_err(|fault| self.conceal_queues(fault).into())
    }

    pub(super) async fn throttle(&self, top: usize) -> Result<ThrottleView, Error> {
        let view = self.broker.throttle(self.name.as_str(), top).await?;
        let is_shown = self.broker.shows_throttle(self.grant, &view);
        is_shown.then_some(view).ok_or_else(|| rights::shared("the throttle"))
    }

    async fn check_own_throttle(&self) -> Result<(), Error> {
        if self.grant.covers_all() && self.grant.confined_to().is_none() {
            return Ok(());
        }
        self.throttle(0).await.map(drop)
    }

    pub(super) async fn bucket(&self, key: Vec<String>) -> Result<BucketView, Error> {
        self.check_own_throttle().await?;
        Ok(self.broker.throttle_bucket(self.name.as_str(), key).await?)
    }

    pub(super) async fn hold_bucket(
        &self,
        key: Vec<String>,
        time: Duration,
    ) -> Result<BucketView, Error> {
        self.check_own_throttle().await?;
        self.broker.hold_bucket(self.name.as_str(), &key, time).await?;
        Ok(self.broker.throttle_bucket(self.name.as_str(), key).await?)
    }
}
