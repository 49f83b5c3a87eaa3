//! The cluster: shown and changed.

use super::{Call, Given};
use crate::http::answer::Answer;
use crate::http::wire::{MoveRequest, NodeRequest};
use crate::service::{Caller, ClusterChange};

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.cluster().await?))
}

pub(in crate::http) async fn drain(call: &mut Call<'_>) -> Given {
    change(call.caller, ClusterChange::Drain(call.json::<NodeRequest>().await?.node)).await
}

pub(in crate::http) async fn activate(call: &mut Call<'_>) -> Given {
    change(call.caller, ClusterChange::Activate(call.json::<NodeRequest>().await?.node)).await
}

pub(in crate::http) async fn leave(call: &mut Call<'_>) -> Given {
    change(call.caller, ClusterChange::Leave(call.json::<NodeRequest>().await?.node)).await
}

pub(in crate::http) async fn move_copy(call: &mut Call<'_>) -> Given {
    let MoveRequest { shard, from, to } = call.json().await?;
    change(call.caller, ClusterChange::Move { shard, from, to }).await
}

async fn change(caller: &Caller, change: ClusterChange) -> Given {
    Ok(Answer::json(202, &caller.change_cluster(change).await?))
}
