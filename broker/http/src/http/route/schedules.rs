//! The rows of the table for schedules.

use super::parts::*;
use super::{Field, Route, RouteMethod, Success};
use crate::api::{FaultKind, ScheduleDefinition, ScheduleOutcome, SchedulePage, ScheduleView};
use crate::http::error::Code;

const AFTER: Field = field("after", "The value of `next` from the page before.");
const PAGE: &[Success] = &[ok("A page of them.", json(schema!(SchedulePage)))];
const ONE: Success = ok("The schedule.", json(schema!(ScheduleView)));

pub(super) const ALL: Route = get(
    "/api/v1/schedules",
    endpoint!(Schedules, ShowQueues, schedules::list),
    "Lists the schedules of all queues.",
    PAGE,
)
.query(&[field("queue", "Only the queues whose names begin like this."), AFTER, LIMIT])
.errors(&[Code::Fault(FaultKind::Unavailable)]);

pub(super) const OF_QUEUE: Route = get(
    "/api/v1/queue/{queue}/schedules",
    endpoint!(QueueSchedules, ShowQueues, schedules::list),
    "Lists the schedules of a queue.",
    PAGE,
)
.query(&[AFTER, LIMIT]);

pub(super) const SHOW: Route = get(
    "/api/v1/queue/{queue}/schedules/{name}",
    endpoint!(Schedule, ShowQueues, schedules::show),
    "Shows a schedule with its next due times.",
    &[ONE],
)
.query(&[number("next", "How many due times, 0 to 100; 5 by default.")])
.errors(&[Code::NoSchedule]);

pub(super) const SET: Route = Route {
    method: RouteMethod::Put,
    endpoint: endpoint!(SetSchedule, Manage, schedules::set),
    summary: "Creates or replaces a schedule. It is safe to repeat, and needs the rights `declare` and `publish`.",
    query: &[],
    body: &[json(schema!(ScheduleDefinition))],
    successes: &[Success { status: 201, meaning: "It is new.", ..ONE }, ONE],
    errors: &[
        Code::Fault(FaultKind::PayloadTooLarge),
        Code::Fault(FaultKind::HeadersTooLarge),
        Code::Fault(FaultKind::Unknown),
    ],
    ..SHOW
};

pub(super) const DELETE: Route = Route {
    method: RouteMethod::Delete,
    endpoint: endpoint!(DeleteSchedule, Manage, schedules::delete),
    summary: "Deletes a schedule. Its messages stay.",
    query: &[],
    errors: &[Code::NoSchedule, Code::Fault(FaultKind::Unknown)],
    ..SHOW
};

pub(super) const PAUSE: Route = Route {
    method: RouteMethod::Post,
    path: "/api/v1/queue/{queue}/schedules/{name}/pause",
    endpoint: endpoint!(PauseSchedule, Manage, schedules::pause),
    summary: "Pauses a schedule.",
    ..DELETE
};

pub(super) const RESUME: Route = Route {
    path: "/api/v1/queue/{queue}/schedules/{name}/resume",
    endpoint: endpoint!(ResumeSchedule, Manage, schedules::resume),
    summary: "Lets a schedule go on with its first due time from now, also after the clock was set back. It needs the rights `declare` and `publish`.",
    ..PAUSE
};

pub(super) const RUN: Route = Route {
    path: "/api/v1/queue/{queue}/schedules/{name}/run",
    endpoint: endpoint!(RunSchedule, Manage, schedules::run),
    summary: "Publishes a schedule's message now, even if it is paused or its last one is unfinished. It needs the rights `declare` and `publish`, and costs as much as a publish.",
    successes: &[Success {
        status: 201,
        ..ok(
            "It is stored, or the id is that of an unfinished message with its unique key.",
            json(schema!(ScheduleOutcome)),
        )
    }],
    errors: &[
        Code::NoSchedule,
        Code::Fault(FaultKind::PayloadTooLarge),
        Code::Fault(FaultKind::Limited),
        Code::Fault(FaultKind::RateLimited),
        Code::Fault(FaultKind::Full),
        Code::Fault(FaultKind::Unknown),
    ],
    ..PAUSE
};
