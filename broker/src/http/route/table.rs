//! See [`ROUTES`].

use super::cluster::{CLUSTER, DRAIN, LEAVE, MOVE_COPY, change_node};
use super::parts::*;
use super::{
    Content, Endpoint, Route, RouteMethod, Success, amqp, backup, gathered, schedules, search,
    webhook,
};
use crate::access::Grant;
use crate::api::{FaultKind, Moved, Purged, QueueConfig, ThrottleView};
use crate::http::error::Code;
use crate::http::node_view::NodeResponse;
use crate::http::wire;
use crate::http::wire::{
    AttentionResponse, AuditResponse, CancelledResponse, ConsumersResponse, DeadMessagesResponse,
    DeadResponse, DeclaredResponse, DeletedResponse, ExplainedResponse, ExtendRequest, LineIn,
    LinesResponse, MessagesResponse, NackRequest, OneMessageResponse, PurgeRequest, QueueResponse,
    QueuesResponse, ReceiveRequest, ReceivedResponse, RedriveRequest, RejectRequest,
    StoredResponse,
};
use crate::service::HistoryResponse;

/// All routes.
pub(in crate::http) static ROUTES: &[Route] = &[
    get(
        "/",
        Endpoint::Index,
        "A short page that says what this is and where to go on.",
        NO_QUERY,
        &[ok("The page.", TEXT)],
    ),
    get(
        "/healthz",
        Endpoint::Health,
        "The process answers. This checks nothing else and waits for nothing.",
        NO_QUERY,
        &[ok("`ok`.", TEXT)],
    ),
    Route {
        errors: &[Code::Fault(FaultKind::Unavailable)],
        ..get(
            "/readyz",
            Endpoint::Ready,
            "The broker takes work. A full disk makes this fail only while workers are refused.",
            NO_QUERY,
            &[ok("`ready`.", TEXT)],
        )
    },
    get(
        "/metrics",
        Endpoint::Metrics,
        "Numbers for Prometheus.",
        &[field(
            "queue",
            "Adds the numbers of the queues whose names begin like this, at most 1,000 by name.",
        )],
        &[ok("Text format 0.0.4.", TEXT)],
    ),
    get(
        "/openapi.json",
        Endpoint::OpenApi,
        "This document.",
        NO_QUERY,
        &[ok("OpenAPI 3.1.", json(schema!(object)))],
    ),
    gathered::PUBLISH,
    gathered::ACK,
    gathered::CONNECTION,
    get(
        "/api/v1/queue",
        Endpoint::Queues,
        "Lists queues by name, byte for byte. With `sort`, `q`, `prefix` or `offset` each queue has its `figures`.",
        &[
            field("after", "Begin after this name. It can only be combined with `limit`."),
            LIMIT,
            field("sort", "`trouble`, `ready`, `oldest`, `rate`, `size` or `name`."),
            field("q", "Only queues whose names have this text, in any case."),
            field("prefix", "Only queues whose names begin like this."),
            number("offset", "Skip this many queues."),
        ],
        &[ok("Queues.", json(schema!(QueuesResponse)))],
    ),
    Route {
        method: RouteMethod::Put,
        path: "/api/v1/queue/{queue}",
        endpoint: Endpoint::Declare,
        summary: "Declares a queue. A new queue has the defaults for what you leave out. An existing one keeps the omitted settings that version 0.1.0 lacks.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(QueueConfig))],
        successes: &[
            Success {
                status: 200,
                meaning: "The queue exists with these settings. With `If-Match` they may have changed now.",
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
        errors: &[Code::Fault(FaultKind::OtherSettings), Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Patch,
        path: "/api/v1/queue/{queue}",
        endpoint: Endpoint::Change,
        summary: "Changes only the settings that the body names: a JSON merge patch (RFC 7396), in which null is the default.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[
            json(schema!(QueueConfig)),
            Content { media: "application/merge-patch+json", schema: schema!(QueueConfig) },
        ],
        successes: &[Success {
            status: 200,
            meaning: "All settings after the change.",
            content: json(schema!(DeclaredResponse)),
            headers: &[ETAG],
        }],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    get(
        "/api/v1/queue/{queue}",
        Endpoint::Show,
        "Shows a queue.",
        NO_QUERY,
        &[Success {
            status: 200,
            meaning: "The queue.",
            content: json(schema!(QueueResponse)),
            headers: &[ETAG],
        }],
    ),
    Route {
        method: RouteMethod::Delete,
        path: "/api/v1/queue/{queue}",
        endpoint: Endpoint::Delete,
        summary: "Deletes a queue with all its messages.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: NO_BODY,
        successes: &[ok(
            "The queue is gone. The response says what it held.",
            json(schema!(DeletedResponse)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/messages",
        endpoint: Endpoint::Publish,
        summary: "Publishes the body as one message. With `application/x-ndjson`, `application/ndjson` or \
                  `application/jsonl` each line is a message, at most 1,000 lines (`broker.publish_max`) and 4 MiB.",
        query: NO_QUERY,
        headers: &[
            field(
                "Idempotency-Key",
                "For a single message: 1 to 255 bytes. The same key and content within 5 minutes (`broker.key_window`) is stored once.",
            ),
            field("Plimsoll-Correlation-Id", "For a single message: returned with it as it came."),
            field("Plimsoll-Headers", "For a single message: a JSON object of strings."),
            number(
                "Plimsoll-Priority",
                "For a single message: 0 to 9, 4 by default. Higher priorities are delivered first.",
            ),
            number(
                "Plimsoll-Ttl-Ms",
                "For a single message: how long it lives, 1 to 31536000000; by default as its queue says.",
            ),
            number(
                "Plimsoll-Delay-Ms",
                "For a single message: how long it waits before it can be delivered, 0 to 31536000000 (365 days).",
            ),
            field(
                "Plimsoll-Fairness-Key",
                "For a single message: 1 to 255 bytes. Messages with different keys take turns.",
            ),
        ],
        body: &[
            Content { media: "*/*", schema: None },
            Content { media: "application/octet-stream", schema: None },
            Content { media: "application/x-ndjson", schema: schema!(LineIn) },
            Content { media: "application/ndjson", schema: schema!(LineIn) },
            Content { media: "application/jsonl", schema: schema!(LineIn) },
        ],
        successes: &[
            Success {
                status: 200,
                meaning: "A single message was stored before. Of many, all are stored.",
                content: json(schema!(StoredResponse | LinesResponse)),
                headers: &[],
            },
            Success {
                status: 201,
                meaning: "A single message is on the disk.",
                content: json(schema!(StoredResponse)),
                headers: &[],
            },
            Success {
                status: 207,
                meaning: "Of many messages some are stored and some are not: see `results`.",
                content: json(schema!(LinesResponse)),
                headers: &[RETRY_AFTER],
            },
        ],
        errors: &[
            Code::Fault(FaultKind::KeyReused),
            Code::Fault(FaultKind::PayloadTooLarge),
            Code::Fault(FaultKind::HeadersTooLarge),
            Code::Fault(FaultKind::Limited),
            Code::Fault(FaultKind::Full),
            Code::Fault(FaultKind::Unknown),
            Code::Connections,
        ],
    },
    get(
        "/api/v1/queue/{queue}/messages",
        Endpoint::Peek,
        "Shows ready messages in the order of delivery, without leasing them.",
        &[number("max", "The most entries, 1 to 32; 1 by default.")],
        &[ok("Messages.", json(schema!(MessagesResponse<'static>)))],
    ),
    get(
        "/api/v1/queue/{queue}/messages/{id}",
        Endpoint::Message,
        "Shows one message with its payload, in any state, without leasing it.",
        NO_QUERY,
        &[ok("The message.", json(schema!(OneMessageResponse<'static>)))],
    ),
    Route {
        method: RouteMethod::Delete,
        path: "/api/v1/queue/{queue}/messages/{id}",
        endpoint: Endpoint::Cancel,
        summary: "Cancels a message that is ready, delayed or dead: it is gone for good.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: NO_BODY,
        successes: &[ok("The message is gone.", json(schema!(CancelledResponse)))],
        errors: &[Code::Fault(FaultKind::MessageInFlight), Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/receive",
        endpoint: Endpoint::Receive,
        summary: "Leases messages, and waits for them if asked to. If the client leaves, nothing is leased.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(ReceiveRequest))],
        successes: &[ok(
            "Messages, or why there is none.",
            json(schema!(ReceivedResponse<'static>)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/stream",
        endpoint: Endpoint::Stream,
        summary: "Delivers messages as they come, over one open response. Settled deliveries give their credit back.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(wire::StreamRequest))],
        successes: &[ok(
            "Lines with messages and notices; frames if `Accept` is `application/vnd.plimsoll.frames`.",
            lines(schema!(wire::MessageOut<'static> | wire::StreamNotice<'static>)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/stream/end",
        endpoint: Endpoint::EndStream,
        summary: "Ends a stream after the messages that are on their way.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(wire::EndStreamRequest))],
        successes: &[ok("Whether there was such a stream.", json(schema!(wire::EndedResponse)))],
        errors: &[],
    },
    settle(
        "/api/v1/queue/{queue}/ack",
        Endpoint::Ack,
        "Finishes deliveries: their messages are gone for good.",
    ),
    Route {
        body: &[json(schema!(NackRequest))],
        ..settle(
            "/api/v1/queue/{queue}/nack",
            Endpoint::Nack,
            "Gives messages back. They are delivered again, at once or after a delay, before newer ones, or are dead after their \
             last attempt.",
        )
    },
    Route {
        body: &[json(schema!(RejectRequest))],
        ..settle(
            "/api/v1/queue/{queue}/reject",
            Endpoint::Reject,
            "Rejects messages. They are dead at once.",
        )
    },
    Route {
        body: &[json(schema!(ExtendRequest))],
        ..settle(
            "/api/v1/queue/{queue}/extend",
            Endpoint::Extend,
            "Extends leases, counted from now.",
        )
    },
    get(
        "/api/v1/queue/{queue}/dead",
        Endpoint::Dead,
        "Lists dead messages by id: why and when each died.",
        &[
            AFTER_MESSAGE,
            LIMIT,
            field("error", "Only those whose error has this text, in any case."),
            field("group", "Only those of this `group` of errors."),
            field("reason", "Only those that died for this reason."),
            number("since_ms", "Only those that died then or later."),
            number("until_ms", "Only those that died then or earlier."),
        ],
        &[ok("Dead messages.", json(schema!(DeadResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/dead/messages",
        Endpoint::PeekDead,
        "Shows dead messages by id, with their payloads.",
        &[AFTER_MESSAGE, number("max", "The most entries, 1 to 32; 1 by default.")],
        &[ok("Messages.", json(schema!(DeadMessagesResponse<'static>)))],
    ),
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/redrive",
        endpoint: Endpoint::Redrive,
        summary: "Makes dead messages ready again, in the order of their ids and before newer ones. Their attempts start anew. Moves \
                  dead letters back to the queue in which they died, or all of them to the queue `to`.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(RedriveRequest))],
        successes: &[ok(
            "How many messages are ready again, and how many are still dead.",
            json(schema!(Moved)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/purge",
        endpoint: Endpoint::Purge,
        summary: "Deletes ready and delayed messages, and dead ones if asked, or only the dead ones. Messages in flight stay.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(PurgeRequest))],
        successes: &[ok(
            "How many messages were purged, and how many stay in flight.",
            json(schema!(Purged)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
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
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/pause",
        endpoint: Endpoint::Pause,
        summary: "Stops delivery. Publishes and acknowledgements go on. A pause survives a restart.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: NO_BODY,
        successes: PAUSED,
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/queue/{queue}/resume",
        endpoint: Endpoint::Resume,
        summary: "Starts delivery again.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: NO_BODY,
        successes: PAUSED,
        errors: &[Code::Fault(FaultKind::Unknown)],
    },
    get(
        "/api/v1/queue/{queue}/explain",
        Endpoint::Explain,
        "Says why publishers and receivers of a queue wait, and when that may end.",
        NO_QUERY,
        &[ok("Reasons.", json(schema!(ExplainedResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/consumers",
        Endpoint::Consumers,
        "Shows the consumers that received lately, at most 1,000.",
        NO_QUERY,
        &[ok("Consumers.", json(schema!(ConsumersResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/history",
        Endpoint::QueueHistory,
        "Shows a queue's figures, and its rates and backlog over the last ten minutes.",
        &[AFTER_POINT],
        &[ok("Columns, the oldest point first.", json(schema!(wire::QueueHistoryResponse)))],
    ),
    get(
        "/api/v1/queue/{queue}/messages/{id}/result",
        Endpoint::Outcome,
        "Says what became of a message, with the result of its ack. Waits for its end if asked to.",
        &[number("wait_ms", "How long to wait, 0 to 60000 or to `broker.wait_max`; 0 by default.")],
        &[
            ok("The message has finished.", json(schema!(wire::OutcomeResponse))),
            Success {
                status: 202,
                ..ok("The message has not finished yet.", json(schema!(wire::OutcomeResponse)))
            },
        ],
    ),
    get(
        "/api/v1/finished",
        Endpoint::Finished,
        "Lists the last 10,000 messages that finished since the start, the newest first.",
        &[
            field("queue", "Only those of this queue."),
            number("after", "The `next` of the page before."),
            LIMIT,
        ],
        &[ok("Messages.", json(schema!(wire::FinishedResponse)))],
    ),
    Route {
        errors: &[Code::Fault(FaultKind::Unavailable)],
        ..get(
            "/api/v1/events",
            Endpoint::Events,
            "Sends events as they happen, as server-sent events.",
            EVENTS,
            &[ok(
                "A `data` line of JSON for each event.",
                Content { media: "text/event-stream", schema: None },
            )],
        )
    },
    Route {
        errors: &[Code::Fault(FaultKind::Unavailable)],
        ..get(
            "/ws/events",
            Endpoint::EventSocket,
            "Sends events as they happen, over a WebSocket.",
            EVENTS,
            &[Success { status: 101, ..ok("A text message of JSON for each event.", TEXT) }],
        )
    },
    get(
        "/api/v1/history",
        Endpoint::History,
        "Shows the broker's rates and free space over the last ten minutes.",
        &[AFTER_POINT],
        &[ok("Columns, the oldest point first.", json(schema!(HistoryResponse)))],
    ),
    get(
        "/api/v1/node",
        Endpoint::Node,
        "Shows the broker: levels, space and memory of each data directory, and what it did since its start.",
        NO_QUERY,
        &[ok("The node.", json(schema!(NodeResponse)))],
    ),
    CLUSTER,
    change_node("/api/v1/cluster/drain", Endpoint::Drain, DRAIN),
    change_node("/api/v1/cluster/activate", Endpoint::Activate, "Ends the draining of a node."),
    change_node("/api/v1/cluster/leave", Endpoint::Leave, LEAVE),
    MOVE_COPY,
    backup::BACKUP,
    backup::CHECK,
    backup::RESTORE,
    backup::FINISH,
    backup::ABORT,
    get(
        "/api/v1/limits",
        Endpoint::Limits,
        "Shows the current limits.",
        NO_QUERY,
        &[Success {
            status: 200,
            meaning: "All limits.",
            content: json(schema!(limits)),
            headers: &[LIMITS_ETAG],
        }],
    ),
    Route {
        method: RouteMethod::Patch,
        path: "/api/v1/limits",
        endpoint: Endpoint::SetLimits,
        summary: "Changes limits of all data directories at once, until the next start: a JSON merge patch (RFC 7396), in \
                  which null is the default. `memory.limit` cannot be changed. In a cluster the change holds on all nodes, \
                  until each has been restarted.",
        query: KEEP,
        headers: NO_HEADERS,
        body: &[json(schema!(limits))],
        successes: &[Success {
            status: 200,
            meaning: "All limits after the change.",
            content: json(schema!(limits)),
            headers: &[LIMITS_ETAG],
        }],
        errors: &[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)],
    },
    get(
        "/api/v1/rates",
        Endpoint::Rates,
        "Shows the tiers, quotas and the node's rate.",
        NO_QUERY,
        RATES,
    ),
    Route {
        method: RouteMethod::Patch,
        path: "/api/v1/rates",
        endpoint: Endpoint::SetRates,
        summary: "Changes rates at once, until the next start: a JSON merge patch (RFC 7396), in which null is the default. \
                  In a cluster the change holds on all nodes, until each has been restarted.",
        query: KEEP,
        headers: NO_HEADERS,
        body: &[json(schema!(object))],
        successes: RATES,
        errors: &[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)],
    },
    super::budgets::BUDGET,
    super::budgets::TENANTS,
    get(
        "/api/v1/attention",
        Endpoint::Attention,
        "Shows what an operator should know now: each disk, and the memory, at level soft or above; queues that are \
         full, or cannot be read or written; dead letters that cannot be moved.",
        NO_QUERY,
        &[ok("Items.", json(schema!(AttentionResponse)))],
    ),
    Route {
        body: &[json(schema!(wire::ThrottlesRequest))],
        successes: &[ok(
            "All throttles of the queue.",
            json(schema!(wire::ActiveThrottlesResponse)),
        )],
        errors: &[Code::Fault(FaultKind::Unknown)],
        ..settle(
            "/api/v1/queue/{queue}/throttles",
            Endpoint::DeclareThrottles,
            "Replaces or renews a session's throttles, without receiving.",
        )
    },
    get(
        "/api/v1/throttle",
        Endpoint::Throttles,
        "Lists the declared throttles by name.",
        NO_QUERY,
        &[ok("Throttles.", json(schema!(wire::ThrottlesResponse)))],
    ),
    get(
        "/api/v1/throttle/{throttle}",
        Endpoint::Throttle,
        "Shows a throttle, and the buckets at which the most messages wait.",
        &[number("top", "The most buckets, 0 to 100; 10 by default.")],
        &[ok("The throttle.", json(schema!(ThrottleView)))],
    ),
    get(
        "/api/v1/throttle/{throttle}/bucket",
        Endpoint::Bucket,
        "Shows one bucket of a throttle.",
        &[field("key", "Once for each part of the key. Leave it out for the shared bucket.")],
        BUCKET,
    ),
    Route {
        body: &[json(schema!(wire::HoldRequest))],
        successes: BUCKET,
        errors: &[Code::Fault(FaultKind::ThrottlesFull), Code::Fault(FaultKind::Unknown)],
        ..settle(
            "/api/v1/throttle/{throttle}/hold",
            Endpoint::Hold,
            "Closes a bucket for a while, or opens it.",
        )
    },
    get(
        "/api/v1/audit",
        Endpoint::Audit,
        "Shows what was done to queues, and changes of limits, the oldest first. The last 10,000 entries are kept.",
        &[
            number("after", "Begin after the entry with this id."),
            field("order", "`oldest` or `newest` first; `oldest` by default."),
            LIMIT,
        ],
        &[ok("Entries.", json(schema!(AuditResponse)))],
    ),
    get(
        "/api/v1/settings",
        Endpoint::Settings,
        "Shows each setting with its source.",
        NO_QUERY,
        &[ok("Settings.", json(schema!(wire::SettingsResponse)))],
    ),
    get(
        "/api/v1/tokens",
        Endpoint::Tokens,
        "Lists the tokens without their texts, the oldest first.",
        NO_QUERY,
        &[ok("Tokens.", json(schema!(wire::TokensResponse)))],
    ),
    Route {
        method: RouteMethod::Post,
        path: "/api/v1/tokens",
        endpoint: Endpoint::CreateToken,
        summary: "Creates a token. The first one needs the right `admin`; from then on requests need a token.",
        query: NO_QUERY,
        headers: NO_HEADERS,
        body: &[json(schema!(Grant))],
        successes: &[Success {
            status: 201,
            ..ok("The token with its text.", json(schema!(wire::CreatedResponse)))
        }],
        errors: &[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)],
    },
    Route {
        method: RouteMethod::Delete,
        errors: &[
            Code::NoToken,
            Code::Fault(FaultKind::Unavailable),
            Code::Fault(FaultKind::Unknown),
        ],
        ..get(
            "/api/v1/tokens/{token_id}",
            Endpoint::RevokeToken,
            "Revokes a token. Its open receives, streams and sessions end.",
            NO_QUERY,
            &[ok("The token that is gone.", json(schema!(wire::TokenResponse)))],
        )
    },
    get("/api/v1/session", Endpoint::Session, "Shows what the caller may do.", NO_QUERY, SESSION),
    Route {
        method: RouteMethod::Post,
        ..get(
            "/api/v1/session",
            Endpoint::LogIn,
            "Gives a cookie for a token.",
            NO_QUERY,
            SET_COOKIE,
        )
    },
    Route {
        method: RouteMethod::Delete,
        ..get("/api/v1/session", Endpoint::LogOut, "Ends the session.", NO_QUERY, SET_COOKIE)
    },
];
