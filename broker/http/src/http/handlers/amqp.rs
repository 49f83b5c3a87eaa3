//! Exchanges, bindings and the connections of AMQP.

use super::{Call, Given, flag, limit};
use crate::http::answer::Answer;
use serde_json::json;

pub(in crate::http) async fn connections(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.amqp_connections(limit(call.fields)?).await?))
}

pub(in crate::http) async fn routing(call: &Call<'_>) -> Given {
    call.held(Answer::json(200, &call.caller.routing(flag(call.fields, "durable")?)?)).await
}

pub(in crate::http) async fn add_routing(call: &mut Call<'_>) -> Given {
    call.caller.add_routing(call.json().await?).await?;
    Ok(Answer::json(200, &json!({})))
}

pub(in crate::http) async fn remove_routing(call: &mut Call<'_>) -> Given {
    call.caller.remove_routing(call.json().await?).await?;
    Ok(Answer::json(200, &json!({})))
}
