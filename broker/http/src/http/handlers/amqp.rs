//! Exchanges, bindings and the connections of AMQP.

use super::{Call, Given, field, limit};
use crate::http::answer::Answer;
use crate::http::error::Problem;
use crate::http::route::Endpoint;
use serde_json::json;

pub(super) async fn handle(mut call: Call<'_>, fields: &[(&str, String)]) -> Given {
    let caller = call.caller;
    match call.route.endpoint {
        Endpoint::AmqpConnections => {
            return Ok(Answer::json(200, &caller.amqp_connections(limit(fields)?).await?));
        }
        Endpoint::AddRouting => caller.add_routing(call.json().await?).await?,
        Endpoint::RemoveRouting => caller.remove_routing(call.json().await?).await?,
        _ => {
            let only_durable = field(fields, "durable").map_or(Ok(false), str::parse);
            let only_durable =
                only_durable.map_err(|_| Problem::invalid("durable: expected true or false"))?;
            return call.held(Answer::json(200, &caller.routing(only_durable)?)).await;
        }
    }
    Ok(Answer::json(200, &json!({})))
}
