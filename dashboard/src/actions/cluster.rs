//! Changes the role of a node, or moves a copy.

use super::Outcome;
use crate::client::Problem;
use crate::params::Params;
use crate::response::redirect;
use crate::view::View;
use http::Method;
use serde_json::json;

fn number(fields: &Params, name: &str) -> Result<u64, Problem> {
    fields.number(name).ok_or_else(|| super::no_number(name))
}

pub(super) async fn run(view: &View, action: &str, form: &Params) -> Outcome {
    let done = match action {
        "drain" => "draining",
        "activate" => "activated",
        "leave" => "leaving",
        "move" => "moving",
        _ => return Err(Problem::no_page()),
    };
    let (subject, body) = if action == "move" {
        let shard = number(form, "shard")?;
        (shard, json!({ "shard": shard, "from": number(form, "from")?, "to": number(form, "to")? }))
    } else {
        let node = number(&view.query, "node")?;
        (node, json!({ "node": node }))
    };
    if action == "leave" && form.get("typed") != format!("node {subject}") {
        let why = format!("What you typed is not “node {subject}”. Nothing was removed.");
        return Err(Problem::invalid(&why));
    }
    view.client.change(Method::POST, &format!("/cluster/{action}"), &body).await?;
    Ok(redirect(&format!("/ui/cluster?done={done}&n={subject}")))
}
