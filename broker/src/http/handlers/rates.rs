//! Rates: their settings, the caller's budget, and who pays for a request.

use super::{Call, node};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::rates::tell;
use crate::http::wire::BudgetResponse;
use crate::rates::{Limiter, Payer, Surface, Usage, Who};
use serde_json::Value;
use std::sync::Arc;

type Given = Result<Answer, Problem>;

fn payer_at<B: Backend>(call: &Call<'_, B>, limiter: &Arc<Limiter>) -> Payer {
    let who = match &call.pass.account {
        Some(account) => Who { account: Arc::clone(account), tier: call.pass.tier.clone() },
        None => limiter.anonymous(call.front.gate.client_network(call.link, call.parts)),
    };
    Payer::new(limiter, who)
}

/// Nobody pays while there are no rates.
pub(super) fn payer<B: Backend>(call: &Call<'_, B>) -> Option<Payer> {
    let limiter = call.front.backend.broker().ok()?.limiter();
    limiter.is_on().then(|| payer_at(call, limiter))
}

/// Charges a page of messages or dead letters. The dashboard reads for free: it refreshes by itself, and must work when it is needed.
pub(super) async fn page<B: Backend>(
    call: &Call<'_, B>,
    read: impl Future<Output = Given>,
) -> Given {
    let payer = payer(call).filter(|_| !call.is_from_page());
    let Some(payer) = payer else { return read.await };
    let mut given = match payer.reserve(Surface::Read, Usage::PAGE) {
        Ok(reserved) => read.await.inspect(|_| reserved.keep()),
        Err(fault) => Err(fault.into()),
    };
    tell(&payer, call.peer, call.front.common.rate_headers, &mut given);
    given
}

pub(super) fn budget<B: Backend>(call: &Call<'_, B>) -> Given {
    let payer = payer_at(call, call.front.backend.broker()?.limiter());
    Ok(Answer::json(200, &BudgetResponse::from(&payer)))
}

pub(super) fn show<B: Backend>(call: &Call<'_, B>) -> Given {
    Ok(Answer::json(200, &call.front.backend.broker()?.rates()))
}

pub(super) async fn change<B: Backend>(mut call: Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let keep = node::keep(fields)?;
    let patch: Value = call.json().await?;
    let broker = call.front.backend.broker()?;
    let rates = if keep { broker.keep_rates(patch).await } else { broker.change_rates(&patch) };
    Ok(Answer::json(200, &rates?))
}
