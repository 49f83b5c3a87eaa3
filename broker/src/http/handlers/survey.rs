//! Queues with their figures: sorted, filtered, and over time.

use super::{Call, field, limit, whole};
use crate::activity::{Figures, Order};
use crate::broker::QueueHistory;
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::wire::{QueueHistoryResponse, QueuesResponse};
use crate::json;
use std::ptr;

type Given = Result<Answer, Problem>;

/// Whether a list needs a survey. A plain one by name reads only memory.
pub(super) fn is_asked_for(fields: &[(&str, String)]) -> bool {
    fields.iter().any(|(name, _)| !matches!(*name, "after" | "limit"))
}

fn order(text: &str) -> Result<Order, Problem> {
    let found = Order::ALL.iter().find(|(name, _)| *name == text).map(|(_, order)| *order);
    found.ok_or_else(|| {
        let hint = json::hint(text, &Order::ALL.map(|(name, _)| name));
        Problem::invalid(format!("sort is {text:?}; {hint}"))
    })
}

pub(super) async fn list<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    if field(fields, "after").is_some() {
        return Err(Problem::invalid("a list that is sorted or filtered takes offset, not after"));
    }
    let (order, limit) = (field(fields, "sort").map_or(Ok(Order::Name), order)?, limit(fields)?);
    let offset = usize::try_from(whole(fields, "offset")?.unwrap_or(0)).unwrap_or(usize::MAX);
    let prefixes =
        [field(fields, "prefix").unwrap_or_default(), &call.pass.grant.prefix].map(str::to_owned);
    let part = field(fields, "q").unwrap_or_default().to_uppercase();
    let all = match call.relay() {
        Some(relay) => relay.survey().await,
        None => call.front.backend.broker()?.survey().await,
    };
    let choose = move || {
        let is_wanted = |of: &&Figures| {
            let name = of.summary.name.as_str();
            prefixes.iter().all(|prefix| name.starts_with(prefix))
                && (part.is_empty() || name.to_uppercase().contains(&part))
        };
        page(all.iter().filter(is_wanted).collect(), order, offset, limit)
    };
    // Many queues take milliseconds: not on a thread that carries publishes.
    let (page, total) = tokio::task::spawn_blocking(choose).await.unwrap_or_default();
    let queues = page.into_iter().map(|of| call.scope().figures(of).into()).collect();
    Ok(Answer::json(200, &QueuesResponse { queues, next: None, total: Some(total as u64) }))
}

/// One page, and how many there are in all. What comes after the page is not sorted.
fn page(
    mut all: Vec<&Figures>,
    order: Order,
    offset: usize,
    limit: usize,
) -> (Vec<Figures>, usize) {
    let (total, end) = (all.len(), offset.saturating_add(limit));
    // All point into one survey, so their addresses are in the order of their names, and much quicker to compare.
    let compare = |one: &&Figures, other: &&Figures| {
        order.compare(one, other).then(ptr::from_ref(*one).cmp(&ptr::from_ref(*other)))
    };
    if end < total {
        all.select_nth_unstable_by(end, compare);
        all.truncate(end);
    }
    all.sort_unstable_by(compare);
    (all.into_iter().skip(offset).cloned().collect(), total)
}

pub(super) async fn history<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let after = whole(fields, "after")?;
    let history = call.front.backend.broker()?.history(call.queue()?).await?;
    let history = QueueHistory { figures: call.scope().figures(history.figures), ..history };
    Ok(Answer::json(200, &QueueHistoryResponse::new(history, after)))
}
