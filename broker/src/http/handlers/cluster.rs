//! The cluster: shown and changed.

use super::Call;
use crate::broker::{ClusterChange, ClusterView};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::route::Endpoint;
use crate::http::wire::{MoveRequest, NodeRequest};

type Given = Result<Answer, Problem>;

async fn view<B: Backend>(call: &Call<'_, B>) -> Result<ClusterView, Problem> {
    Ok(match call.relay() {
        Some(relay) => relay.view().await,
        None => call.front.backend.broker()?.cluster_view().await,
    })
}

pub(super) async fn show<B: Backend>(call: &Call<'_, B>) -> Given {
    Ok(Answer::json(200, &view(call).await?))
}

pub(super) async fn change<B: Backend>(mut call: Call<'_, B>) -> Given {
    let change = match call.route.endpoint {
        Endpoint::Drain => ClusterChange::Drain(call.json::<NodeRequest>().await?.node),
        Endpoint::Activate => ClusterChange::Activate(call.json::<NodeRequest>().await?.node),
        Endpoint::Leave => ClusterChange::Leave(call.json::<NodeRequest>().await?.node),
        _ => {
            let MoveRequest { shard, from, to } = call.json().await?;
            ClusterChange::Move { shard, from, to }
        }
    };
    if let ClusterChange::Leave(node) = change {
        view(&call).await?.check_leave(node)?;
    }
    call.front.backend.broker()?.change_cluster(change).await?;
    Ok(Answer::json(202, &view(&call).await?))
}
