//! Rates: their settings, and budgets.

use super::{Call, Given, field, flag, limit};
use crate::http::answer::Answer;
use crate::http::rates::tell;
use crate::http::wire::{self, BudgetResponse, TenantsResponse};
use crate::service::Charged;

/// Responds with a page of messages, and with what is left of the rate.
pub(super) async fn page<T: Send + 'static>(
    call: &Call<'_>,
    found: Charged<T>,
    encode: impl FnOnce(T) -> Answer + Send + 'static,
) -> Given {
    page_with_payloads(call, found, |_| 0, encode).await
}

/// The same. `large` gives the bytes of its large payloads.
pub(super) async fn page_with_payloads<T: Send + 'static>(
    call: &Call<'_>,
    Charged { result, budget }: Charged<T>,
    large: fn(&T) -> usize,
    encode: impl FnOnce(T) -> Answer + Send + 'static,
) -> Given {
    let mut given = match result {
        Ok(found) => call.encoded(large(&found), move || encode(found)).await,
        Err(error) => Err(error.into()),
    };
    tell(budget, call.peer, call.front.common.rate_headers, &mut given);
    given
}

pub(in crate::http) async fn budget(call: &Call<'_>) -> Given {
    let (tenant, budget) = call.caller.rate_budget().await?;
    Ok(Answer::json(200, &BudgetResponse::new(tenant, &budget)))
}

pub(in crate::http) async fn tenants(call: &Call<'_>) -> Given {
    let tenants =
        call.caller.tenants(field(call.fields, "q").unwrap_or(""), limit(call.fields)?).await?;
    Ok(Answer::json(200, &TenantsResponse::from(tenants)))
}

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.rates().await?))
}

pub(in crate::http) async fn change(call: &mut Call<'_>) -> Given {
    let (keep, is_brief) = (flag(call.fields, "keep")?, flag(call.fields, "brief")?);
    let patch = call.json().await?;
    let rates = call.caller.patch_rates(patch, keep, is_brief).await?;
    Ok(Answer::typed("application/json", wire::rates(&rates)))
}
