//! The cluster: shown and changed.

use super::{Call, Given};
use crate::http::answer::Answer;
use crate::http::route::Endpoint;
use crate::http::wire::{MoveRequest, NodeRequest};
use crate::service::ClusterChange;

pub(super) async fn show(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.cluster().await?))
}

pub(super) async fn change(mut call: Call<'_>) -> Given {
    let change = match call.route.endpoint {
        Endpoint::Drain => ClusterChange::Drain(call.json::<NodeRequest>().await?.node),
        Endpoint::Activate => ClusterChange::Activate(call.json::<NodeRequest>().await?.node),
        Endpoint::Leave => ClusterChange::Leave(call.json::<NodeRequest>().await?.node),
        _ => {
            let MoveRequest { shard, from, to } = call.json().await?;
            ClusterChange::Move { shard, from, to }
        }
    };
    Ok(Answer::json(202, &call.caller.change_cluster(change).await?))
}
