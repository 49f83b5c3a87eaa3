//! The part of RabbitMQ's management API by which tools read queues, check the version and the health, and assert virtual hosts.

mod health;
mod queues;

use super::answer::Answer;
use super::error::{Code, Problem};
use super::front::{Front, failed};
use super::link::Link;
use crate::api::Fault;
use crate::name::QueueName;
use crate::service::{Caller, Figures, Operation, Order, Selection, Service};
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, Method};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The RabbitMQ that the tests compare with. The handshake of AMQP says the same.
const RABBITMQ_VERSION: &str = "4.2.0";

/// Some have the rest of the path, still percent-encoded.
#[derive(Clone, Copy)]
pub(super) enum Route<'a> {
    Queues(&'a str),
    Overview,
    FeatureFlags,
    WhoAmI,
    Vhosts,
    Vhost(&'a str),
    Nodes(&'a str),
    Health(&'a str),
}

pub(super) fn find<'a>(method: &Method, path: &'a str) -> Option<Route<'a>> {
    let path = path.strip_prefix("/api/")?;
    let changes = matches!(*method, Method::PUT | Method::DELETE);
    Some(match path.split_once('/').unwrap_or((path, "")) {
        ("vhosts", "") if method.is_safe() => Route::Vhosts,
        // Rascal does not encode a leading slash.
        ("vhosts", name)
            if (changes || method.is_safe()) && !name.trim_start_matches('/').contains('/') =>
        {
            Route::Vhost(name)
        }
        _ if !method.is_safe() => return None,
        ("queues", rest) => Route::Queues(rest),
        ("overview", "") => Route::Overview,
        ("feature-flags", "") => Route::FeatureFlags,
        ("whoami", "") => Route::WhoAmI,
        ("nodes", name) if !name.contains('/') => Route::Nodes(name),
        ("aliveness-test" | "healthchecks", _) => Route::Health("is-in-service"),
        ("health", rest) => Route::Health(rest.strip_prefix("checks/")?),
        _ => return None,
    })
}

pub(super) async fn answer(
    front: &Front,
    link: &Link,
    parts: &Parts,
    route: Route<'_>,
    id: &str,
) -> Result<Answer, Problem> {
    let caller = &match front.login_basic(link, parts).await {
        // The clients of .NET and Python send a password only after this challenge.
        Err(problem) if problem.code == Code::Unauthorized => {
            let mut answer = failed(&problem, id);
            let basic = HeaderValue::from_static("Basic realm=\"plimsoll\"");
            answer.headers.append(WWW_AUTHENTICATE, basic);
            return Ok(answer);
        }
        caller => caller?,
    };
    link.seat.leave_as(caller, false)?;
    caller.check(Operation::Identify, None)?;
    let (service, query) = (&*front.service, parts.uri.query().unwrap_or_default());
    let body = match route {
        Route::Queues(path) => return queues::answer(service, caller, path, query).await,
        Route::Health(path) => return health::check(service, caller, link, path).await,
        Route::Vhost(name) => return vhost(caller, &parts.method, &decoded(name)).await,
        Route::Nodes(name) => health::nodes(caller, &decoded(name)).await?,
        Route::Overview => overview(service, caller).await,
        Route::Vhosts => vhosts(service, caller),
        // NServiceBus does not start without the second, although it uses no stream.
        Route::FeatureFlags => json!([
            { "name": "quorum_queue", "state": "enabled", "desc": "A cluster replicates all stored queues." },
            { "name": "stream_queue", "state": "enabled", "desc": "Streams over AMQP 0-9-1, without the stream protocol." },
        ]),
        Route::WhoAmI => {
            let tags =
                [(Operation::Administer, "administrator"), (Operation::ShowNode, "monitoring")];
            let tag = tags.into_iter().find(|(of, _)| caller.check(*of, None).is_ok());
            let name = caller.grant().name.as_deref().unwrap_or("guest");
            json!({ "name": name, "tags": [tag.map_or("management", |(_, tag)| tag)] })
        }
    };
    Ok(Answer::json(200, &body))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn prefix(vhost: &str) -> String {
    match vhost.strip_prefix('/').unwrap_or(vhost) {
        "" => String::new(),
        short => format!("{short}/"),
    }
}

async fn beginning_with(
    caller: &Caller,
    prefix: String,
    limit: usize,
) -> Result<Vec<Figures>, Problem> {
    let wanted = Selection { prefix, part: String::new(), order: Order::Name, offset: 0, limit };
    Ok(caller.survey(wanted).await?.0)
}

async fn overview(service: &Service, caller: &Caller) -> Value {
    let listeners = service
        .amqp_ports()
        .iter()
        .map(|of| json!({ "protocol": health::protocol(of), "port": of.0 }));
    let mut body = json!({
        "product_name": "Plimsoll",
        "product_version": env!("CARGO_PKG_VERSION"),
        "rabbitmq_version": RABBITMQ_VERSION,
        "management_version": RABBITMQ_VERSION,
        "cluster_name": "plimsoll",
        "node": health::node_name(service.node_number()),
        "disable_stats": false,
        "listeners": Vec::from_iter(listeners),
    });
    // Totals that would be too low are left out, and the version still gets through.
    if let Ok(all) = beginning_with(caller, String::new(), usize::MAX).await
        && all.iter().all(|of| of.summary.trouble.is_none())
    {
        let sum = |part: fn(&Figures) -> u64| all.iter().map(part).sum::<u64>();
        let (ready, held) =
            (sum(|of| of.summary.counts.ready), sum(|of| of.summary.counts.in_flight));
        body["object_totals"] = json!({ "queues": all.len() });
        body["queue_totals"] = json!({ "messages": ready + held, "messages_ready": ready, "messages_unacknowledged": held });
    }
    body
}

fn shown_vhost(name: &str) -> Value {
    json!({ "name": name, "tracing": false })
}

/// The root, the token's own, and those in which it covers a queue.
fn vhosts(service: &Service, caller: &Caller) -> Value {
    let grant = caller.grant();
    service.topology(|all| {
        let covered = all.queues().filter(|(name, _)| name.as_str().starts_with(&grant.prefix));
        let prefixes = covered.map(|(_, flags)| &flags.prefix).chain([&grant.prefix]);
        let names = prefixes.filter_map(|of| of.strip_suffix('/')).chain(["/"]);
        BTreeSet::from_iter(names).into_iter().map(shown_vhost).collect()
    })
}

/// Every one exists that the token can open, so nothing is changed.
async fn vhost(caller: &Caller, method: &Method, name: &str) -> Result<Answer, Problem> {
    let prefix = prefix(name);
    if !caller.grant().prefix.starts_with(&prefix) {
        caller.check(Operation::Identify, Some(&QueueName::new(&prefix).map_err(Fault::from)?))?;
    }
    if method == Method::DELETE {
        caller.check(Operation::Manage, None)?;
        let is_used = caller.routing(true)?.additions().any(|of| of.is_within(&prefix));
        if is_used || !beginning_with(caller, prefix, 1).await?.is_empty() {
            return Err(Problem::invalid(
                "a vhost is only a prefix of names; delete its queues and exchanges first",
            ));
        }
    }
    Ok(if method.is_safe() { Answer::json(200, &shown_vhost(name)) } else { Answer::text(204, "") })
}
