//! Throttles: declared, held, looked at.

use super::{Call, number};
use crate::api::{Declaration, Fault, Throttle};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::wire::{
    ActiveThrottlesResponse, HoldRequest, ThrottlesRequest, ThrottlesResponse,
};
use crate::http::{path, rights};
use crate::name::{ConsumerName, QueueName};
use std::time::Duration;

type Given = Result<Answer, Problem>;

const TOP_DEFAULT: usize = 10;
const TOP_MAX: usize = 100;

impl<B: Backend> Call<'_, B> {
    /// Names are shared by the whole broker. So a token's prefix covers them, or one tenant could slow down another.
    pub(super) fn declaration(
        &self,
        session: Option<&str>,
        consumer: Option<&ConsumerName>,
        throttles: Vec<Throttle>,
    ) -> Result<Declaration, Problem> {
        let declaration = Declaration::new(session, consumer, throttles)?;
        declaration
            .throttles
            .iter()
            .try_for_each(|of| rights::check_queue(&self.pass.grant, &of.name))?;
        Ok(declaration)
    }

    fn throttle(&self) -> Result<QueueName, Problem> {
        let name = path::name("throttle", self.throttle.unwrap_or_default())?;
        rights::check_queue(&self.pass.grant, name.as_str()).map(|()| name)
    }
}

/// Takes the queues that lack a token's prefix out of a conflict.
pub(super) fn within(prefix: &str, mut fault: Fault) -> Fault {
    if let Fault::ThrottleConflict(conflict) = &mut fault {
        conflict.queues.retain(|queue| queue.starts_with(prefix));
    }
    fault
}

pub(super) async fn declare<B: Backend>(mut call: Call<'_, B>) -> Given {
    let ThrottlesRequest { session, throttles, lapse_ms } = call.json().await?;
    if session.is_none() && throttles.is_empty() {
        return Err(Problem::invalid("an empty set ends a session, so it needs session"));
    }
    let mut declaration = call.declaration(session.as_deref(), None, throttles)?;
    if let Some(lapse_ms) = lapse_ms {
        declaration = declaration.lapsing_after(Duration::from_millis(lapse_ms))?;
    }
    let declared = call.front.backend.broker()?.declare_throttles(call.queue()?, declaration).await;
    let throttles = declared.map_err(|fault| within(&call.pass.grant.prefix, fault))?;
    Ok(Answer::json(200, &ActiveThrottlesResponse { throttles }))
}

pub(super) fn list<B: Backend>(call: &Call<'_, B>) -> Given {
    let throttles = call.front.backend.broker()?.throttles_within(&call.pass.grant.prefix);
    Ok(Answer::json(200, &ThrottlesResponse { throttles }))
}

pub(super) async fn show<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let top =
        fields.first().map_or(Ok(TOP_DEFAULT), |(name, text)| number(name, text, 0, TOP_MAX))?;
    let (broker, name) = (call.front.backend.broker()?, call.throttle()?);
    Ok(Answer::json(
        200,
        &broker.throttle_within(name.as_str(), top, &call.pass.grant.prefix).await?,
    ))
}

pub(super) async fn bucket<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let key = fields.iter().map(|(_, value)| value.clone()).collect();
    let (broker, name) = (call.front.backend.broker()?, call.throttle()?);
    Ok(Answer::json(200, &broker.throttle_bucket(name.as_str(), key).await?))
}

pub(super) async fn hold<B: Backend>(mut call: Call<'_, B>) -> Given {
    let (broker, name) = (call.front.backend.broker()?, call.throttle()?);
    let HoldRequest { key, for_ms } = call.json().await?;
    broker.hold_bucket(name.as_str(), &key, Duration::from_millis(for_ms)).await?;
    Ok(Answer::json(200, &broker.throttle_bucket(name.as_str(), key).await?))
}
