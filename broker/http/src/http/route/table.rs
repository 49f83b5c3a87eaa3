//! See [`ROUTES`].

use super::cluster::{CLUSTER, DRAIN, LEAVE, MOVE_COPY, change_node};
use super::parts::*;
use super::{
    Content, Route, RouteMethod, Success, amqp, backup, gathered, schedules, search, topics,
    webhook,
};
use crate::access::Grant;
use crate::api::{
    Balance, FaultKind, HeldRows, HoldKeys, Moved, Purged, QueueSettings, ThrottleView,
};
use crate::http::error::Code;
use crate::http::node_view::NodeResponse;
use crate::http::wire;
use crate::http::wire::{
    AttentionResponse, CancelledResponse, ConsumersResponse, DeadMessagesResponse, DeadResponse,
    DeclaredResponse, DeletedResponse, ExplainedResponse, ExtendRequest, LineIn, LinesResponse,
    MessagesResponse, NackRequest, OneMessageResponse, PurgeRequest, QueueResponse, QueuesResponse,
    ReceiveRequest, ReceivedResponse, ReconcileRequest, RedriveRequest, RejectRequest,
    StoredResponse,
};
use crate::service::HistoryResponse;

/// All routes.
pub(in crate::http) static ROUTES: &[Route] = &[
    get(
        "/",
        endpoint!(Index, Identify, node::probe, Index),
        "A short page that says what this is and where to go on.",
        &[ok("The page.", TEXT)],
    ),
    get(
        "/healthz",
        endpoint!(Health, Identify, node::probe, Health),
        "The process answers. This checks nothing else and waits for nothing.",
        &[ok("`ok`.", TEXT)],
    ),
    get(
        "/readyz",
        endpoint!(Ready, Identify, node::probe, Ready),
        "The broker takes work, and a node of a cluster has caught up since its start. A full disk makes this fail only while workers are refused.",
        &[ok("`ready`.", TEXT)],
    )
    .errors(&[Code::Fault(FaultKind::Unavailable)]),
    get(
        "/metrics",
        endpoint!(Metrics, Monitor, node::metrics, Diagnosis),
        "Numbers for Prometheus.",
        &[ok("Text format 0.0.4.", TEXT)],
    )
    .query(&[field(
        "queue",
        "Adds the numbers of the queues whose names begin like this, at most 1,000 by name.",
    )]),
    get(
        "/openapi.json",
        endpoint!(OpenApi, Identify, node::openapi),
        "This document.",
        &[ok("OpenAPI 3.1.", json(schema!(object)))],
    ),
    gathered::PUBLISH,
    gathered::ACK,
    gathered::CONNECTION,
    get(
        "/api/v1/queue",
        endpoint!(Queues, ShowQueues, queue::list),
        "Lists queues by name, byte for byte. With `sort`, `q`, `prefix` or `offset` each queue \
         has its `figures`.",
        &[ok("Queues.", json(schema!(QueuesResponse)))],
    )
    .query(&[
        field("after", "Begin after this name. It can only be combined with `limit`."),
        LIMIT,
        field("sort", "`trouble`, `ready`, `oldest`, `rate`, `size` or `name`."),
        field("q", "Only queues whose names have this text, in any case."),
        field("prefix", "Only queues whose names begin like this."),
        number("offset", "Skip this many queues."),
    ]),
    route(
        RouteMethod::Put,
        "/api/v1/queue/{queue}",
        endpoint!(Declare, Declare, queue::declare, Settings),
        "Declares a queue. A new queue has the defaults for what you leave out. An existing queue \
         keeps some settings that you leave out, such as `throttles`.",
        &[
            Success {
                status: 200,
                meaning: "The queue exists with these settings. \
                          With `If-Match` they may have changed now.",
                content: json(schema!(DeclaredResponse)),
                headers: &[ETAG],
            },
            Success {
                status: 201,
                meaning: "The queue is new.",
                content: json(schema!(DeclaredResponse)),
                headers: &[ETAG],
            },
        ],
    )
    .body(&[json(schema!(QueueSettings))])
    .errors(&[Code::Fault(FaultKind::OtherSettings), Code::Fault(FaultKind::Unknown)]),
    route(
        RouteMethod::Patch,
        "/api/v1/queue/{queue}",
        endpoint!(Change, ManageQueue, queue::change, Settings),
        "Changes only the settings that the body names: a JSON merge patch (RFC 7396), in which \
         null is the default.",
        &[Success {
            headers: &[ETAG],
            ..ok("All settings after the change.", json(schema!(DeclaredResponse)))
        }],
    )
    .body(&[
        json(schema!(QueueSettings)),
        Content { media: "application/merge-patch+json", schema: schema!(QueueSettings) },
    ])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    get(
        "/api/v1/queue/{queue}",
        endpoint!(Show, ShowQueues, queue::show),
        "Shows a queue.",
        &[Success { headers: &[ETAG], ..ok("The queue.", json(schema!(QueueResponse))) }],
    ),
    route(
        RouteMethod::Delete,
        "/api/v1/queue/{queue}",
        endpoint!(Delete, ManageQueue, queue::delete, Settings),
        "Deletes a queue with all its messages.",
        &[ok("The queue is gone. The response says what it held.", json(schema!(DeletedResponse)))],
    )
    .query(&[field("if_empty", "`true` deletes it only if it holds no message in any state. None can arrive in between.")])
    .errors(&[Code::Fault(FaultKind::NotEmpty), Code::Fault(FaultKind::HasSubscriptions), Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/messages",
        endpoint!(Publish, Publish, publish::publish, Publish),
        "Publishes the body as one message. With `application/x-ndjson`, `application/ndjson` or \
         `application/jsonl` each line is a message, at most 1,000 lines (`broker.publish_max`) \
         and 4 MiB, or more where `max_payload_bytes` allows large messages.",
        &[
            ok(
                "A single message was stored before. Of many, all are stored.",
                json(schema!(StoredResponse | LinesResponse)),
            ),
            Success {
                status: 201,
                ..ok("A single message is on the disk.", json(schema!(StoredResponse)))
            },
            Success {
                status: 207,
                meaning: "Of many messages some are stored and some are not: see `results`.",
                content: json(schema!(LinesResponse)),
                headers: &[RETRY_AFTER],
            },
        ],
    )
    .headers(&[
        field(
            "Idempotency-Key",
            "For a single message: 1 to 255 bytes. The same key and content within 5 minutes \
             (`broker.key_window`) is stored once.",
        ),
        field("Plimsoll-Correlation-Id", "For a single message: returned with it as it came."),
        field("Plimsoll-Headers", "For a single message: a JSON object of strings."),
        number(
            "Plimsoll-Priority",
            "For a single message: 0 to 9, 4 by default. Higher priorities are delivered first.",
        ),
        number(
            "Plimsoll-Ttl-Ms",
            "For a single message: how long it lives, 1 to 31536000000; by default as its queue \
             says.",
        ),
        number(
            "Plimsoll-Delay-Ms",
            "For a single message: how long it waits before it can be delivered, 0 to \
             31536000000 (365 days).",
        ),
        field(
            "Plimsoll-Fairness-Key",
            "For a single message: 1 to 255 bytes. Messages with different keys take turns.",
        ),
        field(
            "Job-Receipt",
            "The receipt of the running job that publishes. The publish then passes level hard while \
             the disk has room for jobs. It is ignored once its lease has ended, and without the \
             right `consume`.",
        ),
        field("Job-Queue", "The queue of that job, percent-encoded. Default: this queue."),
        field(
            "Job-Serves-Queue",
            "`true` if the job's worker also consumes from this queue. The publish then passes \
             `max_queue_depth`, as it does in the job's own queue.",
        ),
    ])
    .body(&[
        Content { media: "*/*", schema: None },
        Content { media: "application/octet-stream", schema: None },
        Content { media: "application/x-ndjson", schema: schema!(LineIn) },
        Content { media: "application/ndjson", schema: schema!(LineIn) },
        Content { media: "application/jsonl", schema: schema!(LineIn) },
    ])
    .errors(&[
        Code::Fault(FaultKind::KeyReused),
        Code::Fault(FaultKind::PayloadTooLarge),
        Code::Fault(FaultKind::HeadersTooLarge),
        Code::Fault(FaultKind::Limited),
        Code::Fault(FaultKind::Full),
        Code::Fault(FaultKind::Unknown),
        Code::Connections,
    ]),
    get(
        "/api/v1/queue/{queue}/messages",
        endpoint!(Peek, Consume, messages::peek, Page),
        "Shows ready messages in the order of delivery, without leasing them.",
        &[ok("Messages.", json(schema!(MessagesResponse<'static>)))],
    )
    .query(&[number("max", "The most entries, 1 to 32; 1 by default.")]),
    get(
        "/api/v1/queue/{queue}/messages/{id}",
        endpoint!(Message, Consume, messages::show),
        "Shows one message with its payload, in any state, without leasing it.",
        &[ok("The message.", json(schema!(OneMessageResponse<'static>)))],
    ),
    route(
        RouteMethod::Delete,
        "/api/v1/queue/{queue}/messages/{id}",
        endpoint!(Cancel, Manage, messages::cancel),
        "Cancels a message: it is never delivered again.",
        &[
            ok("The message is gone.", json(schema!(CancelledResponse))),
            Success {
                status: 202,
                ..ok("Its consumer still has it.", json(schema!(CancelledResponse)))
            },
        ],
    )
    .query(&[field("running", "`true` cancels a message in flight too."), field("finished", "`true` deletes the outcome, the result and the stack trace of a finished message too.")])
    .errors(&[Code::Fault(FaultKind::MessageInFlight), Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/receive",
        endpoint!(Receive, Consume, messages::receive, Throttles),
        "Leases messages, and waits for them if asked to. If the client leaves, nothing is leased.",
        &[ok("Messages, or why there is none.", json(schema!(ReceivedResponse<'static>)))],
    )
    .body(&[json(schema!(ReceiveRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/stream",
        endpoint!(Stream, Consume, stream::open, Throttles),
        "Delivers messages as they come, over one open response. Settled deliveries give their \
         credit back.",
        &[ok(
            "Lines with messages and notices; frames if `Accept` is \
             `application/vnd.plimsoll.frames`.",
            lines(schema!(wire::MessageOut<'static> | wire::StreamNotice<'static>)),
        )],
    )
    .body(&[json(schema!(wire::StreamRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/stream/end",
        endpoint!(EndStream, Consume, stream::end),
        "Ends a stream after the messages that are on their way.",
        &[ok("Whether there was such a stream.", json(schema!(wire::EndedResponse)))],
    )
    .body(&[json(schema!(wire::EndStreamRequest))]),
    settle(
        "/api/v1/queue/{queue}/ack",
        endpoint!(Ack, Consume, messages::ack),
        "Finishes deliveries: their messages are gone for good.",
    )
    .body(&[json(schema!(wire::SettleRequest))]),
    settle(
        "/api/v1/queue/{queue}/nack",
        endpoint!(Nack, Consume, messages::nack),
        "Gives messages back. They are delivered again, at once or after a delay, before newer \
         ones, or are dead after their last attempt.",
    )
    .body(&[json(schema!(NackRequest))]),
    settle(
        "/api/v1/queue/{queue}/reject",
        endpoint!(Reject, Consume, messages::reject),
        "Rejects messages. They are dead at once.",
    )
    .body(&[json(schema!(RejectRequest))]),
    settle(
        "/api/v1/queue/{queue}/extend",
        endpoint!(Extend, Consume, messages::extend),
        "Extends leases, counted from now, and reports progress.",
    )
    .body(&[json(schema!(ExtendRequest))]),
    get(
        "/api/v1/queue/{queue}/dead",
        endpoint!(Dead, ListDead, dead::list, Page),
        "Lists dead messages by id: why and when each died.",
        &[ok("Dead messages.", json(schema!(DeadResponse)))],
    )
    .query(&[
        AFTER_MESSAGE,
        LIMIT,
        field("error", "Only those whose error has this text, in any case."),
        field("group", "Only those of this `group` of errors."),
        field("reason", "Only those that died for this reason."),
        number("since_ms", "Only those that died then or later."),
        number("until_ms", "Only those that died then or earlier."),
    ]),
    get(
        "/api/v1/queue/{queue}/dead/messages",
        endpoint!(PeekDead, Consume, dead::peek, Page),
        "Shows dead messages by id, with their payloads.",
        &[ok("Messages.", json(schema!(DeadMessagesResponse<'static>)))],
    )
    .query(&[AFTER_MESSAGE, number("max", "The most entries, 1 to 32; 1 by default.")]),
    post(
        "/api/v1/queue/{queue}/redrive",
        endpoint!(Redrive, ManageQueue, dead::redrive),
        "Makes dead messages ready again, in the order of their ids and before newer ones. Their \
         attempts start anew. Moves dead letters back to the queue in which they died, or all of \
         them to the queue `to`.",
        &[ok(
            "How many messages are ready again, and how many are still dead.",
            json(schema!(Moved)),
        )],
    )
    .body(&[json(schema!(RedriveRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/purge",
        endpoint!(Purge, ManageQueue, queue::purge),
        "Deletes ready and delayed messages, and dead ones if asked, or only the dead ones. \
         Messages in flight stay.",
        &[ok("How many messages were purged, and how many stay in flight.", json(schema!(Purged)))],
    )
    .body(&[json(schema!(PurgeRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/reconcile",
        endpoint!(Reconcile, ManageQueue, queue::reconcile),
        "Delivers the missing messages of a queue again, or releases them. It does nothing if none is missing.",
        &[ok("The queue's balance now.", json(schema!(Balance)))],
    )
    .body(&[json(schema!(ReconcileRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post(
        "/api/v1/queue/{queue}/held-keys",
        endpoint!(HoldKeys, Publish, publish::hold_keys),
        "Keeps idempotency keys until they are released. It can be repeated.",
        &[ok("All rows that the holder holds now.", json(schema!(HeldRows)))],
    )
    .body(&[json(schema!(HoldKeys))])
    .errors(&[Code::Fault(FaultKind::Limited), Code::Fault(FaultKind::Unknown)]),
    topics::LOG,
    topics::REPLAY,
    search::SEARCH,
    search::RUN,
    search::TRACE,
    search::DEAD_GROUPS,
    webhook::TAKE,
    schedules::ALL,
    schedules::OF_QUEUE,
    schedules::SET,
    schedules::SHOW,
    schedules::DELETE,
    schedules::PAUSE,
    schedules::RESUME,
    schedules::RUN,
    amqp::CONNECTIONS,
    amqp::SHOW,
    amqp::ADD,
    amqp::REMOVE,
    post(
        "/api/v1/queue/{queue}/pause",
        endpoint!(Pause, ManageQueue, queue::pause),
        "Stops delivery. Publishes and acknowledgements go on. A pause survives a restart.",
        PAUSED,
    )
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    post("/api/v1/queue/{queue}/resume", endpoint!(Resume, ManageQueue, queue::resume), "Starts delivery again.", PAUSED)
        .errors(&[Code::Fault(FaultKind::Unknown)]),
    get(
        "/api/v1/queue/{queue}/explain",
        endpoint!(Explain, ShowQueues, queue::explain),
        "Says why publishers and receivers of a queue wait, and when that may end.",
        &[ok("Reasons.", json(schema!(ExplainedResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/consumers",
        endpoint!(Consumers, Monitor, queue::consumers),
        "Shows the consumers that received lately, at most 1,000.",
        &[ok("Consumers.", json(schema!(ConsumersResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/history",
        endpoint!(QueueHistory, ShowQueues, survey::history),
        "Shows a queue's figures, and its rates and backlog over the last ten minutes or the last day.",
        &[ok("Columns, the oldest point first.", json(schema!(wire::QueueHistoryResponse)))],
    )
    .query(HISTORY),
    get(
        "/api/v1/queue/{queue}/messages/{id}/result",
        endpoint!(Outcome, Outcome, outcome::show),
        "Says what became of a message, with the result of its ack. Waits for its end if asked to.",
        &[
            ok("The message has finished.", json(schema!(wire::OutcomeResponse))),
            Success {
                status: 202,
                ..ok("The message has not finished yet.", json(schema!(wire::OutcomeResponse)))
            },
        ],
    )
    .query(&[number(
        "wait_ms",
        "How long to wait, 0 to 60000 or to `broker.wait_max`; 0 by default.",
    )]),
    get(
        "/api/v1/finished",
        endpoint!(Finished, Monitor, outcome::list),
        "Lists the last 10,000 messages that finished since the start, the newest first.",
        &[ok("Messages.", json(schema!(wire::FinishedResponse)))],
    )
    .query(&[
        field("queue", "Only those of this queue."),
        number("after", "The `next` of the page before."),
        LIMIT,
    ]),
    super::jobs::ALL,
    super::jobs::HISTORY,
    super::jobs::WORKERS,
    get(
        "/api/v1/events",
        endpoint!(Events, Monitor, events::stream),
        "Sends events as they happen, as server-sent events.",
        &[ok(
            "A `data` line of JSON for each event.",
            Content { media: "text/event-stream", schema: None },
        )],
    )
    .query(EVENTS)
    .errors(&[Code::Fault(FaultKind::Unavailable)]),
    get(
        "/ws/events",
        endpoint!(EventSocket, Monitor, events::socket, Socket),
        "Sends events as they happen, over a WebSocket.",
        &[Success { status: 101, ..ok("A text message of JSON for each event.", TEXT) }],
    )
    .query(EVENTS)
    .errors(&[Code::Fault(FaultKind::Unavailable)]),
    get(
        "/api/v1/history",
        endpoint!(History, ShowNode, node::history),
        "Shows the broker's rates and free space over the last ten minutes or the last day.",
        &[ok("Columns, the oldest point first.", json(schema!(HistoryResponse)))],
    )
    .query(HISTORY),
    get(
        "/api/v1/node",
        endpoint!(Node, ShowNode, node::show),
        "Shows the broker: levels, space and memory of each data directory, and what it did \
         since its start.",
        &[ok("The node.", json(schema!(NodeResponse)))],
    ),
    CLUSTER,
    change_node("/api/v1/cluster/drain", endpoint!(Drain, Administer, cluster::drain), DRAIN),
    change_node("/api/v1/cluster/activate", endpoint!(Activate, Administer, cluster::activate), "Ends the draining of a node."),
    change_node("/api/v1/cluster/leave", endpoint!(Leave, Administer, cluster::leave), LEAVE),
    MOVE_COPY,
    backup::BACKUP,
    backup::CHECK,
    backup::RESTORE,
    backup::FINISH,
    backup::ABORT,
    get(
        "/api/v1/limits",
        endpoint!(Limits, ShowNode, node::limits),
        "Shows the current limits.",
        &[Success { headers: &[LIMITS_ETAG], ..ok("All limits.", json(schema!(limits))) }],
    ),
    route(
        RouteMethod::Patch,
        "/api/v1/limits",
        endpoint!(SetLimits, Administer, node::set_limits, Settings),
        "Changes limits of all data directories at once, until the next start: a JSON merge \
         patch (RFC 7396), in which null is the default. `memory.limit` cannot be changed. In a \
         cluster the change holds on all nodes, until each has been restarted.",
        &[Success {
            headers: &[LIMITS_ETAG],
            ..ok("All limits after the change.", json(schema!(limits)))
        }],
    )
    .query(KEEP)
    .body(&[json(schema!(limits))])
    .errors(&[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)]),
    get("/api/v1/rates", endpoint!(Rates, ShowNode, rates::show), "Shows the tiers, quotas and the node's rate.", RATES),
    route(
        RouteMethod::Patch,
        "/api/v1/rates",
        endpoint!(SetRates, Administer, rates::change),
        "Changes rates at once, until the next start: a JSON merge patch (RFC 7396), in which \
         null is the default. In a cluster the change holds on all nodes, until each has been \
         restarted.",
        RATES,
    )
    .query(SET_RATES)
    .body(&[json(schema!(object))])
    .errors(&[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)]),
    super::budgets::BUDGET,
    super::budgets::TENANTS,
    get(
        "/api/v1/attention",
        endpoint!(Attention, Monitor, node::attention),
        "Shows what an operator should know now: each disk, and the memory, at level soft or \
         above; queues that are full, or cannot be read or written; dead letters that cannot be \
         moved.",
        &[ok("Items.", json(schema!(AttentionResponse)))],
    ),
    post(
        "/api/v1/queue/{queue}/throttles",
        endpoint!(DeclareThrottles, Consume, throttle::declare, Throttles),
        "Replaces or renews a session's throttles, without receiving.",
        &[ok("All throttles of the queue.", json(schema!(wire::ActiveThrottlesResponse)))],
    )
    .body(&[json(schema!(wire::ThrottlesRequest))])
    .errors(&[Code::Fault(FaultKind::Unknown)]),
    get(
        "/api/v1/throttle",
        endpoint!(Throttles, ShowThrottles, throttle::list),
        "Lists the declared throttles by name.",
        &[ok("Throttles.", json(schema!(wire::ThrottlesResponse)))],
    ),
    get(
        "/api/v1/throttle/{throttle}",
        endpoint!(Throttle, ShowThrottles, throttle::show),
        "Shows a throttle, and the buckets at which the most messages wait.",
        &[ok("The throttle.", json(schema!(ThrottleView)))],
    )
    .query(&[number("top", "The most buckets, 0 to 100; 10 by default.")]),
    get(
        "/api/v1/throttle/{throttle}/bucket",
        endpoint!(Bucket, ShowThrottles, throttle::bucket, Bucket),
        "Shows one bucket of a throttle.",
        BUCKET,
    )
    .query(&[field("key", "Once for each part of the key. Leave it out for the shared bucket.")]),
    post(
        "/api/v1/throttle/{throttle}/hold",
        endpoint!(Hold, HoldBucket, throttle::hold),
        "Closes a bucket for a while, or opens it.",
        BUCKET,
    )
    .body(&[json(schema!(wire::HoldRequest))])
    .errors(&[Code::Fault(FaultKind::ThrottlesFull), Code::Fault(FaultKind::Unknown)]),
    get(
        "/api/v1/audit",
        endpoint!(Audit, Monitor, node::audit),
        "Shows what was done to queues, and changes of limits, on all nodes. Each node keeps its last 10,000 entries.",
        &[ok("Entries.", json(schema!(crate::api::AuditPage)))],
    )
    .query(&[
        number("after", "Begin after the entry with this id."),
        field("order", "`oldest` or `newest` first; `oldest` by default."),
        field("queue", "Only the entries about this queue."),
        field("action", "Only the entries of this action."),
        LIMIT,
    ]),
    get(
        "/api/v1/settings",
        endpoint!(Settings, Administer, node::settings),
        "Shows each setting with its source.",
        &[ok("Settings.", json(schema!(wire::SettingsResponse)))],
    ),
    get(
        "/api/v1/tokens",
        endpoint!(Tokens, Administer, access::list),
        "Lists the tokens without their texts, the oldest first.",
        &[ok("Tokens.", json(schema!(wire::TokensResponse)))],
    ),
    post(
        "/api/v1/tokens",
        endpoint!(CreateToken, Administer, access::create),
        "Creates a token. The first one needs the right `admin`; from then on requests need a \
         token.",
        &[Success {
            status: 201,
            ..ok("The token with its text.", json(schema!(wire::CreatedResponse)))
        }],
    )
    .body(&[json(schema!(Grant))])
    .errors(&[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)]),
    route(
        RouteMethod::Delete,
        "/api/v1/tokens/{token_id}",
        endpoint!(RevokeToken, Administer, access::revoke),
        "Revokes a token. Its open receives, streams and sessions end.",
        &[ok("The token that is gone.", json(schema!(wire::TokenResponse)))],
    )
    .errors(&[
        Code::NoToken,
        Code::Fault(FaultKind::Unavailable),
        Code::Fault(FaultKind::Unknown),
    ]),
    get("/api/v1/session", endpoint!(Session, Identify, access::session), "Shows what the caller may do.", SESSION),
    post("/api/v1/session", endpoint!(LogIn, Identify, access::log_in), "Gives a cookie for a token.", SET_COOKIE),
    route(
        RouteMethod::Delete,
        "/api/v1/session",
        endpoint!(LogOut, Identify, access::log_out),
        "Ends the session.",
        SET_COOKIE,
    ),
];
